//! Certificate authorities and TLS configuration for the simulated API servers and etcd members, using ECDSA
//! P-256 and ring.

use std::sync::Arc;

use rcgen::KeyUsagePurpose::{DigitalSignature, KeyCertSign, KeyEncipherment};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};

use crate::Error;

/// The validity of a leaf certificate in years, matching kubeadm.
const LEAF_YEARS: i16 = 1;
/// The validity of a CA certificate in years, matching kubeadm.
const AUTHORITY_YEARS: i16 = 10;

/// A certificate and its private key, both in PEM format.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pair {
    pub cert: String,
    /// The private key (PKCS#8).
    pub key: String,
}

impl std::fmt::Debug for Pair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pair").finish_non_exhaustive()
    }
}

/// The identity and permitted uses of a certificate to issue.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The common name, which the API server treats as the user.
    pub common_name: &'a str,
    /// The organization, which the API server treats as the group. `rcgen` writes at most one.
    pub organization: Option<&'a str>,
    /// The host names and IP addresses, which are empty for a client certificate.
    pub names: &'a [String],
    /// Whether the certificate is valid for server authentication.
    pub server: bool,
    /// Whether the certificate is valid for client authentication.
    pub client: bool,
}

impl<'a> Subject<'a> {
    /// Returns the subject of a certificate that is valid only for client authentication.
    pub fn client(common_name: &'a str, organization: Option<&'a str>) -> Self {
        Subject { common_name, organization, names: &[], server: false, client: true }
    }
}

/// Names the curve, because rcgen's default, P-384, makes each simulated handshake many times slower.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A self-signed certificate authority.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Authority {
    pub name: String,
    pub pair: Pair,
}

impl Authority {
    /// Generates a key and a self-signed CA certificate with the common name `name`.
    pub fn generate(name: &str) -> Result<Self, Error> {
        let key = generate_key()?;
        let cert = Self::params(name)?.self_signed(&key)?;
        Ok(Self { name: name.to_owned(), pair: Pair { cert: cert.pem(), key: key.serialize_pem() } })
    }

    /// Generates a key and a certificate for `subject`, signed by this authority.
    pub fn issue(&self, subject: &Subject<'_>) -> Result<Pair, Error> {
        let issuer = Issuer::new(Self::params(&self.name)?, KeyPair::from_pem(&self.pair.key)?);
        let mut params = CertificateParams::new(subject.names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, subject.common_name);

        if let Some(organization) = subject.organization {
            params.distinguished_name.push(DnType::OrganizationName, organization);
        }
        params.key_usages = vec![DigitalSignature, KeyEncipherment];

        if subject.server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        if subject.client {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, LEAF_YEARS);

        let key = generate_key()?;
        let cert = params.signed_by(&key, &issuer)?;
        Ok(Pair { cert: cert.pem(), key: key.serialize_pem() })
    }

    fn params(name: &str) -> Result<CertificateParams, Error> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![DigitalSignature, KeyEncipherment, KeyCertSign];
        set_validity(&mut params, AUTHORITY_YEARS);
        Ok(params)
    }
}

fn set_validity(params: &mut CertificateParams, years: i16) {
    let today = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).date();
    let from = today.yesterday().unwrap_or(today);
    let day = |year: i16| {
        // Clamp to day 28, which exists in every month of every year.
        let day = from.day().clamp(1, 28);
        rcgen::date_time_ymd(year.into(), from.month().unsigned_abs(), day.unsigned_abs())
    };
    params.not_before = day(from.year());
    params.not_after = day(from.year().saturating_add(years));
}

/// Whether a client must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// The handshake fails without a certificate, as with etcd.
    Required,
    /// A client without a certificate is anonymous, as with an API server.
    Optional,
}

/// Builds a TLS server configuration that presents `identity` and verifies clients against the PEM
/// certificate `client_ca`.
pub fn server_config(
    identity: &Pair,
    client_ca: &str,
    client_auth: ClientAuth,
    alpn: &[&[u8]],
) -> Result<Arc<ServerConfig>, Error> {
    let provider = Arc::new(crypto_provider());
    let mut roots = RootCertStore::empty();
    for cert in parse_certificates(client_ca)? {
        roots.add(cert)?;
    }

    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let verifier = match client_auth {
        ClientAuth::Required => verifier,
        ClientAuth::Optional => verifier.allow_unauthenticated(),
    };
    let verifier = verifier.build().map_err(Error::certificate)?;
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).map_err(Error::certificate)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(parse_certificates(&identity.cert)?, key)?;
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    Ok(Arc::new(config))
}

/// Parses all certificates in a PEM string.
pub fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(Error::certificate)
}

#[expect(deprecated, reason = "it is the provider that the product uses")]
fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deserialized_authority_issues_valid_certificates() {
        let original = Authority::generate("etcd-ca").unwrap();
        let text = serde_json::to_string(&original).unwrap();
        let restored: Authority = serde_json::from_str(&text).unwrap();
        let names = ["cp-1".to_owned(), "127.10.0.11".to_owned()];
        let subject = Subject {
            common_name: "cp-1",
            organization: Some("system:nodes"),
            names: &names,
            server: true,
            client: true,
        };

        let leaf = restored.issue(&subject).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(parse_certificates(&original.pair.cert).unwrap().remove(0)).unwrap();

        let provider = Arc::new(crypto_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let der = parse_certificates(&leaf.cert).unwrap().remove(0);
        verifier.verify_client_cert(&der, &[], rustls::pki_types::UnixTime::now()).unwrap();
    }
}
