//! Builds an API client from kubeconfig files, resolving the context, cluster, user, proxy and credentials as kubectl
//! does.

mod document;
mod entries;
mod files;
mod identity;
mod oidc;
mod plugin;
mod target;

pub use entries::Entries;
pub use files::{KubeconfigNames, names};
pub use plugin::hear_plugins;
pub use target::command_target;

use super::endpoints::Route;
use super::fault::{self, UserName};
use super::{Cluster, KubeOptions};
use crate::backend::error::{Error, root_cause};
use crate::backend::proxy;
use crate::domain::report::FailureKind;
use ::kube::config::{AuthInfo, Config, Kubeconfig};
use ::kube::{Client, client::ClientBuilder};
use files::KubeconfigFound;
use secrecy::ExposeSecret as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CONNECT: Duration = Duration::from_secs(5);
const OP: &str = "read the kubeconfig";

impl Cluster {
    /// Loads the kubeconfig and creates a client. Does not contact the API server, although obtaining credentials may
    /// use the network.
    pub async fn connect(options: &KubeOptions) -> Result<Self, Error> {
        // The crypto provider is process-wide. If one is already installed, it is this one.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (config, who) = read(options)?;
        let target = command_target(options);
        let login = client(config.clone(), None).await?;
        let origin = CredentialOrigin::new(options, &who, &config);

        Ok(Self { target, ..Self::over(Route::home(config, login, origin), who, options) })
    }
}

fn read(options: &KubeOptions) -> Result<(Config, UserName), Error> {
    match files::find(options)? {
        KubeconfigFound::Files { config, source } => resolve(&config, &source, options),
        KubeconfigFound::InCluster => in_cluster(options),
    }
}

/// The kubeconfig that credentials were loaded from, where a new login may store newer ones.
pub(super) struct CredentialOrigin {
    options: KubeOptions,
    server: http::Uri,
}

impl CredentialOrigin {
    fn new(options: &KubeOptions, who: &UserName, config: &Config) -> Self {
        // Pin the context, because the current one may later point to another cluster.
        let context = options.cluster.is_none().then(|| who.context.clone()).or(options.context.clone());
        let options = KubeOptions { context, ..options.clone() };
        Self { options, server: config.cluster_url.clone() }
    }

    /// Reloads the user from the kubeconfig. Returns `None` if it cannot be read or now points to another server.
    pub(super) fn user(&self) -> Option<AuthInfo> {
        let (config, _) = read(&self.options).ok()?;
        (config.cluster_url == self.server).then_some(config.auth_info)
    }
}

/// Creates a client with the same credentials and its own connection pool.
pub(super) type NewClient = Arc<dyn Fn() -> Result<Client, ::kube::Error> + Send + Sync>;

/// A client together with the lifetime of its credentials.
#[derive(Clone)]
pub(super) struct Login {
    pub client: Client,
    pub again: NewClient,
    /// When the credentials expire. If `None`, they are used until the server rejects them.
    pub until: Option<jiff::Timestamp>,
    pub since: Instant,
}

/// Builds a client that does not retry on its own. Only a credential plugin may read from the terminal.
///
/// `rejected_since` is when the credentials that the server rejected were first used, if any. Older cached credentials
/// are not reused.
pub(super) async fn client(mut config: Config, refused: Option<Instant>) -> Result<Login, Error> {
    // By default kube retries any request on 429, 503 and 504, including evictions.
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT);
    config.read_timeout = None;
    let wrong = |words| Error::new(FailureKind::Local, "connect", "", words);
    read_token(&mut config.auth_info);
    let mut until = None;
    if let Some(credential) = plugin::credential(&config.auth_info, refused).await? {
        until = credential.until;
        credential.apply(&mut config.auth_info);
    }
    if let Some(token) = &config.auth_info.token {
        let text = token.expose_secret().trim().to_owned();
        if http::HeaderValue::from_str(&text).is_err() {
            return Err(
                wrong("the token has a character that is not allowed").hint("copy it again, as one line")
            );
        }
        config.auth_info.token = Some(text.into());
    }
    // Building a client blocks: it reads files, and a legacy auth provider runs a program.
    let again: NewClient = Arc::new(move || Ok(ClientBuilder::try_from(config.clone())?.build()));
    let connect = again.clone();
    let build = tokio::task::spawn_blocking(move || connect());
    match build.await {
        Ok(Ok(client)) => Ok(Login { client, again, until, since: Instant::now() }),
        Ok(Err(::kube::Error::Auth(error))) => Err(fault::credentials("connect", &error)),
        Ok(Err(error)) => Err(wrong("the kubeconfig cannot be used").because(root_cause(&error).to_string())),
        Err(_) => Err(wrong("making a client failed")),
    }
}

/// Prefers `tokenFile` over an inline token, which may be stale.
///
/// A token with surrounding whitespace, such as a trailing newline, is trimmed and inlined. kubectl accepts such a
/// file, but a header cannot contain it.
fn read_token(user: &mut AuthInfo) {
    let text =
        user.token_file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
    let token = text.trim();
    if !token.is_empty() {
        user.token = (token != text).then(|| token.to_owned().into());
    }
}

fn in_cluster(options: &KubeOptions) -> Result<(Config, UserName), Error> {
    let mut config = Config::incluster().map_err(|error| {
        Error::new(FailureKind::Local, OP, "", "the pod's service account cannot be used")
            .because(error.to_string())
    })?;
    impersonate(&mut config.auth_info, options);
    let who = UserName {
        user: "service account".into(),
        context: "in-cluster".into(),
        credentials: "token",
        acting_as: options.as_user.clone(),
    };
    Ok((config, who))
}

fn resolve(all: &Kubeconfig, source: &str, options: &KubeOptions) -> Result<(Config, UserName), Error> {
    let bad = |message: String| Error::new(FailureKind::Local, OP, source, message);
    let mut picked = files::pick(all, options).map_err(|(message, hint)| bad(message).hint(hint))?;
    options.entries.replace(&mut picked);
    let server = picked.cluster.server.clone().unwrap_or_default();
    if server.is_empty() {
        return Err(bad(format!("cluster \"{}\" names no server", picked.cluster_name)));
    }
    let is_plain = picked.cluster.certificate_authority.is_none()
        && picked.cluster.certificate_authority_data.is_none()
        && !picked.cluster.insecure_skip_tls_verify.unwrap_or(false);
    let url = match (server.contains("://"), is_plain) {
        (true, _) => server.clone(),
        (false, true) => format!("http://{server}"),
        (false, false) => format!("https://{server}"),
    };
    let uri: http::Uri = url
        .parse()
        .ok()
        .filter(|uri: &http::Uri| uri.host().is_some() && matches!(uri.scheme_str(), Some("http" | "https")))
        .ok_or_else(|| {
            bad(format!("\"{server}\" of cluster \"{}\" is not a server's URL", picked.cluster_name))
        })?;
    let mut config = Config::new(uri);
    config.default_namespace = picked.namespace.unwrap_or_else(|| "default".into());
    config.accept_invalid_certs = picked.cluster.insecure_skip_tls_verify.unwrap_or(false);
    config.tls_server_name = picked.cluster.tls_server_name.clone().filter(|name| !name.is_empty());
    config.root_cert = identity::authority(&picked.cluster)
        .map_err(|why| bad(format!("cluster \"{}\": {why}", picked.cluster_name)))?;
    let configured = picked.cluster.proxy_url.clone().filter(|proxy| !proxy.is_empty());
    if let Some(proxy) = configured.or_else(|| proxy::ProxyVariables::read().proxy_for(&config.cluster_url)) {
        let uri =
            proxy::complete(&proxy).parse().map_err(|_| bad("the proxy's URL cannot be read".into()))?;
        config.proxy_url = Some(uri);
    }
    let mut user = picked.user;
    identity::load(&mut user).map_err(|why| bad(format!("user \"{}\": {why}", picked.user_name)))?;
    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        exec.cluster =
            Some((&picked.cluster).try_into().map_err(|error: ::kube::config::KubeconfigError| {
                bad("the cluster cannot be described to the credential plugin".into())
                    .because(error.to_string())
            })?);
    }
    impersonate(&mut user, options);
    let who = UserName {
        user: picked.user_name,
        context: picked.context_name,
        credentials: credentials(&user),
        acting_as: user.impersonate.clone(),
    };
    config.auth_info = user;
    Ok((config, who))
}

fn impersonate(user: &mut AuthInfo, options: &KubeOptions) {
    if let Some(name) = &options.as_user {
        user.impersonate = Some(name.clone());
    }
    if !options.as_groups.is_empty() {
        user.impersonate_groups = Some(options.as_groups.clone());
    }
}

fn credentials(user: &AuthInfo) -> &'static str {
    match user {
        _ if user.exec.is_some() => "credential plugin's token",
        _ if user.auth_provider.is_some() => "identity provider's token",
        _ if user.token.is_some() || user.token_file.is_some() => "token",
        _ if user.client_certificate.is_some() || user.client_certificate_data.is_some() => {
            "client certificate"
        }
        _ if user.username.is_some() => "password",
        _ => "",
    }
}

#[cfg(test)]
mod renewal_tests;
#[cfg(test)]
mod tests;
