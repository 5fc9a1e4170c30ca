//! Finds one change to the cluster after which a pod can move with less harm. A command is advised only if
//! there is evidence that it helps.

use super::{Repair, least_harm};
use crate::base::ids::PodKey;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cmd;
use crate::forecast::drain::quota_shortage;
use crate::forecast::placement::SchedulingModel;
use crate::remedy::facts::{BudgetFacts, CoveredPod, Workload};
use crate::remedy::offer::{Diagnosis, Offer, narrow_offers};
use crate::remedy::{Harm, budgets_blocking};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Each cordoned node that is tried repeats the forecasts of all remedies.
const MAX_TRIED_NODES: usize = 3;
/// A drain of several nodes cordons them all at its start.
const SAME_COMMAND: Duration = Duration::from_secs(1);
/// A drain that has cordoned a node more recently is probably still working on it.
const MAINTENANCE_TIME: Duration = Duration::from_hours(2);
/// A node that anyone has cordoned more recently may await its reboot, because many tools leave no other mark.
const UNFINISHED_TIME: Duration = Duration::from_hours(1);

/// Returns a repair that would make the `narrow` remedies less harmful, or unnecessary.
pub(super) fn find(diagnosis: &Diagnosis<'_>, narrow: &[Offer]) -> Option<Repair> {
    let facts = diagnosis.facts;
    let search = Search { diagnosis, cluster: facts.cluster.as_ref().ok()?, harm: least_harm(narrow) };
    let surge = narrow.iter().find_map(|offer| offer.surge).unwrap_or(1);

    let undo = facts.workloads.iter().flatten().find_map(|workload| search.undo_rollout(workload));
    undo.or_else(|| search.raise_quota(surge)).or_else(|| search.uncordon())
}

struct Search<'a> {
    diagnosis: &'a Diagnosis<'a>,
    cluster: &'a ClusterState,
    /// The harm of the best remedy without a repair, or `None` if none is safe.
    harm: Option<Harm>,
}

impl Search<'_> {
    /// Returns whether the best remedy would do less harm in the `repaired` cluster.
    fn is_better(&self, repaired: ClusterState) -> bool {
        let facts = BudgetFacts { cluster: Ok(repaired.into()), ..self.diagnosis.facts.clone() };
        let offers = narrow_offers(&Diagnosis { facts: &facts, ..*self.diagnosis }, &mut Vec::new());
        least_harm(&offers).is_some_and(|after| self.harm.is_none_or(|before| after < before))
    }

    /// Advises an undo if the pods of the newest revision fail, while those of an older one are Ready.
    fn undo_rollout(&self, workload: &Workload) -> Option<Repair> {
        let pods = || {
            self.diagnosis.facts.reachable_pods().filter(|pod| workload.owns(&pod.row) && pod.row.is_active())
        };
        let ready = || pods().filter(|pod| pod.row.is_spare(self.diagnosis.facts.now)).map(|pod| &*pod.row);
        let is_set = workload.key.kind == "StatefulSet";
        let numbers = &workload.rollout.revisions;
        let number_of = |pod: &PodRow| numbers.get(&pod.owner.as_ref()?.uid);
        let revision = if is_set {
            // Its broken pod outlasts an undo, so only the template shows whether one is still due.
            let new =
                ready().find_map(|pod| self.cluster.inspection.new_pods.get(&pod.key)?.revision.as_ref())?;
            new.name.as_str()
        } else if workload.key.kind == "Deployment" && workload.rollout.updated < workload.rollout.replicas {
            // After an undo, the youngest pods are those of the abandoned revision.
            let current = numbers.values().max()?;
            pods().find(|pod| number_of(&pod.row) == Some(current))?.row.template_hash()?
        } else {
            return None;
        };

        let updated: Vec<&CoveredPod> =
            pods().filter(|pod| pod.row.template_hash() == Some(revision)).collect();
        let is_broken = |pod: &&CoveredPod| {
            if pod.row.unschedulable_reason().is_some() {
                // An undo helps only if a pod of the earlier revision would fit in its place.
                let in_its_place = |old: &PodRow| PodRow {
                    key: pod.row.key.clone(),
                    node: None,
                    claims: pod.row.claims.clone(),
                    ..old.clone()
                };
                return !self.fits_without_cordons(&pod.row)
                    && ready().next().is_some_and(|old| self.fits_without_cordons(&in_its_place(old)));
            }
            self.diagnosis.outlook(&pod.row).is_broken()
        };

        if updated.is_empty()
            || !updated.iter().all(is_broken)
            || ready().next().is_none()
            || workload.ownership.operator().is_some()
        {
            return None;
        }

        let namespace = &workload.key.namespace;
        // Without a revision, a repeated undo would restore the broken one.
        let name = workload.kubectl_name();
        let mut commands = vec![match ready().filter_map(number_of).max() {
            Some(working) => {
                cmd!("kubectl -n {} rollout undo {} --to-revision {}", namespace, name, working.to_string())
            }
            None => cmd!("kubectl -n {} rollout undo {}", namespace, name),
        }];
        if is_set {
            commands.extend(updated.iter().map(|pod| {
                cmd!("kubectl -n {} delete pod {} --ignore-not-found", namespace, pod.row.key.name)
            }));
        }
        let mut advice = format!("the new pods of {} do not become Ready", workload.key);
        if let Some(tool) = workload.ownership.trackers.keys().find(|tool| tool.reverts_changes()) {
            advice += &format!("; revert it in Git too, or {} applies it again", tool.name());
        }
        Some(Repair { title: "undo the rollout", advice, commands })
    }

    /// A pod that only the maintenance keeps from being scheduled is no sign of a bad revision.
    fn fits_without_cordons(&self, pod: &PodRow) -> bool {
        let cordoned = self.cluster.nodes.values().filter(|node| node.cordoned);
        fits(&uncordoned(self.cluster, cordoned), pod)
    }

    /// Advises the limits that admit the missing pods and `surge` more.
    fn raise_quota(&self, surge: i32) -> Option<Repair> {
        let facts = self.diagnosis.facts;
        let pod = &self.diagnosis.targets().next()?.row;
        let workload = self.diagnosis.workload().ok()??;
        let existing = facts.pods.iter().filter(|pod| workload.owns(&pod.row)).count();
        let missing = (workload.replicas? - i32::try_from(existing).ok()?).max(0);

        let inspection = &self.cluster.inspection;
        let mut repaired = self.cluster.clone();
        let mut commands = Vec::new();
        let mut withholds_a_pod = false;
        for quota in repaired.inspection.quotas.iter_mut().flatten() {
            withholds_a_pod |= missing > 0 && !quota_shortage(inspection, quota, pod, 1).is_empty();
            // An overdrawn quota also failed the dry run of the replacement, which a forecast cannot repeat.
            let is_overdrawn = !quota_shortage(inspection, quota, pod, 0).is_empty();
            withholds_a_pod |= is_overdrawn && inspection.start_failure(&pod.key).is_some();

            let mut hard = BTreeMap::new();
            for (resource, amount) in quota_shortage(inspection, quota, pod, missing + surge) {
                *quota.free.get_mut(&resource)? += amount;
                hard.insert(resource.clone(), format_quantity(quota.hard.get(&resource)? + amount));
            }
            if !hard.is_empty() {
                let patch = json!({"spec": {"hard": hard}});
                commands.push(cmd!(
                    "kubectl -n {} patch resourcequota {} --type merge -p {}",
                    quota.namespace,
                    quota.name,
                    patch
                ));
            }
        }

        let helps = !commands.is_empty() && (withholds_a_pod || self.is_better(repaired));
        helps.then(|| Repair {
            title: "raise the ResourceQuota",
            advice: "it admits no new pod".to_owned(),
            commands,
        })
    }

    /// Advises to uncordon another node, or to wait for that, if a pending pod or a replacement would run there.
    fn uncordon(&self) -> Option<Repair> {
        let facts = self.diagnosis.facts;
        let cordoned_at = |node: &NodeRow| node.cordon.as_ref()?.since;
        let drain_start = facts.targets().find_map(|pod| cordoned_at(facts.node_of(&pod.row)?));
        let is_in_use = |node: &NodeRow| {
            let is_recent = cordoned_at(node).is_some_and(|since| facts.now.since(since) < MAINTENANCE_TIME);
            let has_run = node.cordon.as_ref().is_some_and(|note| note.run.is_some());
            let gap =
                cordoned_at(node).zip(drain_start).map(|(own, other)| own.since(other).max(other.since(own)));

            (is_recent && (has_run || !budgets_blocking(self.cluster, &node.name).is_empty()))
                || gap.is_some_and(|gap| gap <= SAME_COMMAND)
                || node.foreign_locks.iter().any(|mark| mark.meaning.is_in_use())
                || facts.targets().any(|pod| pod.row.node.as_ref() == Some(&node.name))
        };
        let helps = |node: &&NodeRow| {
            let repaired = uncordoned(self.cluster, [*node]);
            let mut pending = facts.pods.iter().filter(|pod| pod.row.unschedulable_reason().is_some());
            pending.any(|pod| fits(&repaired, &pod.row) && !fits(self.cluster, &pod.row))
                || self.is_better(repaired)
        };

        let idle =
            self.cluster.nodes.values().filter(|node| node.cordoned && node.is_ready() && !is_in_use(node));
        let may_be_unfinished =
            |node: &NodeRow| cordoned_at(node).is_none_or(|since| facts.now.since(since) < UNFINISHED_TIME);
        let mut idle: Vec<&NodeRow> = idle.collect();
        idle.sort_by_key(|node| may_be_unfinished(node));
        let node = idle.into_iter().take(MAX_TRIED_NODES).find(helps)?;

        let (name, uncordon) = (&node.name, cmd!("kubectl uncordon {}", node.name));
        if may_be_unfinished(node) {
            return Some(Repair {
                title: "wait until another node is back",
                advice: format!(
                    "a new pod fits on {name}, which may still be under maintenance; only if it is not, run {uncordon}"
                ),
                commands: vec![cmd!("kubectl get node {} --watch", name)],
            });
        }
        Some(Repair {
            title: "uncordon another node",
            advice: format!("a new pod fits on {name}; check that its maintenance is over"),
            commands: vec![uncordon],
        })
    }
}

/// Returns the unschedulable pods of the namespace that would run on the node that is being drained.
pub(in crate::remedy::offer) fn fitting_drained_node(facts: &BudgetFacts) -> BTreeSet<PodKey> {
    let node = facts.targets().next().and_then(|pod| facts.node_of(&pod.row)).filter(|node| node.cordoned);
    let (Some(node), Ok(cluster)) = (node, &facts.cluster) else { return BTreeSet::new() };
    let neighbors = cluster.pods().in_namespace(&facts.budget.key.namespace).map(|pod| &**pod);
    let mut pending: Vec<&PodRow> = neighbors.filter(|pod| pod.unschedulable_reason().is_some()).collect();
    if pending.is_empty() {
        return BTreeSet::new();
    }

    let returned = uncordoned(cluster, [node]);
    let mut model = SchedulingModel::for_pods(&returned, pending.iter().copied());
    let Some(index) = model.node_index(&node.name) else { return BTreeSet::new() };
    pending.retain(|pod| model.feasible_nodes(pod).0.contains(&index));
    pending.into_iter().map(|pod| pod.key.clone()).collect()
}

fn uncordoned<'n>(cluster: &ClusterState, nodes: impl IntoIterator<Item = &'n NodeRow>) -> ClusterState {
    let mut cluster = cluster.clone();
    for node in nodes {
        cluster.nodes.insert(NodeRow { cordoned: false, ..node.clone() });
    }
    cluster
}

fn fits(cluster: &ClusterState, pod: &PodRow) -> bool {
    !SchedulingModel::for_pods(cluster, [pod]).feasible_nodes(pod).0.is_empty()
}

/// Formats an amount in thousandths as a Kubernetes quantity.
fn format_quantity(milli: i128) -> String {
    const MEBI: i128 = 1000 << 20;
    if milli % MEBI == 0 {
        format!("{}Mi", milli / MEBI)
    } else if milli % 1000 == 0 {
        (milli / 1000).to_string()
    } else {
        format!("{milli}m")
    }
}
