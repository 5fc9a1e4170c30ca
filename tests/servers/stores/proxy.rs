//! An HTTP proxy that forwards every request to one server regardless of its host name, and a TLS terminator.

use base64::Engine as _;
use pitstop::sim::tls::{Authority, Subject};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// A forward proxy on loopback that records request lines.
pub struct Proxy {
    /// The listen address, `127.0.0.1:PORT`.
    pub address: String,
    request_lines: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// Starts a proxy that forwards to `http://HOST:PORT`. If `auth` (`USER:PASSWORD`) is set, clients must
    /// present it.
    pub async fn start(target: &str, auth: Option<&str>) -> Self {
        let target = target.trim_start_matches("http://").to_owned();
        let auth = auth.map(|auth| base64::engine::general_purpose::STANDARD.encode(auth));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("address").to_string();
        let request_lines = Arc::new(Mutex::new(Vec::new()));
        let recorder = Arc::clone(&request_lines);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward_connection(client, target.clone(), auth.clone(), Arc::clone(&recorder)));
            }
        });
        Self { address, request_lines }
    }

    /// Returns the first request line of each connection.
    pub fn request_lines(&self) -> Vec<String> {
        self.request_lines.lock().expect("lock").clone()
    }
}

async fn forward_connection(
    mut client: TcpStream,
    target: String,
    auth: Option<String>,
    request_lines: Arc<Mutex<Vec<String>>>,
) {
    let mut head = Vec::new();
    let mut byte = [0; 1];
    while !head.ends_with(b"\r\n\r\n") {
        match client.read(&mut byte).await {
            Ok(1) => head.push(byte[0]),
            _ => return,
        }
    }

    let text = String::from_utf8_lossy(&head).into_owned();
    let request_line = text.lines().next().unwrap_or_default().to_owned();
    request_lines.lock().expect("lock").push(request_line.clone());

    let has_credentials = |auth: &String| {
        text.contains(&format!("roxy-authorization: Basic {auth}\r\n"))
            || text.contains(&format!("Proxy-Authorization: Basic {auth}\r\n"))
    };
    if !auth.as_ref().is_none_or(has_credentials) {
        let _ = client
            .write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            .await;
        return;
    }
    let Ok(mut upstream) = TcpStream::connect(&target).await else { return };

    let result = if request_line.starts_with("CONNECT ") {
        client.write_all(b"HTTP/1.1 200 Connected\r\n\r\n").await
    } else {
        upstream.write_all(&head).await
    };
    if result.is_ok() {
        let _ = copy_bidirectional(&mut client, &mut upstream).await;
    }
}

/// Serves TLS for `name` in front of a server. Returns the listen address and the CA certificate in PEM
/// format.
pub async fn start_tls_terminator(target: &str, name: &str) -> (String, String) {
    let target = target.trim_start_matches("http://").to_owned();
    let authority = Authority::generate("store-ca").expect("authority");
    let names = [name.to_owned()];
    let subject =
        Subject { common_name: name, organization: None, names: &names, server: true, client: false };
    let pair = authority.issue(&subject).expect("certificate");
    let certs = CertificateDer::pem_slice_iter(pair.cert.as_bytes()).collect::<Result<_, _>>().expect("PEM");
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).expect("PEM");
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(pitstop::backend::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(certs, key)
        .expect("a certificate with its key");

    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("address").to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let target = target.clone();
            tokio::spawn(async move {
                let Ok(mut client) = acceptor.accept(client).await else { return };
                let Ok(mut upstream) = TcpStream::connect(&target).await else { return };
                let _ = copy_bidirectional(&mut client, &mut upstream).await;
            });
        }
    });
    (address, authority.pair.cert)
}
