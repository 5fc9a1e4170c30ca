//! The `capacity` remedy, which repairs the cause of a block.

mod dead_end;
mod search;

pub(super) use search::fitting_drained_node;

use super::{Diagnosis, Offer};
use crate::cluster::autoscaler::{Denial, NodeProspect};
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::scheduling::pinned_host;
use crate::cluster::workload::outlook::PodOutlook;
use crate::cmd;
use crate::forecast::drain::{Replacement, is_stranded};
use crate::health::gate::GateId;
use crate::remedy::facts::BudgetFacts;
use crate::remedy::impact::{is_interchangeable, members};
use crate::remedy::placement::pinning_volumes;
use crate::remedy::{BlockClass, Harm, Remedy, Waiting};

const MAX_DESCRIBED_PODS: usize = 2;
const ADD_CAPACITY: &str = "add a node or make room first";

struct Repair {
    title: &'static str,
    advice: String,
    commands: Vec<String>,
}

impl From<Repair> for Offer {
    fn from(Repair { title, advice, commands }: Repair) -> Self {
        let offer = Self::new(Remedy::Capacity, "Repairs the cause; the PDB stays in force");
        Self { title: title.to_owned(), advice: Some(advice), commands, ..offer }
    }
}

/// Offers a repair if the application is degraded, or if one would make the `narrow` remedies less harmful.
pub(super) fn offer_capacity(diagnosis: &Diagnosis<'_>, narrow: &[Offer]) -> Option<Offer> {
    let facts = diagnosis.facts;
    if let Some(offer) = restore_controllers(facts).map(Offer::from).or_else(|| end_termination(facts)) {
        return Some(offer);
    }

    if let Some(node) = facts.describe_awaited_node() {
        // If the new pod will not be enough, the choice of a remedy must still wait for it.
        let needs_more = diagnosis.findings.iter().any(|finding| finding.waiting == Waiting::Never);
        let title = "wait for the new node, then review the remedies again";
        let commands = vec![crate::remedy::kubectl::wait_for_disruption(&facts.budget.key)];
        return needs_more.then(|| Repair { title, advice: node, commands }.into());
    }

    let harm = least_harm(narrow);
    let has_other_way = diagnosis.operator_in_charge().is_some()
        || diagnosis.has_any(&[BlockClass::RunningJob, BlockClass::Webhook]);
    if harm != Some(Harm::Brief) && !has_other_way {
        let mut repair = search::find(diagnosis, narrow).or_else(|| replace_stranded(facts));
        if repair.is_none() && harm.is_none() {
            repair = recover_volume(facts).or_else(|| return_node(diagnosis));
        }
        if repair.is_none()
            && let Some(denial) = facts.prospects.values().find_map(NodeProspect::denial)
        {
            return Some(lift_limit(denial));
        }
        let best = narrow.iter().find(|offer| harm.is_some() && offer.harm() == harm);
        let precaution = || add_capacity(diagnosis, best?).or_else(|| dead_end::find(diagnosis, best?));
        if let Some(repair) = repair.or_else(precaution) {
            return Some(repair.into());
        }
    }

    let is_unsafe = harm.is_none() && narrow.iter().any(|offer| !offer.needs.risks.is_empty());
    (diagnosis.is_degraded() || is_unsafe && !has_other_way).then(|| investigate(diagnosis, narrow))
}

/// Advises what makes the autoscaler add a node.
fn lift_limit(Denial { reason, advice, command }: &Denial) -> Offer {
    Offer::repair(advice.clone(), reason.clone(), command.clone())
}

impl Offer {
    /// Creates a `capacity` offer.
    pub(in crate::remedy) fn repair(title: String, advice: String, command: String) -> Self {
        Self { title, ..Repair { title: "", advice, commands: vec![command] }.into() }
    }
}

fn least_harm(offers: &[Offer]) -> Option<Harm> {
    offers.iter().filter_map(Offer::harm).min()
}

fn describe(pod: &PodRow) -> String {
    cmd!("kubectl -n {} describe pod {}", pod.key.namespace, pod.key.name)
}

fn restore_controllers(facts: &BudgetFacts) -> Option<Repair> {
    facts.is_controller_down().then(|| Repair {
        title: "repair kube-controller-manager",
        advice: "until it runs, no PDB is updated and no pod is replaced".to_owned(),
        commands: vec![cmd!("pitstop check")],
    })
}

/// Leads to what holds a pod in Terminating. A dead node has a remedy of its own.
fn end_termination(facts: &BudgetFacts) -> Option<Offer> {
    let pod = facts.stuck_terminating().next()?;
    let name = &pod.key.name;
    if pod.finalizers.is_empty() {
        let advice = format!("{} has not stopped {name}", pod.node.as_ref()?);
        return Some(Repair { title: "check the kubelet", advice, commands: vec![describe(pod)] }.into());
    }

    let repair = Repair {
        title: "repair the finalizer's controller",
        advice: format!("{} holds {name}", pod.finalizers.join(", ")),
        commands: vec![describe(pod)],
    };
    let patch = serde_json::json!({"metadata": {"finalizers": null}});
    let removal = cmd!("kubectl -n {} patch pod {} --type merge -p {}", pod.key.namespace, name, patch);
    Some(
        Offer::from(repair)
            .with_warning(format!("if its controller was uninstalled, skip the cleanup: {removal}")),
    )
}

/// Returns whether any new pod of the same owner can take the pod's place.
fn is_mere_copy(pod: &PodRow) -> bool {
    is_interchangeable(pod) && pod.claims.is_empty() && !pod.runs_to_completion()
}

/// Returns whether the pod runs without becoming Ready, shows no fault, and would lose nothing by a deletion.
fn is_hanging_copy(diagnosis: &Diagnosis<'_>, pod: &PodRow) -> bool {
    let is_silent = pod.phase == PodPhase::Running && pod.restarts == 0 && pod.waiting.is_none();
    let is_disposable =
        is_mere_copy(pod) && pod.erased_volumes().next().is_none() && pod.host_volumes([]).is_empty();
    is_silent && is_disposable && diagnosis.outlook(pod) == PodOutlook::Unexplained
}

/// A mere copy may run twice, so its node need not be powered off first.
fn replace_stranded(facts: &BudgetFacts) -> Option<Repair> {
    let mut commands = Vec::new();
    for covered in facts.pods.iter().filter(|pod| !pod.is_target) {
        let pod = &covered.row;
        if is_mere_copy(pod) && facts.node_of(pod).is_some_and(|node| is_stranded(pod, node)) {
            commands.push(cmd!("kubectl -n {} delete pod {} --wait=false", pod.key.namespace, pod.key.name));
        }
    }

    let advice = "once it is deleted, its owner starts another on a live node".to_owned();
    (!commands.is_empty()).then_some(Repair { title: "replace the pod of the dead node", advice, commands })
}

/// No new node helps a member whose volume was on a node that has left the cluster.
fn recover_volume(facts: &BudgetFacts) -> Option<Repair> {
    let cluster = facts.cluster.as_ref().ok()?;
    let mut pending = facts.pods.iter().map(|pod| &pod.row).filter(|pod| pod.node.is_none());
    pending.find_map(|pod| {
        let mut volumes = cluster.volumes.values().filter(|volume| volume.is_claimed_by(pod));
        let lost =
            volumes.find(|volume| !cluster.nodes.values().any(|node| volume.is_accessible_from(node)))?;
        let host = pinned_host(&lost.terms)?;

        Some(Repair {
            title: "postpone the drain, and rebuild the member that lost its volume",
            advice: format!(
                "the volume of {} was on {host}; unless that node returns, it needs a new claim, and data \
                 from a replica or a backup",
                pod.key.name
            ),
            commands: pod
                .claims
                .iter()
                .map(|claim| cmd!("kubectl -n {} describe pvc {}", pod.key.namespace, claim))
                .collect(),
        })
    })
}

/// No new node helps a member that is pinned to the one being drained.
fn return_node(diagnosis: &Diagnosis<'_>) -> Option<Repair> {
    let facts = diagnosis.facts;
    let cluster = facts.cluster.as_ref().ok()?;
    facts.pods.iter().find_map(|pod| {
        let node = diagnosis.node_awaited_by(&pod.row)?;
        let placed = PodRow { node: Some(node.clone()), ..PodRow::clone(&pod.row) };
        let is_pinned = placed.node_selector.contains_key("kubernetes.io/hostname")
            || !pinning_volumes(&placed, cluster).is_empty();
        is_pinned.then(|| Repair {
            title: "stop the drain and uncordon the node",
            advice: format!(
                "{} can run only on {node}; move a member off it first, or plan an outage",
                placed.key.name
            ),
            commands: vec![cmd!("kubectl uncordon {}", node)],
        })
    })
}

/// Advises more capacity if, without it, the application would be down.
fn add_capacity(diagnosis: &Diagnosis<'_>, best: &Offer) -> Option<Repair> {
    let Replacement::Nowhere { why, tied_to: None, .. } = &best.forecast.as_ref()?.replacement else {
        return None;
    };
    (best.leaves_shortfall() && best.downtime && !diagnosis.has(BlockClass::PinnedPod)).then(|| Repair {
        title: ADD_CAPACITY,
        advice: format!("{why}; otherwise {} causes DOWNTIME until the node is back", best.remedy),
        commands: vec![cmd!("kubectl describe nodes")],
    })
}

/// Leads to the evidence if no repair is known.
fn investigate(diagnosis: &Diagnosis<'_>, narrow: &[Offer]) -> Offer {
    let facts = diagnosis.facts;
    let namespace = &facts.budget.key.namespace;
    let mut down = members(facts);
    down.retain(|pod| !pod.has_ready_condition && (pod.deleting.is_none() || !is_interchangeable(pod)));

    let mut offer =
        Offer::new(Remedy::Capacity, "The PDB stays in force; review the remedies again afterward");
    for pod in down.iter().take(MAX_DESCRIBED_PODS) {
        offer.commands.push(describe(pod));
        if pod.restarts > 0 {
            offer.commands.push(cmd!("kubectl -n {} logs {} --previous", namespace, pod.key.name));
        }
    }
    if down.is_empty() {
        let workloads = facts.workloads.iter().flatten().take(MAX_DESCRIBED_PODS);
        offer
            .commands
            .extend(workloads.map(|it| cmd!("kubectl -n {} describe {}", namespace, it.kubectl_name())));
    }

    if let Some(node) = down.iter().find_map(|pod| diagnosis.node_awaited_by(pod)) {
        offer.effect = format!("To postpone, stop the drain and uncordon {node}; a pending pod fits there");
    }
    let has_risk = |finding| narrow.iter().any(|offer| offer.needs.risk(finding).is_some());
    let lacks_capacity = has_risk(&GateId::Preemption) || has_risk(&GateId::NoNode);
    offer.title = match down.first() {
        Some(pod) if pod.unschedulable_reason().is_some() => {
            format!("provide a node that fits {}", pod.key.name)
        }
        Some(pod) if let Some(node) = facts.dead_node_of(pod) => format!("bring {} back", node.name),
        Some(pod) if is_hanging_copy(diagnosis, pod) => {
            offer.commands.push(cmd!("kubectl -n {} delete pod {}", namespace, pod.key.name));
            format!("repair {}, or delete it if it only hangs", pod.key.name)
        }
        Some(pod) if diagnosis.is_degraded() => format!("repair {}", pod.key.name),
        Some(pod) => format!("let {} become Ready", pod.key.name),
        None if lacks_capacity => ADD_CAPACITY.to_owned(),
        None => "fix what keeps a new pod from starting".to_owned(),
    };
    offer
}
