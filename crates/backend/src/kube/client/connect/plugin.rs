//! Runs the kubeconfig's exec credential plugins, which print a token or a client certificate.
//!
//! Credentials from plugins and OIDC providers are cached for the whole process until they expire or a server
//! rejects them. A plugin's messages to the user, such as a device code, are shown immediately: on stderr, or
//! in the log while the console is open.
//!
//! Each renewal runs in its own task, so that a login is not aborted when the request that needed it is.

use super::login::{self, LoginEvent};
use super::oidc;
use crate::{Error, Result, process};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use parking_lot::Mutex;
use pitstop_domain::FailureKind;
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::text::sanitize;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{ChildStderr, Command};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How much of a plugin's standard error the console reads.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// The timeout for a plugin while the console is open, where Ctrl-C cannot end it. Device codes are valid for
/// 15 minutes.
const CONSOLE_TIMEOUT: Duration = Duration::from_mins(15);
/// How long a plugin may run before it is assumed to be waiting for the user.
const NOTICE_DELAY: Duration = Duration::from_secs(3);
/// How long a failed renewal is reused, so that the requests that waited for it do not each start another.
const FAILURE_TTL: Duration = Duration::from_secs(1);
/// Credentials that expire within this margin are not used.
pub(super) const EXPIRY_MARGIN: jiff::SignedDuration = jiff::SignedDuration::from_secs(10);
/// The operation name in login errors.
pub(super) const OP: &str = "log in";

/// A token or client certificate from a plugin or OIDC provider.
#[derive(Clone)]
pub(super) struct Credential {
    pub user: AuthInfo,
    /// When the credential expires. If `None`, it is used until the server rejects it.
    pub expires_at: Option<jiff::Timestamp>,
    pub refresh_token: Option<oidc::RefreshToken>,
    pub created_at: Instant,
}

impl Credential {
    /// Creates a bearer token credential.
    pub fn from_token(token: String, expires_at: Option<jiff::Timestamp>) -> Self {
        let user = AuthInfo { token: Some(token.into()), ..AuthInfo::default() };
        Self { user, expires_at, refresh_token: None, created_at: Instant::now() }
    }

    /// Replaces the user's plugin or auth provider with this credential.
    pub fn apply(self, user: &mut AuthInfo) {
        user.exec = None;
        user.auth_provider = None;
        user.token = self.user.token;
        if self.user.client_certificate_data.is_some() {
            user.client_certificate_data = self.user.client_certificate_data;
            user.client_key_data = self.user.client_key_data;
        }
    }
}

/// The results of the last successful and the last failed renewal. It is locked during a renewal.
#[derive(Default)]
struct CredentialSlot {
    credential: Option<Credential>,
    failure: Option<(Instant, Error)>,
}

/// Cached credentials, keyed by the plugin's configuration or the OIDC user.
static CACHE: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<CredentialSlot>>>> = Mutex::new(BTreeMap::new());

/// Returns a cached or new credential from the user's plugin or OIDC provider.
///
/// Returns `None` if the user has neither, or has a static credential that takes precedence. `rejected_since`
/// is when a rejected credential was first used, and cached credentials older than that are discarded.
pub(super) async fn obtain_credential(
    user: &AuthInfo,
    rejected_since: Option<Instant>,
) -> Result<Option<Credential>> {
    if let Some(provider) = &user.auth_provider
        && provider.name == "gcp"
        && !provider.config.contains_key("cmd-path")
        && user.token.is_none()
    {
        let message = "the kubeconfig uses auth-provider gcp, which kubectl no longer supports";
        return Err(Error::new(FailureKind::Unauthorized, OP, "to Google Cloud", message).hint(
            "install gke-gcloud-auth-plugin, then run gcloud container clusters get-credentials CLUSTER",
        ));
    }

    let provider = user.auth_provider.as_ref().filter(|provider| provider.name == "oidc");
    let has_password = user.username.is_some() && user.password.is_some();
    let exec = user.exec.as_ref().filter(|_| {
        !(has_password || user.auth_provider.is_some() || user.token.is_some() || user.token_file.is_some())
    });
    match (provider.map(|provider| provider.config.clone()), exec.cloned()) {
        (Some(settings), _) => {
            let key = oidc::cache_key(&settings);
            let renew = move |last| oidc::authenticate(settings, last, rejected_since.is_some());
            cached_or_renewed(key, rejected_since, renew).await.map(Some)
        }
        (None, Some(exec)) => {
            let key = serde_json::json!([exec, exec.cluster]).to_string();
            let renew = move |_| async move { run_plugin(&exec, login::console_sender()).await };
            cached_or_renewed(key, rejected_since, renew).await.map(Some)
        }
        (None, None) => Ok(None),
    }
}

/// Returns the cached credential if it is usable, or else passes it to `renew`, which runs in its own task.
async fn cached_or_renewed<F: Future<Output = Result<Credential>> + Send + 'static>(
    key: String,
    rejected_since: Option<Instant>,
    renew: impl FnOnce(Option<Credential>) -> F,
) -> Result<Credential> {
    let slot = CACHE.lock().entry(key).or_default().clone();
    let mut slot = slot.lock_owned().await;
    let threshold = jiff::Timestamp::now() + EXPIRY_MARGIN;
    let is_usable = |cached: &&Credential| {
        cached.expires_at.is_none_or(|expires_at| expires_at > threshold)
            && rejected_since.is_none_or(|rejected_since| cached.created_at > rejected_since)
    };
    if let Some(cached) = slot.credential.as_ref().filter(is_usable) {
        return Ok(cached.clone());
    }
    if let Some((_, error)) = slot.failure.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_TTL) {
        return Err(error.clone());
    }

    let renewal = renew(slot.credential.clone());
    let task = tokio::spawn(async move {
        let result = renewal.await;
        match &result {
            Ok(credential) => slot.credential = Some(credential.clone()),
            Err(error) => slot.failure = Some((Instant::now(), error.clone())),
        }
        result
    });
    task.await.map_err(|error| Error::local(OP, "", "the login was interrupted").because(error))?
}

#[derive(Deserialize)]
struct ExecCredential {
    status: Option<ExecCredentialStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredentialStatus {
    expiration_timestamp: Option<String>,
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

async fn run_plugin(exec: &ExecConfig, sender: Option<mpsc::Sender<String>>) -> Result<Credential> {
    let name = exec
        .command
        .as_deref()
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Error::local(OP, "", "exec.command is not set for the kubeconfig user"))?;
    super::kuberc::check_plugin(name).map_err(|reason| {
        let message = format!("the credential plugin {} is not allowed by {reason}", sanitize(name));
        Error::local(OP, "", message).hint("if you trust that program, allow it in that file")
    })?;
    let failure = |message: &str| Error::new(FailureKind::Unauthorized, OP, format!("with {name}"), message);

    let mode = exec.interactive_mode.as_ref();
    let is_interactive =
        sender.is_none() && mode != Some(&ExecInteractiveMode::Never) && std::io::stdin().is_terminal();
    if mode == Some(&ExecInteractiveMode::Always) && !is_interactive {
        return Err(failure("the credential plugin requires an interactive terminal")
            .hint("log in with kubectl in a terminal first, then retry"));
    }

    let mut command = build_command(exec, name, is_interactive);
    command.stderr(if sender.is_some() { Stdio::piped() } else { Stdio::inherit() });
    let _terminal = sender.is_none().then(login::borrow_terminal);

    let mut child = command.spawn().map_err(|error| spawn_error(failure, exec, &error))?;
    let messages = Mutex::new(Vec::new());
    let collected = || messages.lock().clone();
    let stderr = child.stderr.take().zip(sender.as_ref());
    let forwarded = async {
        if let Some((stderr, tx)) = stderr {
            forward_stderr(name, stderr, tx, &messages).await;
        }
    };

    let deadline = async {
        tokio::time::sleep(NOTICE_DELAY).await;
        let text = format!("waiting for your login (credential plugin {})", sanitize(name));
        if let Some(tx) = &sender {
            // The receiver is gone if the console is closing.
            let _ = tx.send(text).await;
            tokio::time::sleep(CONSOLE_TIMEOUT).await;
        } else {
            login::report(LoginEvent::Notice(&text));
            std::future::pending::<()>().await;
        }
    };

    let output = tokio::select! {
        (output, ()) = futures::future::join(process::collect_output(child), forwarded) => output,
        () = deadline => {
            let timed_out = collected().iter().fold(failure("the credential plugin timed out"), Error::because);
            return Err(timed_out.hint("log in with kubectl first, then retry"));
        }
    };

    let output = output.map_err(|error| failure("could not read the plugin's output").because(error))?;
    if !output.status.success() {
        let failed = failure(&format!("the credential plugin failed ({})", output.status));
        let failed = collected().iter().fold(failed, Error::because);
        return Err(failed.hint("log in with kubectl first, then retry"));
    }

    parse_credential(&output.stdout).map_err(|reason| match extract_message(&output.stdout) {
        None => failure(reason),
        Some(collected) => failure("the credential plugin returned no credentials").because(collected),
    })
}

fn build_command(exec: &ExecConfig, name: &str, is_interactive: bool) -> Command {
    let mut command = process::command(name);
    command.args(exec.args.iter().flatten());
    for pair in exec.env.iter().flatten() {
        if let (Some(name), Some(value)) = (pair.get("name"), pair.get("value")) {
            command.env(name, value);
        }
    }

    let mut spec = serde_json::json!({ "interactive": is_interactive });
    if let Some(cluster) = exec.cluster.as_ref().filter(|_| exec.provide_cluster_info) {
        spec["cluster"] = serde_json::json!(cluster);
    }

    let info = serde_json::json!({ "apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec });
    command.env("KUBERNETES_EXEC_INFO", info.to_string());
    command.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() });
    command
}

fn spawn_error(failure: impl Fn(&str) -> Error, exec: &ExecConfig, error: &std::io::Error) -> Error {
    let failed = match error.kind() {
        std::io::ErrorKind::NotFound => failure("the credential plugin is not installed or not on PATH"),
        _ => failure("could not start the credential plugin").because(error),
    };
    match exec.install_hint.as_deref().map(sanitize).filter(|hint| !hint.trim().is_empty()) {
        Some(hint) => failed.hint(hint.trim()),
        None => failed.hint("install the program set in the kubeconfig user's exec.command"),
    }
}

/// Forwards the plugin's stderr to the console, and collects it for error messages.
async fn forward_stderr(
    name: &str,
    stderr: ChildStderr,
    tx: &mpsc::Sender<String>,
    messages: &Mutex<Vec<String>>,
) {
    let mut lines = BufReader::new(stderr.take(MAX_MESSAGE_BYTES)).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let line = sanitize(line.trim());
        if line.is_empty() {
            continue;
        }
        // The receiver is gone if the console is closing.
        let _ = tx.send(format!("{name}: {line}")).await;
        messages.lock().push(line);
    }
}

/// Extracts a message such as `session expired, run ...` that a plugin printed instead of a credential.
/// Output that is not prose may contain a token and is not returned.
fn extract_message(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty())?;
    let is_prose = line.split_whitespace().count() >= 3 && !line.contains(['{', '"', '=']);
    is_prose.then(|| clean(line).chars().take(200).collect())
}

fn parse_credential(output: &[u8]) -> Result<Credential, &'static str> {
    let response: ExecCredential =
        serde_saphyr::from_slice(output).map_err(|_| "invalid response from the credential plugin")?;
    let status = response.status.ok_or("the credential plugin's response has no status")?;
    let expires_at = status.expiration_timestamp.filter(|text| !text.is_empty()).map(|text| text.parse());
    let expires_at = expires_at
        .transpose()
        .map_err(|_| "the credential plugin returned an invalid expirationTimestamp")?;

    let token = status.token.filter(|token| !token.is_empty()).map(Into::into);
    let mut user = AuthInfo { token, ..AuthInfo::default() };
    if let (Some(certificate), Some(key)) = (status.client_certificate_data, status.client_key_data) {
        user.client_certificate_data = Some(STANDARD.encode(certificate));
        user.client_key_data = Some(STANDARD.encode(key).into());
    }
    if user.token.is_none() && user.client_certificate_data.is_none() {
        return Err("the credential plugin returned neither a token nor a client certificate and key");
    }
    Ok(Credential { user, expires_at, refresh_token: None, created_at: Instant::now() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell_plugin(script: &str) -> ExecConfig {
        let text = serde_json::json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script],
            "installHint": "Install corp-login from the wiki",
        });
        serde_json::from_value(text).expect("a plugin")
    }

    #[tokio::test]
    async fn forwards_stderr_before_plugin_exits() {
        let (tx, mut rx) = mpsc::channel(4);
        let dir = tempfile::tempdir().expect("a directory");
        let pipe = dir.path().join("go");
        let script = format!(
            "mkfifo {0}; echo 'enter ABCD-1234' >&2; read go < {0}; echo '{{\"status\":{{\"token\":\"t\"}}}}'",
            pipe.display()
        );
        let login = tokio::spawn(async move { run_plugin(&shell_plugin(&script), Some(tx)).await });
        assert_eq!(rx.recv().await.as_deref(), Some("sh: enter ABCD-1234"));

        tokio::task::spawn_blocking(move || std::fs::write(pipe, "go\n"))
            .await
            .expect("a task")
            .expect("reported");
        let credential = login.await.expect("a task").unwrap_or_else(|error| panic!("{error}"));
        assert!(credential.user.token.is_some() && credential.expires_at.is_none());
    }

    #[tokio::test]
    async fn announces_wait_for_silent_plugin() {
        let (tx, mut rx) = mpsc::channel(4);
        let login = tokio::spawn(async move { run_plugin(&shell_plugin("exec sleep 60"), Some(tx)).await });
        tokio::time::pause();
        assert_eq!(rx.recv().await.as_deref(), Some("waiting for your login (credential plugin sh)"));
        tokio::time::sleep(Duration::from_mins(10)).await;
        assert!(!login.is_finished());
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_failed_login() {
        let dir = tempfile::tempdir().expect("a directory");
        let count = dir.path().join("runs");
        let exec = shell_plugin(&format!("echo run >> {}; exit 1", count.display()));
        let user = AuthInfo { exec: Some(exec), ..AuthInfo::default() };
        let results = futures::future::join_all((0..4).map(|_| obtain_credential(&user, None))).await;
        assert!(results.iter().all(Result::is_err));
        assert_eq!(std::fs::read_to_string(&count).expect("a run"), "run\n");
    }

    #[tokio::test]
    async fn errors_name_plugin_without_leaking_output() {
        let (tx, _rx) = mpsc::channel(4);
        let fails = async |exec: &ExecConfig| match run_plugin(exec, Some(tx.clone())).await {
            Ok(_) => panic!("logged in"),
            Err(error) => error.to_string(),
        };
        let message = fails(&shell_plugin("echo s3cret; echo expired >&2; exit 3")).await;
        assert!(
            message.contains("with sh") && message.contains("expired") && !message.contains("s3cret"),
            "{message}"
        );

        let message = fails(&shell_plugin("echo s3cret")).await;
        assert!(message.contains("invalid response") && !message.contains("s3cret"), "{message}");
        let message = fails(&shell_plugin("echo 'Session expired, run corp login --now'")).await;
        assert!(message.contains("Session expired, run corp login --now"), "{message}");

        let message = fails(&shell_plugin("echo '{}'")).await;
        assert!(message.contains("no status"), "{message}");

        let absent = ExecConfig { command: Some("no-such-login".to_owned()), ..shell_plugin("") };
        let message = fails(&absent).await;
        assert!(
            message.contains("no-such-login") && message.contains("Install corp-login from the wiki"),
            "{message}"
        );
    }

    #[tokio::test]
    async fn caches_credential_until_expired_or_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let count = dir.path().join("runs");
        let counted = |expiry: &str| {
            let response = format!("{{\"status\":{{\"token\":\"t\",\"expirationTimestamp\":\"{expiry}\"}}}}");
            let exec = shell_plugin(&format!("echo run >> {}; echo '{response}'", count.display()));
            AuthInfo { exec: Some(exec), ..AuthInfo::default() }
        };

        let runs = || std::fs::read_to_string(&count).map_or(0, |text| text.lines().count());
        let exec = counted("2099-01-01T00:00:00Z");
        let (first, second) = tokio::join!(obtain_credential(&exec, None), obtain_credential(&exec, None));
        assert!(first.is_ok() && second.is_ok());
        assert_eq!(runs(), 1);

        let rejected_since = Instant::now();
        for _ in 0..2 {
            assert!(obtain_credential(&exec, Some(rejected_since)).await.is_ok());
            assert_eq!(runs(), 2, "other rejected requests reuse the newer credential");
        }

        let expired = counted("2001-01-01T00:00:00Z");
        for expected in [3, 4] {
            assert!(obtain_credential(&expired, None).await.is_ok());
            assert_eq!(runs(), expected);
        }
    }
}
