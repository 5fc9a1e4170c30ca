//! Sets up the demo's jobs in its simulated cluster.

use crate::console::model::demo::{DemoJob, DemoScenario, blocking_budget};
use crate::domain::base::text::sanitize;
use crate::sim::scenario::ScenarioError;
use crate::sim::store::DeleteOptions;
use crate::sim::store::resources::POD_DISRUPTION_BUDGETS;
use crate::sim::{Cluster, Scenario};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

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
            DemoJob::BlockedDrain => {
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
            }
        }
        Ok(())
    }

    fn start_kured(&self) -> Result<(), ScenarioError> {
        // The other job's PDB would stall the update. It exists only if that job has run.
        let budget = blocking_budget();
        let _ = self.cluster.store().delete(
            &POD_DISRUPTION_BUDGETS,
            &budget.namespace,
            &budget.name,
            &DeleteOptions::default(),
        );

        let mut addition = Scenario::parse(&format!(
            "workload = [{{ kind = 'DaemonSet', namespace = 'kube-system', name = 'kured', start = '0s', ready = '0s' }}]
             actor = [{{ kind = 'kured', at = '1s', interval = '0s', kernel = '6.8.0-{}-generic' }}]",
            self.next_kernel.fetch_add(1, Ordering::Relaxed)
        ))?;
        let workers =
            self.cluster.machines().iter().filter(|machine| !machine.is_control_plane() && machine.is_on());
        addition.actors[0].nodes = workers.map(|machine| machine.name().to_owned()).collect();
        self.cluster.extend(addition);
        Ok(())
    }
}
