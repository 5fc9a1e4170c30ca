//! Diagnostics for a node that has not come back: its last log lines, its power state and the available actions. Shown
//! on the page of the step that waits for it.

use super::ago;
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::past;
use crate::domain::ids::OpId;
use crate::domain::plan::StepKind;
use crate::domain::run::{Outcome, StepState, StepView};

const LINES: usize = 6;

/// Returns the diagnostics, or nothing unless the step is waiting for a reboot and is late or has failed.
pub(super) fn facts(model: &Model, op: OpId, view: &StepView) -> Vec<Fact> {
    let has_failed = matches!(view.state, StepState::Ended(Outcome::Failed(_), _));
    let is_lost = matches!(view.step.kind, StepKind::Down | StepKind::Back)
        && (has_failed || past::lateness(model, view).is_some());
    let Some(node) = view.step.node.as_ref().filter(|_| is_lost) else { return Vec::new() };
    let known = &model.known;
    let mut facts = vec![Fact::plain("", "")];
    if let Some(row) = known.cluster.nodes.get(node) {
        let beat = row.heartbeat.map(|at| format!(", last heartbeat {}", ago(model, at))).unwrap_or_default();
        facts.push(Fact::plain("kubelet", format!("{:?}{beat}, boot {}", row.readiness, row.boot_id)));
    }
    facts.push(match (known.away.get(node), known.hosts.get(node)) {
        (Some(away), _) => Fact::toned(
            FactTone::Attention,
            "ssh",
            format!("no answer since {}: {}", ago(model, away.since), away.report.line()),
        ),
        (None, Some(host)) => {
            Fact::plain("ssh", format!("last answer {}, in boot {}", ago(model, host.at), host.boot_id))
        }
        (None, None) => Fact::toned(FactTone::Dim, "ssh", "never reached"),
    });
    let of_node =
        |line: &&crate::domain::log::LogLine| line.node.as_ref() == Some(node) || line.op == Some(op);
    let mut last: Vec<_> = model.log.iter().rev().map(|(_, line)| line).filter(of_node).take(LINES).collect();
    last.reverse();
    for (at, line) in last.into_iter().enumerate() {
        let label = if at == 0 { "last log" } else { "" };
        facts.push(Fact::toned(FactTone::Dim, label, format!("{}: {}", ago(model, line.at), line.text)));
    }
    facts.push(match known.power.get(node) {
        Some(reading) => match &reading.state {
            Ok(state) => Fact::plain("power", format!("{state}, {}", ago(model, reading.at))),
            Err(report) => Fact::toned(FactTone::Attention, "power", format!("unknown: {}", report.line())),
        },
        None => Fact::toned(FactTone::Dim, "power", format!("not asked: type :power {node}")),
    });
    let ways = [
        "T wait again; + five more minutes for a running step".to_owned(),
        format!(":power-cycle {node} restart the machine"),
        "X abort; the node stays cordoned".to_owned(),
        format!(":replace {node} if the machine is lost for good (X first)"),
    ];
    for (at, way) in ways.into_iter().enumerate() {
        facts.push(Fact::plain(if at == 0 { "options" } else { "" }, way));
    }
    facts
}
