//! Lists the applications that have no Ready pod when the watch starts.

use crate::domain::cluster::apps::{group_by_app, under_replicated};
use crate::domain::cluster::outlook::{PodOutlook, Surroundings};
use crate::domain::{ClusterState, PodRow, Stamp};
use std::collections::BTreeSet;

const MAX_LISTED: usize = 5;

pub(super) fn describe(cluster: &ClusterState, now: Stamp) -> Vec<String> {
    let is_broken = |pod: &&PodRow| {
        PodOutlook::of(pod, Surroundings::default(), now).is_broken() && !pod.is_placeholder()
    };
    let namespaces: BTreeSet<_> =
        cluster.pods().unready().filter(is_broken).map(|pod| &pod.key.namespace).collect();
    let neighbors = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));

    let mut lines = Vec::new();
    for (app, pods) in group_by_app(neighbors.map(|pod| &**pod)) {
        if pods.ready.is_empty() && pods.unready.iter().any(is_broken) {
            lines.push(format!(
                "already down: {}",
                under_replicated(&app, &pods, pods.unready.len(), None).describe()
            ));
        }
    }

    if lines.len() > MAX_LISTED {
        let more = lines.split_off(MAX_LISTED).len();
        lines.push(format!("already down: {more} more; for all, run {}", crate::cmd!("pitstop check")));
    }
    lines
}
