//! Finds the Services whose load balancer has no node, because the update has excluded all that could serve it.
//!
//! Every pod stays Ready in such an outage.

use super::blame::UpdateWork;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::node::load_balancer::{BalancedService, EXCLUDE_LABEL};
use crate::cluster::state::ClusterState;
use crate::observe::impact::BalancerOutage;
use crate::observe::watched_update::{TimelineEntry, TimelineEvent};
use std::collections::BTreeSet;

/// Further periods are not recorded.
const CAPACITY: usize = 100;

/// Returns the nodes whose label is not that of an update, as on a control plane.
pub(crate) fn find_lasting_exclusions(cluster: &ClusterState) -> BTreeSet<NodeName> {
    let is_lasting =
        |row: &&NodeRow| row.labels.contains_key(EXCLUDE_LABEL) && (row.is_control_plane() || !row.cordoned);
    cluster.nodes.values().filter(is_lasting).map(|row| row.name.clone()).collect()
}

/// Brings `outages` up to date, and returns the timeline's entries for what has changed.
pub(super) fn observe(
    outages: &mut Vec<BalancerOutage>,
    work: &UpdateWork<'_>,
    now: Stamp,
) -> Vec<TimelineEntry> {
    let mut unserved = find_unserved(work);
    let mut entries = Vec::new();
    for outage in outages.iter_mut().filter(|outage| !outage.is_over) {
        outage.until = now;
        outage.is_over = !unserved.remove(outage.service.as_str());
        if outage.is_over {
            entries.push(TimelineEntry::new(now, TimelineEvent::AppRecovered, outage.to_string()));
        }
    }

    // After the end, the record can only improve.
    if !work.update.is_rolling() {
        return entries;
    }
    for service in unserved.into_iter().take(CAPACITY.saturating_sub(outages.len())) {
        let outage = BalancerOutage { service: service.to_owned(), from: now, until: now, is_over: false };
        entries.push(TimelineEntry::new(now, TimelineEvent::AppDown, outage.summary()));
        outages.push(outage);
    }
    entries
}

fn find_unserved<'a>(work: &UpdateWork<'a>) -> BTreeSet<&'a str> {
    let UpdateWork { update, cluster, .. } = *work;
    let services = update.surveys.load_balancers();
    if services.is_empty() {
        return BTreeSet::new();
    }

    let is_excluded_by_update = |row: &&NodeRow| {
        row.labels.contains_key(EXCLUDE_LABEL)
            && !row.is_control_plane()
            && !update.lasting_exclusions.contains(&row.name)
    };
    let excluded: Vec<&NodeRow> = cluster.nodes.values().filter(is_excluded_by_update).collect();
    if excluded.is_empty() {
        return BTreeSet::new();
    }

    let is_unserved = |surveyed: &&BalancedService| {
        let service = with_current_pods(surveyed, cluster);
        excluded.iter().any(|row| service.can_use(row))
            && !cluster.nodes.values().any(|row| service.has_backend(row))
    };
    services.iter().filter(is_unserved).map(|service| service.name.as_str()).collect()
}

/// The pods have moved since the survey read the endpoints.
fn with_current_pods(surveyed: &BalancedService, cluster: &ClusterState) -> BalancedService {
    let mut service = surveyed.clone();
    if service.local_nodes.is_some() && !service.selector.is_empty() {
        let namespace = service.name.split('/').next().unwrap_or_default().into();
        let pods = cluster.pods().in_namespace(&namespace);
        let serving = pods.filter(|pod| pod.has_ready_condition && pod.is_active() && surveyed.selects(pod));
        service.local_nodes = Some(serving.filter_map(|pod| pod.node.clone()).collect());
    }
    service
}
