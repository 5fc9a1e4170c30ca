//! A directory-backed S3 server that requires checksums like a bucket with Object Lock, and a TCP proxy that
//! injects faults.

use axum::http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use s3s::Body;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s_fs::FileSystem;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub const KEY_ID: &str = "AKIAPLANTEDKEYID";
pub const SECRET: &str = "planted-secret-access-key";
pub const BUCKET: &str = "backups";

/// Serves the subdirectories of `root` as buckets and returns the URL, `http://127.0.0.1:PORT`.
pub async fn serve(root: &Path) -> String {
    std::fs::create_dir_all(root.join(BUCKET)).expect("a bucket");
    let mut builder = S3ServiceBuilder::new(FileSystem::new(root).expect("a directory"));
    builder.set_auth(SimpleAuth::from_single(KEY_ID, SECRET));

    let service = builder.build();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("address");
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let service = service.clone();
            tokio::spawn(async move {
                let strict = service_fn(move |request: Request<Incoming>| {
                    let service = service.clone();
                    async move {
                        if has_checksum(&request) {
                            service.call(request.map(Body::from)).await
                        } else {
                            Ok(missing_checksum_response())
                        }
                    }
                });
                let server = Builder::new(TokioExecutor::new());
                let _ = server.serve_connection(TokioIo::new(socket), strict).await;
            });
        }
    });
    format!("http://{address}")
}

/// Returns whether a PUT request carries a checksum. Other methods always pass.
fn has_checksum(request: &Request<Incoming>) -> bool {
    let names = ["content-md5", "x-amz-checksum-sha256", "x-amz-checksum-crc32", "x-amz-checksum-crc64nvme"];
    request.method() != Method::PUT || names.iter().any(|name| request.headers().contains_key(*name))
}

fn missing_checksum_response() -> Response<Body> {
    let text = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required for Put \
                Object requests with Object Lock parameters</Message></Error>";
    let mut response = Response::new(Body::from(text.to_owned()));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}

/// A fault that the TCP proxy injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkFault {
    /// Drops each of the first N connections after 100 kB of upload.
    DropConnections(usize),
    /// Corrupts one byte of a connection's download after 1 MB.
    CorruptDownload,
}

/// Starts a faulty proxy in front of a server. Returns its URL and its connection count.
pub async fn start_faulty_proxy(target: &str, fault: NetworkFault) -> (String, Arc<AtomicUsize>) {
    let target = target.trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("address");
    let count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let number = counter.fetch_add(1, Ordering::SeqCst);
            let Ok(upstream) = TcpStream::connect(&target).await else { return };
            tokio::spawn(forward_connection(client, upstream, fault, number));
        }
    });
    (format!("http://{address}"), count)
}

async fn forward_connection(client: TcpStream, upstream: TcpStream, fault: NetworkFault, number: usize) {
    let (mut client_read, mut client_write) = client.into_split();
    let (mut upstream_read, mut upstream_write) = upstream.into_split();
    let upload = async {
        let mut buffer = vec![0; 64 * 1024];
        let mut sent = 0;
        while let Ok(count @ 1..) = client_read.read(&mut buffer).await {
            sent += count;
            if matches!(fault, NetworkFault::DropConnections(first) if number < first && sent > 100_000) {
                return;
            }
            if upstream_write.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
    };

    let download = async {
        let mut buffer = vec![0; 64 * 1024];
        let mut received = 0;
        let mut is_altered = false;
        while let Ok(count @ 1..) = upstream_read.read(&mut buffer).await {
            received += count;
            if fault == NetworkFault::CorruptDownload && received > 1_000_000 && !is_altered {
                buffer[count / 2] ^= 1;
                is_altered = true;
            }
            if client_write.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = upload => {}
        () = download => {}
    }
}
