//! Stops a roll from starting another node while an earlier one, which warned before a resume or was undone,
//! has not recovered.
//!
//! The run of that node is finished, and its journal may be missing on this machine. The roll therefore keeps
//! the baseline of the applications in its own checkpoint and repeats the node's final checks itself.

use super::Roll;
use super::schedule::Scheduling;
use crate::check::checklist::recount;
use crate::check::gate::{
    CheckPurpose, GateInput, GatePhase, describe_gates, evaluate_checks, gate_names, node_regressions,
};
use crate::context::StepContext;
use crate::step::checks::workload_recovery;
use pitstop_backend::clock::now;
use pitstop_domain::health::checklist::regressions;
use pitstop_domain::health::gate::GateGroup;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::run::roll::Wait;
use pitstop_domain::{
    Gate, GateId, Hold, NodeRunView, Outcome, RollGroup, RunChange, RunView, StepKind, StepState, StepView,
    Verdict,
};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// How long a resumed roll waits for the warnings to clear before it stops again.
const GRACE_PERIOD: Duration = Duration::from_mins(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of one reading of the applications.
pub(super) const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// The state of the check that a resumed roll makes before it starts another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResumeCheck {
    /// No earlier node ended with a warning, or the user saw the result and confirmed the next node.
    NotNeeded,
    /// The check has not passed yet. Results are shown on `step`; `since` is the time of the first reading.
    Pending { step: usize, since: Option<Instant> },
    /// The node of `step` was postponed or excluded after losing pods, so its run has not waited for their
    /// replacements.
    Undone { step: usize, since: Instant },
    /// The check failed and the roll waits for the user.
    Failed { step: usize },
    /// The warnings have cleared or were accepted by name.
    Passed,
}

fn has_warned(step: &StepView) -> bool {
    matches!(step.state, StepState::Ended(Outcome::Warned(_), _))
}

/// Whether a queued node is partly drained. Its pods may be unable to start until it is finished, so it goes
/// first.
fn has_unfinished_drain(view: &RunView) -> bool {
    let Some(roll) = &view.roll else { return false };
    let runs = roll.queue.iter().filter_map(|step| roll.node_run(*step)?.child.as_deref());
    runs.flat_map(|run| &run.steps)
        .any(|step| step.request_sent || (step.step.kind == StepKind::Drain && step.attempts > 0))
}

impl Roll<'_> {
    /// Writes the pending checks and the baseline of the applications to the roll's checkpoint, if they changed.
    pub(super) async fn save_baseline(&self, step: usize) {
        let state = &self.runs.state;
        if state.has_unsaved_checks.swap(false, std::sync::atomic::Ordering::Relaxed)
            && let Err(failure) = self.shared.save(|saved| {
                saved.recovery.untested_networks = state.untested_networks();
                saved.recovery.awaited_owners = state.claimed_owners();
                saved.recovery.known_owners = state.known_owners();
                saved.recovery.accepted_apps = state.accepted_apps();
            })
        {
            self.shared.events.warn(step, failure.to_line()).await;
        }

        let Some((apps, services)) = self.runs.state.take_unsaved().filter(|(apps, _)| !apps.is_empty())
        else {
            return;
        };
        if let Err(failure) =
            self.shared.save(|saved| (saved.recovery.apps, saved.recovery.services) = (apps, services))
        {
            self.shared.events.warn(step, failure.to_line()).await;
        }
    }

    /// Copies the open findings of a finished node to its step in the roll, so that the user can accept them
    /// by name.
    pub(super) async fn copy_findings(&self, step: usize) {
        let Some(view) = self.runs.active.get(&step).and_then(|node| node.view.as_ref()) else { return };
        let is_final_check = |kind| matches!(kind, StepKind::Settle | StepKind::WorkloadRecovery);
        let checks = view.steps.iter().filter(|one| has_warned(one) && is_final_check(one.step.kind));
        let is_open_finding =
            |gate: &&Gate| !gate.verdict.allows_progress() && gate.name.group() == GateGroup::Finding;
        let findings: Vec<Gate> =
            checks.flat_map(|one| &one.gates).filter(is_open_finding).cloned().collect();
        if !findings.is_empty() {
            self.keep_node_baseline(step).await;
        }
        for gate in findings {
            self.shared.events.emit(RunChange::GateRead { step, gate }).await;
        }
    }

    /// Copies the earlier state of a node from the journal of its run to the roll's checkpoint.
    async fn keep_node_baseline(&self, step: usize) {
        let before = self.load_node_record(step).ok().flatten().map(|record| record.checkpoint.nodes_before);
        if let Some(before) = before.filter(|before| !before.is_empty())
            && let Err(failure) = self.shared.save(|saved| saved.nodes_before.extend(before))
        {
            self.shared.events.warn(step, failure.to_line()).await;
        }
    }

    /// Schedules the check if a node ended with a warning in an earlier process. With `--keep-going` no
    /// warning stops the roll.
    pub(super) async fn schedule_recheck(&mut self) {
        let find = |view: &RunView| {
            let all = view.roll.iter().flat_map(|roll| &roll.node_runs);
            let mut warned: Vec<&NodeRunView> =
                all.filter(|node| view.steps.get(node.step).is_some_and(has_warned)).collect();
            warned.sort_by_key(|node| node.ended);
            warned.iter().map(|node| node.step).collect::<Vec<usize>>()
        };
        let warned = self.shared.events.with_view(find).unwrap_or_default();
        if self.keeps_going() {
            return;
        }
        let Some(&step) = warned.last() else { return };

        self.save_baseline(step).await;
        self.keep_node_baseline(step).await;
        self.runs.recheck = ResumeCheck::Pending { step, since: None };
    }

    /// Schedules the wait for the pods that `undone`, the run of `step`, has evicted.
    pub(super) fn schedule_recovery(&mut self, step: usize, undone: &RunView) {
        let has_drained = undone.steps.iter().any(|one| one.step.kind == StepKind::Drain && one.attempts > 0);
        if has_drained && matches!(self.runs.recheck, ResumeCheck::NotNeeded | ResumeCheck::Passed) {
            self.runs.recheck = ResumeCheck::Undone { step, since: Instant::now() };
        }
    }

    async fn await_replacements(&mut self, step: usize, since: Instant) -> Scheduling {
        // While other nodes are out of service, their own pods are missing too.
        let is_needed = self.runs.active.is_empty() && self.first_queued().is_some();
        let ctx = if is_needed { self.shared.step_context(step) } else { None };
        let Some(mut ctx) = ctx else {
            self.runs.recheck = ResumeCheck::NotNeeded;
            return ControlFlow::Continue(());
        };
        self.save_baseline(step).await;

        let Some(gate) = self.shared.stop.run_until_cancelled(Box::pin(read_applications(&mut ctx))).await
        else {
            return ControlFlow::Break(None);
        };

        let is_overdue = since.elapsed()
            >= pitstop_domain::cluster::workload::apps::recovery_timeout(std::time::Duration::ZERO);
        let is_accepted = self.shared.accepted.contains(&gate.name, ctx.step.kind);
        if gate.verdict.allows_progress() || is_accepted || is_overdue && self.keeps_going() {
            self.runs.recheck = ResumeCheck::NotNeeded;
            return ControlFlow::Continue(());
        }

        if is_overdue {
            self.runs.recheck = ResumeCheck::Pending { step, since: None };
        }

        let hold = Hold::NotRecovered(describe_gates([&gate]));
        self.publish_wait(Wait::Held(hold), None).await;
        ControlFlow::Break(Some(now().plus(POLL_INTERVAL)))
    }

    /// Runs the scheduled check.
    pub(super) async fn recheck_warnings(&mut self) -> Scheduling {
        let (step, since) = match self.runs.recheck {
            ResumeCheck::NotNeeded | ResumeCheck::Passed => return ControlFlow::Continue(()),
            ResumeCheck::Undone { step, since } => return self.await_replacements(step, since).await,
            ResumeCheck::Failed { .. }
                if self.runs.confirmed.is_some() || self.driver.control.is_automatic() =>
            {
                self.runs.recheck = ResumeCheck::NotNeeded;
                return ControlFlow::Continue(());
            }
            ResumeCheck::Failed { step } => (step, None),
            ResumeCheck::Pending { step, since } => (step, Some(since.unwrap_or_else(Instant::now))),
        };

        if self.shared.events.with_view(has_unfinished_drain).unwrap_or_default() {
            return ControlFlow::Continue(());
        }
        let ctx = if self.runs.active.is_empty() { self.shared.step_context(step) } else { None };
        let Some(ctx) = ctx else {
            return self.wait_for(Wait::Nodes, None).await;
        };

        let Some(findings) = self.shared.stop.run_until_cancelled(Box::pin(open_findings(ctx))).await else {
            return ControlFlow::Break(None);
        };
        if findings.is_empty() {
            self.runs.recheck = ResumeCheck::Passed;
            return ControlFlow::Continue(());
        }
        let hold = Hold::NotRecovered(findings);

        if since.is_some_and(|since| since.elapsed() < GRACE_PERIOD) {
            self.runs.recheck = ResumeCheck::Pending { step, since };
            self.publish_wait(Wait::Held(hold), None).await;
            return ControlFlow::Break(Some(now().plus(POLL_INTERVAL)));
        }
        self.runs.recheck = ResumeCheck::Failed { step };
        let next = self.first_queued();
        // After the last node there is nothing to hold back, and the roll must still release its taints and
        // its lock.
        if next.is_some() {
            self.driver.control.apply(Trigger::Stopped);
        }
        if since.is_some() {
            self.shared.events.emit(hold.at(next.unwrap_or(step))).await;
        }
        self.wait_for(Wait::Held(hold), next).await
    }
}

pub(super) async fn read_applications(ctx: &mut StepContext) -> Gate {
    ctx.step.kind = StepKind::WorkloadRecovery;
    let read = tokio::time::timeout(READ_TIMEOUT, workload_recovery::check(ctx)).await;
    match read {
        Ok(Ok(gate)) => gate,
        Ok(Err(failure)) => GateId::Applications.gate(Verdict::Unknown, failure.to_line(), now()),
        Err(_) => GateId::Applications.gate(Verdict::Unknown, "timed out listing pods".to_owned(), now()),
    }
}

/// Repeats the final checks of a node once, and describes each finding that is neither cleared nor accepted.
async fn open_findings(mut ctx: StepContext) -> Vec<String> {
    let applications = read_applications(&mut ctx).await;
    let mut open = Vec::new();
    for gate in [applications, last_check(&ctx).await] {
        let description = format!("{}: {}", gate.name, gate.evidence);
        if !ctx.submit_gate(gate).await {
            open.push(description);
        }
    }
    open
}

/// Evaluates the gates of a node's last check for the whole cluster, against the baseline from before the
/// first node.
async fn last_check(ctx: &StepContext) -> Gate {
    let baseline = Box::new(ctx.checkpoint().baseline);
    let purpose =
        CheckPurpose::Between { is_node_run: true, baseline, steady: None, concurrent: BTreeSet::new() };
    if let Err(failure) = Box::pin(crate::context::host_access::reach_etcd(ctx)).await {
        ctx.warn(failure.to_line()).await;
    }

    let input = GateInput::fetch(ctx.backends(), None, purpose).await;
    // As in the last check of a worker, etcd is not checked unless the roll includes a control-plane node.
    let nodes = ctx.shared.plan.roll.as_ref().map_or(&[][..], |roll| &roll.nodes);
    let names = gate_names(GatePhase::Settle, nodes.iter().any(|node| node.group == RollGroup::ControlPlane));
    let apply_overrides = |gate| ctx.shared.accepted.apply(gate, StepKind::Settle);
    let mut failed: Vec<Gate> = evaluate_checks(&input).into_iter().map(apply_overrides).collect();
    failed.retain(|gate| names.contains(&gate.name) && !gate.verdict.allows_progress());

    for (node, before) in &ctx.checkpoint().nodes_before {
        let gate = match node_regressions(&input, node, before) {
            Ok(offenders) => GateId::NodeRestored.result(offenders, "", now()),
            Err(failure) => GateId::NodeRestored.gate(Verdict::Unknown, failure.to_line(), now()),
        };
        failed.extend(Some(apply_overrides(gate)).filter(|gate| !gate.verdict.allows_progress()));
    }

    let mut problems = describe_gates(&failed);
    if let Some(before) = ctx.checkpoint().components {
        match recount(ctx.backends(), &before).await {
            Ok(components) => problems.extend(regressions(&components)),
            Err(failure) => problems.push(format!("could not count the components: {}", failure.to_line())),
        }
    }

    if problems.is_empty() {
        return GateId::LastCheck.gate(Verdict::Passed, "no unexpected changes".to_owned(), now());
    }
    GateId::LastCheck.gate(Verdict::Failed, problems.join("; "), now())
}
