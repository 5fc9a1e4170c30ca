//! A Job whose pods the test starts one by one, each with an empty disk and its own connection.

use crate::handover::network::Network;
use pitstop::backend::notifier::Notifier;
use pitstop::cli::{Cli, CliCommand};
use pitstop::commands::RunFlags;
use pitstop::commands::runner::{Ending, Job, Runner};
use pitstop::domain::{Exit, Policy, RunEvent, RunId};
use pitstop::engine::{Reservations, RunnerIdentity};
use pitstop::sim::store::resources::{JOBS, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a stopped run waits for a command.
pub const WAIT: Duration = Duration::from_mins(20);

pub struct TestJob<'a> {
    env: &'a TestEnv,
    name: String,
    uid: String,
    pub args: &'static str,
    /// The ID that `--detach` chose.
    pub run: Option<RunId>,
    pub tolerations: Vec<Value>,
    pods: usize,
}

pub struct Pod<'a> {
    env: &'a TestEnv,
    pub runner: Runner,
    pub network: Network,
}

impl<'a> TestJob<'a> {
    pub fn scheduled(env: &'a TestEnv, name: &str, args: &'static str) -> Self {
        // The Job is suspended so that the simulated controller creates no pods.
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "spec": {"suspend": true},
            "metadata": {"name": name, "namespace": "default", "labels": {"app.kubernetes.io/name": "pitstop"}},
        });
        let job = env.sim.store().create(&JOBS, job).expect("a Job");
        let uid = job["metadata"]["uid"].as_str().expect("a UID").to_owned();
        let tolerations = vec![json!({"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"})];
        Self { env, name: name.to_owned(), uid, args, run: None, tolerations, pods: 0 }
    }

    pub fn detached(env: &'a TestEnv, id: &str, args: &'static str) -> Self {
        Self { run: Some(RunId(id.to_owned())), ..Self::scheduled(env, "detached", args) }
    }

    /// Creates the Job's next pod on `node`.
    pub async fn pod_on(&mut self, node: &str) -> Pod<'a> {
        self.pods += 1;
        let env = self.env;
        let name = format!("{}-runner-{}", self.name, self.pods);
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": self.name, "uid": self.uid, "controller": true});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": name, "namespace": "default", "ownerReferences": [owner],
                "labels": {"app.kubernetes.io/name": "pitstop", "app.kubernetes.io/component": "runner", "job-name": self.name},
                "annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"},
            },
            "spec": {
                "nodeName": node, "restartPolicy": "Never", "tolerations": self.tolerations,
                "containers": [{"name": "runner", "image": "pitstop"}], "volumes": [{"name": "state", "emptyDir": {}}],
            },
        });
        env.sim.store().create(&PODS, pod).expect("a pod");
        tokio::time::sleep(Duration::from_secs(10)).await;

        let identity = RunnerIdentity {
            pod: name.clone(),
            namespace: "default".to_owned(),
            node: node.into(),
            job: self.name.clone(),
            job_uid: self.uid.clone(),
            is_scheduled: self.run.is_none(),
            requested_by: self.run.as_ref().map(|_| "ann@desk".to_owned()),
            snapshot_volume: Some(env.backends.settings.snapshot_dir.clone()),
        };

        let mut network = Network::default();
        network.latency = Some(Duration::from_millis(1));

        let mut backends = env.backends.clone();
        backends.cluster = network.cluster(&env.sim);
        backends.reserved = Reservations::default();
        backends.settings.holder = identity.holder();
        backends.settings.state_dir = env.dir.path().join(&name);
        backends.settings.runner = Some(identity.clone());
        backends.apply_host_access();

        let runner = Runner {
            job: Job { identity, run: self.run.clone(), confirmed: None, resumption: None },
            backends,
            policy: Policy { context: "sim".into(), protected: vec!["*".into()], ..Policy::default() },
            flags: Some(parse_flags(self.args)),
            notifier: Notifier::default(),
            wait: WAIT,
            terminate: CancellationToken::new(),
        };
        Pod { env, runner, network }
    }

    /// Marks the Job as failed, as its controller would.
    pub fn fail(&self) {
        let fail =
            |job: &mut Value| job["status"]["conditions"] = json!([{"type": "Failed", "status": "True"}]);
        self.env.sim.store().modify(&JOBS, "default", &self.name, fail).expect("the Job");
    }

    /// Runs the Job's next pod on `node` and asserts its exit status. Returns its summary.
    pub async fn expect_on(&mut self, node: &str, exit: Exit) -> String {
        let ending = self.pod_on(node).await.run(|_| {}).await;
        assert_eq!(ending.exit, exit, "on {node}: {}", ending.summary);
        ending.summary
    }
}

impl Pod<'_> {
    /// Runs the pod to its end and reports its phase, as its kubelet would.
    pub async fn run(&self, mut observe: impl FnMut(&RunEvent) + Send) -> Ending {
        let execute = Box::pin(self.runner.execute(&mut observe));
        let ending = tokio::time::timeout(Duration::from_hours(3), execute).await.expect("the runner hangs");
        let phase = if ending.exit == Exit::Done { "Succeeded" } else { "Failed" };
        let name = &self.runner.job.identity.pod;
        let _ =
            self.env.sim.store().modify(&PODS, "default", name, |pod| pod["status"]["phase"] = phase.into());
        ending
    }

    /// Runs the pod until an event matches, and then cuts it off from the API server as a force deletion
    /// would.
    pub async fn kill_at(&self, is_due: impl Fn(&RunEvent) -> bool + Send + Sync) {
        self.cut_off_at(is_due).await;
        self.env.sim.store().remove(&PODS, "default", &self.runner.job.identity.pod);
    }

    /// Like [`Self::kill_at`], but the Pod object stays as it is.
    pub async fn cut_off_at(&self, is_due: impl Fn(&RunEvent) -> bool + Send + Sync) {
        let killed = CancellationToken::new();
        let network = &self.network;
        let run = self.run(|event| {
            if is_due(event) {
                network.suspend();
                killed.cancel();
            }
        });
        assert_eq!(killed.run_until_cancelled(Box::pin(run)).await, None, "the pod ended first");
    }
}

fn parse_flags(args: &str) -> RunFlags {
    let args: Vec<OsString> = std::iter::once("pitstop").chain(args.split(' ')).map(Into::into).collect();
    let Some(CliCommand::Run(args)) = Cli::parse_args(&args).expect("arguments").command else {
        panic!("not a run");
    };
    let how = args.how;
    RunFlags {
        target: args.target,
        accept: how.accept,
        intervals: how.intervals,
        roll: how.roll,
        drain: how.drain,
    }
}
