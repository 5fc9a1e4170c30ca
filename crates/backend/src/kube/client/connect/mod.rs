//! Builds an API client from kubeconfig files, resolving the context, cluster, user, proxy and credentials as
//! kubectl does.

mod document;
mod files;
mod identity;
mod impersonation;
mod kuberc;
mod login;
mod oidc;
mod overrides;
mod plugin;
mod selection;
mod target;
mod token_relay;
mod token_store;

pub(crate) use document::read_kubeconfig_document;
pub use files::{KubeconfigNames, kubeconfig_names};
pub use login::{LoginEvent, capture_plugin_output, observe_logins};
pub use overrides::KubeconfigOverrides;
pub use target::command_target;
pub(crate) use token_relay::TokenRelay;

use super::api_error::{self, ClientIdentity};
use super::endpoints::Route;
use crate::error::root_cause;
use crate::http::USER_AGENT;
use crate::kube::{Cluster, KubeOptions};
use crate::proxy;
use crate::{Error, Result};
use ::kube::config::{AuthInfo, Config, Kubeconfig};
use ::kube::{Client, client::ClientBuilder};
use files::{KubeconfigSource, SelectedContext};
use secrecy::ExposeSecret as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The context of a pod whose cluster was given no name.
pub const UNNAMED_CONTEXT: &str = "in-cluster";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const OP: &str = "read the kubeconfig";

impl Cluster {
    /// Loads the kubeconfig and creates a client. Does not contact the API server, although obtaining
    /// credentials may use the network.
    pub async fn connect(options: &KubeOptions) -> Result<Self> {
        // The crypto provider is process-wide. If one is already installed, it is this one.
        let _ = crate::http::tls::crypto_provider().install_default();
        let (config, identity) = load_config(options)?;
        let target = command_target(options);
        let authenticated = build_client(config.clone(), None).await?;
        let origin = CredentialOrigin::new(options, &identity, &config);

        let route = Route::primary(config, authenticated, origin);
        Ok(Self { target, ..Self::from_route(route, identity, options) })
    }
}

fn load_config(options: &KubeOptions) -> Result<(Config, ClientIdentity)> {
    match files::find(options)? {
        KubeconfigSource::Files { config, source } => resolve_config(&config, &source, options),
        KubeconfigSource::InCluster => load_in_cluster(options),
    }
}

/// The kubeconfig that credentials were loaded from, where a new login may store newer ones.
pub(super) struct CredentialOrigin {
    options: KubeOptions,
    server: http::Uri,
    /// The renewals in progress on any route to the cluster.
    pub logins: login::PendingLogins,
}

impl CredentialOrigin {
    fn new(options: &KubeOptions, identity: &ClientIdentity, config: &Config) -> Self {
        // Pin the context, because the current one may later point to another cluster.
        let context = options.cluster.is_none().then(|| identity.context.clone()).or(options.context.clone());
        let options = KubeOptions { context, ..options.clone() };
        Self { options, server: config.cluster_url.clone(), logins: login::PendingLogins::default() }
    }

    /// Reloads the user from the kubeconfig. Returns `None` if it cannot be read or now points to another
    /// server.
    pub(super) fn reload_user(&self) -> Option<AuthInfo> {
        let (config, _) = load_config(&self.options).ok()?;
        (config.cluster_url == self.server).then_some(config.auth_info)
    }
}

/// Creates a client with the same credentials and its own connection pool.
pub(super) type ClientFactory = Arc<dyn Fn() -> Result<Client, ::kube::Error> + Send + Sync>;

/// A client together with the lifetime of its credentials.
#[derive(Clone)]
pub(super) struct AuthenticatedClient {
    pub client: Client,
    pub factory: ClientFactory,
    /// When the credentials expire. If `None`, they are used until the server rejects them.
    pub expires_at: Option<jiff::Timestamp>,
    pub created_at: Instant,
}

/// Builds a client that does not retry on its own. Only a credential plugin may read from the terminal.
///
/// `rejected_since` is when the credentials that the server rejected were first used, if any. Older cached
/// credentials are not reused.
pub(super) async fn build_client(
    mut config: Config,
    rejected_since: Option<Instant>,
) -> Result<AuthenticatedClient> {
    // By default kube retries any request on 429, 503 and 504, including evictions.
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = None;
    // An audit log then shows which tool made a change.
    config.headers.push((http::header::USER_AGENT, http::HeaderValue::from_static(USER_AGENT)));

    let local_error = |message| Error::local("connect", "", message);
    prefer_token_file(&mut config.auth_info)?;

    let mut expires_at = None;
    if let Some(credential) = plugin::obtain_credential(&config.auth_info, rejected_since).await? {
        expires_at = credential.expires_at;
        credential.apply(&mut config.auth_info);
    }

    if let Err(reason) = identity::check_client_key(&config.auth_info) {
        return Err(local_error("invalid kubeconfig").because(reason));
    }
    if let Some(token) = &config.auth_info.token {
        let text = token.expose_secret().trim().to_owned();
        if http::HeaderValue::from_str(&text).is_err() {
            let error = local_error("the token contains an invalid character");
            return Err(error.hint("copy it again as a single line"));
        }
        config.auth_info.token = Some(text.into());
    }

    let Ok(headers) = impersonation::take_headers(&mut config.auth_info) else {
        let error = local_error("the identity to impersonate contains a control character");
        return Err(error.hint("check --as, --as-group and the kubeconfig's user"));
    };
    config.headers.extend(headers);

    // Building a client blocks: it reads files, and a legacy auth provider runs a program.
    let factory: ClientFactory = Arc::new(move || Ok(ClientBuilder::try_from(config.clone())?.build()));
    let connect = factory.clone();
    let build = tokio::task::spawn_blocking(move || connect());
    match build.await {
        Ok(Ok(client)) => Ok(AuthenticatedClient { client, factory, expires_at, created_at: Instant::now() }),
        Ok(Err(::kube::Error::Auth(error))) => Err(api_error::from_auth("connect", &error)),
        Ok(Err(error)) => Err(local_error("invalid kubeconfig").because(root_cause(&error))),
        Err(_) => Err(local_error("client creation failed")),
    }
}

/// Prefers `tokenFile` over an inline token, which may be stale.
///
/// kube sends the file's bytes as they are, and a header can contain neither a newline nor a byte order mark.
/// If the file holds more than the token, the token is therefore inlined.
fn prefer_token_file(user: &mut AuthInfo) -> Result<()> {
    let Some(path) = user.token_file.as_deref().map(std::path::Path::new) else { return Ok(()) };
    let text = match crate::input_file::read_secret(path) {
        // Without an inline token, kube would read all of the file.
        Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge && user.token.is_none() => {
            return Err(Error::local("read the tokenFile", path.display(), error));
        }
        result => result.unwrap_or_default(),
    };
    let token = text.trim();

    if !token.is_empty() {
        let is_whole_file = path.metadata().is_ok_and(|file| file.len() == token.len() as u64);
        user.token = (!is_whole_file).then(|| token.to_owned().into());
    }
    Ok(())
}

fn load_in_cluster(options: &KubeOptions) -> Result<(Config, ClientIdentity)> {
    let mut config = Config::incluster()
        .map_err(|error| Error::local(OP, "", "could not load the pod's service account").because(error))?;
    apply_impersonation(&mut config.auth_info, options);
    // A pod has no kubeconfig, but the configuration and the notifications need a name for the cluster.
    let name = std::env::var("PITSTOP_CLUSTER_NAME").ok().filter(|name| !name.is_empty());
    let identity = ClientIdentity {
        user: "service account".into(),
        context: name.unwrap_or_else(|| UNNAMED_CONTEXT.into()),
        namespace: config.default_namespace.clone(),
        credentials: "token",
        expires: None,
        impersonating: options.as_user.clone(),
    };
    Ok((config, identity))
}

fn resolve_config(
    kubeconfig: &Kubeconfig,
    source: &str,
    options: &KubeOptions,
) -> Result<(Config, ClientIdentity)> {
    let invalid = |message: String| Error::local(OP, source, message);
    let mut selection =
        files::select_context(kubeconfig, options).map_err(|(message, hint)| invalid(message).hint(hint))?;
    options.overrides.apply(&mut selection);

    let SelectedContext { context_name, cluster_name, user_name, namespace, cluster, mut user } = selection;
    let server = cluster.server.as_deref().unwrap_or_default();
    if server.is_empty() {
        return Err(invalid(format!("cluster \"{cluster_name}\" has no server")));
    }

    let is_insecure = cluster.insecure_skip_tls_verify.unwrap_or(false);
    let has_ca = cluster.certificate_authority.is_some() || cluster.certificate_authority_data.is_some();
    let scheme = if has_ca || is_insecure { "https" } else { "http" };
    let url = if server.contains("://") { server.to_owned() } else { format!("{scheme}://{server}") };
    let is_valid =
        |uri: &http::Uri| uri.host().is_some() && matches!(uri.scheme_str(), Some("http" | "https"));
    let Some(uri) = url.parse().ok().filter(is_valid) else {
        return Err(invalid(format!("invalid server URL \"{server}\" for cluster \"{cluster_name}\"")));
    };

    let mut config = Config::new(uri);
    config.default_namespace = namespace.unwrap_or_else(|| "default".into());
    config.accept_invalid_certs = is_insecure;
    config.disable_compression = cluster.disable_compression.unwrap_or(false);
    config.tls_server_name = cluster.tls_server_name.clone().filter(|name| !name.is_empty());
    config.root_cert = identity::load_ca_certificates(&cluster)
        .map_err(|reason| invalid(format!("cluster \"{cluster_name}\": {reason}")))?;

    let configured = cluster.proxy_url.clone().filter(|proxy| !proxy.is_empty());
    if let Some(proxy) = configured.or_else(|| proxy::ProxyEnv::from_env().proxy_for(&config.cluster_url)) {
        let uri = proxy::normalize_proxy_url(&proxy).parse();
        config.proxy_url = Some(uri.map_err(|_| invalid("invalid proxy URL".into()))?);
    }
    identity::inline_client_certificate(&mut user)
        .map_err(|reason| invalid(format!("user \"{user_name}\": {reason}")))?;

    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        let message = "could not pass the cluster info to the credential plugin";
        exec.cluster = Some((&cluster).try_into().map_err(|error| invalid(message.into()).because(error))?);
    }
    apply_impersonation(&mut user, options);

    let identity = ClientIdentity {
        user: user_name,
        context: context_name,
        namespace: config.default_namespace.clone(),
        credentials: describe_credentials(&user),
        expires: user
            .client_certificate_data
            .as_deref()
            .and_then(|data| Some(crate::certificate::Certificate::parse_base64(data).first()?.expires)),
        impersonating: user.impersonate.clone(),
    };

    config.auth_info = user;
    Ok((config, identity))
}

fn apply_impersonation(user: &mut AuthInfo, options: &KubeOptions) {
    if let Some(name) = &options.as_user {
        user.impersonate = Some(name.clone());
    }
    if !options.as_groups.is_empty() {
        user.impersonate_groups = Some(options.as_groups.clone());
    }
}

fn describe_credentials(user: &AuthInfo) -> &'static str {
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
mod tests;
