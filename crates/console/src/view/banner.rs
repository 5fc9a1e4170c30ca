//! Draws up to two banner lines across the screen.
//!
//! The first shows the cluster's most serious problem and the second the state of the open run. Each starts with its
//! subject and has key hints on the right. A run that needs the user gets a style that nothing else uses, so that it
//! stands out most.

use super::labels;
use super::style::FrameStyle;
use super::text::{saturating_u16, truncate, width};
use super::theme::Tone;
use crate::alarm::{TopProblem, top_problem};
use crate::handover::describe_stop;
use crate::history;
use crate::keymap;
use crate::layout::MAX_BANNERS;
use crate::outcome::summarize_run;
use crate::stalled::StalledDrain;
use crate::{Command, Model, Pane};
use pitstop_domain::time::format_timer;
use pitstop_domain::{Outcome, RollPace, RunState, RunView, StepKind, StepState, StepView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

struct Banner {
    urgent: bool,
    tone: Tone,
    text: String,
    /// Key hints such as `N run` and `X abort`. The first is always shown, the others if they fit.
    keys: Vec<String>,
}

impl Banner {
    fn new(tone: Tone, text: impl Into<String>, keys: Vec<String>) -> Self {
        Self { urgent: false, tone, text: text.into(), keys }
    }

    fn urgent(self) -> Self {
        Self { urgent: true, ..self }
    }
}

/// Returns the number of rows that the banners need.
pub fn height(style: &FrameStyle, model: &Model) -> u16 {
    saturating_u16(collect_banners(style, model).len()).min(MAX_BANNERS)
}

/// Returns `true` if a banner shows the rolling update, so that the header can omit it.
pub fn shows_rolling_update(style: &FrameStyle, model: &Model) -> bool {
    unfinished_banner(style, model).is_none()
        && featured_run(model).is_none()
        && rolling_update_banner(style, model).is_some()
}

fn collect_banners(style: &FrameStyle, model: &Model) -> Vec<Banner> {
    let problem = top_problem(model).map(|TopProblem { is_critical: is_severe, text, key }| {
        let (tone, glyph) =
            if is_severe { (Tone::Bad, style.glyphs.bad) } else { (Tone::Warn, style.glyphs.warn) };
        Banner::new(tone, format!("{glyph} {text}"), key.into_iter().collect())
    });
    let run = unfinished_banner(style, model)
        .or_else(|| featured_run(model).map(|run| run_banner(style, model, run)))
        .or_else(|| rolling_update_banner(style, model))
        .or_else(|| finished_run(model).map(|run| finished_banner(style, model, run)));
    problem.into_iter().chain(run).collect()
}

/// Draws one banner per row of `area`.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    for (row, banner) in crate::layout::rows(area).zip(collect_banners(style, model)) {
        let row_width = usize::from(row.width);
        let mut keys = String::new();
        for key in &banner.keys {
            if !keys.is_empty() && width(&keys) + width(key) + 2 > row_width / 2 {
                break;
            }
            keys.push_str(&format!("  {key}"));
        }
        let text_width = row_width.saturating_sub(width(&keys) + 3);
        let text = truncate(&banner.text, text_width, style.glyphs.ellipsis).into_owned();
        let tone = if banner.urgent { Tone::Call } else { banner.tone };
        style.draw_line(buf, row, style.line(tone, format!(" {text}")));
        style.draw_line_right(buf, row, Line::from(vec![style.span(Tone::Accent, keys), Span::raw(" ")]));
        if banner.urgent {
            buf.set_style(row, style.theme.style(Tone::Call));
        }
    }
}

fn is_urgent(model: &Model, run: &RunView) -> bool {
    matches!(run.state, RunState::Waiting | RunState::Failed) || model.held.contains_key(&run.op)
}

/// Returns the active run to show, preferring one that needs the user.
fn featured_run(model: &Model) -> Option<&RunView> {
    let urgent = |run: &&RunView| is_urgent(model, run);
    let open = model.open_run().filter(|run| !run.state.is_terminal());
    open.filter(urgent).or_else(|| model.live_runs().find(urgent)).or(open)
}

/// Returns the finished run that has not been dismissed: the open one, or else the one last closed.
fn finished_run(model: &Model) -> Option<&RunView> {
    let closed = || model.run(model.closed?);
    model.open_run().or_else(closed).filter(|run| run.state.is_terminal())
}

/// Builds the banner for unfinished runs until it is viewed or dismissed. A run that needs the user takes precedence.
fn unfinished_banner(style: &FrameStyle, model: &Model) -> Option<Banner> {
    let mut open = model.known.unfinished.iter().filter(|earlier_run| !earlier_run.is_reverted());
    let first = open.next().filter(|_| model.is_calling)?;
    if featured_run(model).is_some_and(|run| is_urgent(model, run)) {
        return None;
    }
    let more = match open.count() {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    let text = format!("{} {}{more}", style.glyphs.warn, first.summary(&model.setup.policy.context));
    Some(
        Banner::new(
            Tone::Warn,
            text,
            key_hints(model, &[(Command::Focus(Pane::Run), "resume"), (Command::Back, "hide")]),
        )
        .urgent(),
    )
}

/// Builds the banner for a rolling update that was detected, is stuck or has ended, until it is viewed or dismissed.
fn rolling_update_banner(style: &FrameStyle, model: &Model) -> Option<Banner> {
    let message = model.watch.banner(model.now).filter(|_| model.focus != Pane::RollingUpdate)?;
    let open = (Command::Focus(Pane::RollingUpdate), "open");
    let roll = &model.watch.rolling_update;
    if let RollPace::Stuck(stall) = roll.pace(model.now) {
        let text = format!("{} Roll stuck: {}", style.glyphs.warn, stall.why);
        let resolve = stall.budget.is_some().then_some((Command::Block, "remedies"));
        let hints: Vec<_> = resolve.into_iter().chain([open, (Command::Back, "hide")]).collect();
        return Some(Banner::new(Tone::Warn, text, key_hints(model, &hints)));
    }
    Some(Banner::new(Tone::Busy, message, key_hints(model, &[open, (Command::Back, "hide")])))
}

fn run_banner(style: &FrameStyle, model: &Model, run: &RunView) -> Banner {
    let step = run.current().and_then(|index| run.steps.get(index));
    let node = step.and_then(|view| view.step.node.as_ref()).or_else(|| run.single_node());
    let subject = node.map_or_else(|| run.operation_name(), ToString::to_string);
    let name = step.map_or("the end", |view| view.step.kind.label());
    let badge = labels::run_state_badge(style, run.state);
    let make_banner =
        |text: String| Banner::new(badge.tone, format!("{} {text}", badge.glyph), run_key_hints(model, run));
    if let Some(text) = describe_stop(run).filter(|_| run.state == RunState::Running) {
        return Banner::new(Tone::Warn, format!("{} {subject}: {text}", badge.glyph), Vec::new());
    }
    if run.state == RunState::Running && model.held.contains_key(&run.op) {
        return blocked_banner(style, model, run, &subject);
    }
    if let Some(banner) = roll_banner(style, model, run) {
        return banner;
    }
    match run.state {
        RunState::Waiting => {
            let description = step.map(|view| view.step.what.clone()).unwrap_or_default();
            let previous = run.current().and_then(|index| run.steps.get(index.checked_sub(1)?));
            match previous.map(|step| &step.state) {
                Some(StepState::Ended(Outcome::Warned(reason), _)) if run.held.is_none() => {
                    let reason = reason.split("; ").next().unwrap_or_default();
                    make_banner(format!("{subject}: {reason}   next step is {name}")).urgent()
                }
                _ => {
                    let description = run.held.clone().unwrap_or(description);
                    make_banner(format!("{subject}: next step is {name}   {description}")).urgent()
                }
            }
        }
        RunState::Failed => {
            let reason = step.map(failure_summary).unwrap_or_default();
            make_banner(format!("{subject}: {reason}")).urgent()
        }
        RunState::Paused => {
            let reason = run.held.as_ref().map(|reason| format!("   {reason}")).unwrap_or_default();
            make_banner(format!("{subject}: paused before {name}{reason}"))
        }
        _ => {
            let progress = step.and_then(|view| view.progress.as_ref());
            let text = progress.map(|progress| progress.text.clone()).filter(|text| !text.is_empty());
            let description = || step.map(|view| view.step.what.clone());
            let detail = run.held.clone().or(text).or_else(description).unwrap_or_default();
            let slow_warning = step.and_then(|view| history::slow_step_warning(model, view));
            let mut banner = match &slow_warning {
                Some(slow_warning) => make_banner(format!("{subject}: {name} {slow_warning}   {detail}")),
                None => make_banner(format!("{subject}: {name}   {detail}")),
            };
            // A held run finishes its current step but does not continue on its own.
            banner.tone = if run.held.is_some() || slow_warning.is_some() { Tone::Warn } else { badge.tone };
            banner.keys = vec![deadline_label(model, step)];
            if slow_warning.is_some() {
                banner.keys = key_hints(model, &[(Command::Details, "help")]);
            }
            banner
        }
    }
}

/// Builds the banner for a running step that cannot finish until the user intervenes.
fn blocked_banner(style: &FrameStyle, model: &Model, run: &RunView, subject: &str) -> Banner {
    let remedies =
        model.live_runs().filter(|remedy| remedy.nodes.iter().any(|node| run.nodes.contains(node)));
    let remedies: Vec<String> = remedies
        .filter_map(|remedy| remedy.resolve.as_ref())
        .map(|remedy| format!("{} for {}", remedy.remedy, remedy.budget))
        .collect();
    if let Some(first) = remedies.first() {
        let more =
            if remedies.len() > 1 { format!(" and {} more", remedies.len() - 1) } else { String::new() };
        return Banner::new(
            Tone::Busy,
            format!("{} {subject}: {first}{more}", style.glyphs.running),
            Vec::new(),
        );
    }
    let held = model.held.get(&run.op);
    let text = format!(
        "{} {subject}: {}",
        style.glyphs.waiting,
        held.map(StalledDrain::describe).unwrap_or_default()
    );
    let remedy = match held {
        Some(held) if !held.budgets.is_empty() => (Command::Block, "remedies"),
        _ => (Command::Details, "details"),
    };
    let mut keys = key_hints(model, &[remedy]);
    keys.push(deadline_label(model, run.current().and_then(|index| run.steps.get(index))));
    Banner::new(Tone::Warn, text, keys).urgent()
}

/// Builds the banner for a finished run, which shows whether its nodes are healthy or what is still wrong.
fn finished_banner(style: &FrameStyle, model: &Model, run: &RunView) -> Banner {
    let badge = labels::run_state_badge(style, run.state);
    let subject = run.single_node().map_or_else(|| run.operation_name(), ToString::to_string);
    let elapsed = format_timer(run.ended.unwrap_or(model.now).since(run.started));
    let ending = summarize_run(model, run);
    if let Some(text) = describe_stop(run) {
        return Banner::new(Tone::Warn, text, Vec::new());
    }
    let (tone, text) = match run.state {
        RunState::Interrupted => {
            let is_half_done =
                run.current().and_then(|index| run.steps.get(index)).is_some_and(|step| step.attempts > 0);
            let detail = if is_half_done {
                "verify the result of the last step"
            } else {
                "no partial steps; can be resumed"
            };
            (
                badge.tone,
                format!(
                    "{} {subject}: {} interrupted after {elapsed}   {detail}",
                    badge.glyph,
                    run.operation_name()
                ),
            )
        }
        RunState::Done if !ending.problems.is_empty() => (
            Tone::Warn,
            format!("{} {subject}: {}, but {}", style.glyphs.warn, run.kind.rules().done, ending.summary()),
        ),
        _ => {
            let activity = run.operation_name();
            let prefix = if subject == activity { String::new() } else { format!("{subject}: ") };
            let message = format!("{} {prefix}{activity} {} in {elapsed}", badge.glyph, badge.label);
            (badge.tone, format!("{message}   {}", ending.summary()))
        }
    };
    Banner::new(tone, text, key_hints(model, &[(Command::Back, "close")]))
}

/// The columns available for listing the nodes that a roll is working on. The rest are only counted.
const ROLL_STATUS_WIDTH: usize = 60;

fn roll_banner(style: &FrameStyle, model: &Model, run: &RunView) -> Option<Banner> {
    let roll = run.roll.as_deref()?;
    let badge = labels::run_state_badge(style, run.state);
    let (done, total) = roll.progress(run, None);
    let node_run = run.current().and_then(|index| roll.node_run(index));
    let make_banner =
        |text: String| Banner::new(badge.tone, format!("{} {text}", badge.glyph), run_key_hints(model, run));
    match (run.state, node_run.filter(|node_run| node_run.is_stuck())) {
        (RunState::Failed | RunState::Waiting | RunState::Paused, Some(node_run)) => {
            let reason = node_run.child.as_deref().map(super::roll::stuck_reason).unwrap_or_default();
            let banner = make_banner(format!("{}: {reason}", node_run.node));
            Some(if run.state == RunState::Paused { banner } else { banner.urgent() })
        }
        (RunState::Waiting, None) if node_run.is_some() => {
            let reason = run.held.clone().unwrap_or_else(|| roll.paced.clone());
            Some(make_banner(format!("{done} of {total} nodes done   {reason}")).urgent())
        }
        (RunState::Running, _) if node_run.is_some() || roll.running(run).next().is_some() => {
            let activity = super::roll::current_activity(style, run, roll, model.now, ROLL_STATUS_WIDTH);
            Some(Banner {
                keys: Vec::new(),
                ..make_banner(format!("{done} of {total} nodes done   {activity}"))
            })
        }
        _ => None,
    }
}

/// Extracts the cause from a failure message, such as `the disk is full`. A bare name does not count as a cause.
fn short_cause(message: &str) -> &str {
    match message.split_once(": ") {
        Some((action, cause)) if action.starts_with("could not ") => cause,
        Some((cause, _)) if cause.contains(' ') => cause,
        _ => message,
    }
}

fn failure_summary(view: &StepView) -> String {
    match &view.state {
        StepState::Ended(Outcome::Failed(report), _) => {
            format!("{} ({})", short_cause(&report.message), view.step.kind.label())
        }
        _ => String::new(),
    }
}

/// Returns the time until a running step times out, or an empty string if it has no deadline.
pub fn deadline_label(model: &Model, step: Option<&StepView>) -> String {
    let Some(view) = step else { return String::new() };
    let limit = match (&view.state, view.progress.as_ref().and_then(|progress| progress.deadline)) {
        (StepState::Running(_), Some(limit)) => limit,
        (StepState::Running(since), None) if !view.step.timeout.is_zero() => since.plus(view.step.timeout),
        _ => return String::new(),
    };
    let typical =
        history::typical_duration_label(model, view).map(|label| format!("{label}, ")).unwrap_or_default();
    let remaining = format_timer(limit.since(model.now));
    let is_settling = view.step.kind == StepKind::Settle && view.progress.is_some();
    if is_settling {
        format!("rechecking in {remaining}")
    } else {
        format!("{typical}times out in {remaining}")
    }
}

/// Returns the hint for the key that extends the timeout, or an empty string if it cannot be extended.
pub fn extend_hint(model: &Model) -> String {
    let extend_key = crate::phase::extendable_step(model).and_then(|_| key_label(model, Command::Extend));
    extend_key.map_or_else(String::new, |key| format!(" ({key} adds 5m)"))
}

fn key_label(model: &Model, command: Command) -> Option<String> {
    keymap::bindings(model.setup.preset)
        .find(|binding| binding.command == command)
        .and_then(|binding| binding.keys.first())
        .map(ToString::to_string)
}

fn key_hints(model: &Model, commands: &[(Command, &str)]) -> Vec<String> {
    commands
        .iter()
        .filter_map(|(command, label)| Some(format!("{} {label}", key_label(model, *command)?)))
        .collect()
}

/// Returns hints for the commands that apply to `run` now, such as `T retry` and `X abort`.
fn run_key_hints(model: &Model, run: &RunView) -> Vec<String> {
    if model.open != Some(run.op) {
        return key_hints(model, &[(Command::NextRun, "open")]);
    }
    keymap::bindings(model.setup.preset)
        .filter(|binding| binding.command.is_run_command() && !binding.label.is_empty())
        .filter(|binding| {
            keymap::rejection_reason(model, binding.command).is_none() && binding.command != Command::Pause
        })
        .filter_map(|binding| Some(format!("{} {}", binding.keys.first()?, binding.label)))
        .collect()
}
