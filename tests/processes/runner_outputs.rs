//! Tests what `pitstop runner` reports: its log, termination message, notifications and metrics.

use crate::headless::start_webhook_server;
use pitstop_testkit::served::{ServedCluster, pitstop};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// A runner whose stdout and stderr go to one file, as in a container.
struct Pod {
    process: Child,
    dir: PathBuf,
    notices: Receiver<String>,
}

impl Drop for Pod {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Pod {
    fn start(mut command: Command, dir: &Path, args: &str) -> Self {
        let (webhook, notices) = start_webhook_server();
        let log = std::fs::File::create(dir.join("log")).expect("a log");
        command.arg("runner").args(args.split(' ')).stdout(log.try_clone().expect("a log")).stderr(log);
        command.env("PITSTOP_WEBHOOK", webhook).env("PITSTOP_TERMINATION_LOG", dir.join("termination"));
        command.envs([
            ("PITSTOP_POD_NAME", "pitstop-1-abcde"),
            ("PITSTOP_POD_NAMESPACE", "default"),
            ("PITSTOP_NODE_NAME", "cp-1"),
            ("PITSTOP_JOB_NAME", "pitstop-1"),
            ("PITSTOP_JOB_UID", "1"),
            ("PITSTOP_RUN_ID", "roll-1"),
            ("PITSTOP_METRICS_ADDRESS", "127.0.0.1:0"),
        ]);
        Self { process: command.spawn().expect("a runner"), dir: dir.to_owned(), notices }
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.dir.join(file)).expect(file)
    }

    fn expect_notice(&self, parts: &[&str]) {
        let notice = self.notices.recv_timeout(Duration::from_mins(2));
        let notice =
            notice.unwrap_or_else(|_| panic!("no notification with {parts:?}:\n{}", self.read("log")));
        assert!(parts.iter().all(|part| notice.contains(part)), "{parts:?}: {notice}");
    }

    /// Waits for the exit code, checks that every line is a JSON event, and returns the last one.
    fn expect_exit(&mut self, code: i32) -> Value {
        let status = self.process.wait().expect("an exit status");
        let log = self.read("log");
        assert_eq!(status.code(), Some(code), "{log}");
        assert!(!log.contains("topsecret"));
        let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
        assert!(events.iter().all(|event| event["event"].is_string() && event["at"].is_number()), "{log}");
        events.last().expect("an event").clone()
    }

    fn connect_to_metrics(&self) -> TcpStream {
        let log = self.read("log");
        let address = log.split("serving metrics on ").nth(1).and_then(|rest| rest.split('"').next());
        TcpStream::connect(address.expect("an address")).expect("a connection")
    }
}

#[test]
fn completed_run_is_logged_and_announced() {
    let served = ServedCluster::start("minimal");
    let mut pod = Pod::start(served.command(), served.home(), "roll worker-1");
    pod.expect_notice(&["pitstop-sim: ", "started on worker-1", "runs attach roll-1"]);
    let last = pod.expect_exit(0);
    assert_eq!((&last["event"], &last["code"], &last["run"]), (&"exit".into(), &0.into(), &"roll-1".into()));
    assert_eq!(last["text"], pod.read("termination"));
    assert!(pod.read("termination").starts_with("run roll-1 completed"));
    assert!(pod.read("log").contains(r#""event":"finished""#));
    pod.expect_notice(&["run roll-1 completed"]);
}

#[test]
fn blocked_run_notifies_and_serves_metrics_despite_idle_clients() {
    let scenario = tempfile::Builder::new().suffix(".toml").tempfile().expect("a file");
    let text = "[size]\ncontrol_planes = 1\nworkers = 2\n[[workload]]\nkind = 'Deployment'\nnamespace = 'billing'\n\
        name = 'ledger'\nreplicas = 2\nbudget = { max_unavailable = 0 }\n";
    std::fs::write(&scenario, text).expect("a scenario");
    let served = ServedCluster::start(scenario.path().to_str().expect("a path"));
    let mut pod = Pod::start(served.command(), served.home(), "roll worker-1");
    pod.expect_notice(&["started"]);
    pod.expect_notice(&["worker-1", "billing/ledger", "runs attach roll-1"]);

    // The roll reports its wait after it has postponed the node.
    let is_waiting = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        pod.read("log").contains("worker-1 is postponed")
    });
    assert!(is_waiting, "{}", pod.read("log"));

    let _idle: Vec<TcpStream> = (0..40).map(|_| pod.connect_to_metrics()).collect();
    let mut scrape = pod.connect_to_metrics();
    let mut response = String::new();
    scrape.set_read_timeout(Some(Duration::from_secs(8))).expect("a timeout");
    scrape.write_all(b"GET /metrics HTTP/1.1\r\nHost: runner\r\n\r\n").expect("a request");
    scrape.read_to_string(&mut response).expect("a response");
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(response.contains("pitstop_run_blocked{run=\"roll-1\"} 1\n"), "{response}");

    let pid = rustix::process::Pid::from_child(&pod.process);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("a signal");
    pod.expect_exit(75);
    assert!(pod.read("termination").contains("runs attach roll-1"), "{}", pod.read("termination"));
    assert_eq!(pod.notices.try_recv().ok(), None, "a handover is not a failure");
}

#[test]
fn a_node_that_stays_blocked_causes_one_short_notification_and_the_result() {
    let scenario = tempfile::Builder::new().suffix(".toml").tempfile().expect("a file");
    let text = "[size]\ncontrol_planes = 1\nworkers = 2\n[[workload]]\nkind = 'Deployment'\nnamespace = 'billing'\n\
        name = 'ledger'\nreplicas = 2\nbudget = { max_unavailable = 0 }\n[[workload]]\nkind = 'Deployment'\n\
        namespace = 'shop'\nname = 'web'\nreplicas = 20\nbudget = { max_unavailable = 1 }\n";
    std::fs::write(&scenario, text).expect("a scenario");
    let served = ServedCluster::start(scenario.path().to_str().expect("a path"));
    let path = served.sim_dir().join("config.toml");
    let config = std::fs::read_to_string(&path).expect("a configuration");
    let config = config.replace(".timing]\n", ".timing]\nready = '1s'\n") + "\n[runner]\nwait = '7s'\n";
    std::fs::write(&path, config).expect("a configuration");

    let mut pod = Pod::start(served.command(), served.home(), "roll worker-1");
    pod.expect_exit(2);
    let notices: Vec<String> =
        std::iter::from_fn(|| pod.notices.recv_timeout(Duration::from_secs(2)).ok()).collect();
    let [_started, postponed, result] = notices.as_slice() else { panic!("{notices:#?}") };
    for notice in [postponed, result] {
        assert!(notice.contains("pitstop plan resolve billing/ledger") && notice.len() < 700, "{notice}");
    }
}

#[test]
fn failed_setup_is_reported_like_any_other_result() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut pod = Pod::start(pitstop(dir.path()), dir.path(), "roll --all --no-such-flag");
    assert_eq!(pod.expect_exit(1)["event"], "error");
    assert!(pod.read("termination").contains("--no-such-flag"));

    let mut command = pitstop(dir.path());
    std::fs::write(dir.path().join("config.toml"), "protectd = []").expect("a configuration");
    command.env("PITSTOP_CONFIG", dir.path().join("config.toml"));
    let mut pod = Pod::start(command, dir.path(), "roll --all");
    assert_eq!(pod.expect_exit(1)["event"], "exit");
    assert!(pod.read("termination").contains("unknown key protectd"));
    pod.expect_notice(&["in-cluster: ", "unknown key protectd"]);
}
