//! An HTTP proxy that delays and limits the traffic to the API server, and counts the bytes.
//!
//! Clients use it through `proxy-url`, which also keeps them from failing over to an API server's direct
//! address.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How much unused time a direction can make up for, which compensates for the timer's resolution.
const BURST: Duration = Duration::from_millis(5);
const MAX_CHUNKS_IN_TRANSIT: usize = 1024;

/// One direction of the link, shared by all connections.
struct Direction {
    delay: Duration,
    time_per_byte: Duration,
    /// When the bytes accepted so far will have been sent.
    busy_until: Mutex<Instant>,
    bytes: AtomicU32,
}

impl Direction {
    async fn forward(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> std::io::Result<()> {
        let (sender, mut in_transit) = mpsc::channel(MAX_CHUNKS_IN_TRANSIT);
        let send = async move {
            let mut buffer = vec![0; 16 << 10];
            while let length @ 1.. = from.read(&mut buffer).await? {
                let count = u32::try_from(length).expect("a small buffer");
                let sent_at = {
                    let mut busy_until = self.busy_until.lock().expect("the schedule");
                    *busy_until = (*busy_until).max(Instant::now() - BURST) + self.time_per_byte * count;
                    *busy_until
                };
                wait_until(sent_at).await;
                self.bytes.fetch_add(count, Ordering::Relaxed);
                let chunk = (Instant::now() + self.delay, buffer[..length].to_vec());
                sender.send(chunk).await.expect("the receiver");
            }
            Ok(())
        };
        let deliver = async move {
            while let Some((arrival, bytes)) = in_transit.recv().await {
                wait_until(arrival).await;
                to.write_all(&bytes).await?;
            }
            Ok(())
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

/// A timer that is already due would still take a tick.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        tokio::time::sleep_until(time).await;
    }
}

/// A running proxy.
pub struct Link {
    /// A kubeconfig that connects through the proxy.
    pub kubeconfig: PathBuf,
    directions: Arc<[Direction; 2]>,
}

impl Link {
    /// Starts a proxy to the first server in `kubeconfig`, with `mbit` Mbit/s in each direction.
    ///
    /// Without `mbit`, the link is unlimited and its kubeconfig disables compression.
    pub async fn start(kubeconfig: &Path, mbit: Option<u32>, round_trip: Duration) -> Self {
        let text = std::fs::read_to_string(kubeconfig).expect("a kubeconfig");
        let server = text.lines().find_map(|line| line.trim().strip_prefix("server: https://"));
        let server = server.expect("a server").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let settings =
            format!("proxy-url: http://{address}\n    disable-compression: {}\n    server:", mbit.is_none());
        let kubeconfig = kubeconfig.with_extension(address.port().to_string());
        std::fs::write(&kubeconfig, text.replacen("server:", &settings, 1)).expect("a file");

        let directions = Arc::new([(); 2].map(|()| Direction {
            delay: round_trip / 2,
            time_per_byte: mbit.map_or(Duration::ZERO, |mbit| Duration::from_micros(8) / mbit),
            busy_until: Mutex::new(Instant::now()),
            bytes: AtomicU32::new(0),
        }));
        let shared = directions.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(tunnel(client, server.clone(), shared.clone()));
            }
        });
        Self { kubeconfig, directions }
    }

    /// Returns the megabytes transferred in both directions since the last call.
    pub fn take_megabytes(&self) -> f64 {
        self.directions
            .iter()
            .map(|direction| f64::from(direction.bytes.swap(0, Ordering::Relaxed)) / 1e6)
            .sum()
    }
}

/// Accepts a `CONNECT` request and connects it to `server`, whichever address it names.
async fn tunnel(
    mut client: TcpStream,
    server: String,
    directions: Arc<[Direction; 2]>,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if client.read_buf(&mut head).await? == 0 {
            return Ok(());
        }
    }

    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    // This stands for the handshake of TCP.
    wait_until(Instant::now() + directions[0].delay * 2).await;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;

    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    let [up, down] = &*directions;
    tokio::try_join!(up.forward(from_client, to_server), down.forward(from_server, to_client)).map(drop)
}
