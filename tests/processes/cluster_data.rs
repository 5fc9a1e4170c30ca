//! What pitstop stores in its ConfigMaps, and how it copes with what others have stored there.

use crate::runner::pod;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use pitstop_testkit::served::ServedCluster;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::process::Output;

/// Sends a request for the ConfigMaps next to the maintenance lock.
async fn send(cluster: &ServedCluster, method: &str, body: Option<Value>) -> Value {
    let kubeconfig =
        kube::config::Kubeconfig::read_from(cluster.sim_dir().join("kubeconfig")).expect("a file");
    let config =
        kube::Config::from_custom_kubeconfig(kubeconfig, &kube::config::KubeConfigOptions::default()).await;
    let client = kube::Client::try_from(config.expect("a configuration")).expect("a client");
    let request = http::Request::builder()
        .method(method)
        .uri("/api/v1/namespaces/kube-system/configmaps")
        .header("content-type", "application/json")
        .body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default());
    client.request(request.expect("a request")).await.expect("a response")
}

/// Returns the decompressed entries of a ConfigMap.
async fn read(cluster: &ServedCluster, name: &str) -> String {
    let list = send(cluster, "GET", None).await;
    let mut text = String::new();
    let map = list["items"].as_array().expect("a list").iter().find(|map| map["metadata"]["name"] == name);
    for entry in map.expect("the ConfigMap")["binaryData"].as_object().expect("entries").values() {
        let bytes = STANDARD.decode(entry.as_str().expect("a string")).expect("base64");
        flate2::read::MultiGzDecoder::new(&bytes[..]).read_to_string(&mut text).expect("gzip");
    }
    text
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Configures a check and hooks that print their environment, in full and as bare values.
fn configure_talkative_commands(cluster: &ServedCluster, last_exit: u8) {
    let script =
        "env; echo $PGPASS; echo ordinary progress; env | grep -e PGPASS -e DB_DSN; echo DB_DSN=$DB_DSN";
    let command = |exit: u8| format!("['/bin/sh', '-c', '{script}; exit {exit}']");
    let passes = command(0);
    let last = command(last_exit);
    let text = format!(
        "\n[[health_check]]\nname = 'db'\ncommand = {passes}\n\
         [cluster.pitstop-sim.around]\nbefore = {passes}\nbefore_node = {passes}\nafter_node = {last}\n\
         [cluster.pitstop-sim.reboot]\npatch = ['echo', 'HOST_ONLY=planted-on-the-host']\n"
    );
    let path = cluster.sim_dir().join("config.toml");
    let mut file = std::fs::OpenOptions::new().append(true).open(path).expect("a configuration");
    file.write_all(text.as_bytes()).expect("written");
}

/// A runner looks for its lock every 2s before it publishes anything, so the run must last longer than that.
const LASTS_UNTIL_PUBLISHED: [&str; 2] = ["--node-interval", "3s"];

const ENVIRONMENT: [(&str, &str); 3] =
    [("PGPASS", "planted-1"), ("DB_DSN", "postgres://u:planted-2@planted-3"), ("color", "planted-4")];

/// Asserts that `text` has no output of the commands beyond an excerpt. Their arguments may appear.
fn assert_no_values(place: &str, text: &str) {
    let leaked =
        text.match_indices("planted-").map(|(at, _)| &text[at..at + 9]).find(|value| *value != "planted-o");
    assert_eq!(leaked, None, "in {place}");
    assert!(!text.contains(r#""text":"HOST_ONLY=planted"#), "in {place}");
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_commands_stays_on_the_machine() {
    let cluster = ServedCluster::start("minimal");
    configure_talkative_commands(&cluster, 1);

    let output =
        cluster.command().envs(ENVIRONMENT).args(["reboot", "worker-1", "--yes"]).output().expect("it runs");
    assert!(
        !output.status.success() && printed(&output).contains("exited with status 1"),
        "{}",
        printed(&output)
    );

    let copy = read(&cluster, "pitstop").await;
    assert_no_values("the copy", &copy);
    assert!(!copy.contains(r#""text":"ordinary progress""#));

    let journal =
        pitstop::engine::journal::find(&cluster.home().join("state/pitstop"), None).expect("a journal");
    assert!(std::fs::read_to_string(journal.path).expect("a file").contains(r#""text":"ordinary progress""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_publishes_no_values_of_its_environment() {
    let cluster = ServedCluster::start("minimal");
    configure_talkative_commands(&cluster, 0);
    let output = pod(&cluster, "first", "worker-2").args(LASTS_UNTIL_PUBLISHED).envs(ENVIRONMENT).output();
    let output = output.expect("it runs");
    assert!(
        output.status.success() && printed(&output).contains(r#""text":"ordinary progress""#),
        "{output:?}"
    );
    assert_no_values("the status", &read(&cluster, "pitstop-status").await);
    assert_no_values("the copy", &read(&cluster, "pitstop").await);
    // The viewer role can read the logs of pods.
    assert_no_values("the log", &printed(&output));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_and_countless_entries_stop_nothing() {
    let cluster = ServedCluster::start("minimal");
    let gzip = |text: &str| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).expect("written");
        STANDARD.encode(encoder.finish().expect("gzip"))
    };
    let oversized = gzip(&format!("{{\"a\":[{}0]}}", "0,".repeat(1 << 20)));
    let mut copies = json!({"roll-oversized.v1.gz": oversized});
    let mut status = json!({"run": "roll-oversized"});
    for index in 0..300 {
        copies[format!("roll-{index}.v1.gz")] = json!("AAAA");
        status[format!("command.{index}")] = json!("[]");
    }

    let of_other_job = include_str!("../parsers/samples/copy.jsonl").replace(r#""job":"1""#, r#""job":"0""#);
    copies["roll-ordinary.v1.gz"] = json!(gzip(&of_other_job));
    for (name, data, binary) in
        [("pitstop", json!({}), copies), ("pitstop-status", status, json!({"view.v1.gz": oversized}))]
    {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data, "binaryData": binary});
        send(&cluster, "POST", Some(map)).await;
    }

    let list = cluster.command().args(["runs", "list"]).output().expect("it runs");
    let text = printed(&list);
    assert!(list.status.success() && text.contains("roll-if-needed-") && text.lines().count() < 40, "{text}");
    assert!(text.contains("roll-oversized.v1.gz: it is too large") && text.contains("291 more"), "{text}");
    let attach = cluster.command().args(["runs", "attach"]).output().expect("it runs");
    assert!(!attach.status.success() && printed(&attach).contains("too large"), "{attach:?}");

    let job = pod(&cluster, "first", "worker-2").args(LASTS_UNTIL_PUBLISHED).output().expect("it runs");
    let text = printed(&job);
    assert!(
        job.status.success() && text.contains("too large") && text.contains("deleted unreadable"),
        "{text}"
    );
    assert!(read(&cluster, "pitstop-status").await.contains(r#""state":"done""#));
    assert!(read(&cluster, "pitstop").await.contains("reboot-worker-1-"));
}
