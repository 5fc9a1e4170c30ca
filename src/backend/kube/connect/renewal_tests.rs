//! Tests that rejected credentials are reloaded from their source and the request is retried once.

use super::super::*;
use crate::backend::kube::Cluster;
use crate::domain::report::FailureKind;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// An API server that accepts exactly one token.
struct TokenServer {
    address: String,
    token: Arc<Mutex<String>>,
    /// The tokens received so far, in order.
    shown: Arc<Mutex<Vec<String>>>,
}

impl TokenServer {
    async fn open() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (token, shown) = (Arc::new(Mutex::new("first".to_owned())), Arc::new(Mutex::new(Vec::new())));
        let (wanted, seen) = (token.clone(), shown.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = vec![0; 8192];
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                let head = String::from_utf8_lossy(&buffer[..count]).into_owned();
                let line = head.lines().find_map(|line| {
                    let (name, value) = line.split_once(": Bearer ")?;
                    name.eq_ignore_ascii_case("authorization").then(|| value.to_owned())
                });
                let is_right = line.as_ref() == Some(&*wanted.lock().unwrap());
                seen.lock().unwrap().push(line.unwrap_or_default());
                let (status, body) = if is_right {
                    ("200 OK", "{\"gitVersion\":\"v1.34.2\"}")
                } else {
                    ("401 Unauthorized", "{}")
                };
                let answer = format!(
                    "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        Self { address, token, shown }
    }

    fn takes(&self, token: &str) {
        token.clone_into(&mut self.token.lock().unwrap());
    }

    fn shown(&self) -> Vec<String> {
        std::mem::take(&mut self.shown.lock().unwrap())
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

/// Connects with the first token, switches the server to the second, and asserts that the client recovers after `login`
/// provides it.
async fn outlives(user: impl Fn(&Path) -> String, login: impl Fn(&Path, &TokenServer)) {
    let gate = TokenServer::open().await;
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("token"), "first\n");
    let path = dir.path().join("config");
    write(&path, &gate.kubeconfig("lab", &user(dir.path())));
    let api = connect(&path).await;
    api.version().await.unwrap();
    gate.takes("second");
    login(dir.path(), &gate);
    gate.shown();
    assert_eq!(api.version().await.unwrap(), "v1.34.2");
    assert_eq!(gate.shown(), ["first", "second"], "refused once, then sent once more");
    api.version().await.unwrap();
    assert_eq!(gate.shown(), ["second"]);
}

#[tokio::test]
async fn a_token_s_file_is_read_again() {
    let user = |dir: &Path| format!("{{tokenFile: '{}'}}", dir.join("token").display());
    outlives(user, |dir, _| write(&dir.join("token"), "second\n")).await;
}

#[tokio::test]
async fn a_login_into_the_kubeconfig_is_seen_also_when_another_context_is_current_by_then() {
    let login = |dir: &Path, gate: &TokenServer| {
        write(&dir.join("config"), &gate.kubeconfig("other", "{token: second}"));
    };
    outlives(|_| "{token: first}".to_owned(), login).await;
}

#[tokio::test]
async fn a_plugin_is_asked_again_although_its_token_names_no_end() {
    let user = |dir: &Path| {
        let token = dir.join("token");
        format!(
            "{{exec: {{apiVersion: client.authentication.k8s.io/v1, interactiveMode: IfAvailable, command: sh, \
             args: [-c, 'printf \"{{\\\"apiVersion\\\":\\\"client.authentication.k8s.io/v1\\\",\\\"kind\\\":\\\"ExecCredential\\\",\
             \\\"status\\\":{{\\\"token\\\":\\\"$(cat {})\\\"}}}}\"']}}}}",
            token.display()
        )
    };
    outlives(user, |dir, _| write(&dir.join("token"), "second")).await;
}

#[tokio::test]
async fn without_a_new_login_it_is_tried_once_and_said() {
    let gate = TokenServer::open().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    write(&path, &gate.kubeconfig("lab", "{token: first}"));
    let api = connect(&path).await;
    gate.takes("second");
    for _ in 0..3 {
        let error = api.version().await.unwrap_err();
        assert_eq!(error.kind, FailureKind::Unauthorized);
        assert!(error.message.contains("token of user \"u\" (401)"), "{error}");
    }
    assert_eq!(gate.shown().len(), 4, "the credentials are not read again for every request");
    // Credentials are not reloaded from a kubeconfig that now points to another server.
    write(&path, &gate.kubeconfig("lab", "{token: second}").replace(&gate.address, "127.0.0.1:2"));
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(6)).await;
    tokio::time::resume();
    assert_eq!(api.version().await.unwrap_err().kind, FailureKind::Unauthorized);
    assert!(gate.shown().iter().all(|token| token == "first"));
}

/// Returns an ID token that expires in the given number of seconds.
fn id_token(from_now: i64) -> String {
    use base64::Engine as _;
    let end = jiff::Timestamp::now().as_second() + from_now;
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(format!("{{\"exp\":{end}}}"));
    format!("e30.{claims}.sig{from_now}")
}

/// Starts a mock OIDC provider that rotates refresh tokens, and returns its issuer URL.
async fn provider(new: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let to = issuer.clone();
    tokio::spawn(async move {
        let mut wanted = "r1".to_owned();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = vec![0; 8192];
            let mut asked = String::new();
            while !(asked.starts_with("GET") && asked.contains("\r\n\r\n")
                || asked.contains("client_id=kube"))
            {
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                asked.push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
            let (status, body) = if asked.starts_with("GET /.well-known/openid-configuration ") {
                ("200 OK", format!("{{\"token_endpoint\":\"{to}/token\"}}"))
            } else if asked.contains(&format!("refresh_token={wanted}&")) {
                wanted.push('1');
                ("200 OK", format!("{{\"id_token\":\"{new}\",\"refresh_token\":\"{wanted}\"}}"))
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
async fn an_identity_provider_gives_a_new_token_which_the_kubeconfig_keeps() {
    let gate = TokenServer::open().await;
    let new = id_token(3600);
    let issuer = provider(new.clone()).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config");
    for old in [format!("id-token: {}, ", id_token(-60)), String::new()] {
        let user = format!(
            "{{auth-provider: {{name: oidc, config: {{{old}idp-issuer-url: '{issuer}', client-id: kube, refresh-token: r1}}}}}}"
        );
        let user = if old.is_empty() { user.replace("r1}", "r11}") } else { user };
        write(&path, &gate.kubeconfig("lab", &user));
        gate.takes(&new);
        assert_eq!(connect(&path).await.version().await.unwrap(), "v1.34.2", "{old}");
        let kept = std::fs::read_to_string(&path).unwrap();
        assert!(kept.contains("refresh-token: r11") && (old.is_empty() || kept.contains(&new)), "{kept}");
    }
}

#[tokio::test]
async fn a_token_s_file_counts_before_a_stale_token() {
    let gate = TokenServer::open().await;
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("token"), "first");
    let path = dir.path().join("config");
    write(&path, &gate.kubeconfig("lab", "{token: stale, tokenFile: token}"));
    assert_eq!(connect(&path).await.version().await.unwrap(), "v1.34.2");
}
