//! A test environment in which every credential is a known value, so that output can be searched for it.

use crate::power::{TYPICAL_VENDOR, redfish};
use crate::stores::proxy::Proxy;
use crate::stores::server::{BUCKET, KEY_ID, SECRET, serve};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use pitstop_testkit::served::{ServedCluster, pitstop};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

pub const PASSPHRASE: &str = "planted-passphrase-of-ssh";
pub const WRONG_KEY: &str = "planted-and-wrong-secret";
const SESSION_TOKEN: &str = "planted-session-token";
const EXEC_TOKEN: &str = "planted-exec-plugin-token";
const PROXY_PASSWORD: &str = "planted-proxy-word";
const WEBHOOK_PATH: &str = "planted-webhook-path";
const REFRESH_TOKEN: &str = "planted-refresh-token";
const CLIENT_SECRET: &str = "planted-client-secret";
const AZURE_KEY: &str = "planted-azure-account-key";

/// A simulated cluster with an object store, a proxy, a webhook and a BMC.
pub struct SecretsFixture {
    pub served: ServedCluster,
    pub bmc: redfish::Server,
    /// The request bodies that the webhook has received.
    pub webhook_bodies: Arc<Mutex<Vec<String>>>,
    environment: Vec<(String, String)>,
    secrets: Vec<String>,
}

fn run_checked(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap_or_else(|error| {
        panic!("{program} cannot be started ({error}): tests/run installs what the tests need")
    });
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn write_file(path: &Path, text: &str) -> String {
    std::fs::write(path, text).expect("write");
    path.display().to_string()
}

impl SecretsFixture {
    pub async fn new() -> Self {
        let served = ServedCluster::start("default");
        let home = served.home().to_owned();
        let sim = served.sim_dir();
        let store = serve(&home.join("s3")).await;
        let proxy = Proxy::start(&store, Some(&format!("ann:{PROXY_PASSWORD}"))).await;
        let webhook_bodies = Arc::new(Mutex::new(Vec::new()));
        let hook = start_webhook_server(Arc::clone(&webhook_bodies)).await;
        let bmc = redfish::Server::start(TYPICAL_VENDOR).await;
        let mut secrets = collect_key_material(&sim);

        let identity = sim.join("id_ed25519").display().to_string();
        run_checked("ssh-keygen", &["-q", "-p", "-P", "", "-N", PASSPHRASE, "-f", &identity]);
        secrets.extend(collect_key_material(&sim));
        let age = home.join("age.key");
        run_checked("age-keygen", &["-o", &age.display().to_string()]);
        let recipient = run_checked("age-keygen", &["-y", &age.display().to_string()]).trim().to_owned();
        let key = std::fs::read_to_string(&age).expect("read");
        secrets.extend(key.lines().filter(|line| !line.starts_with('#')).map(str::to_owned));

        install_exec_plugin(&sim);
        let password = write_file(&home.join("bmc-password"), &format!("{}\n", redfish::PASSWORD));
        write_configs(&sim, &recipient, &bmc, &password);

        let google = serde_json::json!({
            "type": "authorized_user", "client_id": "ann", "client_secret": CLIENT_SECRET, "refresh_token": REFRESH_TOKEN,
        });
        let google = write_file(&home.join("google.json"), &google.to_string());
        let proxy = format!("http://ann:{PROXY_PASSWORD}@{}", proxy.address);
        let environment = [
            ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_SESSION_TOKEN", SESSION_TOKEN),
            ("AWS_ENDPOINT_URL", "http://store.test:9000"),
            ("HTTP_PROXY", &proxy),
            ("HTTPS_PROXY", &proxy),
            ("PITSTOP_WEBHOOK", &format!("{hook}/services/{WEBHOOK_PATH}")),
            ("GOOGLE_APPLICATION_CREDENTIALS", &google),
            ("AZURE_STORAGE_ACCOUNT_NAME", "planted"),
            ("AZURE_STORAGE_ACCOUNT_KEY", &STANDARD.encode(AZURE_KEY)),
            ("USER", "ann"),
        ];

        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        secrets.extend(constant_secrets());
        Self { served, bmc, webhook_bodies, environment, secrets }
    }

    /// Returns the environment variables for every command.
    pub fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// Returns a pitstop command with all credentials configured and trace logging enabled.
    pub fn command(&self, [kubeconfig, config]: [&str; 2]) -> Command {
        let mut command = pitstop(self.served.home());
        command.arg("--kubeconfig").arg(self.served.sim_dir().join(kubeconfig));
        command.arg("--config").arg(self.served.sim_dir().join(config));
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.args(["--log-level", "trace"]);
        command
    }

    /// Returns the first secret that occurs in `bytes`.
    pub fn find_leak(&self, bytes: &[u8]) -> Option<&str> {
        self.secrets
            .iter()
            .map(String::as_str)
            .find(|secret| memmem::find(bytes, secret.as_bytes()).is_some())
    }

    pub fn secret_count(&self) -> usize {
        self.secrets.len()
    }
}

/// Returns the constant secrets, both as plain text and base64-encoded as in HTTP headers.
fn constant_secrets() -> Vec<String> {
    let plain = [
        PASSPHRASE,
        WRONG_KEY,
        SECRET,
        SESSION_TOKEN,
        EXEC_TOKEN,
        PROXY_PASSWORD,
        WEBHOOK_PATH,
        REFRESH_TOKEN,
        CLIENT_SECRET,
        AZURE_KEY,
        redfish::PASSWORD,
        "PLANTED-token",
    ];

    let mut secrets = Vec::new();
    for secret in plain {
        secrets.push(secret.to_owned());
        secrets.push(STANDARD.encode(secret));
    }
    for pair in [format!("ann:{PROXY_PASSWORD}"), format!("ops:{}", redfish::PASSWORD)] {
        secrets.push(STANDARD.encode(pair));
    }
    secrets
}

/// Lists all files under `dir` recursively.
pub fn list_files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let paths = entries.map(|entry| entry.expect("entry").path());
    paths.flat_map(|path| if path.is_dir() { list_files(&path) } else { vec![path] }).collect()
}

/// Collects every line of key material under `sim`, and the credentials in kubeconfig files.
fn collect_key_material(sim: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for path in list_files(sim) {
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        let mut is_private = false;
        for line in text.lines() {
            is_private =
                (is_private || line.contains("PRIVATE KEY-----") || line.contains("BEGIN CERTIFICATE"))
                    && !line.contains("-----END");
            if is_private && !line.starts_with("-----") {
                found.push(line.trim().to_owned());
            }
            for key in ["client-key-data:", "client-certificate-data:", "token:", "password:"] {
                found.extend(line.trim().strip_prefix(key).map(|value| value.trim().to_owned()));
            }
        }
    }

    found.retain(|secret| secret.len() >= 12);
    found
}

/// Moves the kubeconfig's credentials into an exec plugin. Also writes a kubeconfig whose plugin prints
/// truncated output.
fn install_exec_plugin(sim: &Path) {
    let path = sim.join("kubeconfig");
    let text = std::fs::read_to_string(&path).expect("read");
    let value = |key: &str| {
        let line = text.lines().find_map(|line| line.trim().strip_prefix(key)).expect("a value");
        String::from_utf8(STANDARD.decode(line.trim()).expect("base64")).expect("PEM")
    };

    let credential = serde_json::json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "kind": "ExecCredential",
        "status": {
            "token": EXEC_TOKEN,
            "clientCertificateData": value("client-certificate-data:"),
            "clientKeyData": value("client-key-data:"),
        },
    });

    let credential = credential.to_string();
    let program = write_file(&sim.join("credential.json"), &credential);
    let broken = write_file(&sim.join("broken.json"), &credential[..credential.len() / 2]);
    let users = text.find("users:").expect("users");
    let kubeconfig_for = |file: &str| {
        format!(
            "{}users:\n- name: pitstop-sim-admin\n  user:\n    exec:\n      apiVersion: client.authentication.k8s.io/v1\n      command: cat\n      args: [{file}]\n      interactiveMode: Never\n",
            &text[..users]
        )
    };
    write_file(&sim.join("kubeconfig-broken"), &kubeconfig_for(&broken));
    write_file(&path, &kubeconfig_for(&program));
}

fn write_configs(sim: &Path, recipient: &str, bmc: &redfish::Server, password: &str) {
    let path = sim.join("config.toml");
    let text = std::fs::read_to_string(&path).expect("configuration");
    let table = "[cluster.pitstop-sim.snapshot]\n";
    assert!(text.contains(table), "{text}");
    let text = text
        .replace(table, &format!("{table}upload = \"s3://{BUCKET}/etcd\"\nrecipients = [\"{recipient}\"]\n"));
    let text = format!(
        "{text}\n[cluster.pitstop-sim.bmc.worker-1]\nkind = \"redfish\"\nhost = \"localhost\"\nport = {}\nuser = \"ops\"\npassword_file = \"{password}\"\nfingerprint = \"{}\"\n",
        bmc.port, bmc.fingerprint
    );
    write_file(&path, &text);
    let mistaken = text.replace(recipient, "AGE-SECRET-KEY-1PLANTEDQQPZRY9X8GF2TVDW0S3JN54KHCE6MUA7L");
    write_file(&sim.join("config-mistaken.toml"), &mistaken);
}

async fn start_webhook_server(webhook_bodies: Arc<Mutex<Vec<String>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("address");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let webhook_bodies = Arc::clone(&webhook_bodies);
            tokio::spawn(async move {
                let mut text = String::new();
                let mut buf = [0; 4096];
                while !text.contains("\"}") {
                    match socket.read(&mut buf).await {
                        Ok(count @ 1..) => text.push_str(&String::from_utf8_lossy(&buf[..count])),
                        _ => break,
                    }
                }
                let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default();
                webhook_bodies.lock().expect("lock").push(body);
                let _ = socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
            });
        }
    });
    format!("http://{address}")
}
