//! Authenticates `auth-provider: {name: oidc}` users as kubectl does: with the ID token until it expires,
//! then with a new one obtained for the refresh token.
//!
//! Many providers accept each refresh token only once, so the tokens are shared with kubectl through the
//! kubeconfig.

use super::plugin::{Credential, EXPIRY_MARGIN, OP};
use super::token_store::{KUBECONFIG_PATH_KEY, TokenStore, USER_NAME_KEY};
use super::{identity, login, proxy};
use crate::error::root_cause;
use crate::http::USER_AGENT;
use crate::kube::client::request::percent_encode;
use crate::{Error, Result};
use ::kube::Client;
use ::kube::client::Body;
use ::kube::config::{Cluster, Config};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use pitstop_domain::FailureKind;
use secrecy::ExposeSecret as _;
use serde::Deserialize;
use std::collections::HashMap;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long kubectl may take to save the tokens after it has used the refresh token.
const SAVE_GRACE: Duration = Duration::from_millis(500);

pub(super) type OidcSettings = HashMap<String, String>;

/// The refresh token to use next.
#[derive(Clone)]
pub(super) struct RefreshToken {
    latest: String,
    /// The one that was last seen in the kubeconfig. It differs from `latest` if saving failed.
    stored: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OidcTokens {
    id_token: String,
    refresh_token: String,
}

#[derive(Deserialize)]
struct Claims {
    exp: serde_json::Number,
}

fn login_error(issuer: &str, message: impl std::fmt::Display) -> Error {
    Error::new(FailureKind::Unauthorized, OP, format!("to {issuer}"), message)
        .hint("log in again as you would for kubectl, then retry")
}

pub(super) fn setting<'a>(settings: &'a OidcSettings, key: &str) -> &'a str {
    settings.get(key).map_or("", |value| value.trim())
}

/// Returns a key that identifies the user, regardless of the current tokens.
pub(super) fn cache_key(settings: &OidcSettings) -> String {
    let keys = [KUBECONFIG_PATH_KEY, USER_NAME_KEY, "idp-issuer-url", "client-id"];
    format!("{:?}", keys.map(|key| setting(settings, key)))
}

/// Returns a valid credential: the kubeconfig's current ID token, or else a refreshed one, which is saved
/// there.
///
/// `last` is the credential that this process used before.
pub(super) async fn authenticate(
    settings: OidcSettings,
    last: Option<Credential>,
    was_rejected: bool,
) -> Result<Credential> {
    let (last_token, last_refresh) =
        last.map(|last| (last.user.token, last.refresh_token)).unwrap_or_default();
    let rejected = last_token.filter(|_| was_rejected);
    let refresh_token_of = |current: Option<&OidcSettings>| {
        let stored = setting(current.unwrap_or(&settings), "refresh-token");
        let remembered = last_refresh.clone().filter(|last| current.is_none() || last.stored == stored);
        remembered.unwrap_or_else(|| RefreshToken { latest: stored.to_owned(), stored: stored.to_owned() })
    };

    let valid_credential = |current: Option<&OidcSettings>| {
        let token = setting(current.unwrap_or(&settings), "id-token");
        let is_rejected = rejected.as_ref().is_some_and(|rejected| rejected.expose_secret() == token);
        let expires_at = token_expiry(token)
            .filter(|expiry| !is_rejected && *expiry > jiff::Timestamp::now() + EXPIRY_MARGIN)?;
        let refresh_token = Some(refresh_token_of(current));
        Some(Credential { refresh_token, ..Credential::from_token(token.to_owned(), Some(expires_at)) })
    };

    let store = TokenStore::new(&settings);
    if let Some(credential) = valid_credential(store.read().as_ref()) {
        return Ok(credential);
    }

    let _exclusive = store.exclude_other_refreshes().await;
    let current = store.read_locked().await;
    if let Some(credential) = valid_credential(current.as_ref()) {
        return Ok(credential);
    }

    let mut refresh = refresh_token_of(current.as_ref());
    let tokens = match request_tokens(current.as_ref().unwrap_or(&settings), &refresh.latest).await {
        Ok(tokens) => tokens,
        // kubectl refreshes without a lock, so it may have just used the same token.
        Err(error) => {
            tokio::time::sleep(SAVE_GRACE).await;
            return valid_credential(store.read_locked().await.as_ref()).ok_or(error);
        }
    };

    if !tokens.refresh_token.is_empty() {
        refresh.latest = tokens.refresh_token;
    }
    match store.save(&tokens.id_token, &refresh.latest).await {
        Ok(()) => refresh.stored = refresh.latest.clone(),
        Err(error) => login::warn(&format!(
            "could not save the refreshed tokens to the kubeconfig, so kubectl may need a new login: {error}"
        )),
    }

    let expires_at = token_expiry(&tokens.id_token);
    Ok(Credential { refresh_token: Some(refresh), ..Credential::from_token(tokens.id_token, expires_at) })
}

/// Discovers the provider's token endpoint and obtains new tokens from it.
async fn request_tokens(settings: &OidcSettings, refresh_token: &str) -> Result<OidcTokens> {
    let issuer = setting(settings, "idp-issuer-url");
    if refresh_token.is_empty() {
        return Err(login_error(issuer, "the session has expired and the kubeconfig has no refresh-token"));
    }

    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let (_, body) = send_request(settings, &url, None).await?;
    let metadata: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let url = metadata["token_endpoint"].as_str().unwrap_or_default();
    let tokens = refresh_tokens(settings, url, refresh_token).await?;
    if tokens.id_token.is_empty() {
        let message = "the provider returned no id-token; check that the login requested the openid scope";
        return Err(login_error(issuer, message));
    }
    Ok(tokens)
}

/// Returns the `exp` claim of a JWT, without verifying its signature.
fn token_expiry(token: &str) -> Option<jiff::Timestamp> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let claims: Claims = serde_json::from_slice(&claims).ok()?;
    let seconds = claims.exp.to_string();
    jiff::Timestamp::from_second(seconds.split('.').next()?.parse().ok()?).ok()
}

/// Exchanges a refresh token for new tokens.
///
/// A client secret is sent with basic authentication first, then in the form. A public client sends only its
/// ID.
async fn refresh_tokens(settings: &OidcSettings, url: &str, refresh_token: &str) -> Result<OidcTokens> {
    let id = percent_encode(setting(settings, "client-id"));
    let secret = percent_encode(setting(settings, "client-secret"));
    let form = format!("grant_type=refresh_token&refresh_token={}", percent_encode(refresh_token));
    let header = format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")));
    let attempts = if secret.is_empty() {
        vec![(format!("{form}&client_id={id}"), None)]
    } else {
        vec![(form.clone(), Some(header)), (format!("{form}&client_id={id}&client_secret={secret}"), None)]
    };

    let mut code = StatusCode::OK;
    for attempt in attempts {
        let (status, body) = send_request(settings, url, Some(attempt)).await?;
        if status.is_success() {
            return Ok(serde_json::from_slice(&body).unwrap_or_default());
        }
        code = status;
    }
    Err(login_error(url, format!("the provider rejected the refresh-token ({})", code.as_u16())))
}

/// Sends a request to the provider: a POST if `form` has a body and optional `Authorization` header,
/// otherwise a GET.
async fn send_request(
    settings: &OidcSettings,
    url: &str,
    form: Option<(String, Option<String>)>,
) -> Result<(StatusCode, Vec<u8>)> {
    let failed = |message: String| login_error(url, message);
    let uri = url.parse().ok().filter(|uri: &Uri| uri.host().is_some());
    let uri = uri.ok_or_else(|| failed("invalid URL".into()))?;
    let mut config = Config::new(uri.clone());
    let authority = |key: &str| Some(setting(settings, key).to_owned()).filter(|value| !value.is_empty());
    let trusted = Cluster {
        certificate_authority: authority("idp-certificate-authority"),
        certificate_authority_data: authority("idp-certificate-authority-data"),
        ..Cluster::default()
    };
    config.root_cert = identity::load_ca_certificates(&trusted).map_err(failed)?;

    let proxy = proxy::ProxyEnv::from_env().proxy_for(&uri);
    config.proxy_url = proxy.and_then(|proxy| proxy::normalize_proxy_url(&proxy).parse().ok());

    // The base URL must not include the path, which is set on the request.
    let base =
        format!("{}://{}", uri.scheme_str().unwrap_or("https"), uri.authority().map_or("", |a| a.as_str()));
    config.cluster_url = base.parse().map_err(|_| failed("invalid URL".into()))?;

    let mut request = Request::builder().uri(uri.path_and_query().map_or("/", |path| path.as_str()));
    request = request.header(header::USER_AGENT, USER_AGENT);

    let mut body = Body::empty();
    if let Some((form, authorization)) = form {
        request = request.method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        request = authorization
            .into_iter()
            .fold(request, |request, authorization| request.header(header::AUTHORIZATION, authorization));
        body = Body::from(form.into_bytes());
    }

    let request = request.body(body).map_err(|error| failed(error.to_string()))?;
    let exchange = async {
        let client = Client::try_from(config)?;
        let (parts, body) = client.send(request).await?.into_parts();
        Ok::<_, ::kube::Error>((parts.status, body.collect().await?.to_bytes().to_vec()))
    };
    let result = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
    let result = result.map_err(|_| failed("request timed out".into()))?;
    result.map_err(|error| failed("provider unreachable".into()).because(root_cause(&error)))
}
