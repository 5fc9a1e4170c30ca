//! Classifies failed API requests by status code, reason and error source, and adds messages and hints.

use super::denial::Denial;
use super::request::ApiRequest;
use super::transport::retry_delay;
use crate::Error;
use crate::error::{affix, error_chain, root_cause};
use crate::kube::write::refusal;
use pitstop_domain::FailureKind;
use pitstop_domain::base::secret::clean_lines;
use pitstop_domain::base::text::sanitize;
use serde::Deserialize;
use std::error::Error as StdError;
use std::io::ErrorKind;
use std::time::Duration;

/// The `Status` object in an API error response.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct ApiStatus {
    pub message: String,
    pub reason: String,
    pub code: u16,
    pub details: Option<StatusDetails>,
}

/// The `details` of a `Status`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct StatusDetails {
    pub name: String,
    pub kind: String,
    pub causes: Option<Vec<StatusCause>>,
    pub retry_after_seconds: u64,
}

/// An entry in `details.causes`. The API serializes its type as `reason`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct StatusCause {
    pub reason: String,
    pub message: String,
}

impl ApiStatus {
    /// Parses an error response. A body that is not a `Status`, such as a proxy's error page or a
    /// load-shedding message, is truncated and used as the message.
    pub(super) fn from_body(body: &[u8]) -> Self {
        let parsed: Option<Self> = serde_json::from_slice(body).ok();
        let Some(mut status) = parsed.filter(|status| status.code != 0 || !status.message.is_empty()) else {
            let text: String = String::from_utf8_lossy(body).chars().take(300).collect();
            return Self { message: clean_lines(text.trim()), ..Self::default() };
        };

        // A webhook writes its own message, which can quote its credentials.
        status.message = clean_lines(&status.message);
        for cause in status.details.iter_mut().flat_map(|details| details.causes.iter_mut().flatten()) {
            cause.message = clean_lines(&cause.message);
        }
        status
    }

    pub(in crate::kube) fn causes(&self) -> &[StatusCause] {
        self.details.as_ref().and_then(|details| details.causes.as_deref()).unwrap_or_default()
    }
}

/// Returns whether a 403 came from the authorizer (`User "ann" cannot list resource "nodes"`) rather than
/// from admission.
pub(super) fn is_rbac_denial(body: &[u8]) -> bool {
    let status = ApiStatus::from_body(body);
    status.message.contains("User \"") && status.message.contains("\" cannot ")
}

/// The client's identity, used in authentication and authorization errors.
#[derive(Debug, Clone, Default)]
pub(in crate::kube) struct ClientIdentity {
    /// The name of the kubeconfig user, or empty if there is none.
    pub user: String,
    pub context: String,
    /// The namespace of the context.
    pub namespace: String,
    /// The kind of credentials, such as `token` or `client certificate`.
    pub credentials: &'static str,
    /// The user impersonated with `--as`.
    pub impersonating: Option<String>,
    /// When the client certificate expires, if the user has one.
    pub expires: Option<pitstop_domain::Stamp>,
}

/// Converts an HTTP error response into an `Error`. For an eviction or deletion, also classifies the refusal.
pub(in crate::kube) fn from_response(
    request: &ApiRequest,
    code: u16,
    retry_after: Option<Duration>,
    body: &[u8],
    identity: &ClientIdentity,
) -> Error {
    let status = ApiStatus { code, ..ApiStatus::from_body(body) };
    let error = from_status(request, &status, retry_after, identity);
    match &request.eviction {
        Some(pod) => refusal::annotate_error(pod, request.removal_permission(), &status, error),
        None => error,
    }
}

/// Converts a failure `Status` into an `Error` with a hint.
pub(super) fn from_status(
    request: &ApiRequest,
    status: &ApiStatus,
    retry_after: Option<Duration>,
    identity: &ClientIdentity,
) -> Error {
    let status_delay = status.details.as_ref().and_then(|details| retry_delay(details.retry_after_seconds));
    let code = status.code;
    let mut error =
        request.error(failure_kind(status, request.is_write()), status_message(status)).with_code(code);
    error.retry_after = retry_after.or(status_delay);

    for cause in status.causes() {
        if !cause.message.is_empty() && !status.message.contains(&cause.message) {
            error = error.because(&cause.message);
        }
    }

    match Denial::parse(&status.message) {
        Some(Denial::WebhookUnavailable { .. }) => {
            return Error { kind: FailureKind::Unreachable, ..error }.hint(refusal::WEBHOOK_UNAVAILABLE_HINT);
        }
        // A 409 or 429 keeps its kind, because eviction callers classify it by its cause.
        Some(_) if !matches!(code, 409 | 429) => {
            return Error { kind: FailureKind::Refused, ..error }.hint(refusal::ADMISSION_DENIED_HINT);
        }
        _ => {}
    }

    match error.kind {
        FailureKind::Unauthorized => describe_unauthorized(error, identity),
        FailureKind::Forbidden => {
            let rule = request.rbac_rule().map_or_else(String::new, |rule| format!(": {rule}"));
            error.hint(match &identity.impersonating {
                Some(name) => format!(
                    "pitstop is impersonating {name} (--as); grant that user the RBAC permission{rule}"
                ),
                None if status.message.contains("\"system:anonymous\"") => anonymous_hint(identity),
                None => format!("grant this user the RBAC permission{rule}"),
            })
        }
        _ => error,
    }
}

fn anonymous_hint(identity: &ClientIdentity) -> String {
    format!("context {} has no user, so no credentials were sent; add one", identity.context)
}

fn describe_unauthorized(mut error: Error, identity: &ClientIdentity) -> Error {
    if identity.user.is_empty() && identity.credentials.is_empty() {
        return error.hint(anonymous_hint(identity));
    }

    let credentials = if identity.credentials.is_empty() { "credentials" } else { identity.credentials };
    let user = affix(" of user \"", &identity.user, "\"");
    error.message = format!("the server rejected the {credentials}{user} (401)");

    let now = crate::clock::now();
    if let Some(expired) = identity.expires.filter(|expires| *expires < now) {
        let age = pitstop_domain::base::time::format_rounded(now.since(expired));
        error.message = format!("the client certificate{user} expired {age} ago (401)");
        return error.hint(
            "get a new certificate; with kubeadm, run kubeadm kubeconfig user on a control-plane host",
        );
    }
    error.hint(format!("log in again for context {}, then retry", identity.context))
}

fn status_message(ApiStatus { code, message, .. }: &ApiStatus) -> String {
    if message.is_empty() { format!("the server returned HTTP {code}") } else { message.clone() }
}

/// Message fragments that the API server relays from an etcd that has no leader, has lost quorum or is
/// shutting down. These errors have no reason or cause.
const ETCD_UNAVAILABLE_MESSAGES: [&str; 3] = ["etcdserver: ", "code = Unavailable", "transport is closing"];

fn failure_kind(status: &ApiStatus, is_write: bool) -> FailureKind {
    match (status.code, status.reason.as_str()) {
        // A 500 on a read comes from the server itself, whereas on a write it may be a webhook's denial.
        (500, _)
            if !is_write
                || ETCD_UNAVAILABLE_MESSAGES.iter().any(|fragment| status.message.contains(fragment)) =>
        {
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

/// Converts an error that occurred before any response. The flag is `true` if no connection was established,
/// so another endpoint may be tried. Such a failure is attributed to `proxy`, if the server is behind one.
pub(super) fn from_transport(
    request: &ApiRequest,
    server: &str,
    proxy: Option<String>,
    error: &::kube::Error,
) -> (Error, bool) {
    if let Some(auth) = find_source::<::kube::client::AuthError>(error) {
        return (from_auth(request.op, auth), false);
    }
    if let Some(tls) = find_source::<rustls::Error>(error) {
        return (from_tls(request, server, tls), false);
    }

    let failure =
        |message: String| request.error(FailureKind::Unreachable, message).because(root_cause(error));
    if !find_source::<hyper_util::client::legacy::Error>(error).is_some_and(|error| error.is_connect()) {
        return (
            Error { is_connection_lost: true, ..failure(format!("lost connection to {server}")) },
            false,
        );
    }

    if let Some(proxy) = proxy {
        let hint = "check proxy-url in the kubeconfig, or HTTPS_PROXY; use NO_PROXY to bypass the proxy";
        return (failure(format!("no connection to {server} through proxy {proxy}")).hint(hint), true);
    }

    let reason = match find_source::<std::io::Error>(error).map(std::io::Error::kind) {
        Some(ErrorKind::ConnectionRefused) => "refused the connection",
        Some(ErrorKind::TimedOut) => "is not responding",
        _ => "is unreachable",
    };
    let command = crate::cmd!("kubectl config view");
    let hint = format!("check the address with {command}; if it is correct, check the API server's host");
    (failure(format!("{server} {reason}")).hint(hint), true)
}

/// Converts a failure to obtain credentials. A plugin's stdout is omitted because it may contain a token.
pub(super) fn from_auth(op: &'static str, error: &::kube::client::AuthError) -> Error {
    use ::kube::client::AuthError;

    let failure = |message: String| Error::new(FailureKind::Unauthorized, op, "", message);
    match error {
        AuthError::AuthExecRun { out, .. } => {
            let stderr = sanitize(String::from_utf8_lossy(&out.stderr).trim());
            let failure = failure(format!("the credential plugin failed ({})", out.status));
            let failure = if stderr.is_empty() { failure } else { failure.because(stderr) };
            failure.hint("pitstop runs the plugin without a terminal; log in with kubectl, then retry")
        }
        AuthError::ReadTokenFile(cause, path) => {
            failure(format!("could not read token file {}", path.display())).because(cause)
        }
        other => failure("could not get credentials".into()).because(other),
    }
}

fn from_tls(request: &ApiRequest, server: &str, error: &rustls::Error) -> Error {
    use rustls::CertificateError as Bad;

    let failure = |kind, message: String| request.error(kind, message).because(error);
    match error {
        rustls::Error::InvalidCertificate(problem) => {
            let (reason, hint) = match problem {
                Bad::Expired | Bad::ExpiredContext { .. } => {
                    ("has expired", "renew it on that control-plane node")
                }
                Bad::NotValidYet | Bad::NotValidYetContext { .. } => {
                    ("is not yet valid", "check the local and server clocks")
                }
                Bad::NotValidForName | Bad::NotValidForNameContext { .. } => (
                    "does not match the server name",
                    "set tls-server-name in the kubeconfig to a name in the certificate",
                ),
                Bad::UnknownIssuer => (
                    "is not signed by the kubeconfig's CA",
                    "set certificate-authority in the kubeconfig to this API server's CA",
                ),
                _ => (
                    "is invalid",
                    "check the server URL in the kubeconfig, or run kubeadm certs renew apiserver on that server",
                ),
            };
            failure(FailureKind::Identity, format!("the certificate of {server} {reason}")).hint(hint)
        }
        rustls::Error::AlertReceived(_) => {
            failure(FailureKind::Unauthorized, format!("{server} refused the TLS connection"))
                .hint("renew the client certificate with kubeadm kubeconfig user, or log in again")
        }
        _ => failure(FailureKind::Identity, format!("TLS handshake with {server} failed")).hint(
            "check that the server URL in the kubeconfig uses the API server's HTTPS port, usually 6443",
        ),
    }
}

/// Finds an error of type `T` in the source chain. Also descends into `io::Error`, whose `source` skips the
/// error it wraps.
fn find_source<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    let next = |&current: &&'a (dyn StdError + 'static)| match current
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref)
    {
        Some(inner) => Some(inner as &dyn StdError),
        None => current.source(),
    };
    std::iter::successors(Some(error), next).take(16).find_map(|error| error.downcast_ref())
}

/// Joins the messages of the source chain, outermost first, skipping repeats.
pub(super) fn format_chain(error: &(dyn StdError + 'static)) -> String {
    let mut messages = vec![error.to_string()];
    for source in error_chain(error).skip(1) {
        let text = source.to_string();
        if !messages.iter().any(|message| message.contains(&text)) {
            messages.push(text);
        }
    }
    messages.join(": ")
}
