//! Classifies failed API requests by status code, reason and error source, and adds messages and hints.

use super::answer::pause;
use super::denial::Denial;
use super::refusal;
use super::request::ApiRequest;
use crate::backend::error::{Error, error_chain, root_cause};
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use serde::Deserialize;
use std::error::Error as StdError;
use std::time::Duration;

/// The `Status` object in an API error response.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ApiStatus {
    pub message: String,
    pub reason: String,
    pub code: u16,
    pub details: Option<StatusDetails>,
}

/// The `details` of a `Status`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct StatusDetails {
    pub name: String,
    pub kind: String,
    pub causes: Option<Vec<StatusCause>>,
    pub retry_after_seconds: u64,
}

/// An entry in `details.causes`. The API serializes its type as `reason`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct StatusCause {
    pub reason: String,
    pub message: String,
}

impl ApiStatus {
    /// Parses an error response. A body that is not a `Status`, such as a proxy's error page or a load-shedding
    /// message, is truncated and used as the message.
    pub(super) fn read(body: &[u8]) -> Self {
        let parsed: Option<Self> = serde_json::from_slice(body).ok();
        parsed.filter(|status| status.code != 0 || !status.message.is_empty()).unwrap_or_else(|| {
            let text: String = String::from_utf8_lossy(body).chars().take(300).collect();
            Self { message: text.trim().to_owned(), ..Self::default() }
        })
    }

    pub(super) fn causes(&self) -> &[StatusCause] {
        self.details.as_ref().and_then(|details| details.causes.as_deref()).unwrap_or_default()
    }
}

/// Returns whether a 403 came from the authorizer (`User "ann" cannot list resource "nodes"`) rather than from
/// admission.
pub(super) fn is_by_role(body: &[u8]) -> bool {
    let status = ApiStatus::read(body);
    status.message.contains("User \"") && status.message.contains("\" cannot ")
}

/// The client's identity, used in authentication and authorization errors.
#[derive(Debug, Clone, Default)]
pub(super) struct UserName {
    /// The name of the kubeconfig user, or empty if there is none.
    pub user: String,
    pub context: String,
    /// The kind of credentials, such as `token` or `client certificate`.
    pub credentials: &'static str,
    /// The user impersonated with `--as`.
    pub acting_as: Option<String>,
}

/// Converts an HTTP error response into an `Error`. For an eviction or deletion, also classifies the refusal.
pub(super) fn status(
    ask: &ApiRequest,
    code: u16,
    retry_after: Option<Duration>,
    body: &[u8],
    who: &UserName,
) -> Error {
    let status = ApiStatus { code, ..ApiStatus::read(body) };
    let error = said(ask, &status, retry_after, who);
    match &ask.eviction {
        Some(pod) => refusal::refused(pod, ask.right(), &status, error),
        None => error,
    }
}

/// Converts a failure `Status` into an `Error` with a hint.
pub(super) fn said(
    ask: &ApiRequest,
    status: &ApiStatus,
    retry_after: Option<Duration>,
    who: &UserName,
) -> Error {
    let asked = status.details.as_ref().and_then(|details| pause(details.retry_after_seconds));
    let code = status.code;
    let mut error =
        Error::new(kind(status, ask.changes()), ask.op, &ask.target, words(code, status)).with_code(code);
    error.retry_after = retry_after.or(asked);
    for cause in status.causes() {
        if !cause.message.is_empty() && !status.message.contains(&cause.message) {
            error = error.because(&cause.message);
        }
    }
    match Denial::read(&status.message) {
        Some(Denial::Silent { .. }) => {
            return Error { kind: FailureKind::Unreachable, ..error }.hint(refusal::SILENT);
        }
        // A 409 or 429 keeps its kind, because eviction callers classify it by its cause.
        Some(_) if !matches!(code, 409 | 429) => {
            return Error { kind: FailureKind::Refused, ..error }.hint(refusal::ASK);
        }
        _ => {}
    }
    match error.kind {
        FailureKind::Unauthorized => unauthorized(error, who),
        FailureKind::Forbidden => {
            let rule = ask.rule().map_or_else(String::new, |rule| format!(": {rule}"));
            match &who.acting_as {
                Some(name) => error
                    .hint(format!("pitstop acts as {name} (--as); a role of that user must allow it{rule}")),
                None if status.message.contains("\"system:anonymous\"") => error.hint(nobody(who)),
                None => error.hint(format!("a role bound to this user must allow it{rule}")),
            }
        }
        _ => error,
    }
}

fn nobody(who: &UserName) -> String {
    format!("context {} names no user, so no credentials were sent: add one to it", who.context)
}

fn unauthorized(error: Error, who: &UserName) -> Error {
    if who.user.is_empty() && who.credentials.is_empty() {
        return error.hint(nobody(who));
    }
    let what = if who.credentials.is_empty() { "credentials" } else { who.credentials };
    let user = if who.user.is_empty() { String::new() } else { format!(" of user \"{}\"", who.user) };
    let mut error = error;
    error.message = format!("the server refused the {what}{user} (401)");
    error.hint(format!("log in again for context {}, then retry", who.context))
}

fn words(code: u16, status: &ApiStatus) -> String {
    if status.message.is_empty() { format!("the server answered {code}") } else { status.message.clone() }
}

/// Message fragments that the API server relays from an etcd that has no leader, has lost quorum or is shutting down.
/// These errors have no reason or cause.
const OF_ETCD: [&str; 3] = ["etcdserver: ", "code = Unavailable", "transport is closing"];

fn kind(status: &ApiStatus, is_change: bool) -> FailureKind {
    match (status.code, status.reason.as_str()) {
        // A 500 on a read comes from the server itself, whereas on a write it may be a webhook's denial.
        (500, _) if !is_change || OF_ETCD.iter().any(|words| status.message.contains(words)) => {
            FailureKind::Timeout
        }
        (410, _) | (_, "Expired") => FailureKind::Gone,
        (401, _) => FailureKind::Unauthorized,
        (403, _) => FailureKind::Forbidden,
        (404, _) => FailureKind::NotFound,
        (409, _) => FailureKind::Conflict,
        (429, _) => FailureKind::Throttled,
        (408 | 504, _) | (_, "Timeout" | "ServerTimeout") => FailureKind::Timeout,
        // A proxy in front of a dead server returns 502 or 503.
        (502 | 503, _) => FailureKind::Unreachable,
        (400..=499, _) => FailureKind::Refused,
        _ => FailureKind::Unexpected,
    }
}

/// Converts an error that occurred before any response. The flag is `true` if no connection was established, so another
/// endpoint may be tried.
pub(super) fn transport(ask: &ApiRequest, server: &str, error: &::kube::Error) -> (Error, bool) {
    if let Some(auth) = find::<::kube::client::AuthError>(error) {
        return (credentials(ask.op, auth), false);
    }
    if let Some(tls) = find::<rustls::Error>(error) {
        return (untrusted(ask, server, tls), false);
    }
    let is_connect = find::<hyper_util::client::legacy::Error>(error)
        .is_some_and(hyper_util::client::legacy::Error::is_connect);
    let error_kind = find::<std::io::Error>(error).map(std::io::Error::kind);
    let base = |kind, message: String| Error::new(kind, ask.op, &ask.target, message);
    if is_connect {
        let (kind, why) = match error_kind {
            Some(std::io::ErrorKind::ConnectionRefused) => (FailureKind::Unreachable, "refuses connections"),
            Some(std::io::ErrorKind::TimedOut) => (FailureKind::Unreachable, "does not answer"),
            _ => (FailureKind::Unreachable, "cannot be reached"),
        };
        let failure =
            base(kind, format!("{server} {why}")).because(root_cause(error).to_string()).hint(format!(
                "{} shows the address; when it is right, look at the API server's host",
                crate::cmd!("kubectl config view")
            ));
        return (failure, true);
    }
    let failure = base(FailureKind::Unreachable, format!("the connection to {server} was lost"));
    (Error { is_lost: true, ..failure.because(root_cause(error).to_string()) }, false)
}

/// Like `from_transport`, but attributes a connection failure to the proxy in front of the server.
pub(super) fn behind(ask: &ApiRequest, server: &str, proxy: &str, error: &::kube::Error) -> (Error, bool) {
    let (failure, is_unconnected) = transport(ask, server, error);
    if !is_unconnected {
        return (failure, false);
    }
    let message = format!("the proxy {proxy} gives no connection to {server}");
    let told =
        failure.causes.iter().fold(Error::new(failure.kind, ask.op, &ask.target, message), Error::because);
    let hint = "is it the right one? It is named by proxy-url in the kubeconfig, or by HTTPS_PROXY; NO_PROXY excepts servers";
    (told.hint(hint), true)
}

/// Converts a failure to obtain credentials. A plugin's stdout is omitted because it may contain a token.
pub(super) fn credentials(op: &'static str, error: &::kube::client::AuthError) -> Error {
    use ::kube::client::AuthError;
    let failure = |message: String| Error::new(FailureKind::Unauthorized, op, "", message);
    match error {
        AuthError::AuthExecRun { out, .. } => {
            let said = clean(String::from_utf8_lossy(&out.stderr).trim());
            let failure = failure(format!("the credential plugin failed ({})", out.status));
            let failure = if said.is_empty() { failure } else { failure.because(said) };
            failure.hint("pitstop runs it without a terminal: log in with kubectl first, then retry")
        }
        AuthError::ReadTokenFile(cause, path) => {
            failure(format!("the token file {} cannot be read", path.display())).because(cause.to_string())
        }
        other => failure("the credentials could not be obtained".into()).because(other.to_string()),
    }
}

fn untrusted(ask: &ApiRequest, server: &str, error: &rustls::Error) -> Error {
    use rustls::CertificateError as Bad;
    let failure =
        |kind, message: String| Error::new(kind, ask.op, &ask.target, message).because(error.to_string());
    match error {
        rustls::Error::InvalidCertificate(bad) => {
            let (why, hint) = match bad {
                Bad::Expired | Bad::ExpiredContext { .. } => {
                    ("has expired", "renew it on that control-plane node")
                }
                Bad::NotValidYet | Bad::NotValidYetContext { .. } => {
                    ("is not valid yet", "compare the clocks")
                }
                Bad::NotValidForName | Bad::NotValidForNameContext { .. } => (
                    "is for another name",
                    "set tls-server-name in the kubeconfig's cluster to a name that it holds",
                ),
                Bad::UnknownIssuer => (
                    "is not signed by the authority of the kubeconfig",
                    "set certificate-authority in the kubeconfig's cluster to the authority of this API server",
                ),
                _ => ("is not accepted", "correct server in the kubeconfig's cluster, or renew the certificate there: kubeadm certs renew apiserver"),
            };
            failure(FailureKind::Identity, format!("the certificate of {server} {why}")).hint(hint)
        }
        rustls::Error::AlertReceived(_) => {
            failure(FailureKind::Unauthorized, format!("{server} refused the TLS connection"))
                .hint("renew the client certificate of the kubeconfig: kubeadm kubeconfig user, or log in again")
        }
        _ => failure(FailureKind::Identity, format!("TLS with {server} failed"))
            .hint("correct server in the kubeconfig's cluster: it has to be an API server's HTTPS port, usually 6443"),
    }
}

/// Finds an error of type `T` in the source chain. Also descends into `io::Error`, whose `source` skips the error it
/// wraps.
fn find<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    let mut next = Some(error);
    for _ in 0..16 {
        let this = next?;
        if let Some(found) = this.downcast_ref::<T>() {
            return Some(found);
        }
        next = match this.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => this.source(),
        };
    }
    None
}

/// Joins the messages of the source chain, outermost first, skipping repeats.
pub(super) fn chain(error: &(dyn StdError + 'static)) -> String {
    let mut words = vec![error.to_string()];
    for source in error_chain(error).skip(1) {
        let text = source.to_string();
        if !words.iter().any(|known| known.contains(&text)) {
            words.push(text);
        }
    }
    words.join(": ")
}
