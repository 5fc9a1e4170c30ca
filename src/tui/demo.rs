//! Sets up the demo's jobs in its simulated cluster.

use crate::console::model::demo::{DemoJob, DemoScenario, blocking_budget};
use crate::domain::base::text::sanitize;
use crate::sim::scenario::ScenarioError;
use crate::sim::store::resources::PODS;
use crate::sim::{Cluster, Scenario};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster behind a console in the demo.
#[derive(Clone)]
pub struct Demo {
    /// The text for the header.
    pub label: String,
    pub scenario: DemoScenario,
    cluster: Arc<Cluster>,
    /// Each update installs a newer kernel.
    next_kernel: Arc<AtomicU32>,
}

impl Demo {
    pub fn new(cluster: Arc<Cluster>, name: &str, speed: f64) -> Self {
        let scenario = cluster.scenario();
        let description = if name == "default" { "" } else { &scenario.description };
        Self {
            label: format!("demo: {name}, speed {speed}"),
            scenario: DemoScenario {
                description: sanitize(description),
                has_update: !scenario.actors.is_empty(),
            },
            cluster,
            next_kernel: Arc::new(AtomicU32::new(101)),
        }
    }

    pub(super) fn start(&self, job: DemoJob) -> Result<(), ScenarioError> {
        match job {
            DemoJob::Update if self.scenario.has_update => self.cluster.start_actors_now(),
            DemoJob::Update => self.start_kured()?,
            DemoJob::BlockedDrain => self.deploy_blocking_app()?,
        }
        Ok(())
    }

    /// Creates the application whose PDB allows no eviction, unless it exists.
    fn deploy_blocking_app(&self) -> Result<(), ScenarioError> {
        let budget = blocking_budget();
        self.cluster.extend(Scenario::parse(&format!(
            "[[workload]]
             kind = 'Deployment'
             namespace = '{}'
             name = '{}'
             replicas = 1
             port = 8080
             start = '500ms'
             ready = '1s'
             budget = {{ min_available = 1 }}",
            budget.namespace, budget.name
        ))?);
        Ok(())
    }

    /// Lets kured reboot the workers. The node of the blocking application is the last, so that its PDB is
    /// announced long before it blocks.
    fn start_kured(&self) -> Result<(), ScenarioError> {
        self.deploy_blocking_app()?;
        let mut addition = Scenario::parse(&format!(
            "workload = [{{ kind = 'DaemonSet', namespace = 'kube-system', name = 'kured', start = '0s', ready = '0s' }}]
             actor = [{{ kind = 'kured', at = '1s', interval = '0s', graceful_shutdown = true, kernel = '6.8.0-{}-generic' }}]",
            self.next_kernel.fetch_add(1, Ordering::Relaxed)
        ))?;

        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            let last = tokio::time::timeout(SCHEDULING_TIMEOUT, node_of_blocking_app(&cluster)).await.ok();
            let workers =
                cluster.machines().iter().filter(|machine| !machine.is_control_plane() && machine.is_on());
            let mut nodes: Vec<String> = workers.map(|machine| machine.name().to_owned()).collect();
            nodes.sort_by_key(|node| Some(node) == last.as_ref());

            addition.actors[0].nodes = nodes;
            cluster.extend(addition);
        });
        Ok(())
    }
}

/// Waits until the pod of the blocking application has a node.
async fn node_of_blocking_app(cluster: &Cluster) -> String {
    let namespace = blocking_budget().namespace;
    loop {
        let pods = cluster.store().list(&PODS, Some(&namespace));
        if let Some(node) = pods.iter().find_map(|pod| pod["spec"]["nodeName"].as_str()) {
            return node.to_owned();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
