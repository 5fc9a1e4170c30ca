//! The SSH transport, which runs each command in a channel of the host's connection.

use super::SshClient;
use super::session::{HostSession, map_ssh_error};
use crate::host::exec::{COMMAND_TIMEOUT, collect};
use crate::host::transport::{
    CommandEnd, HostTransport, Input, OutputChunk, RunningCommand, Started, StartedWithInput,
};
use crate::host::{HostTarget, quote};
use crate::{Error, Result, Stream};
use futures::future::BoxFuture;
use pitstop_domain::{FailureKind, LoginFailure, NodeRow};
use russh::client::Msg;
use russh::{Channel, ChannelMsg};
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// The files from which the kubelet reads the machine ID, in order.
const MACHINE_ID: [&str; 2] = ["/etc/machine-id", "/var/lib/dbus/machine-id"];

/// A session, an open channel on it and the permit for that channel.
type OpenChannel = (Arc<HostSession>, (Channel<Msg>, OwnedSemaphorePermit));

/// Verifies that the host has the machine ID that the node reports. A host whose ID cannot be read is
/// rejected.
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
            let line = quote::join_args(&["cat", path])?;
            let running = SshCommand::start(Arc::clone(session), target, line).await?;
            Ok::<_, Error>(collect(running).await.0)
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

/// A command that is running in an SSH channel.
struct SshCommand {
    channel: Channel<Msg>,
    /// Keeps the session and the channel permit alive while the command runs.
    _guard: (Arc<HostSession>, OwnedSemaphorePermit),
    end: CommandEnd,
}

impl SshCommand {
    async fn start(session: Arc<HostSession>, target: &HostTarget, line: String) -> Started {
        let opened = session.open_command_channel(target).await?;
        Self::send((session, opened), target, line).await
    }

    async fn send(opened: OpenChannel, target: &HostTarget, line: String) -> Started {
        let (session, (channel, permit)) = opened;
        let sent = channel.exec(true, line).await;
        sent.map_err(|error| map_ssh_error("run a command on", target, &error))?;
        // Close stdin so that a prompt fails at once. The command is already sent, so `next` reports a lost
        // connection.
        let _ = channel.eof().await;
        Ok(Box::new(Self { channel, _guard: (session, permit), end: CommandEnd::default() }))
    }
}

impl RunningCommand for SshCommand {
    fn next(&mut self) -> BoxFuture<'_, Option<OutputChunk>> {
        Box::pin(async move {
            while let Some(message) = self.channel.wait().await {
                match message {
                    ChannelMsg::Data { data } => return Some(OutputChunk::Stdout(data)),
                    ChannelMsg::ExtendedData { data, ext: 1 } => return Some(OutputChunk::Stderr(data)),
                    ChannelMsg::ExitStatus { exit_status } => self.end = CommandEnd::from_status(exit_status),
                    ChannelMsg::ExitSignal { signal_name, .. } => {
                        self.end.signal = Some(format!("{signal_name:?}"));
                    }
                    ChannelMsg::Failure => {
                        self.end.refused = true;
                        return None;
                    }
                    // The exit status arrives before this.
                    ChannelMsg::Close => return None,
                    _ => {}
                }
            }
            None
        })
    }

    fn end(&self) -> &CommandEnd {
        &self.end
    }
}

impl HostTransport for SshClient {
    fn target(&self, node: &NodeRow) -> HostTarget {
        self.endpoint(node)
    }

    fn start<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
        before_send: BoxFuture<'a, Result<()>>,
    ) -> BoxFuture<'a, Started> {
        Box::pin(async move {
            let opened = self.open_channel(target).await?;
            before_send.await?;
            SshCommand::send(opened, target, line).await
        })
    }

    /// Uses a dedicated connection, because a server may allow only one session per connection.
    fn start_transfer<'a>(&'a self, target: &'a HostTarget, line: String) -> BoxFuture<'a, Started> {
        Box::pin(async move {
            let session = self.connect(target, &target.address()).await?;
            SshCommand::start(session, target, line).await
        })
    }

    fn start_with_input<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
    ) -> BoxFuture<'a, StartedWithInput> {
        Box::pin(async move {
            let session = self.connect(target, &target.address()).await?;
            let (channel, permit) = session.open_command_channel(target).await?;
            let sent = channel.exec(true, line).await;
            sent.map_err(|error| map_ssh_error("run a command on", target, &error))?;
            let writer = Box::pin(channel.make_writer());
            let input: Input =
                Box::pin(futures::sink::unfold(writer, |mut writer, data: Vec<u8>| async move {
                    let written = writer.write_all(&data).await;
                    written.map(|()| writer).map_err(drop)
                }));
            let command = SshCommand { channel, _guard: (session, permit), end: CommandEnd::default() };
            Ok((Box::new(command) as Box<dyn RunningCommand>, input))
        })
    }

    fn tunnel<'a>(&'a self, node: &'a NodeRow, address: &'a str) -> BoxFuture<'a, Result<Stream>> {
        Box::pin(self.forward(node, address))
    }
}

impl SshClient {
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
}
