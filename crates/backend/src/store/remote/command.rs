//! Obtains credentials from an external command: a cloud provider's CLI, which handles logins, roles and
//! sessions, or the command set in a profile.
//!
//! Credentials are cached in memory until shortly before they expire and never appear in errors.

use crate::process::{self, ProcessError};
use object_store::CredentialProvider;
use pitstop_domain::base::secret::clean;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
const EXPIRY_MARGIN: Duration = Duration::from_mins(2);

/// Parses a command's output into credentials and their lifetime.
pub(super) type CredentialParser<C> = fn(&str) -> Option<(C, Duration)>;

/// A credential provider that runs a command and caches the result.
pub(super) struct CommandProvider<C> {
    argv: Vec<String>,
    environment: Vec<(&'static str, String)>,
    parse: CredentialParser<C>,
    cached: Mutex<Option<(Arc<C>, Instant)>>,
}

impl<C> fmt::Debug for CommandProvider<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommandProvider").finish_non_exhaustive()
    }
}

/// The error returned when a command provides no credentials.
#[derive(Debug)]
pub(super) struct CredentialsError(String);

impl fmt::Display for CredentialsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for CredentialsError {}

impl<C> CommandProvider<C> {
    pub(super) fn new(argv: &[&str], parse: CredentialParser<C>) -> Self {
        let argv = argv.iter().map(|arg| (*arg).to_owned()).collect();
        Self { argv, environment: Vec::new(), parse, cached: Mutex::default() }
    }

    /// Sets an environment variable for the command, unless `value` is `None`.
    pub(super) fn with_env(mut self, name: &'static str, value: Option<String>) -> Self {
        self.environment.extend(value.map(|value| (name, value)));
        self
    }

    async fn run(&self) -> Result<(C, Duration), CredentialsError> {
        let program = self.argv.first().map(String::as_str).unwrap_or_default();
        let command_line = self.argv.join(" ");
        let mut command = process::command(program);
        command.args(&self.argv[1..]).envs(self.environment.iter().map(|(name, value)| (name, value)));

        let output = process::output(&mut command, COMMAND_TIMEOUT).await.map_err(|error| match error {
            ProcessError::Timeout => {
                CredentialsError(format!("{command_line} timed out after {}s", COMMAND_TIMEOUT.as_secs()))
            }
            ProcessError::Io(error) => CredentialsError(format!("could not run {program}: {error}")),
        })?;

        let text = Zeroizing::new(String::from_utf8_lossy(&output.stdout).into_owned());
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            let line =
                stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("failed with no error output");
            return Err(CredentialsError(format!("{command_line}: {}", clean(line.trim()))));
        }
        (self.parse)(&text).ok_or_else(|| CredentialsError(format!("{command_line} returned no credentials")))
    }
}

#[async_trait::async_trait]
impl<C: Send + Sync> CredentialProvider for CommandProvider<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let mut cached = self.cached.lock().await;
        if let Some((credential, expires_at)) = &*cached
            && Instant::now() < *expires_at
        {
            return Ok(Arc::clone(credential));
        }
        let (credential, lifetime) = self.run().await.map_err(|error| object_store::Error::Generic {
            store: "credentials",
            source: Box::new(error),
        })?;
        let credential = Arc::new(credential);
        *cached = Some((Arc::clone(&credential), Instant::now() + lifetime.saturating_sub(EXPIRY_MARGIN)));
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_token(text: &str) -> Option<(String, Duration)> {
        text.strip_prefix("token ").map(|token| (token.trim().to_owned(), Duration::from_hours(1)))
    }

    #[tokio::test]
    async fn caches_credentials_until_expiry() {
        let dir = tempfile::tempdir().expect("dir");
        let count = dir.path().join("count").display().to_string();
        let script = "echo once >> \"$COUNT\"; echo token $(wc -l < \"$COUNT\")";
        let provider =
            CommandProvider::new(&["sh", "-c", script], parse_token).with_env("COUNT", Some(count));
        for _ in 0..2 {
            assert_eq!(*provider.get_credential().await.expect("given"), "1");
        }
    }

    #[tokio::test]
    async fn reports_failure_without_leaking_stdout() {
        for (script, expected) in [
            ("echo SECRET; echo 'The session has expired' >&2; exit 255", "The session has expired"),
            ("echo SECRET", "returned no credentials"),
        ] {
            let error = CommandProvider::new(&["sh", "-c", script], parse_token)
                .get_credential()
                .await
                .expect_err(expected);
            let error = std::error::Error::source(&error).expect("a cause").to_string();
            assert!(error.ends_with(expected), "{error}");
        }

        let error =
            CommandProvider::new(&["no-such-program"], parse_token).get_credential().await.expect_err("none");
        assert!(format!("{error:?}").contains("could not run no-such-program"), "{error:?}");
    }
}
