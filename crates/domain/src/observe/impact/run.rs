//! Follows the applications that have a pod on the nodes of a run, and the rest of the cluster beside them.

use super::bystanders::{Bystanders, Source, keep_longest};
use super::sample::is_serving;
use super::{
    AppOutage, AppQuery, AppReading, Impact, ImpactTracker, Loss, Maintenance, NodeOutageTracker,
    NodeReadiness, OutageReport, WorkloadStatus,
};
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::feed::Delta;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::service::ServiceRow;
use crate::cluster::workload::apps::Application;
use crate::forecast::importance::app_path;
use std::collections::BTreeSet;

/// Every checkpoint of a roll repeats the outages of its node runs.
const MAX_OF_NODE_RUNS: usize = 50;
const MAX_EVICTED_WORK: usize = 100;

/// What a run observes.
#[derive(Debug, Clone)]
pub struct RunScope {
    /// The nodes whose pods the run itself disrupts. A roll leaves that to its node runs.
    pub nodes: Vec<NodeName>,
    pub is_remedy: bool,
    pub source: Source,
    /// Whether it reports the rest of the cluster too. A node run leaves that to its roll.
    pub has_bystanders: bool,
}

#[derive(Debug, Default)]
struct RunWork {
    nodes: Vec<NodeName>,
    apps: BTreeSet<Application>,
    /// Whether the run is a remedy, which may restart an application.
    is_remedy: bool,
    /// When the run began to reboot its nodes or to run a command for them.
    serviced_since: Option<Stamp>,
    /// The Services in the namespaces of the nodes' agents, if the run stops those.
    services: Vec<ServiceRow>,
    stops_agents: bool,
}

impl Maintenance for RunWork {
    fn follows(&self, app: &Application) -> bool {
        self.apps.contains(app)
    }

    fn explains(&self, node: &NodeName, loss: Loss, at: Stamp) -> bool {
        match loss {
            Loss::Removed => self.nodes.contains(node),
            Loss::Superseded => self.is_remedy,
            Loss::Failed => self.nodes.contains(node) && self.serviced_since.is_some_and(|since| at >= since),
            Loss::Preempted => false,
        }
    }

    fn services(&self) -> &[ServiceRow] {
        &self.services
    }
}

/// Keeps the [`Impact`] of a run up to date.
#[derive(Debug, Default)]
pub struct RunImpactTracker {
    work: RunWork,
    pods: Table<PodRow>,
    /// The pods that went down with their node. The API server reports them as Ready until the kubelet is
    /// back.
    stopped: BTreeSet<PodKey>,
    tracker: ImpactTracker,
    /// Whether `pods` has those of all applications.
    has_all_pods: bool,
    bystanders: Option<Bystanders>,
    nodes: NodeOutageTracker,
}

impl RunImpactTracker {
    /// Creates a tracker that continues `earlier`.
    pub fn new(scope: RunScope, earlier: &Impact) -> Self {
        let RunScope { nodes, is_remedy, source, has_bystanders } = scope;

        let apps =
            earlier.apps.caused().chain(&earlier.apps.unrelated).map(|outage| outage.app.clone()).collect();
        Self {
            work: RunWork { nodes, apps, is_remedy, ..RunWork::default() },
            has_all_pods: source == Source::Pods,
            bystanders: has_bystanders.then(|| Bystanders::new(source, earlier.bystanders.clone())),
            ..Self::default()
        }
    }

    /// Makes the tracker follow the agents of the nodes, which a reboot stops. `services` may select them.
    pub fn follow_agents(&mut self, services: Vec<ServiceRow>) {
        self.work.services = services;
        self.work.stops_agents = true;
    }

    fn has_own_node(&self, pod: &PodRow) -> bool {
        pod.node.as_ref().is_some_and(|node| self.work.nodes.contains(node))
    }

    /// Returns whether `pod` is on a node of the run, and belongs to an application that the run disrupts.
    fn is_on_own_node(&self, pod: &PodRow) -> bool {
        let is_stopped_daemon = || self.work.stops_agents && pod.is_exposed_daemon(&self.work.services);
        self.has_own_node(pod) && (pod.needs_eviction() || is_stopped_daemon())
    }

    /// Returns the Services that lose their last Ready pod with the agents of the run's nodes.
    fn find_agent_services(&self) -> BTreeSet<String> {
        let is_own_agent = |pod: &PodRow| {
            self.has_own_node(pod)
                && (pod.is_node_agent() || pod.mirror)
                && !pod.is_exposed_daemon(&self.work.services)
        };

        let mut names = BTreeSet::new();
        for service in &self.work.services {
            let first = PodKey { namespace: service.namespace.clone(), ..PodKey::default() };
            let neighbors =
                self.pods.starting_at(&first).take_while(|pod| pod.key.namespace == service.namespace);
            let mut backends = neighbors.filter(|pod| is_serving(pod) && service.selects(pod)).peekable();
            if backends.peek().is_some() && backends.all(|pod| is_own_agent(pod)) {
                names.insert(format!("{}/{}", service.namespace, service.name));
            }
        }
        names
    }

    /// Applies a change of the pods in `namespace`, or of all pods if that is `None`.
    pub fn apply(&mut self, namespace: Option<&Text>, delta: Delta<PodRow>, impact: &mut Impact) {
        match delta {
            Delta::Upsert(pod) => self.upsert(pod),
            Delta::Remove(pod) => self.remove(&pod.key, impact),
            Delta::Reset(pods) => self.reset(namespace, pods, impact),
        }
    }

    /// Records the state of the applications. Call this only after all pods have been listed.
    pub fn evaluate(&mut self, now: Stamp, impact: &mut Impact) {
        self.tracker.observe(&self.pods, now, &self.work, &mut impact.apps);
        if let Some(bystanders) = &mut self.bystanders {
            bystanders.observe_pods(&self.pods, now, &self.work.apps);
        }
    }

    /// Applies a change of the workloads of `kind`.
    pub fn apply_statuses(&mut self, kind: &str, delta: Delta<WorkloadStatus>, now: Stamp) {
        if let Some(bystanders) = &mut self.bystanders {
            bystanders.apply_statuses(kind, delta, now);
        }
    }

    /// Applies a change of the nodes. Those that are `serviced` are meant to go down.
    pub fn apply_nodes(
        &mut self,
        delta: Delta<NodeReadiness>,
        serviced: &[NodeName],
        now: Stamp,
        impact: &mut Impact,
    ) {
        let outages = &mut impact.node_outages;
        let mut intended: Vec<&NodeName> = serviced.iter().collect();
        intended.retain(|node| outages.iter().all(|outage| outage.is_over || outage.node != **node));

        match delta {
            Delta::Reset(rows) => self.nodes.observe_all(rows, now, outages),
            Delta::Upsert(row) => self.nodes.observe(row, now, outages),
            Delta::Remove(row) => self.nodes.remove(&row.name, now, outages),
        }
        outages.retain(|outage| outage.is_over || !intended.contains(&&outage.node));
    }

    /// Records the state of the other nodes and applications at `now`.
    pub fn record_others(&mut self, now: Stamp, impact: &mut Impact) {
        let Some(bystanders) = &mut self.bystanders else { return };
        impact.bystanders = bystanders.outages(now, &self.work.apps);
        for outage in impact.node_outages.iter_mut().filter(|outage| !outage.is_over) {
            outage.until = now;
        }
    }

    /// Adds the outages that a node run has caused to the record of its roll.
    pub fn add_node_run(&mut self, report: &OutageReport, impact: &mut Impact) {
        let caused: Vec<&AppOutage> = report.applications.iter().filter(|it| it.node.is_some()).collect();
        let is_caused = |seen: &AppOutage| {
            caused.iter().any(|it| it.app == seen.app && it.from <= seen.until && seen.from <= it.until)
        };

        // The roll has seen them too, and a node run that was resumed reports them again.
        if let Some(bystanders) = &mut self.bystanders {
            bystanders.forget(is_caused);
        }
        impact.of_node_runs.retain(|outage| !is_caused(outage));

        impact.of_node_runs.extend(caused.iter().copied().cloned());
        impact.is_truncated |= keep_longest(&mut impact.of_node_runs, MAX_OF_NODE_RUNS) > 0;

        impact.endpoint_outages.retain(|known| report.api_endpoint.iter().all(|it| it.from != known.from));
        impact.endpoint_outages.extend(report.api_endpoint.iter().cloned());
        impact.is_truncated |= impact.endpoint_outages.len() > MAX_OF_NODE_RUNS;
        impact.endpoint_outages.truncate(MAX_OF_NODE_RUNS);

        let free = MAX_EVICTED_WORK.saturating_sub(impact.evicted_work.len());
        impact.evicted_work.extend(report.evicted_work.iter().take(free).cloned());
    }

    pub fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        let mut queries = self.tracker.take_queries(now);
        if let Some(bystanders) = &mut self.bystanders {
            queries.extend(bystanders.take_queries(&self.pods, now));
        }
        queries
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        self.tracker.apply_reading(reading);
        if let Some(bystanders) = &mut self.bystanders {
            bystanders.apply_reading(reading);
        }
    }

    /// From now on, a pod that fails on the run's nodes does so because of the run.
    pub fn begin_service(&mut self, now: Stamp) {
        self.work.serviced_since.get_or_insert(now);
    }

    /// Counts the pods that were not drained as down since the reboot began. A node is seen to be down only
    /// later, and the only one of a cluster only once it is back.
    pub fn node_went_down(&mut self, now: Stamp, impact: &mut Impact) {
        impact.agent_services.extend(self.find_agent_services());

        let since = *self.work.serviced_since.get_or_insert(now);
        self.stopped =
            self.pods.values().filter(|pod| self.is_on_own_node(pod)).map(|pod| pod.key.clone()).collect();
        for key in &self.stopped {
            if let Some(pod) = self.pods.get_mut(key) {
                pod.has_ready_condition = false;
                pod.ready_changed = Some(since);
            }
        }
    }

    fn reset(&mut self, namespace: Option<&Text>, pods: Vec<PodRow>, impact: &mut Impact) {
        let in_scope = |key: &&PodKey| namespace.is_none_or(|namespace| key.namespace == *namespace);
        let mut gone: BTreeSet<PodKey> = self.pods.keys().filter(in_scope).cloned().collect();
        for pod in &pods {
            gone.remove(&pod.key);
            // Before the other pods of the application are applied.
            if self.is_on_own_node(pod) {
                self.work.apps.extend(Application::from_pod(pod));
            }
        }

        for key in gone {
            self.remove(&key, impact);
        }
        for pod in pods {
            self.upsert(pod);
        }
    }

    fn upsert(&mut self, mut pod: PodRow) {
        if let Some(known) = self.pods.get(&pod.key) {
            if known.started != pod.started || !pod.has_ready_condition {
                self.stopped.remove(&pod.key);
            }
            if self.stopped.contains(&pod.key) {
                pod.has_ready_condition = false;
                pod.ready_changed = known.ready_changed;
            }
            // A terminating pod gets a final phase just before it disappears, but has not finished its work.
            if pod.deleting.is_some() {
                pod.phase = known.phase;
            }
        } else if !self.has_all_pods
            && !self.is_on_own_node(&pod)
            && !Application::from_pod(&pod).is_some_and(|app| self.work.follows(&app))
        {
            return;
        }

        // A pod that the run has moved may be what has preempted this one.
        let may_be_victim = pod.is_preempted && self.tracker.displaced().next().is_some();
        if may_be_victim || self.is_on_own_node(&pod) {
            self.work.apps.extend(Application::from_pod(&pod));
        }
        self.pods.insert(pod);
    }

    fn remove(&mut self, key: &PodKey, impact: &mut Impact) {
        let Some(pod) = self.pods.remove(key).filter(|pod| self.has_own_node(pod) && pod.needs_eviction())
        else {
            return;
        };
        impact.left.insert(key.clone());

        // A controller also deletes its pod once the work is done, but not while it is Running.
        let was_working = pod.runs_to_completion() && pod.phase == PodPhase::Running;
        if was_working && impact.evicted_work.len() < MAX_EVICTED_WORK {
            impact.evicted_work.insert(app_path(&pod));
        }
    }
}
