//! Resolves S3 credentials as the AWS tools do: from the environment, then from profiles in the shared files.
//!
//! Profiles that use SSO or assume a role are delegated to the AWS CLI. Web identities, task roles and
//! instance roles are handled by the S3 client.

use super::command::CommandProvider;
use super::location::Scheme;
use super::{S3Options, machine};
use crate::input_file;
use object_store::aws::{AmazonS3Builder, AwsCredential, Checksum};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A profile from the shared credentials and config files.
#[derive(Default, PartialEq, Eq)]
struct Profile {
    key_id: Option<String>,
    secret: Option<String>,
    token: Option<String>,
    region: Option<String>,
    endpoint: Option<String>,
    process: Option<String>,
    has_role: bool,
    has_login: bool,
}

fn non_empty_env(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the value of the first of these variables that is not empty.
fn first_env(names: &[&str]) -> Option<String> {
    names.iter().copied().find_map(non_empty_env)
}

/// Returns an S3 client builder for `bucket` with everything configured except the HTTP client.
pub(super) fn builder(bucket: &str, options: &S3Options) -> Result<AmazonS3Builder, &'static str> {
    let profile_name = options.profile.clone().or_else(|| non_empty_env("AWS_PROFILE"));
    let profile_name = profile_name.as_deref().unwrap_or("default");
    let profile = load_profile(profile_name, options.credentials.as_deref());
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    // Buckets with Object Lock reject uploads without a checksum.
    builder = builder.with_checksum_algorithm(Checksum::SHA256);

    let region = options.region.clone().or_else(|| first_env(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    if let Some(region) = region.or_else(|| profile.region.clone()) {
        builder = builder.with_region(region);
    }

    let endpoint =
        options.endpoint.clone().or_else(|| first_env(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
    if let Some(endpoint) = endpoint.or_else(|| profile.endpoint.clone()) {
        let is_plain = endpoint.starts_with("http://");
        builder = builder.with_endpoint(endpoint).with_allow_http(is_plain);
    }

    // A profile or credentials file in the configuration takes precedence over keys in the environment.
    let has_keys =
        non_empty_env("AWS_ACCESS_KEY_ID").is_some() && non_empty_env("AWS_SECRET_ACCESS_KEY").is_some();
    if has_keys && options.profile.is_none() && options.credentials.is_none() {
        return Ok(builder);
    }
    with_profile(builder, profile_name, profile, options)
}

fn with_profile(
    builder: AmazonS3Builder,
    profile_name: &str,
    profile: Profile,
    options: &S3Options,
) -> Result<AmazonS3Builder, &'static str> {
    let provider = |argv: &[&str]| {
        let file = options.credentials.as_ref().map(|path| path.display().to_string());
        let provider = CommandProvider::new(argv, parse_process_credentials);
        Arc::new(provider.with_env("AWS_SHARED_CREDENTIALS_FILE", file))
    };

    let aws_cli =
        ["aws", "configure", "export-credentials", "--format", "process", "--profile", profile_name];
    match profile {
        Profile { has_role: true, .. } => Ok(builder.with_credentials(provider(&aws_cli))),
        Profile { key_id: Some(key_id), secret: Some(secret), token, .. } => {
            let builder = builder.with_access_key_id(key_id).with_secret_access_key(secret);
            Ok(match token {
                Some(token) => builder.with_token(token),
                None => builder,
            })
        }
        Profile { has_login: true, .. } => Ok(builder.with_credentials(provider(&aws_cli))),
        Profile { process: Some(process), .. } => {
            Ok(builder.with_credentials(provider(&["sh", "-c", &process])))
        }
        _ => with_role(builder),
    }
}

fn with_role(builder: AmazonS3Builder) -> Result<AmazonS3Builder, &'static str> {
    let has_web_identity =
        non_empty_env("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() && non_empty_env("AWS_ROLE_ARN").is_some();
    let has_task = non_empty_env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").is_some()
        || non_empty_env("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some();
    let is_anonymous = non_empty_env("AWS_SKIP_SIGNATURE").is_some();
    let metadata = first_env(&["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT"]);
    let is_metadata_enabled =
        !non_empty_env("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if has_web_identity || has_task || is_anonymous {
        return Ok(builder);
    }

    match metadata {
        Some(endpoint) if is_metadata_enabled => Ok(builder.with_metadata_endpoint(endpoint)),
        None if is_metadata_enabled && machine::runs_in_cloud(Scheme::S3) => Ok(builder),
        _ => Err("none found, and this machine has no AWS IAM role"),
    }
}

/// The JSON output of `credential_process` and `export-credentials`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<jiff::Timestamp>,
}

/// Parses credentials and their remaining lifetime, which defaults to one hour.
fn parse_process_credentials(text: &str) -> Option<(AwsCredential, Duration)> {
    let output: ProcessCredentials = serde_json::from_str(text).ok()?;
    let remaining = output.expiration.map(|expiration| expiration.duration_since(jiff::Timestamp::now()));
    let lifetime = remaining.map_or(Duration::from_hours(1), |time| time.try_into().unwrap_or_default());
    let credential = AwsCredential {
        key_id: output.access_key_id,
        secret_key: output.secret_access_key,
        token: output.session_token.filter(|token| !token.is_empty()),
    };
    Some((credential, lifetime))
}

/// Returns the CA bundle to trust instead of the system roots, if one is configured.
pub(super) fn ca_bundle(options: &S3Options) -> Option<PathBuf> {
    options.ca.clone().or_else(|| non_empty_env("AWS_CA_BUNDLE").map(PathBuf::from))
}

fn load_profile(profile: &str, credentials_path: Option<&Path>) -> Profile {
    let default_path = |variable: &str, default_path: &str| {
        non_empty_env(variable)
            .map(PathBuf::from)
            .or_else(|| Some(PathBuf::from(non_empty_env("HOME")?).join(default_path)))
    };

    let text = |path: Option<PathBuf>| {
        path.and_then(|path| input_file::read_text(&path, input_file::CREDENTIALS).ok()).unwrap_or_default()
    };
    let credentials_path = credentials_path.map(Path::to_owned);
    let credentials =
        text(credentials_path.or_else(|| default_path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")));
    let config = text(default_path("AWS_CONFIG_FILE", ".aws/config"));
    merge_profile(
        &parse_section(&credentials, &[profile]),
        &parse_section(&config, &[&format!("profile {profile}"), profile]),
    )
}

fn merge_profile(credentials: &BTreeMap<String, String>, config: &BTreeMap<String, String>) -> Profile {
    let get = |key: &str| credentials.get(key).or_else(|| config.get(key)).cloned();
    let has = |keys: &[&str]| keys.iter().any(|key| get(key).is_some());
    Profile {
        key_id: get("aws_access_key_id"),
        secret: get("aws_secret_access_key"),
        token: get("aws_session_token"),
        region: get("region"),
        endpoint: get("endpoint_url"),
        process: get("credential_process"),
        has_role: has(&["role_arn"]),
        has_login: has(&["sso_session", "sso_start_url", "login_session"]),
    }
}

/// Parses the settings of the INI sections in `names`; the first value of a key wins. Indented lines belong
/// to nested settings and are skipped.
fn parse_section(text: &str, names: &[&str]) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let mut in_section = false;
    for line in text.lines() {
        if let Some(name) = line.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            in_section = names.contains(&name.trim());
        } else if in_section
            && !line.starts_with([' ', '\t', '#', ';'])
            && let Some((key, value)) = line.split_once('=')
        {
            settings.entry(key.trim().to_ascii_lowercase()).or_insert_with(|| value.trim().to_owned());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_shared_profile_files() {
        let credentials = "[default]\naws_access_key_id = A\n# x\naws_secret_access_key=B\n[ops]\naws_access_key_id=C\naws_secret_access_key=D=E\naws_session_token = T\n";
        let config = "[default]\nregion = eu-west-1\n[profile ops]\nregion=eu-north-1\ns3 =\n  endpoint_url = nested\nendpoint_url = https://store\n\
                      [profile sso]\nsso_session = work\nsso_account_id = 1\n[profile role]\nrole_arn = arn:aws:iam::1:role/x\nsource_profile = ops\n\
                      [profile vault]\ncredential_process = /opt/vault --id 7\n[sso-session work]\nsso_region = eu-west-1\n";
        let profile = |name: &str| {
            merge_profile(
                &parse_section(credentials, &[name]),
                &parse_section(config, &[&format!("profile {name}"), name]),
            )
        };

        let ops = profile("ops");
        assert_eq!((ops.key_id.as_deref(), ops.secret.as_deref()), (Some("C"), Some("D=E")));
        assert_eq!((ops.token.as_deref(), ops.region.as_deref()), (Some("T"), Some("eu-north-1")));
        assert_eq!(ops.endpoint.as_deref(), Some("https://store"));
        assert_eq!(profile("default").region.as_deref(), Some("eu-west-1"));
        assert_eq!(
            ["sso", "role", "ops"].map(|name| (profile(name).has_login, profile(name).has_role)),
            [(true, false), (false, true), (false, false)]
        );
        assert_eq!(profile("vault").process.as_deref(), Some("/opt/vault --id 7"));
        assert!(profile("none") == Profile::default());
    }

    #[test]
    fn process_credentials_honor_expiration() {
        let text = r#"{"Version": 1, "AccessKeyId": "A", "SecretAccessKey": "B", "SessionToken": "", "Expiration": "2020-01-01T00:00:00+00:00"}"#;
        let (credential, lifetime) = parse_process_credentials(text).expect("credentials");
        assert_eq!((credential.key_id.as_str(), credential.token, lifetime), ("A", None, Duration::ZERO));
        let (_, lifetime) = parse_process_credentials(r#"{"AccessKeyId": "A", "SecretAccessKey": "B"}"#)
            .expect("without an end");
        assert!(lifetime > Duration::from_mins(30));
        assert!(parse_process_credentials("{}").is_none());
    }
}
