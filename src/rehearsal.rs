//! Commands for the simulated cluster: `pitstop sim` serves it to other clients, and `pitstop demo` opens the console
//! on it.

use crate::cli::{DemoOptions, Global};
use crate::config;
use crate::connect::Environment;
use crate::domain::decode::{decode, stray};
use crate::domain::report::{FailureKind, Report};
use crate::headless::{Exit, line, notice};
use crate::sim::scenario::captured::is_capture;
use crate::sim::{Cluster, Pace, Scenario, Served, serve as publish};
use kube::config::{KubeConfigOptions, Kubeconfig};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::cell::Cell;
use std::error::Error;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The node count from which a scenario is large enough to announce its creation.
const LARGE: usize = 100;
const LARGE_PODS: u32 = 2000;
const TOLD_EVERY: Duration = Duration::from_secs(1);

/// Builds a local failure from `error` and its chain of sources.
fn trouble(what: &str, error: &dyn Error) -> Report {
    let mut report = Report::new(FailureKind::Local, format!("{what}: {error}"));
    let mut source = error.source();
    while let Some(cause) = source {
        report = report.because(cause.to_string());
        source = cause.source();
    }
    report
}

/// Loads a built-in scenario by name, or a scenario or capture from a file.
pub fn scenario(what: &str) -> Result<Scenario, Report> {
    let wrong = |why: String| Report::new(FailureKind::Local, why);
    let Some(path) = Scenario::file(what) else {
        return Scenario::named(what).map_err(|error| wrong(error.to_string()));
    };
    let unused = |why: String| wrong(format!("the scenario {what:?} cannot be used: {why}"));
    let bytes = std::fs::read(path).map_err(|error| unused(error.to_string()))?;
    let text = decode(&bytes).map_err(unused)?;
    Scenario::in_file(what, &text).map_err(|error| {
        let lines = text.lines().zip(1..).filter(|_| !is_capture(&text));
        let mut strays = lines.filter_map(|(line, number)| Some(format!("line {number}: {}", stray(line)?)));
        strays.next().map_or_else(|| wrong(error.to_string()), unused)
    })
}

fn start(choice: &DemoOptions) -> Result<Cluster, Report> {
    let scenario = scenario(&choice.scenario)?;
    allow_many_listeners();
    let nodes = scenario.machines().len();
    if nodes >= LARGE || scenario.size.pods >= LARGE_PODS {
        notice(&format!("creating the cluster with {nodes} nodes and {} pods", scenario.size.pods));
    }
    let last = Cell::new(Instant::now());
    let tell = |pods: usize| {
        if last.get().elapsed() >= TOLD_EVERY {
            last.set(Instant::now());
            notice(&format!("{pods} pods run"));
        }
    };
    Cluster::start_telling(scenario, Pace::new(choice.speed), &tell)
        .map_err(|error| trouble("the simulated cluster cannot be started", &error))
}

/// Raises the open file limit, which often defaults to 1024, because every simulated host has its own listener.
fn allow_many_listeners() {
    let limit = getrlimit(Resource::Nofile);
    // Best effort. If the limit is too low, opening a listener reports it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

async fn published(cluster: &Cluster, dir: &Path) -> Result<Served, Report> {
    publish(cluster, dir).await.map_err(|error| {
        trouble(&format!("the simulated cluster cannot be served from {}", dir.display()), &error)
    })
}

/// Serves a simulated cluster from `dir` until SIGINT or SIGTERM.
pub async fn serve(dir: &Path, choice: &DemoOptions) -> Result<Exit, Report> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        .map_err(|error| trouble("signals cannot be caught", &error))?;
    let cluster = start(choice)?;
    let _lock = hold(dir).map_err(|report| {
        report.hint("another `pitstop sim` may be serving from it: end that one, or name another directory")
    })?;
    let served = published(&cluster, dir).await?;
    line(&format!(
        "serving scenario {} at speed {} on https://{}",
        choice.scenario, choice.speed, served.api
    ))?;
    line(&format!(
        "  {}",
        crate::cmd!("kubectl --kubeconfig {} get nodes,pods,pdb -A", served.kubeconfig.display())
    ))?;
    line(&format!(
        "  {}",
        crate::cmd!(
            "pitstop --kubeconfig {} --config {}",
            served.kubeconfig.display(),
            served.config.display()
        )
    ))?;
    line("Ctrl-C ends it")?;
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
    served.end().await;
    Ok(Exit::Done)
}

/// Acts as the provisioner: replaces the machine of a failed node in the cluster that `pitstop sim` or `pitstop demo`
/// serves from `dir`.
pub async fn replace(dir: &Path, node: &str) -> Result<Exit, Report> {
    let unserved = |error: &dyn Error| {
        let report = trouble(&format!("no simulated cluster answers from {}", dir.display()), error);
        report.hint("serve one with pitstop sim --dir, or name the directory of a demo that is open")
    };
    let kubeconfig = Kubeconfig::read_from(dir.join("kubeconfig")).map_err(|error| unserved(&error))?;
    let options = KubeConfigOptions::default();
    let mut config =
        kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(|error| unserved(&error))?;
    config.proxy_url = None; // it is on this machine
    let client = kube::Client::try_from(config).map_err(|error| unserved(&error))?;
    let body = serde_json::json!({ "node": node }).to_string().into_bytes();
    let request = http::Request::post("/sim/replace").body(body).map_err(|error| unserved(&error))?;
    match client.request::<serde_json::Value>(request).await {
        Ok(_) => {
            line(&format!("a new machine for {node} starts and joins automatically")).map(|()| Exit::Done)
        }
        Err(kube::Error::Api(refusal)) => Err(Report::new(FailureKind::Refused, refusal.message.clone())),
        Err(error) => Err(unserved(&error)),
    }
}

/// A simulated cluster for one demo.
pub struct DemoCluster {
    _cluster: Cluster,
    served: Served,
    dir: PathBuf,
    words: String,
    // Prevents a second demo from using the directory.
    _lock: File,
}

impl DemoCluster {
    /// Starts the cluster. Its files go to `demo` in the state directory, or to a per-process directory if that is in
    /// use.
    pub async fn open(choice: &DemoOptions) -> Result<Self, Report> {
        let (dir, lock) = directory(&config::state_dir())?;
        let cluster = start(choice)?;
        let served = published(&cluster, &dir).await?;
        let words = format!("demo: {}, speed {}", choice.scenario, choice.speed);
        Ok(Self { _cluster: cluster, served, dir, words, _lock: lock })
    }

    /// Returns the environment for connecting to the demo as to any other cluster. Appearance flags still apply.
    pub fn environment(&self, given: &Global) -> Result<Environment, Report> {
        let global = Global {
            kubeconfig: Some(self.served.kubeconfig.clone()),
            config: Some(self.served.config.clone()),
            read_only: given.read_only,
            probe: given.probe.clone(),
            ..Global::default()
        };
        let mut environment = Environment { state_dir: self.dir.join("state"), ..Environment::new(&global)? };
        // Protected contexts, probes and components from an explicit configuration apply to the demo too.
        if given.config.is_some() {
            let config = config::load(given.config.as_deref())?;
            environment.config.protected = config.protected;
            environment.config.probe = config.probe;
            environment.config.component = config.component;
        }
        Ok(environment)
    }

    /// Returns the label for the console header.
    pub fn words(&self) -> String {
        self.words.clone()
    }

    /// Stops the cluster. Its files, including any snapshots, are kept.
    pub async fn close(self) {
        self.served.end().await;
    }
}

fn directory(state: &Path) -> Result<(PathBuf, File), Report> {
    let candidates = [state.join("demo"), state.join(format!("demo-{}", std::process::id()))];
    let mut last = None;
    for dir in candidates {
        match hold(&dir) {
            Ok(file) => return Ok((dir, file)),
            Err(report) => last = Some(report),
        }
    }
    Err(last.unwrap_or_else(|| Report::new(FailureKind::Local, "no directory for the demo")))
}

/// Creates `dir` and locks it exclusively until the returned file is dropped.
fn hold(dir: &Path) -> Result<File, Report> {
    std::fs::create_dir_all(dir)
        .and_then(|()| File::create(dir.join(".lock")))
        .and_then(|file| file.try_lock().map(|()| file).map_err(std::io::Error::other))
        .map_err(|error| trouble(&format!("{} cannot be used", dir.display()), &error))
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_does_not_belong_into_a_scenario_is_named_with_its_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.toml").display().to_string();
        for (text, cause) in [
            ("```\n[size]\n```\n", "line 1: ``` marks a quotation"),
            ("[size]\nworkers\u{a0}= 1\n", "line 2: a no-break space"),
            ("", "it is empty"),
        ] {
            std::fs::write(&file, text).unwrap();
            let message = super::scenario(&file).expect_err("no scenario").message;
            assert!(message.contains(cause) && message.matches("the scenario").count() == 1, "{message}");
        }
    }
}
