//! An update that leaves a node healthy, but unable to run new pods.

use pitstop::sim::store::resources::PODS;
use pitstop::sim::{self, ChangeKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Longer than any test.
pub const FOREVER: &str = "1000h";

/// What happens to the pods that arrive on a node after its reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BadUpdate {
    NoPulls,
    /// They crash permanently at this age, in seconds.
    CrashesAfter(u64),
    /// They stay in `ContainerCreating`, as without a mount or an address.
    NeverStarts,
    /// They run, and fail every readiness probe.
    NeverReady,
}

impl BadUpdate {
    /// Applies the fault to the pods whose `app` label is one of `apps`, until the future is dropped.
    pub async fn affect(self, sim: Arc<sim::Cluster>, apps: &[&str]) {
        let store = sim.store();
        let mut changes = store.subscribe(Some(store.revision())).expect("a fresh revision");
        let mut seen = BTreeSet::new();
        let mut timers = tokio::task::JoinSet::new();

        while let Some(change) = changes.next().await {
            let pod = &change.object;
            let is_affected = *change.resource == PODS
                && change.kind != ChangeKind::Deleted
                && pod["status"]["phase"] == "Pending"
                && apps.iter().any(|app| pod["metadata"]["labels"]["app"] == *app)
                && is_on_rebooted_node(&sim, pod);
            if !is_affected || !seen.insert(pod["metadata"]["uid"].to_string()) {
                continue;
            }

            match self {
                Self::NoPulls => annotate(&sim, pod, "unpullable", "true"),
                Self::NeverStarts => annotate(&sim, pod, "unmountable", "true"),
                Self::NeverReady => annotate(&sim, pod, "ready", FOREVER),
                Self::CrashesAfter(seconds) => {
                    let (sim, pod) = (sim.clone(), pod.clone());
                    timers.spawn(async move {
                        tokio::time::sleep(Duration::from_secs(seconds)).await;
                        annotate(&sim, &pod, "crash", "true");
                    });
                }
            }
        }
    }
}

pub fn is_on_rebooted_node(sim: &sim::Cluster, pod: &Value) -> bool {
    let machine = pod["spec"]["nodeName"].as_str().and_then(|node| sim.machine(node));
    machine.is_some_and(|machine| machine.reboots() > 0)
}

fn annotate(sim: &sim::Cluster, pod: &Value, behavior: &str, value: &str) {
    let text = |field: &str| pod["metadata"][field].as_str().expect("a name and a namespace");
    let key = format!("sim.pitstop.dev/{behavior}");
    // The pod may be gone.
    let _ = sim.store().modify(&PODS, text("namespace"), text("name"), |pod| {
        pod["metadata"]["annotations"][&key] = value.into();
    });
}
