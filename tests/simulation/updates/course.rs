//! What happens to a watched update besides its plan, and whether it has reached every node.

use crate::harness::dice::Dice;
use crate::updates::nodes::is_ready;
use pitstop::backend::clock::now;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Course {
    Plain,
    /// The tool stops before the last node.
    Abandoned,
    /// The last node follows after minutes of silence.
    Paused,
    /// The watch starts during the second node.
    JoinedLate,
    /// A node of the other pool is reclaimed.
    LosesSpotNode,
    /// A moved pod crashes after it has been Ready for a while.
    CrashesLate,
    /// The nodes of the other pool are NotReady for a while, as if they depended on the one in progress.
    NeighborsFail,
    /// A PDB blocks a drain, and the Node is deleted with its pod.
    DeletesNodeWithPod,
    /// A new node fills up before the pod of a DaemonSet is scheduled.
    CrowdsOutDaemon,
    /// A moved pod crashes every two minutes, and is Ready in between.
    KeepsCrashing,
    /// A new node joins and never becomes Ready.
    AddsDeadNode,
    /// The tool evicts the last pods of an application while their predecessors' replacements are starting.
    OutrunsPods,
}

/// The damage that a course has done. It depends on where the pods happen to be.
#[derive(Debug, Default)]
pub struct Damage {
    /// The applications whose pod was Ready when its Node was deleted, and when, in milliseconds.
    pub deletions: RefCell<Vec<(String, i64)>>,
    /// A word that the result must contain, if the damage lasts.
    pub lasting: Cell<Option<&'static str>>,
}

impl Course {
    pub const ALL: [Self; 12] = [
        Self::Plain,
        Self::Abandoned,
        Self::JoinedLate,
        Self::Paused,
        Self::NeighborsFail,
        Self::LosesSpotNode,
        Self::CrashesLate,
        Self::DeletesNodeWithPod,
        Self::CrowdsOutDaemon,
        Self::KeepsCrashing,
        Self::AddsDeadNode,
        Self::OutrunsPods,
    ];

    /// Consecutive seeds cover every course.
    pub fn of(seed: u64) -> Self {
        Self::ALL[usize::try_from(seed % Self::ALL.len() as u64).expect("an index")]
    }

    /// Returns the scenario's actors.
    pub fn actors(self, dice: &mut Dice) -> String {
        // The simulated tools run once, and wait for every node of the cluster.
        let tool = match self {
            Self::Paused | Self::LosesSpotNode | Self::AddsDeadNode | Self::OutrunsPods => "hand",
            Self::DeletesNodeWithPod | Self::CrowdsOutDaemon => "cluster-api",
            _ => dice.pick(&["kops", "cluster-api", "hand"]),
        };
        let version = if self == Self::Abandoned && dice.chance(60) { "" } else { "version = 'v1.34.3'" };
        let interval =
            if matches!(self, Self::CrashesLate | Self::KeepsCrashing) { 70 } else { dice.pick(&[1, 15]) };
        let actor = |at: &str, nodes: &str| {
            format!(
                "[[actor]]\nkind = '{tool}'\nat = '{at}'\nnodes = [{nodes}]\n{version}\n\
                 interval = '{interval}s'\npause = '3s'\nlaunch = '10s'\n"
            )
        };

        match self {
            Self::Abandoned => actor("10s", "'worker-1', 'worker-2'"),
            Self::Paused => actor("10s", "'worker-1', 'worker-2'") + &actor("11m", "'worker-3'"),
            _ => actor("10s", "'worker-1', 'worker-2', 'worker-3'"),
        }
    }

    /// Returns when the watch should start. The names of the workers start with `prefix`.
    pub async fn before_watch(self, env: &TestEnv, prefix: &str) {
        if self == Self::JoinedLate {
            until_cordoned(env, &format!("{prefix}2")).await;
        }
    }

    pub async fn during_watch(self, env: &TestEnv, prefix: &str, damage: &Damage) {
        match self {
            Self::Plain | Self::Abandoned | Self::Paused | Self::JoinedLate | Self::OutrunsPods => {}
            Self::LosesSpotNode => reclaim_spot_node(env, prefix, damage).await,
            Self::CrashesLate => {
                if let Some(pod) = moved_pod(env, prefix).await {
                    act(env, json!({"do": "crash", "namespace": "shop", "name": pod})).await;
                }
            }
            Self::NeighborsFail => {
                until_cordoned(env, &format!("{prefix}2")).await;
                for node in [4, 5].map(|number| format!("{prefix}{number}")) {
                    act(env, json!({"do": "unsteady", "node": node, "every": "60s", "times": 1})).await;
                }
            }
            Self::DeletesNodeWithPod => delete_blocked_nodes(env, damage).await,
            Self::CrowdsOutDaemon => fill_new_node(env, prefix, damage).await,
            Self::KeepsCrashing => crash_repeatedly(env, prefix, damage).await,
            Self::AddsDeadNode => add_dead_node(env, prefix, damage).await,
        }
        std::future::pending::<()>().await;
    }
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().expect("a name").to_owned()
}

async fn act(env: &TestEnv, action: Value) {
    env.sim.act(serde_json::from_value(action).expect("an action")).await;
}

fn delete_node(env: &TestEnv, node: &str, damage: &Damage) {
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        if pod["spec"]["nodeName"] == node && is_ready(&pod) && pod["metadata"]["deletionTimestamp"].is_null()
        {
            let app = pod["metadata"]["labels"]["app"].as_str().expect("a name");
            damage.deletions.borrow_mut().push((app.to_owned(), now().0));
        }
    }

    env.sim.machine(node).expect("a machine").power_off();
    env.sim.store().delete(&NODES, "", node, &DeleteOptions::default()).expect("the node");
}

async fn reclaim_spot_node(env: &TestEnv, prefix: &str, damage: &Damage) {
    until_cordoned(env, &format!("{prefix}2")).await;
    let node = format!("{prefix}5");
    let taint = json!({"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"});
    let spec = json!({"unschedulable": true, "taints": [taint]});
    env.sim.store().modify(&NODES, "", &node, |node| node["spec"] = spec).expect("the node");

    sleep(Duration::from_secs(5)).await;
    delete_node(env, &node, damage);
}

/// Waits for the last node's update, and returns a pod of `web` that has been moved to an updated node.
async fn moved_pod(env: &TestEnv, prefix: &str) -> Option<String> {
    let pods = || env.sim.store().list(&PODS, Some("shop"));
    let originals: BTreeSet<String> = pods().iter().map(|pod| name(pod)).collect();
    let last = format!("{prefix}3");
    until_cordoned(env, &last).await;

    let is_moved = |pod: &Value| !originals.contains(&name(pod)) && pod["spec"]["nodeName"] != last;
    let has_settled = |pod: &Value| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null();
    pods()
        .iter()
        .find(|pod| is_moved(pod) && has_settled(pod) && name(pod).starts_with("web"))
        .map(|pod| name(pod))
}

async fn crash_repeatedly(env: &TestEnv, prefix: &str, damage: &Damage) {
    let Some(pod) = moved_pod(env, prefix).await else { return };
    sleep(Duration::from_secs(15)).await;
    for restarts in 1..=2 {
        let crashed = env.sim.store().modify(&PODS, "shop", &pod, |pod| {
            let container = &mut pod["status"]["containerStatuses"][0];
            container["restartCount"] = restarts.into();
            container["lastState"] = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
        });
        if crashed.is_ok() && restarts == 2 {
            damage.lasting.set(Some("OOMKilled"));
        }
        sleep(Duration::from_mins(2)).await;
    }
}

async fn delete_blocked_nodes(env: &TestEnv, damage: &Damage) {
    let store = env.sim.store();
    let blocked_node = || {
        let pod = store.get(&PODS, "shop", "db-0").filter(|pod| is_ready(pod))?;
        let node = store.get(&NODES, "", pod["spec"]["nodeName"].as_str()?)?;
        (node["spec"]["unschedulable"] == true).then(|| name(&node))
    };

    loop {
        let earlier = blocked_node();
        sleep(Duration::from_secs(15)).await;
        if let Some(node) = blocked_node().filter(|node| earlier.as_ref() == Some(node)) {
            delete_node(env, &node, damage);
        }
    }
}

async fn fill_new_node(env: &TestEnv, prefix: &str, damage: &Damage) {
    let store = env.sim.store();
    until_cordoned(env, &format!("{prefix}1")).await;
    let nodes = env.nodes();
    let new = nodes.iter().find(|node| node["status"]["nodeInfo"]["kubeletVersion"] == "v1.34.3");
    let new = name(new.expect("a surge node"));

    let container = json!({"name": "filler", "image": "app", "resources": {"requests": {"cpu": "7200m"}}});
    let filler = json!({"metadata": {"name": "filler", "namespace": "ops"}, "spec": {"nodeName": new, "containers": [container]}});
    store.create(&PODS, filler).expect("a pod");

    let is_agent = |pod: &Value| pod["spec"]["nodeName"] == new && name(pod).starts_with("agent");
    for pod in store.list(&PODS, Some("ops")).iter().filter(|pod| is_agent(pod)) {
        act(env, json!({"do": "delete-pod", "namespace": "ops", "name": name(pod)})).await;
    }
    damage.lasting.set(Some("ops/agent"));
}

async fn add_dead_node(env: &TestEnv, prefix: &str, damage: &Damage) {
    let model = format!("{prefix}2");
    until_cordoned(env, &model).await;
    let model = env.sim.store().get(&NODES, "", &model).expect("a node");

    let mut info = model["status"]["nodeInfo"].clone();
    (info["kubeletVersion"], info["bootID"]) = ("v1.34.3".into(), "dead".into());
    let condition = json!({"type": "Ready", "status": "False", "message": "cni plugin not initialized"});
    let labels = json!({"agentpool": "main", "cloud.google.com/gke-nodepool": "main"});
    // Admission adds this taint to every new node.
    let spec = json!({"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]});
    let status = json!({"nodeInfo": info, "conditions": [condition]});
    let node = json!({"metadata": {"name": "dead-1", "labels": labels}, "spec": spec, "status": status});
    env.sim.store().create(&NODES, node).expect("a node");
    damage.lasting.set(Some("dead-1"));
}

async fn until_cordoned(env: &TestEnv, name: &str) {
    while env
        .nodes()
        .iter()
        .any(|node| node["metadata"]["name"] == name && node["spec"]["unschedulable"] != true)
    {
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the boot IDs of the pool that is rolled.
pub fn boots(env: &TestEnv) -> BTreeSet<String> {
    let nodes = env.nodes();
    let rolled = nodes.iter().filter(|node| node["metadata"]["labels"]["agentpool"] == "main");
    rolled.map(|node| node["status"]["nodeInfo"]["bootID"].to_string()).collect()
}
