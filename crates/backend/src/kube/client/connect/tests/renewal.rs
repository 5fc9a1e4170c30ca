//! Tests that rejected credentials are reloaded from their source and the request is retried once.

use crate::kube::{Cluster, KubeOptions};
use pitstop_domain::FailureKind;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// An API server that accepts exactly one token.
struct TokenServer {
    address: String,
    token: Arc<Mutex<String>>,
    /// The tokens received so far, in order.
    received: Arc<Mutex<Vec<String>>>,
}

impl TokenServer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let token = Arc::new(Mutex::new("first".to_owned()));
        let received = Arc::new(Mutex::new(Vec::new()));

        let expected = token.clone();
        let log = received.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = vec![0; 8192];
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                let head = String::from_utf8_lossy(&buffer[..count]).into_owned();
                let line = head.lines().find_map(|line| {
                    let (name, value) = line.split_once(": Bearer ")?;
                    name.eq_ignore_ascii_case("authorization").then(|| value.to_owned())
                });
                let is_valid = line.as_ref() == Some(&*expected.lock().unwrap());
                log.lock().unwrap().push(line.unwrap_or_default());

                let (status, body) = if is_valid {
                    ("200 OK", "{\"gitVersion\":\"v1.34.2\"}")
                } else {
                    ("401 Unauthorized", "{}")
                };
                let response = format!(
                    "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        Self { address, token, received }
    }

    fn set_token(&self, token: &str) {
        token.clone_into(&mut self.token.lock().unwrap());
    }

    fn take_received(&self) -> Vec<String> {
        std::mem::take(&mut self.received.lock().unwrap())
    }

    fn kubeconfig(&self, current: &str, user: &str) -> String {
        format!(
            "current-context: {current}\n\
             contexts: [{{name: lab, context: {{cluster: c, user: u}}}}, {{name: other, context: {{cluster: d, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'http://{}'}}}}, {{name: d, cluster: {{server: 'http://127.0.0.1:1'}}}}]\n\
             users: [{{name: u, user: {user}}}]\n",
            self.address
        )
    }
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
}

async fn connect(path: &Path) -> Cluster {
    let options = KubeOptions { kubeconfig: Some(path.to_owned()), ..KubeOptions::default() };
    Cluster::connect(&options).await.unwrap()
}

/// Connects with the first token, switches the server to the second, and asserts that the client recovers
/// after `login` provides it.
async fn assert_survives_rotation(user: impl Fn(&Path) -> String, login: impl Fn(&Path, &TokenServer)) {
    let server = TokenServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("token"), "first\n");
    let path = dir.path().join("config");
    write(&path, &server.kubeconfig("lab", &user(dir.path())));

    let api = connect(&path).await;
    api.version().await.unwrap();
    server.set_token("second");
    login(dir.path(), &server);
    server.take_received();
    assert_eq!(api.version().await.unwrap(), "v1.34.2");
    assert_eq!(server.take_received(), ["first", "second"], "refused once, then sent once more");

    api.version().await.unwrap();
    assert_eq!(server.take_received(), ["second"]);
}

#[tokio::test]
async fn reloads_token_file() {
    let user = |dir: &Path| format!("{{tokenFile: '{}'}}", dir.join("token").display());
    assert_survives_rotation(user, |dir, _| write(&dir.join("token"), "second\n")).await;
}

#[tokio::test]
async fn reloads_original_context_after_current_context_changes() {
    let login = |dir: &Path, server: &TokenServer| {
        write(&dir.join("config"), &server.kubeconfig("other", "{token: second}"));
    };
    assert_survives_rotation(|_| "{token: first}".to_owned(), login).await;
}

#[tokio::test]
async fn reruns_plugin_when_token_without_expiry_is_rejected() {
    let user = |dir: &Path| {
        let token = dir.join("token");
        format!(
            "{{exec: {{apiVersion: client.authentication.k8s.io/v1, interactiveMode: IfAvailable, command: sh, \
             args: [-c, 'printf \"{{\\\"apiVersion\\\":\\\"client.authentication.k8s.io/v1\\\",\\\"kind\\\":\\\"ExecCredential\\\",\
             \\\"status\\\":{{\\\"token\\\":\\\"$(cat {})\\\"}}}}\"']}}}}",
            token.display()
        )
    };
    assert_survives_rotation(user, |dir, _| write(&dir.join("token"), "second")).await;
}

#[tokio::test]
async fn login_outlasts_request_timeout_and_cancellation() {
    use std::time::Duration;

    let server = TokenServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    let script = dir.path().join("login");
    let runs = dir.path().join("runs");
    let login = |seconds: u32, token: &str| {
        let response = format!("{{\"status\":{{\"token\":\"{token}\"}}}}");
        write(&script, &format!("echo run >> {}; sleep {seconds}; echo '{response}'", runs.display()));
    };
    login(0, "first");

    let user = format!("{{exec: {{command: sh, args: ['{}'], interactiveMode: Never}}}}", script.display());
    write(&path, &server.kubeconfig("lab", &user));

    let request_timeout = Some(Duration::from_secs(2));
    let options = KubeOptions { kubeconfig: Some(path), request_timeout, ..KubeOptions::default() };
    let api = Cluster::connect(&options).await.unwrap();
    login(4, "second");
    server.set_token("second");
    assert!(tokio::time::timeout(Duration::from_secs(1), api.version()).await.is_err());

    let (first, second) = tokio::join!(api.version(), api.version());
    assert_eq!((first.unwrap(), second.unwrap()), ("v1.34.2".to_owned(), "v1.34.2".to_owned()));
    assert_eq!(std::fs::read_to_string(&runs).unwrap().lines().count(), 2);
}

#[tokio::test]
async fn retries_once_then_reports_unauthorized() {
    let server = TokenServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    write(&path, &server.kubeconfig("lab", "{token: first}"));

    let api = connect(&path).await;
    server.set_token("second");
    for _ in 0..3 {
        let error = api.version().await.unwrap_err();
        assert_eq!(error.kind, FailureKind::Unauthorized);
        assert!(error.message.contains("token of user \"u\" (401)"), "{error}");
    }
    assert_eq!(server.take_received().len(), 4, "the credentials are not read again for every request");

    // Credentials are not reloaded from a kubeconfig that now points to another server.
    write(&path, &server.kubeconfig("lab", "{token: second}").replace(&server.address, "127.0.0.1:2"));
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(6)).await;
    tokio::time::resume();
    assert_eq!(api.version().await.unwrap_err().kind, FailureKind::Unauthorized);
    assert!(server.take_received().iter().all(|token| token == "first"));
}

/// Returns an ID token that expires in the given number of seconds.
fn id_token(from_now: i64) -> String {
    use base64::Engine as _;
    let expiry = jiff::Timestamp::now().as_second() + from_now;
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(format!("{{\"exp\":{expiry}}}"));
    format!("e30.{claims}.sig{from_now}")
}

/// Starts a mock OIDC provider that rotates refresh tokens, and returns its issuer URL.
async fn start_provider(new: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let base_url = issuer.clone();
    tokio::spawn(async move {
        let mut expected = "r1".to_owned();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = vec![0; 8192];
            let mut request = String::new();
            while !(request.starts_with("GET") && request.contains("\r\n\r\n")
                || request.contains("client_id=kube"))
            {
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                request.push_str(&String::from_utf8_lossy(&buffer[..count]));
            }

            let (status, body) = if request.starts_with("GET /.well-known/openid-configuration ") {
                ("200 OK", format!("{{\"token_endpoint\":\"{base_url}/token\"}}"))
            } else if request.contains(&format!("refresh_token={expected}&")) {
                expected.push('1');
                ("200 OK", format!("{{\"id_token\":\"{new}\",\"refresh_token\":\"{expected}\"}}"))
            } else {
                ("400 Bad Request", "{}".to_owned())
            };

            let head =
                format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
            let _ = stream.write_all((head + &body).as_bytes()).await;
        }
    });
    issuer
}

#[tokio::test]
async fn refreshes_oidc_token_and_updates_kubeconfig() {
    let server = TokenServer::start().await;
    let new = id_token(3600);
    let issuer = start_provider(new.clone()).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    for old in [format!("id-token: {}, ", id_token(-60)), String::new()] {
        let user = format!(
            "{{auth-provider: {{name: oidc, config: {{{old}idp-issuer-url: '{issuer}', client-id: kube, refresh-token: r1}}}}}}"
        );
        let user = if old.is_empty() { user.replace("r1}", "r11}") } else { user };
        write(&path, &server.kubeconfig("lab", &user));
        server.set_token(&new);
        assert_eq!(connect(&path).await.version().await.unwrap(), "v1.34.2", "{old}");
        let saved = std::fs::read_to_string(&path).unwrap();
        assert!(saved.contains("refresh-token: r11") && (old.is_empty() || saved.contains(&new)), "{saved}");
    }
}

#[tokio::test]
async fn shares_oidc_tokens_with_kubectl() {
    let server = TokenServer::start().await;
    // This token expires within the margin, so every request needs a renewal.
    let short_lived = id_token(5);
    let issuer = start_provider(short_lived.clone()).await;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    let save = |id_token: &str, refresh_token: &str| {
        let settings = format!("idp-issuer-url: '{issuer}', client-id: kube, id-token: {id_token}");
        let user = format!(
            "{{auth-provider: {{name: oidc, config: {{{settings}, refresh-token: {refresh_token}}}}}}}"
        );
        write(&path, &server.kubeconfig("lab", &user));
    };
    save(&id_token(-60), "r1");
    server.set_token(&short_lived);

    let api = connect(&path).await;
    api.version().await.unwrap();
    let saved = std::fs::read_to_string(&path).unwrap();
    assert!(saved.contains("refresh-token: r111}") && saved.contains(&short_lived), "{saved}");

    let from_kubectl = id_token(3600);
    save(&from_kubectl, "unknown-to-the-provider");
    server.set_token(&from_kubectl);
    server.take_received();
    api.version().await.unwrap();
    assert_eq!(server.take_received(), [from_kubectl]);
}

#[tokio::test]
async fn token_file_overrides_inline_token() {
    let server = TokenServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("token"), "first");
    let path = dir.path().join("config");
    write(&path, &server.kubeconfig("lab", "{token: stale, tokenFile: token}"));
    assert_eq!(connect(&path).await.version().await.unwrap(), "v1.34.2");
}

#[tokio::test]
async fn token_file_may_be_saved_on_windows() {
    let server = TokenServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    write(&path, &server.kubeconfig("lab", "{tokenFile: token}"));

    let utf16: Vec<u8> = "\u{feff}first\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in ["\u{feff}first".as_bytes(), &utf16] {
        std::fs::write(dir.path().join("token"), bytes).unwrap();
        assert_eq!(connect(&path).await.version().await.unwrap(), "v1.34.2");
    }
}
