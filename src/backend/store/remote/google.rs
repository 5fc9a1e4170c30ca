//! Resolves Google Cloud Storage credentials.
//!
//! The client handles service accounts, user credential files and the instance's own service account. Federated and
//! impersonated accounts are delegated to `gcloud`.

use super::location::Scheme;
use super::machine;
use super::program::ByProgram;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use std::env::var;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The assumed lifetime of a token. The command does not print the expiry, but never returns a token that expires
/// sooner.
const HOLDS: Duration = Duration::from_mins(5);

/// Returns a GCS client builder for `bucket` with everything configured except the HTTP client.
pub(super) fn builder(bucket: &str) -> Result<GoogleCloudStorageBuilder, &'static str> {
    let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
    let has = |key| builder.get_config_value(&key).is_some();
    let is_given = ["GOOGLE_BEARER_TOKEN", "GOOGLE_SKIP_SIGNATURE"].iter().any(|name| var(name).is_ok());
    if is_given || has(GoogleConfigKey::ServiceAccount) || has(GoogleConfigKey::ServiceAccountKey) {
        return Ok(builder);
    }
    let Some((path, text)) = login() else {
        let is_named = var("GCE_METADATA_HOST").is_ok();
        return if is_named || machine::is_at(Scheme::Gs) {
            Ok(builder)
        } else {
            Err("there are none, and this machine has no account at Google")
        };
    };
    if is_federated(&text) {
        let tool = ["gcloud", "auth", "application-default", "print-access-token"];
        return Ok(builder.with_credentials(Arc::new(ByProgram::new(&tool, token))));
    }
    Ok(builder.with_application_credentials(path.display().to_string()))
}

fn login() -> Option<(PathBuf, String)> {
    let named = var("GOOGLE_APPLICATION_CREDENTIALS").ok().map(PathBuf::from);
    let configured = || var("CLOUDSDK_CONFIG").ok().map(PathBuf::from);
    let usual = || var("HOME").ok().map(|home| PathBuf::from(home).join(".config/gcloud"));
    let path = match named {
        Some(path) => path,
        None => configured().or_else(usual)?.join("application_default_credentials.json"),
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => Some((path, text)),
        // An explicitly configured file must exist, so let the client report the error.
        Err(_) => var("GOOGLE_APPLICATION_CREDENTIALS").is_ok().then(|| (path, String::new())),
    }
}

fn is_federated(login: &str) -> bool {
    let login: serde_json::Value = serde_json::from_str(login).unwrap_or_default();
    let kinds = ["external_account", "external_account_authorized_user", "impersonated_service_account"];
    login["type"].as_str().is_some_and(|kind| kinds.contains(&kind))
}

fn token(text: &str) -> Option<(GcpCredential, Duration)> {
    let bearer = text.trim();
    (!bearer.is_empty()).then(|| (GcpCredential { bearer: bearer.to_owned() }, HOLDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_that_take_an_exchange_are_known() {
        assert!(is_federated(r#"{"type": "external_account", "audience": "//iam"}"#));
        assert!(is_federated(r#"{"type": "impersonated_service_account", "source_credentials": {}}"#));
        for other in [r#"{"type": "service_account"}"#, r#"{"type": "authorized_user"}"#, "", "{}"] {
            assert!(!is_federated(other), "{other}");
        }
        assert!(token("ya29.x\n").is_some_and(|(credential, _)| credential.bearer == "ya29.x"));
        assert!(token("\n").is_none());
    }
}
