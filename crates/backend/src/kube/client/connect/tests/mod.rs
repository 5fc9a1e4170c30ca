//! Tests for kubeconfig selection, error messages, and requests over a real socket.

mod renewal;

use super::*;
use base64::Engine as _;
use pitstop_domain::FailureKind;
use std::ffi::OsString;
use std::io::Write as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const KUBECONFIG: &str = r"
apiVersion: v1
kind: Config
current-context: one
contexts:
- {name: one, context: {cluster: c1, user: u1, namespace: shop}}
- {name: two, context: {cluster: c2, user: u1}}
- {name: broken, context: {cluster: nowhere, user: u1}}
- {name: nobody, context: {cluster: c1, user: missing}}
clusters:
- {name: c1, cluster: {server: 'https://one.example:6443', insecure-skip-tls-verify: true}}
- {name: c2, cluster: {server: 'http://127.0.0.1:1'}}
users:
- {name: u1, user: {token: s3cret}}
";

fn temp_file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

fn options_for(file: &tempfile::NamedTempFile, context: Option<&str>) -> KubeOptions {
    KubeOptions {
        kubeconfig: Some(file.path().to_owned()),
        context: context.map(str::to_owned),
        ..KubeOptions::default()
    }
}

async fn connect_error(options: &KubeOptions) -> Error {
    match Cluster::connect(options).await {
        Ok(_) => panic!("connected"),
        Err(error) => error,
    }
}

#[tokio::test]
async fn uses_current_or_requested_context() {
    let file = temp_file(KUBECONFIG);
    let api = Cluster::connect(&options_for(&file, None)).await.unwrap();
    assert_eq!((api.context(), api.server().as_str()), ("one", "one.example:6443"));
    let api = Cluster::connect(&options_for(&file, Some("two"))).await.unwrap();
    assert_eq!((api.context(), api.server().as_str()), ("two", "127.0.0.1:1"));
    let swapped = KubeOptions { cluster: Some("c2".into()), ..options_for(&file, None) };
    assert_eq!(Cluster::connect(&swapped).await.unwrap().server(), "127.0.0.1:1");
}

#[test]
fn merges_files_like_kubectl() {
    let first = temp_file("current-context: ''\ncontexts: [{name: a, context: {cluster: mine, user: ''}}]\n");
    let second = temp_file(&KUBECONFIG.replace("name: two", "name: a"));
    let join = |files: &[&std::path::Path]| Some(std::env::join_paths(files).unwrap());
    let absent = std::path::Path::new("/nonexistent/kubeconfig");
    let none = KubeOptions::default();
    let list = join(&[absent, first.path(), second.path()]);
    let Ok(KubeconfigSource::Files { config, .. }) = files::find_in(&none, list, None, false) else {
        panic!("not found")
    };

    assert_eq!(config.current_context.as_deref(), Some("one"), "an empty one does not count");
    let a = config.contexts.iter().find(|context| context.name == "a").unwrap();
    assert_eq!(a.context.as_ref().unwrap().cluster, "mine", "the first file to name it wins");
    assert_eq!(config.clusters.len(), 2);

    let error = |found: Result<KubeconfigSource, Error>| found.err().unwrap().to_string();
    assert!(
        error(files::find_in(&none, join(&[absent]), None, true))
            .contains("/nonexistent/kubeconfig: no such file")
    );
    assert!(
        error(files::find_in(&none, None, Some(absent.to_owned()), false)).contains("$KUBECONFIG is not set")
    );
    assert!(matches!(
        files::find_in(&none, None, Some(absent.to_owned()), true),
        Ok(KubeconfigSource::InCluster)
    ));

    let empty = Some(OsString::new());
    assert!(matches!(
        files::find_in(&none, empty, Some(first.path().to_owned()), true),
        Ok(KubeconfigSource::Files { .. })
    ));
}

#[tokio::test]
async fn missing_entry_error_lists_available_names() {
    let file = temp_file(KUBECONFIG);
    let cases = [
        (options_for(&file, Some("three")), "context \"three\" does not exist", "one, two, broken, nobody"),
        (options_for(&file, Some("broken")), "cluster \"nowhere\" does not exist", "c1, c2"),
        (options_for(&file, Some("nobody")), "user \"missing\" does not exist", "u1"),
    ];
    for (options, message, hint) in cases {
        let error = connect_error(&options).await;
        assert_eq!((error.kind, error.message.as_str()), (FailureKind::Local, message));
        assert!(error.hint.as_deref().is_some_and(|text| text.contains(hint)), "{error}");
    }

    let absent = KubeOptions { kubeconfig: Some("/nonexistent/kubeconfig".into()), ..KubeOptions::default() };
    let error = connect_error(&absent).await;
    assert_eq!(error.kind, FailureKind::Local);
    assert!(error.to_string().contains("/nonexistent/kubeconfig: no such file"), "{error}");
}

#[tokio::test]
async fn locates_yaml_error_without_leaking_values() {
    let file = temp_file("users:\n- name: u\n  user: {token: [s3cret}\n");
    let error = connect_error(&options_for(&file, None)).await;
    assert_eq!(error.kind, FailureKind::Local);
    assert!(error.to_string().contains("line 3") && !error.to_string().contains("s3cret"), "{error}");
    let empty = temp_file("");
    assert!(connect_error(&options_for(&empty, None)).await.message.contains("no contexts are defined"));
}

#[tokio::test]
async fn rejects_invalid_server_or_ca() {
    let with_cluster = |cluster: &str| {
        temp_file(&format!(
            "current-context: a\ncontexts: [{{name: a, context: {{cluster: c, user: ''}}}}]\nclusters: [{{name: c, cluster: {cluster}}}]\n"
        ))
    };

    for (cluster, expected) in [
        ("{}", "has no server"),
        ("{server: 'ftp://x'}", "invalid server URL"),
        (
            "{server: 'https://x', certificate-authority: /nonexistent/ca.crt}",
            "could not read certificate-authority /nonexistent/ca.crt",
        ),
        ("{server: 'https://x', certificate-authority-data: '%%%'}", "is not valid base64"),
        ("{server: 'https://x', certificate-authority-data: aGVsbG8=}", "contains no certificates"),
    ] {
        let file = with_cluster(cluster);
        let error = connect_error(&options_for(&file, None)).await;
        assert!(error.kind == FailureKind::Local && error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn plugin_failure_does_not_leak_output() {
    let text = KUBECONFIG.replace(
        "{token: s3cret}",
        "{exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: IfAvailable, command: sh, args: [-c, 'echo s3cret; echo expired >&2; exit 3']}}",
    );
    let file = temp_file(&text);
    let error = connect_error(&options_for(&file, None)).await;
    assert_eq!(error.kind, FailureKind::Unauthorized);
    let message = error.to_string();
    assert!(message.contains("with sh") && !message.contains("s3cret"), "{message}");
}

/// Starts a server that sends a fixed response to the first request on each connection. Returns its address
/// and the received requests.
async fn start_server(response: &'static str) -> (String, tokio::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (tx, rx) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = vec![0; 8192];
            let count = stream.read(&mut buffer).await.unwrap_or(0);
            tx.send(String::from_utf8_lossy(&buffer[..count]).into_owned()).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (address, rx)
}

async fn connect_to(address: &str, scheme: &str, overrides: KubeOptions) -> Cluster {
    let text = KUBECONFIG.replace("http://127.0.0.1:1", &format!("{scheme}://{address}"));
    let file = temp_file(&text);
    Cluster::connect(&KubeOptions { ..merge_options(options_for(&file, Some("two")), overrides) })
        .await
        .unwrap()
}

fn merge_options(base: KubeOptions, overrides: KubeOptions) -> KubeOptions {
    KubeOptions { kubeconfig: base.kubeconfig, context: base.context, ..overrides }
}

#[tokio::test]
async fn impersonates_names_outside_ascii() {
    let (address, mut requests) = start_server("HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\n{}").await;
    let file = temp_file(&format!(
        "clusters: [{{name: c, cluster: {{server: 'http://{address}'}}}}]
contexts: [{{name: c, context: {{cluster: c, user: u}}}}]
users:
- name: u
  user: {{as: josé, as-uid: '7', as-groups: [ops, équipe], as-user-extra: {{example.net/site: [zürich]}}}}
"
    ));
    let api = Cluster::connect(&options_for(&file, Some("c"))).await.unwrap();
    api.list_budgets().await.unwrap_err();

    let request = requests.recv().await.unwrap();
    let sent: Vec<&str> = request.lines().filter_map(|line| line.strip_prefix("impersonate-")).collect();
    assert_eq!(
        sent,
        ["user: josé", "uid: 7", "group: ops", "group: équipe", "extra-example.net%2fsite: zürich"]
    );
}

#[tokio::test]
async fn sends_impersonation_and_compression_headers() {
    let (address, mut requests) =
        start_server("HTTP/1.1 429 Too Many Requests\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")
            .await;
    let overrides =
        KubeOptions { as_user: Some("ann".into()), as_groups: vec!["ops".into()], ..KubeOptions::default() };
    let api = connect_to(&address, "http", overrides).await;
    let error = api.list_budgets().await.unwrap_err();
    assert_eq!((error.kind, error.retry_after), (FailureKind::Throttled, None));

    let request = requests.recv().await.unwrap().to_lowercase();
    assert!(
        request.contains("impersonate-user: ann") && request.contains("impersonate-group: ops"),
        "{request}"
    );
    assert!(request.contains("authorization: bearer s3cret"));
    assert!(request.contains("accept-encoding: gzip"));
    assert!(request.contains(concat!("user-agent: pitstop/", env!("CARGO_PKG_VERSION"))), "{request}");
    assert!(requests.try_recv().is_err(), "a 429 without Retry-After is final");
}

#[tokio::test]
async fn unauthorized_error_names_user() {
    let (address, _requests) =
        start_server("HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}").await;
    let error = connect_to(&address, "http", KubeOptions::default()).await.list_nodes().await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Unauthorized);
    assert!(error.message.contains("token of user \"u1\""), "{error}");
    assert!(error.hint.is_some_and(|hint| hint.contains("context two")));
}

#[tokio::test]
async fn unreachable_error_names_address() {
    // Bind without listening, so that no other test can take the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let error = connect_to(&address, "http", KubeOptions::default()).await.list_nodes().await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Unreachable);
    assert!(error.message.contains(&format!("{address} refused the connection")), "{error}");
}

#[tokio::test]
async fn untrusted_certificate_is_an_identity_error() {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(vec!["127.0.0.1".into()]).unwrap().self_signed(&key).unwrap();
    let provider = std::sync::Arc::new(crate::http::tls::crypto_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();

    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = acceptor.accept(stream).await;
        }
    });

    let other = rcgen::KeyPair::generate().unwrap();
    let authority = rcgen::CertificateParams::new(vec!["ca".into()]).unwrap().self_signed(&other).unwrap();
    let data = base64::engine::general_purpose::STANDARD.encode(authority.pem());
    let text = KUBECONFIG
        .replace("'http://127.0.0.1:1'", &format!("'https://{address}', certificate-authority-data: {data}"));
    let file = temp_file(&text);
    let api = Cluster::connect(&options_for(&file, Some("two"))).await.unwrap();
    let error = api.list_nodes().await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Identity, "{error}");
    assert!(error.message.contains(&address) && error.hint.is_some(), "{error}");
}

/// Starts a loopback API server whose certificate is signed by `authority` for `kubernetes`, and which lists
/// `peers` as its endpoints.
async fn start_tls_server(
    authority: &rcgen::CertifiedIssuer<'static, rcgen::KeyPair>,
    peers: std::sync::Arc<std::sync::Mutex<Vec<u16>>>,
    version: &'static str,
) -> (u16, tokio::task::JoinHandle<()>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let names = vec!["kubernetes".to_owned(), "127.0.0.1".to_owned()];
    let certificate = rcgen::CertificateParams::new(names).unwrap().signed_by(&key, authority).unwrap();
    let provider = std::sync::Arc::new(crate::http::tls::crypto_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();

    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let task = tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let peers = peers.clone();
            connections.spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let mut buffer = vec![0; 8192];
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                let body = if String::from_utf8_lossy(&buffer[..count]).contains("endpointslices") {
                    let items: Vec<_> = peers
                        .lock()
                        .unwrap()
                        .iter()
                        .map(|port| {
                            serde_json::json!({
                        "endpoints": [{"addresses": ["127.0.0.1"]}], "ports": [{"port": port}]})
                        })
                        .collect();
                    serde_json::json!({"items": items}).to_string()
                } else {
                    format!("{{\"gitVersion\":\"{version}\"}}")
                };

                let head =
                    format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
                let _ = stream.write_all((head + &body).as_bytes()).await;
                let _ = stream.shutdown().await;
            });
        }
    });
    (port, task)
}

#[tokio::test]
async fn fails_over_to_another_api_server() {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);

    let authority = rcgen::CertifiedIssuer::self_signed(params, key).unwrap();
    let peers = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let (first, task) = start_tls_server(&authority, peers.clone(), "v1.first").await;
    let (second, _other) = start_tls_server(&authority, peers.clone(), "v1.second").await;
    peers.lock().unwrap().extend([first, second]);

    let data = base64::engine::general_purpose::STANDARD.encode(authority.pem());
    let server = format!("'https://127.0.0.1:{first}', certificate-authority-data: {data}");
    let file = temp_file(&KUBECONFIG.replace("'http://127.0.0.1:1'", &server));
    let api = Cluster::connect(&options_for(&file, Some("two"))).await.unwrap();
    assert_eq!(api.version().await.unwrap(), "v1.first");
    assert_eq!(api.discover_endpoints().await.unwrap().len(), 2);
    assert!(api.probe_api_servers().await.1.unwrap().iter().all(|(_, response)| response.is_ok()));
    task.abort();

    let _ = task.await;
    assert_eq!(api.version().await.unwrap(), "v1.second");
    assert_eq!(api.server(), format!("127.0.0.1:{second}"));
    let ready = api.probe_api_servers().await.1.unwrap();
    assert_eq!(ready.iter().filter(|(_, response)| response.is_ok()).count(), 1, "{ready:?}");
}
