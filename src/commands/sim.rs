//! `pitstop sim`: serves a simulated cluster to other clients.

use crate::backend::input_file;
use crate::cli::DemoOptions;
use crate::domain::base::decode::{decode, diagnose_paste_artifact};
use crate::domain::{Exit, Failure, FailureKind};
use crate::output::{print_line, print_notice};
use crate::sim::scenario::captured::is_capture;
use crate::sim::{Cluster, Pace, Scenario, ServedCluster, serve as publish};
use kube::config::{KubeConfigOptions, Kubeconfig};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::cell::Cell;
use std::error::Error;
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The node count from which a scenario is large enough to announce its creation.
const LARGE_NODE_COUNT: usize = 100;
const LARGE_POD_COUNT: u32 = 2000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Builds a local failure from `error` and its chain of sources.
fn local_failure(context: &str, error: &dyn Error) -> Failure {
    let mut failure = Failure::new(FailureKind::Local, format!("{context}: {error}"));
    let mut source = error.source();
    while let Some(cause) = source {
        failure = failure.with_cause(cause.to_string());
        source = cause.source();
    }
    failure
}

/// The most tables and lists in a scenario. Each takes up to 4 KiB to parse.
const MAX_BRACKETS: usize = 110_000;

/// Loads a built-in scenario by name, or a scenario or capture from a file.
pub fn load_scenario(name: &str) -> Result<Scenario, Failure> {
    let to_failure = |reason: String| Failure::new(FailureKind::Local, reason);
    let Some(path) = Scenario::file_path(name) else {
        return Scenario::built_in(name).map_err(|error| to_failure(error.to_string()));
    };
    let unusable = |reason: String| to_failure(format!("could not load scenario {name:?}: {reason}"));
    let bytes = input_file::read_cluster(path).map_err(|error| unusable(error.to_string()))?;
    let text = decode(&bytes).map_err(unusable)?;
    if !is_capture(&text) && text.matches(['[', '{']).count() > MAX_BRACKETS {
        return Err(unusable(format!(
            "it exceeds the limit of {MAX_BRACKETS} opening brackets; use fewer workloads"
        )));
    }

    Scenario::from_file_content(name, &text).map_err(|error| {
        if is_capture(&text) {
            return to_failure(error.to_string());
        }
        let mut strays = text
            .lines()
            .zip(1..)
            .filter_map(|(line, number)| Some(format!("line {number}: {}", diagnose_paste_artifact(line)?)));
        strays.next().map_or_else(|| to_failure(error.to_string()), unusable)
    })
}

pub(super) fn start_cluster(options: &DemoOptions) -> Result<Cluster, Failure> {
    let scenario = load_scenario(&options.scenario)?;
    raise_open_file_limit();

    let nodes = scenario.machines().len();
    if nodes >= LARGE_NODE_COUNT || scenario.size.pods >= LARGE_POD_COUNT {
        print_notice(&format!("creating the cluster with {nodes} nodes and {} pods", scenario.size.pods));
    }

    let last = Cell::new(Instant::now());
    let on_progress = |pods: usize| {
        if last.get().elapsed() >= PROGRESS_INTERVAL {
            last.set(Instant::now());
            print_notice(&format!("{pods} pods running"));
        }
    };
    Cluster::start_with_progress(scenario, Pace::new(options.speed), &on_progress)
        .map_err(|error| local_failure("could not start the simulated cluster", &error))
}

/// Raises the open file limit, which often defaults to 1024, because every simulated host has its own
/// listener.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // Best effort. If the limit is too low, opening a listener reports it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

pub(super) async fn publish_cluster(cluster: &Cluster, dir: &Path) -> Result<ServedCluster, Failure> {
    publish(cluster, dir).await.map_err(|error| {
        local_failure(&format!("could not serve the simulated cluster from {}", dir.display()), &error)
    })
}

/// Serves a simulated cluster from `dir` until SIGINT or SIGTERM.
pub async fn serve(dir: &Path, options: &DemoOptions) -> Result<Exit, Failure> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        .map_err(|error| local_failure("could not install signal handlers", &error))?;
    let cluster = start_cluster(options)?;
    let _lock = lock_dir(dir).map_err(|failure| {
        failure.with_hint(
            "another `pitstop sim` may be using the directory; stop it or specify another directory",
        )
    })?;

    let served = publish_cluster(&cluster, dir).await?;
    print_line(&format!(
        "serving scenario {} at speed {} on https://{}",
        options.scenario, options.speed, served.api
    ))?;
    print_line(&format!(
        "  {}",
        crate::cmd!("kubectl --kubeconfig {} get nodes,pods,pdb -A", served.kubeconfig.display())
    ))?;

    print_line(&format!(
        "  {}",
        crate::cmd!(
            "pitstop --kubeconfig {} --config {}",
            served.kubeconfig.display(),
            served.config.display()
        )
    ))?;
    print_line("press Ctrl-C to stop")?;

    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
    served.shutdown().await;
    Ok(Exit::Done)
}

/// Acts as the provisioner: replaces the machine of a failed node in the cluster that `pitstop sim` or
/// `pitstop demo` serves from `dir`.
pub async fn replace_node(dir: &Path, node: &str) -> Result<Exit, Failure> {
    let unreachable = |error: &dyn Error| {
        let failure =
            local_failure(&format!("could not connect to a simulated cluster in {}", dir.display()), error);
        failure.with_hint("start one with pitstop sim --dir, or specify the directory of a running demo")
    };
    let kubeconfig = Kubeconfig::read_from(dir.join("kubeconfig")).map_err(|error| unreachable(&error))?;
    let options = KubeConfigOptions::default();
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .map_err(|error| unreachable(&error))?;
    config.proxy_url = None; // it is on this machine

    let client = kube::Client::try_from(config).map_err(|error| unreachable(&error))?;
    let body = serde_json::json!({ "node": node }).to_string().into_bytes();
    let request = http::Request::post("/sim/replace").body(body).map_err(|error| unreachable(&error))?;
    match client.request::<serde_json::Value>(request).await {
        Ok(_) => {
            print_line(&format!("starting a replacement machine for {node}; it will join automatically"))
                .map(|()| Exit::Done)
        }
        Err(kube::Error::Api(refusal)) => Err(Failure::new(FailureKind::Refused, refusal.message.clone())),
        Err(error) => Err(unreachable(&error)),
    }
}

/// Creates `dir` and locks it exclusively until the returned file is dropped.
pub(super) fn lock_dir(dir: &Path) -> Result<File, Failure> {
    std::fs::create_dir_all(dir)
        .and_then(|()| File::create(dir.join(".lock")))
        .and_then(|file| file.try_lock().map(|()| file).map_err(std::io::Error::other))
        .map_err(|error| local_failure(&format!("could not use {}", dir.display()), &error))
}

#[cfg(test)]
mod tests {
    #[test]
    fn invalid_scenario_error_names_line_and_cause() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.toml").display().to_string();
        for (text, cause) in [
            ("```\n[size]\n```\n", "line 1: ``` is a Markdown code fence"),
            ("[size]\nworkers\u{a0}= 1\n", "line 2: non-breaking space"),
            ("", "the file is empty"),
        ] {
            std::fs::write(&file, text).unwrap();
            let message = super::load_scenario(&file).expect_err("no scenario").message;
            assert!(message.contains(cause) && message.matches("scenario").count() == 1, "{message}");
        }
    }
}
