//! A host's SSH server, with public key authentication, command execution and forwarding to local ports.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use russh::keys::PrivateKey;
use russh::server::{
    Auth, ChannelOpenHandle, Config, Handler, Msg, PublicKeyOffer, Session, VerifiedPublicKey,
};
use russh::{Channel, ChannelId, ChannelOpenFailure, MethodKind, MethodSet, SshId};
use tokio_util::sync::CancellationToken;

use super::commands::Output;
use super::{Host, SESSION_CLOSE_DELAY, storage};
use crate::credentials::SSH_USER;
use crate::spawn_until;
use crate::wire::{ResettableStream, Socket, connection_refused, run_connection};

/// The maximum number of output bytes per SSH message.
const CHUNK_SIZE: usize = 32 * 1024;

/// Returns the server configuration for this host key.
pub fn config(key: PrivateKey) -> Config {
    let mut config = Config::default();
    config.server_id = SshId::Standard("SSH-2.0-OpenSSH_9.6p1".into());
    config.methods = MethodSet::from(&[MethodKind::PublicKey][..]);
    config.auth_rejection_time = Duration::ZERO;
    config.auth_rejection_time_initial = Some(Duration::ZERO);
    config.keys = vec![key];
    config.inactivity_timeout = None;
    config.nodelay = true;
    config
}

impl Host {
    /// Returns `true` if the SSH port accepts connections.
    pub fn is_open(&self) -> bool {
        let power = self.machine().power();
        let power = power.borrow();
        power.is_serving() || (power.on && self.faults().no_logins_while_stopping)
    }

    /// Serves `stream` in a new task. Fails with `ConnectionRefused` while the SSH port is closed.
    pub fn accept(&self, stream: impl Socket) -> io::Result<()> {
        if !self.is_open() {
            return Err(connection_refused());
        }
        let host = self.clone();
        tokio::spawn(async move {
            let disconnect = host.inner.stop.child_token();
            run_connection(host.serve(stream, &disconnect), host.wait_until_down(), &disconnect).await;
        });
        Ok(())
    }

    async fn serve(&self, stream: impl Socket, disconnect: &CancellationToken) {
        let stream = ResettableStream::new(stream, disconnect.clone());
        if self.faults().hang {
            let _held = stream;
            return std::future::pending().await;
        }
        let handler = SessionHandler { host: self.clone(), disconnect: disconnect.clone(), upload: None };
        let config = std::sync::Arc::clone(&self.inner.ssh);
        if let Ok(session) = russh::server::run_stream(config, stream, handler).await {
            // Ignore the error that an abrupt client disconnect causes.
            let _ = session.await;
        }
    }

    /// Waits until sessions must close, which is shortly after a shutdown starts or immediately on power
    /// loss.
    pub(crate) async fn wait_until_down(&self) {
        let mut power = self.machine().power();
        if power.wait_for(|power| !power.is_serving()).await.is_err() || !self.machine().is_on() {
            return;
        }
        let delay = self.inner.pace.scale(SESSION_CLOSE_DELAY);
        let _ = tokio::time::timeout(delay, power.wait_for(|power| !power.on)).await;
    }
}

type SshResult<T> = Result<T, russh::Error>;

struct SessionHandler {
    host: Host,
    disconnect: CancellationToken,
    /// The command that is waiting for its input.
    upload: Option<Upload>,
}

struct Upload {
    line: String,
    length: usize,
    input: Vec<u8>,
}

impl SessionHandler {
    fn spawn_command(&self, line: String, input: Vec<u8>, channel: ChannelId, session: &Session) {
        let host = self.host.clone();
        let disconnect = self.disconnect.clone();
        let handle = session.handle();
        spawn_until(&self.disconnect, async move {
            let output = host.run_with_input(&line, false, input).await;
            if output.drops_connection {
                disconnect.cancel();
            } else {
                send_output(&handle, channel, output).await;
            }
        });
    }

    fn authenticate(&self, user: &str, key: &russh::keys::PublicKey) -> Auth {
        let is_operator = user == SSH_USER && key.key_data() == self.host.inner.operator.key_data();
        if is_operator && !self.host.machine().power().borrow().stopping {
            Auth::Accept
        } else {
            Auth::reject()
        }
    }
}

impl Handler for SessionHandler {
    type Error = russh::Error;

    async fn auth_publickey_offered(&mut self, user: &str, offer: PublicKeyOffer<'_>) -> SshResult<Auth> {
        let delay = Duration::from_secs(self.host.faults().slow_login);
        tokio::time::sleep(self.host.inner.pace.scale(delay)).await;
        Ok(self.authenticate(user, offer.public_key))
    }

    async fn auth_publickey(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> SshResult<Auth> {
        Ok(self.authenticate(user, key.public_key))
    }

    async fn channel_open_session(
        &mut self,
        _channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> SshResult<()> {
        reply.accept().await;
        Ok(())
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host_to_connect: &str,
        port_to_connect: u32,
        _originator_address: &str,
        _originator_port: u32,
        reply: ChannelOpenHandle,
        _session: &mut Session,
    ) -> SshResult<()> {
        if self.host.faults().forwarding_prohibited {
            reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
            return Ok(());
        }

        let machine = self.host.machine();
        let is_local = matches!(host_to_connect, "127.0.0.1" | "localhost" | "::1")
            || host_to_connect == machine.address()
            || host_to_connect == machine.name();
        let port = u16::try_from(port_to_connect).unwrap_or_default();
        let dial = self.host.inner.ports.get(&port).filter(|_| is_local);
        let Some(Ok(mut local)) = dial.map(|dial| dial()) else {
            reply.reject(ChannelOpenFailure::ConnectFailed).await;
            return Ok(());
        };

        reply.accept().await;
        spawn_until(&self.disconnect, async move {
            // Ignore the error from either side closing abruptly.
            let _ = tokio::io::copy_bidirectional(&mut channel.into_stream(), &mut local).await;
        });
        Ok(())
    }

    async fn exec_request(
        &mut self,
        channel: ChannelId,
        data: &[u8],
        session: &mut Session,
    ) -> SshResult<()> {
        session.channel_success(channel)?;
        let line = String::from_utf8_lossy(data).into_owned();
        let may_read = self.host.misbehavior(&line).is_none_or(super::Misbehavior::reads_input);
        let input_length = if may_read { storage::expected_input(&line) } else { None };
        let Some(length) = input_length else {
            self.spawn_command(line, Vec::new(), channel, session);
            return Ok(());
        };
        self.upload = Some(Upload { line, length, input: Vec::new() });
        session.data(channel, Bytes::from_static(storage::PROMPT))
    }

    async fn data(&mut self, channel: ChannelId, data: &[u8], session: &mut Session) -> SshResult<()> {
        if let Some(upload) = &mut self.upload {
            upload.input.extend_from_slice(data);
        }
        if let Some(upload) = self.upload.take_if(|upload| upload.input.len() >= upload.length) {
            self.spawn_command(upload.line, upload.input, channel, session);
        }
        Ok(())
    }

    async fn shell_request(&mut self, channel: ChannelId, session: &mut Session) -> SshResult<()> {
        session.channel_success(channel)?;
        let handle = session.handle();
        let output = Output::failure(255, "This simulated host runs commands but has no login shell.");
        tokio::spawn(async move { send_output(&handle, channel, output).await });
        Ok(())
    }
}

/// Sends a command's output and exit status. Returns early if the client has disconnected.
async fn send_output(handle: &russh::server::Handle, channel: ChannelId, output: Output) {
    for chunk in output.stdout.chunks(CHUNK_SIZE).map(Bytes::copy_from_slice) {
        if handle.data(channel, chunk).await.is_err() {
            return;
        }
    }
    for chunk in output.stderr.chunks(CHUNK_SIZE).map(Bytes::copy_from_slice) {
        if handle.extended_data(channel, 1, chunk).await.is_err() {
            return;
        }
    }
    let _ = handle.exit_status_request(channel, output.status).await;
    let _ = handle.eof(channel).await;
    let _ = handle.close(channel).await;
}
