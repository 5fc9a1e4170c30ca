//! The error type shared by all backends. Callers branch on its kind, and its text is only for display.

pub use crate::kube::write::refusal::RefusalClass;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Failure, FailureKind, LoginFailure};
use std::error::Error as StdError;
use std::fmt::{self, Display};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Bounds the walk over an error's sources, which could form a cycle.
const MAX_CHAIN: usize = 17;

/// The result of a call to an external system.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed call to an external system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: FailureKind,
    /// The operation that failed, as a verb phrase such as `list nodes` or `evict`.
    pub op: &'static str,
    /// The object name, file or address that the operation applied to. May be empty.
    pub target: String,
    pub message: String,
    /// The sanitized chain of causes, outermost first.
    pub causes: Vec<String>,
    pub hint: Option<String>,
    /// The delay that the server requested before a retry.
    pub retry_after: Option<Duration>,
    /// The HTTP status or the command's exit status, if there was one.
    pub code: Option<u16>,
    /// Why the API server refused the request, if it was classified.
    pub refusal: Option<RefusalClass>,
    /// Why an SSH login was not possible, if it was classified.
    pub no_login: Option<LoginFailure>,
    /// Whether a host presented another key than the recorded one.
    pub is_host_key_changed: bool,
    /// Whether the machine responded that nothing listens on the port.
    pub is_port_closed: bool,
    /// Whether an established connection broke before the full response arrived.
    pub is_connection_lost: bool,
    /// A watch was forbidden, and the feed polls instead.
    pub is_polling: bool,
}

impl Error {
    /// Creates an error, sanitizing `target` and `message` for display.
    pub fn new(kind: FailureKind, op: &'static str, target: impl Display, message: impl Display) -> Self {
        Self {
            kind,
            op,
            target: sanitize(&target.to_string()),
            message: sanitize(&message.to_string()),
            causes: Vec::new(),
            hint: None,
            retry_after: None,
            code: None,
            refusal: None,
            no_login: None,
            is_host_key_changed: false,
            is_port_closed: false,
            is_connection_lost: false,
            is_polling: false,
        }
    }

    /// Creates an error of the kind [`FailureKind::Local`].
    pub fn local(op: &'static str, target: impl Display, message: impl Display) -> Self {
        Self::new(FailureKind::Local, op, target, message)
    }

    /// Creates an error of the kind [`FailureKind::Unexpected`].
    pub fn unexpected(op: &'static str, target: impl Display, message: impl Display) -> Self {
        Self::new(FailureKind::Unexpected, op, target, message)
    }

    /// Creates an error of the kind [`FailureKind::Unreachable`].
    pub fn unreachable(op: &'static str, target: impl Display, message: impl Display) -> Self {
        Self::new(FailureKind::Unreachable, op, target, message)
    }

    /// Creates a timeout error with the message `MESSAGE within 30s`.
    pub fn timeout(op: &'static str, target: impl Display, message: &str, limit: Duration) -> Self {
        Self::new(FailureKind::Timeout, op, target, format!("{message} within {}", format_duration(limit)))
    }

    /// Appends a sanitized cause.
    #[must_use]
    pub fn because(mut self, cause: impl Display) -> Self {
        self.causes.push(sanitize(&cause.to_string()));
        self
    }

    /// Sets a hint on how to fix the problem.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Merges several errors into one, or returns `None` if there are none.
    ///
    /// Errors that differ only in their target are reported once with all targets. Any others become causes
    /// of the first.
    pub fn merge(errors: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for error in errors {
            let is_duplicate = |existing: &&mut Self| {
                (existing.op, &existing.message, &existing.causes)
                    == (error.op, &error.message, &error.causes)
            };
            match groups.iter_mut().find(is_duplicate) {
                Some(existing) if existing.target.split(", ").any(|target| target == error.target) => {}
                Some(existing) => existing.target = format!("{}, {}", existing.target, error.target),
                None => groups.push(error),
            }
        }

        let others = groups.split_off(1.min(groups.len()));
        let first = groups.pop()?;
        Some(others.iter().fold(first, Self::because))
    }

    /// Returns the target names, message and hint as one line, without the operation or the causes.
    pub fn summary(&self) -> String {
        let names = self.target.split(", ").map(|target| target.split(" (").next().unwrap_or(target));
        let names = affix("", &names.collect::<Vec<_>>().join(", "), ": ");
        let mut hint = self.hint.clone().unwrap_or_default();
        if let Some(first) = hint.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        format!("{names}{}{}", self.message, affix(". ", &hint, ""))
    }

    /// Records why an SSH login was not possible.
    #[must_use]
    pub fn with_login_problem(mut self, reason: Option<LoginFailure>) -> Self {
        self.no_login = reason;
        self
    }

    /// Sets the HTTP status or exit status.
    #[must_use]
    pub fn with_code(mut self, code: u16) -> Self {
        self.code = Some(code);
        self
    }

    /// Converts the error into a user-facing failure.
    pub fn to_failure(&self) -> Failure {
        let target = affix(" ", &self.target, "");
        let mut failure = Failure::new(self.kind, format!("could not {}{target}", self.op));
        if !self.message.is_empty() {
            failure = failure.with_cause(&self.message);
        }
        for cause in &self.causes {
            failure = failure.with_cause(cause);
        }
        failure.hint.clone_from(&self.hint);
        failure.no_login = self.no_login;
        failure
    }
}

/// Turns a [`FailureKind::NotFound`] error into `Ok(None)`.
pub(crate) fn ignore_not_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == FailureKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Fails only if a retry may help.
pub(crate) fn ignore_permanent<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind.is_transient() => Err(error),
        result => Ok(result.ok()),
    }
}

/// Awaits `work`, or drops it and fails with [`FailureKind::Cancelled`] once `cancel` is cancelled.
pub(crate) async fn cancellable<T>(
    cancel: &CancellationToken,
    op: &'static str,
    target: impl Display,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let result = cancel.run_until_cancelled(work).await;
    result.unwrap_or_else(|| Err(Error::new(FailureKind::Cancelled, op, target, "cancelled")))
}

/// Formats an optional part of a message: `text` between `prefix` and `suffix`, or nothing if `text` is
/// empty.
pub(crate) fn affix(prefix: &str, text: &str, suffix: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{prefix}{text}{suffix}") }
}

/// Iterates over an error and its sources, outermost first.
pub(crate) fn error_chain<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source()).take(MAX_CHAIN)
}

/// Returns the innermost source of an error, or the error itself if it has none.
pub(crate) fn root_cause<'a>(error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    error_chain(error).last().unwrap_or(error)
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_failure().to_line())
    }
}

impl std::error::Error for Error {}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.to_failure()
    }
}

/// Converts a refusal by pitstop itself, such as a missing permit, into an error of the refused call.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let Failure { kind, message, causes, hint, no_login, .. } = failure;
        Self { causes, hint, no_login, ..Self::new(kind, "continue", "", message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_groups_identical_errors() {
        let refused = |target: &str| Error::new(FailureKind::Unreachable, "connect to", target, "refused");
        let timed_out = Error::new(FailureKind::Timeout, "query", "c", "late");
        let all = [refused("a"), refused("b"), refused("a"), timed_out];
        let text = Error::merge(all).map(|error| error.to_string());
        assert_eq!(text.as_deref(), Some("could not connect to a, b: refused: could not query c: late"));
        assert_eq!(Error::merge([]), None);

        let unknown = |target: &str| {
            Error::new(FailureKind::Identity, "trust", target, "unknown host key").hint("log in once")
        };
        let all = Error::merge(["cp-1 (10.0.0.1:22)", "cp-2 (10.0.0.2:22)"].map(unknown));
        assert_eq!(
            all.map(|error| error.summary()).as_deref(),
            Some("cp-1, cp-2: unknown host key. Log in once")
        );
    }

    #[test]
    fn display_includes_causes_and_hint() {
        let error = Error::new(FailureKind::Forbidden, "list", "nodes", "denied\x1b[2J")
            .because("no rule")
            .hint("request the role");
        assert_eq!(error.to_string(), "could not list nodes: denied: no rule (request the role)");
    }
}
