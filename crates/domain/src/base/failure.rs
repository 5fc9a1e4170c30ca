//! A serializable error type for the console, journals and JSON output.

use super::text::join;
use serde::{Deserialize, Serialize};

/// The category of a failure, which determines how callers react. It is derived from status codes and causes,
/// never from message text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// The credentials were rejected (HTTP 401, SSH authentication or TLS client certificate).
    Unauthorized,
    /// The user is authenticated but lacks permission (HTTP 403).
    Forbidden,
    /// The object does not exist (HTTP 404).
    NotFound,
    /// The object was modified concurrently, or a precondition failed (HTTP 409).
    Conflict,
    /// The resource version of a list or watch has expired (HTTP 410).
    Gone,
    /// The request was rate limited (HTTP 429 not caused by a PDB).
    Throttled,
    /// Name resolution failed, or the connection was refused or lost.
    Unreachable,
    Timeout,
    /// The peer's identity does not match (TLS certificate, SSH host key, cluster ID or boot ID).
    Identity,
    /// The peer rejected the request (validation, webhook, sudo or inhibitor).
    Refused,
    /// pitstop refused the operation (policy, failed check or missing permit).
    Denied,
    /// A local configuration, file or disk error.
    Local,
    Unexpected,
    Cancelled,
}

impl FailureKind {
    /// Returns whether a retry may succeed.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Throttled | Self::Unreachable | Self::Timeout | Self::Conflict | Self::Gone)
    }
}

/// A failure with its message, causes and an optional hint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub kind: FailureKind,
    /// One sentence that states which operation failed on which object.
    pub message: String,
    /// The chain of causes, outermost first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<String>,
    /// A suggestion for how to fix the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The reason why logging in to a host failed, if that caused the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_login: Option<LoginFailure>,
}

impl Failure {
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), causes: Vec::new(), hint: None, no_login: None }
    }

    /// Appends a cause to the chain.
    #[must_use]
    pub fn with_cause(mut self, cause: impl Into<String>) -> Self {
        self.causes.push(cause.into());
        self
    }

    /// Sets the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Appends several causes to the chain.
    #[must_use]
    pub fn with_causes(self, causes: impl IntoIterator<Item: Into<String>>) -> Self {
        causes.into_iter().fold(self, Self::with_cause)
    }

    /// Formats the failure as `message: cause: cause (hint)`.
    pub fn to_line(&self) -> String {
        let hint = self.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        join([&self.message].into_iter().chain(&self.causes), ": ") + hint.as_str()
    }
}

impl_display!(Failure, |failure| "{}", failure.to_line());

impl std::error::Error for Failure {}

/// The reason why an SSH login failed. Only `Silent` suggests a dead machine. The others indicate a setup
/// problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoginFailure {
    /// The SSH server rejected the login, or its host key is not trusted.
    NotAccepted,
    /// The host refuses all users for now, because it is booting or shutting down.
    Booting,
    /// The machine refused the connection, because of a firewall or because nothing listens on the port.
    Refused,
    /// There is no route to the host, or its name does not resolve. A VPN or jump host may be missing.
    NoRoute,
    /// The host did not respond.
    Silent,
}
