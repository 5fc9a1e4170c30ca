//! Formats a run's events as log lines with a time and step, omitting repeats.

use super::text::time;
use super::watched::ProbeStory;
use crate::domain::gate::{GateId, Verdict};
use crate::domain::ids::RunId;
use crate::domain::log::Level;
use crate::domain::run::text::{self, LogEntry};
use crate::domain::run::{Progress, RunChange, RunEvent, RunState, RunView};
use crate::domain::time::Stamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum interval between progress lines, so that a countdown does not flood the log.
pub(super) const QUIET: Duration = Duration::from_secs(5);

/// The interval at which unchanged progress is repeated, so that a long wait is not mistaken for a hang.
const STILL: Duration = Duration::from_mins(1);

const MOST: usize = 12;

/// Converts run events to lines, remembering what was printed in order to suppress repeats.
#[derive(Debug, Default)]
pub struct Story {
    run: Option<RunView>,
    shown: Option<(Stamp, Progress)>,
    /// The latest progress event of the current step, whether or not it was printed.
    last: Option<RunEvent>,
    gates: BTreeMap<(usize, GateId), (Verdict, String)>,
    probes: ProbeStory,
    paced: String,
    /// The most recent note. Progress with the same text is suppressed.
    noted: String,
    turns: BTreeMap<RunId, Self>,
}

impl Story {
    /// Returns `true` if `event` should be written as JSON. Probe readings are written only every ten seconds.
    pub(super) fn is_due(&mut self, event: &RunEvent) -> bool {
        match &event.change {
            RunChange::Probed { .. } => self.probes.is_due(event.at),
            // Used only to build the run's views.
            RunChange::Recorded { .. } => false,
            RunChange::Child { child, .. } => !matches!(child.change, RunChange::Recorded { .. }),
            _ => true,
        }
    }

    /// Returns the lines for `event`, or none if it repeats earlier output.
    pub fn lines(&mut self, event: &RunEvent) -> Vec<String> {
        match &mut self.run {
            Some(run) => run.apply(event),
            None => self.run = RunView::begin(event),
        }
        match &event.change {
            RunChange::Progressed { .. } => self.last = Some(event.clone()),
            RunChange::StepStarted { .. } | RunChange::StepEnded { .. } | RunChange::Finished { .. } => {
                self.last = None;
            }
            _ => {}
        }
        match &event.change {
            RunChange::Child { child, .. } => return self.turn(child),
            RunChange::Probed { probes } => return self.probes.lines(event.at, probes),
            change if !self.is_news(event.at, change) => return Vec::new(),
            _ => {}
        }
        let Some(run) = &self.run else { return Vec::new() };
        let told = text::tell(run, event);
        told.iter().filter(|told| !told.is_detail).flat_map(|told| lay_out(run, event.at, told)).collect()
    }

    /// Returns the lines that are due while no events arrive: throttled progress, or a reminder of a long wait.
    pub(super) fn late(&mut self, now: Stamp) -> Vec<String> {
        let mut lines: Vec<String> = self.turns.values_mut().flat_map(|turn| turn.late(now)).collect();
        let (Some(run), Some(last), Some((then, shown))) = (&self.run, &self.last, &self.shown) else {
            return lines;
        };
        let RunChange::Progressed { progress, .. } = &last.change else { return lines };
        let due = if shown.text == progress.text { STILL } else { QUIET };
        if run.state == RunState::Running && now.since(*then) >= due {
            lines.extend(text::tell(run, last).iter().flat_map(|told| lay_out(run, now, told)));
            self.shown = Some((now, progress.clone()));
        }
        lines
    }

    fn turn(&mut self, child: &RunEvent) -> Vec<String> {
        let lines = self.turns.entry(child.run.clone()).or_default().lines(child);
        if matches!(child.change, RunChange::Finished { .. }) {
            self.turns.remove(&child.run);
        }
        lines
    }

    /// Returns `true` if `change` should be printed, and updates the state used to detect repeats.
    fn is_news(&mut self, at: Stamp, change: &RunChange) -> bool {
        match change {
            // A waiting step has its own prompt, and a node run reports its own start.
            RunChange::State { state, .. } => *state == RunState::Failed,
            RunChange::TurnBegan { .. } => false,
            RunChange::StepStarted { step, .. } => {
                self.shown = None;
                self.gates.retain(|(known, _), _| known != step);
                true
            }
            RunChange::Progressed { progress, .. } => {
                // Progress text may contain a countdown, so throttle it.
                let is_news = progress.text != self.noted
                    && self.shown.as_ref().is_none_or(|(then, shown)| {
                        at.since(*then) >= if shown.text == progress.text { STILL } else { QUIET }
                    });
                if is_news {
                    self.shown = Some((at, progress.clone()));
                }
                is_news
            }
            // Print a check again if its verdict changes, or if it has not passed and its evidence changes.
            RunChange::GateRead { gate, .. } if gate.may_just_start() => false,
            RunChange::GateRead { step, gate } => {
                let told = (gate.verdict.clone(), gate.evidence.clone());
                let known = self.gates.insert((*step, gate.name.clone()), told.clone());
                let is_open = gate.verdict.is_open();
                known.is_none_or(|known| {
                    known.0 != told.0
                        || !is_open
                            && !known.1.split(' ').filter(is_word).eq(told.1.split(' ').filter(is_word))
                })
            }
            RunChange::Noted { text, .. } => {
                self.noted.clone_from(text);
                true
            }
            RunChange::Paced { text, .. } => {
                let is_news = *text != self.paced;
                self.paced.clone_from(text);
                is_news
            }
            _ => true,
        }
    }
}

/// Returns `false` for counts and durations such as `8m58s`, which change without adding information.
fn is_word(part: &&str) -> bool {
    let part = part.trim_matches(['(', ')', ',', ';', ':']);
    !part.starts_with(|ch: char| ch.is_ascii_digit())
        || part.contains(|ch: char| !ch.is_ascii_digit() && !"dhms%".contains(ch))
}

fn lay_out(run: &RunView, at: Stamp, told: &LogEntry) -> Vec<String> {
    let step = told.step.and_then(|step| Some((step, run.steps.get(step)?)));
    let head = match step {
        Some((at_step, view)) => {
            let name = text::name(&view.step);
            format!("{} [{:>2}/{}] {name:<17} ", time(at), at_step + 1, run.steps.len())
        }
        None => format!("{} ", time(at)),
    };
    let mark = if told.level == Level::Warn { "! " } else { "" };
    let mut lines = vec![format!("{head}{mark}{}", told.text)];
    // Never truncate a run's leftover changes.
    let most = if step.is_some() { MOST } else { usize::MAX };
    lines.extend(told.more.iter().take(most).map(|more| format!("{head}  {more}")));
    let rest = told.more.len().saturating_sub(most);
    lines.extend((rest > 0).then(|| format!("{head}  and {rest} more")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::plan::{Kind, Plan, Step, StepKind};

    #[test]
    fn progress_that_came_too_soon_is_told_late_and_a_long_wait_again() {
        let steps = vec![Step::new(StepKind::Drain, String::new(), String::new())];
        let plan = Plan::new(Kind::Drain, vec!["worker-1".into()], steps);
        let mut story = Story::default();
        let mut tell = |at: i64, change| {
            let event = RunEvent { op: crate::domain::ids::OpId(1), run: "r".into(), at: Stamp(at), change };
            story.lines(&event).len()
        };
        let gone = |text: &str| RunChange::Progressed {
            step: 0,
            progress: Progress { text: text.to_owned(), ..Progress::default() },
        };
        tell(0, RunChange::Planned { plan });
        tell(0, RunChange::State { state: RunState::Running, automatic: true });
        tell(0, RunChange::StepStarted { step: 0, attempt: 1 });
        assert_eq!((tell(1, gone("0 of 14 gone")), tell(2, gone("7 of 14 gone"))), (1, 0));
        assert!(story.late(Stamp(4_000)).is_empty());
        let late = story.late(Stamp(6_000));
        assert!(late.len() == 1 && late[0].ends_with("7 of 14 gone"), "{late:?}");
        assert!(story.late(Stamp(60_000)).is_empty(), "told already");
        assert_eq!(story.late(Stamp(67_000)), [late[0].replace("00:00:06", "00:01:07")], "it still waits");
    }
}
