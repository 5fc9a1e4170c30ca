//! Authenticates `auth-provider: {name: oidc}` users as kubectl does: with the ID token until it expires, then with a
//! new one obtained for the refresh token.
//!
//! New tokens are written back to the kubeconfig, because many providers accept each refresh token only once.

use super::plugin::{Credential, EXPIRY_MARGIN, OP};
use super::{identity, proxy};
use crate::error::root_cause;
use crate::kube::request::percent_encode;
use crate::{Error, Result};
use ::kube::Client;
use ::kube::client::Body;
use ::kube::config::{AuthProviderConfig, Cluster, Config};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use pitstop_domain::FailureKind;
use regex::{Captures, Regex};
use serde::Deserialize;
use std::collections::HashMap;
use std::fs;
use std::time::Duration;

/// The settings key under which the loader stores the path of the user's kubeconfig file.
pub(super) const KUBECONFIG_PATH_KEY: &str = "pitstop/file";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

type OidcSettings = HashMap<String, String>;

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

fn setting<'a>(settings: &'a OidcSettings, key: &str) -> &'a str {
    settings.get(key).map_or("", |value| value.trim())
}

/// Returns a valid credential, refreshing the ID token if it has expired or was rejected.
///
/// `refresh_token` overrides the one in the kubeconfig if an earlier refresh returned a newer one.
pub(super) async fn authenticate(
    provider: &AuthProviderConfig,
    refresh_token: Option<String>,
    was_rejected: bool,
) -> Result<Credential> {
    let settings = &provider.config;
    let (id_token, issuer) = (setting(settings, "id-token"), setting(settings, "idp-issuer-url"));
    let expires_at = token_expiry(id_token)
        .filter(|expiry| !was_rejected && *expiry > jiff::Timestamp::now() + EXPIRY_MARGIN);
    if expires_at.is_some() {
        return Ok(Credential::from_token(id_token.to_owned(), expires_at));
    }
    let old_refresh_token = refresh_token.unwrap_or_else(|| setting(settings, "refresh-token").to_owned());
    if old_refresh_token.is_empty() {
        return Err(login_error(issuer, "the session has expired and the kubeconfig has no refresh-token"));
    }
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let (_, body) = send_request(settings, &url, None).await?;
    let metadata: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let url = metadata["token_endpoint"].as_str().unwrap_or_default();
    let tokens = refresh_tokens(settings, url, &old_refresh_token).await?;
    if tokens.id_token.is_empty() {
        let message = "the provider returned no id-token; check that the login requested the openid scope";
        return Err(login_error(issuer, message));
    }
    let id_change = ("id-token", id_token, tokens.id_token.as_str());
    persist_tokens(settings, [id_change, ("refresh-token", &old_refresh_token, &tokens.refresh_token)]);
    let refresh_token =
        Some(if tokens.refresh_token.is_empty() { old_refresh_token } else { tokens.refresh_token });
    let expires_at = token_expiry(&tokens.id_token);
    Ok(Credential { refresh_token, ..Credential::from_token(tokens.id_token, expires_at) })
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
/// A client secret is sent with basic authentication first, then in the form. A public client sends only its ID.
async fn refresh_tokens(settings: &OidcSettings, url: &str, refresh_token: &str) -> Result<OidcTokens> {
    let (id, secret) =
        (percent_encode(setting(settings, "client-id")), percent_encode(setting(settings, "client-secret")));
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

/// Sends a request to the provider: a POST if `form` has a body and optional `Authorization` header, otherwise a GET.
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

/// Replaces tokens in the kubeconfig, leaving the rest of the file untouched. Each entry is a key, its old value and
/// its new value. Failures are only logged.
fn persist_tokens(settings: &OidcSettings, tokens: [(&str, &str, &str); 2]) {
    let Some(file) = settings.get(KUBECONFIG_PATH_KEY) else { return };
    let write = || {
        let file = fs::canonicalize(file)?;
        let old = fs::read_to_string(&file)?;
        let text =
            tokens.into_iter().fold(old.clone(), |text, (key, old, new)| replace_value(&text, key, old, new));
        if text != old {
            let temp_file = file.with_extension("pitstop");
            fs::copy(&file, &temp_file)?;
            fs::write(&temp_file, text)?;
            fs::rename(&temp_file, &file)?;
        }
        Ok::<_, std::io::Error>(())
    };
    if let Err(error) = write() {
        tracing::warn!("could not save the refreshed tokens to the kubeconfig: {error}");
    }
}

fn replace_value(text: &str, key: &str, old: &str, new: &str) -> String {
    let pattern = format!(r#"({key}["']?\s*:\s*["']?){}(["'\s,}}]|$)"#, regex::escape(old));
    match Regex::new(&pattern) {
        Ok(pattern) if !old.is_empty() && !new.is_empty() => pattern
            .replace_all(text, |captures: &Captures<'_>| format!("{}{new}{}", &captures[1], &captures[2]))
            .into_owned(),
        _ => text.to_owned(),
    }
}
