//! Runs the kubeconfig's exec credential plugins, which print a token or a client certificate.
//!
//! Credentials from plugins and OIDC providers are cached for the whole process until they expire or a server rejects
//! them. A plugin's messages to the user, such as a device code, are shown immediately: on stderr, or in the log while
//! the console is open.

use super::oidc;
use crate::backend::error::Error;
use crate::backend::process;
use crate::domain::report::FailureKind;
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use ::kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{ChildStderr, Command};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The timeout for a plugin that prints no messages while the console is open.
const SILENT: Duration = Duration::from_mins(1);
/// The extra time for a plugin that printed a message and may be waiting for a browser login. Device codes are valid
/// for 15 minutes.
const TOLD: Duration = Duration::from_mins(14);
/// Credentials that expire within this margin are not used.
pub(super) const MARGIN: jiff::SignedDuration = jiff::SignedDuration::from_secs(10);
/// The operation name in login errors.
pub(super) const OP: &str = "log in";

/// A token or client certificate from a plugin or OIDC provider.
#[derive(Clone)]
pub(super) struct Credential {
    pub user: AuthInfo,
    /// When the credential expires. If `None`, it is used until the server rejects it.
    pub until: Option<jiff::Timestamp>,
    /// The latest OIDC refresh token.
    pub renewal: Option<String>,
    pub made: Instant,
}

impl Credential {
    /// Creates a bearer token credential.
    pub fn token(token: String, until: Option<jiff::Timestamp>) -> Self {
        let user = AuthInfo { token: Some(token.into()), ..AuthInfo::default() };
        Self { user, until, renewal: None, made: Instant::now() }
    }

    /// Replaces the user's plugin or auth provider with this credential.
    pub fn apply(self, user: &mut AuthInfo) {
        (user.exec, user.auth_provider) = (None, None);
        user.token = self.user.token;
        if self.user.client_certificate_data.is_some() {
            user.client_certificate_data = self.user.client_certificate_data;
            user.client_key_data = self.user.client_key_data;
        }
    }
}

type CredentialSlot = Arc<tokio::sync::Mutex<Option<Credential>>>;

/// Cached credentials, keyed by the serialized plugin or provider configuration.
static KEPT: Mutex<BTreeMap<String, CredentialSlot>> = Mutex::new(BTreeMap::new());
static LISTENER: Mutex<Option<mpsc::Sender<String>>> = Mutex::new(None);

/// Detaches credential plugins from the terminal, and returns a channel that receives their stderr lines.
pub fn hear_plugins() -> mpsc::Receiver<String> {
    let (to, from) = mpsc::channel(64);
    *LISTENER.lock() = Some(to);
    from
}

fn listener() -> Option<mpsc::Sender<String>> {
    let listener = LISTENER.lock();
    listener.clone().filter(|to| !to.is_closed())
}

/// Returns a cached or new credential from the user's plugin or OIDC provider.
///
/// Returns `None` if the user has neither, or has a static credential that takes precedence. `rejected_since` is when a
/// rejected credential was first used, and cached credentials older than that are discarded.
pub(super) async fn credential(
    user: &AuthInfo,
    refused: Option<Instant>,
) -> Result<Option<Credential>, Error> {
    if let Some(provider) = &user.auth_provider
        && provider.name == "gcp"
        && !provider.config.contains_key("cmd-path")
        && user.token.is_none()
    {
        let words =
            "the kubeconfig has its old login (auth-provider gcp), which kubectl does not know any more";
        return Err(Error::new(FailureKind::Unauthorized, OP, "at Google Cloud", words).hint(
            "install gke-gcloud-auth-plugin, then: gcloud container clusters get-credentials CLUSTER",
        ));
    }
    let provider = user.auth_provider.as_ref().filter(|provider| provider.name == "oidc");
    let has_password = user.username.is_some() && user.password.is_some();
    let exec = user.exec.as_ref().filter(|_| {
        !(has_password || user.auth_provider.is_some() || user.token.is_some() || user.token_file.is_some())
    });
    let described = match (provider, exec) {
        (Some(provider), _) => format!("{:?}", provider.config.iter().collect::<BTreeMap<_, _>>()),
        (None, Some(exec)) => serde_json::json!([exec, exec.cluster]).to_string(),
        (None, None) => return Ok(None),
    };
    let slot = KEPT.lock().entry(described).or_default().clone();
    let mut slot = slot.lock().await;
    let soon = jiff::Timestamp::now() + MARGIN;
    let serves = |known: &&Credential| {
        known.until.is_none_or(|until| until > soon) && refused.is_none_or(|refused| known.made > refused)
    };
    if let Some(known) = slot.as_ref().filter(serves) {
        return Ok(Some(known.clone()));
    }
    let renewal = slot.as_ref().and_then(|known| known.renewal.clone());
    let made = match (provider, exec) {
        (Some(provider), _) => oidc::log_in(provider, renewal, refused.is_some()).await?,
        (None, Some(exec)) => run(exec, listener()).await?,
        (None, None) => return Ok(None),
    };
    *slot = Some(made.clone());
    Ok(Some(made))
}

#[derive(Deserialize)]
struct PluginResponse {
    status: Option<PluginStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PluginStatus {
    expiration_timestamp: Option<String>,
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

async fn run(exec: &ExecConfig, listener: Option<mpsc::Sender<String>>) -> Result<Credential, Error> {
    let name = exec.command.as_deref().filter(|name| !name.is_empty()).ok_or_else(|| {
        Error::new(FailureKind::Local, OP, "", "the kubeconfig's user has exec without a command")
    })?;
    let failure = |message: &str| Error::new(FailureKind::Unauthorized, OP, format!("with {name}"), message);
    let wants = exec.interactive_mode.as_ref();
    let may_ask =
        listener.is_none() && wants != Some(&ExecInteractiveMode::Never) && std::io::stdin().is_terminal();
    if wants == Some(&ExecInteractiveMode::Always) && !may_ask {
        return Err(failure("this credential plugin asks questions, and nobody can answer them here")
            .hint("log in with kubectl in a terminal first, then retry"));
    }
    let mut command = command(exec, name, may_ask);
    command.stderr(if listener.is_some() { Stdio::piped() } else { Stdio::inherit() });
    let mut child = command.spawn().map_err(|error| unstarted(failure, exec, &error))?;
    let said = Mutex::new(Vec::new());
    let words = || said.lock().clone();
    let output = match (child.stderr.take(), listener) {
        (Some(from), Some(to)) => {
            let ended = async { tokio::join!(child.wait_with_output(), hear(name, from, &to, &said)).0 };
            let patience = async {
                tokio::time::sleep(SILENT).await;
                if !words().is_empty() {
                    tokio::time::sleep(TOLD).await;
                }
            };
            tokio::select! {
                output = ended => output,
                () = patience => {
                    let late = words().iter().fold(failure("the credential plugin does not end"), Error::because);
                    return Err(late.hint("log in with kubectl first, then retry"));
                }
            }
        }
        _ => child.wait_with_output().await,
    };
    let output = output.map_err(|error| failure("its output cannot be read").because(error.to_string()))?;
    if !output.status.success() {
        let failed = failure(&format!("the credential plugin failed ({})", output.status));
        let failed = words().iter().fold(failed, Error::because);
        return Err(failed.hint("log in with kubectl first, then retry"));
    }
    read(&output.stdout).map_err(|why| match told(&output.stdout) {
        None => failure(why),
        Some(words) => failure("the credential plugin gave no credential").because(words),
    })
}

fn command(exec: &ExecConfig, name: &str, may_ask: bool) -> Command {
    let mut command = process::command(name);
    command.args(exec.args.iter().flatten());
    for pair in exec.env.iter().flatten() {
        if let (Some(name), Some(value)) = (pair.get("name"), pair.get("value")) {
            command.env(name, value);
        }
    }
    let cluster = exec.cluster.as_ref().filter(|_| exec.provide_cluster_info);
    let mut spec = serde_json::json!({ "interactive": may_ask });
    if let Some(cluster) = cluster {
        spec["cluster"] = serde_json::json!(cluster);
    }
    let info = serde_json::json!({ "apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec });
    command.env("KUBERNETES_EXEC_INFO", info.to_string());
    command.stdin(if may_ask { Stdio::inherit() } else { Stdio::null() });
    command
}

fn unstarted(failure: impl Fn(&str) -> Error, exec: &ExecConfig, error: &std::io::Error) -> Error {
    let failed = match error.kind() {
        std::io::ErrorKind::NotFound => {
            failure("this credential plugin of the kubeconfig is not installed, or not on PATH")
        }
        _ => failure("this credential plugin of the kubeconfig cannot be started").because(error.to_string()),
    };
    match exec.install_hint.as_deref().map(clean).filter(|hint| !hint.trim().is_empty()) {
        Some(hint) => failed.hint(hint.trim()),
        None => failed.hint("install the command that the kubeconfig's user names under exec"),
    }
}

/// Forwards the plugin's stderr to the console, and collects it for error messages.
async fn hear(name: &str, from: ChildStderr, to: &mpsc::Sender<String>, said: &Mutex<Vec<String>>) {
    let mut lines = BufReader::new(from).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let line = clean(line.trim());
        if line.is_empty() {
            continue;
        }
        // The receiver is gone if the console is closing.
        let _ = to.send(format!("{name}: {line}")).await;
        said.lock().push(line);
    }
}

/// Extracts a message such as `session expired, run ...` that a plugin printed instead of a credential. Output that is
/// not prose may contain a token and is not returned.
fn told(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty())?;
    let is_prose = line.split_whitespace().count() >= 3 && !line.contains(['{', '"', '=']);
    is_prose.then(|| scrub(&clean(line)).chars().take(200).collect())
}

fn read(output: &[u8]) -> Result<Credential, &'static str> {
    let answer: PluginResponse =
        serde_saphyr::from_slice(output).map_err(|_| "the credential plugin's answer cannot be read")?;
    let status = answer.status.ok_or("the credential plugin's answer has no status")?;
    let until = match status.expiration_timestamp.as_deref().filter(|text| !text.is_empty()) {
        Some(text) => Some(
            text.parse().map_err(|_| "the credential plugin's answer ends at no time that can be read")?,
        ),
        None => None,
    };
    let mut user = AuthInfo {
        token: status.token.filter(|token| !token.is_empty()).map(Into::into),
        ..AuthInfo::default()
    };
    if let (Some(certificate), Some(key)) = (status.client_certificate_data, status.client_key_data) {
        user.client_certificate_data = Some(STANDARD.encode(certificate));
        user.client_key_data = Some(STANDARD.encode(key).into());
    }
    if user.token.is_none() && user.client_certificate_data.is_none() {
        return Err("the credential plugin gave neither a token nor a client certificate with its key");
    }
    Ok(Credential { user, until, renewal: None, made: Instant::now() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin(script: &str) -> ExecConfig {
        let text = serde_json::json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script],
            "installHint": "Install corp-login from the wiki",
        });
        serde_json::from_value(text).expect("a plugin")
    }

    #[tokio::test]
    async fn what_a_plugin_says_reaches_the_screen_before_it_ends() {
        let (to, mut heard) = mpsc::channel(4);
        let dir = tempfile::tempdir().expect("a directory");
        let pipe = dir.path().join("go");
        let script = format!(
            "mkfifo {0}; echo 'enter ABCD-1234' >&2; read go < {0}; echo '{{\"status\":{{\"token\":\"t\"}}}}'",
            pipe.display()
        );
        let login = tokio::spawn(async move { run(&plugin(&script), Some(to)).await });
        assert_eq!(heard.recv().await.as_deref(), Some("sh: enter ABCD-1234"));
        tokio::task::spawn_blocking(move || std::fs::write(pipe, "go\n"))
            .await
            .expect("a task")
            .expect("told");
        let credential = login.await.expect("a task").unwrap_or_else(|error| panic!("{error}"));
        assert!(credential.user.token.is_some() && credential.until.is_none());
    }

    #[tokio::test]
    async fn a_failure_names_the_program_and_shows_no_answer() {
        let (to, _heard) = mpsc::channel(4);
        let fails = async |exec: &ExecConfig| match run(exec, Some(to.clone())).await {
            Ok(_) => panic!("logged in"),
            Err(error) => error.to_string(),
        };
        let words = fails(&plugin("echo s3cret; echo expired >&2; exit 3")).await;
        assert!(
            words.contains("with sh") && words.contains("expired") && !words.contains("s3cret"),
            "{words}"
        );
        let words = fails(&plugin("echo s3cret")).await;
        assert!(words.contains("cannot be read") && !words.contains("s3cret"), "{words}");
        let words = fails(&plugin("echo 'Session expired, run corp login --now'")).await;
        assert!(words.contains("Session expired, run corp login --now"), "{words}");
        let words = fails(&plugin("echo '{}'")).await;
        assert!(words.contains("no status"), "{words}");
        let absent = ExecConfig { command: Some("no-such-login".to_owned()), ..plugin("") };
        let words = fails(&absent).await;
        assert!(
            words.contains("no-such-login") && words.contains("Install corp-login from the wiki"),
            "{words}"
        );
    }

    #[tokio::test]
    async fn a_plugin_runs_once_until_its_answer_ends_or_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let count = dir.path().join("runs");
        let counted = |end: &str| {
            let answer = format!("{{\"status\":{{\"token\":\"t\",\"expirationTimestamp\":\"{end}\"}}}}");
            let exec = plugin(&format!("echo run >> {}; echo '{answer}'", count.display()));
            AuthInfo { exec: Some(exec), ..AuthInfo::default() }
        };
        let runs = || std::fs::read_to_string(&count).map_or(0, |text| text.lines().count());
        let exec = counted("2099-01-01T00:00:00Z");
        let (first, second) = tokio::join!(credential(&exec, None), credential(&exec, None));
        assert!(first.is_ok() && second.is_ok());
        assert_eq!(runs(), 1);
        let refused = Instant::now();
        for _ in 0..2 {
            assert!(credential(&exec, Some(refused)).await.is_ok());
            assert_eq!(runs(), 2, "a newer one serves whoever was refused too");
        }
        let ended = counted("2001-01-01T00:00:00Z");
        for wanted in [3, 4] {
            assert!(credential(&ended, None).await.is_ok());
            assert_eq!(runs(), wanted);
        }
    }
}
