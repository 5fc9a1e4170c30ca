//! Tests that commands fetch only what they need, and that a plan prints early output while the pods are
//! listed.

use kube::config::{KubeConfigOptions, Kubeconfig};
use pitstop_testkit::served::ServedCluster;
use serde_json::Value;

fn stdout(served: &ServedCluster, args: &[&str]) -> String {
    let output = served.command().args(args).output().expect("pitstop runs");
    assert!(matches!(output.status.code(), Some(0 | 2)), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn plan_prints_preview_before_verdict_on_large_cluster() {
    let served = ServedCluster::start("big:workers=20,pods=1600");
    let text = stdout(&served, &["plan", "drain", "worker-2"]);
    let (preview, _) = text.split_once("\n\nresult: ").unwrap_or_else(|| panic!("{text}"));
    assert!(preview.starts_with("preview: no result yet") && preview.contains("\nworker-2 has "), "{text}");
    assert!(preview.contains("\n  PDB load-"), "{text}");
    let json = stdout(&served, &["plan", "drain", "worker-2", "-o", "json"]);
    assert_eq!(serde_json::from_str::<Value>(&json).expect("one document")["kind"], "drain");
}

#[tokio::test]
async fn cordon_and_uncordon_read_no_pods() {
    let served = ServedCluster::start("default");
    for verb in ["cordon", "uncordon"] {
        stdout(&served, &[verb, "worker-1", "--yes"]);
    }
    let kubeconfig = Kubeconfig::read_from(served.sim_dir().join("kubeconfig")).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    let client = kube::Client::try_from(config.expect("a configuration")).expect("a client");
    let request = http::Request::get("/sim/requests").body(Vec::new()).expect("a request");
    let counts = client.request_text(request).await.expect("the request counts");
    assert!(counts.contains("\"nodes\"") && !counts.contains("\"pods\""), "{counts}");
}
