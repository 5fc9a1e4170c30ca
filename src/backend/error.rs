//! The error type shared by all backends. Callers branch on its kind, and its text is only for display.

pub use super::kube::refusal::RefusalClass;
use crate::domain::host::NoLogin;
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::clean;
use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

/// Bounds the walk over an error's sources, which could form a cycle.
const MAX_CHAIN: usize = 17;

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
    pub no_login: Option<NoLogin>,
    /// Whether an established connection broke before the full response arrived.
    pub is_lost: bool,
    /// A watch was forbidden, and the feed polls instead.
    pub is_polling: bool,
}

impl Error {
    /// Creates an error, sanitizing `target` and `message` for display.
    pub fn new(
        kind: FailureKind,
        op: &'static str,
        target: impl AsRef<str>,
        message: impl AsRef<str>,
    ) -> Self {
        Self {
            kind,
            op,
            target: clean(target.as_ref()),
            message: clean(message.as_ref()),
            causes: Vec::new(),
            hint: None,
            retry_after: None,
            code: None,
            refusal: None,
            no_login: None,
            is_lost: false,
            is_polling: false,
        }
    }

    /// Creates a timeout error with the message `WHAT within N s`.
    pub fn timeout(op: &'static str, target: impl AsRef<str>, what: &str, limit: Duration) -> Self {
        Self::new(FailureKind::Timeout, op, target, format!("{what} within {} s", limit.as_secs()))
    }

    /// Appends a sanitized cause.
    #[must_use]
    pub fn because(mut self, cause: impl AsRef<str>) -> Self {
        self.causes.push(clean(cause.as_ref()));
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
    /// Errors that differ only in their target are reported once with all targets. Any others become causes of the
    /// first.
    pub fn together(errors: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut kinds: Vec<Self> = Vec::new();
        for error in errors {
            let is_alike = |known: &&mut Self| {
                (known.op, &known.message, &known.causes) == (error.op, &error.message, &error.causes)
            };
            match kinds.iter_mut().find(is_alike) {
                Some(known) if known.target.split(", ").any(|target| target == error.target) => {}
                Some(known) => known.target = format!("{}, {}", known.target, error.target),
                None => kinds.push(error),
            }
        }
        let others = kinds.split_off(1.min(kinds.len()));
        let first = kinds.pop()?;
        Some(others.iter().fold(first, |first, other| first.because(other.to_string())))
    }

    /// Returns the target names, message and hint as one line, without the operation or the causes.
    pub fn short(&self) -> String {
        let names = self.target.split(", ").map(|target| target.split(" (").next().unwrap_or(target));
        let names = names.collect::<Vec<_>>().join(", ");
        let lead = if names.is_empty() { "" } else { ": " };
        let mut hint = self.hint.clone().unwrap_or_default();
        if let Some(first) = hint.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        let end = if hint.is_empty() { "" } else { ". " };
        format!("{names}{lead}{}{end}{hint}", self.message)
    }

    /// Records why an SSH login was not possible.
    #[must_use]
    pub fn without_login(mut self, why: Option<NoLogin>) -> Self {
        self.no_login = why;
        self
    }

    /// Sets the HTTP status or exit status.
    #[must_use]
    pub fn with_code(mut self, code: u16) -> Self {
        self.code = Some(code);
        self
    }

    /// Converts the error into a user-facing failure.
    pub fn report(&self) -> Report {
        let what = if self.target.is_empty() {
            format!("could not {}", self.op)
        } else {
            format!("could not {} {}", self.op, self.target)
        };
        let mut report = Report::new(self.kind, what);
        if !self.message.is_empty() {
            report = report.because(&self.message);
        }
        for cause in &self.causes {
            report = report.because(cause);
        }
        report.hint.clone_from(&self.hint);
        report.no_login = self.no_login;
        report
    }
}

/// Turns a [`FailureKind::NotFound`] error into `Ok(None)`.
pub(super) fn ignore_not_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind == FailureKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Iterates over an error and its sources, outermost first.
pub(super) fn error_chain<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source()).take(MAX_CHAIN)
}

/// Returns the innermost source of an error, or the error itself if it has none.
pub(super) fn root_cause<'a>(error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    error_chain(error).last().unwrap_or(error)
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report().line())
    }
}

impl std::error::Error for Error {}

impl From<Error> for Report {
    fn from(error: Error) -> Self {
        error.report()
    }
}

/// Converts a refusal by pitstop itself, such as a missing permit, into an error of the refused call.
impl From<Report> for Error {
    fn from(report: Report) -> Self {
        let mut error = Error::new(report.kind, "go on", "", report.message);
        error.causes = report.causes;
        error.hint = report.hint;
        error.no_login = report.no_login;
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_the_same_kind_are_said_once() {
        let refused = |target: &str| Error::new(FailureKind::Unreachable, "connect to", target, "refused");
        let late = Error::new(FailureKind::Timeout, "ask", "c", "late");
        let all = [refused("a"), refused("b"), refused("a"), late];
        let words = Error::together(all).map(|error| error.to_string());
        assert_eq!(words.as_deref(), Some("could not connect to a, b: refused: could not ask c: late"));
        assert_eq!(Error::together([]), None);
        let unknown = |target: &str| {
            Error::new(FailureKind::Identity, "trust", target, "host key unknown").hint("log in once")
        };
        let all = Error::together(["cp-1 (10.0.0.1:22)", "cp-2 (10.0.0.2:22)"].map(unknown));
        assert_eq!(
            all.map(|error| error.short()).as_deref(),
            Some("cp-1, cp-2: host key unknown. Log in once")
        );
    }

    #[test]
    fn a_report_says_what_why_and_what_next() {
        let error = Error::new(FailureKind::Forbidden, "list", "nodes", "denied\x1b[2J")
            .because("no rule")
            .hint("ask for the role");
        assert_eq!(error.to_string(), "could not list nodes: denied: no rule (ask for the role)");
    }
}
