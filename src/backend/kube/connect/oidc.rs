//! Authenticates `auth-provider: {name: oidc}` users as kubectl does: with the ID token until it expires, then with a
//! new one obtained for the refresh token.
//!
//! New tokens are written back to the kubeconfig, because many providers accept each refresh token only once.

use super::plugin::{Credential, MARGIN, OP};
use super::{identity, proxy};
use crate::backend::error::{Error, root_cause};
use crate::backend::kube::request::encoded;
use crate::domain::report::FailureKind;
use ::kube::Client;
use ::kube::client::Body;
use ::kube::config::{AuthProviderConfig, Cluster, Config};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use regex::{Captures, Regex};
use serde::Deserialize;
use std::collections::HashMap;
use std::fs;
use std::time::Duration;

/// The settings key under which the loader stores the path of the user's kubeconfig file.
pub(super) const FILE: &str = "pitstop/file";
const LIMIT: Duration = Duration::from_secs(15);

type OidcSettings = HashMap<String, String>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    token_endpoint: String,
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

fn failure(issuer: &str, words: impl AsRef<str>) -> Error {
    Error::new(FailureKind::Unauthorized, OP, format!("at {issuer}"), words)
        .hint("log in again as you do for kubectl, then retry")
}

fn said<'a>(settings: &'a OidcSettings, key: &str) -> &'a str {
    settings.get(key).map_or("", |value| value.trim())
}

/// Returns a valid credential, refreshing the ID token if it has expired or was rejected.
///
/// `refresh_token` overrides the one in the kubeconfig if an earlier refresh returned a newer one.
pub(super) async fn log_in(
    provider: &AuthProviderConfig,
    refresh: Option<String>,
    is_refused: bool,
) -> Result<Credential, Error> {
    let settings = &provider.config;
    let (known, issuer) = (said(settings, "id-token"), said(settings, "idp-issuer-url"));
    let until = end(known).filter(|end| !is_refused && *end > jiff::Timestamp::now() + MARGIN);
    if until.is_some() {
        return Ok(Credential::token(known.to_owned(), until));
    }
    let old = refresh.unwrap_or_else(|| said(settings, "refresh-token").to_owned());
    if old.is_empty() {
        return Err(failure(
            issuer,
            "the login has ended, and the kubeconfig has no refresh-token for a new one",
        ));
    }
    let to = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let (_, body) = ask(settings, &to, None).await?;
    let metadata: Metadata = serde_json::from_slice(&body).unwrap_or_default();
    let new = exchange(settings, &metadata.token_endpoint, &old).await?;
    if new.id_token.is_empty() {
        return Err(failure(
            issuer,
            "the provider gave no id-token: was the scope openid asked for at the login?",
        ));
    }
    keep(settings, [("id-token", known, &new.id_token), ("refresh-token", &old, &new.refresh_token)]);
    let renewal = if new.refresh_token.is_empty() { old } else { new.refresh_token };
    let until = end(&new.id_token);
    Ok(Credential { renewal: Some(renewal), ..Credential::token(new.id_token, until) })
}

/// Returns the `exp` claim of a JWT, without verifying its signature.
fn end(token: &str) -> Option<jiff::Timestamp> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let claims: Claims = serde_json::from_slice(&claims).ok()?;
    let seconds = claims.exp.to_string();
    jiff::Timestamp::from_second(seconds.split('.').next()?.parse().ok()?).ok()
}

/// Exchanges a refresh token for new tokens.
///
/// A client secret is sent with basic authentication first, then in the form. A public client sends only its ID.
async fn exchange(settings: &OidcSettings, to: &str, refresh: &str) -> Result<OidcTokens, Error> {
    let (id, secret) = (encoded(said(settings, "client-id")), encoded(said(settings, "client-secret")));
    let form = format!("grant_type=refresh_token&refresh_token={}", encoded(refresh));
    let header = format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")));
    let attempts = if secret.is_empty() {
        vec![(format!("{form}&client_id={id}"), None)]
    } else {
        vec![(form.clone(), Some(header)), (format!("{form}&client_id={id}&client_secret={secret}"), None)]
    };
    let mut code = StatusCode::OK;
    for attempt in attempts {
        let (answered, body) = ask(settings, to, Some(attempt)).await?;
        if answered.is_success() {
            return Ok(serde_json::from_slice(&body).unwrap_or_default());
        }
        code = answered;
    }
    Err(failure(to, format!("the provider refused the refresh-token ({})", code.as_u16())))
}

/// Sends a request to the provider: a POST if `form` has a body and optional `Authorization` header, otherwise a GET.
async fn ask(
    settings: &OidcSettings,
    to: &str,
    form: Option<(String, Option<String>)>,
) -> Result<(StatusCode, Vec<u8>), Error> {
    let failed = |words: String| failure(to, words);
    let uri: Uri = to
        .parse()
        .ok()
        .filter(|uri: &Uri| uri.host().is_some())
        .ok_or_else(|| failed("that is no address".into()))?;
    let mut config = Config::new(uri.clone());
    let authority = |key: &str| Some(said(settings, key).to_owned()).filter(|value| !value.is_empty());
    let trusted = Cluster {
        certificate_authority: authority("idp-certificate-authority"),
        certificate_authority_data: authority("idp-certificate-authority-data"),
        ..Cluster::default()
    };
    config.root_cert = identity::authority(&trusted).map_err(failed)?;
    config.proxy_url =
        proxy::ProxyVariables::read().proxy_for(&uri).and_then(|proxy| proxy::complete(&proxy).parse().ok());
    // The base URL must not include the path, which is set on the request.
    config.cluster_url =
        format!("{}://{}", uri.scheme_str().unwrap_or("https"), uri.authority().map_or("", |a| a.as_str()))
            .parse()
            .map_err(|_| failed("that is no address".into()))?;
    let mut request = Request::builder().uri(uri.path_and_query().map_or("/", |path| path.as_str()));
    let mut body = Body::empty();
    if let Some((form, login)) = form {
        request = request.method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        request =
            login.into_iter().fold(request, |request, login| request.header(header::AUTHORIZATION, login));
        body = Body::from(form.into_bytes());
    }
    let request = request.body(body).map_err(|error| failed(error.to_string()))?;
    let whole = async {
        let client = Client::try_from(config)?;
        let (parts, body) = client.send(request).await?.into_parts();
        Ok::<_, ::kube::Error>((parts.status, body.collect().await?.to_bytes().to_vec()))
    };
    let answer = tokio::time::timeout(LIMIT, whole).await.map_err(|_| failed("it does not answer".into()))?;
    answer.map_err(|error| failed("it cannot be reached".into()).because(root_cause(&error).to_string()))
}

/// Replaces tokens in the kubeconfig, leaving the rest of the file untouched. Each entry is a key, its old value and
/// its new value. Failures are only logged.
fn keep(settings: &OidcSettings, tokens: [(&str, &str, &str); 2]) {
    let Some(file) = settings.get(FILE) else { return };
    let write = || {
        let file = fs::canonicalize(file)?;
        let old = fs::read_to_string(&file)?;
        let text =
            tokens.into_iter().fold(old.clone(), |text, (key, old, new)| replaced(&text, key, old, new));
        if text != old {
            let beside = file.with_extension("pitstop");
            fs::copy(&file, &beside)?;
            fs::write(&beside, text)?;
            fs::rename(&beside, &file)?;
        }
        Ok::<_, std::io::Error>(())
    };
    if let Err(error) = write() {
        tracing::warn!("the new login could not be kept in the kubeconfig: {error}");
    }
}

fn replaced(text: &str, key: &str, old: &str, new: &str) -> String {
    let pattern = format!(r#"({key}["']?\s*:\s*["']?){}(["'\s,}}]|$)"#, regex::escape(old));
    match Regex::new(&pattern) {
        Ok(pattern) if !old.is_empty() && !new.is_empty() => pattern
            .replace_all(text, |found: &Captures<'_>| format!("{}{new}{}", &found[1], &found[2]))
            .into_owned(),
        _ => text.to_owned(),
    }
}
