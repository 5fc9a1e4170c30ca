//! Runs commands on hosts over SSH and collects their stdout, stderr and exit status.

use super::session::{HostSession, map_ssh_error};
use super::{CommandOutput, HostTarget, Hosts, quote};
use crate::{Error, Result};
use bytes::Bytes;
use futures::future::BoxFuture;
use pitstop_domain::text::sanitize;
use pitstop_domain::{FailureKind, LoginFailure, NodeRow};
use russh::client::Msg;
use russh::{Channel, ChannelMsg};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes kept of stdout and of stderr.
const MAX_OUTPUT_BYTES: usize = 1024 * 1024;
/// The files from which the kubelet reads the machine ID, in order.
const MACHINE_ID: [&str; 2] = ["/etc/machine-id", "/var/lib/dbus/machine-id"];

/// A session, an open channel on it and the permit for that channel.
type OpenChannel = (Arc<HostSession>, (Channel<Msg>, OwnedSemaphorePermit));

/// Verifies that the host has the machine ID that the node reports. A host whose ID cannot be read is rejected.
pub(super) async fn verify_machine_id(
    session: &Arc<HostSession>,
    target: &HostTarget,
    id: &str,
) -> Result<()> {
    let reject = |kind, message: &str| {
        Error::new(kind, "connect to", target.label(), message)
            .hint("set the node's address in ssh.addresses")
    };
    for path in MACHINE_ID {
        let read = async {
            let running = RunningCommand::start(Arc::clone(session), target, &["cat", path]).await?;
            Ok::<_, Error>(running.collect().await.0)
        };
        let Ok(output) = timeout(COMMAND_TIMEOUT, read).await else {
            return Err(reject(FailureKind::Timeout, "timed out reading its machine ID"));
        };
        let output = output?;
        match output.status {
            Some(0) if output.stdout.trim_end().ends_with(id) => return Ok(()),
            Some(0) => {
                let error = reject(FailureKind::Unreachable, "a different machine responds at that address");
                return Err(error.with_login_problem(Some(LoginFailure::NoRoute)));
            }
            _ => {}
        }
    }
    Err(reject(FailureKind::Unreachable, "cannot read /etc/machine-id to verify that this host is the node"))
}

/// A chunk of a command's output.
pub(super) enum OutputChunk {
    Stdout(Bytes),
    Stderr(Bytes),
}

/// A command that is running on a host.
pub(super) struct RunningCommand {
    channel: Channel<Msg>,
    /// Keeps the session and the channel permit alive while the command runs.
    _guard: (Arc<HostSession>, OwnedSemaphorePermit),
    status: Option<u32>,
    signal: Option<String>,
    refused: bool,
}

impl RunningCommand {
    async fn start(session: Arc<HostSession>, target: &HostTarget, argv: &[&str]) -> Result<Self> {
        let opened = session.open_command_channel(target).await?;
        Self::send((session, opened), target, quote::join_args(argv)?).await
    }

    async fn send(opened: OpenChannel, target: &HostTarget, line: String) -> Result<Self> {
        let (session, (channel, permit)) = opened;
        let sent = channel.exec(true, line).await;
        sent.map_err(|error| map_ssh_error("run a command on", target, &error))?;
        // Close stdin so that a prompt fails at once. The command is already sent, so `next` reports a lost connection.
        let _ = channel.eof().await;
        Ok(Self { channel, _guard: (session, permit), status: None, signal: None, refused: false })
    }

    /// Returns the next chunk, or `None` once the command has ended or the connection is lost.
    pub(super) async fn next(&mut self) -> Option<OutputChunk> {
        while let Some(message) = self.channel.wait().await {
            match message {
                ChannelMsg::Data { data } => return Some(OutputChunk::Stdout(data)),
                ChannelMsg::ExtendedData { data, ext: 1 } => return Some(OutputChunk::Stderr(data)),
                ChannelMsg::ExitStatus { exit_status } => self.status = Some(exit_status),
                ChannelMsg::ExitSignal { signal_name, .. } => self.signal = Some(format!("{signal_name:?}")),
                ChannelMsg::Failure => {
                    self.refused = true;
                    return None;
                }
                // The exit status arrives before this.
                ChannelMsg::Close => return None,
                _ => {}
            }
        }
        None
    }

    /// Returns the exit status, once the host has sent one.
    pub(super) fn status(&self) -> Option<u32> {
        self.status
    }

    /// Reads all output, up to the size limit. The flag is set if the server refused to run the command.
    async fn collect(mut self) -> (CommandOutput, bool) {
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        while let Some(chunk) = self.next().await {
            let (buffer, data) = match &chunk {
                OutputChunk::Stdout(data) => (&mut stdout, data),
                OutputChunk::Stderr(data) => (&mut stderr, data),
            };
            let capacity = MAX_OUTPUT_BYTES.saturating_sub(buffer.len());
            buffer.extend_from_slice(&data[..data.len().min(capacity)]);
        }
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let Self { status, signal, refused, .. } = self;
        (CommandOutput { stdout: text(stdout), stderr: text(stderr), status, signal }, refused)
    }
}

impl Hosts {
    /// Runs a command with a 30s timeout, quoting its arguments for the remote shell.
    ///
    /// A non-zero exit status is not an error. A lost connection yields an output without a status.
    pub async fn run(&self, node: &NodeRow, argv: &[&str]) -> Result<CommandOutput> {
        self.run_on(&self.target(node), argv).await
    }

    /// Runs a command on `target`, like `run`. The future is boxed to keep callers that run many commands small.
    pub(super) fn run_on<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
    ) -> BoxFuture<'a, Result<CommandOutput>> {
        self.run_with_hook(target, argv, async { Ok(()) })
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
            let opened = self.open_channel(target).await?;
            before_send.await?;
            let running = RunningCommand::send(opened, target, line).await?;
            let Ok((output, refused)) = timeout(COMMAND_TIMEOUT, running.collect()).await else {
                let message = format!("{} timed out after {}s", argv.join(" "), COMMAND_TIMEOUT.as_secs());
                return Err(Error::new(FailureKind::Timeout, "run a command on", target.label(), message));
            };
            if refused {
                let message = "the SSH server does not allow this user to run commands";
                return Err(Error::new(FailureKind::Forbidden, "run a command on", target.label(), message));
            }
            Ok(output)
        })
    }

    /// Starts a long-running command on a dedicated connection, because a server may allow only one session per
    /// connection.
    pub(super) async fn start(&self, target: &HostTarget, argv: &[&str]) -> Result<RunningCommand> {
        let session = Box::pin(self.connect(target, &target.address())).await?;
        RunningCommand::start(session, target, argv).await
    }

    /// Opens a channel for a command. A dead connection is replaced once, before anything is sent.
    async fn open_channel(&self, target: &HostTarget) -> Result<OpenChannel> {
        let (session, is_new) = self.session(target).await?;
        match session.open_command_channel(target).await {
            Ok(channel) => Ok((session, channel)),
            Err(error) if is_new || !error.kind.is_transient() => Err(error),
            Err(_) => {
                self.discard_session(target, &session).await;
                let (session, _) = self.session(target).await?;
                let channel = session.open_command_channel(target).await?;
                Ok((session, channel))
            }
        }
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
    /// Fails on additional lines, which come from the shell's startup files and would corrupt every command's output.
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

    /// Returns the UID of the SSH user, cached per session.
    pub(super) async fn uid(&self, target: &HostTarget) -> Result<u32> {
        let (session, _) = self.session(target).await?;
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
        let kind = if self.status.is_some() { FailureKind::Refused } else { FailureKind::Unreachable };
        let mut error = Error::new(kind, "run a command on", target.label(), self.failure_reason())
            .because(format!("command: {}", argv.join(" ")));
        error.code = self.status.and_then(|status| u16::try_from(status).ok());
        error
    }
}
