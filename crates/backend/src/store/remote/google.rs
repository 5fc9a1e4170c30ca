//! Resolves Google Cloud Storage credentials.
//!
//! The client handles service accounts, user credential files and the instance's own service account.
//! Federated and impersonated accounts are delegated to `gcloud`.

use super::command::CommandProvider;
use super::location::Scheme;
use super::machine;
use crate::input_file;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use std::env::var;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The assumed lifetime of a token. The command does not print the expiry, but never returns a token that
/// expires sooner.
const TOKEN_LIFETIME: Duration = Duration::from_mins(5);

/// Returns a GCS client builder for `bucket` with everything configured except the HTTP client.
pub(super) fn builder(bucket: &str) -> Result<GoogleCloudStorageBuilder, &'static str> {
    let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
    let has = |key| builder.get_config_value(&key).is_some();
    let is_configured = ["GOOGLE_BEARER_TOKEN", "GOOGLE_SKIP_SIGNATURE"].iter().any(|name| var(name).is_ok());
    if is_configured || has(GoogleConfigKey::ServiceAccount) || has(GoogleConfigKey::ServiceAccountKey) {
        return Ok(builder);
    }

    let Some((path, text)) = read_default_credentials() else {
        let has_metadata_host = var("GCE_METADATA_HOST").is_ok();
        return if has_metadata_host || machine::runs_in_cloud(Scheme::Gs) {
            Ok(builder)
        } else {
            Err("none found, and this machine has no Google service account")
        };
    };

    if is_federated(&text) {
        let gcloud = ["gcloud", "auth", "application-default", "print-access-token"];
        return Ok(builder.with_credentials(Arc::new(CommandProvider::new(&gcloud, parse_token))));
    }
    Ok(builder.with_application_credentials(path.display().to_string()))
}

fn read_default_credentials() -> Option<(PathBuf, String)> {
    let explicit = var("GOOGLE_APPLICATION_CREDENTIALS").ok().map(PathBuf::from);
    let configured = || var("CLOUDSDK_CONFIG").ok().map(PathBuf::from);
    let default_dir = || var("HOME").ok().map(|home| PathBuf::from(home).join(".config/gcloud"));
    let path = match explicit {
        Some(path) => path,
        None => configured().or_else(default_dir)?.join("application_default_credentials.json"),
    };
    match input_file::read_text(&path, input_file::CREDENTIALS) {
        Ok(text) => Some((path, text)),
        // An explicitly configured file must exist, so let the client report the error.
        Err(_) => var("GOOGLE_APPLICATION_CREDENTIALS").is_ok().then(|| (path, String::new())),
    }
}

fn is_federated(credentials: &str) -> bool {
    let credentials: serde_json::Value = serde_json::from_str(credentials).unwrap_or_default();
    let kinds = ["external_account", "external_account_authorized_user", "impersonated_service_account"];
    credentials["type"].as_str().is_some_and(|kind| kinds.contains(&kind))
}

fn parse_token(text: &str) -> Option<(GcpCredential, Duration)> {
    let bearer = text.trim();
    (!bearer.is_empty()).then(|| (GcpCredential { bearer: bearer.to_owned() }, TOKEN_LIFETIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_federated_credentials_and_parses_tokens() {
        assert!(is_federated(r#"{"type": "external_account", "audience": "//iam"}"#));
        assert!(is_federated(r#"{"type": "impersonated_service_account", "source_credentials": {}}"#));
        for other in [r#"{"type": "service_account"}"#, r#"{"type": "authorized_user"}"#, "", "{}"] {
            assert!(!is_federated(other), "{other}");
        }
        assert!(parse_token("ya29.x\n").is_some_and(|(credential, _)| credential.bearer == "ya29.x"));
        assert!(parse_token("\n").is_none());
    }
}
