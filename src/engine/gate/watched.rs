//! Evaluates the checks against a cluster state that is already being watched. Nothing is fetched, and data that is not
//! watched is not evaluated.

use super::scene::{GateInput, ReadingPurpose, Samples, absent};
use super::{apps::STARTS, judge, pods::is_critical};
use crate::domain::apps::since;
use crate::domain::cluster::ClusterState;
use crate::domain::feed::KeptTable;
use crate::domain::finding::{Finding, findings};
use crate::domain::ids::Text;
use crate::domain::pod::PodRow;
use crate::domain::report::Report;
use crate::domain::shared::Shared;
use crate::domain::time::Stamp;
use crate::engine::Settings;
use std::collections::BTreeSet;

/// Returns the cluster's current problems, most severe first.
pub fn findings_now(cluster: &ClusterState, settings: &Settings, now: Stamp) -> Vec<Finding> {
    if !cluster.knows(KeptTable::Nodes) {
        return Vec::new();
    }
    let found = findings(&judge(&scene(cluster, settings, now)), now);
    // Drop the age, which changes every second and can be derived from the timestamp.
    found.into_iter().map(|finding| Finding { age_ms: None, ..finding }).collect()
}

/// Returns all pods of applications that have had an unready pod for longer than the startup grace period.
fn short_of_pods(cluster: &ClusterState, clock: Stamp) -> impl Iterator<Item = &Shared<PodRow>> {
    let lasts = |pod: &&PodRow| since(pod).is_some_and(|since| clock.since(since) > STARTS);
    let off = cluster.pods().unready().filter(|pod| !pod.mirror && !is_critical(pod)).filter(lasts);
    let apps: BTreeSet<(&Text, &str)> = off.map(|pod| (&pod.key.namespace, pod.application())).collect();
    let namespaces: BTreeSet<&Text> = apps.iter().map(|(namespace, _)| *namespace).collect();
    let near = namespaces.into_iter().flat_map(|namespace| cluster.pods().within(namespace));
    near.filter(move |pod| !pod.mirror && apps.contains(&(&pod.key.namespace, pod.application())))
}

fn scene(cluster: &ClusterState, settings: &Settings, now: Stamp) -> GateInput {
    let unasked = || Err::<_, Report>(absent("not watched"));
    // The API server dates heartbeats, so using the newest as the clock avoids depending on any local clock.
    let clock = cluster.nodes.values().filter_map(|row| row.heartbeat).max().unwrap_or(now);
    let is_watched = |pod: &&Shared<PodRow>| pod.mirror || !pod.ready && is_critical(pod);
    let pods = cluster.pods().within(&"kube-system".into()).filter(is_watched);
    let pods = pods.chain(short_of_pods(cluster, clock));
    // This runs every second on up to 150,000 pods, so keep only those that could produce a finding.
    let mut judged = ClusterState::default();
    judged.nodes = cluster.nodes.clone();
    judged.is_listed(KeptTable::Nodes);
    judged.read(KeptTable::Pods, cluster.knowing(KeptTable::Pods), |judged, _| {
        judged.put_pods(pods.cloned().collect());
    });
    judged.lock.clone_from(&cluster.lock);
    GateInput {
        purpose: ReadingPurpose::Check,
        at: now,
        clock,
        node: None,
        is_master: true,
        excused: BTreeSet::new(),
        of_run: BTreeSet::new(),
        settings: settings.clone(),
        cluster: judged,
        endpoints: unasked().map(|()| Vec::new()),
        listed: unasked().map(|()| Vec::new()),
        leaders: unasked().map(|()| Vec::new()),
        daemons: unasked().map(|()| Vec::new()),
        dns: unasked().map(|()| None),
        actors: Vec::new(),
        sizes: Vec::new(),
        flaps: None,
        backups: unasked().map(|()| Vec::new()),
        etcd: cluster.etcd.clone().map(|view| Samples { first: Ok(view.clone()), second: Ok(view) }),
        etcdctl: None,
        other_store: None,
        quorum_read: None,
        hash: None,
        host: None,
        readiness: None,
        loss: None,
        rights: Vec::new(),
    }
}
