//! Benchmarks draining a node against kubectl. Reports the wall time, requests and rejected evictions of each
//! case.
//!
//! ```text
//! cargo bench --bench drain                  # release build
//! cargo bench --profile dev --bench drain    # skip the release build
//! cargo bench --bench drain -- 100 1.2s      # only cases whose name contains an argument
//! ```
//!
//! Each case and client gets its own simulated cluster, so both clients start from the same state. Request
//! counts are read from the cluster's `/sim/requests` endpoint afterwards.

use pitstop::backend::kube::KubeOptions;
use serde::Deserialize;
use std::io::{BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tokio::time::Instant;

const PITSTOP: &str = env!("CARGO_BIN_EXE_pitstop");
const NODE: &str = "worker-1";

/// A benchmark case.
struct Case {
    name: String,
    scenario: String,
    /// The theoretical minimum duration, in seconds.
    ideal_secs: f64,
}

/// Returns a scenario in which all pods start on one worker. The other worker takes their replacements.
fn scenario_toml(pods: u32, stop: &str, workloads: &str) -> String {
    format!(
        "[size]\ncontrol_planes = 1\nworkers = 2\n[timings]\npod_stop = \"{stop}\"\ndisruption_lag = \"50ms\"\n\
         [[node]]\nname = \"worker-1\"\npods = {room}\n[[node]]\nname = \"worker-2\"\npods = {room}\ncordoned = true\n\
         [[event]]\nat = \"1ms\"\naction = {{ do = \"uncordon\", node = \"worker-2\" }}\n{workloads}",
        room = pods + 20
    )
}

fn case_without_pdb(pods: u32) -> Case {
    let workloads: String = (0..pods.div_ceil(10))
        .map(|number| {
            format!(
                "[[workload]]\nkind = \"Deployment\"\nnamespace = \"load\"\nname = \"app-{number:02}\"\nreplicas = 10\n"
            )
        })
        .collect();
    let name = format!("{pods} pods, stop in 5s");
    Case { name, scenario: scenario_toml(pods, "5s", &workloads), ideal_secs: 5.0 }
}

/// Returns a case with ten pods under a PDB that allows one disruption. The next disruption is allowed
/// `recovery_ms` after an eviction, once the replacement is Ready and the disruption controller has seen it.
fn case_with_pdb(recovery_ms: u32) -> Case {
    let start = (recovery_ms - 50) / 2;
    let ready = (recovery_ms - 50).div_ceil(2);
    let workload = format!(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\nreplicas = 10\n\
         start = \"{start}ms\"\nready = \"{ready}ms\"\nbudget = {{ max_unavailable = 1 }}\n"
    );
    let seconds = f64::from(recovery_ms) / 1000.0;
    let name = format!("10 pods, one at a time, PDB recovers after {seconds}s");
    Case { name, scenario: scenario_toml(10, "1s", &workload), ideal_secs: 9.0 * seconds + 1.0 }
}

/// Returns a case with one application whose pods can run only on the drained node.
fn pinned_case() -> Case {
    let workload = format!(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"ml\"\nname = \"inference\"\nreplicas = 80\n\
         node_selector = {{ \"kubernetes.io/hostname\" = \"{NODE}\" }}\n"
    );
    let name = "80 pods pinned to the node, stop in 3s".to_owned();
    Case { name, scenario: scenario_toml(80, "3s", &workload), ideal_secs: 3.0 }
}

fn selected_cases() -> Vec<Case> {
    let filters: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let all = [10, 30, 100, 250]
        .into_iter()
        .map(case_without_pdb)
        .chain([pinned_case()])
        .chain([1200, 3000, 5200].into_iter().map(case_with_pdb));
    all.filter(|case| filters.is_empty() || filters.iter().any(|arg| case.name.contains(arg.as_str())))
        .collect()
}

/// A simulated cluster in a child process, which is killed on drop.
struct ServedCluster {
    process: Child,
    kubeconfig: PathBuf,
    config: PathBuf,
    dir: tempfile::TempDir,
}

impl ServedCluster {
    fn start(case: &Case) -> std::io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let scenario = dir.path().join("scenario.toml");
        std::fs::write(&scenario, &case.scenario)?;

        let home = dir.path().join("sim");
        let mut process = Command::new(PITSTOP)
            .args(["sim", "--dir"])
            .arg(&home)
            .arg("--scenario")
            .arg(&scenario)
            .env("XDG_STATE_HOME", dir.path().join("sim-state"))
            .stdout(Stdio::piped())
            .spawn()?;

        let out = process.stdout.take().ok_or_else(|| std::io::Error::other("no output"))?;
        let mut lines = BufReader::new(out).lines();
        let is_up = lines.by_ref().map_while(Result::ok).any(|line| line.contains("Ctrl-C"));
        if !is_up {
            let _ = process.wait();
            return Err(std::io::Error::other("the simulated cluster failed to start"));
        }
        Ok(Self { process, kubeconfig: home.join("kubeconfig"), config: home.join("config.toml"), dir })
    }

    fn pitstop_command(&self) -> Command {
        let mut command = Command::new(PITSTOP);
        command.arg("--config").arg(&self.config).args(["run", "drain", NODE, "--yes"]);
        command
    }

    fn kubectl_command() -> Command {
        let mut command = Command::new("kubectl");
        command.arg("drain").arg(NODE).arg("--ignore-daemonsets");
        command
    }

    /// Runs a command against this cluster and returns its duration in seconds and whether it succeeded.
    fn time_command(&self, mut command: Command) -> std::io::Result<(f64, bool)> {
        let start = Instant::now();
        let output = command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .env("XDG_STATE_HOME", self.dir.path().join("state"))
            .env("HOME", self.dir.path())
            .stdin(Stdio::null())
            .output()?;

        let seconds = start.elapsed().as_secs_f64();
        if !output.status.success() {
            let _ = std::io::stderr().write_all(&output.stdout);
            let _ = std::io::stderr().write_all(&output.stderr);
        }
        Ok((seconds, output.status.success()))
    }
}

impl Drop for ServedCluster {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// An entry of `/sim/requests`.
#[derive(Deserialize)]
struct RequestCount {
    verb: String,
    resource: String,
    code: u16,
    count: u64,
}

async fn fetch_request_counts(kubeconfig: &Path) -> Result<Vec<RequestCount>, Box<dyn std::error::Error>> {
    // Connecting installs the process-wide TLS provider.
    let options = KubeOptions { kubeconfig: Some(kubeconfig.to_owned()), ..KubeOptions::default() };
    drop(pitstop::backend::kube::Cluster::connect(&options).await);
    let file = kube::config::Kubeconfig::read_from(kubeconfig)?;
    let mut config =
        kube::Config::from_custom_kubeconfig(file, &kube::config::KubeConfigOptions::default()).await?;
    config.proxy_url = None;
    let client = kube::Client::try_from(config)?;
    let request = http::Request::get("/sim/requests").body(Vec::new())?;
    Ok(client.request(request).await?)
}

/// The measurements of one command.
struct Measurement {
    seconds: f64,
    succeeded: bool,
    requests: u64,
    refused: u64,
    counts: Vec<RequestCount>,
}

async fn measure(
    case: &Case,
    command: fn(&ServedCluster) -> Command,
) -> Result<Measurement, Box<dyn std::error::Error>> {
    let served = ServedCluster::start(case)?;
    // The scenario uncordons the second worker shortly after startup.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;

    let (seconds, succeeded) = served.time_command(command(&served))?;
    let counts = fetch_request_counts(&served.kubeconfig).await?;
    let refused = counts.iter().filter(|line| line.resource == "pods/eviction" && line.code == 429);
    Ok(Measurement {
        seconds,
        succeeded,
        requests: counts.iter().map(|line| line.count).sum(),
        refused: refused.map(|line| line.count).sum(),
        counts,
    })
}

fn print_line(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

fn print_row(case: &Case, client: &str, measurement: &Measurement) {
    let suffix = if measurement.succeeded { "" } else { "  FAILED" };
    print_line(&format!(
        "{:<46} {client:<8} {:>7.2} {:>7.2} {:>8} {:>8}{suffix}",
        case.name, measurement.seconds, case.ideal_secs, measurement.requests, measurement.refused
    ));
    if std::env::var_os("BENCH_REQUESTS").is_some() {
        for line in &measurement.counts {
            print_line(&format!("    {:>5} {} {} {}", line.count, line.verb, line.resource, line.code));
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let has_kubectl = Command::new("kubectl").args(["version", "--client"]).output().is_ok();
    if !has_kubectl {
        print_line("kubectl is not installed; measuring only pitstop");
    }

    print_line(&format!(
        "{:<46} {:<8} {:>7} {:>7} {:>8} {:>8}",
        "case", "client", "wall s", "ideal", "requests", "refused"
    ));

    for case in selected_cases() {
        if has_kubectl {
            print_row(&case, "kubectl", &measure(&case, |_| ServedCluster::kubectl_command()).await?);
        }
        let ours = measure(&case, ServedCluster::pitstop_command).await?;
        print_row(&case, "pitstop", &ours);
        let evicted: u64 =
            ours.counts.iter().filter(|line| line.resource == "pods/eviction").map(|line| line.count).sum();
        // The other requests include two pod lists: one for the prediction and one after the cordon.
        if ours.requests > evicted + 16 {
            print_line(&format!("    more requests than one for each of {evicted} evictions and 16"));
        }
    }
    Ok(())
}
