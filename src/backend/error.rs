//! The one error of all back ends: its kind decides behaviour, its words are for people.

pub use super::kube::refusal::RefusalClass;
use crate::domain::host::NoLogin;
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::clean;
use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

/// Bounds the walk over an error's sources, which could form a cycle.
const MAX_CHAIN: usize = 17;

/// A failed call to the outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: FailureKind,
    /// What was tried, as a verb phrase: `list nodes`, `evict`.
    pub op: &'static str,
    /// On what: an object's name, a file, an address. May be empty.
    pub target: String,
    pub message: String,
    /// The chain of reasons, outermost first, cleaned.
    pub causes: Vec<String>,
    pub hint: Option<String>,
    pub retry_after: Option<Duration>,
    pub code: Option<u16>,
    pub refusal: Option<RefusalClass>,
    pub no_login: Option<NoLogin>,
    /// A connection that had come about broke before the whole answer was there.
    pub is_lost: bool,
    /// A watch was forbidden, and the feed polls instead.
    pub is_polling: bool,
}

impl Error {
    /// An error of a kind; the texts are cleaned here.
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

    #[must_use]
    pub fn because(mut self, cause: impl AsRef<str>) -> Self {
        self.causes.push(clean(cause.as_ref()));
        self
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Several failures as one: what went wrong in the same way is said once, with all that it went wrong with. `None` = there
    /// are none.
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

    #[must_use]
    pub fn without_login(mut self, why: Option<NoLogin>) -> Self {
        self.no_login = why;
        self
    }

    #[must_use]
    pub fn with_code(mut self, code: u16) -> Self {
        self.code = Some(code);
        self
    }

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

/// What pitstop itself refuses (a missing permit), as an error of the call that was refused.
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
