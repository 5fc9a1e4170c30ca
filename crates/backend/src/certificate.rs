//! Reads the few fields of an X.509 certificate that explain why it will not work (RFC 5280, section 4.1).
//!
//! Nothing here verifies a signature, so the results must never decide whom to trust.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pitstop_domain::Stamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};
use x509_cert::time::Time;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub begins: Stamp,
    pub expires: Stamp,
    /// The raw profile accepts the unusual serial numbers of some authorities, as Kubernetes does.
    inner: CertificateInner<Raw>,
}

impl Certificate {
    /// Returns the certificates in a PEM file that can be parsed.
    pub(crate) fn parse_all(pem: &[u8]) -> Vec<Self> {
        CertificateDer::pem_slice_iter(pem)
            .map_while(Result::ok)
            .filter_map(|der| Self::parse(&der))
            .collect()
    }

    /// Like [`Self::parse_all`], for a field of a kubeconfig.
    pub(crate) fn parse_base64(data: &str) -> Vec<Self> {
        let data: String = data.split_whitespace().collect();
        Self::parse_all(&STANDARD.decode(data).unwrap_or_default())
    }

    fn parse(der: &[u8]) -> Option<Self> {
        let inner = CertificateInner::<Raw>::from_der(der).ok()?;
        let validity = inner.tbs_certificate().validity();
        // The date that stands for "never" is just past the last timestamp that can be shown.
        let last = jiff::Timestamp::MAX.as_millisecond();
        let stamp =
            |time: Time| Stamp(time.to_unix_duration().as_millis().try_into().unwrap_or(last).min(last));
        Some(Self { begins: stamp(validity.not_before), expires: stamp(validity.not_after), inner })
    }

    /// Returns whether `leaf` names this certificate as its issuer. Every kubeadm CA has the same subject.
    pub(crate) fn has_issued(&self, leaf: &Self) -> bool {
        let (own, leaf) = (self.inner.tbs_certificate(), leaf.inner.tbs_certificate());
        let own_key = own.get_extension::<SubjectKeyIdentifier>().ok().flatten().map(|(_, id)| id.0);
        let authority = leaf.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
        let named_key = authority.and_then(|(_, id)| id.key_identifier);
        own.subject() == leaf.issuer() && (named_key.is_none() || named_key == own_key)
    }

    pub(crate) fn has_public_key(&self, pem: &str) -> bool {
        SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).is_ok_and(|der| self.is_for(&der))
    }

    pub(crate) fn is_for(&self, public_key: &SubjectPublicKeyInfoDer<'_>) -> bool {
        let own = self.inner.tbs_certificate().subject_public_key_info().to_der();
        own.is_ok_and(|own| own == public_key.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};

    fn parse(certificate: &rcgen::Certificate) -> Certificate {
        Certificate::parse(certificate.der()).expect("a certificate")
    }

    #[test]
    fn reads_both_time_formats_and_rejects_damaged_input() {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(2049, 12, 31);
        params.not_after = date_time_ymd(2126, 1, 1);
        params.serial_number = Some(vec![0xff; 24].into());
        let read = parse(&params.self_signed(&KeyPair::generate().unwrap()).unwrap());
        assert_eq!(Some(read.begins), Stamp::parse("2049-12-31T00:00:00Z"));
        assert_eq!(Some(read.expires), Stamp::parse("2126-01-01T00:00:00Z"));
        assert_eq!(Certificate::parse(&[0x30, 0x82, 0xff, 0xff]), None);
    }

    #[test]
    fn authorities_with_one_name_differ_by_their_keys() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let keys = [(); 2].map(|()| KeyPair::generate().unwrap());
        let authorities = keys.each_ref().map(|key| parse(&params.self_signed(key).unwrap()));

        let mut leaf = CertificateParams::default();
        leaf.use_authority_key_identifier_extension = true;
        let leaf = parse(&leaf.signed_by(&keys[1], &Issuer::from_params(&params, &keys[0])).unwrap());
        assert_eq!(authorities.map(|authority| authority.has_issued(&leaf)), [true, false]);
        assert_eq!(keys.map(|key| leaf.has_public_key(&key.public_key_pem())), [false, true]);
    }
}
