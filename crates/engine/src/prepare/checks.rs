//! The read-only checks at the start of a plan, shared by [`prepare`](super::prepare) and by the steps of a run.

use super::limits::Unreached;
use super::{Caller, Prepared};
use crate::forecast::{forecast, inspect};
use crate::gate::{check_hosts, evaluate_checks, failed_gates, patch_access};
use crate::host_access::{hold_if_ready, preview, reach_etcd};
use crate::overrides::Overrides;
use crate::roll::{RollEstimate, forecast_roll};
use crate::step::gates::checks_failure;
use crate::step::upgrade::{check_upgrade, pending_nodes};
use crate::step::{command, defragment, load_balancer, predict};
use crate::{Backends, CheckPurpose, DetailCache, DrainForecast, GateInput, StepContext, health};
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::forecast::{Hazard, describe_unstartable, findings};
use pitstop_domain::{
    Failure, FailureKind, Gate, GateId, Kind, NodeName, Plan, RollAction, RunId, Severity, Step, StepKind,
    Verdict,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a roll spends checking the hosts of its later nodes.
pub(crate) const HOST_BUDGET: Duration = Duration::from_secs(45);

/// Evaluates the checks of one step of a plan.
pub(crate) struct StepChecks<'a> {
    pub backends: &'a Backends,
    pub plan: &'a Plan,
    pub step: &'a Step,
    pub accepted: &'a Overrides,
    /// Other nodes that the same roll is working on.
    pub siblings: BTreeSet<NodeName>,
    /// Whether the run has already completed or skipped its patch step.
    pub is_patched: bool,
}

impl StepChecks<'_> {
    /// Reads the cluster once and evaluates the checks for `purpose`.
    pub async fn read(
        &self,
        purpose: CheckPurpose,
        details: &mut DetailCache,
    ) -> Result<(GateInput, Vec<Gate>), Failure> {
        let node = self.node().await?;
        let has_etcd_checks =
            self.step.gates.iter().any(|gate| matches!(gate, GateId::EtcdQuorum | GateId::EtcdMember));
        let had_etcd = has_etcd_checks && self.step.node.as_ref() == Some(&node);
        let mut input =
            GateInput::fetch_with_role(self.backends, Some(&node), had_etcd, purpose).boxed().await;
        if matches!(input.purpose, CheckPurpose::Before { .. }) {
            crate::platform::ensure_supported(self.plan, &input.cluster, &self.backends.settings.service)?;
        }
        input.sibling_nodes = self.siblings.clone();
        input.run_nodes = self.plan.nodes.iter().cloned().collect();
        if let (Some(hosts), Some(row), Some(Ok(readiness))) =
            (&self.backends.hosts, input.cluster.nodes.get(&node), &mut input.readiness)
        {
            patch_access::check(hosts, row, self.pending_patch(), readiness).boxed().await;
        }
        let mut gates = self.evaluate(&input);
        if matches!(&failed_gates(&gates)[..], [last] if last.name == GateId::EtcdHash)
            && input.etcd.is_some()
        {
            input.fetch_hashes(self.backends).await;
            gates = self.evaluate(&input);
        }
        details.annotate(&self.backends.cluster, &mut gates).await;
        Ok((input, gates))
    }

    /// Starts the host pods that the checks for `purpose` need, if hosts are reached through pods.
    pub async fn start_host_pods(&self, ctx: &StepContext, purpose: &CheckPurpose) -> Result<(), Failure> {
        let checks_host = matches!(purpose, CheckPurpose::Before { .. }) && !self.only_drains();
        if checks_host && self.backends.host_pods().is_some() {
            hold_if_ready(ctx, &self.node().await?).await?;
        }
        reach_etcd(ctx).await
    }

    /// Checks the hosts of a roll's later nodes. Returns `None` if there are none, or if the plan needs no hosts.
    pub async fn later_hosts(
        &self,
        input: &GateInput,
        run: Option<&StepContext>,
    ) -> Result<Option<Gate>, Failure> {
        let Some(roll) = self.plan.roll.as_ref().filter(|_| self.is_roll_preflight()) else {
            return Ok(None);
        };
        let pending = pending_nodes(self.backends, self.plan).await?;
        let later = pending.iter().filter(|node| input.node.as_ref() != Some(*node));
        let rows: Vec<_> = later.filter_map(|node| input.cluster.nodes.get(node)).cloned().collect();
        let is_waived = self.accepted.contains(&GateId::UpgradeHosts, self.step.kind);
        if rows.is_empty() || self.only_drains() || self.backends.hosts.is_none() || is_waived {
            return Ok(None);
        }
        let mut gate =
            check_hosts(self.backends, input, rows, self.pending_patch(), HOST_BUDGET, run).boxed().await;
        if roll.options.keep_going && !gate.verdict.allows_progress() {
            gate.verdict = Verdict::Accepted("--keep-going".to_owned());
        }
        Ok(Some(self.accepted.apply(gate, self.step.kind)))
    }

    /// Returns the node to check: the step's own, or for a roll the first one that is not skipped.
    async fn node(&self) -> Result<NodeName, Failure> {
        let pending =
            if self.is_roll_preflight() { pending_nodes(self.backends, self.plan).await.ok() } else { None };
        let node = pending.into_iter().flatten().next().or_else(|| self.step.node.clone());
        node.ok_or_else(|| failure!(Unexpected, "the step has no node"))
    }

    fn evaluate(&self, input: &GateInput) -> Vec<Gate> {
        let apply_overrides = |mut gate: Gate| {
            if self.only_drains() && matches!(gate.name, GateId::HostIdentity | GateId::HostReady) {
                gate =
                    gate.name.gate(Verdict::NotApplicable, "a drain does not require host access", gate.at);
            }
            self.accepted.apply(gate, self.step.kind)
        };
        evaluate_checks(input).into_iter().map(apply_overrides).collect()
    }

    /// Returns the patch command that the run has yet to execute, or an empty slice if there is none.
    fn pending_patch(&self) -> &[String] {
        let patches = match self.plan.roll_action() {
            Some(RollAction::Reboot) if self.is_roll_preflight() => true,
            Some(RollAction::Upgrade(upgrade)) if self.is_roll_preflight() => upgrade.reboots,
            _ => self.plan.applicable_steps().any(|step| step.kind == StepKind::Patch),
        };
        match &self.backends.settings.service.patch {
            Some(patch) if patches && !self.is_patched => &patch.argv,
            _ => &[],
        }
    }

    fn is_roll_preflight(&self) -> bool {
        self.plan.kind == Kind::Roll && self.step.kind == StepKind::Preflight
    }

    fn only_drains(&self) -> bool {
        self.plan.roll.as_ref().is_some_and(|roll| roll.options.action == RollAction::DrainOnly)
    }
}

/// Returns what to read before `plan` changes a node. `run` owns the lock if `is_locked` is set.
pub(crate) fn before_change(plan: &Plan, run: Option<RunId>, is_locked: bool) -> CheckPurpose {
    if plan.kind == Kind::Replace {
        CheckPurpose::Loss { run, is_locked, lock: plan.lock }
    } else {
        CheckPurpose::Before { run, is_locked, lock: plan.lock, outage: plan.outage }
    }
}

/// Evaluates the plan's read-only steps and its drain forecast concurrently, and records the results in `prepared`.
pub(super) async fn evaluate(
    backends: &Backends,
    prepared: &mut Prepared,
    caller: &Caller,
) -> Result<(), Failure> {
    let plan = prepared.plan.clone();
    let accepted = Overrides::from_reasons(&plan.accept);
    let is_live = matches!(caller, Caller::Console(_)) && plan.roll.is_none();
    let predicted = async { if is_live { Ok((None, None)) } else { predict(backends, &plan).await } };
    let nodes = prepared.facts.cluster.nodes.clone();
    let nodes: Vec<_> = nodes.values().collect();
    let checked = match caller {
        Caller::Detached => super::detached::run_checks(backends, prepared, &accepted).boxed(),
        _ => run_checks(backends, prepared, &accepted).boxed(),
    };
    let (checked, predicted, (load_balancers, warnings)) =
        futures::join!(checked, predicted.boxed(), load_balancer::preview(backends, &plan, &nodes).boxed());
    prepared.load_balancers = load_balancers;
    prepared.warnings.extend(warnings);
    if is_live && plan.kind.rules().drains && !plan.drain.skip {
        // The console does not watch VolumeAttachments.
        let attachments = backends.cluster.list_attachments(&plan.nodes).await;
        crate::step::volumes::note_stuck(attachments, false, &mut prepared.warnings);
    }
    if let Ok((Some(forecast), _)) = &predicted {
        record_findings(prepared, forecast, &accepted);
    }
    let checked = match checked {
        Ok(()) if is_live && is_drained(&plan) => {
            inspect_watched(backends, prepared, &accepted).boxed().await
        }
        checked => checked,
    };
    match checked.and(predicted) {
        Ok(predicted) => (prepared.forecast, prepared.estimate) = predicted,
        // a missing permission also breaks these reads, and is the more useful message
        Err(_) if prepared.has_obstacle() => {}
        // Without the caller's limits, the run must not look ready.
        Err(failure) if !prepared.refusals.is_empty() => prepared.refusals.push(failure),
        Err(failure) => return Err(failure),
    }
    Ok(())
}

async fn run_checks(
    backends: &Backends,
    prepared: &mut Prepared,
    accepted: &Overrides,
) -> Result<(), Failure> {
    let plan = &prepared.plan.clone();
    let mut is_health_checked = false;
    let mut deferred = Vec::new();
    let mut unreached = Unreached::default();
    for step in plan.applicable_steps() {
        match (step.kind, plan.roll_action()) {
            (StepKind::Preflight, _) if plan.kind == Kind::Defrag => {
                let mut gates = defragment::checks(backends, &plan.nodes).boxed().await;
                let unchecked = gates.iter().filter(|gate| gate.verdict == Verdict::NotApplicable);
                prepared.warnings.extend(unchecked.map(|gate| gate.evidence.clone()));
                deferred.extend(preview::defer_checks(backends, None, &mut gates).await);
                unreached = Unreached::find(backends, prepared, None).await;
                record_checks(prepared, gates, unreached);
            }
            (StepKind::Preflight, _) => {
                let siblings = BTreeSet::new();
                let checks = StepChecks { backends, plan, step, accepted, siblings, is_patched: false };
                let (input, mut gates) =
                    checks.read(before_change(plan, None, false), &mut DetailCache::default()).await?;
                deferred.extend(preview::defer_checks(backends, input.etcd_view(), &mut gates).await);
                unreached = Unreached::find(backends, prepared, Some(&input)).await;
                record_checks(prepared, gates, unreached);
                prepared.warnings.extend(input.readiness.iter().flatten().filter_map(patch_access::warning));
                record_checks(
                    prepared,
                    checks.later_hosts(&input, None).await?.into_iter().collect(),
                    unreached,
                );
                let address = |node: &NodeName| input.cluster.nodes.get(node)?.address.clone();
                match command::run_guard(backends, plan, address).await {
                    Ok(output) => prepared.guard_output = output,
                    Err(failure) => refuse(prepared, failure),
                }
            }
            (StepKind::Health, _) if !std::mem::replace(&mut is_health_checked, true) => {
                let (gates, stops) =
                    health::preview(backends, plan, &prepared.facts.cluster, accepted).boxed().await;
                prepared.stops.extend(stops);
                prepared.checks.extend(gates);
            }
            (StepKind::Versions, Some(RollAction::Upgrade(target))) => {
                let mut upgrade = check_upgrade(backends, plan, target.to).await?;
                upgrade.gates =
                    upgrade.gates.into_iter().map(|gate| accepted.apply(gate, step.kind)).collect();
                deferred.extend(preview::defer_checks(backends, None, &mut upgrade.gates).await);
                record_checks(prepared, upgrade.gates.clone(), unreached);
                prepared.warnings.extend(upgrade.warnings.clone());
                prepared.upgrade = Some(upgrade);
            }
            _ => {}
        }
    }
    if !deferred.is_empty() {
        let names = crate::text::join(deferred, ", ");
        prepared.warnings.push(format!(
            "not checked until the run has started a host pod, before any other change: {names}"
        ));
    }
    Ok(())
}

pub(super) fn record_checks(prepared: &mut Prepared, gates: Vec<Gate>, unreached: Unreached) {
    let (mut limited, others): (Vec<Gate>, Vec<Gate>) =
        gates.iter().cloned().partition(|gate| unreached.explains(gate));
    if !limited.is_empty() {
        prepared.confirmation = None;
    }
    if let Some(failure) = checks_failure(&others) {
        refuse(prepared, failure);
    }
    let names = limited.iter().map(|gate| gate.name.clone());
    prepared.unchecked.extend(names.filter(|name| *name != GateId::Permissions));
    // An earlier refusal may already list the missing permissions.
    if prepared.refusals.iter().any(|refusal| refusal.kind == FailureKind::Forbidden) {
        limited.retain(|gate| gate.name != GateId::Permissions);
    }
    if let Some(failure) = checks_failure(&limited) {
        prepared.refuse_caller(failure);
    }
    prepared.checks.extend(gates);
}

fn refuse(prepared: &mut Prepared, failure: Failure) {
    prepared.confirmation = None;
    prepared.refusals.push(failure);
}

fn is_drained(plan: &Plan) -> bool {
    plan.kind.rules().drains && !plan.drain.skip && !plan.nodes.is_empty()
}

/// Records the hazards of the pods that the console watches, which the dialog's own forecast cannot see.
async fn inspect_watched(
    backends: &Backends,
    prepared: &mut Prepared,
    accepted: &Overrides,
) -> Result<(), Failure> {
    let (plan, pods) = (&prepared.plan, prepared.facts.cluster.pods());
    let inspection = inspect(&backends.cluster, pods, &plan.nodes, &plan.drain).await?;
    let mut unstartable = Vec::new();
    for (pod, hazard) in &inspection.hazards {
        match hazard {
            Hazard::DataLoss(why) => prepared.refusals.push(failure!(Denied, "cannot evict {pod}: {why}")),
            Hazard::CannotStart(why) | Hazard::Transient(why) => unstartable.push(format!("{pod} ({why})")),
            Hazard::Inconclusive(why) => prepared.warnings.push(format!("{pod} may not start again: {why}")),
        }
    }
    if !unstartable.is_empty() {
        prepared.request.blocked = true;
        record_stop(prepared, &GateId::CannotStart, describe_unstartable(&unstartable), accepted);
    }
    prepared.warnings.extend(inspection.notes);
    Ok(())
}

async fn predict(
    backends: &Backends,
    plan: &Plan,
) -> Result<(Option<DrainForecast>, Option<RollEstimate>), Failure> {
    if !is_drained(plan) {
        return Ok((None, None));
    }
    Ok(match forecast_roll(backends, plan).await? {
        Some(roll) => (Some(roll.forecast), Some(roll.estimate)),
        None => (Some(forecast(&backends.cluster, &plan.nodes, &plan.drain).await?), None),
    })
}

/// Applies the rules of the forecast step: pods that need another flag refuse the run, and other findings stop `--yes`.
fn record_findings(prepared: &mut Prepared, forecast: &DrainForecast, accepted: &Overrides) {
    prepared.request.blocked = forecast.has_findings();
    if let Err(failure) = predict::ensure_pods_movable(forecast.pods()) {
        prepared.pod_refusal = Some(prepared.refusals.len());
        prepared.refusals.push(failure);
    }
    for (name, evidence) in findings(&forecast.nodes) {
        if name.weight() == Severity::StopsYes {
            record_stop(prepared, &name, evidence, accepted);
        }
    }
}

fn record_stop(prepared: &mut Prepared, name: &GateId, evidence: String, accepted: &Overrides) {
    let gate = accepted.apply(name.gate(Verdict::Failed, &evidence, now()), StepKind::Predict);
    if !gate.verdict.allows_progress() {
        let hint = format!("to continue anyway, add --accept {name}=\"REASON\"");
        prepared.stops.push(Failure::new(FailureKind::Denied, evidence).with_hint(hint));
    }
    prepared.checks.push(gate);
}
