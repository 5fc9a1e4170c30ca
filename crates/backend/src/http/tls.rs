//! TLS client configuration: one crypto provider, one set of protocol versions, one way to load certificate
//! authorities.

use crate::input_file;
use hyper_rustls::ConfigBuilderExt as _;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tower::BoxError;

/// The message that precedes the error of [`client_config`] when no CA file was given.
pub const NO_SYSTEM_ROOTS: &str = "could not load the system CA certificates";

pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::CryptoProvider { key_provider: &super::client_key::UncomparedKeys, ..ring_provider() }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc-rs needs a long C build")]
pub(super) fn ring_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Starts a configuration for a caller that needs its own verifier or a client certificate.
pub fn config_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    let provider = Arc::new(crypto_provider());
    ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()
}

/// Builds a configuration that trusts the authorities in the PEM file `ca`, or those of the system if there
/// is no file. Fails if that leaves no authority to trust.
pub fn client_config(ca: Option<&Path>) -> io::Result<ClientConfig> {
    let builder = config_builder().map_err(io::Error::other)?;
    let Some(path) = ca else { return Ok(builder.with_native_roots()?.with_no_client_auth()) };
    let fail = |why: &str| io::Error::other(format!("could not load CA file {}: {why}", path.display()));
    let roots = load_roots(path).map_err(|error| fail(&error.to_string()))?;
    if roots.is_empty() {
        return Err(fail("no PEM certificates found"));
    }
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Loads every certificate in a PEM file as a trusted authority. The result is empty if the file has none.
pub fn load_roots(path: &Path) -> Result<RootCertStore, BoxError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&input_file::read(path, input_file::CREDENTIALS)?) {
        roots.add(certificate?)?;
    }
    Ok(roots)
}
