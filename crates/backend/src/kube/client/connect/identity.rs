//! Loads a kubeconfig's certificates and keys, inline or from files. Errors name the field and the file.

use crate::http::client_key::check_pair;
use crate::input_file;
use ::kube::config::{AuthInfo, Cluster};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use secrecy::ExposeSecret;

/// Reads a field from its inline base64 data, which may span lines, or else from its file. Returns `None` if
/// neither is set.
fn read_field(field: &str, data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, String> {
    if let Some(data) = data.filter(|data| !data.trim().is_empty()) {
        let data: String = data.split_whitespace().collect();
        return STANDARD.decode(data).map(Some).map_err(|_| format!("{field}-data is not valid base64"));
    }
    let Some(file) = file.filter(|file| !file.is_empty()) else { return Ok(None) };
    input_file::read(std::path::Path::new(file), input_file::CREDENTIALS)
        .map(Some)
        .map_err(|error| format!("could not read {field} {file}: {error}"))
}

/// Loads the cluster's CA certificates as DER, or `None` if none are configured.
pub(super) fn load_ca_certificates(cluster: &Cluster) -> Result<Option<Vec<Vec<u8>>>, String> {
    let field = "certificate-authority";
    let data = cluster.certificate_authority_data.as_deref();
    let file = cluster.certificate_authority.as_deref();
    let Some(pem) = read_field(field, data, file)? else { return Ok(None) };
    if cluster.insecure_skip_tls_verify == Some(true) {
        return Err(format!("{field} and insecure-skip-tls-verify are mutually exclusive; remove one"));
    }

    let mut certificates = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        certificates.push(certificate.map_err(|_| format!("{field} is not valid PEM"))?.to_vec());
    }
    if certificates.is_empty() {
        return Err(format!("{field} contains no certificates"));
    }
    Ok(Some(certificates))
}

/// Validates the user's client certificate and key, and replaces file references with inline data.
pub(super) fn inline_client_certificate(user: &mut AuthInfo) -> Result<(), String> {
    let data = user.client_certificate_data.as_deref();
    let file = user.client_certificate.as_deref();
    let certificate = read_field("client-certificate", data, file)?;
    let secret = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let key = read_field("client-key", secret, user.client_key.as_deref())?;
    if let (Some(_), None) = (&certificate, &key) {
        return Err("client-certificate requires client-key".to_owned());
    }

    // A key is useless without a certificate.
    let key = key.filter(|_| certificate.is_some());
    user.client_certificate = None;
    user.client_key = None;
    user.client_certificate_data = certificate.map(|pem| STANDARD.encode(pem));
    user.client_key_data = key.map(|pem| STANDARD.encode(pem).into());
    Ok(())
}

/// Checks the inline client certificate and key, which a credential plugin may have supplied.
pub(super) fn check_client_key(user: &AuthInfo) -> Result<(), String> {
    let secret = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let certificate = read_field("client-certificate", user.client_certificate_data.as_deref(), None)?;
    let (Some(certificate), Some(key)) = (certificate, read_field("client-key", secret, None)?) else {
        return Ok(());
    };
    check_pair(&certificate, &key).map_err(|fault| format!("client-key {}", fault.describe()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_user(json: serde_json::Value) -> AuthInfo {
        serde_json::from_value(json).expect("a user")
    }

    #[test]
    fn errors_name_field_and_file() {
        for (json, expected) in [
            (
                serde_json::json!({ "client-certificate": "/nowhere/client.crt", "client-key": "/nowhere/client.key" }),
                "could not read client-certificate /nowhere/client.crt: No such file",
            ),
            (serde_json::json!({ "client-certificate-data": "aGk=" }), "requires client-key"),
            (
                serde_json::json!({ "client-certificate-data": "aGk=", "client-key-data": "s3cret!" }),
                "client-key-data is not valid base64",
            ),
        ] {
            let error = inline_client_certificate(&mut parse_user(json)).expect_err(expected);
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn accepts_multiline_base64() {
        let json =
            serde_json::json!({ "client-certificate-data": "aG\nk=\n", "client-key-data": " aG\r\nk= " });
        let mut user = parse_user(json);
        inline_client_certificate(&mut user).expect("an identity");
        assert_eq!(user.client_certificate_data.as_deref(), Some("aGk="));
        assert_eq!(user.client_key_data.as_ref().map(ExposeSecret::expose_secret), Some("aGk="));
    }
}
