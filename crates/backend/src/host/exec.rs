//! Runs commands on hosts and collects their stdout, stderr and exit status.

use super::transport::{CommandEnd, OutputChunk, RunningCommand};
use super::{CommandOutput, HostTarget, Hosts, quote};
use crate::{Error, Result};
use futures::future::BoxFuture;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{FailureKind, NodeRow};
use std::time::Duration;
use tokio::time::timeout;

pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes kept of stdout and of stderr.
const MAX_OUTPUT_BYTES: usize = 1024 * 1024;
/// Reads all output of a command, up to the size limit. The flag is set if the server refused to run the
/// command.
pub(super) async fn collect(mut running: Box<dyn RunningCommand>) -> (CommandOutput, bool) {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    while let Some(chunk) = running.next().await {
        let (buffer, data) = match &chunk {
            OutputChunk::Stdout(data) => (&mut stdout, data),
            OutputChunk::Stderr(data) => (&mut stderr, data),
        };
        let capacity = MAX_OUTPUT_BYTES.saturating_sub(buffer.len());
        buffer.extend_from_slice(&data[..data.len().min(capacity)]);
    }
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let CommandEnd { status, signal, refused } = running.end().clone();
    (CommandOutput { stdout: text(stdout), stderr: text(stderr), status, signal }, refused)
}

impl Hosts {
    /// Runs a command with a 30s timeout, quoting its arguments for the remote shell.
    ///
    /// A non-zero exit status is not an error. Over SSH, a lost connection yields an output without a status.
    pub async fn run(&self, node: &NodeRow, argv: &[&str]) -> Result<CommandOutput> {
        self.run_on(&self.target(node), argv).await
    }

    /// Runs a command on `target`, like `run`. The future is boxed to keep callers that run many commands
    /// small.
    pub(super) fn run_on<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
    ) -> BoxFuture<'a, Result<CommandOutput>> {
        Box::pin(async move {
            let running = self.transport().start_short(target, quote::join_args(argv)?).await?;
            self.await_output(target, argv, running).await
        })
    }

    /// Runs a command with `LC_ALL=C` so that its output can be parsed regardless of the host's locale.
    pub(super) fn run_in_c_locale<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
    ) -> BoxFuture<'a, Result<CommandOutput>> {
        Box::pin(async move { self.run_on(target, &[&["env", "LC_ALL=C"], argv].concat()).await })
    }

    /// Runs a command, awaiting `before_send` after the channel is open and just before the command is sent.
    pub(super) fn run_with_hook<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
        before_send: impl Future<Output = Result<()>> + Send + 'a,
    ) -> BoxFuture<'a, Result<CommandOutput>> {
        Box::pin(async move {
            let line = quote::join_args(argv)?;
            let running = self.transport().start(target, line, Box::pin(before_send)).await?;
            self.await_output(target, argv, running).await
        })
    }

    async fn await_output(
        &self,
        target: &HostTarget,
        argv: &[&str],
        running: Box<dyn RunningCommand>,
    ) -> Result<CommandOutput> {
        let Ok((output, refused)) = timeout(COMMAND_TIMEOUT, collect(running)).await else {
            let message = format!("{} timed out after {}s", argv.join(" "), COMMAND_TIMEOUT.as_secs());
            return Err(Error::new(FailureKind::Timeout, "run a command on", target.label(), message));
        };
        if refused {
            let message = "the SSH server does not allow this user to run commands";
            return Err(Error::new(FailureKind::Forbidden, "run a command on", target.label(), message));
        }

        // A pod's stream also breaks when the kubelet or an API server restarts, so partial output means
        // nothing.
        if output.status.is_none() && self.pods().is_some() {
            return Err(Error::unreachable("run a command on", target.label(), output.failure_reason()));
        }
        Ok(output)
    }

    /// Runs a command that must succeed and returns its stdout without trailing whitespace.
    pub(super) async fn read_stdout(&self, target: &HostTarget, argv: &[&str]) -> Result<String> {
        let output = self.run_on(target, argv).await?;
        if output.status == Some(0) {
            return Ok(output.stdout.trim_end().to_owned());
        }
        Err(output.to_error(argv, target))
    }

    /// Runs a command that prints one line and returns it, sanitized.
    ///
    /// Fails on additional lines, which come from the shell's startup files and would corrupt every command's
    /// output.
    pub(super) async fn read_single_line(&self, target: &HostTarget, argv: &[&str]) -> Result<String> {
        let text = self.read_stdout(target, argv).await?;
        let Some((noise, _)) = text.trim().split_once('\n') else { return Ok(sanitize(text.trim())) };
        let message = format!("the SSH user's shell startup files print output: {noise}");
        Err(Error::unexpected("query", target.label(), message)
            .hint("make ~/.bashrc and similar files print only to a terminal: [ -t 1 ] && echo ..."))
    }

    /// Reads a file as root. Its contents never appear in an error or a log.
    pub(crate) async fn read_as_root(&self, node: &NodeRow, path: &str) -> Result<Vec<u8>> {
        let target = self.target(node);
        let argv = self.as_root(&target, &["cat", path]).await?;
        self.read_stdout(&target, &argv).await.map(String::into_bytes)
    }

    /// Runs `curl` on the host to fetch `url`, and returns the HTTP status and body.
    pub(crate) async fn curl(&self, node: &NodeRow, url: &str) -> Result<(u16, String)> {
        let target = self.target(node);
        let argv = ["curl", "-sS", "--max-time", "5", "-w", "\\n%{http_code}", url];
        let text = self.read_stdout(&target, &argv).await?;
        let (body, status) = text.rsplit_once('\n').unwrap_or(("", &text));
        let no_status =
            |_| Error::unexpected("run `curl` on", target.label(), "its output has no HTTP status");
        Ok((status.trim().parse().map_err(no_status)?, body.to_owned()))
    }

    /// Returns the UID that commands run as: the SSH user's, cached per session, or root's in a pod.
    pub(super) async fn uid(&self, target: &HostTarget) -> Result<u32> {
        let Some(ssh) = self.ssh() else { return Ok(0) };
        let (session, _) = ssh.session(target).await?;
        let uid = session.uid.get_or_try_init(|| async {
            let text = self.read_single_line(target, &["id", "-u"]).await?;
            text.parse().map_err(|_| {
                Error::unexpected("run `id` on", target.label(), format!("unexpected output {text:?}"))
            })
        });
        uid.await.copied()
    }

    /// Prefixes `argv` with `sudo -n` unless the SSH user is root.
    pub(super) async fn as_root<'a>(&self, target: &HostTarget, argv: &[&'a str]) -> Result<Vec<&'a str>> {
        let prefix: &[&str] = if self.uid(target).await? == 0 { &[] } else { &["sudo", "-n"] };
        Ok([prefix, argv].concat())
    }
}

impl CommandOutput {
    /// Describes the failure in one line: the last line of stderr, or how the command ended.
    pub(super) fn failure_reason(&self) -> String {
        let last_line = self.stderr.lines().rev().map(str::trim).find(|line| !line.is_empty());
        match (self.status, &self.signal, last_line) {
            (None, None, _) => "connection lost before the command finished".to_owned(),
            (_, _, Some(line)) => line.to_owned(),
            (Some(status), _, None) => format!("exited with status {status}"),
            (None, Some(signal), None) => format!("terminated by signal {signal}"),
        }
    }

    /// Returns the output unless the connection was lost, or the command was killed, before it exited.
    pub(super) fn completed(self) -> Result<Self> {
        self.completed_stdout()?;
        Ok(self)
    }

    /// Returns stdout regardless of the exit status. Fails if there is no exit status.
    pub(super) fn completed_stdout(&self) -> Result<&str> {
        let lost = || Error::unreachable("check the host", "", self.failure_reason());
        self.status.map(|_| self.stdout.as_str()).ok_or_else(lost)
    }

    /// Converts the output of the failed command `argv` into an error.
    pub(super) fn to_error(&self, argv: &[&str], target: &HostTarget) -> Error {
        // sshd accepts the key of such an account, and then runs no command.
        if self.stderr.contains("Password change required") {
            let error = Error::new(
                FailureKind::Unauthorized,
                "log in to",
                target.label(),
                "the user's password has expired",
            );
            return error.hint("log in with ssh and change the password");
        }

        let kind = if self.status.is_some() { FailureKind::Refused } else { FailureKind::Unreachable };
        let mut error = Error::new(kind, "run a command on", target.label(), self.failure_reason())
            .because(format!("command: {}", argv.join(" ")));
        error.code = self.status.and_then(|status| u16::try_from(status).ok());
        error
    }
}
