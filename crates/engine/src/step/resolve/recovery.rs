//! The last step of a remedy: verifies that the pods it removed were replaced.

use super::stall::Stall;
use super::{fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::apps::required_ready;
use pitstop_domain::forecast::drain::{Health, predict_health};
use pitstop_domain::remedy::BudgetFacts;
use pitstop_domain::{
    Amount, BudgetConstraint, BudgetRow, Failure, Outcome, PodRow, Remedy, Resolution, cmd,
};
use std::time::Duration;
use tokio::time::Instant;

/// How long a controller may take to create the replacement of an unhealthy pod.
const CREATE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the pods have to become Ready again.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a replacement must be unschedulable before it counts as needing the cordoned node, if the
/// forecast said so.
const EXPECTED_UNSCHEDULABLE: Duration = Duration::from_secs(3);
/// The same if the forecast found a node for it.
const UNEXPECTED_UNSCHEDULABLE: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for the replacements, and fails if they do not appear or do not become Ready in time.
pub(crate) async fn await_recovery(ctx: &StepContext) -> StepResult {
    let result = Box::pin(wait_for_replacements(ctx)).await;

    let mut ticket = ctx.shared.remedy_ticket.lock();
    if result.is_ok() {
        ticket.leave_recovered();
    } else {
        ticket.leave_unrecovered();
    }
    result
}

async fn wait_for_replacements(ctx: &StepContext) -> StepResult {
    let chosen = planned_resolution(ctx)?;
    if chosen.is_unreplaced {
        for target in &chosen.targets {
            super::wait::until_gone(ctx, target).await?;
        }
        return Ok(Outcome::Done("the pod is gone; as announced, no replacement is expected".to_owned()));
    }
    // The replacement of an unhealthy pod is not expected to be healthy.
    let was_unhealthy = matches!(chosen.remedy, Remedy::AllowUnhealthy | Remedy::DeleteUnready);
    let outcome = if was_unhealthy { wait_until_created(ctx).await? } else { wait_for_recovery(ctx).await? };
    let Outcome::Warned(why) = outcome else { return Ok(outcome) };
    Err(failure!(Denied, "the application did not recover after {}: {why}", chosen.remedy)
        .with_hint(format!("check the pods and events in namespace {}", chosen.budget.namespace)))
}

async fn wait_until_created(ctx: &StepContext) -> StepResult {
    let deadline = Instant::now() + CREATE_TIMEOUT;
    loop {
        let facts = fetch_facts(ctx).await?;
        let Some(why) = missing_pods(&facts) else {
            let key = &facts.budget.key;
            let healthy = facts.healthy();
            let expected = facts.budget.expected;
            let spec = facts.spec;
            return Ok(Outcome::Done(format!(
                "{healthy} of {expected} pods of {key} are Ready; the PDB specifies {spec}"
            )));
        };
        if Instant::now() >= deadline {
            return Ok(Outcome::Warned(why));
        }

        ctx.set_status(why);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the pods that a workload under the PDB should have but that do not exist.
fn missing_pods(facts: &BudgetFacts) -> Option<String> {
    let live = || facts.pods.iter().filter(|pod| pod.row.deleting.is_none());
    if live().next().is_none() {
        return Some(format!("{} has no pods", facts.budget.key));
    }
    facts.workloads.iter().flatten().find_map(|workload| {
        let replicas = usize::try_from(workload.replicas?).ok()?;
        let created = live().filter(|pod| workload.owns(&pod.row)).count();
        (created < replicas).then(|| format!("{} has created {created} of {replicas} pods", workload.key))
    })
}

/// The pods of the PDB at one moment.
struct Census {
    budget: BudgetRow,
    ready: i32,
    needed: i32,
    unschedulable: i32,
    total: i32,
    /// Whether a pod is terminating or starting, so that the counts will change.
    is_changing: bool,
}

impl Census {
    async fn take(ctx: &StepContext, resolution: &Resolution) -> Result<Self, Failure> {
        let cluster = ctx.cluster();
        let key = &resolution.budget;
        let budget = ctx.retry("reading the PDB", || cluster.fetch_budget(key)).await?.row;
        let pods = ctx.retry("listing pods", || cluster.list_pods_in_namespace(&key.namespace)).await?;
        let mut reading =
            Self { ready: 0, needed: 0, unschedulable: 0, total: 0, is_changing: false, budget };
        for pod in &pods {
            if reading.budget.covers(pod) && !pod.is_finished() {
                reading.count(pod, resolution);
            }
        }

        // Fewer pods than before may be a scale-down, which a PDB with a fixed minimum does not show.
        let before = healthy_before(resolution);
        let mut desired = None;
        if before.is_some_and(|before| reading.total < before) {
            desired = fetch_facts(ctx)
                .await
                .ok()
                .and_then(|facts| count_replicas(&facts))
                .filter(|count| *count > 0);
        }
        reading.needed = reading.needed_pods(before, desired);
        Ok(reading)
    }

    fn count(&mut self, pod: &PodRow, resolution: &Resolution) {
        self.total += 1;
        if self.budget.counts_as_healthy(pod) {
            self.ready += 1;
        }
        if pod.unschedulable_reason().is_some() {
            self.unschedulable += 1;
        }
        let is_leaving =
            pod.deleting.is_some() && resolution.targets.iter().any(|target| target.pod == pod.key);
        let is_starting = pod.is_active() && !pod.ready && predict_health(pod, None, now()) == Health::Ready;
        if is_leaving || is_starting {
            self.is_changing = true;
        }
    }

    /// Returns how many pods must be Ready for the workload to count as recovered.
    fn needed_pods(&self, healthy_before: Option<i32>, desired: Option<i32>) -> i32 {
        let budget = &self.budget;
        // With other limits, the expected count is that of the existing pods, or zero.
        let counts_replicas = budget.has_valid_status()
            && budget.expected > 0
            && !matches!(budget.demand, BudgetConstraint::MinAvailable(Amount::Pods(_)));
        match healthy_before {
            Some(before) => required_ready(before, counts_replicas.then_some(budget.expected).or(desired)),
            None if budget.has_valid_status() => budget.expected.max(budget.desired).max(1),
            None => self.total.max(1),
        }
    }

    /// The next eviction also needs the PDB's status to have caught up.
    fn has_recovered(&self, remedy: Remedy) -> bool {
        let budget = &self.budget;
        let is_counted = budget.is_current() && budget.disrupted.is_empty() && budget.healthy >= self.needed;
        // These remedies also apply to overlapping PDBs, of which Kubernetes updates only one when a pod
        // changes.
        let evicts_nothing =
            matches!(remedy, Remedy::DeleteHealthy | Remedy::DisableEviction | Remedy::Restart);
        self.ready >= self.needed
            && self.total > 0
            && (is_counted || evicts_nothing || budget.sync_failed.is_some())
    }

    fn lacks_only_a_node(&self) -> bool {
        self.ready < self.needed && self.ready + self.unschedulable >= self.needed && !self.is_changing
    }
}

/// Waits for the PDB's pods to become Ready, except for those that need the cordoned node. Warns if they do
/// not.
pub(super) async fn wait_for_recovery(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    let key = &resolution.budget;
    if matches!(fetch_facts(ctx).await, Ok(facts) if facts.is_unprotected()) {
        return wait_for_unprotected_app(ctx).await;
    }

    let started = Instant::now();
    let stall = Stall::new(ctx);
    let mut had_pods = started;
    let mut had_prospects = started;
    loop {
        let census = Census::take(ctx, resolution).await?;
        let ready = census.ready;
        if census.has_recovered(resolution.remedy) {
            let desired = count_desired(ctx).await.unwrap_or(0).max(ready);
            let demand = census.budget.demand;
            return Ok(Outcome::Done(format!(
                "{ready} of {desired} pods of {key} are Ready; the PDB specifies {demand}"
            )));
        }

        if census.total > 0 {
            had_pods = Instant::now();
        }
        if !census.lacks_only_a_node() || resolution.remedy == Remedy::OutOfService {
            had_prospects = Instant::now();
        }

        let status = format!("{ready} of {} pods of {key} are Ready", census.needed);
        let cause = prefixed("; ", stall.cause());
        let is_expected = resolution.ready_while_cordoned.is_some_and(|expected| ready >= expected);
        let patience = if is_expected { EXPECTED_UNSCHEDULABLE } else { UNEXPECTED_UNSCHEDULABLE };
        if let Some(target) = resolution.targets.first().filter(|_| had_prospects.elapsed() >= patience) {
            let message = format!(
                "{status} until {} is schedulable ({})",
                target.node,
                cmd!("pitstop uncordon {}", target.node)
            );
            return Ok(if is_expected { Outcome::Done(message) } else { Outcome::Warned(message + &cause) });
        }

        if had_pods.elapsed() >= CREATE_TIMEOUT {
            return Ok(Outcome::Warned(format!(
                "{key} no longer covers any pods; no replacement was created{cause}"
            )));
        }
        if started.elapsed() >= RECOVERY_TIMEOUT + ctx.extra_time() {
            return Ok(Outcome::Warned(status + &cause));
        }

        stall.report(status).await;
        if ctx.cancel.run_until_cancelled(ctx.sleep_poll_interval()).await.is_none() {
            bail!(Cancelled, "stopped while waiting");
        }
    }
}

/// Returns the replicas of the PDB's workloads. The PDB's own count lags behind them and includes terminating
/// pods.
async fn count_desired(ctx: &StepContext) -> Option<i32> {
    let facts = fetch_facts(ctx).await.ok()?;
    let existing = facts.pods.iter().filter(|pod| pod.row.is_active()).count();
    count_replicas(&facts).or(i32::try_from(existing).ok())
}

fn count_replicas(facts: &BudgetFacts) -> Option<i32> {
    facts.workloads.as_ref().ok()?.iter().map(|workload| workload.replicas).sum()
}

/// How many pods were healthy when the remedy was chosen. The pods of a dead node were not, but must become
/// so.
fn healthy_before(resolution: &Resolution) -> Option<i32> {
    resolution.healthy.filter(|_| resolution.remedy != Remedy::OutOfService)
}

/// Waits for an application without a PDB to have its desired number of Ready pods.
async fn wait_for_unprotected_app(ctx: &StepContext) -> StepResult {
    let key = &planned_resolution(ctx)?.budget;
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let pods = fetch_facts(ctx).await.map(|facts| facts.pods).unwrap_or_default();
        let ready = pods.iter().filter(|pod| pod.row.ready).count();
        let sizes = ctx.cluster().list_app_sizes(Some(&key.namespace)).await.unwrap_or_default();
        let size = sizes.iter().find(|size| size.app.name == key.name);
        let desired = size.map_or(pods.len().max(1), |size| size.desired);
        let message = format!("{ready} of {desired} pods of {key} are Ready");
        if ready >= desired {
            return Ok(Outcome::Done(message));
        }
        if Instant::now() >= deadline {
            return Ok(Outcome::Warned(message));
        }

        ctx.set_status(message);
        ctx.sleep_poll_interval().await;
    }
}
