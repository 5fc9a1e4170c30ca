//! Reads what the pods on a node keep in memory, which a reboot or a power cut erases without an eviction.

use pitstop_backend::{Cluster, Error};
use pitstop_domain::PodRow;
use pitstop_domain::cluster::inspection::Inspection;
use pitstop_domain::cluster::local_volume::VolumeSizes;
use pitstop_domain::forecast::drain::LeftBehind;
use pitstop_domain::health::drain_findings::AppFinding;

/// The memory-backed volumes that need consent.
#[derive(Debug, Default)]
pub(crate) struct LostMemory {
    pods: Vec<LeftBehind>,
    /// Has their sizes and their kept answers.
    pub inspection: Inspection,
}

impl LostMemory {
    /// Sends no request unless one of `pods` has such a volume.
    pub(crate) async fn read(cluster: &Cluster, mut pods: Vec<&PodRow>) -> Result<Self, Error> {
        let unmeasured = VolumeSizes::default();
        pods.retain(|pod| LeftBehind::in_memory(pod, &unmeasured).empty_dir.is_some());
        if pods.is_empty() {
            return Ok(Self::default());
        }

        let sizes = cluster.measure_volumes(pods.iter().copied());
        let kept_answers = Box::pin(cluster.read_acceptances(&pods)).await?;
        let volume_sizes = sizes.await;
        Ok(Self {
            pods: pods.iter().map(|pod| LeftBehind::in_memory(pod, &volume_sizes)).collect(),
            inspection: Inspection { kept_answers, volume_sizes, ..Inspection::default() },
        })
    }

    /// Returns one finding for each pod.
    pub(crate) fn findings(&self) -> Vec<AppFinding<'_>> {
        self.pods.iter().flat_map(LeftBehind::findings).collect()
    }
}
