//! Diagnostics for a node that has not come back: its last log lines, its power state and the available
//! actions. Shown on the page of the step that waits for it.

use super::format_ago;
use crate::model::{Model, history};
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::{OpId, Outcome, StepKind, StepState, StepView};

const MAX_LOG_LINES: usize = 6;

/// Returns the diagnostics, or nothing unless the step is waiting for a reboot and is late or has failed.
pub(super) fn facts(model: &Model, op: OpId, view: &StepView) -> Vec<Fact> {
    let has_failed = matches!(view.state, StepState::Ended(Outcome::Failed(_), _));
    let is_slow = model.run(op).is_some_and(|run| history::slow_step_warning(model, run, view).is_some());
    let is_lost = matches!(view.step.kind, StepKind::Down | StepKind::Back) && (has_failed || is_slow);
    let Some(node) = view.step.node.as_ref().filter(|_| is_lost) else { return Vec::new() };

    let observed = &model.known;
    let mut facts = vec![Fact::plain("", "")];
    if let Some(row) = observed.cluster.nodes.get(node) {
        let heartbeat = row
            .heartbeat
            .map(|index| format!(", last heartbeat {}", format_ago(model, index)))
            .unwrap_or_default();
        facts
            .push(Fact::plain("kubelet", format!("{:?}{heartbeat}, boot ID {}", row.readiness, row.boot_id)));
    }

    facts.push(match (observed.unreachable.get(node), observed.hosts.get(node)) {
        (Some(unreachable), _) => Fact::with_tone(
            FactTone::Attention,
            "ssh",
            format!(
                "unreachable (since {}): {}",
                format_ago(model, unreachable.since),
                unreachable.report.to_line()
            ),
        ),
        (None, Some(host)) => Fact::plain(
            "ssh",
            format!("last response {}, boot ID {}", format_ago(model, host.at), host.boot_id),
        ),
        (None, None) => Fact::with_tone(FactTone::Dim, "ssh", "never connected"),
    });

    let is_relevant =
        |line: &&pitstop_domain::base::log::LogLine| line.node.as_ref() == Some(node) || line.op == Some(op);
    let mut last: Vec<_> =
        model.log.iter().rev().map(|(_, line)| line).filter(is_relevant).take(MAX_LOG_LINES).collect();
    last.reverse();

    for (index, line) in last.into_iter().enumerate() {
        let label = if index == 0 { "last log" } else { "" };
        facts.push(Fact::with_tone(
            FactTone::Dim,
            label,
            format!("{}: {}", format_ago(model, line.at), line.text),
        ));
    }

    facts.push(match observed.power.get(node) {
        Some(reading) => match &reading.state {
            Ok(state) => Fact::plain("power", format!("{state}, {}", format_ago(model, reading.at))),
            Err(failure) => {
                Fact::with_tone(FactTone::Attention, "power", format!("unknown: {}", failure.to_line()))
            }
        },
        None => Fact::with_tone(FactTone::Dim, "power", format!("not queried; use :power {node}")),
    });

    if let Some(chain) = observed.startups.chains.get(node).filter(|chain| chain.broken().is_some()) {
        let lines = crate::model::startup::explanation(chain).into_iter().map(|(_, text)| text);
        facts.splice(1..1, labeled_list(FactTone::Bad, "cause", lines));
        facts.push(Fact::plain("options", "v its log; x a shell; T retry; X abort"));
        return facts;
    }

    let options = [
        "T retry; + add 5m to a running step".to_owned(),
        format!(":power-cycle {node} power-cycle the machine"),
        "X abort; the node stays cordoned".to_owned(),
        format!(":replace {node} if the machine is unrecoverable (X first)"),
    ];

    for (index, option) in options.into_iter().enumerate() {
        facts.push(Fact::plain(if index == 0 { "options" } else { "" }, option));
    }
    facts
}
