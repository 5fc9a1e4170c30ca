//! Resolves Azure Blob Storage credentials from the environment variables of the client and the Azure tools,
//! falling back to a managed identity or the `az` login.

use super::command::CommandProvider;
use super::location::Scheme;
use super::machine;
use object_store::azure::{AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use std::env::var;
use std::sync::Arc;
use std::time::Duration;

/// The assumed lifetime of a token. The command does not print the expiry, but never returns a token that
/// expires sooner.
const TOKEN_LIFETIME: Duration = Duration::from_mins(5);
const CREDENTIAL_KEYS: [AzureConfigKey; 5] = [
    AzureConfigKey::AccessKey,
    AzureConfigKey::SasKey,
    AzureConfigKey::Token,
    AzureConfigKey::ClientSecret,
    AzureConfigKey::FederatedTokenFile,
];

/// Returns an Azure client builder for `container` with everything configured except the HTTP client.
pub(super) fn builder(container: &str) -> MicrosoftAzureBuilder {
    let mut builder = MicrosoftAzureBuilder::from_env().with_container_name(container);
    let connection = var("AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default();
    let variables = [
        (AzureConfigKey::AccountName, "AZURE_STORAGE_ACCOUNT"),
        (AzureConfigKey::AccessKey, "AZURE_STORAGE_KEY"),
        (AzureConfigKey::Endpoint, "AZURE_STORAGE_SERVICE_ENDPOINT"),
    ];
    let variables = variables.into_iter().filter_map(|(key, name)| Some((key, var(name).ok()?)));
    for (key, value) in variables.chain(parse_connection_string(&connection)) {
        if builder.get_config_value(&key).is_none() && !value.is_empty() {
            builder = builder.with_config(key, value);
        }
    }

    let is_set = |key: &AzureConfigKey| builder.get_config_value(key).is_some();
    let has_identity = var("IDENTITY_ENDPOINT").is_ok() || var("AZURE_MSI_ENDPOINT").is_ok();
    if CREDENTIAL_KEYS.iter().any(is_set) || has_identity || machine::runs_in_cloud(Scheme::Az) {
        return builder;
    }

    let az_cli = ["az", "account", "get-access-token", "--resource", "https://storage.azure.com/"];
    let az_cli = [&az_cli[..], &["--query", "accessToken", "--output", "tsv"]].concat();
    builder.with_credentials(Arc::new(CommandProvider::new(&az_cli, parse_token)))
}

/// Parses a connection string such as `AccountName=…;AccountKey=…;EndpointSuffix=core.windows.net`.
fn parse_connection_string(text: &str) -> Vec<(AzureConfigKey, String)> {
    let value = |name: &str| {
        text.split(';')
            .find_map(|part| part.trim().split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case(name)))
            .map(|(_, value)| value.to_owned())
    };
    let account = value("AccountName");
    let endpoint = value("BlobEndpoint").or_else(|| {
        let account = account.as_ref()?;
        let suffix = value("EndpointSuffix")?;
        Some(format!("https://{account}.blob.{suffix}"))
    });

    let settings = [
        (AzureConfigKey::AccountName, account),
        (AzureConfigKey::AccessKey, value("AccountKey")),
        (AzureConfigKey::SasKey, value("SharedAccessSignature")),
        (AzureConfigKey::Endpoint, endpoint),
    ];
    settings.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn parse_token(text: &str) -> Option<(AzureCredential, Duration)> {
    let token = text.trim();
    (!token.is_empty()).then(|| (AzureCredential::BearerToken(token.to_owned()), TOKEN_LIFETIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_connection_string() {
        let text = "DefaultEndpointsProtocol=https;AccountName=ann;AccountKey=a2V5PT0=;EndpointSuffix=core.windows.net";
        let values: Vec<String> = parse_connection_string(text).into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["ann", "a2V5PT0=", "https://ann.blob.core.windows.net"]);
        let values =
            parse_connection_string("BlobEndpoint=http://127.0.0.1:9/ann;SharedAccessSignature=sv=1&sig=x");
        assert_eq!(values.len(), 2);
        assert!(parse_connection_string("").is_empty());
    }
}
