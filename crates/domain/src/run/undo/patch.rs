//! The patch command in an abort: wait for it before the uncordon, and report what it left on the hosts.

use super::NodeHistory;
use super::roll::unsettled_run;
use crate::run::change::PatchState;
use crate::run::plan::{SHORT_TIMEOUT, Step, StepKind};
use crate::run::progress::{Outcome, RunState, RunView, SkipReason, StepState};
use std::time::Duration;

/// An abort waits at least this long for a patch command.
const MIN_WAIT: Duration = Duration::from_hours(1);
const MAX_NAMES: usize = 5;

/// Returns the step that waits for a patch command that may still be running.
pub(super) fn wait_step(view: &RunView) -> Option<Step> {
    if !view.is_patch_in_flight() {
        return None;
    }
    let node = view.single_node()?;
    let trace = NodeHistory { view, node };
    if trace.is_reboot_requested() {
        return None;
    }

    let planned = trace.steps(StepKind::Patch).next()?;
    Some(Step {
        timeout: planned.step.timeout.max(MIN_WAIT + SHORT_TIMEOUT),
        may_skip: true,
        ..Step::for_node(
            StepKind::Patch,
            node,
            format!("wait for the patch command on {node} to finish"),
            crate::cmd!("ssh {} systemctl list-units {}", node, "pitstop-*"),
        )
    })
}

/// Returns whether an abort must keep the node cordoned, because its wait for the patch command failed and
/// was not skipped.
pub fn patch_blocks_uncordon(view: &RunView) -> bool {
    let wait = view.steps.iter().rfind(|step| step.is_undo && step.step.kind == StepKind::Patch);
    view.is_patch_in_flight()
        && wait.is_some_and(|step| {
            !matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _))
        })
}

/// Describes what the patch command did in a run, or on the nodes of a roll whose own runs are over.
///
/// If the run is done, a successful patch was its purpose and is omitted.
pub fn patch_outcomes(view: &RunView, end: RunState) -> Vec<String> {
    let turns =
        view.roll.iter().flat_map(|roll| &roll.node_runs).filter(|turn| unsettled_run(turn).is_none());
    let patched = turns.filter_map(|turn| Some((&turn.node, turn.patch?)));

    let mut lines = Vec::new();
    let mut succeeded = Vec::new();
    for (node, state) in patched.chain(view.single_node().zip(view.patch_state())) {
        if state == PatchState::Succeeded {
            succeeded.push(node.as_str());
        } else if state.is_in_flight() && end == RunState::Done {
            // the step was skipped, and the reboot has ended the command
            lines.push(PatchState::Unknown.describe(node));
        } else {
            lines.push(state.describe(node));
        }
    }

    if end != RunState::Done && !succeeded.is_empty() {
        let nodes = if succeeded.len() > MAX_NAMES {
            format!("{} nodes", succeeded.len())
        } else {
            succeeded.join(", ")
        };
        lines.push(PatchState::Succeeded.describe(nodes));
    }
    lines
}
