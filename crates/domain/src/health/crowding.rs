//! Finds the replicated applications whose pods are all on one node. Kubernetes does not move them back after
//! a roll, so the loss of that node would take them down.

use crate::base::text::{abbreviate, join};
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppPods, Application, group_by_app};
use crate::cmd;
use crate::forecast::placement::is_meant_for;
use std::collections::{BTreeMap, BTreeSet};

/// How many applications the line names.
pub const MAX_NAMED: usize = 10;

/// Returns those of `apps` that run on one node although another could take a pod, each with one of its pods.
pub fn find_crowded<'a>(
    cluster: &'a ClusterState,
    apps: &BTreeSet<Application>,
    now: Stamp,
) -> Vec<(Application, &'a PodRow)> {
    let mut crowded = Vec::new();
    for (app, pods) in group_by_app(cluster.pods().all(), now) {
        let [first, _, ..] = pods.ready[..] else { continue };
        let is_on_one_node = pods.all().all(|pod| pod.node.is_none() || pod.node == first.node);
        if apps.contains(&app) && is_on_one_node && could_spread(cluster, &pods) {
            crowded.push((app, first));
        }
    }
    crowded
}

fn could_spread(cluster: &ClusterState, pods: &AppPods<'_>) -> bool {
    // A volume that they share may be attachable to one node only.
    let mut claims = BTreeSet::new();
    if pods.ready.iter().flat_map(|pod| pod.claims.iter()).any(|claim| !claims.insert(claim)) {
        return false;
    }

    let can_take = |node: &NodeRow, pod: &PodRow| {
        let is_other = pod.node.as_ref() != Some(&node.name);
        let mut volumes = cluster.volumes.values().filter(|volume| volume.is_claimed_by(pod));
        is_other && is_meant_for(pod, node) && volumes.all(|volume| volume.is_accessible_from(node))
    };
    let mut in_service = cluster.nodes.values().filter(|node| node.is_ready() && !node.cordoned);
    in_service.any(|node| pods.ready.iter().any(|pod| can_take(node, pod)))
}

/// Names the `crowded` applications in one line, with the command that spreads them. It restarts only those in
/// `restartable`, because a restart would take the others down.
pub fn describe_crowded(crowded: &[Application], restartable: &BTreeSet<Application>) -> Option<String> {
    if crowded.is_empty() {
        return None;
    }

    let mut by_namespace: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut manual = Vec::new();
    for app in crowded.iter().take(MAX_NAMED) {
        if restartable.contains(app) {
            let name = format!("{}/{}", app.kind.to_lowercase(), app.name);
            by_namespace.entry(app.namespace.as_str()).or_default().push(name);
        } else {
            manual.push(app.path());
        }
    }

    let mut advice = Vec::new();
    if !manual.is_empty() {
        advice.push(format!("move one pod at a time of {}", join(manual, ", ")));
    }
    if !by_namespace.is_empty() {
        let restart = |(namespace, names)| cmd!("kubectl -n {} rollout restart {}", namespace, ..names);
        let commands: Vec<String> = by_namespace.into_iter().map(restart).collect();
        advice.push(format!("run {}", commands.join("; ")));
    }

    let names = abbreviate(crowded.iter().map(Application::path).collect::<Vec<_>>(), MAX_NAMED);
    Some(format!("all replicas are on one node for {names}; to spread them, {}", advice.join(", and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_restarts_only_what_survives_a_restart() {
        let app = |namespace: &str, name: &str| Application {
            namespace: namespace.into(),
            kind: "Deployment".into(),
            name: name.into(),
        };
        let crowded = [app("mail", "relay"), app("shop", "api"), app("shop", "old"), app("shop", "web")];
        let restartable = crowded.iter().filter(|app| app.name != "old").cloned().collect();

        assert_eq!(
            describe_crowded(&crowded, &restartable).unwrap(),
            "all replicas are on one node for mail/relay, shop/api, shop/old, shop/web; to spread them, move one \
             pod at a time of shop/old, and run kubectl -n mail rollout restart deployment/relay; \
             kubectl -n shop rollout restart deployment/api deployment/web"
        );
        assert_eq!(describe_crowded(&[], &restartable), None);
    }
}
