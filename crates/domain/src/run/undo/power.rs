//! Reports a power change, which an abort does not revert.

use super::NodeHistory;
use crate::run::kinds::Kind;
use crate::run::plan::StepKind;

/// Describes what the run did, or may have done, to the power of the node's machine.
pub(super) fn describe(history: &NodeHistory<'_>) -> Option<String> {
    let step = history.steps(StepKind::Power).find(|step| step.request_sent || step.state.is_done())?;
    let node = history.node;
    let hint = format!("if it is off, power it on with {}", crate::cmd!("pitstop power-cycle {}", node));
    let action = if history.view.kind == Kind::PowerOff { "powered off" } else { "power-cycled" };
    Some(if step.state.is_done() {
        format!("{node} was {action}: {hint}")
    } else {
        format!("{node} may have been {action}: the request was not confirmed; {hint}")
    })
}
