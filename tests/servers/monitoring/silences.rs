//! Tests silences and the alerts that they cover against a real Alertmanager.

use super::{Server, options, wait_until};
use pitstop::backend::clock::{ago, now, rfc3339};
use pitstop::backend::monitoring::Silence;
use pitstop::domain::run::guard::grant;
use pitstop::domain::{Confirmation, GuardInput, Kind, Policy, Request, RunId, Verdict};
use pitstop::engine::PlanInput;
use pitstop::engine::health::check_alerts;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::require;
use pitstop_testkit::served::ServedCluster;
use pitstop_testkit::terminal::Terminal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::Duration;

impl Server {
    fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.request("GET", path, "").expect("a response")).expect("a list")
    }

    /// Returns the end of each active silence, by ID.
    fn silences(&self) -> BTreeMap<String, String> {
        let active =
            self.list("/api/v2/silences").into_iter().filter(|one| one["status"]["state"] == "active");
        active.map(|one| (one["id"].to_string(), one["endsAt"].to_string())).collect()
    }

    fn fire(&self, name: &str, label: &str, value: &str) {
        let alerts = json!([{"labels": {"alertname": name, label: value}}]);
        self.request("POST", "/api/v2/alerts", &alerts.to_string()).expect("accepted");
    }
}

/// A pitstop process that receives SIGKILL on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn silence_is_renewed_expires_after_a_kill_and_ends_on_failure() {
    require!("prometheus", "prometheus-alertmanager");
    let server = Server::alertmanager();
    let served = ServedCluster::start("default");
    let hold = served.home().join("hold");
    let config = served.sim_dir().join("config.toml");
    std::fs::write(&hold, "").expect("a file");
    let original = std::fs::read_to_string(&config).expect("a configuration");
    let monitoring = format!("[cluster.pitstop-sim.monitoring]\nalertmanager = '{}'\n", server.url());
    let hook = format!("['/bin/sh', '-c', 'while [ -e {} ]; do sleep 0.2; done; exit 1']", hold.display());
    let text =
        format!("{original}\n{monitoring}silence = true\n[cluster.pitstop-sim.around]\nbefore_node = {hook}");
    std::fs::write(&config, text.replace(".timing]\n", ".timing]\nlease = '6s'\n")).expect("a file");
    let spawn =
        |args: &[&str]| Process(served.command().args(args).stdout(Stdio::null()).spawn().expect("pitstop"));

    let run = spawn(&["reboot", "worker-1", "--yes", "--delete-emptydir-data"]);
    wait_until("the node is silenced", || server.silences().len() == 2);
    server.fire("OwnNode", "node", "worker-1");
    server.fire("OwnInstance", "instance", "127.10.1.11:9100");
    server.fire("OtherNode", "node", "worker-10");
    server.fire("OtherInstance", "instance", "127.10.1.111:9100");

    for alert in server.list("/api/v2/alerts") {
        let is_own = alert["labels"]["alertname"].to_string().contains("Own");
        assert_eq!(alert["status"]["state"] == "suppressed", is_own, "{alert}");
    }

    let wait_for_renewal = || {
        let before = server.silences();
        wait_until("both are renewed", || {
            server.silences().iter().all(|(id, end)| before.get(id) != Some(end))
        });
        assert!(before.len() == 2 && server.silences().keys().eq(before.keys()), "no duplicates");
    };
    wait_for_renewal();
    drop(run);

    let comment = server.list("/api/v2/silences")[0]["comment"].as_str().expect("a comment").to_owned();
    let resume = ["runs", "resume", comment.rsplit(' ').next().expect("the run ID"), "--yes"];
    let run = spawn(&resume);
    wait_for_renewal();
    drop(run);
    wait_until("the silences expire", || server.silences().is_empty());

    let mut run = spawn(&resume);
    wait_until("the node is silenced again", || server.silences().len() == 2);
    std::fs::remove_file(&hold).expect("removed");
    assert!(!run.0.wait().expect("an exit status").success());
    assert_eq!(server.silences().len(), 0);

    std::fs::write(&config, format!("{original}\n{monitoring}block_on = ['alertname=OtherNode']"))
        .expect("a file");
    let [kubeconfig, config] =
        [served.sim_dir().join("kubeconfig"), config].map(|path| path.display().to_string());
    assert!(
        served
            .command()
            .args(["runs", "abort", resume[2], "--yes"])
            .output()
            .expect("pitstop")
            .status
            .success()
    );
    let console =
        Terminal::start(served.home(), 120, 40, &["--kubeconfig", &kubeconfig, "--config", &config]);
    console.wait_for_text("Alert OtherNode is firing");
}

#[tokio::test]
async fn only_a_persons_silence_excuses_an_alert() {
    require!("prometheus", "prometheus-alertmanager");
    let server = Server::alertmanager();
    let mut env = TestEnv::new("default");
    let facts = PlanInput::fetch(&env.backends).await.expect("facts");
    let request = Request::new(Kind::Drain, vec!["worker-1".into()]);
    let input = GuardInput::from_cluster(&facts.cluster);
    let permit =
        grant(&Policy::default(), &request, input, Confirmation::Flag { context: None }).expect("a permit");
    let text =
        "[cluster.'*'.monitoring]\nalertmanager = 'service://monitoring/main:web'\nblock_on = ['node!=\"\"']";
    env.backends.settings.service.health = options(env.dir.path(), text);
    env.backends.cluster = server.as_api_server().await;
    let backends = &env.backends;
    let result = async || check_alerts(backends).await.expect("a result");
    assert_eq!(result().await.verdict, Verdict::Unknown, "it has only just started");

    let client =
        backends.settings.service.health.monitoring.alertmanager(&backends.cluster).expect("a client");
    let run = RunId("drain-1".into());
    let node = &request.nodes[0];
    let end = now().plus(Duration::from_mins(5));
    let [silence, _] = Silence::for_node(facts.cluster.nodes.get(node).expect("a node"), &run, "ann");
    client.put_silence(&permit, node, &silence, end).await.expect("created");
    assert!(client.put_silence(&permit, &"worker-2".into(), &silence, end).await.is_err(), "not permitted");
    let manual = json!({
        "matchers": [{"name": "node", "value": "worker-2", "isRegex": false}], "createdBy": "bob", "comment": "known",
        "startsAt": rfc3339(ago(Duration::from_mins(1))), "endsAt": rfc3339(end),
    });
    server.request("POST", "/api/v2/silences", &manual.to_string()).expect("created");
    server.fire("Ours", "node", "worker-1");
    server.fire("Theirs", "node", "worker-2");
    assert_eq!(result().await.evidence, "Ours is firing (node=worker-1)");

    for silence in client.list_silences_of(&run).await.expect("a list") {
        client.expire_silence(&permit, node, &silence).await.expect("ended");
    }
    assert_eq!(server.silences().len(), 1);
}

#[test]
fn listed_silences_cover_ceph_spare_other_clusters_and_end_with_an_abort() {
    require!("prometheus", "prometheus-alertmanager");
    let server = Server::alertmanager();
    let served = ServedCluster::start("minimal");
    let config = served.sim_dir().join("config.toml");
    let original = std::fs::read_to_string(&config).expect("a configuration");
    let monitoring =
        format!("{original}\n[cluster.pitstop-sim.monitoring]\nalertmanager = '{}'\n", server.url());
    let rules =
        r#"['node="{node}",cluster!="us"', 'instance=~"{address}:.+"', 'alertname=~"Ceph(OSD|Mon)Down"']"#;
    // The hook ends with the process that started it.
    let hook = "['/bin/sh', '-c', 'while kill -0 $PPID; do sleep 0.2; done']";
    let text = format!("{monitoring}silence = {rules}\n[cluster.pitstop-sim.around]\nbefore_node = {hook}");
    std::fs::write(&config, text).expect("a file");

    let mut command = served.command();
    let run = Process(
        command.args(["reboot", "worker-1", "--yes"]).stdout(Stdio::null()).spawn().expect("pitstop"),
    );
    wait_until("the node is silenced", || server.silences().len() == 3);
    server.fire("OwnNode", "node", "worker-1");
    server.fire("OwnInstance", "instance", "127.10.1.11:9100");
    server.fire("CephOSDDown", "ceph_daemon", "osd.1");
    let foreign = json!([{"labels": {"alertname": "OtherCluster", "node": "worker-1", "cluster": "us"}}]);
    server.request("POST", "/api/v2/alerts", &foreign.to_string()).expect("accepted");
    let alerts = server.list("/api/v2/alerts");
    let active = alerts.iter().filter(|alert| alert["status"]["state"] != "suppressed");
    assert_eq!(active.map(|alert| &alert["labels"]["alertname"]).collect::<Vec<_>>(), ["OtherCluster"]);
    drop(run);

    // The abort finds the silences although the configuration no longer has them.
    std::fs::write(&config, monitoring).expect("a file");
    let comment = server.list("/api/v2/silences")[0]["comment"].as_str().expect("a comment").to_owned();
    let abort = ["runs", "abort", comment.rsplit(' ').next().expect("the run ID"), "--yes"];
    let output = served.command().args(abort).output().expect("pitstop");
    assert!(output.status.success() && server.silences().is_empty(), "{output:?}");
}

#[tokio::test]
async fn a_persons_silence_excuses_an_alert_that_is_pending_since_a_restart() {
    require!("prometheus", "prometheus-alertmanager");
    let alertmanager = Server::alertmanager();
    let port = pitstop_testkit::ports::free_port();
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{cluster: eu}}}}\n\
         rule_files: [rules.yml]\nscrape_configs: [{{job_name: self, static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}]"
    );

    let rules = "groups: [{name: g, rules: [{alert: Down, expr: vector(1), for: 15m, labels: {severity: critical}}]}]";
    let files = [("config.yml", config.as_str()), ("rules.yml", rules)];
    let prometheus = Server::start("prometheus", port, &files, &["--storage.tsdb.path=data"]);
    let silence = |cluster: &str, author: &str| {
        let matcher = |name: &str, value: &str| json!({"name": name, "value": value, "isRegex": true});
        let body = json!({
            "matchers": [matcher("alertname", "Do.n"), matcher("cluster", cluster)], "createdBy": author, "comment": "known",
            "startsAt": rfc3339(ago(Duration::from_mins(1))), "endsAt": rfc3339(now().plus(Duration::from_hours(1))),
        });
        alertmanager.request("POST", "/api/v2/silences", &body.to_string()).expect("created");
    };

    let mut env = TestEnv::new("minimal");
    let first = prometheus.url();
    let second = alertmanager.url();
    let text = format!(
        "[cluster.'*'.monitoring]\nprometheus = '{first}'\nalertmanager = '{second}'\nblock_on = ['severity=critical']"
    );
    env.backends.settings.service.health = options(env.dir.path(), &text);

    silence("us", "bob");
    silence("eu", "pitstop");
    for polls in 0.. {
        let gate = check_alerts(&env.backends).await.expect("a result");
        assert!(gate.verdict == Verdict::Unknown && polls < super::MAX_POLLS, "{gate:?}");
        if gate.evidence.contains("pending since the server started") {
            break;
        }
        tokio::time::sleep(super::POLL).await;
    }
    silence("eu", "bob");
    super::wait_for_verdict(&env.backends, Verdict::Passed, Some(Verdict::Failed)).await;
}
