//! Detects why a PDB blocks evictions. Performs no I/O.

mod evicted;

use super::class::{BlockClass, BlockFinding, Waiting};
use super::facts::{BudgetFacts, CoveredPod};
use super::managers::primary_role;
use crate::base::text::{abbreviate, join, pluralize};
use crate::base::time::format_duration;
use crate::cluster::autoscaler::NodeProspect;
use crate::cluster::budget::{Amount, BudgetConstraint, UnhealthyPolicy};
use crate::cluster::inspection::EvictionAnswer;
use crate::cluster::node::NodeRow;
use crate::cluster::operators::{AllowsEviction, Operator, Release, find_budget_manager};
use crate::cluster::owner_status::OwnerHealth;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::workload::outlook::{Fault, PodOutlook, has_lost_readiness};
use crate::forecast::drain::verdict::drain_removes_unscalable;
use crate::forecast::drain::{is_stranded, running_job};
use crate::forecast::eviction;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long after the cordon a working operator has usually moved a primary.
const SWITCHOVER_TIME: Duration = Duration::from_mins(5);

/// Returns whether a target cannot leave its node now or, if there is no node to consider, whether any pod
/// could not.
pub fn is_blocking(facts: &BudgetFacts) -> bool {
    if facts.node_choice.is_certain() || facts.targets().next().is_some() {
        return facts.targets().any(|pod| is_pod_blocked(facts, pod));
    }
    facts.pods.iter().any(|pod| is_refused(facts, &pod.row))
}

fn is_refused(facts: &BudgetFacts, pod: &PodRow) -> bool {
    let covering: Vec<_> = std::iter::once(&facts.budget).chain(facts.overlapping(pod)).collect();
    eviction::check(pod, &covering).is_err()
        || facts.evictions.pods.get(&pod.key).is_some_and(|it| it.refusal().is_some())
}

/// Returns whether the pod's eviction would be refused, or would not remove it.
pub(super) fn is_pod_blocked(facts: &BudgetFacts, pod: &CoveredPod) -> bool {
    let row = &pod.row;
    is_refused(facts, row) || row.deleting.is_some() || facts.dead_node_of(row).is_some()
}

/// Returns the block classes that apply, most significant first. The result is empty if nothing is blocked.
pub fn detect(facts: &BudgetFacts) -> Vec<BlockFinding> {
    if !is_blocking(facts) {
        return Vec::new();
    }

    let is_exhausted = !facts.budget.allows_disruption();
    let if_exhausted =
        |rule: fn(&BudgetFacts) -> Option<BlockFinding>| is_exhausted.then(|| rule(facts)).flatten();
    let findings = [
        detect_non_pdb_block(facts),
        detect_webhook(facts),
        detect_running_job(facts),
        detect_overlap(facts),
        if_exhausted(detect_uncomputed),
        if_exhausted(detect_stranded),
        if_exhausted(detect_structural_zero),
        if_exhausted(detect_no_capacity),
        if_exhausted(detect_unhealthy),
        if_exhausted(detect_concurrent_eviction),
        if_exhausted(detect_recovering),
        if_exhausted(detect_wide_selector),
        detect_operator(facts),
        detect_pinned_pod(facts),
    ];
    let mut findings: Vec<BlockFinding> = findings.into_iter().flatten().collect();
    evicted::name_evicted_pod(facts, &mut findings);
    adjust_for_operator(&mut findings);

    let waiting = verdict(facts, &findings);
    for finding in &mut findings {
        finding.waiting = waiting;
    }
    findings
}

/// A known operator that releases the pod explains the block better than the PDB's numbers do, so it is
/// listed first.
fn adjust_for_operator(findings: &mut [BlockFinding]) {
    let releases_automatically =
        findings.iter().any(|one| one.class == BlockClass::OperatorOwned && one.waiting == Waiting::Helps);
    let has_numeric_block =
        findings.iter().any(|one| matches!(one.class, BlockClass::StructuralZero | BlockClass::Uncomputed));
    findings.sort_by_key(|finding| match finding.class {
        BlockClass::Webhook => 0,
        BlockClass::OperatorOwned if releases_automatically && has_numeric_block => 0,
        BlockClass::OperatorOwned | BlockClass::PinnedPod => 2,
        _ => 1,
    });
}

/// Whether the operator of the pods to move releases them, by the rule that the drain forecast uses.
pub(super) fn release(facts: &BudgetFacts) -> Option<AllowsEviction> {
    let peers = || facts.peers.iter().map(|pod| &**pod);
    let allows =
        relevant_pods(facts).find_map(|pod| find_budget_manager(&pod.row, peers(), facts.now))?.allows;
    let is_in_doubt = allows == AllowsEviction::Automatically && overdue_switchover(facts).is_some();
    Some(if is_in_doubt { AllowsEviction::Conditionally } else { allows })
}

/// Returns for how long the node has been cordoned, if its operator should have switched over by now.
pub(super) fn overdue_switchover(facts: &BudgetFacts) -> Option<Duration> {
    let (operator, pod) = known_operator(facts)?;
    let waited = facts.now.since(facts.node_of(&pod.row)?.cordon.as_ref()?.since?);
    let is_primary = primary_role(&pod.row.labels).is_some();
    (operator.release.is_switchover() && is_primary && waited > SWITCHOVER_TIME).then_some(waited)
}

/// Whether waiting unblocks the PDB: the worst verdict among the causes of the block.
fn verdict(facts: &BudgetFacts, findings: &[BlockFinding]) -> Waiting {
    // A pod that has finished is not subject to any PDB, and neither is one that its operator moves.
    if let Some(first) =
        findings.iter().find(|it| matches!(it.class, BlockClass::RunningJob | BlockClass::Webhook))
    {
        return first.waiting;
    }

    let release = release(facts);
    let causes = findings.iter().filter_map(|finding| match (finding.class, finding.waiting, release) {
        // These describe the PDB or its pods, but none of them refuses an eviction.
        (BlockClass::OperatorOwned | BlockClass::WideSelector | BlockClass::PinnedPod, ..) => None,
        (BlockClass::Overlap, waiting, _) => Some(waiting),
        (_, Waiting::Never, Some(AllowsEviction::Automatically)) => Some(Waiting::Helps),
        (_, Waiting::Never, Some(AllowsEviction::Conditionally)) => Some(Waiting::MayHelp),
        (_, waiting, _) => Some(waiting),
    });

    let waits_for_data = known_operator(facts).is_some_and(|(one, _)| one.release == Release::WhenDataIsSafe);
    let is_unhealthy = facts.owner.as_ref().is_some_and(|owner| owner.health == OwnerHealth::Unhealthy);
    let best = if waits_for_data || is_unhealthy { Waiting::MayHelp } else { Waiting::Helps };
    causes.max().unwrap_or(Waiting::MayHelp).max(best)
}

/// Builds a finding, or returns `None` if there is no evidence.
fn finding(class: BlockClass, waiting: Waiting, brief: &str, evidence: Vec<String>) -> Option<BlockFinding> {
    (!evidence.is_empty()).then(|| BlockFinding { class, brief: brief.into(), evidence, waiting })
}

/// Returns the target pods, or all covered pods if there are no targets.
pub(super) fn relevant_pods(facts: &BudgetFacts) -> impl Iterator<Item = &CoveredPod> {
    let has_targets = facts.targets().next().is_some();
    facts.pods.iter().filter(move |pod| pod.is_target || !has_targets)
}

fn detect_recovering(facts: &BudgetFacts) -> Option<BlockFinding> {
    let mut starting: Vec<&PodRow> = facts.reachable_pods().map(|pod| &*pod.row).collect();
    starting.retain(|pod| {
        pod.is_active() && pod.unschedulable_reason().is_none() && facts.outlook(pod).is_starting()
    });
    let mut evidence = Vec::new();
    for pod in &starting {
        if let Some(age) = pod.starting_since().map(|start| format_duration(facts.now.since(start))) {
            evidence.push(format!("{} started {age} ago and is not Ready yet", pod.key.name));
        }
    }

    for workload in facts.workloads.iter().flatten() {
        let rollout = &workload.rollout;
        let desired = workload.replicas.unwrap_or(0);
        let is_progressing = rollout.progressing.as_ref().is_some_and(|(is_moving, _)| *is_moving);
        // Every new pod renews that condition, even one that fails.
        let is_stuck = |pod: &CoveredPod| {
            workload.owns(&pod.row) && pod.row.is_active() && facts.outlook(&pod.row).is_broken()
        };

        if is_progressing
            && !facts.pods.iter().any(is_stuck)
            && rollout.updated < desired
            && !rollout.is_paused
            && rollout.failure.is_none()
        {
            evidence.insert(
                0,
                format!("{} is rolling out ({}/{desired} updated)", workload.key, rollout.updated),
            );
        }
    }

    let brief = match starting.len() {
        0 => "rolling out".to_owned(),
        count => format!("{} not Ready yet", pluralize(count, "pod")),
    };

    let is_in_doubt = |pod: &&PodRow| crate::cluster::workload::outlook::is_start_in_doubt(pod, facts.now);
    let waiting = if starting.iter().any(is_in_doubt) { Waiting::MayHelp } else { Waiting::Helps };
    finding(BlockClass::Recovering, waiting, &brief, evidence)
}

fn detect_webhook(facts: &BudgetFacts) -> Option<BlockFinding> {
    let answer = facts.interception()?;
    let waiting = match answer {
        EvictionAnswer::OperatorMoves(_) => Waiting::Helps,
        EvictionAnswer::Immovable(_) => Waiting::Never,
        EvictionAnswer::Admitted | EvictionAnswer::Postponed(_) | EvictionAnswer::Refused(_) => {
            Waiting::MayHelp
        }
    };
    finding(BlockClass::Webhook, waiting, "refused by a webhook", vec![answer.refusal()?.to_owned()])
}

fn detect_running_job(facts: &BudgetFacts) -> Option<BlockFinding> {
    let describe = |pod: &CoveredPod| {
        if facts.dead_node_of(&pod.row).is_some() {
            return None;
        }
        let job = running_job(&pod.row)?;
        Some(format!("{} leaves when {job} finishes", pod.row.key.name))
    };
    let evidence = relevant_pods(facts).map(describe).collect::<Option<_>>()?;
    // A pod that was started by hand may be meant to run forever.
    let has_owners = relevant_pods(facts).all(|pod| pod.row.owner.is_some());
    let waiting = if has_owners { Waiting::Helps } else { Waiting::MayHelp };
    finding(BlockClass::RunningJob, waiting, "its work is not done", evidence)
}

fn detect_stranded(facts: &BudgetFacts) -> Option<BlockFinding> {
    let describe = |pod: &CoveredPod| {
        let node = facts.node_of(&pod.row).filter(|node| is_stranded(&pod.row, node))?;
        Some(format!("{} is on {}, which is down", pod.row.key.name, node.name))
    };
    let evidence: Vec<String> = facts.pods.iter().filter(|pod| !pod.is_target).filter_map(describe).collect();
    let brief = format!("{} on a dead node", pluralize(evidence.len(), "pod"));
    finding(BlockClass::Stranded, Waiting::MayHelp, &brief, evidence)
}

fn detect_structural_zero(facts: &BudgetFacts) -> Option<BlockFinding> {
    let row = &facts.budget;
    // With an absolute `minAvailable`, the status does not count a pod that was never created.
    let replicas =
        facts.single_workload().filter(|it| it.rollout.failure.is_some()).and_then(|it| it.replicas);
    let size = facts.expected().max(replicas.unwrap_or(0));
    let reason = match row.demand {
        _ if !row.has_valid_status() => return None,
        BudgetConstraint::Nothing => "sets neither minAvailable nor maxUnavailable".to_owned(),
        BudgetConstraint::MaxUnavailable(Amount::Pods(..=0) | Amount::Percent(..=0)) => {
            format!("{} allows no evictions", row.demand)
        }
        BudgetConstraint::MinAvailable(Amount::Percent(100..)) => format!("{} requires all pods", row.demand),
        _ if row.expected > 0 && row.desired >= size => {
            let rounds_up = matches!(row.demand, BudgetConstraint::MinAvailable(Amount::Percent(_)));
            let suffix = if rounds_up { " (percentages round up)" } else { "" };
            format!("{} requires {} of {size} pods{suffix}", row.demand, row.desired)
        }
        _ => return None,
    };
    finding(BlockClass::StructuralZero, Waiting::Never, &reason, vec![reason.clone()])
}

fn detect_unhealthy(facts: &BudgetFacts) -> Option<BlockFinding> {
    // With `AlwaysAllow`, the PDB only blocks the eviction of Ready pods.
    let blocks_unready = facts.budget.unhealthy == UnhealthyPolicy::IfHealthyBudget;
    if !relevant_pods(facts).any(|pod| pod.row.has_ready_condition || blocks_unready) {
        return None;
    }

    let mut evidence = Vec::new();
    let mut hanging = Vec::new();
    let mut first_error = None;
    for pod in facts.reachable_pods().map(|pod| &*pod.row).filter(|pod| pod.is_active()) {
        let name = &pod.key.name;
        match facts.outlook(pod) {
            PodOutlook::Ready
            | PodOutlook::Starting { .. }
            | PodOutlook::Displaced
            | PodOutlook::Failing(Fault::Unschedulable) => {}
            PodOutlook::Failing(Fault::Waiting(_) | Fault::Restarts(_)) => {
                first_error = first_error.or(pod.container_error());
                let reason = pod.waiting.as_deref().unwrap_or("not Ready");
                evidence.push(format!("{name}: {reason}, {}", pluralize(pod.restarts as usize, "restart")));
            }
            PodOutlook::Failing(fault) => hanging.push(format!("{name} is {fault}")),
            PodOutlook::Unexplained => hanging.push(match &pod.waiting {
                Some(reason) => format!("{name} is stuck in {reason}"),
                None if pod.phase == PodPhase::Pending => format!("{name} is still Pending"),
                None if pod.restarts > 0 => {
                    format!("{name} is not Ready after {}", pluralize(pod.restarts as usize, "restart"))
                }
                None if has_lost_readiness(pod) => format!("{name} was Ready, and has lost its readiness"),
                None => format!("{name} is running but not Ready"),
            }),
        }
    }

    let is_other = |pod: &&PodRow| !facts.pod(&pod.key).is_some_and(|pod| pod.is_target);
    let held = facts.stuck_terminating().filter(is_other);
    hanging.extend(held.map(|pod| format!("{} is stuck in Terminating", pod.key.name)));

    // A crash explains more than a slow start, so it comes first.
    evidence.extend(hanging);
    let brief =
        format!("{} unhealthy: {}", pluralize(evidence.len(), "pod"), first_error.unwrap_or("not Ready"));
    if !evidence.is_empty() {
        evidence.push(format!("{} of {} required pods are healthy", facts.healthy(), facts.budget.desired));
    }
    finding(BlockClass::AppUnhealthy, Waiting::MayHelp, &brief, evidence)
}

fn detect_no_capacity(facts: &BudgetFacts) -> Option<BlockFinding> {
    let pods = facts.pods.iter().filter_map(|pod| {
        let reason = pod.row.unschedulable_reason()?;
        let reason = reason.strip_prefix("Unschedulable: ").unwrap_or(reason);
        // The scheduler's later sentences only say what else it has tried.
        let reason = reason.split(". ").next().unwrap_or(reason);
        Some(format!("{} is unschedulable: {reason}", pod.row.key.name))
    });
    let failures = facts.workloads.iter().flatten().filter_map(|workload| {
        Some(format!("{} cannot create a pod: {}", workload.key, workload.rollout.failure.as_ref()?))
    });
    let mut evidence: Vec<String> = pods.chain(failures).collect();
    let mut brief = format!("{} unschedulable", pluralize(evidence.len(), "pod"));

    let coming = facts.prospects.values().filter(|it| matches!(it, NodeProspect::Coming(_))).count();
    let mut waiting = Waiting::MayHelp;
    if coming == evidence.len() {
        "a node is coming".clone_into(&mut brief);
        waiting = Waiting::Helps;
    }
    let best = facts.prospects.iter().min_by_key(|(_, prospect)| *prospect);
    evidence.splice(..0, best.and_then(|(pod, prospect)| prospect.describe(&pod.name)));
    finding(BlockClass::NoCapacity, waiting, &brief, evidence)
}

fn detect_overlap(facts: &BudgetFacts) -> Option<BlockFinding> {
    let mut names: BTreeSet<&str> = BTreeSet::new();
    let mut pods = Vec::new();
    for pod in relevant_pods(facts) {
        let others: Vec<&str> = facts.overlapping(&pod.row).map(|other| other.key.name.as_str()).collect();
        if !others.is_empty() {
            names.extend(others);
            pods.push(pod.row.key.name.as_str());
        }
    }

    if pods.is_empty() {
        return None;
    }

    let names = join(names, ", ");
    let evidence = vec![
        format!("{} also covered by {names}", abbreviate(pods, 1)),
        "the API server rejects evictions of pods with multiple PDBs (HTTP 500)".to_owned(),
    ];
    finding(BlockClass::Overlap, Waiting::Never, &format!("also covered by {names}"), evidence)
}

fn detect_uncomputed(facts: &BudgetFacts) -> Option<BlockFinding> {
    let row = &facts.budget;
    let mut evidence = Vec::new();
    let mut waiting = Waiting::Never;
    if let Some(error) = &row.sync_failed {
        evidence.push(format!("SyncFailed: {error}"));
        if facts.targets().any(|pod| drain_removes_unscalable(facts.unscalable_pods(), &pod.row)) {
            waiting = Waiting::MayHelp;
        }
    } else if !row.is_current() {
        evidence.push(format!("status is at generation {}, spec is at {}", row.observed, row.generation));
        waiting = Waiting::MayHelp;
    } else if row.expected == 0 && row.healthy > 0 && row.demand != BudgetConstraint::Nothing {
        evidence.push("its pods have no controller with a replica count".to_owned());
    }

    let needs_scale = row.sync_failed.is_some() || row.expected == 0;
    if let (Some(pod), true) = (facts.unscalable_pods().next(), needs_scale && !evidence.is_empty()) {
        let (kind, owner) = pod.owner.as_ref().map_or(("", ""), |owner| (&owner.kind, &owner.name));
        let ended = if pod.is_finished() { "has finished and " } else { "" };
        evidence
            .push(format!("{} {ended}belongs to {kind} {owner}, which has no replica count", pod.key.name));
    }
    if !evidence.is_empty() {
        evidence.push(format!("{} of {} matching pods are healthy", facts.healthy(), facts.pods.len()));
    }

    if let Ok(age) = facts.controller_lease_age
        && facts.is_controller_down()
    {
        let age = format_duration(age);
        evidence.insert(0, format!("kube-controller-manager has not renewed its lease for {age}"));
        waiting = Waiting::MayHelp;
    }

    let brief = match (&row.sync_failed, row.is_current()) {
        (Some(_), _) => "not computed: SyncFailed",
        _ if facts.is_controller_down() => "its controller is down",
        (None, false) => "its status is out of date",
        (None, true) => "its pods have no controller",
    };
    finding(BlockClass::Uncomputed, waiting, brief, evidence)
}

/// Returns the first relevant pod that a known operator manages, together with that operator.
pub(super) fn known_operator(facts: &BudgetFacts) -> Option<(&'static Operator, &CoveredPod)> {
    relevant_pods(facts).find_map(|pod| Some((Operator::from_labels(&pod.row.labels)?, pod)))
}

fn detect_operator(facts: &BudgetFacts) -> Option<BlockFinding> {
    let known = known_operator(facts).map(|(operator, _)| operator);
    let mut evidence = Vec::new();
    if facts.interception().is_none() {
        evidence.extend(known.map(Operator::describe));
    }
    if release(facts) == Some(AllowsEviction::Never) {
        evidence.insert(0, "a single instance cannot switch over".to_owned());
    }
    if let Some(owner) = facts.ownership.operator() {
        evidence.push(format!("the PDB is owned by {} {}", owner.kind, owner.name));
    }

    for workload in facts.workloads.iter().flatten() {
        if let Some(owner) = workload.ownership.operator() {
            evidence.push(format!("{} is owned by {} {}", workload.key, owner.kind, owner.name));
        }
    }

    let custom_owner =
        facts.pods.iter().filter_map(|pod| pod.row.owner.as_ref()).find(|owner| !owner.is_builtin());
    if let Some(owner) = custom_owner {
        evidence.push(format!("its pods are owned by {} {}", owner.kind, owner.name));
    }

    if let Some(owner) = facts.owner.as_ref()
        && evidence.is_empty()
    {
        evidence.push(format!("its pods belong to {} {}", owner.key.kind, owner.key.name));
    }

    // A role label alone does not prove that an operator is involved.
    if !evidence.is_empty()
        && let Some(role) = primary_role(&facts.budget.selector.labels)
    {
        evidence.push(format!("the PDB covers only the {role}"));
    }

    let brief = format!("managed by {}", known.map_or("an operator", |operator| operator.name));
    let waiting = match known {
        Some(operator) if operator.release.is_automatic() => Waiting::Helps,
        _ => Waiting::MayHelp,
    };
    finding(BlockClass::OperatorOwned, waiting, &brief, evidence)
}

fn detect_concurrent_eviction(facts: &BudgetFacts) -> Option<BlockFinding> {
    let mut evidence: Vec<String> =
        facts.budget.disrupted.iter().map(|pod| format!("{pod} is already being evicted")).collect();
    for pod in facts.reachable_pods().filter(|pod| pod.row.deleting.is_some() && !pod.is_target) {
        let is_listed = facts.budget.disrupted.iter().any(|name| pod.row.key.name == *name);
        if !is_listed && !facts.is_past_termination(&pod.row) {
            evidence.push(format!("{} is terminating", pod.row.key.name));
        }
    }
    let evicting = facts.budget.disrupted.len().max(usize::from(!evidence.is_empty()));
    let brief = format!("{} terminating", pluralize(evicting, "pod"));
    finding(BlockClass::UsedElsewhere, Waiting::Helps, &brief, evidence)
}

fn detect_non_pdb_block(facts: &BudgetFacts) -> Option<BlockFinding> {
    let mut evidence = Vec::new();
    let mut is_in_grace = true;
    for pod in facts.targets() {
        let name = &pod.row.key.name;
        let Some(deadline) = pod.row.deleting else {
            let dead = facts.dead_node_of(&pod.row);
            is_in_grace &= dead.is_none();
            evidence.extend(
                dead.map(|node| format!("{name} cannot terminate because node {} is down", node.name)),
            );
            continue;
        };

        is_in_grace &= facts.now <= deadline && facts.node_of(&pod.row).is_none_or(NodeRow::is_ready);
        if let Some(node) = facts.node_of(&pod.row).filter(|node| !node.is_ready()) {
            evidence.push(format!("{name} is Terminating, but its node {} is not Ready", node.name));
        } else if facts.now > deadline && !pod.row.finalizers.is_empty() {
            let finalizers = pod.row.finalizers.join(", ");
            evidence.push(format!("{name} has finished but is blocked by finalizer {finalizers}"));
        } else if facts.now > deadline {
            let overdue = format_duration(facts.now.since(deadline));
            evidence.push(format!("{name} is still Terminating, {overdue} after its grace period"));
        } else {
            let remaining = format_duration(deadline.since(facts.now));
            evidence.push(format!("{name} is Terminating, {remaining} of its grace period left"));
        }
    }

    if facts.is_namespace_terminating == Ok(true) {
        is_in_grace = false;
        evidence.push("the namespace is terminating, so no pods can be created in it".to_owned());
    }

    let waiting = if is_in_grace { Waiting::Helps } else { Waiting::MayHelp };
    let brief = if is_in_grace { "Terminating" } else { "stuck in Terminating" };
    finding(BlockClass::NotTheBudget, waiting, brief, evidence)
}

fn detect_wide_selector(facts: &BudgetFacts) -> Option<BlockFinding> {
    // An operator may give each member a workload of its own, and covers them together by design.
    let is_own_workload = |pod: &CoveredPod| {
        pod.row.owner.as_ref().is_some_and(|owner| !owner.is_builtin() && owner.name == pod.row.key.name)
    };
    if known_operator(facts).is_some()
        || facts.ownership.operator().is_some()
        || facts.pods.iter().all(is_own_workload)
    {
        return None;
    }

    let names: Vec<String> = match &facts.workloads {
        Ok(workloads) => workloads.iter().map(super::facts::Workload::kubectl_name).collect(),
        Err(_) => {
            // The workloads are unknown, so use pod labels to group the ReplicaSets of each Deployment.
            let owners: BTreeSet<_> = facts.pods.iter().filter_map(|pod| pod.row.workload()).collect();
            owners.into_iter().map(str::to_owned).collect()
        }
    };

    let evidence = vec![format!("covers pods of {} workloads: {}", names.len(), names.join(", "))];
    if names.len() <= 1 {
        return None;
    }
    finding(BlockClass::WideSelector, Waiting::Never, "one PDB covers multiple workloads", evidence)
}

fn detect_pinned_pod(facts: &BudgetFacts) -> Option<BlockFinding> {
    let mut evidence = Vec::new();
    for pod in relevant_pods(facts) {
        let name = &pod.row.key.name;
        if let Some(host) = pod.row.node_selector.get("kubernetes.io/hostname") {
            evidence.push(format!("{name} can run only on {host}"));
        }
        evidence.extend(pod.pins.iter().map(|pin| format!("{name}: {pin}")));
    }
    finding(BlockClass::PinnedPod, Waiting::Never, "pinned to this node", evidence)
}

#[cfg(test)]
mod tests;
