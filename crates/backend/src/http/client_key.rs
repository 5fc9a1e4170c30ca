//! Loads the private key of a client certificate.
//!
//! To compare a key with its certificate, rustls parses the certificate, and it accepts only X.509 version 3.
//! Judging a client's certificate is up to the server, so the keys loaded here opt out of that comparison, and
//! [`check_pair`] makes it instead.

use crate::certificate::Certificate;
use rustls::crypto::KeyProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use std::sync::Arc;

/// Why a key cannot be used with its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyFault {
    Unreadable,
    Unsupported,
    Mismatch,
}

impl KeyFault {
    /// Returns the rest of a sentence that starts with the key.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Unreadable => "contains no unencrypted PEM private key",
            Self::Unsupported => {
                "has an unsupported type; use RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519"
            }
            Self::Mismatch => "does not belong to the certificate",
        }
    }
}

/// Checks that the PEM `key` can sign, and that the first certificate in `chain` is for it.
pub(crate) fn check_pair(chain: &[u8], key: &[u8]) -> Result<(), KeyFault> {
    let der = PrivateKeyDer::from_pem_slice(key).map_err(|_| KeyFault::Unreadable)?;
    let key = load(der).map_err(|_| KeyFault::Unsupported)?;
    if let Some(certificate) = Certificate::parse_all(chain).first()
        && let Some(public_key) = key.public_key()
        && !certificate.is_for(&public_key)
    {
        return Err(KeyFault::Mismatch);
    }
    Ok(())
}

fn load(der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
    super::tls::ring_provider().key_provider.load_private_key(der)
}

/// Loads keys that rustls does not compare with their certificate.
#[derive(Debug)]
pub(super) struct UncomparedKeys;

impl KeyProvider for UncomparedKeys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        Ok(Arc::new(UncomparedKey(load(der)?)))
    }
}

/// A key that does not reveal its public part.
#[derive(Debug)]
struct UncomparedKey(Arc<dyn SigningKey>);

impl SigningKey for UncomparedKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        self.0.choose_scheme(offered)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use rustls::pki_types::CertificateDer;

    fn pem(label: &str, der: &[u8]) -> Vec<u8> {
        let text = base64::engine::general_purpose::STANDARD.encode(der);
        format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n").into_bytes()
    }

    fn version_1_certificate(key: &rcgen::KeyPair) -> Vec<u8> {
        const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
        let mut der = rcgen::CertificateParams::default().self_signed(key).unwrap().der().to_vec();
        let field = der.windows(VERSION_3.len()).position(|bytes| bytes == VERSION_3).unwrap();
        der[field + 4] = 0;
        der
    }

    #[test]
    fn version_1_certificate_is_accepted_only_with_its_own_key() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = version_1_certificate(&key);
        let chain = pem("CERTIFICATE", &certificate);
        let other = rcgen::KeyPair::generate().unwrap();
        assert_eq!(check_pair(&chain, key.serialize_pem().as_bytes()), Ok(()));
        assert_eq!(check_pair(&chain, other.serialize_pem().as_bytes()), Err(KeyFault::Mismatch));

        let builder = crate::http::tls::config_builder()
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty());
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        builder.with_client_auth_cert(vec![CertificateDer::from(certificate)], key).unwrap();
    }

    #[test]
    fn unusable_key_is_told_from_a_missing_one() {
        assert_eq!(check_pair(b"", b"hello"), Err(KeyFault::Unreadable));
        assert_eq!(check_pair(b"", &pem("EC PRIVATE KEY", &[0x30, 0])), Err(KeyFault::Unsupported));
    }
}
