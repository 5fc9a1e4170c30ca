//! Describes the lost replicas of an application as one period of the record.

use super::replica::{Blame, LostReplica};
use super::sample::Sample;
use super::shortfall::Shortfall;
use super::{AppOutage, Loss, Majority, Prospect, Sign, reason};
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::outlook::has_lost_readiness;

/// An application at one moment.
pub(super) struct Moment<'a> {
    pub shortfall: &'a Shortfall,
    pub pods: &'a [&'a PodRow],
    pub ready: usize,
    pub sample: &'a Sample<'a>,
}

impl Moment<'_> {
    /// Returns the current period, or `None` if the application lacks nothing that it wants.
    pub fn period(&self) -> Option<AppOutage> {
        let wanted: Vec<&LostReplica> = self.shortfall.lost.iter().filter(|it| it.is_wanted).collect();
        let displaced: Vec<&LostReplica> = wanted.iter().copied().filter(|it| it.node().is_some()).collect();
        if displaced.is_empty() {
            let is_earlier = wanted.iter().all(|it| it.blame == Blame::Earlier);
            let is_suspected = wanted.iter().any(|it| it.blame == Blame::Suspected);
            return self
                .unstable()
                .or_else(|| Some(AppOutage { is_earlier, is_suspected, ..self.lacking(&wanted, &[])? }));
        }

        // Of several pods that a drain evicts together, the last may not be confirmed yet.
        let unconfirmed: Vec<&LostReplica> =
            self.shortfall.lost.iter().filter(|it| !it.is_wanted && it.node().is_some()).collect();
        let outage = AppOutage { displaced: displaced.len(), ..self.lacking(&displaced, &unconfirmed)? };
        Some(AppOutage { majority: self.judge_majority(&outage), ..outage })
    }

    fn judge_majority(&self, outage: &AppOutage) -> Majority {
        let is_majority = |pods: usize| pods * 2 > outage.desired;
        let has_members = outage.app.kind == "StatefulSet" && outage.desired >= 3 && !outage.is_down();
        let is_lost = !is_majority(outage.ready) && is_majority(outage.ready + outage.displaced);
        if !has_members || !is_lost {
            return Majority::Kept;
        }
        let Some(cluster) = self.sample.maintenance.cluster() else { return Majority::Kept };

        // The status of a PDB lags behind its pods.
        let mut budgets = self.pods.iter().flat_map(|pod| cluster.budgets_covering(pod));
        let is_allowed = budgets.any(|budget| {
            let ready = cluster
                .pods_covered_by(budget)
                .filter(|pod| pod.has_ready_condition && pod.is_active())
                .count();
            budget.has_valid_status() && usize::try_from(budget.desired).is_ok_and(|desired| ready >= desired)
        });
        if is_allowed { Majority::Kept } else { Majority::Lost }
    }

    fn lacking(&self, replicas: &[&LostReplica], unconfirmed: &[&LostReplica]) -> Option<AppOutage> {
        // An application is degraded by its first loss, and down by its last.
        let decisive = if self.ready == 0 {
            replicas.iter().chain(unconfirmed).max_by_key(|it| it.since)?
        } else {
            replicas.iter().min_by_key(|it| it.since)?
        };

        let explain = |replica: &&LostReplica| {
            let (prospect, why) = self.explain(replica);
            (prospect, self.sign_of(replica, prospect), why, replica.pod().cloned())
        };
        let reasons = replicas.iter().rev().map(explain);
        let (prospect, sign, why, pod) = reasons
            .max_by_key(|(prospect, sign, _, pod)| (*prospect, *sign == Sign::Fault, pod.is_some()))?;
        let lost = self.shortfall.lost.iter().filter(|it| it.is_wanted).count() + unconfirmed.len();
        Some(AppOutage {
            desired: self.shortfall.inquiry.desired().unwrap_or(self.ready + lost),
            node: decisive.node().cloned(),
            prospect,
            why: Some(why),
            sign: Some(sign),
            pod: pod.or(self.terminating(decisive).map(|pod| pod.key.clone())),
            ..self.since(decisive.since)
        })
    }

    /// Keeps an application degraded while a moved pod that keeps failing happens to be Ready.
    fn unstable(&self) -> Option<AppOutage> {
        let Shortfall { recoveries, inquiry, lost, .. } = self.shortfall;
        let (recovery, node) = recoveries.iter().find_map(|it| Some((it, it.unstable_after()?)))?;
        let event =
            inquiry.reading.as_ref().and_then(|it| it.event.as_ref()).map(|event| format!(" ({event})"));
        Some(AppOutage {
            desired: self.ready + lost.len(),
            displaced: 1,
            node: Some(node.clone()),
            is_overdue: true,
            prospect: Prospect::Failing,
            sign: Some(Sign::Fault),
            why: Some(format!("a moved pod keeps failing{}", event.unwrap_or_default())),
            pod: Some(recovery.pod.clone()),
            ..self.since(recovery.at)
        })
    }

    fn since(&self, from: Stamp) -> AppOutage {
        let period = AppOutage::new(self.shortfall.app.clone(), from);
        let lowest_ready = (self.ready > 0).then_some(self.ready);
        AppOutage { until: self.sample.now, ready: self.ready, lowest_ready, ..period }
    }

    fn terminating(&self, replica: &LostReplica) -> Option<&PodRow> {
        self.sample.pods.get(&replica.original.as_ref()?.key)
    }

    fn sign_of(&self, replica: &LostReplica, prospect: Prospect) -> Sign {
        let Some(pod) = replica.pod().and_then(|key| self.sample.pods.get(key)) else {
            return if prospect == Prospect::Starting { Sign::Starting } else { Sign::Fault };
        };
        let cluster = self.sample.maintenance.cluster();
        let is_node_down =
            cluster.is_some_and(|cluster| cluster.node_of(pod).is_none_or(|row| !row.is_ready()));
        // A reboot restarts the pods that it finds, and any pod may exit until its sidecar or database is up.
        let has_stayed = replica.original.as_ref().is_some_and(|original| original.key == pod.key);
        let is_excused =
            pod.has_restarted_briefly() && (self.ready > 0 || (has_stayed && replica.relapses == 0));
        let has_fault = prospect == Prospect::Failing || pod.is_unstable(self.sample.now);

        if prospect == Prospect::Stranded {
            Sign::Fault
        } else if pod.node.is_none() || is_node_down {
            Sign::NoNode
        } else if has_fault && !is_excused {
            Sign::Fault
        } else if has_lost_readiness(pod) {
            Sign::LostReadiness
        } else {
            Sign::Starting
        }
    }

    fn explain(&self, replica: &LostReplica) -> (Prospect, String) {
        let Some(pod) = replica.pod().and_then(|key| self.sample.pods.get(key)) else {
            return self.explain_vacancy(replica);
        };

        let reading =
            self.shortfall.inquiry.reading.as_ref().filter(|it| it.query.pod.as_ref() == replica.pod());
        let event = reading.and_then(|it| it.event.as_deref());
        let (prospect, why) = reason::explain(pod, self.sample.maintenance.cluster(), event, self.sample.now);
        if replica.loss == Loss::Preempted {
            return (prospect, format!("preempted by a pod with a higher priority; {why}"));
        }
        (prospect, why)
    }

    fn explain_vacancy(&self, replica: &LostReplica) -> (Prospect, String) {
        if let Some(failure) = self.shortfall.inquiry.current_reading().and_then(|it| it.failure.clone()) {
            return (Prospect::Failing, failure);
        }
        if let Some(pod) = self.terminating(replica) {
            let finalizer = prefixed(", with the finalizer ", pod.custom_finalizers().first());
            return (Prospect::Starting, format!("{} is still terminating{finalizer}", pod.key.name));
        }

        // A StatefulSet creates its pods in order.
        let unready =
            self.pods.iter().find(|pod| !pod.has_ready_condition && self.shortfall.app.kind == "StatefulSet");
        let obstacle = prefixed(", and ", unready.map(|pod| format!("{} is not Ready", pod.key.name)));
        (Prospect::Starting, format!("no replacement has been created{obstacle}"))
    }
}
