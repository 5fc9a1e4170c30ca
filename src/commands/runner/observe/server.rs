//! Serves `GET /metrics` over HTTP/1.1, with one request per connection.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// How long a client may take to send its request and read the response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection beyond this number closes the oldest one, so that idle clients cannot lock out a scrape.
const MAX_CONNECTIONS: usize = 16;
const MAX_REQUEST_BYTES: u64 = 16 * 1024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves the text that `render` returns until the handle is dropped. `address` is `HOST:PORT`, or `:PORT`
/// for every interface.
pub(super) fn start(
    address: &str,
    render: impl Fn() -> String + Send + Sync + 'static,
) -> io::Result<AbortOnDropHandle<()>> {
    let bind = |address: String| std::net::TcpListener::bind(address);
    let listener = if address.starts_with(':') {
        // An IPv6 socket also accepts IPv4, but the node may have IPv6 disabled.
        bind(format!("[::]{address}")).or_else(|_| bind(format!("0.0.0.0{address}")))?
    } else {
        bind(address.to_owned())?
    };
    listener.set_nonblocking(true)?;
    tracing::info!("serving metrics on {}", listener.local_addr()?);
    Ok(AbortOnDropHandle::new(tokio::spawn(accept(TcpListener::from_std(listener)?, Arc::new(render)))))
}

async fn accept(listener: TcpListener, render: Arc<dyn Fn() -> String + Send + Sync>) {
    let mut connections: VecDeque<AbortOnDropHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= MAX_CONNECTIONS {
            connections.pop_front();
        }
        let render = Arc::clone(&render);
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            drop(timeout(CLIENT_TIMEOUT, respond(stream, &*render)).await);
        })));
    }
}

async fn respond(mut stream: TcpStream, render: &(dyn Fn() -> String + Send + Sync)) -> io::Result<()> {
    let mut lines = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    // Closing a socket with unread headers would reset the connection.
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}

    let (status, body) = match request.split([' ', '?']).collect::<Vec<_>>()[..] {
        ["GET", "/metrics", ..] => ("200 OK", render()),
        _ => ("404 Not Found", "only GET /metrics is served\n".to_owned()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain; version=0.0.4; charset=utf-8\r\n\
         content-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all((head + body.as_str()).as_bytes()).await?;
    stream.shutdown().await
}
