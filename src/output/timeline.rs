//! Formats a run's events for `--verbose`: log lines with a time and step, omitting repeats.

use super::probes::ProbeFormatter;
use super::text::format_time;
use crate::domain::run::progress::text::{self, LogEntry};
use crate::domain::{GateId, Level, Progress, RunChange, RunEvent, RunId, RunState, RunView, Stamp, Verdict};
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum interval between progress lines, so that a countdown does not flood the log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The interval at which unchanged progress is repeated, so that a long wait is not mistaken for a hang.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

const MAX_DETAIL_LINES: usize = 12;

/// Converts run events to lines, remembering what was printed in order to suppress repeats.
#[derive(Debug, Default)]
pub struct TimelineFormatter {
    run: Option<RunView>,
    printed_progress: Option<(Stamp, Progress)>,
    /// The latest progress event of the current step, whether or not it was printed.
    latest_progress: Option<RunEvent>,
    gates: BTreeMap<(usize, GateId), (Verdict, String)>,
    probes: ProbeFormatter,
    last_pace: String,
    /// The most recent note. Progress with the same text is suppressed.
    last_note: String,
    node_runs: BTreeMap<RunId, Self>,
}

impl TimelineFormatter {
    /// Returns `true` if `event` should be written as JSON. Probe readings are written only every ten
    /// seconds.
    pub(crate) fn should_emit_json(&mut self, event: &RunEvent) -> bool {
        match &event.change {
            RunChange::Probed { .. } => self.probes.is_due(event.at),
            // Used only to build the run's views.
            RunChange::Recorded { .. } | RunChange::Down { .. } => false,
            RunChange::Child { child, .. } => {
                !matches!(child.change, RunChange::Recorded { .. } | RunChange::Down { .. })
            }
            _ => true,
        }
    }

    /// Returns the lines for `event`, or none if it repeats earlier output.
    pub fn format_event(&mut self, event: &RunEvent) -> Vec<String> {
        match &mut self.run {
            Some(run) => run.apply(event),
            None => self.run = RunView::from_first_event(event),
        }

        match &event.change {
            RunChange::Progressed { .. } => self.latest_progress = Some(event.clone()),
            RunChange::StepStarted { .. } | RunChange::StepEnded { .. } | RunChange::Finished { .. } => {
                self.latest_progress = None;
            }
            _ => {}
        }

        match &event.change {
            RunChange::Child { child, .. } => return self.format_node_event(child),
            RunChange::Probed { probes } => return self.probes.format_changes(event.at, probes),
            change if !self.should_print(event.at, change) => return Vec::new(),
            _ => {}
        }

        let Some(run) = &self.run else { return Vec::new() };
        let entries = text::log_entries(run, event);
        entries
            .iter()
            .filter(|entries| !entries.is_detail)
            .flat_map(|entries| format_entry(run, event.at, entries))
            .collect()
    }

    /// Returns the lines that are due while no events arrive: throttled progress, or a reminder of a long
    /// wait.
    pub(crate) fn delayed_lines(&mut self, now: Stamp) -> Vec<String> {
        let mut lines: Vec<String> =
            self.node_runs.values_mut().flat_map(|node_run| node_run.delayed_lines(now)).collect();
        let (Some(run), Some(last), Some((printed_at, shown))) =
            (&self.run, &self.latest_progress, &self.printed_progress)
        else {
            return lines;
        };
        let RunChange::Progressed { progress, .. } = &last.change else { return lines };

        let interval = if shown.text == progress.text { REPEAT_INTERVAL } else { PROGRESS_INTERVAL };
        if run.state == RunState::Running && now.since(*printed_at) >= interval {
            lines.extend(text::log_entries(run, last).iter().flat_map(|entry| format_entry(run, now, entry)));
            self.printed_progress = Some((now, progress.clone()));
        }
        lines
    }

    fn format_node_event(&mut self, child: &RunEvent) -> Vec<String> {
        let lines = self.node_runs.entry(child.run.clone()).or_default().format_event(child);
        if matches!(child.change, RunChange::Finished { .. }) {
            self.node_runs.remove(&child.run);
        }
        lines
    }

    /// Returns `true` if `change` should be printed, and updates the state used to detect repeats.
    fn should_print(&mut self, at: Stamp, change: &RunChange) -> bool {
        match change {
            // A waiting step has its own prompt, and a node run reports its own start.
            RunChange::State { state, .. } => *state == RunState::Failed,
            RunChange::NodeRunStarted { .. } => false,
            RunChange::StepStarted { step, .. } => {
                self.printed_progress = None;
                self.gates.retain(|(previous, _), _| previous != step);
                true
            }
            RunChange::Progressed { progress, .. } => {
                // Progress text may contain a countdown, so throttle it.
                let is_new = progress.text != self.last_note
                    && self.printed_progress.as_ref().is_none_or(|(printed_at, shown)| {
                        at.since(*printed_at)
                            >= if shown.text == progress.text { REPEAT_INTERVAL } else { PROGRESS_INTERVAL }
                    });
                if is_new {
                    self.printed_progress = Some((at, progress.clone()));
                }
                is_new
            }
            // Print a check again if its verdict changes, or if it has not passed and its evidence changes.
            RunChange::GateRead { gate, .. } if gate.may_be_starting() => false,
            RunChange::GateRead { step, gate } => {
                let current = (gate.verdict.clone(), gate.evidence.clone());
                let previous = self.gates.insert((*step, gate.name.clone()), current.clone());
                let is_open = gate.verdict.allows_progress();
                previous.is_none_or(|previous| {
                    previous.0 != current.0
                        || !is_open
                            && !previous
                                .1
                                .split(' ')
                                .filter(is_significant)
                                .eq(current.1.split(' ').filter(is_significant))
                })
            }
            RunChange::Noted { text, .. } => {
                self.last_note.clone_from(text);
                true
            }
            RunChange::Paced { text, .. } => {
                let is_new = *text != self.last_pace;
                self.last_pace.clone_from(text);
                is_new
            }
            _ => true,
        }
    }
}

/// Returns `false` for counts and durations such as `8m58s`, which change without adding information.
fn is_significant(part: &&str) -> bool {
    let part = part.trim_matches(['(', ')', ',', ';', ':']);
    !part.starts_with(|ch: char| ch.is_ascii_digit())
        || part.contains(|ch: char| !ch.is_ascii_digit() && !"dhms%".contains(ch))
}

fn format_entry(run: &RunView, at: Stamp, entry: &LogEntry) -> Vec<String> {
    let step = entry.step.and_then(|step| Some((step, run.steps.get(step)?)));
    let prefix = match step {
        Some((index, view)) => {
            let name = text::step_name(&view.step);
            format!("{} [{:>2}/{}] {name:<17} ", format_time(at), index + 1, run.steps.len())
        }
        None => format!("{} ", format_time(at)),
    };

    let mark = if entry.level == Level::Warn { "! " } else { "" };
    let mut lines = vec![format!("{prefix}{mark}{}", entry.text)];
    // Never truncate a run's leftover changes.
    let limit = if step.is_some() { MAX_DETAIL_LINES } else { usize::MAX };
    lines.extend(entry.extra_lines.iter().take(limit).map(|detail| format!("{prefix}  {detail}")));

    let rest = entry.extra_lines.len().saturating_sub(limit);
    lines.extend((rest > 0).then(|| format!("{prefix}  and {rest} more")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::run::kinds::Kind;
    use crate::domain::run::plan::{Plan, Step, StepKind};

    #[test]
    fn prints_throttled_progress_later_and_repeats_long_waits() {
        let steps = vec![Step::new(StepKind::Drain, String::new(), String::new())];
        let plan = Plan::new(Kind::Drain, vec!["worker-1".into()], steps);
        let mut timeline = TimelineFormatter::default();
        let mut emit = |at: i64, change| {
            let event =
                RunEvent { op: crate::domain::base::ids::OpId(1), run: "r".into(), at: Stamp(at), change };
            timeline.format_event(&event).len()
        };

        let progress = |text: &str| RunChange::Progressed {
            step: 0,
            progress: Progress { text: text.to_owned(), ..Progress::default() },
        };

        emit(0, RunChange::Planned { plan });
        emit(0, RunChange::State { state: RunState::Running, automatic: true });
        emit(0, RunChange::StepStarted { step: 0, attempt: 1 });
        assert_eq!((emit(1, progress("0 of 14 gone")), emit(2, progress("7 of 14 gone"))), (1, 0));
        assert!(timeline.delayed_lines(Stamp(4_000)).is_empty());

        let late = timeline.delayed_lines(Stamp(6_000));
        assert!(late.len() == 1 && late[0].ends_with("7 of 14 gone"), "{late:?}");
        assert!(timeline.delayed_lines(Stamp(60_000)).is_empty(), "already printed");
        assert_eq!(
            timeline.delayed_lines(Stamp(67_000)),
            [late[0].replace("00:00:06", "00:01:07")],
            "it still waits"
        );
    }
}
