//! Tests the non-interactive commands of the real binary against a simulated cluster that a second process
//! serves on loopback.

use k8s_openapi::api::core::v1::Node;
use kube::config::{KubeConfigOptions, Kubeconfig};
use pitstop_testkit::served::{ServedCluster, pitstop};
use serde_json::Value;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

/// Runs the binary against a served cluster.
fn run(served: &ServedCluster, args: &[&str]) -> Output {
    served.command().args(args).output().expect("pitstop runs")
}

fn exit_code(output: &Output) -> i32 {
    output.status.code().unwrap_or_else(|| panic!("{output:?}"))
}

fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn json_lines(output: &Output) -> Vec<Value> {
    lossy_text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

async fn kube_client(served: &ServedCluster) -> kube::Client {
    let kubeconfig = Kubeconfig::read_from(served.sim_dir().join("kubeconfig")).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    kube::Client::try_from(config.expect("a configuration")).expect("a client")
}

fn serve_scenario(scenario: &str) -> ServedCluster {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("scenario.toml");
    std::fs::write(&file, scenario).expect("a file");
    ServedCluster::start(file.to_str().expect("a path"))
}

/// Starts a reboot whose drain takes about half a minute, and returns once the node is cordoned.
fn start_slow_reboot(flags: &[&str]) -> (ServedCluster, Child, Lines<BufReader<ChildStdout>>) {
    start_slow_reboot_with(ServedCluster::command, flags)
}

fn start_slow_reboot_with(
    launch: fn(&ServedCluster) -> Command,
    flags: &[&str],
) -> (ServedCluster, Child, Lines<BufReader<ChildStdout>>) {
    let served = serve_scenario(
        "[size]\ncontrol_planes = 3\nworkers = 2\n\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"lab\"\n\
         name = \"held\"\nreplicas = 4\ngrace = 1500\nstop = \"1500s\"\n",
    );
    let mut command = launch(&served);
    command
        .args(["run", "reboot", "worker-1", "--yes"])
        .args(flags)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut child = command.spawn().expect("pitstop runs");
    let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    let cordoned =
        lines.by_ref().any(|line| line.expect("a line").contains("worker-1 is cordoned and protected"));
    assert!(cordoned, "the run did not reach the cordon step");
    (served, child, lines)
}

#[test]
fn defrag_needs_no_node_argument() {
    let served = ServedCluster::start("default");
    let output = run(&served, &["defrag", "--yes"]);
    assert_eq!(exit_code(&output), 0, "{}", lossy_text(&output.stderr));
    let stdout = lossy_text(&output.stdout);
    assert_eq!(stdout.matches("20.0 MiB before, 13.0 MiB now").count(), 3, "{stdout}");
}

#[test]
fn reboot_prints_one_json_event_per_line() {
    let served = ServedCluster::start("default");
    let output = run(&served, &["run", "reboot", "cp-2", "--yes", "-o", "json"]);
    assert_eq!(exit_code(&output), 0, "{}", lossy_text(&output.stderr));
    let events = json_lines(&output);
    assert_eq!(events.first().expect("events")["event"], "planned");
    let last = events.last().expect("events");
    assert_eq!((&last["event"], &last["state"]), (&"finished".into(), &"done".into()));
    assert!(events.iter().all(|event| event["run"].is_string() && event["at"].is_i64()));
    let runs = json_lines(&run(&served, &["runs", "list", "-o", "json"]));
    assert_eq!((&runs[0]["state"], &runs[0]["kind"]), (&"done".into(), &"reboot".into()));
    assert_eq!(exit_code(&run(&served, &["check"])), 0);
    let shown = run(&served, &["runs", "show"]);
    assert!(lossy_text(&shown.stdout).contains("verified snapshot"), "{}", lossy_text(&shown.stdout));
}

#[test]
fn denied_run_and_failed_check_exit_2() {
    let served = ServedCluster::start("one-member-down");
    let output = run(&served, &["run", "reboot", "cp-1", "--yes"]);
    assert_eq!(exit_code(&output), 2);
    let stderr = lossy_text(&output.stderr);
    assert!(stderr.contains("without cp-1, 1 would remain, below the quorum of 2"), "{stderr}");
    let check = run(&served, &["check"]);
    assert_eq!(exit_code(&check), 2);
    assert!(lossy_text(&check.stdout).contains("cp-3"), "{}", lossy_text(&check.stdout));
    let plan = run(&served, &["plan", "reboot", "cp-1", "-o", "json"]);
    assert_eq!(exit_code(&plan), 2);
    assert!(json_lines(&plan)[0]["denied"]["message"].is_string());
}

#[tokio::test]
async fn sim_replace_requires_old_node_to_be_deleted() {
    let served = ServedCluster::start("default");
    let dir = served.sim_dir().display().to_string();
    let replace = || pitstop(served.home()).args(["sim", "--dir", &dir, "--replace", "worker-3"]).output();
    let refused = replace().expect("pitstop runs");
    assert_eq!((exit_code(&refused), refused.stdout.len()), (1, 0));
    assert!(lossy_text(&refused.stderr).contains("the Node worker-3 of the old machine still exists"));

    let nodes: kube::Api<Node> = kube::Api::all(kube_client(&served).await);
    let old = nodes.get("worker-3").await.expect("the node").metadata.uid;
    nodes.delete("worker-3", &kube::api::DeleteParams::default()).await.expect("deleted");

    let accepted = replace().expect("pitstop runs");
    assert_eq!(exit_code(&accepted), 0, "{}", lossy_text(&accepted.stderr));
    assert_eq!(
        lossy_text(&accepted.stdout),
        "starting a replacement machine for worker-3; it will join automatically\n"
    );

    let joined = tokio::time::timeout(Duration::from_mins(2), async {
        loop {
            if let Some(node) = nodes.get_opt("worker-3").await.expect("an answer") {
                return node.metadata.uid;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    assert_ne!(joined.await.expect("a new node"), old);
}

#[test]
fn run_requires_confirmation() {
    let served = ServedCluster::start("minimal");
    let output = run(&served, &["run", "cordon", "worker-1"]);
    assert_eq!(exit_code(&output), 1);
    assert!(lossy_text(&output.stderr).contains("use --yes"), "{}", lossy_text(&output.stderr));
    assert!(json_lines(&run(&served, &["runs", "list", "-o", "json"])).is_empty());
    assert_eq!(exit_code(&run(&served, &["run", "cordon", "worker-1", "--yes"])), 0);
    assert_eq!(exit_code(&run(&served, &["run", "uncordon", "worker-1", "--yes"])), 0);
    assert_eq!(exit_code(&run(&served, &["run", "drain", "worker-1", "--dry-run"])), 0);
}

#[test]
fn interrupted_run_reports_leftovers() {
    for signal in ["-INT", "-HUP"] {
        assert_graceful_shutdown(signal);
    }
}

#[test]
fn run_under_nohup_survives_sighup() {
    let under_nohup = |served: &ServedCluster| {
        let plain = served.command();
        let mut command = Command::new("/usr/bin/nohup");
        command.arg(plain.get_program()).args(plain.get_args()).stdin(Stdio::null()).env_clear();
        command.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
    };
    let (_served, mut child, lines) = start_slow_reboot_with(under_nohup, &["--grace-period", "100"]);
    assert!(Command::new("kill").args(["-HUP", &child.id().to_string()]).status().expect("kill").success());
    let rest: Vec<String> = lines.map(|line| line.expect("a line")).collect();
    assert_eq!(child.wait().expect("an end").code(), Some(0), "{rest:#?}");
}

fn assert_graceful_shutdown(signal: &str) {
    let (_served, mut child, lines) = start_slow_reboot(&[]);
    let killed = Command::new("kill").args([signal, &child.id().to_string()]).status().expect("kill");
    assert!(killed.success());
    let rest: Vec<String> = lines.map(|line| line.expect("a line")).collect();
    assert_eq!(child.wait().expect("an end").code(), Some(130));
    assert!(
        rest.iter().any(|line| line.contains("remaining: worker-1 is cordoned by this run")),
        "{rest:#?}"
    );
}

#[test]
fn closed_stdout_stops_run_and_reports_leftovers() {
    let (served, child, lines) = start_slow_reboot(&["--verbose"]);
    drop(lines);
    let output = child.wait_with_output().expect("an end");
    let stderr = lossy_text(&output.stderr);
    assert_eq!(exit_code(&output), 1, "{stderr}");
    assert!(stderr.contains("not reverted: worker-1 is cordoned by this run"), "{stderr}");
    assert!(stderr.contains("could not write to stdout"), "{stderr}");
    let runs = json_lines(&run(&served, &["runs", "list", "-o", "json"]));
    assert_eq!(runs[0]["state"], "interrupted");
}

#[test]
fn yes_flag_stops_at_blocked_drain() {
    let served = serve_scenario(
        "[size]\ncontrol_planes = 3\nworkers = 2\n\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"lab\"\n\
         name = \"held\"\nreplicas = 4\nbudget = { max_unavailable = 0 }\n",
    );
    let output = run(&served, &["run", "reboot", "worker-1", "--yes"]);
    let stderr = lossy_text(&output.stderr);
    assert_eq!(exit_code(&output), 2, "{} {stderr}", lossy_text(&output.stdout));
    assert!(stderr.contains("lab/held"), "{stderr}");
    assert!(stderr.contains("--accept drain-blocked"), "{stderr}");
    assert!(!lossy_text(&output.stdout).contains("Drain  "), "{}", lossy_text(&output.stdout));
}

#[test]
fn errors_print_message_and_exit_1() {
    let home = tempfile::tempdir().expect("a directory");
    let assert_fails = |args: &[&str], expected: &str| {
        let output = pitstop(home.path()).args(args).output().expect("pitstop runs");
        assert_eq!(exit_code(&output), 1, "{args:?}");
        let stderr = lossy_text(&output.stderr);
        assert!(stderr.starts_with("error: ") && stderr.contains(expected), "{args:?}: {stderr}");
        assert!(!stderr.contains("panicked") && output.stdout.is_empty(), "{stderr}");
    };

    let config = home.path().join("wrong.toml");
    std::fs::write(&config, "protectd = []\n").expect("a file");
    assert_fails(&["--kubeconfig", "/nowhere/kubeconfig", "check"], "/nowhere/kubeconfig");
    assert_fails(&["check"], "kubeconfig");
    assert_fails(
        &["--config", config.to_str().expect("a path"), "check"],
        "wrong.toml:1: unknown key protectd; did you mean protected?",
    );
    assert_fails(&["--log-level", "loud", "info"], "--log-level");
    assert_fails(&["runs", "show"], "no runs found in");
    assert_fails(&["sim", "--dir", "/proc/nowhere"], "/proc/nowhere");
    assert_fails(&["sim", "--dir", "d", "--scenario", "no-such"], "no-such");
    assert_fails(
        &["sim", "--dir", "d", "--replace", "cp-2"],
        "could not connect to a simulated cluster in d",
    );
    assert_fails(&[], "interactive terminal");
}

#[test]
fn distinguishes_unreachable_server_from_rejected_token() {
    let served = ServedCluster::start("minimal");
    let original = std::fs::read_to_string(served.home().join("sim/kubeconfig")).expect("a kubeconfig");
    let assert_fails = |kubeconfig: String, expected: &str| {
        let path = served.home().join("other");
        std::fs::write(&path, kubeconfig).expect("a file");
        let output = pitstop(served.home()).arg("--kubeconfig").arg(&path).arg("check").output();
        let output = output.expect("pitstop runs");
        assert_eq!(exit_code(&output), 1);
        assert!(lossy_text(&output.stderr).contains(expected), "{}", lossy_text(&output.stderr));
    };

    let value = |key: &str| {
        let line = original.lines().find_map(|line| line.trim().strip_prefix(key)).expect("a value");
        line.trim().to_owned()
    };
    let endpoint = value("server:");

    let authority = value("certificate-authority-data:");
    let kubeconfig_for = |server: &str| {
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             clusters: [{{name: c, cluster: {{server: {server}, certificate-authority-data: {authority}}}}}]\n\
             users: [{{name: ann, user: {{token: wrong}}}}]\n\
             contexts: [{{name: c, context: {{cluster: c, user: ann}}}}]\n"
        )
    };
    assert_fails(kubeconfig_for("https://127.0.0.1:1"), "refused the connection");
    assert_fails(kubeconfig_for(endpoint.trim_matches('"')), "ann");
}

#[test]
fn informational_commands_work_without_cluster() {
    let home = tempfile::tempdir().expect("a directory");
    let assert_prints = |args: &[&str], expected: &str| {
        let output = pitstop(home.path()).args(args).output().expect("pitstop runs");
        assert_eq!(exit_code(&output), 0, "{args:?}: {}", lossy_text(&output.stderr));
        assert!(lossy_text(&output.stdout).contains(expected), "{args:?}");
    };
    assert_prints(&["completions", "bash"], "_pitstop");
    assert_prints(&["options"], "--kubeconfig");
    assert_prints(&["man"], ".TH pitstop");
    assert_prints(&["info", "--sample-config"], "maintenance_namespace");
    assert_prints(&["info"], "journals");
    assert_prints(&["runs", "list"], "no runs found in");
    assert_prints(&["--version"], env!("CARGO_PKG_VERSION"));
}

/// Starts a webhook server and returns its URL and a channel that receives each request body.
pub fn start_webhook_server() -> (String, std::sync::mpsc::Receiver<String>) {
    start_failing_webhook_server(&[])
}

/// Like [`start_webhook_server`], but rejects the first requests with `statuses`, and does not pass those on.
pub fn start_failing_webhook_server(statuses: &'static [u16]) -> (String, std::sync::mpsc::Receiver<String>) {
    use std::io::{Read, Write};

    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}/hooks/topsecret", listener.local_addr().expect("its address"));
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = stream.expect("a connection");
            let mut request = String::new();
            let mut buf = [0; 4096];
            while !request.ends_with("\"}") {
                let count = stream.read(&mut buf).expect("a request");
                request.push_str(&String::from_utf8_lossy(&buf[..count]));
            }

            let body = request.split("\r\n\r\n").nth(1).unwrap_or_default().to_owned();
            let status = statuses.get(number).copied().unwrap_or(200);
            if status == 200 && sender.send(body).is_err() {
                return;
            }

            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            stream.write_all(response.as_bytes()).expect("sent");
        }
    });
    (address, receiver)
}

#[test]
fn webhook_is_notified_without_leaking_url() {
    let served = ServedCluster::start("minimal");
    let (address, requests) = start_webhook_server();
    let output = served
        .command()
        .args(["run", "drain", "worker-1", "--yes"])
        .env("PITSTOP_WEBHOOK", &address)
        .output();
    let output = output.expect("pitstop runs");
    assert_eq!(exit_code(&output), 0, "{}", lossy_text(&output.stderr));

    let body = requests.recv_timeout(Duration::from_mins(1)).expect("a post");
    let body: Value = serde_json::from_str(&body).expect("JSON");
    let message = body["text"].as_str().expect("a text");
    assert!(message.starts_with("pitstop: pitstop-sim: drain of worker-1 "), "{message}");
    assert!(message.contains("worker-1 is drained and remains cordoned"), "{message}");
    assert_eq!(body.as_object().map(serde_json::Map::len), Some(1));

    let undelivered = served
        .command()
        .args(["run", "drain", "worker-1", "--yes"])
        .env("PITSTOP_WEBHOOK", "http://127.0.0.1:9/topsecret")
        .output()
        .expect("pitstop runs");

    assert_eq!(
        exit_code(&undelivered),
        0,
        "an unreachable webhook does not affect the run: {}",
        lossy_text(&undelivered.stderr)
    );
    assert!(lossy_text(&undelivered.stderr).contains("the webhook at 127.0.0.1 is unreachable"));

    let mut all_output = [output.stdout, output.stderr, undelivered.stdout, undelivered.stderr].concat();
    for file in std::fs::read_dir(served.home().join("state/pitstop")).expect("the state").flatten() {
        all_output.extend(std::fs::read(file.path()).unwrap_or_default());
    }
    assert!(!lossy_text(&all_output).contains("topsecret"));
    assert!(!lossy_text(&all_output).contains('\x07'), "no escapes into a pipe");
}

#[test]
fn yes_flag_is_denied_outside_maintenance_window() {
    let served = ServedCluster::start("minimal");
    let config = served.home().join("sim/config.toml");
    let mut contents = std::fs::read_to_string(&config).expect("the configuration");

    // Open the window for the hour that is farthest from now.
    let hour =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a time").as_secs() / 3600;
    let from = (hour + 11) % 24;
    let to = (hour + 12) % 24;
    contents.push_str(&format!(
        "\n[[cluster.pitstop-sim.window]]\nfrom = \"{from:02}:00\"\nto = \"{to:02}:00\"\nzone = \"UTC\"\n"
    ));
    std::fs::write(&config, contents).expect("the configuration");

    let output = run(&served, &["run", "drain", "worker-1", "--yes"]);
    assert_eq!(exit_code(&output), 2);

    let stderr = lossy_text(&output.stderr);
    assert!(stderr.contains(&format!("drain is not allowed: window closed at {to:02}:00 UTC")), "{stderr}");
    assert!(stderr.contains(&format!("it opens at {from:02}:00 UTC (in ")), "{stderr}");
    assert!(json_lines(&run(&served, &["runs", "list", "-o", "json"])).is_empty(), "no run was started");
    assert_eq!(
        exit_code(&run(&served, &["run", "cordon", "worker-1", "--yes"])),
        0,
        "a single action is not a run"
    );
}

#[test]
fn full_disk_stops_run_before_any_change() {
    let served = ServedCluster::start("default");
    let command = served.command();
    let args: Vec<String> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    // Simulate a full disk by limiting the process's files to one block.
    let script = format!(
        "trap '' XFSZ; ulimit -f 1; exec {} {} run cordon worker-1 --yes",
        env!("CARGO_BIN_EXE_pitstop"),
        args.join(" ")
    );

    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).env_clear().env("HOME", served.home()).env("USER", "ann");
    shell.env("XDG_STATE_HOME", served.home().join("full"));
    let output = shell.output().expect("a shell");
    assert_eq!(exit_code(&output), 1, "{output:?}");

    let stdout = lossy_text(&output.stdout);
    assert!(stdout.contains("FAILED") && stdout.contains("journal"), "{stdout}");
    assert!(stdout.contains("could not be written"), "{stdout}");

    let checked = run(&served, &["run", "cordon", "worker-1", "--yes", "-o", "json"]);
    let skipped = json_lines(&checked).into_iter().any(|event| event["outcome"]["skipped"].is_string());
    assert!(!skipped, "the node was cordoned without a journal: {}", lossy_text(&checked.stdout));
}

#[test]
fn json_error_is_one_object_and_state_files_are_private() {
    let home = tempfile::tempdir().expect("a directory");
    let output =
        pitstop(home.path()).args(["runs", "show", "nothing", "-o", "json"]).output().expect("it runs");
    assert_eq!(exit_code(&output), 1);

    let error: Value = serde_json::from_slice(&output.stderr).expect("JSON");
    assert_eq!(error["error"]["kind"], "not-found", "{error}");
    assert!(
        error["error"]["message"]
            .as_str()
            .is_some_and(|message| message.contains("run \"nothing\" not found")),
        "{error}"
    );

    let state = home.path().join("state/pitstop");
    for entry in std::fs::read_dir(&state).expect("a state directory") {
        let entry = entry.expect("an entry");
        let mode = std::os::unix::fs::PermissionsExt::mode(&entry.metadata().expect("of it").permissions());
        assert_eq!(mode & 0o077, 0, "{}: {mode:o}", entry.path().display());
    }
}

#[test]
fn plan_predicts_drain() {
    let served = ServedCluster::start("tight-budgets");
    let unknown = run(&served, &["plan", "drain", "nosuch"]);
    assert_eq!((exit_code(&unknown), lossy_text(&unknown.stdout).as_str()), (1, ""));
    assert!(lossy_text(&unknown.stderr).starts_with("error: node nosuch not found"), "{unknown:?}");

    let refused = run(&served, &["plan", "drain", "worker-1", "worker-2", "worker-3"]);
    assert_eq!(exit_code(&refused), 2);
    let lines = lossy_text(&refused.stdout);
    assert_eq!(lines.lines().next(), Some("result: the run would be refused"), "{lines}");
    assert!(lines.lines().any(|line| line.starts_with("  Blocked    by PDB")), "{lines}");
    let long = lines
        .lines()
        .find(|line| line.chars().count() > 80 && !line.contains("pitstop ") && !line.contains("kubectl "));
    assert_eq!(long, None);

    let options = ["--force", "--delete-emptydir-data", "--timeout", "90s", "-o", "json"];
    let nodes = ["plan", "drain", "worker-1", "worker-2", "worker-3"];
    let plan = run(&served, &[&nodes[..], &options[..]].concat());
    assert_eq!(exit_code(&plan), 2);
    let document = &json_lines(&plan)[0];
    assert_eq!(document["plan"]["drain"]["timeout_seconds"], 90);
    assert_eq!(document["forecast"]["verdict"], "blocked");
    let blocks = document["forecast"]["blocks"].as_array().expect("blocks");
    for budget in ["billing/invoice-api", "billing/ledger", "search/indexer"] {
        let block = blocks.iter().find(|block| block["budget"].as_str().is_some_and(|key| key == budget));
        let block =
            block.or_else(|| blocks.iter().find(|block| block["why"].to_string().contains("multiple PDBs")));
        let block = block.unwrap_or_else(|| panic!("{budget} in {document}"));
        assert!(block["waiting_helps"] == false && block["pod"].is_string(), "{block}");
    }
}

/// Resolves a path in the documentation's notation, such as `forecast.nodes[].pods[]`.
fn resolve_path<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(document, |value, part| match part.strip_suffix("[]") {
        Some(list) => value.get(list)?.as_array().map(|list| list.first().unwrap_or(&Value::Null)),
        None => value.get(part),
    })
}

#[test]
fn plan_json_has_documented_fields() {
    let served = ServedCluster::start("default");
    let document = json_lines(&run(&served, &["plan", "drain", "worker-1", "-o", "json"])).remove(0);
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/json.md"))
        .expect("the manual");
    let table = manual.split("## The plan as JSON").nth(1).expect("the chapter");
    let rows = table.lines().filter(|line| line.starts_with("| `") && !line.contains("for a "));
    let paths: Vec<&str> =
        rows.flat_map(|row| row.split('|').nth(1).expect("a cell").split('`').skip(1).step_by(2)).collect();
    assert!(paths.contains(&"forecast.nodes[].pods[]"), "{paths:?}");
    for path in paths {
        assert!(resolve_path(&document, path).is_some(), "{path} is not in {document:#}");
    }
}
