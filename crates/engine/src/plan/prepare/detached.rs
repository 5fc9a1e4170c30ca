//! Splits the checks of a detached run between the machine that confirms it and the Job that executes it.

use super::Prepared;
use super::checks::record_checks;
use super::limits::Unreached;
use crate::check::gate::DetailCache;
use crate::check::step_checks::{StepChecks, before_change};
use crate::setup::overrides::Overrides;
use crate::setup::service::missing_program_error;
use crate::setup::settings::Backends;
use crate::step::checks::health;
use crate::step::service::upgrade::check_upgrade;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, FailureKind, Gate, GateId, Plan, Request, RollAction, StepKind, Verdict};
use std::collections::BTreeSet;

/// The evidence of a check that only the Job can evaluate.
const LEFT_TO_JOB: &str = "left to the Job";

/// The checks whose result depends on the permissions, programs or credentials of whoever evaluates them.
const ACCESS_GATES: [GateId; 10] = [
    GateId::Permissions,
    GateId::HostIdentity,
    GateId::HostReady,
    GateId::NextBoot,
    GateId::HostAccess,
    GateId::UpgradeHosts,
    GateId::EtcdQuorum,
    GateId::EtcdHealthy,
    GateId::EtcdRead,
    GateId::EtcdUpgrade,
];

/// Evaluates the checks that need only the API server, and marks the others as left to the Job.
pub(super) async fn run_checks(
    backends: &Backends,
    prepared: &mut Prepared,
    accepted: &Overrides,
) -> Result<(), Failure> {
    let plan = &prepared.plan.clone();
    let mut left = LeftToJob::default();
    for step in plan.applicable_steps() {
        match (step.kind, plan.roll_action()) {
            (StepKind::Preflight, _) => {
                let siblings = BTreeSet::new();
                let checks = StepChecks { backends, plan, step, accepted, siblings, is_patched: false };
                let (_, mut gates) =
                    checks.read(before_change(plan, None, false), &mut DetailCache::default()).await?;
                gates = gates.into_iter().map(|gate| left.defer_if_unknown(gate)).collect();
                if step.gates.contains(&GateId::HostAccess) {
                    gates.push(left.defer(&GateId::HostAccess));
                }
                record_checks(prepared, gates, Unreached::default());
            }
            (StepKind::Health, _) => prepared.checks.extend(step.gates.iter().map(|name| left.defer(name))),
            (StepKind::Versions, Some(RollAction::Upgrade(target))) => {
                let mut upgrade = check_upgrade(backends, plan, target.to).await?;
                upgrade.gates = upgrade
                    .gates
                    .into_iter()
                    .map(|gate| left.defer_if_unknown(accepted.apply(gate, step.kind)))
                    .collect();
                record_checks(prepared, upgrade.gates.clone(), Unreached::default());
                prepared.warnings.extend(upgrade.warnings.clone());
                prepared.upgrade = Some(upgrade);
            }
            _ => {}
        }
    }

    prepared.left_to_job = left.0;
    Ok(())
}

/// The checks that have been left to the Job so far.
#[derive(Default)]
struct LeftToJob(Vec<GateId>);

impl LeftToJob {
    fn defer(&mut self, name: &GateId) -> Gate {
        if !self.0.contains(name) {
            self.0.push(name.clone());
        }
        name.gate(Verdict::NotApplicable, LEFT_TO_JOB, now())
    }

    /// Defers a check that has no result here, or whose result depends on this machine's access.
    fn defer_if_unknown(&mut self, gate: Gate) -> Gate {
        let is_unknown = ACCESS_GATES.contains(&gate.name) || gate.verdict == Verdict::Unknown;
        if is_unknown { self.defer(&gate.name) } else { gate }
    }
}

impl Prepared {
    /// Returns the plan that services every selected node, even if the run will select only some of them.
    pub fn full_plan(&self) -> Plan {
        let mut request: Request = self.request.clone();
        match request.roll.as_mut().filter(|roll| roll.if_needed) {
            Some(roll) => roll.if_needed = false,
            None => return self.plan.clone(),
        }
        crate::plan::kinds::plan(&request, &self.facts)
    }
}

/// Returns what would stop `prepared` on this machine, and would be noticed only after its preflight.
///
/// This includes health checks that do not pass, for which the run would wait before it takes the lock.
pub async fn find_later_obstacles(backends: &Backends, prepared: &Prepared) -> Vec<Failure> {
    let plan = prepared.full_plan();
    let service = &backends.settings.service;
    let mut obstacles = Vec::new();
    if let Some(RollAction::Command(name)) = plan.roll_action() {
        let missing = service.checks.get(name).and_then(|argv| missing_program_error(argv));
        obstacles.extend(missing.map(|why| Failure::new(FailureKind::Local, why)));
    }
    if plan.applicable_steps().any(|step| step.kind == StepKind::Health) {
        let accepted = Overrides::from_reasons(&plan.accept);
        let (_, stops) = Box::pin(health::preview(backends, &plan, &prepared.facts.cluster, &accepted)).await;
        obstacles.extend(stops);
    }

    if plan.drain.disable_eviction
        && let Ok(Some(denial)) = backends.cluster.review_access("delete", "", "pods", "", "").await
    {
        let failure = failure!(Forbidden, "--disable-eviction cannot be used: {denial}");
        obstacles.push(failure.with_hint("add the rule to the chart's rbac.extraRules"));
    }

    for probe in backends.probes.specs() {
        let pitstop_domain::ProbeTarget::Service { namespace, .. } = &probe.target else { continue };
        if let Ok(Some(denial)) =
            backends.cluster.review_access("get", "", "services", "proxy", namespace).await
        {
            let failure = failure!(Forbidden, "probe {} cannot run: {denial}", probe.name);
            obstacles.push(failure.with_hint("add the rule to the chart's rbac.extraRules"));
        }
    }
    obstacles
}
