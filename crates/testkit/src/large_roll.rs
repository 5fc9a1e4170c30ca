//! A roll of many workers that successive pods of a Job drive in virtual time, with a meter on its in-cluster
//! journal.

use crate::User;
use crate::env::TestEnv;
use http::{Method, Request as HttpRequest};
use kube::client::Body;
use pitstop::backend::kube::Cluster;
use pitstop::domain::run::roll::MaxUnavailable;
use pitstop::domain::{GateId, Kind, Request, RollOptions, RunChange, RunCommand, RunId, RunState, RunView};
use pitstop::engine::remote_runs::prepare_takeover;
use pitstop::engine::{Backends, PlanInput, Run, RunnerIdentity, journal};
use pitstop::sim::store::resources::CONFIG_MAPS;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tower::ServiceExt;

pub struct LargeRoll {
    pub env: TestEnv,
    pub id: Option<RunId>,
    /// How many of the workers the roll services.
    pub nodes: usize,
    /// The size in bytes of the journal ConfigMap's data after each write.
    sizes: Arc<Mutex<Vec<usize>>>,
    max_unavailable: usize,
    pods: usize,
}

impl LargeRoll {
    pub fn new(workers: usize, max_unavailable: usize) -> Self {
        let env = TestEnv::new(&format!(
            "[size]\ncontrol_planes = 3\nworkers = {workers}\npods = {}\n",
            workers * 3
        ));
        Self { env, id: None, nodes: workers, sizes: Arc::default(), max_unavailable, pods: 0 }
    }

    pub fn sizes(&self) -> Vec<usize> {
        self.sizes.lock().expect("not poisoned").clone()
    }

    /// Returns the state directory of the latest pod.
    pub fn state_dir(&self) -> PathBuf {
        self.env.dir.path().join(format!("pod-{}", self.pods))
    }

    /// Starts or resumes the roll in a pod with an empty disk. Hands it over once `is_due` accepts the number
    /// of completed nodes.
    pub async fn run_pod(&mut self, is_due: impl Fn(usize) -> bool) -> RunView {
        self.pods += 1;
        let mut run = Box::pin(self.begin(self.backends())).await;
        self.id = Some(run.id.clone());

        let mut view: Option<RunView> = None;
        let mut is_handing_over: bool = false;
        while let Some(event) = run.events.recv().await {
            match &mut view {
                Some(view) => view.apply(&event),
                None => view = RunView::from_first_event(&event),
            }

            let view = view.as_ref().expect("a plan");
            let is_stopped = matches!(view.state, RunState::Waiting | RunState::Failed);
            if matches!(event.change, RunChange::State { .. }) && is_stopped {
                run.cancel.cancel();
            }

            if matches!(event.change, RunChange::StepEnded { .. })
                && !is_handing_over
                && is_due(completed(view))
            {
                is_handing_over = true;
                let _ = run.commands.send(RunCommand::HandOver).await;
            }
        }
        view.expect("a plan")
    }

    async fn begin(&self, backends: Backends) -> Run {
        let facts = PlanInput::fetch(&backends).await.expect("facts");
        if let Some(id) = &self.id {
            let local = journal::find(&backends.settings.state_dir, Some(id.as_str()));
            let record = prepare_takeover(&backends, id.as_str(), local, drop).await.expect("its copy");
            return User::new(&backends).resume(&record).await.expect("resumed").run;
        }

        let workers = facts.cluster.nodes.values().filter(|row| !row.is_control_plane()).take(self.nodes);
        let max_unavailable = MaxUnavailable::Nodes(self.max_unavailable);
        let request = Request {
            roll: Some(Box::new(RollOptions { max_unavailable, canary: false, ..RollOptions::default() })),
            // This waives the logins to all hosts before the first node, which virtual time would not limit.
            accept: [(GateId::UpgradeHosts.to_string(), "a test".to_owned())].into_iter().collect(),
            ..Request::new(Kind::Roll, workers.map(|row| row.name.clone()).collect())
        };
        User::new(&backends).begin(&request).await.run
    }

    fn backends(&self) -> Backends {
        let identity = RunnerIdentity {
            pod: format!("pod-{}", self.pods),
            namespace: "pitstop".to_owned(),
            node: "cp-1".into(),
            job: "roll".to_owned(),
            job_uid: "1".to_owned(),
            is_scheduled: false,
            requested_by: None,
            snapshot_volume: None,
        };

        let mut backends = self.env.backends.clone();
        backends.cluster = self.metered_cluster();
        backends.cluster.share_pod_lists();
        backends.settings.holder = identity.holder();
        // Each poll lists all nodes, which dominates the real time.
        backends.settings.timing.poll = std::time::Duration::from_secs(5);
        backends.settings.state_dir = self.state_dir();
        backends.settings.runner = Some(identity);
        backends
    }

    fn metered_cluster(&self) -> Cluster {
        let sim = self.env.sim.clone();
        let sizes = self.sizes.clone();
        let connect = move || {
            let sim = sim.clone();
            let sizes = sizes.clone();
            let send = move |request: HttpRequest<Body>| {
                let sim = sim.clone();
                let sizes = sizes.clone();
                async move {
                    let is_write =
                        request.method() != Method::GET && request.uri().path().contains("/configmaps");
                    let response = sim.endpoint().oneshot(request).await;
                    if let Some(map) =
                        sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").filter(|_| is_write)
                    {
                        let entries =
                            map["binaryData"].as_object().into_iter().flat_map(|data| data.values());
                        let encoded: usize = entries.filter_map(|entry| entry.as_str()).map(str::len).sum();
                        sizes.lock().expect("not poisoned").push(encoded * 3 / 4);
                    }
                    response
                }
            };
            kube::Client::new(tower::service_fn(send), "default")
        };
        Cluster::from_client_factory(connect, "sim")
    }

    /// Returns the highest number of times that any machine has rebooted.
    pub fn max_reboots(&self) -> u32 {
        self.env.sim.machines().iter().map(|machine| machine.reboots()).max().unwrap_or_default()
    }
}

/// Returns the number of nodes that a roll has completed.
pub fn completed(view: &RunView) -> usize {
    view.roll.as_ref().map_or(0, |roll| roll.progress(view, None).0)
}
