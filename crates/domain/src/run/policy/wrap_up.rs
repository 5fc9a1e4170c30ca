//! Decides what a pod does with the nodes that the run of another Job has left out of service.

use super::Abandoned;
use crate::run::plan::StepKind;
use crate::run::progress::{RunView, StepView};

/// A takeover that only returns nodes to service. It starts no node, and runs no command that it has from the
/// journal, so the pod's arguments and configuration need not be those of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrapUp {
    /// Whether the run ends once its nodes are back. Otherwise it can still be resumed.
    pub ends_run: bool,
    /// Whether a reboot request that has had no effect may be sent again.
    pub may_resend: bool,
}

impl WrapUp {
    /// Decides about the run of one node. `is_request_sent` is whether its host may have received a reboot
    /// request.
    pub fn decide(self, node_run: &RunView, is_request_sent: bool) -> Abandoned {
        let has = |matches: fn(&StepView) -> bool| node_run.steps.iter().any(matches);
        // An undo keeps such a node cordoned, even if the request was rejected or someone else rebooted it.
        let has_reached_reboot =
            has(|step| step.step.kind == StepKind::Reboot && (step.request_sent || step.state.is_done()));
        let is_half_serviced =
            has(|step| matches!(step.step.kind, StepKind::Kubeadm | StepKind::Command) && step.attempts > 0);
        if is_request_sent || has_reached_reboot && self.may_resend {
            Abandoned::Complete
        } else if has_reached_reboot || is_half_serviced {
            Abandoned::Leave
        } else {
            Abandoned::Undo
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::kinds::Kind;
    use crate::run::plan::Step;
    use crate::run::progress::sample;

    #[test]
    fn only_a_node_that_may_have_rebooted_is_completed() {
        use Abandoned::{Complete, Leave, Undo};

        for (kind, is_request_sent, expected) in [
            (StepKind::Drain, false, [Undo, Undo]),
            (StepKind::Patch, false, [Undo, Undo]),
            (StepKind::Kubeadm, false, [Leave, Leave]),
            (StepKind::Command, false, [Leave, Leave]),
            (StepKind::Reboot, false, [Leave, Complete]),
            (StepKind::Reboot, true, [Complete, Complete]),
        ] {
            let pending = StepView::new(Step::new(kind, String::new(), String::new()), false);
            let view = sample(Kind::Reboot, vec![StepView { attempts: 1, request_sent: true, ..pending }]);
            let decide = |may_resend| WrapUp { ends_run: true, may_resend }.decide(&view, is_request_sent);
            assert_eq!([false, true].map(decide), expected, "{kind:?}");
        }
    }
}
