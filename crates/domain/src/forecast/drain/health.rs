//! Predicts whether an unready pod will become Ready.

use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::node::{NodeRow, Readiness};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings, has_lost_readiness, is_start_in_doubt};
use crate::cluster::workload::replica::Replica;

/// The expected readiness of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// The pod is Ready or is starting normally.
    Ready,
    /// The pod will not become Ready unless something changes, for this reason.
    Stuck(String),
    /// The pod may or may not become Ready, for this reason.
    Uncertain(String),
}

/// Returns what a forecast assumes about a pod, given its outlook.
pub fn predict_health(pod: &PodRow, node: Option<&NodeRow>, now: Stamp) -> Health {
    match PodOutlook::of(pod, Surroundings { node, ..Surroundings::default() }, now) {
        PodOutlook::Failing(fault) => Health::Stuck(fault.to_string()),
        PodOutlook::Ready if Replica::of(pod, now) == Replica::Flapping => Health::Stuck(format!(
            "Ready only between crashes ({})",
            pluralize(pod.restarts as usize, "restart")
        )),
        PodOutlook::Displaced => Health::Stuck("waiting for the drained node".to_owned()),
        PodOutlook::Starting { .. } | PodOutlook::Unexplained if pod.restarts > 0 => {
            Health::Uncertain(format!("not Ready after {}", pluralize(pod.restarts as usize, "restart")))
        }
        PodOutlook::Ready => Health::Ready,
        PodOutlook::Unexplained if has_lost_readiness(pod) => Health::Uncertain("no longer Ready".to_owned()),
        PodOutlook::Starting { .. } if !is_start_in_doubt(pod, now) => Health::Ready,
        PodOutlook::Starting { .. } | PodOutlook::Unexplained => {
            let age = now.since(pod.starting_since().unwrap_or(now));
            Health::Uncertain(format!("not Ready, started {} ago", format_duration(age)))
        }
    }
}

/// Returns whether the pod's node is dead, and its application lacks a member for as long as the pod exists.
pub fn is_stranded(pod: &PodRow, node: &NodeRow) -> bool {
    // These controllers do not wait for a deleted pod to terminate.
    let is_replaced =
        pod.deleting.is_some() && matches!(pod.owner_kind(), "ReplicaSet" | "ReplicationController" | "Job");
    node.readiness == Readiness::Unknown && !pod.is_finished() && !is_replaced
}

/// Describes the work of a healthy pod that will leave its node by finishing, such as its Job.
pub fn running_job(pod: &PodRow) -> Option<String> {
    if !pod.runs_to_completion() || !pod.is_active() || pod.container_error().is_some() {
        return None;
    }
    Some(pod.owner.as_ref().map_or("its work".to_owned(), |owner| format!("{} {}", owner.kind, owner.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample;

    #[test]
    fn distinguishes_stuck_pods_from_starting_pods() {
        let unready = PodRow { has_ready_condition: false, ..sample("shop", "a") };
        let predict = |pod: &PodRow| predict_health(pod, None, Stamp(3_600_000));
        assert_eq!(predict(&sample("shop", "a")), Health::Ready);
        assert_eq!(predict(&unready), Health::Ready);

        let waiting = |reason: &str| PodRow { waiting: Some(reason.into()), ..unready.clone() };
        assert_eq!(predict(&waiting("ContainerCreating")), Health::Ready);
        assert!(
            matches!(predict(&waiting("CrashLoopBackOff")), Health::Stuck(message) if message.contains("CrashLoop"))
        );
        assert!(matches!(predict(&waiting("Unschedulable: 0/3 nodes")), Health::Stuck(_)));

        let restarted = |restarts| PodRow { restarts, ..unready.clone() };
        assert!(matches!(predict(&restarted(17)), Health::Stuck(_)));
        assert!(matches!(predict(&restarted(1)), Health::Uncertain(_)));
        assert!(matches!(predict(&PodRow { created: Some(Stamp(0)), ..unready }), Health::Uncertain(_)));
    }

    #[test]
    fn recovery_is_not_promised_for_a_container_that_runs_without_becoming_ready() {
        let sample = crate::cluster::pod::sample_of("data", "db", "db-0");
        let pod =
            PodRow { has_ready_condition: false, created: Some(Stamp(0)), started: Some(Stamp(0)), ..sample };
        assert_eq!(predict_health(&pod, None, Stamp(20_000)), Health::Ready);
        assert!(matches!(predict_health(&pod, None, Stamp(180_000)), Health::Uncertain(_)));
    }
}
