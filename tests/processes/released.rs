//! Compatibility tests for a journal written by commit 8add88d, whose reboot was killed after the drain. The
//! run must be listed, resumed and aborted correctly.

use crate::roll_kills::kube_client;
use pitstop_testkit::served::ServedCluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RUN_ID: &str = "reboot-worker-1-20261218T153742-dc3e";
/// The node UID in the recorded journal, replaced with that of the simulated node.
const RECORDED_UID: &str = "c2ceb123-c395-461c-8d68-1c1682812a6a";
const RECORDED_BOOT_ID: &str = "73053423-62c3-4637-b59a-74d9f33fc64b";

struct KilledRun {
    served: ServedCluster,
    client: kube::Client,
    boot_id: String,
}

impl KilledRun {
    /// Installs the journal and recreates the cluster state that the killed process left.
    async fn new() -> Self {
        let served = ServedCluster::start("default");
        let client = kube_client(&served).await;
        let mut killed = Self { served, client, boot_id: String::new() };
        let node = killed.node().await;
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        killed.boot_id = text(&node["status"]["nodeInfo"]["bootID"]);
        let journal = include_str!("../released/killed-reboot.jsonl");
        let journal = journal
            .replace(RECORDED_UID, &text(&node["metadata"]["uid"]))
            .replace(RECORDED_BOOT_ID, &killed.boot_id);
        let journal = killed.with_current_manifest_hashes(&journal).await;
        let runs = killed.served.home().join("state/pitstop/runs");
        std::fs::create_dir_all(&runs).expect("a directory");
        std::fs::write(runs.join(format!("{RUN_ID}.jsonl")), journal).expect("written");

        let since = "2026-12-18T15:37:43Z";
        let annotations = json!({
            "pitstop.dev/run": RUN_ID, "pitstop.dev/holder": "root@vm", "pitstop.dev/since": since,
            "pitstop.dev/reason": "reboot", "pitstop.dev/prior": "schedulable",
        });
        let cordoned = json!({"metadata": {"annotations": annotations}, "spec": {"unschedulable": true}});
        killed.send("PATCH", "/api/v1/nodes/worker-1?fieldManager=pitstop", &cordoned).await;

        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "pitstop", "namespace": "kube-system", "annotations": {
                "pitstop.dev/run": RUN_ID, "pitstop.dev/step": "drain", "pitstop.dev/node": "worker-1",
            }},
            "spec": {
                "holderIdentity": "root@vm", "leaseDurationSeconds": 60, "leaseTransitions": 1,
                "acquireTime": "2026-12-18T15:37:43.144000Z", "renewTime": "2026-12-18T15:37:43.144000Z",
            },
        });
        killed.send("POST", "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", &lease).await;
        killed
    }

    /// Returns `journal` with its static pod hashes replaced by those of the simulated cluster.
    async fn with_current_manifest_hashes(&self, journal: &str) -> String {
        let pods = self.send("GET", "/api/v1/namespaces/kube-system/pods", &Value::Null).await;
        let hash = |pod: &Value| {
            let meta = &pod["metadata"];
            let name = format!("kube-system/{}", meta["name"].as_str().expect("a name"));
            Some((name, meta["annotations"]["kubernetes.io/config.hash"].as_str()?.to_owned()))
        };
        let hashes: BTreeMap<String, String> =
            pods["items"].as_array().expect("pods").iter().filter_map(hash).collect();
        let line = |line: &str| {
            let mut line: Value = serde_json::from_str(line).expect("a line");
            for (pod, recorded) in line["memory"]["manifests"].as_object_mut().into_iter().flatten() {
                *recorded = json!(hashes[pod]);
            }
            format!("{line}\n")
        };
        journal.lines().map(line).collect()
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        let content_type =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request =
            http::Request::builder().method(method).uri(path).header("content-type", content_type).body(body);
        self.client.request(request.expect("a request")).await.expect("an answer")
    }

    async fn node(&self) -> Value {
        self.send("GET", "/api/v1/nodes/worker-1", &Value::Null).await
    }

    fn run(&self, args: &[&str]) -> String {
        let output = self.served.command().args(args).output().expect("pitstop runs");
        let streams = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
        assert!(output.status.success(), "{args:?}: {}", streams.join("\n"));
        streams.concat()
    }

    /// Asserts that the node rebooted if and only if `rebooted` is set, is schedulable and has no pitstop
    /// annotations, and that the lock is free.
    async fn assert_restored(&self, rebooted: bool) {
        let node = self.node().await;
        assert_eq!(node["status"]["nodeInfo"]["bootID"] != self.boot_id.as_str(), rebooted);
        assert_ne!(node["spec"]["unschedulable"], true);
        let annotations = node["metadata"]["annotations"].to_string();
        assert!(!annotations.contains("pitstop.dev"), "{annotations}");
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/pitstop";
        assert!(self.send("GET", lease, &Value::Null).await["spec"]["holderIdentity"].is_null());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resumes_run_of_released_version() {
    let killed = KilledRun::new().await;
    assert!(killed.run(&["runs", "list"]).contains(RUN_ID));
    assert!(killed.run(&["runs", "report", RUN_ID]).contains("worker-1"));
    killed.run(&["runs", "resume", RUN_ID, "--yes"]);
    killed.assert_restored(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborts_run_of_released_version() {
    let killed = KilledRun::new().await;
    killed.run(&["runs", "abort", RUN_ID, "--yes"]);
    killed.assert_restored(false).await;
}
