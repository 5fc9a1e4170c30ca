//! The last step of a remedy: the recovery wait of every run, and then a reading of the PDB.

use super::wait::{RemedyWait, until_gone};
use super::{fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use crate::step::checks::workload_recovery;
use futures::FutureExt;
use pitstop_domain::base::text::{abbreviate, prefixed};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application, group_by_app, recovery_timeout};
use pitstop_domain::health::record::WorkloadHealth;
use pitstop_domain::remedy::{BudgetFacts, PodToMove};
use pitstop_domain::{Failure, FailureKind, Outcome, Remedy, Resolution, cmd};
use std::collections::BTreeMap;
use std::time::Duration;

/// A drain waits for volumes to detach before the recovery begins. A remedy needs time for that as well.
const MIN_STARTUP_TIME: Duration = Duration::from_mins(1);

/// Records the Ready pods that each application under the PDB must regain.
pub(super) async fn record_baseline(ctx: &StepContext, facts: &BudgetFacts) -> Result<(), Failure> {
    // The pods of a dead node are not Ready, but must become so.
    let is_repair = planned_resolution(ctx)?.remedy == Remedy::OutOfService;
    let rows = || facts.pods.iter().map(|pod| &*pod.row);
    let now = ctx.server_now().await;
    let running = group_by_app(rows(), now);

    let mut baseline: BTreeMap<Application, AppBefore> = BTreeMap::new();
    for pod in rows().filter(|pod| is_repair || pod.is_serving(now)) {
        let Some(app) = Application::from_pod(pod) else { continue };
        let entry = baseline.entry(app).or_insert_with_key(|app| {
            let pods = running.get(app).cloned().unwrap_or_default();
            let starts_in = pods.startup_time().max(MIN_STARTUP_TIME);
            AppBefore { ready: 0, starts_in, ..AppBefore::of(app, &pods) }
        });
        entry.ready += 1;
    }
    ctx.save(|checkpoint| checkpoint.recovery.apps = baseline.into_values().collect())
}

/// Waits for the replacements, and fails if they do not appear or do not become Ready in time.
pub(crate) async fn await_recovery(ctx: &StepContext) -> StepResult {
    let result = wait_for_replacements(ctx).boxed().await;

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
    if chosen.is_unreplaced || chosen.announced_shortfall() > 0 {
        for target in &chosen.targets {
            until_gone(ctx, target).await?;
        }
    }
    if chosen.is_unreplaced {
        return Ok(Outcome::Done("the pod is gone; as announced, no replacement is expected".to_owned()));
    }

    let outcome = wait_for_recovery(ctx).await?;
    let Outcome::Warned(why) = outcome else { return Ok(outcome) };
    Err(failure!(Denied, "the application did not recover after {}: {why}", chosen.remedy)
        .with_hint(format!("check the pods and events in namespace {}", chosen.budget.namespace)))
}

/// Warns unless the applications recover, and the PDB shows that.
pub(super) async fn wait_for_recovery(ctx: &StepContext) -> StepResult {
    let chosen = planned_resolution(ctx)?;
    match ctx.cancel.run_until_cancelled(workload_recovery::wait_for_recovery(ctx).boxed()).await {
        None => bail!(Cancelled, "stopped while waiting"),
        Some(Ok(Outcome::Done(_) | Outcome::Skipped(_))) => {}
        Some(other) => return other,
    }

    let mut wait = RemedyWait::new(ctx, recovery_timeout(MIN_STARTUP_TIME));
    loop {
        let facts = fetch_facts(ctx).boxed().await?;
        let Some(status) = outstanding(&facts, chosen) else {
            let advice = prefixed("; ", advise_on_other_drain(&facts, chosen));
            return Ok(Outcome::Done(describe(&facts, chosen) + &advice));
        };
        match wait.pause(status.clone()).await {
            Err(failure) if failure.kind == FailureKind::Timeout => return Ok(Outcome::Warned(status)),
            other => other?,
        }
    }
}

fn ready_pods(facts: &BudgetFacts) -> usize {
    facts.pods.iter().filter(|pod| facts.budget.counts_as_healthy(&pod.row)).count()
}

fn replicas(facts: &BudgetFacts) -> Option<usize> {
    let workloads = facts.workloads.as_ref().ok().filter(|workloads| !workloads.is_empty())?;
    workloads.iter().map(|workload| usize::try_from(workload.replicas?).ok()).sum()
}

/// Returns what the PDB still lacks. It can count other pods than an application has, such as those of a Job
/// or only a primary.
fn outstanding(facts: &BudgetFacts, chosen: &Resolution) -> Option<String> {
    let budget = &facts.budget;
    let key = &budget.key;
    let created = facts.pods.iter().filter(|pod| pod.row.is_active()).count();
    if created == 0 {
        return Some(format!("{key} has no pods"));
    }
    // The replacement of an unhealthy pod is not expected to be healthy.
    if matches!(chosen.remedy, Remedy::AllowUnhealthy | Remedy::DeleteUnready) {
        return replicas(facts)
            .filter(|all| created < *all)
            .map(|all| format!("{key} has {created} of {all} pods"));
    }

    let count = |pods: i32| usize::try_from(pods).unwrap_or(0);
    let before = if chosen.remedy == Remedy::OutOfService {
        None
    } else {
        chosen.ready_while_cordoned.or(chosen.healthy)
    };
    let ready = ready_pods(facts);
    let current = WorkloadHealth { desired: replicas(facts), ..WorkloadHealth::with_ready(ready) };
    let needed = current.required_ready(&WorkloadHealth::with_ready(before.map_or(created, count)));
    if ready < needed {
        return Some(format!("{ready} of {needed} pods of {key} are Ready"));
    }

    // Kubernetes updates only one of several overlapping PDBs, so only a remedy before an eviction relies on it.
    let evicts = matches!(chosen.remedy, Remedy::Surge | Remedy::Relax | Remedy::OutOfService)
        && !facts.is_unprotected()
        && budget.sync_failed.is_none();
    let is_counted = budget.is_current() && budget.disrupted.is_empty() && count(budget.healthy) >= needed;
    (evicts && !is_counted).then(|| format!("the status of {key} does not count its Ready pods yet"))
}

fn describe(facts: &BudgetFacts, chosen: &Resolution) -> String {
    let ready = ready_pods(facts);
    let existing = facts.pods.iter().filter(|pod| pod.row.is_active()).count();
    let status = format!(
        "{ready} of {} pods of {} are Ready",
        replicas(facts).unwrap_or(existing).max(ready),
        facts.budget.key
    );

    let lacks_node = facts.pods.iter().any(|pod| pod.row.unschedulable_reason().is_some());
    match chosen.targets.first() {
        Some(target) if lacks_node && chosen.announced_shortfall() > 0 => format!(
            "{status} until {} is schedulable ({})",
            target.node,
            cmd!("pitstop uncordon {}", target.node)
        ),
        _ if facts.is_unprotected() => status,
        _ => format!("{status}; the PDB specifies {}", facts.spec.demand),
    }
}

/// kubectl's drain, which many tools embed, retries an eviction by name. If the pod was replaced between two
/// attempts, it turns to the successor on another node, and the PDB blocks it again.
fn advise_on_other_drain(facts: &BudgetFacts, chosen: &Resolution) -> Option<String> {
    let nodes = facts.nodes.as_ref().ok()?;
    let has_other_drain = |target: &&PodToMove| {
        let node = nodes.get(&target.node).filter(|node| node.cordoned);
        node.is_some_and(|node| node.cordon.as_ref().is_none_or(|note| note.run.is_none()))
    };
    let has_namesake = |target: &&PodToMove| {
        facts.pods.iter().any(|pod| pod.row.key.name == target.pod.name && pod.row.key != target.pod)
    };

    let targets = chosen.targets.iter().filter(has_other_drain).filter(has_namesake);
    let pods: Vec<_> = targets.map(|target| &target.pod).collect();
    (!pods.is_empty())
        .then(|| format!("if a drain keeps retrying {}, restart that drain", abbreviate(pods, 3)))
}
