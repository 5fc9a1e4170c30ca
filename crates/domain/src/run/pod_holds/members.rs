//! Lets the members of one system leave in turn, if they have volumes.
//!
//! A shard's leader and its follower may be in different StatefulSets, each with a PDB that allows one eviction. This
//! rule only spaces out evictions, and never stops a drain.

use super::hold::{PodHold, Rule};
use super::memory::Memory;
use super::pacing::{Pace, max_down};
use super::pinned::is_pinned;
use super::view::{DrainView, Progress, Target};
use super::{Facts, Needs};
use crate::base::ids::PodKey;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::member::Membership;
use crate::cluster::workload::role::PodRole;
use std::collections::BTreeMap;

/// The members that wait, each with the workload whose turn it is.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<PodKey, Application>);

/// A workload with members that have left, or may leave now.
struct Absence {
    pod: PodRow,
    count: usize,
    limit: usize,
}

pub(super) fn await_turn(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let app = facts.turns.0.get(&target.row.key)?;
    Some(Rule::Member.wait(format!("waiting for a Ready replacement in {app}")))
}

impl Turns {
    pub fn judge(view: &DrainView<'_>, memory: &mut Memory, needs: &mut Needs) -> Self {
        let mut turns = Self::default();
        let mut members: Vec<&Target<'_>> = view.targets.iter().filter(|it| takes_turns(view, it)).collect();
        if members.is_empty() || view.is_downtime_confirmed {
            return turns;
        }

        remember_workloads(view, &members, memory);
        let mut absences = find_absences(view, &members, memory, needs);

        // A member that cannot leave now holds no turn, so it comes after those that can.
        members.sort_by_key(|member| (is_delayed(member), member.refusals, member.wave));
        for member in members {
            let pod = member.row;
            let Some(app) = Application::from_pod(pod) else { continue };
            let mut others = absences.iter().filter(|(_, it)| it.count > 0);
            let awaited = others.find(|(other, absence)| {
                if **other == app {
                    absence.count >= absence.limit
                } else {
                    are_related(view, pod, &absence.pod, needs)
                }
            });

            if let Some((other, _)) = awaited {
                turns.0.insert(pod.key.clone(), other.clone());
            } else if let Some(own) = absences.get_mut(&app) {
                own.count += 1;
            }
        }
        turns
    }
}

fn is_member(pod: &PodRow) -> bool {
    pod.role() == PodRole::Application && pod.claims.iter().any(|claim| !pod.is_ephemeral(claim))
}

/// Returns whether the pod waits for other members. One that does not serve costs its system nothing more.
fn takes_turns(view: &DrainView<'_>, target: &Target<'_>) -> bool {
    target.is_unsent()
        && is_member(target.row)
        && target.row.is_spare(view.now)
        && target.successor.is_none()
        && !is_pinned(view, target)
}

fn is_delayed(member: &Target<'_>) -> bool {
    let has_other_hold = member.hold.is_some_and(|hold| hold.rule != Rule::Member && hold.awaits.is_none());
    member.progress == Progress::WaitingForPdb || member.has_obstacle || has_other_hold
}

/// Keeps one pod of each workload, which may have none between an eviction and its replacement.
fn remember_workloads(view: &DrainView<'_>, members: &[&Target<'_>], memory: &mut Memory) {
    for member in members {
        if let Some(app) = Application::from_pod(member.row) {
            memory.app(&app).member.get_or_insert_with(|| member.row.clone());
        }
    }

    // An earlier attempt of this drain may have evicted a member.
    for before in view.baseline {
        let is_neighbor = members.iter().any(|member| member.row.key.namespace == before.app.namespace);
        let is_pinned = view.planned.values().any(|planned| planned.pinned.contains(&before.app));
        if is_neighbor && !is_pinned && memory.app(&before.app).member.is_none() {
            let pods = view.pods_of(&before.app).unwrap_or_default();
            memory.app(&before.app).member = pods.into_iter().find(|pod| is_member(pod)).cloned();
        }
    }
}

/// Counts the members whose replacements are worth waiting for, in the namespaces of `members`.
fn find_absences(
    view: &DrainView<'_>,
    members: &[&Target<'_>],
    memory: &mut Memory,
    needs: &mut Needs,
) -> BTreeMap<Application, Absence> {
    let mut absences = BTreeMap::new();
    for (app, remembered) in &mut memory.apps {
        let Some(pod) = remembered.member.clone() else { continue };
        if members.iter().all(|member| member.row.key.namespace != app.namespace) {
            continue;
        }

        needs.namespaces.insert(app.namespace.clone());
        // While its pods are unknown, the rule for last pods holds them.
        let Some(replicas) = view.replicas(app) else {
            absences.insert(app.clone(), Absence { pod, count: 0, limit: 1 });
            continue;
        };

        let pace = remembered.member_pace.get_or_insert_with(|| Pace::new(view.before(app), view.elapsed));
        let count = pace.count_returning(&replicas, view.elapsed);
        if count > 0 && replicas.is_settled() && !replicas.is_stopping {
            needs.sizes.push(app.clone());
        }
        absences.insert(app.clone(), Absence { pod, count, limit: max_down(replicas.ready + count) });
    }
    absences
}

/// Returns whether two members of different workloads belong to one system, or may.
fn are_related(view: &DrainView<'_>, pod: &PodRow, other: &PodRow, needs: &mut Needs) -> bool {
    if pod.key.namespace != other.key.namespace || pod.owner_kind() != other.owner_kind() {
        return false;
    }

    let Some(parents) = view.parents.get(&pod.key.namespace) else {
        needs.parents.insert(pod.key.namespace.clone());
        return true;
    };
    Membership::of(pod, parents).relates(pod, other, false)
}
