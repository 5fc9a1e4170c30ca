//! The fixture for the contract tests: a cluster, a namespace, a Node and helpers for raw API requests.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use pitstop::backend::kube::{Cluster, KubeOptions};
use pitstop::domain::base::ids::{NodeName, PodKey};
use pitstop::domain::cluster::pod::PodRow;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::sim;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// How long to wait for anything that the server does asynchronously.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The clients and objects that one contract test works with.
pub struct Fixture {
    pub client: Client,
    pub cluster: Cluster,
    pub namespace: String,
    /// The name of the Node created for this test. It has no kubelet.
    pub node: String,
    pub is_real: bool,
    _sim: Option<sim::Cluster>,
}

/// An unprocessed response from the API server.
#[derive(Debug)]
pub struct RawResponse {
    pub code: u16,
    pub retry_after: Option<String>,
    pub body: Value,
    pub text: String,
}

/// Runs `test` with a new fixture and cleans up even if it panics. Against the simulator, the clock is paused
/// so that waits take no time.
pub fn with_fixture<F, Fut>(test: F)
where
    F: FnOnce(std::sync::Arc<Fixture>) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let real = std::env::var_os("PITSTOP_TEST_KUBECONFIG").map(PathBuf::from);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(real.is_none())
        .build()
        .unwrap();

    runtime.block_on(async {
        let fixture = std::sync::Arc::new(Fixture::start(real).await);
        let task_fixture = fixture.clone();
        let outcome = tokio::spawn(async move {
            task_fixture.set_up().await;
            test(task_fixture).await;
        })
        .await;
        fixture.tear_down().await;
        if let Err(error) = outcome {
            std::panic::resume_unwind(error.into_panic());
        }
    });
}

impl Fixture {
    async fn start(kubeconfig_path: Option<PathBuf>) -> Self {
        let tag = format!("{:08x}", rand::random::<u32>());
        let namespace = format!("pitstop-test-{tag}");
        let node = format!("pitstop-test-{tag}");
        let Some(file) = kubeconfig_path else {
            let scenario = sim::scenario::Scenario::built_in("minimal").unwrap();
            let sim = sim::Cluster::start(scenario, sim::pace::Pace::new(1.0)).unwrap();
            let client = Client::new(sim.router(), "default");
            let cluster = Cluster::from_client(client.clone(), "simulated");
            return Self { client, cluster, namespace, node, is_real: false, _sim: Some(sim) };
        };

        let options = KubeOptions { kubeconfig: Some(file.clone()), ..KubeOptions::default() };
        let cluster = Cluster::connect(&options).await.unwrap();
        let kubeconfig = Kubeconfig::read_from(&file).unwrap();
        let mut config =
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        config.default_retry = false;

        if matches!(config.cluster_url.host(), Some("127.0.0.1" | "localhost" | "[::1]")) {
            config.proxy_url = None;
        }

        let client = Client::try_from(config).unwrap();
        Self { client, cluster, namespace, node, is_real: true, _sim: None }
    }

    async fn set_up(&self) {
        let name = json!({"metadata": {"name": self.namespace}});
        self.post("/api/v1/namespaces", &name).await.expect_status(201);
        // The ServiceAccount admission plugin requires this account. A controller may have created it
        // already.
        let service_account = json!({"metadata": {"name": "default"}});
        let created = self.post(&self.core_path("serviceaccounts"), &service_account).await;
        assert!(matches!(created.code, 201 | 404 | 409), "{created:?}");
        self.create_node(&self.node).await;
    }

    /// Creates a Node that the test may cordon.
    pub async fn create_node(&self, name: &str) {
        let node = json!({"metadata": {"name": name, "labels": {"pitstop.dev/test": "true"}}});
        self.post("/api/v1/nodes", &node).await.expect_status(201);
    }

    async fn tear_down(&self) {
        if !self.is_real {
            return;
        }

        let no_grace = json!({"gracePeriodSeconds": 0});
        for collection in
            [self.core_path("pods"), self.budgets_path(), self.leases_path(), self.core_path("events")]
        {
            let found = self.get(&collection).await;
            for item in found.body["items"].as_array().into_iter().flatten() {
                let path = format!("{collection}/{}", item["metadata"]["name"].as_str().unwrap());
                self.send("DELETE", &path, "application/json", Some(&no_grace)).await;
            }
        }

        self.send("DELETE", &format!("/api/v1/nodes/{}", self.node), "application/json", None).await;
        let namespace = format!("/api/v1/namespaces/{}", self.namespace);
        self.send("DELETE", &namespace, "application/json", None).await;

        let by_name = format!("metadata.name={}", self.namespace);
        if self.has_controller_manager().await {
            let is_gone = |found: Option<&Value>| found.is_none();
            if !self.wait_until("/api/v1/namespaces", &by_name, Duration::from_mins(1), is_gone).await {
                println!("namespace {} is still being deleted", self.namespace);
            }
            return;
        }

        // No controller finalizes namespaces here, and this one's contents are already deleted.
        self.send("DELETE", &self.core_path("serviceaccounts/default"), "application/json", None).await;

        let mut remaining = self.get(&namespace).await.body;
        if remaining["spec"]["finalizers"].is_array() {
            remaining["spec"]["finalizers"] = json!([]);
            self.send("PUT", &format!("{namespace}/finalize"), "application/json", Some(&remaining)).await;
        }
    }

    /// Returns whether a controller manager is running to empty and finalize namespaces.
    async fn has_controller_manager(&self) -> bool {
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";
        let published =
            self.get(&self.core_path("configmaps")).await.body["items"].as_array().map_or(0, Vec::len);
        published > 0 || self.get(lease).await.code == 200
    }

    /// Returns the path of a core API collection in the test namespace.
    pub fn core_path(&self, plural: &str) -> String {
        format!("/api/v1/namespaces/{}/{plural}", self.namespace)
    }

    pub fn budgets_path(&self) -> String {
        format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets", self.namespace)
    }

    pub fn leases_path(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> RawResponse {
        let bytes = body.map(|body| serde_json::to_vec(body).unwrap()).unwrap_or_default();
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("Accept", "application/json")
            .header("Content-Type", content_type)
            .body(Body::from(bytes))
            .unwrap();
        self.execute(request).await
    }

    pub async fn execute(&self, request: http::Request<Body>) -> RawResponse {
        let response = self.client.send(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let bytes = axum::body::to_bytes(axum::body::Body::new(body), 64 << 20).await.unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        RawResponse {
            code: parts.status.as_u16(),
            retry_after: parts.headers.get("retry-after").map(|value| value.to_str().unwrap().to_owned()),
            body: serde_json::from_str(&text).unwrap_or(Value::Null),
            text,
        }
    }

    pub async fn get(&self, path: &str) -> RawResponse {
        self.send("GET", path, "application/json", None).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> RawResponse {
        self.send("POST", path, "application/json", Some(body)).await
    }

    pub async fn merge_patch(&self, path: &str, body: &Value) -> RawResponse {
        self.send("PATCH", path, "application/merge-patch+json", Some(body)).await
    }

    pub async fn delete(&self, path: &str, options: &Value) -> RawResponse {
        self.send("DELETE", path, "application/json", Some(options)).await
    }

    /// Opens a watch and returns its events as `(type, object)` pairs. The stream ends when the server closes
    /// it.
    pub async fn watch(&self, path_and_query: &str) -> BoxStream<'static, (String, Value)> {
        let request = http::Request::get(path_and_query).body(Body::empty()).unwrap();
        let response = self.client.send(request).await.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        let chunks = axum::body::Body::new(response.into_body()).into_data_stream();
        Box::pin(futures::stream::unfold((chunks, Vec::new()), next_event))
    }

    /// Watches the object selected by `fields` until `predicate` is true, passing `None` while the object
    /// does not exist. Returns `false` on timeout.
    pub async fn wait_until(
        &self,
        collection: &str,
        fields: &str,
        limit: Duration,
        predicate: impl Fn(Option<&Value>) -> bool,
    ) -> bool {
        let list = self.get(&format!("{collection}?fieldSelector={fields}")).await;
        list.assert_status(200);
        if predicate(list.body["items"].as_array().and_then(|items| items.first())) {
            return true;
        }

        let version = list.body["metadata"]["resourceVersion"].as_str().unwrap();
        let query = format!(
            "{collection}?fieldSelector={fields}&watch=true&resourceVersion={version}&timeoutSeconds=300"
        );
        let mut events = self.watch(&query).await;
        let follow = async {
            while let Some((kind, object)) = events.next().await {
                let exists = kind != "DELETED";
                if matches!(kind.as_str(), "ADDED" | "MODIFIED" | "DELETED")
                    && predicate(exists.then_some(&object))
                {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(limit, follow).await.unwrap_or(false)
    }

    /// Creates a pod on the test node with the given phase and readiness.
    pub async fn create_pod(&self, name: &str, phase: &str, ready: bool) -> PodKey {
        let pod = json!({
            "metadata": {"name": name, "labels": {"app": "contract", "name": name}},
            "spec": {
                "nodeName": self.node, "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 30,
                "containers": [{"name": "main", "image": "registry.k8s.io/pause:3.10"}],
            },
        });

        let created = self.post(&self.core_path("pods"), &pod).await;
        created.assert_status(201);
        if phase != "Pending" {
            self.set_pod_status(name, phase, ready).await;
        }

        let uid = created.body["metadata"]["uid"].as_str().unwrap().to_owned();
        PodKey { namespace: self.namespace.clone().into(), name: name.to_owned().into(), uid: uid.into() }
    }

    /// Writes a pod's status as a kubelet would.
    pub async fn set_pod_status(&self, name: &str, phase: &str, ready: bool) {
        let ready = if ready { "True" } else { "False" };
        let status = json!({"status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}});
        self.merge_patch(&format!("{}/{name}/status", self.core_path("pods")), &status)
            .await
            .expect_status(200);
    }

    pub async fn read_pod(&self, name: &str) -> RawResponse {
        self.get(&format!("{}/{name}", self.core_path("pods"))).await
    }

    /// Requests the eviction of a pod with the given `deleteOptions`.
    pub async fn evict(&self, name: &str, options: &Value) -> RawResponse {
        let body = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": name, "namespace": self.namespace}, "deleteOptions": options,
        });
        self.post(&format!("{}/{name}/eviction", self.core_path("pods")), &body).await
    }

    /// Keeps only the pods in the test namespace, since DaemonSet pods may also land on the test node.
    pub fn own_pods(&self, mut pods: Vec<PodRow>) -> Vec<PodRow> {
        pods.retain(|pod| pod.key.namespace == self.namespace);
        pods
    }

    /// Returns the name of the test node.
    pub fn node_name(&self) -> NodeName {
        self.node.as_str().into()
    }

    /// Grants a permit for a run of `kind` on the test node.
    pub fn permit(&self, kind: Kind) -> Permit {
        let drain = DrainOptions::default();
        let request = Request { drain, ..Request::new(kind, vec![self.node_name()]) };
        let guard_input = GuardInput::default();
        grant(&Policy::default(), &request, guard_input, Confirmation::Flag { context: None }).unwrap()
    }
}

impl RawResponse {
    /// Asserts that the status code is `code` and returns the response.
    pub fn expect_status(self, code: u16) -> Self {
        self.assert_status(code);
        self
    }

    pub fn assert_status(&self, code: u16) {
        assert_eq!(self.code, code, "{}", self.text);
    }

    /// Asserts that the body is a failure `Status` with the given code and reason.
    pub fn assert_failure(&self, code: u16, reason: &str) {
        self.assert_status(code);
        assert_eq!(self.body["kind"], "Status", "{}", self.text);
        assert_eq!(self.body["status"], "Failure", "{}", self.text);
        assert_eq!(self.body["code"], code, "{}", self.text);
        assert_eq!(self.body["reason"].as_str().unwrap_or_default(), reason, "{}", self.text);
        assert!(self.body["message"].as_str().is_some_and(|text| !text.is_empty()), "{}", self.text);
    }

    /// Returns `details.causes` as `(reason, message)` pairs.
    pub fn causes(&self) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let causes = self.body["details"]["causes"].as_array();
        causes.into_iter().flatten().map(|cause| (text(&cause["reason"]), text(&cause["message"]))).collect()
    }
}

/// Reads the next event from a watch stream.
async fn next_event(
    (mut chunks, mut bytes): (axum::body::BodyDataStream, Vec<u8>),
) -> Option<((String, Value), (axum::body::BodyDataStream, Vec<u8>))> {
    loop {
        if let Some(newline) = bytes.iter().position(|byte| *byte == b'\n') {
            let rest = bytes.split_off(newline + 1);
            let event: Value = serde_json::from_slice(&bytes).unwrap();
            let kind = event["type"].as_str().unwrap().to_owned();
            return Some(((kind, event["object"].clone()), (chunks, rest)));
        }
        bytes.extend_from_slice(&chunks.next().await?.unwrap());
    }
}

static CONTROLLERS: OnceLock<bool> = OnceLock::new();

/// Returns whether a disruption controller is running, or `None` if no test has checked yet.
pub fn has_controllers() -> Option<bool> {
    CONTROLLERS.get().copied()
}

pub fn set_has_controllers(is_running: bool) {
    let _ = CONTROLLERS.set(is_running);
}

/// Prints which part of a test could not be checked against this server.
pub fn report_unchecked(description: &str) {
    println!("not checked here: {description}");
}
