//! Tests for host key verification against known hosts files.

use super::*;

fn blob(algorithm: &str, fill: u8) -> Vec<u8> {
    let mut blob = u32::try_from(algorithm.len()).expect("short").to_be_bytes().to_vec();
    blob.extend_from_slice(algorithm.as_bytes());
    blob.extend_from_slice(&[0, 0, 0, 32]);
    blob.extend_from_slice(&[fill; 32]);
    blob
}

const ED25519: &str = "ssh-ed25519";
const RSA: &str = "ssh-rsa";

fn key(algorithm: &str, fill: u8) -> String {
    format!("{algorithm} {}", BASE64.encode(blob(algorithm, fill)))
}

fn check(text: &str, host: &str, port: u16, algorithm: &str, fill: u8) -> KeyVerdict {
    let known_hosts = KnownHosts { files: vec![(PathBuf::from("f"), text.to_owned())] };
    known_hosts
        .check(&HostNames::from_address(host, port), HostKey { algorithm, blob: &blob(algorithm, fill) })
}

fn location(line: usize) -> EntryLocation {
    EntryLocation { file: PathBuf::from("f"), line }
}

fn hashed(name: &str) -> String {
    let salt = [9_u8; 20];
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &salt);
    let tag = ring::hmac::sign(&key, name.as_bytes());
    format!("|1|{}|{}", BASE64.encode(salt), BASE64.encode(tag.as_ref()))
}

#[test]
fn matches_plain_entries() {
    let text = format!("# comment\n\ncp-1,10.0.0.1 {}\n", key(ED25519, 1));
    assert_eq!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "10.0.0.1", 22, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "CP-1", 22, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "cp-2", 22, ED25519, 1), KeyVerdict::Unknown);
    assert_eq!(check(&text, "cp-1", 22, ED25519, 2), KeyVerdict::Changed(location(3)));
    assert_eq!(check(&text, "cp-1", 22, RSA, 1), KeyVerdict::OtherAlgorithm(location(3), ED25519.into()));
}

#[test]
fn ignores_whitespace_and_case() {
    let text = format!("  CP-1 \t {}  a comment\n", key(ED25519, 1).replace(' ', " \t "));
    assert_eq!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Known);
}

#[test]
fn matches_non_default_ports() {
    let text = format!("[10.0.0.1]:2222 {}\n10.0.0.2 {}\n", key(ED25519, 1), key(ED25519, 2));
    assert_eq!(check(&text, "10.0.0.1", 2222, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "10.0.0.1", 22, ED25519, 1), KeyVerdict::Unknown);
    assert_eq!(check(&text, "10.0.0.1", 2222, ED25519, 9), KeyVerdict::Changed(location(1)));
    // Falls back to an entry without a port.
    assert_eq!(check(&text, "10.0.0.2", 2222, ED25519, 2), KeyVerdict::Known);
    assert_eq!(check(&text, "10.0.0.2", 2222, ED25519, 9), KeyVerdict::Unknown);
}

#[test]
fn alias_is_matched_without_port() {
    let text = format!("Node-Alias {}\n[other]:2222 {}\n", key(ED25519, 1), key(ED25519, 1));
    let known_hosts = KnownHosts { files: vec![(PathBuf::from("f"), text)] };
    let check = |alias, fill| {
        known_hosts
            .check(&HostNames::from_alias(alias), HostKey { algorithm: ED25519, blob: &blob(ED25519, fill) })
    };
    assert_eq!(check("node-alias", 1), KeyVerdict::Known);
    assert_eq!(check("node-alias", 2), KeyVerdict::Changed(location(1)));
    assert_eq!(check("other", 1), KeyVerdict::Unknown);
}

#[test]
fn matches_patterns_and_negation() {
    let text = format!("10.0.0.*,!10.0.0.9 {}\n[*.lab]:22?? {}\n", key(ED25519, 1), key(ED25519, 2));
    assert_eq!(check(&text, "10.0.0.1", 22, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "10.0.0.9", 22, ED25519, 1), KeyVerdict::Unknown);
    assert_eq!(check(&text, "a.lab", 2222, ED25519, 2), KeyVerdict::Known);
    assert_eq!(check(&text, "a.lab", 3222, ED25519, 2), KeyVerdict::Unknown);
}

#[test]
fn matches_hashed_names() {
    let text =
        format!("{} {}\n{} {}\n", hashed("cp-1"), key(ED25519, 1), hashed("[cp-2]:2222"), key(ED25519, 2));
    assert_eq!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Known);
    assert_eq!(check(&text, "cp-2", 2222, ED25519, 2), KeyVerdict::Known);
    assert_eq!(check(&text, "cp-2", 22, ED25519, 2), KeyVerdict::Unknown);
    assert_eq!(check("|1|zz|zz ssh-ed25519 x", "cp-1", 22, ED25519, 2), KeyVerdict::Unknown);
}

#[test]
fn rejects_revoked_key_regardless_of_order() {
    let text = format!("cp-1 {}\n@revoked * {}\n", key(ED25519, 1), key(ED25519, 1));
    assert_eq!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Revoked(location(2)));
    let text = format!("cp-1 {}\n@revoked * {}\n", key(ED25519, 1), key(ED25519, 7));
    assert_eq!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Known);
    // Revocation also applies through the name without a port.
    let text = format!("@revoked cp-1 {}\ncp-1 {}\n", key(ED25519, 1), key(ED25519, 1));
    assert_eq!(check(&text, "cp-1", 2222, ED25519, 1), KeyVerdict::Revoked(location(1)));
}

#[test]
fn authority_entry_does_not_match_plain_key() {
    let text = format!("@cert-authority *.lab {}\n", key(ED25519, 1));
    assert_eq!(check(&text, "a.lab", 22, ED25519, 1), KeyVerdict::AuthorityOnly(location(1)));
}

#[test]
fn rejects_host_with_malformed_entry() {
    let good = key(ED25519, 1);
    for broken in ["cp-1", "cp-1 ssh-ed25519", "cp-1 ssh-ed25519 %%%", "@maybe cp-1 x y", "cp-1 ssh-rsa AAAA"]
    {
        let text = format!("{broken}\ncp-1 {good}\n");
        assert!(
            matches!(check(&text, "cp-1", 22, ED25519, 1), KeyVerdict::Unreadable(entry, _) if entry.line == 1),
            "{broken}"
        );
        let elsewhere = text.replace("cp-1", "cp-9");
        assert_eq!(check(&elsewhere, "cp-1", 22, ED25519, 1), KeyVerdict::Unknown, "{broken}");
    }
}

#[test]
fn lists_algorithms_of_first_matching_name() {
    let text = format!("[h]:2222 {}\nh {}\n@revoked h {}\n", key(RSA, 1), key(ED25519, 1), key("ssh-dss", 1));
    let known_hosts = KnownHosts { files: vec![(PathBuf::from("f"), text)] };
    let algorithms = |host, port| known_hosts.algorithms([&HostNames::from_address(host, port)]);
    assert_eq!(algorithms("h", 2222), [RSA]);
    assert_eq!(algorithms("h", 22), [ED25519]);
    assert_eq!(algorithms("h", 2223), [ED25519]);
    assert_eq!(algorithms("g", 22), Vec::<String>::new());
}

fn check_certificate(text: &str, principals: &[&str], signed_by: u8, problem: Option<&str>) -> KeyVerdict {
    let known_hosts = KnownHosts { files: vec![(PathBuf::from("f"), text.to_owned())] };
    let principals: Vec<String> = principals.iter().map(|name| (*name).to_owned()).collect();
    let key = blob(ED25519, 7);
    let authority = blob(ED25519, signed_by);
    let key = HostKey { algorithm: ED25519, blob: &key };
    let certificate = HostCertificate { key, authority: &authority, principals: &principals, problem };
    known_hosts.check_certificate(&HostNames::from_address("a.lab", 22), &certificate)
}

#[test]
fn accepts_certificate_with_known_authority_and_principal() {
    let text = format!("@cert-authority *.lab {}\n", key(ED25519, 1));
    assert_eq!(check_certificate(&text, &["a.lab"], 1, None), KeyVerdict::Known);
    assert_eq!(check_certificate(&text, &["b.lab", "*.lab"], 1, None), KeyVerdict::Known);
    for (principals, signed_by, problem) in
        [(&["b.lab"][..], 1, None), (&[][..], 1, None), (&["a.lab"][..], 1, Some("expired"))]
    {
        let verdict = check_certificate(&text, principals, signed_by, problem);
        assert!(matches!(&verdict, KeyVerdict::BadCertificate(entry, _) if entry.line == 1), "{verdict:?}");
    }
    // A certificate from another authority is checked as a plain key.
    assert_eq!(check_certificate(&text, &["a.lab"], 2, None), KeyVerdict::AuthorityOnly(location(1)));
    let both = format!("{text}a.lab {}\n", key(ED25519, 7));
    assert_eq!(check_certificate(&both, &["a.lab"], 2, None), KeyVerdict::Known);
}

#[test]
fn rejects_certificate_with_revoked_key_or_authority() {
    for revoked in [1, 7] {
        let text =
            format!("@cert-authority *.lab {}\n@revoked * {}\n", key(ED25519, 1), key(ED25519, revoked));
        assert_eq!(
            check_certificate(&text, &["a.lab"], 1, None),
            KeyVerdict::Revoked(location(2)),
            "{revoked}"
        );
    }
}
