//! Runs the real kubectl against the API server over plain HTTP on loopback. If kubectl is not installed, the
//! test prints a notice and passes.

use serde_json::{Value, json};
use tokio::process::Command;

use super::TestServer;
use crate::store::resources::{DEPLOYMENTS, EVENTS, LEASES, NAMESPACES, POD_DISRUPTION_BUDGETS, PODS};
use crate::store::{DeleteOptions, meta};
use crate::{ChangeKind, Store};

struct Kubectl {
    server: String,
    home: tempfile::TempDir,
}

impl Kubectl {
    /// Runs kubectl and returns its stdout followed by its stderr. Panics if it fails.
    async fn run(&self, args: &str) -> String {
        let output = Command::new("kubectl")
            .args(["--kubeconfig=/dev/null", &format!("--server={}", self.server)])
            .args(args.split(' '))
            .env("HOME", self.home.path())
            .output()
            .await
            .unwrap();
        let text =
            format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "kubectl {args}: {text}");
        text
    }
}

fn populate_store(fixture: &TestServer) {
    for name in ["n", "m"] {
        fixture.add_node(name);
        let lease = json!({ "metadata": { "name": name, "namespace": "kube-node-lease" },
            "spec": { "holderIdentity": name, "renewTime": fixture.store.now_micro() } });
        fixture.store.create(&LEASES, lease).unwrap();
    }

    let owner_refs = json!([{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u", "controller": true }]);
    for name in ["x", "y"] {
        fixture.add_pod(name);
        fixture
            .store
            .modify(&PODS, "a", name, |p| p["metadata"]["ownerReferences"] = owner_refs.clone())
            .unwrap();
    }

    let template = json!({ "metadata": { "labels": { "app": "web" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let spec =
        json!({ "replicas": 2, "selector": { "matchLabels": { "app": "web" } }, "template": template });
    fixture
        .store
        .create(&DEPLOYMENTS, json!({ "metadata": { "name": "web", "namespace": "a" }, "spec": spec }))
        .unwrap();
    fixture.add_pdb("b", &json!({ "observedGeneration": 1, "disruptionsAllowed": 2, "currentHealthy": 2, "desiredHealthy": 0, "expectedPods": 2 }),
    );

    let event = json!({
        "metadata": { "name": "n.1", "namespace": "default" }, "reason": "Rebooted", "message": "Node n has been rebooted",
        "type": "Warning", "involvedObject": { "kind": "Node", "name": "n", "uid": "n" }, "count": 1,
        "lastTimestamp": fixture.store.now(), "firstTimestamp": fixture.store.now(),
    });
    fixture.store.create(&EVENTS, event).unwrap();
}

/// Acts as a kubelet that removes terminating pods immediately.
async fn run_fake_kubelet(store: Store) {
    let mut changes = store.subscribe(None).unwrap();
    while let Some(change) = changes.next().await {
        let pod = &change.object;
        if *change.resource == PODS && change.kind == ChangeKind::Modified && meta::is_deleting(pod) {
            let _ = store.delete(&PODS, meta::namespace(pod), meta::name(pod), &DeleteOptions::now());
        }
    }
}

fn assert_contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn supports_kubectl_read_and_maintenance_commands() {
    if Command::new("kubectl").args(["version", "--client"]).output().await.is_err() {
        assert!(std::env::var_os("CI").is_none_or(|value| value.is_empty()), "kubectl is missing");
        // The test harness would hide the output of `eprintln!`.
        std::io::Write::write_all(&mut std::io::stderr(), b"skipped api::tests::kubectl: missing kubectl\n")
            .unwrap();
        return;
    }
    let fixture = TestServer::new();
    populate_store(&fixture);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let router = fixture.api.router();
    let server_task = tokio::spawn(async move { axum::serve(listener, router).await });
    let kubelet_task = tokio::spawn(run_fake_kubelet(fixture.store.clone()));
    let kubectl = Kubectl { server, home: tempfile::tempdir().unwrap() };

    assert_contains_all(
        &kubectl.run("get nodes,pods,pdb -A -o wide").await,
        &["node/n", "Ready", "pod/x", "Running", "b"],
    );
    assert_contains_all(
        &kubectl.run("describe node n").await,
        &["HolderIdentity:  n", "Rebooted", "has been rebooted"],
    );
    assert_contains_all(&kubectl.run("describe pdb b -n a").await, &["Allowed disruptions:  2"]);
    assert_contains_all(&kubectl.run("describe pod x -n a").await, &["Node:", "app=web"]);
    assert_contains_all(&kubectl.run("describe deploy web -n a").await, &["Replicas:", "2 desired"]);
    assert_contains_all(&kubectl.run("get pods -n a -w --request-timeout=1s").await, &["NAME", "x", "y"]);

    kubectl.run("cordon m").await;
    assert_contains_all(&kubectl.run("get node m").await, &["Ready,SchedulingDisabled"]);

    kubectl.run("uncordon m").await;
    assert_contains_all(
        &kubectl.run("drain n --ignore-daemonsets --timeout=30s").await,
        &["pod/x evicted", "node/n drained"],
    );
    assert!(fixture.store.list(&PODS, Some("a")).is_empty());

    kubectl.run("scale deploy/web -n a --replicas=5").await;
    kubectl.run("rollout restart deploy/web -n a").await;
    let deployment = fixture.store.get(&DEPLOYMENTS, "a", "web").unwrap();
    assert_eq!(deployment["spec"]["replicas"], 5);

    let annotations = &deployment["spec"]["template"]["metadata"]["annotations"];
    assert_ne!(annotations["kubectl.kubernetes.io/restartedAt"], Value::Null);
    kubectl.run("delete pdb b -n a").await;
    assert!(fixture.store.get(&POD_DISRUPTION_BUDGETS, "a", "b").is_none());

    kubectl.run("create pdb c -n a --selector=app=web --min-available=1").await;
    kubectl.run("create deploy d -n a --image=i --replicas=2").await;
    assert_contains_all(&kubectl.run("auth can-i patch nodes").await, &["yes"]);
    assert_contains_all(&kubectl.run("auth whoami").await, &["kubernetes-admin"]);

    kubectl.run("delete ns a").await;
    assert!(fixture.store.get(&NAMESPACES, "", "a").is_none());
    assert_contains_all(
        &kubectl.run("get --raw /readyz?verbose").await,
        &["[+]etcd ok", "readyz check passed"],
    );
    assert_contains_all(&kubectl.run("get --raw /sim/history").await, &["/api/v1/nodes/n", "eviction"]);

    server_task.abort();
    kubelet_task.abort();
}
