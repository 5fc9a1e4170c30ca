//! Tests probes against real servers on the loopback interface.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

fn cluster() -> Cluster {
    Cluster::from_client(kube::Client::new(axum::Router::new(), "default"), "none")
}

fn prober(url: &str) -> Prober {
    prober_with_timeout(url, Duration::from_mins(1))
}

fn prober_with_timeout(url: &str, timeout: Duration) -> Prober {
    let mut spec = ProbeSpec::new(ProbeTarget::parse(url).expect("a target"));
    spec.pace.timeout = timeout;
    Prober::new(&spec, &cluster(), &Dialer::tcp()).expect("an asker")
}

/// Starts a server that replies to every request with `response`, or hangs if it is empty. Returns its
/// address and a receiver for the requests.
async fn spawn_server(response: &'static str) -> (String, tokio::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (requests_tx, requests) = tokio::sync::mpsc::channel(8);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let requests_tx = requests_tx.clone();
            tokio::spawn(async move {
                let mut text = [0; 4096];
                let length = stream.read(&mut text).await.unwrap_or(0);
                let _ = requests_tx.send(String::from_utf8_lossy(&text[..length]).into_owned()).await;
                if response.is_empty() {
                    std::future::pending::<()>().await;
                }
                let _ = stream.write_all(response.as_bytes()).await;
            });
        }
    });
    (address, requests)
}

#[tokio::test]
async fn http_probe_sends_credentials_and_query() {
    let (address, mut received) = spawn_server("HTTP/1.1 204 No Content\r\n\r\n").await;
    let sample = prober(&format!("http://ann:p%40w@{address}/healthz?token=1")).probe().await;
    assert_eq!(sample.failure, None);
    let received = received.recv().await.expect("a request");
    assert!(received.starts_with("GET /healthz?token=1 HTTP/1.1\r\n"), "{received}");
    assert!(received.contains("authorization: Basic YW5uOnBAdw==\r\n"), "{received}");
    assert!(received.contains(&format!("host: {address}\r\n")), "{received}");
}

#[tokio::test]
async fn reports_stable_failure_reasons() {
    let (failing, _keep) =
        spawn_server("HTTP/1.1 503 Service Unavailable\r\ncontent-length: 2\r\n\r\nno").await;
    let (moved, _keep) =
        spawn_server("HTTP/1.1 302 Found\r\nlocation: /x\r\ncontent-length: 0\r\n\r\n").await;
    let (silent, _keep) = spawn_server("").await;
    let (truncated, _keep) = spawn_server("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nshort").await;

    let (plain, _keep) = spawn_server("I speak no TLS").await;
    let closed = TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
    for (url, expected) in [
        (format!("http://{failing}/"), Some("HTTP 503")),
        (format!("http://{moved}"), None),
        (format!("http://{truncated}/"), Some("connection closed")),
        (format!("http://{closed}/"), Some("connection refused")),
        (format!("tcp://{failing}"), None),
        (format!("tcp://{closed}"), Some("connection refused")),
        ("dns://localhost".to_owned(), None),
        ("dns://nowhere.invalid".to_owned(), Some("DNS lookup failed")),
    ] {
        let sample = prober(&url).probe().await;
        assert_eq!(sample.failure.as_deref(), expected, "{url}");
    }

    let sample = prober_with_timeout(&format!("http://{silent}/x"), Duration::from_millis(300)).probe().await;
    assert_eq!(sample.failure.as_deref(), Some("no response within 300ms"));
    let sample = prober(&format!("https://{plain}/")).probe().await;
    assert!(sample.failure.expect("a failure").starts_with("TLS: "));
}

#[tokio::test]
async fn dns_probe_queries_given_server() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let server = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut message = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut message).await {
            let is_known = message[..length].windows(3).any(|part| part == b"web");
            message[2..4].copy_from_slice(if is_known { &[0x81, 0x80] } else { &[0x81, 0x83] });
            message[7] = u8::from(is_known);
            let _ = socket.send_to(&message[..length], from).await;
        }
    });
    assert_eq!(prober(&format!("dns://{server}/web.shop")).probe().await.failure, None);

    let sample = prober(&format!("dns://{server}/other.shop")).probe().await;
    assert_eq!(sample.failure.as_deref(), Some("no such host (NXDOMAIN)"));
}

#[tokio::test]
async fn service_probe_uses_api_server_proxy() {
    let proxy = axum::routing::get(|uri: axum::http::Uri| async move {
        match uri.path() {
            "/api/v1/namespaces/shop/services/web:80/proxy/ok" => (axum::http::StatusCode::OK, "fine"),
            "/api/v1/namespaces/shop/services/web:80/proxy/empty" => {
                (axum::http::StatusCode::SERVICE_UNAVAILABLE, "no endpoints available for service \"web\"")
            }
            _ => (axum::http::StatusCode::NOT_FOUND, ""),
        }
    });

    let client = kube::Client::new(axum::Router::new().fallback(proxy), "default");
    let cluster = Cluster::from_client(client, "none");
    for (url, expected) in [
        ("service://shop/web:80/ok", None),
        ("service://shop/web:80/empty", Some("no ready endpoints")),
        ("service://shop/other:80/ok", Some("HTTP 404")),
    ] {
        let spec = ProbeSpec::new(ProbeTarget::parse(url).expect("a target"));
        let sample = Prober::new(&spec, &cluster, &Dialer::tcp()).expect("an asker").probe().await;
        assert_eq!(sample.failure.as_deref(), expected, "{url}");
    }
}
