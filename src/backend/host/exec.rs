//! Runs commands on hosts over SSH and collects their stdout, stderr and exit status.

use super::session::{HostSession, failed};
use super::{CommandOutput, HostTarget, Hosts, quote};
use crate::backend::error::Error;
use crate::domain::host::NoLogin;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use bytes::Bytes;
use futures::future::BoxFuture;
use russh::client::Msg;
use russh::{Channel, ChannelMsg};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

const COMMAND: Duration = Duration::from_secs(30);
/// Maximum number of bytes kept of stdout and of stderr.
const MOST_OUTPUT: usize = 1024 * 1024;
/// The files from which the kubelet reads the machine ID, in order.
const MACHINE_ID: [&str; 2] = ["/etc/machine-id", "/var/lib/dbus/machine-id"];

/// A session, an open channel on it and the permit for that channel.
type Opened = (Arc<HostSession>, (Channel<Msg>, OwnedSemaphorePermit));

/// Verifies that the host has the machine ID that the node reports. A host whose ID cannot be read is rejected.
pub(super) async fn is_machine(
    session: &Arc<HostSession>,
    target: &HostTarget,
    id: &str,
) -> Result<(), Error> {
    let reject = |kind, message: &str| {
        Error::new(kind, "connect to", target.label(), message)
            .hint("name the node's own address in ssh.addresses")
    };
    for path in MACHINE_ID {
        let read = async {
            let running = Running::start(Arc::clone(session), target, &["cat", path]).await?;
            Ok::<_, Error>(running.collect().await.0)
        };
        let Ok(output) = timeout(COMMAND, read).await else {
            return Err(reject(FailureKind::Timeout, "timed out reading its machine ID"));
        };
        let output = output?;
        match output.status {
            Some(0) if output.stdout.trim_end().ends_with(id) => return Ok(()),
            Some(0) => {
                let error = reject(FailureKind::Unreachable, "another machine answers under that name");
                return Err(error.without_login(Some(NoLogin::NoRoute)));
            }
            _ => {}
        }
    }
    Err(reject(FailureKind::Unreachable, "cannot read /etc/machine-id to verify that this host is the node"))
}

/// A chunk of a command's output.
pub(super) enum OutputPiece {
    Out(Bytes),
    Err(Bytes),
}

/// A command that is running on a host.
pub(super) struct Running {
    channel: Channel<Msg>,
    /// Keeps the session and the channel permit alive while the command runs.
    _kept: (Arc<HostSession>, OwnedSemaphorePermit),
    status: Option<u32>,
    signal: Option<String>,
    refused: bool,
}

impl Running {
    async fn start(session: Arc<HostSession>, target: &HostTarget, argv: &[&str]) -> Result<Self, Error> {
        let opened = session.command_channel(target).await?;
        Self::send((session, opened), target, quote::command(argv)?).await
    }

    async fn send(
        (session, (channel, turn)): Opened,
        target: &HostTarget,
        line: String,
    ) -> Result<Self, Error> {
        let sent = channel.exec(true, line).await;
        sent.map_err(|error| failed("run a command on", target, &error))?;
        // Close stdin so that a prompt fails at once. The command is already sent, so `next` reports a lost connection.
        let _ = channel.eof().await;
        Ok(Self { channel, _kept: (session, turn), status: None, signal: None, refused: false })
    }

    /// Returns the next chunk, or `None` once the command has ended or the connection is lost.
    pub(super) async fn next(&mut self) -> Option<OutputPiece> {
        while let Some(message) = self.channel.wait().await {
            match message {
                ChannelMsg::Data { data } => return Some(OutputPiece::Out(data)),
                ChannelMsg::ExtendedData { data, ext: 1 } => return Some(OutputPiece::Err(data)),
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
        while let Some(piece) = self.next().await {
            let (kept, data) = match &piece {
                OutputPiece::Out(data) => (&mut stdout, data),
                OutputPiece::Err(data) => (&mut stderr, data),
            };
            let room = MOST_OUTPUT.saturating_sub(kept.len());
            kept.extend_from_slice(&data[..data.len().min(room)]);
        }
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let output = CommandOutput {
            stdout: text(stdout),
            stderr: text(stderr),
            status: self.status,
            signal: self.signal,
        };
        (output, self.refused)
    }
}

impl Hosts {
    /// Runs a command with a 30s timeout, quoting its arguments for the remote shell.
    ///
    /// A non-zero exit status is not an error. A lost connection yields an output without a status.
    pub async fn run(&self, node: &NodeRow, argv: &[&str]) -> Result<CommandOutput, Error> {
        self.run_on(&self.target(node), argv).await
    }

    /// Runs a command on `target`, like `run`. The future is boxed to keep callers that run many commands small.
    pub(super) fn run_on<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
    ) -> BoxFuture<'a, Result<CommandOutput, Error>> {
        self.run_after(target, argv, async { Ok(()) })
    }

    /// Runs a command with `LC_ALL=C` so that its output can be parsed regardless of the host's locale.
    pub(super) fn ask<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
    ) -> BoxFuture<'a, Result<CommandOutput, Error>> {
        Box::pin(async move { self.run_on(target, &[&["env", "LC_ALL=C"], argv].concat()).await })
    }

    /// Runs a command, awaiting `before_send` after the channel is open and just before the command is sent.
    pub(super) fn run_after<'a>(
        &'a self,
        target: &'a HostTarget,
        argv: &'a [&'a str],
        go: impl Future<Output = Result<(), Error>> + Send + 'a,
    ) -> BoxFuture<'a, Result<CommandOutput, Error>> {
        Box::pin(async move {
            let running = self.start_after(target, argv, go).await?;
            let Ok((output, refused)) = timeout(COMMAND, running.collect()).await else {
                let message = format!("{} took longer than {} s", argv.join(" "), COMMAND.as_secs());
                return Err(Error::new(FailureKind::Timeout, "run a command on", target.label(), message));
            };
            if refused {
                let message = "the host's SSH server does not run commands for this login";
                return Err(Error::new(FailureKind::Forbidden, "run a command on", target.label(), message));
            }
            Ok(output)
        })
    }

    /// Starts a long-running command on a dedicated connection, because a server may allow only one session per
    /// connection.
    pub(super) async fn start(&self, target: &HostTarget, argv: &[&str]) -> Result<Running, Error> {
        let session = Box::pin(self.connect(target, &target.address())).await?;
        Running::start(session, target, argv).await
    }

    /// Opens a channel, awaits `before_send` and sends the command. A dead connection is replaced once, before anything
    /// is sent.
    async fn start_after(
        &self,
        target: &HostTarget,
        argv: &[&str],
        go: impl Future<Output = Result<(), Error>> + Send,
    ) -> Result<Running, Error> {
        let line = quote::command(argv)?;
        let opened = self.channel(target).await?;
        go.await?;
        Running::send(opened, target, line).await
    }

    async fn channel(&self, target: &HostTarget) -> Result<Opened, Error> {
        let (session, is_new) = self.session(target).await?;
        match session.command_channel(target).await {
            Ok(channel) => Ok((session, channel)),
            Err(error) if is_new || !error.kind.is_passing() => Err(error),
            Err(_) => {
                self.forget(target, &session).await;
                let (session, _) = self.session(target).await?;
                let channel = session.command_channel(target).await?;
                Ok((session, channel))
            }
        }
    }

    /// Runs a command that must succeed and returns its stdout without trailing whitespace.
    pub(super) async fn read(&self, target: &HostTarget, argv: &[&str]) -> Result<String, Error> {
        let output = self.run_on(target, argv).await?;
        if output.status == Some(0) {
            return Ok(output.stdout.trim_end().to_owned());
        }
        Err(output.failure(argv, target))
    }

    /// Runs a command that prints one line and returns it, sanitized.
    ///
    /// Fails on additional lines, which come from the shell's startup files and would corrupt every command's output.
    pub(super) async fn word(&self, target: &HostTarget, argv: &[&str]) -> Result<String, Error> {
        let text = self.read(target, argv).await?;
        let Some((noise, _)) = text.trim().split_once('\n') else { return Ok(clean(text.trim())) };
        let words = format!("the login's start files print text: {noise}");
        Err(Error::new(FailureKind::Unexpected, "ask", target.label(), words)
            .hint("let ~/.bashrc and the like print only in a terminal: [ -t 1 ] && echo ..."))
    }

    /// Reads a file as root. Its contents never appear in an error or a log.
    pub(crate) async fn read_as_root(&self, node: &NodeRow, path: &str) -> Result<Vec<u8>, Error> {
        let target = self.target(node);
        let argv = self.as_root(&target, &["cat", path]).await?;
        self.read(&target, &argv).await.map(String::into_bytes)
    }

    /// Runs `curl` on the host to fetch `url`, and returns the HTTP status and body.
    pub(crate) async fn curl(&self, node: &NodeRow, url: &str) -> Result<(u16, String), Error> {
        let target = self.target(node);
        let argv = ["curl", "-sS", "--max-time", "5", "-w", "\\n%{http_code}", url];
        let text = self.read(&target, &argv).await?;
        let (body, status) = text.rsplit_once('\n').unwrap_or(("", &text));
        match status.trim().parse() {
            Ok(status) => Ok((status, body.to_owned())),
            Err(_) => Err(Error::new(
                FailureKind::Unexpected,
                "run `curl` on",
                target.label(),
                "it names no status",
            )),
        }
    }

    /// Returns the UID of the SSH user, cached per session.
    pub(super) async fn uid(&self, target: &HostTarget) -> Result<u32, Error> {
        let (session, _) = self.session(target).await?;
        let uid = session.uid.get_or_try_init(|| async {
            let text = self.word(target, &["id", "-u"]).await?;
            text.parse().map_err(|_| {
                Error::new(
                    FailureKind::Unexpected,
                    "run `id` on",
                    target.label(),
                    format!("it said {text:?}"),
                )
            })
        });
        uid.await.copied()
    }

    /// Prefixes `argv` with `sudo -n` unless the SSH user is root.
    pub(super) async fn as_root<'a>(
        &self,
        target: &HostTarget,
        argv: &[&'a str],
    ) -> Result<Vec<&'a str>, Error> {
        let prefix: &[&str] = if self.uid(target).await? == 0 { &[] } else { &["sudo", "-n"] };
        Ok([prefix, argv].concat())
    }
}

impl CommandOutput {
    /// Describes the failure in one line: the last line of stderr, or how the command ended.
    pub(super) fn why(&self) -> String {
        let said = self.stderr.lines().rev().map(str::trim).find(|line| !line.is_empty());
        match (self.status, &self.signal, said) {
            (None, None, _) => "the connection was lost before it ended".to_owned(),
            (_, _, Some(line)) => line.to_owned(),
            (Some(status), _, None) => format!("exit status {status}"),
            (None, Some(signal), None) => format!("ended by signal {signal}"),
        }
    }

    /// Converts the output of the failed command `argv` into an error.
    pub(super) fn failure(&self, argv: &[&str], target: &HostTarget) -> Error {
        let kind = match self.status {
            Some(_) => FailureKind::Refused,
            None => FailureKind::Unreachable,
        };
        let mut error = Error::new(kind, "run a command on", target.label(), self.why())
            .because(format!("the command was {}", argv.join(" ")));
        error.code = self.status.and_then(|status| u16::try_from(status).ok());
        error
    }
}
