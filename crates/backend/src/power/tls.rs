//! TLS configuration for BMCs.
//!
//! BMC certificates are rarely signed by a CA that the system trusts, so the configuration must provide
//! either a CA or a certificate fingerprint.

use crate::http::tls::{config_builder, load_roots};
use crate::{Error, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::Arc;

/// Builds a client configuration that trusts the pinned `fingerprint` or, if there is none, `ca`. Fails if
/// neither is set.
pub(super) fn client_config(
    ca: Option<&Path>,
    fingerprint: Option<&str>,
    label: &str,
) -> Result<ClientConfig> {
    let fail = |reason: String| Error::local("configure TLS for", label, reason);
    let builder = config_builder().map_err(|error| fail(error.to_string()))?;
    if let Some(expected) = fingerprint {
        let expected = normalize_fingerprint(expected);
        if expected.len() != 64 || !expected.chars().all(|c| c.is_ascii_hexdigit()) {
            return Err(fail("the fingerprint is not a hex-encoded SHA-256 digest".to_owned()));
        }
        let algorithms = builder.crypto_provider().signature_verification_algorithms;
        let verifier = Arc::new(PinnedCertVerifier { expected, algorithms });
        return Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth());
    }

    let Some(path) = ca else {
        let command =
            "openssl s_client -connect HOST:443 </dev/null | openssl x509 -noout -fingerprint -sha256";
        let error =
            fail("cannot verify the certificate without ca or fingerprint in the configuration".to_owned());
        return Err(error.hint(format!("{command}  # for {label}, over a trusted network")));
    };

    let roots = load_roots(path).map_err(|error| fail(format!("{}: {error}", path.display())))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn normalize_fingerprint(fingerprint: &str) -> String {
    fingerprint.trim().trim_start_matches("sha256:").replace(':', "").to_ascii_lowercase()
}

/// Returns the hex-encoded SHA-256 digest of a certificate.
pub(super) fn fingerprint(certificate: &[u8]) -> String {
    crate::store::part::hex(&Sha256::digest(certificate))
}

/// A verifier that trusts exactly one certificate. The handshake still proves that the server holds its
/// private key.
#[derive(Debug)]
struct PinnedCertVerifier {
    expected: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if fingerprint(end_entity) == self.expected {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
