//! Records the outages of the DaemonSets that are applications.
//!
//! Each of their pods is expected to go down with its node, so they are never degraded by that. They are down once no
//! Ready pod is left. The pods are counted, because the status of a DaemonSet still includes those of a deleted Node.

use super::sample::{Sample, is_serving};
use super::tracker::{pods_of, workload_of};
use super::{AppOutage, AppRecord, Sign};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use std::collections::BTreeMap;

/// The last pod that a DaemonSet has lost to the maintenance.
#[derive(Debug, Clone)]
struct LostDaemon {
    pod: PodRow,
    node: NodeName,
    since: Stamp,
    is_recorded: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct DaemonOutages {
    lost: BTreeMap<Application, LostDaemon>,
    /// The most pods that each DaemonSet had at a loss. It wants fewer with each deleted Node, which excuses nothing.
    sizes: BTreeMap<Application, usize>,
}

impl DaemonOutages {
    pub fn note_loss(&mut self, pod: &PodRow, node: NodeName, since: Stamp, sample: &Sample<'_>) {
        let Some(app) = workload_of(pod) else { return };
        let size = self.sizes.entry(app.clone()).or_default();
        *size = pods_of(pod, sample.earlier).iter().filter(|pod| pod.is_active()).count().max(*size);

        let is_recorded = self.lost.get(&app).is_some_and(|known| known.is_recorded);
        self.lost.insert(app, LostDaemon { pod: pod.clone(), node, since, is_recorded });
    }

    /// Starts and ends the outages. Those that `is_followed` selects have lost a pod in another way too, and are
    /// recorded with that.
    pub fn update(
        &mut self,
        sample: &Sample<'_>,
        record: &mut AppRecord,
        is_followed: impl Fn(&Application) -> bool,
    ) {
        self.lost.retain(|app, lost| {
            let pods = pods_of(&lost.pod, sample.pods);
            let first_ready = pods.iter().filter(|pod| is_serving(pod)).min_by_key(|pod| pod.ready_changed);
            if is_followed(app) {
                return first_ready.is_none();
            }

            if let Some(pod) = first_ready {
                if lost.is_recorded {
                    record.set(app, None, sample.date(pod.ready_changed).max(lost.since));
                }
                return false;
            }

            let outage = AppOutage {
                until: sample.now,
                desired: self.sizes.get(app).copied().unwrap_or(1),
                displaced: 1,
                node: Some(lost.node.clone()),
                sign: Some(Sign::NoNode),
                why: Some(format!("its last Ready pod was on {}", lost.node)),
                ..AppOutage::new(app.clone(), lost.since)
            };
            record.set(app, Some(outage), lost.since);
            lost.is_recorded = true;
            true
        });
    }

    pub fn is_any_down(&self) -> bool {
        !self.lost.is_empty()
    }
}
