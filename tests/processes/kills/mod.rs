//! Crash recovery tests for a control-plane reboot. The process is killed with SIGKILL at the end and in the
//! middle of every step and resumed each time. The result in the cluster, which another process serves, must
//! be that of an uninterrupted run.

mod loopback;
mod replace;

use kube::config::{KubeConfigOptions, Kubeconfig};
use pitstop_testkit::served::ServedCluster;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;

const STEP_COUNT: usize = 18;

/// A served cluster on which a run is killed repeatedly.
struct TestEnv {
    served: ServedCluster,
}

/// The default cluster with a long boot time, so that the run has to wait for the node however loaded the
/// test machine is.
const SLOW_BOOT_SCENARIO: &str =
    concat!(include_str!("../../../assets/scenarios/default.toml"), "\n[timings]\nboot = \"10m\"\n");

impl TestEnv {
    fn start() -> Self {
        Self::with_scenario("default")
    }

    fn with_scenario(scenario: &str) -> Self {
        let served = ServedCluster::start(scenario);
        // The simulated cluster is sped up, so a host goes down within 2 seconds of a reboot request.
        let config = served.sim_dir().join("config.toml");
        let text = std::fs::read_to_string(&config).expect("its configuration");
        let text = text.replace("settle = ", "gone = \"3s\"\nsettle = ");
        std::fs::write(&config, text).expect("its configuration");
        Self { served }
    }

    /// Runs pitstop until it exits or the `PITSTOP_DIE_AT` hook kills it. Returns whether it was killed.
    fn run(&self, args: &[&str], die_at: Option<&str>) -> bool {
        let mut command = self.served.command();
        command.args(args);
        if let Some(text) = die_at {
            command.env("PITSTOP_DIE_AT", text);
        }

        let output = command.output().expect("pitstop runs");
        let killed = is_killed(output.status);
        assert!(
            killed || output.status.success(),
            "{args:?} dying at {die_at:?}: {:?}\n{}\n{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        killed
    }

    /// Runs pitstop and kills it as soon as it reports progress in `step`.
    fn run_until_progress(&self, args: &[&str], step: usize) -> bool {
        let mut child = self
            .served
            .command()
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("it runs");

        let lines = BufReader::new(child.stdout.take().expect("its output")).lines();
        let mut output = Vec::new();
        for line in lines {
            let Ok(line) = line else { break };
            output.push(line.clone());
            let Ok(event) = serde_json::from_str::<Value>(&line) else { continue };
            if event["event"] == "progressed" && event["step"] == step {
                child.kill().expect("killed");
                break;
            }
        }

        let status = child.wait().expect("its end");
        assert!(is_killed(status), "{status:?} before any progress in step {step}: {}", output.join("\n"));
        true
    }

    fn journal_path(&self) -> PathBuf {
        let runs = self.served.home().join("state/pitstop/runs");
        let mut files: Vec<PathBuf> =
            std::fs::read_dir(runs).expect("journals").map(|entry| entry.expect("one").path()).collect();
        assert_eq!(files.len(), 1, "one run, one journal: {files:?}");
        files.remove(0)
    }

    async fn get(&self, path: &str) -> Value {
        let text = std::fs::read_to_string(self.served.home().join("sim/kubeconfig")).expect("a kubeconfig");
        let config = Kubeconfig::from_yaml(&text).expect("a kubeconfig");
        let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default())
            .await
            .expect("usable");
        let client = kube::Client::try_from(config).expect("a client");
        let request = http::Request::get(path).body(Vec::new()).expect("a request");
        client.request(request).await.expect("an answer")
    }

    async fn boot_id(&self, node: &str) -> String {
        let node = self.get(&format!("/api/v1/nodes/{node}")).await;
        node["status"]["nodeInfo"]["bootID"].as_str().expect("a boot id").to_owned()
    }
}

fn is_killed(status: std::process::ExitStatus) -> bool {
    std::os::unix::process::ExitStatusExt::signal(&status) == Some(9)
}

#[derive(Debug, Clone)]
enum KillPoint {
    /// Kill the process once this text has been written to the journal.
    JournalText(String),
    /// Kill the process from outside when it reports progress in this step.
    StepProgress(usize),
}

/// Reboots `node`, killing the process at each kill point and resuming in a new one. The last process
/// completes the run.
async fn reboot_with_kills(env: TestEnv, node: &str, kill_points: &[KillPoint]) {
    let boot_id = env.boot_id(node).await;
    let mut kills = Vec::new();
    for (count, kill_point) in kill_points.iter().chain([&KillPoint::JournalText(String::new())]).enumerate()
    {
        let run = resume_id(&env, count);
        let args: Vec<&str> = match &run {
            None => vec!["run", "reboot", node, "--yes", "-o", "json"],
            Some(id) => vec!["runs", "resume", id, "--yes", "-o", "json"],
        };
        let is_killed = match kill_point {
            KillPoint::JournalText(text) if text.is_empty() => env.run(&args, None),
            KillPoint::JournalText(text) => env.run(&args, Some(text)),
            KillPoint::StepProgress(step) => env.run_until_progress(&args, *step),
        };
        kills.push((kill_point.clone(), is_killed));

        let finished = !is_killed;
        assert!(!finished || count == kill_points.len(), "it ended before it was killed: {kills:?}");
    }
    assert_cluster_state(&env, node, &boot_id).await;
    assert_report_complete(&env, kill_points.len());
}

fn resume_id(env: &TestEnv, count: usize) -> Option<String> {
    (count > 0).then(|| env.journal_path().file_stem().expect("a name").to_string_lossy().into_owned())
}

/// Asserts that the node rebooted once, no pod was evicted twice, the lock is free and the node is restored.
async fn assert_cluster_state(env: &TestEnv, node: &str, boot_id: &str) {
    assert_ne!(env.boot_id(node).await, boot_id, "it has rebooted");
    let events = env.get("/api/v1/events").await;
    let reboots: u64 = events["items"]
        .as_array()
        .expect("events")
        .iter()
        .filter(|event| event["reason"] == "Rebooted" && event["involvedObject"]["name"] == *node)
        .map(|event| event["count"].as_u64().unwrap_or(1))
        .sum();
    assert_eq!(reboots, 1, "{events}");

    let history = env.get("/sim/history").await;
    let history = history.as_array().expect("a history");
    let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
    for entry in
        history.iter().filter(|entry| entry["path"].as_str().is_some_and(|path| path.ends_with("/eviction")))
    {
        let uid = entry["body"]["deleteOptions"]["preconditions"]["uid"].as_str().expect("pinned to its uid");
        if entry["code"] == 201 {
            *evicted.entry(uid.to_owned()).or_default() += 1;
        }
    }
    assert!(!evicted.is_empty() && evicted.values().all(|times| *times == 1), "{evicted:?}");

    let cordons = history.iter().filter(|entry| {
        entry["path"] == format!("/api/v1/nodes/{node}")
            && entry["code"] == 200
            && entry["body"]["spec"]["unschedulable"] == true
    });
    assert_eq!(cordons.count(), 1, "cordoned once");

    let lease = env.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/pitstop").await;
    assert!(lease["spec"]["holderIdentity"].is_null(), "{lease}");
    let node_object = env.get(&format!("/api/v1/nodes/{node}")).await;
    assert!(node_object["spec"]["unschedulable"].as_bool() != Some(true), "{}", node_object["spec"]);
    let annotations = node_object["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    assert!(!annotations.keys().any(|key| key.starts_with("pitstop.dev/")), "{annotations:?}");
}

/// Asserts that the journal and the report cover every process, step and change.
fn assert_report_complete(env: &TestEnv, kills: usize) {
    let text = std::fs::read_to_string(env.journal_path()).expect("the journal");
    let headers = text.lines().filter(|line| line.starts_with("{\"line\":\"header\"")).count();
    assert_eq!(headers, kills + 1, "every process wrote its header");

    let output = env.served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["state"], "done", "{report}");
    assert_eq!(report["sessions"].as_array().expect("processes").len(), kills + 1);

    let steps = report["steps"].as_array().expect("steps");
    assert!(steps.len() == STEP_COUNT && steps.iter().all(|step| !step["outcome"].is_null()), "{steps:?}");

    let changes = report["changes"].as_array().expect("changes");
    let is_done = |name: &str| {
        let is_match = |change: &&Value| change["change"].as_str().is_some_and(|text| text.starts_with(name));
        changes.iter().filter(is_match).any(|change| change["done"] != false)
    };
    for name in ["take the maintenance lock", "cordon ", "evict ", "reboot ", "uncordon ", "give the"] {
        assert!(is_done(name), "{name}: {changes:?}");
    }

    let predictions = report["predictions"].as_array().expect("predictions");
    assert!(predictions.iter().any(|entry| entry["asked"] != 0), "{predictions:?}");
    assert!(report["decisions"].as_array().is_some_and(|list| !list.is_empty()));
    assert!(report["compared"].as_array().is_some_and(|list| !list.is_empty()));
    assert_eq!(report["left"], serde_json::json!([]));
}

fn at_step_end(step: usize) -> KillPoint {
    KillPoint::JournalText(format!("\"event\":\"step_ended\",\"step\":{step},"))
}

fn at_step_start(step: usize) -> KillPoint {
    KillPoint::JournalText(format!("\"event\":\"step_started\",\"step\":{step},"))
}

#[tokio::test(flavor = "multi_thread")]
async fn resumes_after_kill_at_end_of_every_step() {
    let kill_points: Vec<KillPoint> = (0..STEP_COUNT).map(at_step_end).collect();
    reboot_with_kills(TestEnv::start(), "cp-1", &kill_points).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resumes_after_kill_at_start_of_every_step() {
    let kill_points: Vec<KillPoint> = (0..STEP_COUNT).map(at_step_start).collect();
    reboot_with_kills(TestEnv::start(), "cp-2", &kill_points).await;
}

/// Kills the process immediately before and after each mutating request.
#[tokio::test(flavor = "multi_thread")]
async fn resumes_after_kill_around_every_change() {
    let node = "cp-3";
    let changes = [
        "take the maintenance lock".to_owned(),
        "store an etcd snapshot".to_owned(),
        format!("archive /etc/kubernetes on {node}"),
        format!("cordon {node}"),
        "evict ".to_owned(),
        format!("reboot {node}"),
        format!("uncordon {node}"),
        "give the maintenance lock back".to_owned(),
    ];

    let lines = |change: &String| {
        let at_line =
            |line: &str| KillPoint::JournalText(format!("\"line\":\"{line}\"&\"change\":\"{change}"));
        // A request that was journaled but not sent is repeated on resume, so every intent gets a result.
        [at_line("intent"), at_line("result")]
    };

    let mut kill_points: Vec<KillPoint> = changes.iter().flat_map(lines).collect();
    // The reboot is recorded as requested, but its intent is not journaled yet.
    let recorded = KillPoint::JournalText("\"line\":\"memory\"&\"reboot_requested\":1".to_owned());
    kill_points.insert(10, recorded);
    reboot_with_kills(TestEnv::start(), node, &kill_points).await;
}

/// Kills the process from outside while a step is waiting. There is no wait for a host that goes down
/// immediately.
#[tokio::test(flavor = "multi_thread")]
async fn resumes_after_kill_during_wait() {
    let kill_points: Vec<KillPoint> = [0, 2, 7, 9, 12, 13].map(KillPoint::StepProgress).to_vec();
    let dir = tempfile::tempdir().expect("a directory");
    let slow = dir.path().join("slow.toml");
    std::fs::write(&slow, SLOW_BOOT_SCENARIO).expect("a scenario");
    reboot_with_kills(TestEnv::with_scenario(slow.to_str().expect("a path")), "cp-1", &kill_points).await;
}

/// Returns the JSON output of `runs list` for the only run.
fn list_run(env: &TestEnv) -> Value {
    let output = env.served.command().args(["runs", "list", "-o", "json"]).output().expect("a list");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("one run")
}

/// Another process undoes a killed run. The report covers both processes, and the exit codes match the
/// documentation.
#[tokio::test(flavor = "multi_thread")]
async fn killed_run_can_be_aborted_and_reported() {
    let env = TestEnv::start();
    let args = ["run", "reboot", "worker-1", "--yes", "-o", "json"];
    let KillPoint::JournalText(text) = at_step_start(9) else { return };
    assert!(env.run(&args, Some(&text)), "it was killed");
    let listed = list_run(&env);
    let leftovers = listed["leftovers"].as_array().expect("what it left");
    let states: Vec<&Value> =
        leftovers.iter().map(|entry| &entry["now"]).filter(|states| !states.is_null()).collect();
    assert_eq!(states, ["still_so", "still_so"], "the cordon and the lock: {leftovers:?}");

    let id = resume_id(&env, 1).expect("a run");
    let run = |args: &[&str]| env.served.command().args(args).output().expect("pitstop runs").status.code();
    assert_eq!(run(&["runs", "abort", &id]), Some(1), "cannot prompt, and --yes is missing");
    assert_eq!(run(&["runs", "abort", &id, "--yes", "-o", "json"]), Some(0));
    assert_eq!(run(&["runs", "abort", &id, "--yes"]), Some(2), "denied because the run has ended");
    assert_eq!(run(&["runs", "resume", &id, "--yes"]), Some(2), "denied because the run has ended");
    assert_eq!(run(&["runs", "resume", "no-such-run", "--yes"]), Some(1));
    assert!(list_run(&env)["leftovers"].is_null(), "it is settled");

    let output = env.served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["state"], "aborted", "{report}");
    assert_eq!(report["sessions"].as_array().map(Vec::len), Some(2));

    let undone: Vec<&Value> = report["steps"].as_array().expect("steps")[STEP_COUNT..].iter().collect();
    assert_eq!(undone.len(), 2, "uncordon and unlock: {undone:?}");
    assert!(undone.iter().all(|step| step["outcome"]["done"].is_string()), "{undone:?}");

    let compared = report["compared"].as_array().expect("what differs");
    let is_same =
        |name: &str| compared.iter().any(|entry| entry["what"] == name && entry["found"] == entry["left"]);
    for name in ["worker-1 scheduling", "worker-1 boot", "maintenance lock"] {
        assert!(is_same(name), "{name}: {compared:?}");
    }

    let leftovers = report["left"].as_array().expect("what stays");
    assert!(
        leftovers.iter().all(|entry| entry.as_str().is_some_and(|text| text.contains("evicted from"))),
        "{leftovers:?}"
    );

    let markdown = env.served.command().args(["runs", "report"]).output().expect("a report").stdout;
    let markdown = String::from_utf8(markdown).expect("text");
    assert!(markdown.contains("is being aborted by ann@"), "{markdown}");
}
