//! `pods/NAME/portforward` over WebSocket, with a data channel and an error channel per port.
//!
//! The channels and their first frames follow the kubelet's
//! `pkg/kubelet/cri/streaming/portforward/websocket.go`. Errors follow apimachinery's
//! `pkg/util/proxy/upgradeaware.go` and containerd's `internal/cri/server/podsandbox_portforward_linux.go`.
//! SPDY, which kubectl requests, is not supported.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};

use axum::response::Response;
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::Upgrade;
use crate::api::Api;
use crate::api::request::{Call, Target};
use crate::wire::{Dial, connection_refused};
use crate::{Host, JsonExt, Status};

/// The maximum number of bytes read from a port at a time.
const CHUNK_SIZE: usize = 16 * 1024;
/// Each port uses two channels, and a channel number is one byte.
const MAX_PORTS: usize = 128;

type FindHost = Box<dyn Fn(&str) -> Option<Host> + Send + Sync>;

/// What the API server reaches through the kubelets: each node's host and the listeners on its loopback
/// interface. Clones share state.
#[derive(Clone, Default)]
pub struct Loopbacks {
    /// The listeners, keyed by node and port.
    listeners: Arc<Mutex<BTreeMap<(String, u16), Dial>>>,
    hosts: Arc<OnceLock<FindHost>>,
}

impl Loopbacks {
    /// Sets the function that returns a node's host. Only the first call has an effect.
    pub fn set_hosts(&self, find: impl Fn(&str) -> Option<Host> + Send + Sync + 'static) {
        let _ = self.hosts.set(Box::new(find));
    }

    pub(in crate::api) fn host(&self, node: &str) -> Option<Host> {
        self.hosts.get()?(node)
    }

    /// Registers listeners for `ports` on `node`.
    pub fn listen(&self, node: &str, ports: &BTreeMap<u16, Dial>) {
        let mut listeners = self.listeners.lock();
        listeners.extend(ports.iter().map(|(port, dial)| ((node.to_owned(), *port), Arc::clone(dial))));
    }

    pub fn close_all(&self) {
        self.listeners.lock().clear();
    }

    fn dial(&self, node: &str, port: u16) -> io::Result<DuplexStream> {
        let key = (node.to_owned(), port);
        // Creating a host registers its listeners.
        self.host(node);
        let dial = self.listeners.lock().get(&key).cloned();
        dial.map_or_else(|| Err(connection_refused()), |dial| dial())
    }
}

/// A guard held by each user of an upgraded connection.
#[derive(Clone, Debug)]
pub struct ConnectionGuard {
    _sender: mpsc::Sender<()>,
}

impl ConnectionGuard {
    /// Returns a guard and a receiver that closes once every clone of the guard is dropped.
    pub fn new() -> (Self, mpsc::Receiver<()>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self { _sender: sender }, receiver)
    }
}

/// Upgrades the request to a WebSocket and forwards the requested ports. Only host-network pods are
/// reachable.
pub(in crate::api) fn handle(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let pod = api.get_target(target)?;
    let upgrade = Upgrade::accept(call)?;
    let ports_param = call.param("ports").unwrap_or_default();
    let ports: Vec<u16> = ports_param.split(',').filter_map(|port| port.parse().ok()).collect();
    if ports.is_empty() {
        return Err(Status::bad_request("query parameter \"port\" is required"));
    }
    if ports.len() > MAX_PORTS {
        return Err(Status::bad_request(format!("cannot forward more than {MAX_PORTS} ports")));
    }

    let node = reach_kubelet(api, &pod)?;
    let is_host_network = pod["spec"]["hostNetwork"] == true;
    let dial = |port: &u16| {
        if is_host_network { api.options.loopbacks.dial(node, *port) } else { Err(connection_refused()) }
    };
    let streams = ports.iter().map(|port| (*port, dial(port))).collect();
    upgrade.serve(|socket| relay(socket, streams))
}

/// Returns the node of `pod`, or fails as the API server does if it cannot connect to that node's kubelet.
pub(super) fn reach_kubelet<'a>(api: &Api, pod: &'a Value) -> Result<&'a str, Status> {
    let node = pod["spec"]["nodeName"].text();
    if api.options.network.is_reachable(node) {
        return Ok(node);
    }
    let host = pod["status"]["hostIP"].text();
    let message = format!("error dialing backend: dial tcp {host}:10250: connect: no route to host");
    Err(Status::new(500, "InternalError", message))
}

/// Relays data until the client disconnects or every port has closed.
async fn relay(
    socket: WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
    streams: Vec<(u16, io::Result<DuplexStream>)>,
) {
    let (mut sink, mut source) = socket.split();
    let (sender, mut frames) = mpsc::channel::<Bytes>(16);
    let mut writers: Vec<Option<WriteHalf<DuplexStream>>> = Vec::new();
    // The opening frames bypass the bounded queue, which nothing reads until the loop below.
    let mut opening = Vec::new();
    for (channel, (port, stream)) in (0..u8::MAX).step_by(2).zip(streams) {
        opening.extend([channel, channel + 1].map(|channel| frame(channel, &port.to_le_bytes())));
        match stream {
            Ok(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                tokio::spawn(read_port(reader, channel, sender.clone()));
                writers.push(Some(writer));
            }
            Err(error) => {
                let message = format!(
                    "failed to connect to localhost:{port} inside the host's namespace: dial tcp4 127.0.0.1:{port}: connect: {error}"
                );
                opening.push(frame(channel + 1, message.as_bytes()));
                writers.push(None);
            }
        }
    }

    drop(sender);
    for frame in opening {
        if sink.send(Message::Binary(frame)).await.is_err() {
            return;
        }
    }

    loop {
        tokio::select! {
            frame = frames.recv() => match frame {
                Some(frame) => if sink.send(Message::Binary(frame)).await.is_err() { return },
                None => break,
            },
            message = source.next() => match message {
                Some(Ok(Message::Binary(bytes))) => {
                    let Some((channel, data)) = bytes.split_first() else { continue };
                    let writer = writers.get_mut(usize::from(channel / 2)).and_then(Option::as_mut);
                    if let Some(writer) = writer.filter(|_| channel % 2 == 0) {
                        // The read task notices a closed port.
                        let _ = writer.write_all(data).await;
                    }
                }
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => {}
            },
        }
    }

    // The client may already have disconnected.
    let _ = sink.send(Message::Close(None)).await;
}

async fn read_port(mut reader: ReadHalf<DuplexStream>, channel: u8, frames: mpsc::Sender<Bytes>) {
    let mut chunk = vec![0; CHUNK_SIZE];
    while let Ok(count @ 1..) = reader.read(&mut chunk).await {
        if frames.send(frame(channel, &chunk[..count])).await.is_err() {
            return;
        }
    }
}

/// Builds a message on a channel.
pub(in crate::api) fn frame(channel: u8, data: &[u8]) -> Bytes {
    [&[channel], data].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::pair;
    use tokio_tungstenite::tungstenite::protocol::Role;

    #[tokio::test(start_paused = true)]
    async fn forwards_many_ports() {
        for count in [9, 128_u8] {
            // Odd ports refuse the connection, and the others send one byte and close.
            let mut streams = Vec::new();
            for port in 0..count {
                let (mut service, stream) = pair();
                service.write_all(&[port]).await.unwrap();
                streams
                    .push((port.into(), if port % 2 == 0 { Ok(stream) } else { Err(connection_refused()) }));
            }

            let (client, server) = pair();
            tokio::spawn(relay(WebSocketStream::from_raw_socket(server, Role::Server, None).await, streams));

            let client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
            let frames =
                client.take_while(|message| std::future::ready(matches!(message, Ok(Message::Binary(_)))));
            let frames = frames.map(|message| message.unwrap().into_data()).collect::<Vec<_>>();
            let frames = tokio::time::timeout(std::time::Duration::from_secs(5), frames).await.unwrap();

            for port in 0..count {
                let received = |channel: u8| -> Vec<&[u8]> {
                    frames.iter().filter(|frame| frame[0] == channel).map(|frame| &frame[1..]).collect()
                };
                let data = received(2 * port);
                let errors = received(2 * port + 1);
                assert_eq!([data[0], errors[0]], [[port, 0]; 2]);
                if port % 2 == 0 {
                    assert_eq!(data[1..], [[port]]);
                } else {
                    assert!(errors[1].starts_with(b"failed to connect"));
                }
            }
        }
    }
}
