//! Prints a run's events in the requested format: one line per action, every step with `--verbose`, or JSON.

use super::RunOptions;
use super::actions::ActionFormatter;
use super::progress::running_lines;
use crate::backend::clock::now;
use crate::domain::{Failure, RunEvent, RunView, Stamp};
use crate::output::status::{self, Line, Painter};
use crate::output::timeline::TimelineFormatter;
use crate::output::{Format, print_json, print_line};
use std::time::Duration;

/// How long a pipe or CI log stays silent before the running actions are printed.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

/// The destination of a run's events.
pub(super) enum RunOutput {
    Actions(ActionOutput),
    Verbose(TimelineFormatter),
    Json(TimelineFormatter),
}

impl RunOutput {
    pub(super) fn new(options: &RunOptions) -> Self {
        match options.format {
            Format::Json => Self::Json(TimelineFormatter::default()),
            Format::Text if options.is_verbose => Self::Verbose(TimelineFormatter::default()),
            Format::Text => Self::Actions(ActionOutput {
                formatter: ActionFormatter::new(options.painter.is_live)
                    .following_plan(!options.is_confirmed),
                painter: options.painter,
                printed_at: now(),
                frame: 0,
            }),
        }
    }

    /// Holds back the causes and the hint of a forecast's findings, because a summary will state them.
    pub(super) fn shorten_forecast_failure(&mut self) {
        if let Self::Actions(output) = self {
            output.formatter.omitted = Some(Vec::new());
        }
    }

    /// Returns what [`Self::shorten_forecast_failure`] has held back.
    pub(super) fn omitted_lines(&self) -> Vec<String> {
        let Self::Actions(output) = self else { return Vec::new() };
        output.formatter.omitted.clone().unwrap_or_default()
    }

    /// Returns whether progress is redrawn in place on a terminal.
    pub(super) fn is_live(&self) -> bool {
        matches!(self, Self::Actions(output) if output.painter.is_live)
    }

    /// Prints `event`, which has already been applied to `run`.
    pub(super) fn print_event(&mut self, run: Option<&RunView>, event: &RunEvent) -> Result<(), Failure> {
        match (self, run) {
            (Self::Json(timeline), _) => {
                if timeline.should_emit_json(event) {
                    print_json(&event.clone().without_pod_states())
                } else {
                    Ok(())
                }
            }
            (Self::Verbose(timeline), _) => {
                timeline.format_event(event).iter().try_for_each(|text| print_line(text))
            }
            (Self::Actions(output), Some(run)) => {
                let lines = output.formatter.format_event(run, event);
                output.print(&lines)?;
                if !lines.is_empty() {
                    output.draw(run);
                }
                Ok(())
            }
            (Self::Actions(_), None) => Ok(()),
        }
    }

    /// Prints what has become due with the passing of time, and redraws the live progress.
    pub(super) fn refresh(&mut self, run: Option<&RunView>) -> Result<(), Failure> {
        match (self, run) {
            (Self::Verbose(timeline), _) => {
                timeline.delayed_lines(now()).iter().try_for_each(|text| print_line(text))
            }
            (Self::Actions(output), Some(run)) => {
                let mut lines = output.formatter.due_lines(run, now());
                if !output.painter.is_live && now().since(output.printed_at) >= SILENCE_LIMIT {
                    lines.extend(running_lines(run, now()));
                }
                output.print(&lines)?;
                output.frame += 1;
                output.draw(run);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// The state of the default text output.
pub(super) struct ActionOutput {
    formatter: ActionFormatter,
    painter: Painter,
    printed_at: Stamp,
    /// The spinner's position.
    frame: usize,
}

impl ActionOutput {
    fn print(&mut self, lines: &[Line]) -> Result<(), Failure> {
        for line in lines {
            self.painter.print(line)?;
            self.printed_at = now();
        }
        Ok(())
    }

    fn draw(&self, run: &RunView) {
        if self.painter.is_live {
            self.painter.draw(&running_lines(run, now()), self.frame);
        }
    }
}

impl Drop for ActionOutput {
    fn drop(&mut self) {
        status::clear();
    }
}
