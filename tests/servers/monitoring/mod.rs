//! Tests health checks, alerts and silences against real Prometheus and Alertmanager servers.

mod recipes;
mod replicas;
mod silences;

use pitstop::backend::{Cluster, KubeOptions};
use pitstop::domain::{ClusterState, Gate, NodeRow, Verdict};
use pitstop::engine::Backends;
use pitstop::engine::health::{check_alerts, check_cluster};
use pitstop::engine::setup::health_options::HealthOptions;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::ports::free_port;
use pitstop_testkit::recipes::recipe;
use pitstop_testkit::require;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The path under which an API server proxies a Service. Both servers use it as their route prefix, so that
/// they can also stand in for the API server.
const PROXY: &str = "/api/v1/namespaces/monitoring/services/main:web/proxy";
const POLL: Duration = Duration::from_millis(200);
const MAX_POLLS: usize = 450;

/// A server on loopback with an empty data directory. It is killed on drop.
struct Server {
    child: Child,
    port: u16,
    dir: tempfile::TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Server {
    fn start(program: &str, port: u16, files: &[(&str, &str)], flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).expect("a file");
        }

        let child = Command::new(program)
            .args(["--config.file=config.yml", &format!("--web.listen-address=127.0.0.1:{port}")])
            .arg(format!("--web.route-prefix={PROXY}"))
            .args(flags)
            .current_dir(dir.path())
            .stderr(Stdio::null())
            .spawn();

        let server = Self { child: child.expect("the server; tests/run installs it"), port, dir };
        wait_until("the server is ready", || server.request("GET", "/-/ready", "").is_some());
        server
    }

    fn prometheus(port: u16, exporter: u16) -> Self {
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
             scrape_configs: [{{job_name: test, static_configs: [{{targets: ['127.0.0.1:{exporter}']}}]}}]"
        );

        let rules = "groups: [{name: test, rules: [
            {alert: Degraded, expr: ceph_pg_clean < ceph_pg_total, labels: {severity: critical}},
            {alert: RebootRequired, expr: vector(1), labels: {severity: critical}},
            {alert: Noise, expr: vector(1), labels: {severity: info}}]}]";
        Self::start(
            "prometheus",
            port,
            &[("config.yml", &config), ("rules.yml", rules)],
            &["--storage.tsdb.path=data"],
        )
    }

    fn alertmanager() -> Self {
        let config = "route: {receiver: none}\nreceivers: [{name: none}]";
        let flags = ["--storage.path=data", "--cluster.listen-address="];
        Self::start("prometheus-alertmanager", free_port(), &[("config.yml", config)], &flags)
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}{PROXY}", self.port)
    }

    /// Returns the JSON body of a successful response.
    fn request(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let headers =
            format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        stream
            .write_all(format!("{method} {PROXY}{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())
            .ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        head.starts_with("HTTP/1.0 200").then(|| serde_json::from_str(body).unwrap_or_default())
    }

    /// Returns a cluster whose API server is this server.
    async fn as_api_server(&self) -> Cluster {
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": format!("http://127.0.0.1:{}", self.port)}}],
            "users": [{"name": "test", "user": {}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        let path = self.dir.path().join("kubeconfig");
        std::fs::write(&path, kubeconfig.to_string()).expect("a file");
        Cluster::connect(&KubeOptions { kubeconfig: Some(path), ..KubeOptions::default() })
            .await
            .expect("a client")
    }
}

fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    for _ in 0..MAX_POLLS {
        if is_done() {
            return;
        }
        std::thread::sleep(POLL);
    }
    panic!("timed out waiting until {what}");
}

/// Parses a configuration whose relative paths start at `dir`.
fn options(dir: &Path, text: &str) -> HealthOptions {
    let config = pitstop::config::parse(text, &dir.join("config.toml")).expect("a configuration");
    HealthOptions {
        checks: config.health_checks("any").expect("checks"),
        ..config.cluster("any").service_options().health
    }
}

async fn check(backends: &Backends) -> Vec<Gate> {
    check_cluster(backends, &ClusterState::from_nodes([NodeRow::placeholder("worker-1".into())])).await
}

/// Polls until every check has the verdict `wanted`. None may have the verdict `forbidden` in the meantime.
async fn wait_for_verdict(backends: &Backends, wanted: Verdict, forbidden: Option<Verdict>) -> Vec<Gate> {
    for _ in 0..MAX_POLLS {
        let gates = check(backends).await;
        assert!(gates.iter().all(|gate| Some(&gate.verdict) != forbidden.as_ref()), "{gates:#?}");
        if gates.iter().all(|gate| gate.verdict == wanted) {
            return gates;
        }
        tokio::time::sleep(POLL).await;
    }
    panic!("never {wanted:?}: {:#?}", check(backends).await);
}

#[tokio::test]
async fn queries_and_alerts_never_pass_on_a_restarted_prometheus() {
    require!("prometheus");
    let metrics = Arc::new(Mutex::new("ceph_pg_total 32\nceph_pg_clean 32\ncnpg_pg_replication_lag 0\n"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let exporter = listener.local_addr().expect("an address").port();
    let served = metrics.clone();
    let app = axum::Router::new().fallback(move || std::future::ready(*served.lock().expect("a lock")));
    tokio::spawn(axum::serve(listener, app).into_future());

    let server = Server::prometheus(free_port(), exporter);
    let mut env = TestEnv::new("minimal");
    let configure = |address: &str, query: &str| {
        let text = format!(
            "[[health_check]]\nname = 'q'\npromql = '{query}'\nat_most = 0\n[cluster.'*'.monitoring]\n\
             prometheus = '{address}'\nblock_on = ['severity=\"critical\"']\nignore = ['alertname=~\"Reboot.*\"']"
        );
        options(Path::new(""), &text)
    };

    let mut health = configure(&server.url(), "count(ceph_pg_clean != 32) or vector(0)");
    health.checks.extend(["ceph-pgs", "cnpg-lag"].map(recipe));
    env.backends.settings.service.health = health;
    wait_for_verdict(&env.backends, Verdict::Passed, Some(Verdict::Failed)).await;

    let mut proxied = Backends { cluster: server.as_api_server().await, ..env.backends.clone() };
    for (query, verdict, evidence) in [
        ("scalar(up) - 1", Verdict::Passed, "0 is at most 0"),
        ("up{job!=\"{node}\"}", Verdict::Failed, "for worker-1 must be at most 0, but is 1 (instance="),
        ("misspelled", Verdict::Unknown, "no rows"),
        ("0 / 0", Verdict::Unknown, "NaN"),
        ("up[1m]", Verdict::Unknown, "is a matrix"),
        ("up{", Verdict::Unknown, "parse error"),
    ] {
        proxied.settings.service.health = configure("service://monitoring/main:web", query);
        let gates = check(&proxied).await;
        assert!(gates[0].verdict == verdict && gates[0].evidence.contains(evidence), "{query}: {gates:#?}");
    }

    *metrics.lock().expect("a lock") = "ceph_pg_total 32\nceph_pg_clean 20\ncnpg_pg_replication_lag 300\n";
    let port = server.port;
    drop(server);
    assert!(check(&env.backends).await.iter().all(|gate| gate.verdict == Verdict::Unknown));
    let _restarted = Server::prometheus(port, exporter);
    let gates = wait_for_verdict(&env.backends, Verdict::Failed, Some(Verdict::Passed)).await;
    assert_eq!(gates[3].offenders.iter().map(|alert| alert.name.as_str()).collect::<Vec<_>>(), ["Degraded"]);
}

#[tokio::test]
async fn https_uses_the_token_and_ca_files() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut env = TestEnv::new("minimal");
    let dir = env.dir.path().to_owned();
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    std::fs::write(dir.join("server.crt"), issued.cert.pem()).expect("a file");
    std::fs::write(dir.join("token"), "PLANTED\n").expect("a file");
    std::fs::write(dir.join("expired"), "PLANTED-OLD\n").expect("a file");

    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(pitstop::backend::crypto_provider()));
    let tls = tls.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let tls = tls.with_single_cert(vec![issued.cert.der().clone()], key).expect("a key");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");

    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.expect("a request");
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let (code, body) =
                if request.contains("Bearer PLANTED\r\n") { (200, "[]") } else { (401, request.as_str()) };
            let response = format!("HTTP/1.1 {code} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.expect("a client");
        }
    });

    for (token, ca, evidence) in [
        ("token", "server.crt", "no firing alert"),
        ("expired", "server.crt", "HTTP 401"),
        ("absent", "server.crt", "could not read token file"),
        ("token", "ca.crt", "certificate"),
    ] {
        let text = format!(
            "[cluster.'*'.monitoring]\nalertmanager = 'https://{address}'\nblock_on = ['a=b']\n\
             alertmanager_token_file = '{token}'\nalertmanager_ca = '{ca}'"
        );
        env.backends.settings.service.health = options(&dir, &text);
        let gate = check_alerts(&env.backends).await.expect("a result");
        assert!(gate.evidence.contains(evidence) && !gate.evidence.contains("PLANTED"), "{gate:?}");
    }
}
