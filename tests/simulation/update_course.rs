//! What happens to a watched update besides its plan, and whether it has reached every node.

use crate::dice::Dice;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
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
}

impl Course {
    /// Consecutive seeds cover every course.
    pub fn of(seed: u64) -> Self {
        match seed % 8 {
            1 => Self::Abandoned,
            2 => Self::JoinedLate,
            3 => Self::Paused,
            5 => Self::LosesSpotNode,
            6 => Self::CrashesLate,
            _ => Self::Plain,
        }
    }

    /// Returns the scenario's actors.
    pub fn actors(self, dice: &mut Dice) -> String {
        // The simulated tools run once, and wait for every node of the cluster.
        let is_manual = matches!(self, Self::Paused | Self::LosesSpotNode);
        let tool = if is_manual { "hand" } else { dice.pick(&["kops", "cluster-api", "hand"]) };
        let version = if self == Self::Abandoned && dice.chance(60) { "" } else { "version = 'v1.34.3'" };
        let interval = if self == Self::CrashesLate { 70 } else { dice.pick(&[1, 15]) };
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

    pub async fn during_watch(self, env: &TestEnv, prefix: &str) {
        let store = env.sim.store();
        let pods = || store.list(&PODS, Some("shop"));
        let name = |pod: &Value| pod["metadata"]["name"].as_str().expect("a name").to_owned();

        if self == Self::LosesSpotNode {
            until_cordoned(env, &format!("{prefix}2")).await;
            let node = format!("{prefix}5");
            let taint = json!({"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"});
            store
                .modify(&NODES, "", &node, |node| {
                    node["spec"] = json!({"unschedulable": true, "taints": [taint]});
                })
                .expect("the node");
            sleep(Duration::from_secs(5)).await;
            env.sim.machine(&node).expect("a machine").power_off();
            store.delete(&NODES, "", &node, &DeleteOptions::default()).expect("the node");
        } else if self == Self::CrashesLate {
            let originals: BTreeSet<String> = pods().iter().map(|pod| name(pod)).collect();
            let last = format!("{prefix}3");
            until_cordoned(env, &last).await;

            let is_moved = |pod: &Value| !originals.contains(&name(pod)) && pod["spec"]["nodeName"] != last;
            if let Some(pod) = pods().iter().find(|pod| is_moved(pod) && name(pod).starts_with("web")) {
                let crash = json!({"do": "crash", "namespace": "shop", "name": name(pod)});
                env.sim.act(serde_json::from_value(crash).expect("an action")).await;
            }
        }
        std::future::pending::<()>().await;
    }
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
