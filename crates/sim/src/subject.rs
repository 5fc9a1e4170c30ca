//! Parses the subject's common name and organizations from a DER-encoded client certificate.
//!
//! Sources: RFC 5280, section 4.1 (order of the certificate's fields) and X.690 (tags and lengths).

/// The encoded object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// The encoded object identifier 2.5.4.10.
const ORGANIZATION: &[u8] = &[0x55, 0x04, 0x0a];

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
/// The `[0]` tag of the version field, which version 1 certificates omit.
const EXPLICIT_0: u8 = 0xa0;

/// The subject of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectName {
    pub common_name: String,
    pub organizations: Vec<String>,
}

/// Returns a certificate's subject, or `None` if `der` is malformed.
pub fn parse(der: &[u8]) -> Option<SubjectName> {
    let (certificate, _) = expect_element(der, SEQUENCE)?;
    let (mut fields, _) = expect_element(certificate, SEQUENCE)?;
    if fields.first() == Some(&EXPLICIT_0) {
        fields = skip_element(fields)?;
    }

    // Skip the serial number, signature algorithm, issuer and validity.
    for _ in 0..4 {
        fields = skip_element(fields)?;
    }

    let (mut subject, _) = expect_element(fields, SEQUENCE)?;
    let mut name = SubjectName::default();
    while !subject.is_empty() {
        let (mut parts, rest) = expect_element(subject, SET)?;
        subject = rest;
        while !parts.is_empty() {
            let (attribute, rest) = expect_element(parts, SEQUENCE)?;
            parts = rest;
            let (kind, value) = expect_element(attribute, OBJECT_ID)?;
            let (_, text, _) = read_element(value)?;
            let text = String::from_utf8_lossy(text).into_owned();
            match kind {
                COMMON_NAME => name.common_name = text,
                ORGANIZATION => name.organizations.push(text),
                _ => {}
            }
        }
    }
    Some(name)
}

/// Returns the content of the first element and the remaining bytes, or `None` if its tag is not `tag`.
fn expect_element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (found, content, rest) = read_element(bytes)?;
    (found == tag).then_some((content, rest))
}

fn skip_element(bytes: &[u8]) -> Option<&[u8]> {
    read_element(bytes).map(|(_, _, rest)| rest)
}

/// Returns the tag and content of the first element, and the remaining bytes.
fn read_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, bytes) = bytes.split_first()?;
    let (&first, mut bytes) = bytes.split_first()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        let count = usize::from(first & 0x7f);
        if count == 0 || count > 4 || bytes.len() < count {
            return None;
        }
        length = bytes[..count].iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte));
        bytes = &bytes[count..];
    }
    (bytes.len() >= length).then(|| (tag, &bytes[..length], &bytes[length..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::{Authority, Subject, parse_certificates};

    #[test]
    fn parses_subject_and_rejects_malformed_der() {
        let authority = Authority::generate("kubernetes").unwrap();
        let subject = Subject {
            common_name: "jané",
            organization: Some("system:masters"),
            names: &[],
            server: false,
            client: true,
        };

        let der = parse_certificates(&authority.issue(&subject).unwrap().cert).unwrap().remove(0);
        let name = parse(&der).unwrap();
        assert_eq!(name.common_name, "jané");
        assert_eq!(name.organizations, ["system:masters"]);

        for end in 0..der.len() {
            let _ = parse(&der[..end]);
        }
        assert_eq!(parse(b"\x30\x84\xff\xff\xff\xff"), None);
    }
}
