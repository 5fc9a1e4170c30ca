//! One observation of the pods, beside the previous one.

use super::replica::LostReplica;
use super::{Loss, Maintenance};
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::observe::timing::BLIP;
use std::time::Duration;

/// A pod's timestamps have whole seconds, so they are used only for a change that is seen later than this.
const MAX_SAMPLING_ERROR: Duration = Duration::from_secs(2);
/// How long a watch can hang unnoticed. An older timestamp comes from a wrong clock.
const MAX_WATCH_DELAY: Duration = Duration::from_mins(5);

pub(super) struct Sample<'a> {
    pub pods: &'a Table<PodRow>,
    pub earlier: &'a Table<PodRow>,
    pub last: Stamp,
    pub now: Stamp,
    pub maintenance: &'a dyn Maintenance,
    /// The highest priority among the displaced pods, and the node that such a pod came from.
    pub preemptor: Option<(i32, NodeName)>,
    pub is_closed: bool,
}

impl Sample<'_> {
    pub fn has_become_ready(&self, pod: &PodRow) -> bool {
        is_serving(pod) && !self.earlier.get(&pod.key).is_some_and(is_serving)
    }

    pub fn is_new(&self, pod: &PodRow) -> bool {
        !self.earlier.contains_key(&pod.key)
    }

    /// Returns the time of a change since the previous observation, for which the pod states `own`.
    pub fn date(&self, own: Option<Stamp>) -> Stamp {
        match own {
            Some(own)
                if self.now.since(own) > MAX_SAMPLING_ERROR && self.last.since(own) < MAX_WATCH_DELAY =>
            {
                own
            }
            _ => self.now,
        }
    }

    /// Returns the node whose maintenance has caused the loss.
    pub fn cause_of(&self, replica: &LostReplica) -> Option<NodeName> {
        let pod = replica.original.as_ref().filter(|_| !self.is_closed)?;
        if replica.loss == Loss::Preempted {
            let (priority, node) = self.preemptor.clone()?;
            return (priority > pod.priority && self.now.since(replica.seen) < BLIP).then_some(node);
        }

        if self.maintenance.precedes(pod) {
            return None;
        }

        // The cluster's clocks may differ from ours.
        let times = [replica.since, replica.seen];
        pod.node
            .clone()
            .filter(|node| times.iter().any(|at| self.maintenance.explains(node, replica.loss, *at)))
    }
}

/// Returns whether the pod does its work or, for a Job, has done it.
pub(super) fn is_serving(pod: &PodRow) -> bool {
    let is_complete = pod.phase == PodPhase::Succeeded && pod.owner_kind() == "Job";
    pod.deleting.is_none() && (pod.has_ready_condition && !pod.is_finished() || is_complete)
}
