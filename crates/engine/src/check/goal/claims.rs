//! Lists what the cluster must show after each finished step. A step that the user has skipped claims nothing.

use crate::store::checkpoint::Checkpoint;
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::run::goal::NodeClaim;
use pitstop_domain::{
    Gate, GateId, Kind, NodeName, Outcome, Plan, PodKey, RollAction, RunView, SkipReason, StepKind,
    StepState, StepView, TemporaryChange, Verdict,
};
use std::collections::BTreeSet;
use std::path::PathBuf;

pub(super) enum Claim {
    Node(NodeName, NodeClaim),
    /// The VolumeAttachments with these names are gone from the nodes.
    Detached(Vec<NodeName>, BTreeSet<String>),
    Reverted(TemporaryChange),
    /// The pod is gone or terminating.
    Removed(PodKey),
    Power(NodeName, PowerState),
    NoSpaceAlarm,
    Stored(PathBuf),
    NoAbandonedLock,
}

/// A run as it has recorded itself.
#[derive(Clone, Copy)]
pub(crate) struct RecordedRun<'a> {
    pub plan: &'a Plan,
    pub view: &'a RunView,
    pub checkpoint: &'a Checkpoint,
}

impl RecordedRun<'_> {
    pub(super) fn claims_of(&self, step: &StepView) -> Vec<Claim> {
        use StepKind as S;

        let is_skipped = matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _));
        if step.is_undo
            || is_skipped
            || step.step.not_applicable.is_some()
            || !step.state.is_done_or_skipped()
        {
            return Vec::new();
        }

        let kind = self.plan.kind;
        let on_nodes = |claim: NodeClaim| self.on_nodes(step, &[claim]);
        match step.step.kind {
            // These two are not needed if the node already is as they would leave it.
            S::Cordon if self.must_be_out_of_service() => on_nodes(NodeClaim::Cordoned),
            S::Uncordon if kind.rules().lifts_any_cordon => on_nodes(NodeClaim::Schedulable),
            _ if !step.state.is_done() => Vec::new(),

            S::Preflight if kind == Kind::Reboot && !self.runs_command() => on_nodes(NodeClaim::SameMachine),
            S::Drain | S::Remedy if kind == Kind::Resolve => self.of_remedy(),
            S::Drain if self.must_be_out_of_service() => self.of_drain(step),
            S::Back => self
                .checkpoint
                .boot
                .boot_before
                .iter()
                .flat_map(|boot| on_nodes(NodeClaim::BootedSince(boot.clone())))
                .collect(),
            S::Kubelet => self.on_nodes(step, self.version_claim().as_slice()),
            S::Join => on_nodes(NodeClaim::SameMachine),
            S::Uncordon => on_nodes(NodeClaim::Released),
            // A roll checks its nodes again, before the next one and at its end.
            S::Settle if self.plan.parent.is_none() && has_passed(step) => on_nodes(NodeClaim::Ready),
            S::NodeRun => self.of_node_run(step),
            S::Untaint => self.reverts().collect(),
            S::Power => {
                let state = if kind == Kind::PowerOff { PowerState::Off } else { PowerState::On };
                step.step.node.iter().map(|node| Claim::Power(node.clone(), state.clone())).collect()
            }
            S::Disarm => vec![Claim::NoSpaceAlarm],
            S::Backup if kind == Kind::Snapshot => {
                self.checkpoint.backup.snapshot.iter().cloned().map(Claim::Stored).collect()
            }
            S::Clear => vec![Claim::NoAbandonedLock],

            // These are readings themselves, or a later step ends or verifies their effect.
            S::Preflight
            | S::Lock
            | S::Backup
            | S::Predict
            | S::Cordon
            | S::WaitForPods
            | S::MoveLeader
            | S::Drain
            | S::Residual
            | S::Patch
            | S::Recheck
            | S::Reboot
            | S::Down
            | S::Verify
            | S::Settle
            | S::WorkloadRecovery
            | S::Unlock
            | S::Restore
            | S::Diagnose
            | S::Remedy
            | S::Taint
            | S::Command
            | S::Components
            | S::RemoveMember
            | S::DeleteNode
            | S::Provision
            | S::Versions
            | S::Fetch
            | S::Kubeadm
            | S::Before
            | S::After
            | S::Health
            | S::HealthAfter
            | S::BeforeNode
            | S::AfterNode
            | S::Compact
            | S::Defragment
            | S::ByHand
            | S::Inspect
            | S::Measure
            | S::Query
            | S::Select
            | S::QueryAfter => Vec::new(),
        }
    }

    /// Returns whether the run has a roll's own command, which may replace the node.
    pub(super) fn runs_command(&self) -> bool {
        matches!(self.plan.roll_action(), Some(RollAction::Command(_)))
    }

    /// The cordon and the drain of a reboot have served their purpose once the node is being serviced.
    fn must_be_out_of_service(&self) -> bool {
        let ends_claim = |step: &StepView| match step.step.kind {
            StepKind::Reboot | StepKind::Command => step.request_sent || step.state.is_done_or_skipped(),
            StepKind::Kubeadm | StepKind::Uncordon => step.attempts > 0,
            _ => false,
        };
        !self.view.steps.iter().any(ends_claim)
    }

    /// A step without a node works on all nodes of the run.
    fn nodes_of<'a>(&'a self, step: &'a StepView) -> &'a [NodeName] {
        step.step.node.as_ref().map_or(&self.plan.nodes[..], std::slice::from_ref)
    }

    fn on_nodes(&self, step: &StepView, claims: &[NodeClaim]) -> Vec<Claim> {
        self.nodes_of(step)
            .iter()
            .flat_map(|node| claims.iter().map(|claim| Claim::Node(node.clone(), claim.clone())))
            .collect()
    }

    fn of_drain(&self, step: &StepView) -> Vec<Claim> {
        // The last drain step retries the pods that an earlier one could not evict.
        let is_open = |step: &StepView| step.step.kind == StepKind::Drain && !step.state.is_done();
        if !self.checkpoint.drain.undrained.is_empty() && self.view.steps.iter().any(is_open) {
            return Vec::new();
        }

        // A check that has merely failed narrows nothing. Skipped pods are excused one by one.
        let pods =
            if self.is_accepted(step, &GateId::PodsLeft) { NodeClaim::NoNewPods } else { NodeClaim::Empty };
        let mut claims = self.on_nodes(step, &[pods]);

        let attachments = &self.checkpoint.drain.overdue_attachments;
        if !attachments.is_empty() && !self.is_accepted(step, &GateId::VolumesAttached) {
            claims.push(Claim::Detached(self.nodes_of(step).to_vec(), attachments.clone()));
        }
        claims
    }

    fn is_accepted(&self, step: &StepView, finding: &GateId) -> bool {
        let is_overridden =
            |gate: &Gate| gate.name == *finding && matches!(gate.verdict, Verdict::Accepted(_));
        step.gates.iter().any(is_overridden)
            || self.plan.accept.contains_key(finding.as_str())
            || self.checkpoint.accepted_on_resume.contains_key(finding.as_str())
    }

    fn of_node_run(&self, step: &StepView) -> Vec<Claim> {
        let reboots = match self.plan.roll_action() {
            Some(RollAction::DrainOnly) => {
                return self.on_nodes(step, &[NodeClaim::Cordoned, NodeClaim::NoNewPods]);
            }
            Some(RollAction::Reboot) => true,
            Some(RollAction::Upgrade(upgrade)) => upgrade.reboots,
            Some(RollAction::Command(_)) | None => false,
        };

        let mut claims = vec![NodeClaim::Released, NodeClaim::Ready];
        claims.extend(self.version_claim());
        let initial =
            self.checkpoint.found.as_ref().and_then(|found| found.nodes.get(step.step.node.as_ref()?));
        if let Some(initial) = initial.filter(|initial| reboots && !initial.boot_id.is_empty()) {
            claims.push(NodeClaim::BootedSince(initial.boot_id.clone()));
        }
        self.on_nodes(step, &claims)
    }

    fn version_claim(&self) -> Option<NodeClaim> {
        let RollAction::Upgrade(upgrade) = self.plan.roll_action()? else { return None };
        Some(NodeClaim::Runs(upgrade.to))
    }

    fn of_remedy(&self) -> Vec<Claim> {
        // With `--ahead`, the evictions are up to the tool that rolls the nodes.
        let evicting = self.plan.resolve.iter().filter(|it| it.remedy.moves_pods() && it.pending.is_empty());
        let targets = evicting.flat_map(|resolution| &resolution.targets);
        targets.map(|target| Claim::Removed(target.pod.clone())).chain(self.reverts()).collect()
    }

    fn reverts(&self) -> impl Iterator<Item = Claim> {
        // A completed restart stays, and a later rollout would look like an unfinished one.
        let edits = self.checkpoint.edits.temporary_changes.iter();
        edits
            .filter(|change| !matches!(change, TemporaryChange::Restarting { .. }))
            .cloned()
            .map(Claim::Reverted)
    }
}

/// Returns whether the step has found nothing that the user had to accept.
fn has_passed(step: &StepView) -> bool {
    let is_accepted =
        |gate: &Gate| gate.name == GateId::LastCheck && matches!(gate.verdict, Verdict::Accepted(_));
    step.warning().is_none() && !step.gates.iter().any(is_accepted)
}
