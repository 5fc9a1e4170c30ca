//! Tests that each actor updates every node once, in order, and respects PDBs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::store::AuditEntry;
use crate::store::resources::{DAEMON_SETS, DEPLOYMENTS, NODES, PODS};
use crate::world::Key;
use crate::world::pods::restart_count;
use crate::world::read::{annotation, is_ready, items, name, text};
use crate::{Cluster, Pace, Scenario};

fn start(scenario: &str) -> Cluster {
    Cluster::start(Scenario::parse(scenario).unwrap(), Pace::default()).unwrap()
}

fn start_named(scenario: &str) -> Cluster {
    Cluster::start(Scenario::built_in(scenario).unwrap(), Pace::default()).unwrap()
}

fn nodes(cluster: &Cluster) -> Vec<Value> {
    cluster.store().list(&NODES, None).iter().map(|node| (**node).clone()).collect()
}

fn is_cordoned(node: &Value) -> bool {
    node["spec"]["unschedulable"] == true
}

/// The largest number of nodes that were not Ready at the same time.
#[derive(Debug, Default)]
struct PeakUnavailable {
    control_planes: usize,
    workers: usize,
}

/// Waits until the nodes satisfy `predicate`, asserting quorum and PDBs throughout. Returns the elapsed time
/// and the peak unavailability.
async fn wait_until(
    cluster: &Cluster,
    description: &str,
    predicate: impl Fn(&[Value]) -> bool,
) -> (Duration, PeakUnavailable) {
    let started = Instant::now();
    let mut peak = PeakUnavailable::default();
    let mut changes = cluster.store().subscribe(None).unwrap();
    let wait = async {
        loop {
            let current = nodes(cluster);
            if predicate(&current) {
                return;
            }

            let count_not_ready = |has_role: &dyn Fn(&Value) -> bool| {
                current.iter().filter(|n| has_role(n) && !is_ready(n)).count()
            };
            peak.control_planes = peak.control_planes.max(count_not_ready(&is_control_plane));
            peak.workers = peak.workers.max(count_not_ready(&|node| !is_control_plane(node)));
            assert!(cluster.ensemble().has_quorum());
            assert_eq!(violated_budgets(cluster), Vec::<String>::new(), "while waiting for: {description}");

            while let Some(change) = changes.next().await {
                if *change.resource == NODES || *change.resource == DEPLOYMENTS {
                    break;
                }
            }
        }
    };
    assert!(timeout(Duration::from_hours(3), wait).await.is_ok(), "never: {description}");
    (started.elapsed(), peak)
}

fn is_control_plane(node: &Value) -> bool {
    !node["metadata"]["labels"]["node-role.kubernetes.io/control-plane"].is_null()
}

/// Lists the Deployments with more unavailable pods than their PDB allows.
///
/// Node failures need no special handling, because no application pod is on a node when it goes down in these
/// scenarios.
fn violated_budgets(cluster: &Cluster) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, max_unavailable) in [("web", 0), ("frontend", 1), ("checkout", 2)] {
        let key = Key::new("shop", name);
        let Some(deployment) = cluster.store().get(&DEPLOYMENTS, &key.namespace, &key.name) else { continue };
        let desired = deployment["spec"]["replicas"].as_i64().unwrap_or_default();
        let ready = deployment["status"]["readyReplicas"].as_i64().unwrap_or_default();
        let desired = if name == "web" { 3 } else { desired };
        if ready < desired - max_unavailable {
            violations.push(format!("{key}: {ready} of {desired}"));
        }
    }
    violations
}

/// Returns the names of the nodes that were cordoned through the API, in order.
fn cordon_order(history: &[AuditEntry]) -> Vec<String> {
    let is_cordon =
        |entry: &&AuditEntry| entry.verb == "patch" && entry.body["spec"]["unschedulable"] == true;
    let name = |entry: &AuditEntry| entry.path.rsplit('/').next().unwrap_or_default().to_owned();
    history.iter().filter(is_cordon).map(name).collect()
}

fn version(node: &Value) -> &str {
    text(node, "/status/nodeInfo/kubeletVersion")
}

fn kernel(node: &Value) -> &str {
    text(node, "/status/nodeInfo/kernelVersion")
}

fn names(cluster: &Cluster) -> BTreeSet<String> {
    nodes(cluster).iter().map(|node| name(node).to_owned()).collect()
}

fn count_refused_evictions(history: &[AuditEntry]) -> usize {
    history.iter().filter(|entry| entry.path.ends_with("/eviction") && entry.code == 429).count()
}

#[tokio::test(start_paused = true)]
async fn kops_replaces_every_node_once_control_planes_first() {
    let cluster = start_named("foreign-roll");
    let old = names(&cluster);
    let (took, peak) = wait_until(&cluster, "every node is new", |nodes| {
        nodes.len() == 12 && nodes.iter().all(|node| is_ready(node) && version(node) == "v1.35.1")
    })
    .await;
    assert!((1200..2400).contains(&took.as_secs()), "one to two minutes at speed 20: {took:?}");
    assert_eq!((peak.control_planes, peak.workers), (1, 1));

    let history = cluster.store().audit_log();
    let order = cordon_order(&history);
    assert_eq!(order.iter().cloned().collect::<BTreeSet<_>>(), old);
    assert_eq!(order.len(), old.len(), "each once: {order:?}");
    assert!(order[..3].iter().all(|name| name.starts_with("cp-")), "{order:?}");
    assert!(nodes(&cluster).iter().all(|node| !old.contains(name(node)) && !is_cordoned(node)));
    assert!(
        (20..60).contains(&count_refused_evictions(&history)),
        "the PDB blocks for two minutes: {}",
        count_refused_evictions(&history)
    );

    let agents: BTreeSet<&str> = history.iter().map(|entry| entry.agent.as_str()).collect();
    assert_eq!(agents, BTreeSet::from(["kops/v1.34.0"]));
    let members: BTreeSet<String> = cluster.ensemble().nodes().into_iter().collect();
    assert!(members.len() == 3 && members.is_disjoint(&old), "{members:?}");

    for control_plane in &members {
        for port in [2379, 6443, 22] {
            assert!(cluster.dial(&format!("{control_plane}:{port}")).await.is_ok(), "{control_plane}:{port}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn kops_taints_pending_nodes_by_group() {
    let cluster = start_named("foreign-roll");
    let is_tainted = |node: &Value| {
        items(node, "/spec/taints").iter().any(|taint| taint["key"] == "kops.k8s.io/scheduled-for-update")
    };
    wait_until(&cluster, "the control planes are marked", |nodes| nodes.iter().any(is_cordoned)).await;

    for node in nodes(&cluster) {
        assert_eq!(is_tainted(&node), is_control_plane(&node), "the workers are not due yet");
        assert!(node["metadata"]["annotations"]["kops.k8s.io/needs-update"].is_string());
    }

    wait_until(&cluster, "a worker is being updated", |nodes| {
        nodes.iter().any(|node| is_cordoned(node) && !is_control_plane(node))
    })
    .await;
    assert_eq!(nodes(&cluster).iter().filter(|node| is_tainted(node)).count(), 9);

    wait_until(&cluster, "the end", |nodes| nodes.iter().all(|node| version(node) == "v1.35.1")).await;
    assert!(!nodes(&cluster).iter().any(is_tainted));
}

#[tokio::test(start_paused = true)]
async fn unresolved_pdb_block_stalls_roll() {
    let cluster = start_named("roll-stuck");
    wait_until(&cluster, "a worker of the pool is being updated", |nodes| {
        nodes.iter().any(|node| is_cordoned(node) && name(node) == "worker-4")
    })
    .await;
    tokio::time::sleep(Duration::from_mins(30)).await;
    assert_eq!(nodes(&cluster).iter().filter(|node| version(node) == "v1.34.2").count(), 6);
    assert!(nodes(&cluster).iter().any(|node| name(node) == "worker-4" && is_cordoned(node)));
    assert!(count_refused_evictions(&cluster.store().audit_log()) > 300);
}

/// Returns the node that holds kured's lock.
fn kured_lock_holder(cluster: &Cluster) -> Option<String> {
    let agent = cluster.store().get(&DAEMON_SETS, "kube-system", "kured")?;
    let lock: Value = serde_json::from_str(annotation(&agent, "weave.works/kured-node-lock")).ok()?;
    lock["nodeID"].as_str().map(str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn kured_reboots_every_node_once_under_its_lock() {
    let cluster = start_named("kured-roll");
    let before = names(&cluster);
    assert_eq!(kured_lock_holder(&cluster), None);
    wait_until(&cluster, "the first node is cordoned", |nodes| nodes.iter().any(is_cordoned)).await;

    let first = kured_lock_holder(&cluster).unwrap();
    let node = cluster.store().get(&NODES, "", &first).unwrap();
    assert!(!annotation(&node, "weave.works/kured-reboot-in-progress").is_empty());

    let (_, peak) = wait_until(&cluster, "every node has the new kernel", |nodes| {
        nodes.iter().all(|node| kernel(node) == "6.8.0-101-generic" && is_ready(node) && !is_cordoned(node))
    })
    .await;
    assert!(peak.control_planes + peak.workers <= 2, "{peak:?}");

    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!((kured_lock_holder(&cluster), names(&cluster)), (None, before.clone()));
    assert!(cluster.machines().iter().all(|machine| machine.reboots() == 1));
    let order = cordon_order(&cluster.store().audit_log());
    assert_eq!((order.len(), order.into_iter().collect::<BTreeSet<_>>()), (9, before));
}

#[tokio::test(start_paused = true)]
async fn kured_keeps_lock_if_node_never_returns() {
    let cluster = start_named("roll-lost");
    wait_until(&cluster, "worker-5 is lost", |nodes| {
        nodes.iter().any(|node| name(node) == "worker-5" && !is_ready(node))
    })
    .await;
    tokio::time::sleep(Duration::from_mins(20)).await;
    assert_eq!(kured_lock_holder(&cluster).as_deref(), Some("worker-5"));
    let reboots: u32 = cluster.machines().iter().map(crate::machine::Machine::reboots).sum();
    assert_eq!(reboots, 2);
    assert!(cluster.machine("worker-5").is_some_and(|machine| !machine.is_on()));
}

#[tokio::test(start_paused = true)]
async fn manual_actor_drains_reboots_and_uncordons_every_node() {
    let cluster = start_named("hand-roll");
    wait_until(&cluster, "a node is cordoned", |nodes| nodes.iter().any(is_cordoned)).await;
    let node = nodes(&cluster).into_iter().find(is_cordoned).unwrap();
    let managers = items(&node, "/metadata/managedFields").iter().map(|entry| entry["manager"].clone());
    assert!(managers.into_iter().any(|manager| manager == "kubectl-cordon"));
    wait_until(&cluster, "every node has the new kernel", |nodes| {
        nodes.iter().all(|node| kernel(node) == "6.8.0-101-generic" && is_ready(node) && !is_cordoned(node))
    })
    .await;
    assert!(cluster.machines().iter().all(|machine| machine.reboots() == 1));
    let order = cordon_order(&cluster.store().audit_log());
    assert_eq!(order[..4], ["cp-1", "cp-2", "cp-3", "worker-1"]);
}

#[tokio::test(start_paused = true)]
async fn manual_actor_upgrades_kubelet_without_reboot() {
    let scenario = "[size]\ncontrol_planes = 1\nworkers = 1\n[[actor]]\nkind = \"hand\"\nwork = \"upgrade\"\n\
                version = \"v1.35.1\"";
    let cluster = start(scenario);
    wait_until(&cluster, "both are upgraded", |nodes| nodes.iter().all(|node| version(node) == "v1.35.1"))
        .await;
    assert!(cluster.machines().iter().all(|machine| machine.reboots() == 0));
    let image = |component: &str| {
        let pod = cluster.store().get(&PODS, "kube-system", &format!("{component}-cp-1"));
        pod.map(|pod| text(&pod, "/spec/containers/0/image").to_owned())
    };
    assert_eq!(image("kube-apiserver").as_deref(), Some("registry.k8s.io/kube-apiserver:v1.35.1"));
    assert_eq!(image("etcd").as_deref(), Some("registry.k8s.io/etcd:3.6.5-0"));
}

#[tokio::test(start_paused = true)]
async fn flapping_node_delays_roll_until_stable() {
    let cluster = start_named("roll-flapping");
    let mut changes = cluster.store().subscribe(None).unwrap();
    wait_until(&cluster, "every node is new and ready", |nodes| {
        nodes.len() == 9 && nodes.iter().all(|node| is_ready(node) && version(node) == "v1.35.1")
    })
    .await;

    let mut losses: BTreeMap<String, u32> = BTreeMap::new();
    while let Ok(Some(change)) = changes.try_next() {
        let Some(before) = &change.previous else { continue };
        if *change.resource == NODES && is_ready(before) && !is_ready(&change.object) {
            *losses.entry(name(&change.object).to_owned()).or_default() += 1;
        }
    }

    let pods = cluster.store().list(&PODS, None);
    let flapping_pods = pods.iter().filter(|pod| losses.contains_key(text(pod, "/spec/nodeName")));
    assert_eq!(
        (losses.values().copied().collect(), flapping_pods.map(|pod| restart_count(pod)).max()),
        (vec![6], Some(6))
    );
}

#[tokio::test(start_paused = true)]
async fn cluster_api_surges_before_removing_worker() {
    let scenario = "[size]\ncontrol_planes = 1\nworkers = 2\nzones = 2\n[[actor]]\nkind = \"cluster-api\"\n\
                version = \"v1.35.1\"\nnodes = [\"worker-1\", \"worker-2\"]";
    let cluster = start(scenario);
    let (_, peak) =
        wait_until(&cluster, "a new one", |nodes| nodes.len() == 4 && nodes.iter().all(is_ready)).await;
    assert!(nodes(&cluster).iter().all(|node| !is_cordoned(node)), "the old one is still there: {peak:?}");

    let is_done = |nodes: &[Value]| {
        nodes.iter().filter(|node| version(node) == "v1.35.1" && is_ready(node)).count() == 2
    };
    wait_until(&cluster, "two new ones", |nodes| is_done(nodes) && nodes.len() == 3).await;

    let zones: BTreeSet<String> = nodes(&cluster)
        .iter()
        .map(|node| text(node, "/metadata/labels/topology.kubernetes.io~1zone").to_owned())
        .collect();
    assert_eq!(zones.into_iter().collect::<Vec<_>>(), ["zone-a", "zone-b"]);
}
