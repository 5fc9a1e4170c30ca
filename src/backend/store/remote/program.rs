//! Obtains credentials from an external command: a cloud provider's CLI, which handles logins, roles and sessions, or
//! the command set in a profile.
//!
//! Credentials are cached in memory until shortly before they expire and never appear in errors.

use crate::backend::process::{self, ProcessError};
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use object_store::CredentialProvider;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

const LIMIT: Duration = Duration::from_mins(1);
const MARGIN: Duration = Duration::from_mins(2);

/// Parses a command's output into credentials and their lifetime.
pub(super) type Read<C> = fn(&str) -> Option<(C, Duration)>;

/// A credential provider that runs a command and caches the result.
pub(super) struct ByProgram<C> {
    argv: Vec<String>,
    environment: Vec<(&'static str, String)>,
    read: Read<C>,
    kept: Mutex<Option<(Arc<C>, Instant)>>,
}

impl<C> fmt::Debug for ByProgram<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByProgram").finish_non_exhaustive()
    }
}

/// The error returned when a command provides no credentials.
#[derive(Debug)]
pub(super) struct NotGiven(String);

impl fmt::Display for NotGiven {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotGiven {}

impl<C> ByProgram<C> {
    pub(super) fn new(argv: &[&str], read: Read<C>) -> Self {
        let argv = argv.iter().map(|word| (*word).to_owned()).collect();
        Self { argv, environment: Vec::new(), read, kept: Mutex::default() }
    }

    /// Sets an environment variable for the command, unless `value` is `None`.
    pub(super) fn with(mut self, name: &'static str, value: Option<String>) -> Self {
        self.environment.extend(value.map(|value| (name, value)));
        self
    }

    async fn run(&self) -> Result<(C, Duration), NotGiven> {
        let program = self.argv.first().map(String::as_str).unwrap_or_default();
        let shown = self.argv.join(" ");
        let mut command = process::command(program);
        command.args(&self.argv[1..]).envs(self.environment.iter().map(|(name, value)| (name, value)));
        let output = process::output(&mut command, LIMIT).await.map_err(|error| match error {
            ProcessError::Timeout => NotGiven(format!("{shown} took longer than {} s", LIMIT.as_secs())),
            ProcessError::Io(error) => NotGiven(format!("{program} cannot be run: {error}")),
        })?;
        let text = Zeroizing::new(String::from_utf8_lossy(&output.stdout).into_owned());
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            let line =
                said.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it failed without a word");
            return Err(NotGiven(format!("{shown}: {}", clean(&scrub(line.trim())))));
        }
        (self.read)(&text).ok_or_else(|| NotGiven(format!("{shown} printed no credentials")))
    }
}

#[async_trait::async_trait]
impl<C: Send + Sync> CredentialProvider for ByProgram<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let mut kept = self.kept.lock().await;
        if let Some((credential, until)) = &*kept
            && Instant::now() < *until
        {
            return Ok(Arc::clone(credential));
        }
        let (credential, holds) = self
            .run()
            .await
            .map_err(|why| object_store::Error::Generic { store: "credentials", source: Box::new(why) })?;
        let credential = Arc::new(credential);
        *kept = Some((Arc::clone(&credential), Instant::now() + holds.saturating_sub(MARGIN)));
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<(String, Duration)> {
        text.strip_prefix("token ").map(|token| (token.trim().to_owned(), Duration::from_hours(1)))
    }

    #[tokio::test]
    async fn a_program_is_asked_once_while_its_answer_holds() {
        let dir = tempfile::tempdir().expect("dir");
        let count = dir.path().join("count").display().to_string();
        let script = "echo once >> \"$COUNT\"; echo token $(wc -l < \"$COUNT\")";
        let given = ByProgram::new(&["sh", "-c", script], read).with("COUNT", Some(count));
        for _ in 0..2 {
            assert_eq!(*given.get_credential().await.expect("given"), "1");
        }
    }

    #[tokio::test]
    async fn why_there_are_none_is_said_without_them() {
        for (script, words) in [
            ("echo SECRET; echo 'The session has expired' >&2; exit 255", "The session has expired"),
            ("echo SECRET", "printed no credentials"),
        ] {
            let error = ByProgram::new(&["sh", "-c", script], read).get_credential().await.expect_err(words);
            let error = std::error::Error::source(&error).expect("a cause").to_string();
            assert!(error.ends_with(words), "{error}");
        }
        let error = ByProgram::new(&["no-such-program"], read).get_credential().await.expect_err("none");
        assert!(format!("{error:?}").contains("no-such-program cannot be run"), "{error:?}");
    }
}
