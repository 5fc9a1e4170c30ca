//! A simulated cluster with the chart's CronJob, in which a test executes the pods of its Jobs.

use pitstop::backend::notifier::Notifier;
use pitstop::cli::{Cli, CliCommand, GlobalFlags, RunArgs};
use pitstop::commands::RunFlags;
use pitstop::commands::run::detach::{Detachment, Launched, validate};
use pitstop::commands::runner::{Job, Runner};
use pitstop::domain::base::failure::Failure;
use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, grant};
use pitstop::engine::Backends;
use pitstop::sim::store::resources::{CRON_JOBS, JOBS, LEASES, NAMESPACES, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub const IMAGE: &str = "pitstop:1.0";

pub fn cron_job() -> Value {
    let labels = json!({
        "app.kubernetes.io/name": "pitstop",
        "app.kubernetes.io/component": "runner",
        "app.kubernetes.io/version": env!("CARGO_PKG_VERSION"),
    });

    let container = json!({
        "name": "runner", "image": IMAGE, "args": ["runner", "roll", "--all", "--if-needed"],
        "env": [{"name": "PITSTOP_CONFIG", "value": "/etc/pitstop/config.toml"}],
    });
    let pod = json!({
        "metadata": {"labels": labels},
        "spec": {
            "restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": "worker-3"}, "containers": [container],
        },
    });

    json!({
        "apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": {"name": "pitstop", "namespace": "pitstop", "labels": labels},
        "spec": {
            "schedule": "0 2 * * *", "suspend": true,
            "jobTemplate": {"metadata": {"labels": labels}, "spec": {"backoffLimit": 4, "template": pod}},
        },
    })
}

/// Parses and validates a command line without the program name.
pub fn parse_args(args: &[&str]) -> Result<(GlobalFlags, RunArgs), String> {
    let args: Vec<OsString> = ["pitstop"].iter().chain(args).map(OsString::from).collect();
    let cli = Cli::parse_args(&args).map_err(|error| error.to_string())?;
    let Some(CliCommand::Run(args)) = cli.command else { panic!("not a run") };
    validate(&cli.global, &args).map_err(|failure| failure.to_line())?;
    Ok((cli.global, args))
}

fn run_flags(RunArgs { target, how, .. }: RunArgs) -> RunFlags {
    let roll = how.roll.with_upgrade(target.kind, how.upgrade).expect("valid flags");
    RunFlags { target, accept: how.accept, intervals: how.intervals, roll, drain: how.drain }
}

/// Returns a variable of the pod's container.
pub fn variable(pod: &Value, name: &str) -> Option<String> {
    let env = pod["spec"]["containers"][0]["env"].as_array()?;
    Some(env.iter().find(|entry| entry["name"] == name)?["value"].as_str()?.replace("$$", "$"))
}

fn runner_for(pod: &Value, mut backends: Backends) -> Runner {
    let labels = &pod["metadata"]["labels"];
    let lookup = |name: &str| {
        let field = match name {
            "PITSTOP_POD_NAME" => &pod["metadata"]["name"],
            "PITSTOP_POD_NAMESPACE" => &pod["metadata"]["namespace"],
            "PITSTOP_NODE_NAME" => &pod["spec"]["nodeName"],
            "PITSTOP_JOB_NAME" => &labels["batch.kubernetes.io/job-name"],
            "PITSTOP_JOB_UID" => &labels["batch.kubernetes.io/controller-uid"],
            _ => return variable(pod, name),
        };
        field.as_str().map(str::to_owned)
    };

    let job = Job::from_variables(&lookup).expect("a Job");
    let args = pod["spec"]["containers"][0]["args"].as_array().expect("arguments");
    let args: Vec<&str> = args.iter().skip(1).filter_map(Value::as_str).collect();
    backends.settings.state_dir.push(&job.identity.pod);
    backends.settings.holder = job.identity.holder();
    backends.settings.runner = Some(job.identity.clone());

    Runner {
        job,
        backends,
        policy: Policy::default(),
        flags: (args != ["resume"]).then(|| run_flags(parse_args(&args).expect("valid arguments").1)),
        notifier: Notifier::default(),
        wait: Duration::from_hours(1),
        terminate: CancellationToken::new(),
    }
}

/// A cluster in which the chart is installed. `env.backends` are those of the user's machine.
pub struct Chart {
    pub env: TestEnv,
    pub policy: Policy,
    pub interrupt: CancellationToken,
    /// The backends of a Job, before a test changes them.
    in_cluster: Backends,
}

impl Chart {
    /// Installs the CronJob, with the changes that `edit` makes to its pod template.
    pub fn install(edit: impl FnOnce(&mut Value)) -> Self {
        let env = TestEnv::new("default");
        let mut cron_job = cron_job();
        edit(&mut cron_job["spec"]["jobTemplate"]["spec"]["template"]);
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pitstop"}});
        env.sim.store().create(&NAMESPACES, namespace).expect("a namespace");
        env.sim.store().create(&CRON_JOBS, cron_job).expect("a CronJob");
        let in_cluster = env.backends.clone();
        Self { env, policy: Policy::default(), interrupt: CancellationToken::new(), in_cluster }
    }

    /// Executes each pod of a Job as a runner, with the settings that `configure` makes.
    pub fn run_pods(&self, configure: impl FnOnce(&mut Backends)) {
        let mut backends = self.in_cluster.clone();
        configure(&mut backends);
        self.serve(move |pod| {
            let runner = runner_for(&pod, backends.clone());
            Box::pin(async move {
                let ending = runner.execute(&mut |_| {}).await;
                (ending.exit.code(), ending.summary)
            })
        });
    }

    /// Makes each pod of a Job exit as soon as it runs.
    pub fn end_pods(&self, code: u8, message: &'static str) {
        self.serve(move |_| Box::pin(async move { (code, message.to_owned()) }));
    }

    fn serve(
        &self,
        execute: impl Fn(Arc<Value>) -> futures::future::BoxFuture<'static, (u8, String)> + Send + 'static,
    ) {
        let sim = self.env.sim.clone();
        tokio::spawn(async move {
            let mut seen = BTreeSet::new();
            loop {
                tokio::time::sleep(Duration::from_millis(300)).await;
                let is_running = |pod: &Arc<Value>| {
                    pod["status"]["phase"] == "Running" && pod["spec"]["containers"][0]["name"] == "runner"
                };
                let pod = sim.store().list(&PODS, Some("pitstop")).into_iter().find(is_running);
                let Some(pod) = pod else { continue };

                let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
                if !seen.insert(name.clone()) {
                    continue;
                }

                let running = execute(pod);
                let (code, message) = running.await;
                let (phase, reason) =
                    if code == 0 { ("Succeeded", "Completed") } else { ("Failed", "Error") };
                let _ = sim.store().modify(&PODS, "pitstop", &name, |pod| {
                    pod["status"]["phase"] = phase.into();
                    pod["status"]["containerStatuses"][0]["state"] =
                        json!({"terminated": {"exitCode": code, "reason": reason, "message": message}});
                });
            }
        });
    }

    pub async fn prepare(&self, line: &str) -> Result<Detachment, Failure> {
        let (_, args) = parse_args(&line.split(' ').collect::<Vec<_>>()).expect("valid arguments");
        let flags = args.detach.clone();
        let backends = self.env.backends.clone();
        let request = run_flags(args).to_remote_request(&backends, LockChoice::Take).await?;
        Box::pin(Detachment::prepare(backends, &self.policy, &request, &flags)).await
    }

    /// Returns why the command is refused before the confirmation.
    pub async fn refusal(&self, line: &str) -> String {
        match self.prepare(line).await {
            Ok(detachment) => detachment.prepared.refusals.first().expect("a refusal").to_line(),
            Err(failure) => failure.to_line(),
        }
    }

    pub async fn launch(&self, detachment: &Detachment) -> Result<Launched, Failure> {
        let prepared = &detachment.prepared;
        assert_eq!(prepared.refusals, []);
        let flag = Confirmation::Flag { context: None };
        let permit = grant(&self.policy, &prepared.request, prepared.guard_input(), flag).expect("a permit");
        detachment.launch(&permit, &self.interrupt).await
    }

    pub async fn detach(&self, line: &str) -> Result<Launched, Failure> {
        self.launch(&self.prepare(line).await?).await
    }

    pub fn reboots(&self) -> usize {
        self.env.sim.machines().iter().filter(|machine| machine.reboots() > 0).count()
    }

    /// Asserts that no Job, lock, cordon or reboot is left.
    pub fn assert_untouched(&self) {
        let store = self.env.sim.store();
        assert_eq!(store.list(&JOBS, Some("pitstop")).len(), 0, "a Job is left");
        let lease = store.get(&LEASES, "kube-system", "pitstop");
        let holder = lease.as_ref().and_then(|lease| lease["spec"]["holderIdentity"].as_str());
        assert_eq!(holder.unwrap_or_default(), "");
        assert!(self.env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
        assert_eq!(self.reboots(), 0);
    }
}
