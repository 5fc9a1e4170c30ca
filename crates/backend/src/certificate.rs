//! Reads the few fields of an X.509 certificate that explain why it will not work (RFC 5280, section 4.1).
//!
//! Nothing here verifies a signature, so the results must never decide whom to trust.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pitstop_domain::Stamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};

/// The encoded object identifier of the extension that names the issuer's key.
const AUTHORITY_KEY_ID: [u8; 5] = [0x06, 0x03, 0x55, 0x1d, 0x23];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub begins: Stamp,
    pub expires: Stamp,
    issuer: Vec<u8>,
    subject: Vec<u8>,
    public_key: Vec<u8>,
    extensions: Vec<u8>,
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

    fn parse(mut der: &[u8]) -> Option<Self> {
        let mut fields = take_element(&mut take_element(&mut der)?)?;
        let has_version = fields.first() == Some(&0xa0);
        // The serial number and the signature algorithm follow the version.
        for _ in 0..2 + usize::from(has_version) {
            take_element(&mut fields)?;
        }

        let issuer = take_element(&mut fields)?.to_vec();
        let mut validity = take_element(&mut fields)?;
        Some(Self {
            begins: parse_time(take_element(&mut validity)?)?,
            expires: parse_time(take_element(&mut validity)?)?,
            issuer,
            subject: take_element(&mut fields)?.to_vec(),
            public_key: take_element(&mut fields)?.to_vec(),
            extensions: fields.to_vec(),
        })
    }

    /// Returns whether `leaf` names this certificate as its issuer. Every kubeadm CA has the same subject.
    pub(crate) fn has_issued(&self, leaf: &Self) -> bool {
        let has_key = |id: &[u8]| id.is_empty() || self.extensions.windows(id.len()).any(|bytes| bytes == id);
        self.subject == leaf.issuer && leaf.authority_key_id().is_none_or(has_key)
    }

    fn authority_key_id(&self) -> Option<&[u8]> {
        let start =
            self.extensions.windows(AUTHORITY_KEY_ID.len()).position(|bytes| bytes == AUTHORITY_KEY_ID)?;
        let mut rest = &self.extensions[start + AUTHORITY_KEY_ID.len()..];
        let mut fields = take_element(&mut take_element(&mut rest)?)?;
        if fields.first() == Some(&0x80) { take_element(&mut fields) } else { None }
    }

    pub(crate) fn has_public_key(&self, pem: &str) -> bool {
        SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).is_ok_and(|der| self.is_for(&der))
    }

    pub(crate) fn is_for(&self, public_key: &SubjectPublicKeyInfoDer<'_>) -> bool {
        public_key.ends_with(&self.public_key)
    }
}

fn parse_time(bytes: &[u8]) -> Option<Stamp> {
    let digits = std::str::from_utf8(bytes).ok()?.strip_suffix('Z')?;
    let full = match digits.len() {
        // In `UTCTime`, years from 50 on are in the 1900s.
        12 => format!("{}{digits}", if digits < "50" { "20" } else { "19" }),
        14 => digits.to_owned(),
        _ => return None,
    };
    let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", full).ok()?;
    // The date that stands for "never" is just past the last timestamp.
    let time = time.to_zoned(jiff::tz::TimeZone::UTC).map_or(jiff::Timestamp::MAX, |time| time.timestamp());
    Some(Stamp(time.as_millisecond()))
}

/// Removes the first DER element from `der`, and returns its contents.
fn take_element<'a>(der: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [_tag, first, rest @ ..] = *der else { return None };
    let (length, rest) = match first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };

    let (contents, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_time_formats_and_rejects_damaged_input() {
        assert_eq!(parse_time("4é231235959Z".as_bytes()), None);
        assert_eq!(parse_time(b"491231235959Z"), Stamp::parse("2049-12-31T23:59:59Z"));
        assert_eq!(parse_time(b"500101000000Z"), Some(Stamp(-631_152_000_000)));
        assert_eq!(parse_time(b"21260101000000Z"), Stamp::parse("2126-01-01T00:00:00Z"));
        assert_eq!(Certificate::parse(&[0x30, 0x82, 0xff, 0xff]), None);
    }
}
