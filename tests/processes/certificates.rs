//! Tests API server certificate rotation during a run, with a real process and real sockets. A new
//! certificate from the same CA has no effect. One from another CA fails the run with an explanation, and the
//! run can be resumed once that is fixed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pitstop::sim::{Cluster, Credentials, Pace, Scenario, ServedCluster, serve};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};

type Authority = rcgen::CertifiedIssuer<'static, rcgen::KeyPair>;

fn generate_ca(name: &str) -> Authority {
    let mut params = rcgen::CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    Authority::self_signed(params, rcgen::KeyPair::generate().expect("a key")).expect("an authority")
}

fn server_config(authority: &Authority) -> Arc<ServerConfig> {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("parameters");
    let certificate = params.signed_by(&key, authority).expect("a certificate");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("its key");
    let provider = Arc::new(pitstop::backend::crypto_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key);
    Arc::new(config.expect("an identity"))
}

/// A TLS proxy in front of the simulated API server, with a replaceable certificate.
struct TlsProxy {
    port: u16,
    identity: Arc<Mutex<Arc<ServerConfig>>>,
    generation: watch::Sender<u64>,
}

impl TlsProxy {
    async fn start(
        initial: Arc<ServerConfig>,
        connector: TlsConnector,
        upstream_addr: std::net::SocketAddr,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("its address").port();
        let identity = Arc::new(Mutex::new(initial));
        let (generation, rotated) = watch::channel(0);
        let current = identity.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = TlsAcceptor::from(current.lock().expect("whole").clone());
                let connector = connector.clone();
                let mut rotated = rotated.clone();
                rotated.mark_unchanged();
                tokio::spawn(async move {
                    let forward = async {
                        let mut client = acceptor.accept(stream).await?;
                        let name = ServerName::from(upstream_addr.ip());
                        let mut upstream =
                            connector.connect(name, TcpStream::connect(upstream_addr).await?).await?;
                        copy_bidirectional(&mut client, &mut upstream).await
                    };
                    tokio::select! {
                        _ = forward => {}
                        _ = rotated.changed() => {}
                    }
                });
            }
        });
        Self { port, identity, generation }
    }

    /// Switches to a new certificate and closes all open connections.
    fn rotate_certificate(&self, identity: Arc<ServerConfig>) {
        *self.identity.lock().expect("whole") = identity;
        self.generation.send_modify(|generation| *generation += 1);
    }
}

struct Fixture {
    cluster: Cluster,
    dir: tempfile::TempDir,
    proxy: TlsProxy,
    trusted_ca: Authority,
    served: ServedCluster,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = Cluster::start(Scenario::load("default").expect("a scenario"), Pace::new(50.0));
        let cluster = cluster.expect("a cluster");
        let dir = tempfile::tempdir().expect("a directory");
        let served = serve(&cluster, &dir.path().join("sim")).await.expect("served");
        let text = std::fs::read_to_string(&served.kubeconfig).expect("a kubeconfig");

        let trusted_ca = generate_ca("front");
        let proxy = TlsProxy::start(
            server_config(&trusted_ca),
            upstream_connector(cluster.credentials()),
            served.api,
        )
        .await;

        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let ca = STANDARD.encode(trusted_ca.pem());
        for line in &mut lines {
            if line.contains("certificate-authority-data:") {
                *line = format!("    certificate-authority-data: {ca}");
            } else if line.contains("server: https://") {
                *line = format!("    server: https://127.0.0.1:{}", proxy.port);
            }
        }

        std::fs::write(dir.path().join("kubeconfig"), lines.join("\n")).expect("a kubeconfig");
        Self { cluster, dir, proxy, trusted_ca, served }
    }

    fn pitstop(&self, args: &[&str]) -> Command {
        let home = self.dir.path();
        let mut command = Command::new(env!("CARGO_BIN_EXE_pitstop"));
        command.env_clear().env("HOME", home).env("XDG_STATE_HOME", home.join("state")).env("USER", "ann");
        if let Some(path) = std::env::var_os("PATH") {
            command.env("PATH", path);
        }
        command.arg("--kubeconfig").arg(home.join("kubeconfig")).arg("--config").arg(&self.served.config);
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs pitstop to completion and calls `on_step` when the step with index `step` starts. Returns the
    /// exit status, the events and stderr.
    async fn run(
        &self,
        args: &[&str],
        step: u64,
        on_step: impl FnOnce(&TlsProxy),
    ) -> (ExitStatus, Vec<Value>, String) {
        let stderr = self.dir.path().join("errors");
        let file = std::fs::File::create(&stderr).expect("a file");
        let mut child = self.pitstop(args).stdout(Stdio::piped()).stderr(file).spawn().expect("it starts");
        let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
        let mut events = Vec::new();
        let mut on_step = Some(on_step);
        while let Some(line) = lines.next_line().await.expect("text") {
            let event: Value = serde_json::from_str(&line).expect("JSON");
            if event["event"] == "step_started"
                && event["step"] == step
                && let Some(on_step) = on_step.take()
            {
                on_step(&self.proxy);
            }
            events.push(event);
        }

        assert!(on_step.is_none(), "step {step} did not start: {events:#?}");
        let status = child.wait().await.expect("its end");
        (status, events, std::fs::read_to_string(stderr).expect("text"))
    }

    fn run_id(&self) -> String {
        let runs: PathBuf = self.dir.path().join("state/pitstop/runs");
        let file = std::fs::read_dir(runs).expect("journals").next().expect("one").expect("one").path();
        file.file_stem().expect("a name").to_string_lossy().into_owned()
    }

    /// Asserts that only cp-1 rebooted, exactly once, and that no pod was evicted twice.
    fn assert_single_reboot(&self) {
        for machine in self.cluster.machines() {
            assert_eq!(machine.reboots(), u32::from(machine.name() == "cp-1"), "{}", machine.name());
        }
        let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
        for line in self.cluster.store().audit_log() {
            if line.path.ends_with("/eviction") && line.code < 300 {
                *evicted.entry(line.path).or_default() += 1;
            }
        }
        assert!(!evicted.is_empty() && evicted.values().all(|times| *times == 1), "{evicted:?}");
    }
}

/// Returns the proxy's connector to the API server, which uses the operator's client certificate.
fn upstream_connector(credentials: &Credentials) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(credentials.api_ca().as_bytes()) {
        roots.add(root.expect("PEM")).expect("a root");
    }

    let pair = &credentials.api_client;
    let cert: Vec<_> =
        CertificateDer::pem_slice_iter(pair.cert.as_bytes()).map(|pem| pem.expect("PEM")).collect();
    let provider = Arc::new(pitstop::backend::crypto_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(cert, PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).expect("PEM"));
    TlsConnector::from(Arc::new(config.expect("a client")))
}

const REBOOT: [&str; 6] = ["run", "reboot", "cp-1", "--yes", "-o", "json"];
const CORDON_STEP: u64 = 4;
const DRAIN_STEP: u64 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn run_survives_certificate_rotation_with_same_ca() {
    let fixture = Fixture::start().await;
    let (status, events, stderr) = fixture
        .run(&REBOOT, DRAIN_STEP, |proxy| proxy.rotate_certificate(server_config(&fixture.trusted_ca)))
        .await;
    assert!(status.success(), "{status:?} {stderr}\n{:#?}", events.last());
    fixture.assert_single_reboot();
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_certificate_fails_run_until_replaced() {
    for step in [CORDON_STEP, DRAIN_STEP] {
        let fixture = Fixture::start().await;
        let (status, events, stderr) = fixture
            .run(&REBOOT, step, |proxy| proxy.rotate_certificate(server_config(&generate_ca("stranger"))))
            .await;
        assert_eq!(status.code(), Some(1), "step {step}: {stderr}\n{events:#?}");

        let output = serde_json::to_string(&events).expect("JSON");
        assert!(output.contains("is not signed by the kubeconfig's CA"), "step {step}: {output}");
        assert!(fixture.cluster.machines().iter().all(|machine| machine.reboots() == 0), "step {step}");
        fixture.proxy.rotate_certificate(server_config(&fixture.trusted_ca));

        let id = fixture.run_id();
        let (status, events, stderr) =
            fixture.run(&["runs", "resume", &id, "--yes", "-o", "json"], DRAIN_STEP, |_| {}).await;
        assert!(status.success(), "step {step}: {status:?} {stderr}\n{:#?}", events.last());
        fixture.assert_single_reboot();
    }
}
