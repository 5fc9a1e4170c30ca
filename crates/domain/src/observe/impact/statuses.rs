//! Finds outages in the status of workloads, which is far cheaper to watch than all their pods.

use super::AppOutage;
use super::replica::PROBATION;
use crate::base::time::Stamp;
use crate::cluster::feed::Delta;
use crate::cluster::workload::apps::Application;
use crate::health::record::WorkloadHealth;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadStatus {
    pub app: Application,
    pub health: WorkloadHealth,
}

impl_row!(WorkloadStatus, app, Application);

#[derive(Debug, Clone, Copy)]
enum Seen {
    /// It is scaled to zero, starts, or is in an outage that is recorded.
    WithoutPods,
    /// It was down when it was first seen.
    Broken,
    /// It was broken until this time, and may be only between two crashes.
    Recovering(Stamp),
    Serving,
}

#[derive(Debug, Default)]
pub(super) struct StatusOutages {
    seen: BTreeMap<Application, Seen>,
    pub outages: Vec<AppOutage>,
}

impl StatusOutages {
    /// Applies a change of the workloads of `kind`.
    pub fn apply(&mut self, kind: &str, delta: Delta<WorkloadStatus>, now: Stamp) {
        match delta {
            Delta::Upsert(status) => self.observe(status, now),
            Delta::Remove(status) => {
                self.seen.remove(&status.app);
                self.close(|app| *app == status.app, now);
            }
            Delta::Reset(all) => {
                let listed: std::collections::BTreeSet<&Application> = all.iter().map(|it| &it.app).collect();
                let is_gone = |app: &Application| app.kind == kind && !listed.contains(app);
                self.seen.retain(|app, _| !is_gone(app));
                self.close(is_gone, now);
                for status in all {
                    self.observe(status, now);
                }
            }
        }
    }

    fn observe(&mut self, WorkloadStatus { app, health }: WorkloadStatus, now: Stamp) {
        let desired = health.desired.unwrap_or(0);
        // The only pod of a DaemonSet is expected to go down with its node.
        let is_down = health.ready == 0 && desired > usize::from(health.is_per_node);
        if !is_down {
            self.close(|other| *other == app, now);
        }

        let before = match self.seen.get(&app).copied() {
            Some(Seen::Recovering(at)) if now.since(at) >= PROBATION => Some(Seen::Serving),
            other => other,
        };
        let seen = match before {
            None | Some(Seen::Broken | Seen::Recovering(_)) if is_down => Seen::Broken,
            Some(Seen::Serving) if is_down => {
                self.outages.push(AppOutage { desired, ..AppOutage::new(app.clone(), now) });
                Seen::WithoutPods
            }
            _ if health.ready == 0 => Seen::WithoutPods,
            Some(Seen::Broken) => Seen::Recovering(now),
            Some(Seen::Recovering(at)) => Seen::Recovering(at),
            None | Some(Seen::Serving | Seen::WithoutPods) => Seen::Serving,
        };
        self.seen.insert(app, seen);
    }

    fn close(&mut self, is_included: impl Fn(&Application) -> bool, now: Stamp) {
        for outage in self.outages.iter_mut().filter(|it| !it.is_over && is_included(&it.app)) {
            (outage.until, outage.is_over) = (now, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays `(second, ready, desired)`, and returns the start and the end of each outage.
    fn outages(course: &[(i64, usize, usize)]) -> Vec<(i64, i64)> {
        let app = Application { namespace: "shop".into(), kind: "Deployment".into(), name: "web".into() };
        let mut statuses = StatusOutages::default();
        for (second, ready, desired) in course.iter().copied() {
            let health = WorkloadHealth { ready, desired: Some(desired), ..WorkloadHealth::default() };
            let status = WorkloadStatus { app: app.clone(), health };
            statuses.apply("Deployment", Delta::Upsert(status), Stamp(second * 1000));
        }
        statuses.outages.iter().map(|outage| (outage.from.0 / 1000, outage.until.0 / 1000)).collect()
    }

    #[test]
    fn only_the_loss_of_the_last_wanted_pod_is_an_outage() {
        assert_eq!(outages(&[(0, 2, 2), (10, 1, 2), (20, 0, 2), (50, 1, 2)]), [(20, 50)]);
        assert_eq!(outages(&[(0, 2, 2), (10, 2, 0), (11, 0, 0), (20, 0, 2), (50, 2, 2)]), []);
    }

    #[test]
    fn application_that_always_crashes_has_no_new_outage() {
        assert_eq!(outages(&[(0, 0, 1), (10, 1, 1), (15, 0, 1), (90, 1, 1), (95, 0, 1)]), []);
        assert_eq!(outages(&[(0, 0, 1), (10, 1, 1), (300, 0, 1), (320, 1, 1)]), [(300, 320)]);
    }
}
