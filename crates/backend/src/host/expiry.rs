//! Checks the certificates on a host for expiry.
//!
//! A kubeadm node whose kubelet, API server or etcd certificate has expired does not come back from a reboot. k3s, RKE2
//! and k0s renew theirs at startup, so a reboot fixes them.
//!
//! Sources: kubeadm's "Certificate Management", docs.k3s.io "Advanced Options", docs.rke2.io "Certificate Management",
//! k0s `pkg/certificate/manager.go`, MicroK8s `refresh-certs`.

use super::{HostTarget, Hosts};
use crate::Result;
use Renewal::{AtStart, ByKubelet, Manual, Never};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{HostFinding, NodeRow, Stamp};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

/// Number of files read concurrently. sshd's `MaxSessions` defaults to 10.
const READ_CONCURRENCY: usize = 4;

/// How a certificate is renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Renewal {
    /// Manually, with this command. Expiry within a week blocks the reboot.
    Manual(&'static str),
    /// By the running kubelet. Only expiry during the reboot prevents the node from returning.
    ByKubelet,
    /// Automatically when the node starts.
    AtStart,
    /// Not at all. The kubelet starts and serves with the certificate even after it expires.
    Never,
}

impl Renewal {
    /// Returns how long before expiry a reboot is blocked, or `None` if it never is.
    fn margin(self) -> Option<Duration> {
        match self {
            Self::Manual(_) => Some(Duration::from_hours(7 * 24)),
            Self::ByKubelet => Some(Duration::from_hours(1)),
            Self::AtStart | Self::Never => None,
        }
    }
}

/// A certificate's path, description and renewal method.
type CertificateSpec = (&'static str, &'static str, Renewal);

const KUBEADM: Renewal = Manual("kubeadm certs renew all");
/// The certificates of kubeadm and of distributions with the same layout. Missing files are skipped.
const DEFAULT_CERTIFICATES: [CertificateSpec; 10] = [
    ("/var/lib/kubelet/pki/kubelet-client-current.pem", "the kubelet client certificate", ByKubelet),
    ("/var/lib/kubelet/pki/kubelet.crt", "the kubelet serving certificate", Never),
    ("/etc/kubernetes/pki/apiserver.crt", "the API server certificate", KUBEADM),
    (
        "/etc/kubernetes/pki/apiserver-kubelet-client.crt",
        "the API server's kubelet client certificate",
        KUBEADM,
    ),
    ("/etc/kubernetes/pki/apiserver-etcd-client.crt", "the API server's etcd client certificate", KUBEADM),
    ("/etc/kubernetes/pki/front-proxy-client.crt", "the front proxy client certificate", KUBEADM),
    ("/etc/kubernetes/pki/etcd/server.crt", "the etcd server certificate", KUBEADM),
    ("/etc/kubernetes/pki/etcd/peer.crt", "the etcd peer certificate", KUBEADM),
    ("/etc/kubernetes/pki/etcd/healthcheck-client.crt", "the etcd health check certificate", KUBEADM),
    (
        "/var/snap/microk8s/current/certs/server.crt",
        "the API server certificate",
        Manual("microk8s refresh-certs --cert server.crt"),
    ),
];
const RKE2: [CertificateSpec; 2] = [
    ("/var/lib/rancher/rke2/server/tls/serving-kube-apiserver.crt", "the API server certificate", AtStart),
    ("/var/lib/rancher/rke2/server/tls/etcd/server-client.crt", "the etcd client certificate", AtStart),
];
const K3S: [CertificateSpec; 2] = [
    ("/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.crt", "the API server certificate", AtStart),
    ("/var/lib/rancher/k3s/server/tls/etcd/server-client.crt", "the etcd client certificate", AtStart),
];
const K0S: [CertificateSpec; 1] = [("/var/lib/k0s/pki/server.crt", "the API server certificate", AtStart)];

/// Returns the certificates that matter for a node with this kubelet version, ignoring leftovers from other
/// distributions.
fn certificates_for(version: &str) -> &'static [CertificateSpec] {
    let by_distribution: [(&str, &[CertificateSpec]); 3] = [("+rke2", &RKE2), ("+k3s", &K3S), ("+k0s", &K0S)];
    let found = by_distribution.into_iter().find(|(marker, _)| version.contains(marker));
    found.map_or(&DEFAULT_CERTIFICATES, |(_, specs)| specs)
}

impl Hosts {
    /// Returns findings for certificates that have expired, expire soon or cannot be read.
    ///
    /// A file may also contain a private key, as the kubelet's does, so the contents are zeroized and never leave this
    /// function.
    pub(super) async fn check_certificate_expiry(
        &self,
        target: &HostTarget,
        node: &NodeRow,
        as_root: bool,
        now: Stamp,
    ) -> Result<Vec<HostFinding>> {
        let prefix = if as_root { self.as_root(target, &[]).await? } else { Vec::new() };
        let (mut findings, mut unreadable) = (Vec::new(), Vec::new());
        for batch in certificates_for(&node.version).chunks(READ_CONCURRENCY) {
            let argvs: Vec<Vec<&str>> =
                batch.iter().map(|(path, ..)| [&prefix[..], &["cat", path]].concat()).collect();
            let reads = argvs.iter().map(|argv| self.run_in_c_locale(target, argv));
            for (spec, output) in batch.iter().zip(futures::future::join_all(reads).await) {
                let output = output?;
                let text = zeroize::Zeroizing::new(output.stdout);
                match output.status {
                    Some(0) => findings.extend(evaluate_certificate(&text, spec, now)),
                    Some(_) if output.stderr.contains("No such file") => {}
                    _ => unreadable.push(spec.0),
                }
            }
        }
        if !unreadable.is_empty() {
            let text =
                format!("could not read these certificates to check their expiry: {}", unreadable.join(", "));
            findings.push(HostFinding { check: "certificates".to_owned(), blocks: false, text });
        }
        Ok(findings)
    }
}

fn evaluate_certificate(text: &str, spec: &CertificateSpec, now: Stamp) -> Option<HostFinding> {
    let (path, description, renewal) = spec;
    let finding = |blocks, text| Some(HostFinding { check: "certificates".to_owned(), blocks, text });
    // The first certificate is the leaf, and any others are its issuers.
    let Some(Ok(certificate)) = CertificateDer::pem_slice_iter(text.as_bytes()).next() else {
        return finding(false, format!("could not parse {description}: {}", sanitize(path)));
    };
    let Some(expiry) = parse_not_after(&certificate) else {
        return finding(false, format!("could not determine when {description} expires: {}", sanitize(path)));
    };
    let advice = match renewal {
        Manual(command) => format!("renew it first with {command}"),
        ByKubelet => "the node would not rejoin after a reboot".to_owned(),
        AtStart => "it is renewed when the node starts".to_owned(),
        Never => "the kubelet continues to use it".to_owned(),
    };
    if expiry.0 <= now.0 {
        let text =
            format!("{description} expired {} ago ({path}): {advice}", format_duration(now.since(expiry)));
        return finding(renewal.margin().is_some(), text);
    }
    let remaining = expiry.since(now);
    let is_soon = renewal.margin().is_some_and(|margin| remaining <= margin);
    let text = format!("{description} expires in {} ({path}): {advice}", format_duration(remaining));
    finding(true, text).filter(|_| is_soon)
}

/// Extracts `notAfter` from a DER-encoded X.509 certificate (RFC 5280, section 4.1).
fn parse_not_after(der: &[u8]) -> Option<Stamp> {
    let (_, certificate, _) = split_der_element(der)?;
    let (_, mut signed, _) = split_der_element(certificate)?;
    let (tag, _, rest) = split_der_element(signed)?;
    if tag == 0xa0 {
        signed = rest;
    }
    // Skip the serial number, signature algorithm and issuer.
    for _ in 0..3 {
        signed = split_der_element(signed)?.2;
    }
    let (_, validity, _) = split_der_element(signed)?;
    let (_, _, expiry) = split_der_element(validity)?;
    let (tag, text, _) = split_der_element(expiry)?;
    let text = std::str::from_utf8(text).ok()?;
    let digits = text.strip_suffix('Z')?;
    let full = match (tag, digits.len()) {
        // In `UTCTime`, years from 50 on are in the 1900s.
        (0x17, 12) => format!("{}{digits}", if digits < "50" { "20" } else { "19" }),
        (0x18, 14) => digits.to_owned(),
        _ => return None,
    };
    let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", full).ok()?;
    let time = time.to_zoned(jiff::tz::TimeZone::UTC).ok()?;
    Some(Stamp(time.timestamp().as_millisecond()))
}

/// Splits off the first DER element and returns its tag, its contents and the remaining bytes.
fn split_der_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let count = usize::from(first & 0x7f);
        if count == 0 || count > 4 || rest.len() < count {
            return None;
        }
        let (bytes, rest) = rest.split_at(count);
        (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
    };
    (rest.len() >= length).then(|| (tag, &rest[..length], &rest[length..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    fn certificate(year: i32, month: u8, day: u8) -> String {
        let mut params = CertificateParams::new(vec!["x".to_owned()]).expect("params");
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(year, month, day);
        let key = KeyPair::generate().expect("key");
        params.self_signed(&key).expect("certificate").pem()
    }

    fn evaluate(pem: &str, renewal: Renewal) -> Option<(bool, String)> {
        // 2026-11-20T00:00:00Z
        let now = Stamp(1_795_132_800_000);
        evaluate_certificate(pem, &("/p", "it", renewal), now).map(|finding| (finding.blocks, finding.text))
    }

    #[test]
    fn manual_renewal_blocks_within_a_week_of_expiry() {
        assert_eq!(evaluate(&certificate(2027, 1, 1), KUBEADM), None);
        assert_eq!(evaluate(&certificate(2126, 1, 1), KUBEADM), None, "GeneralizedTime");
        let (blocks, text) = evaluate(&certificate(2026, 11, 24), KUBEADM).expect("soon");
        assert!(blocks && text.contains("expires in 4d") && text.contains("kubeadm certs renew"), "{text}");
        let (blocks, text) = evaluate(&certificate(2026, 11, 10), KUBEADM).expect("ended");
        assert!(blocks && text.contains("expired 10d"), "{text}");
    }

    #[test]
    fn expiry_does_not_block_if_node_can_still_start() {
        let (soon, expired) = (certificate(2026, 11, 24), certificate(2026, 11, 10));
        for renewal in [Renewal::AtStart, Renewal::Never] {
            assert_eq!(evaluate(&soon, renewal), None);
            let (blocks, text) = evaluate(&expired, renewal).expect("a finding");
            assert!(!blocks && text.contains("expired 10d"), "{text}");
        }
        // Short-lived certificates are renewed days before they expire.
        assert_eq!(evaluate(&soon, Renewal::ByKubelet), None);
        assert!(evaluate(&expired, Renewal::ByKubelet).is_some_and(|(blocks, _)| blocks));
    }

    #[test]
    fn selects_certificates_by_distribution() {
        for (version, part) in
            [("v1.36.2+k3s1", "/k3s/"), ("v1.36.2+rke2r1", "/rke2/"), ("v1.36.3+k0s", "/k0s/")]
        {
            let specs = certificates_for(version);
            assert!(
                specs.iter().all(|(path, _, renewal)| path.contains(part) && *renewal == Renewal::AtStart)
            );
        }
        for version in ["v1.36.2", "v1.35.8-eks-3b4a6ca", ""] {
            assert!(certificates_for(version).contains(&DEFAULT_CERTIFICATES[2]), "{version}");
        }
    }

    #[test]
    fn reports_invalid_pem_without_leaking_contents() {
        let (blocks, text) = evaluate("garbage PLANTED", KUBEADM).expect("not understood");
        assert!(!blocks && !text.contains("PLANTED"), "{text}");
        assert_eq!(parse_not_after(&[0x30, 0x82, 0xff, 0xff]), None);
    }

    #[test]
    fn rejects_expiry_with_multi_byte_character() {
        let element =
            |tag: u8, contents: &[u8]| [&[tag, u8::try_from(contents.len()).unwrap()], contents].concat();
        let parse = |time: &str| {
            let validity = [element(0x17, b""), element(0x17, time.as_bytes())].concat();
            let signed = [element(0x02, b"").repeat(3), element(0x30, &validity)].concat();
            parse_not_after(&element(0x30, &element(0x30, &signed)))
        };
        assert_eq!(parse("4é231235959Z"), None);
        assert_eq!(parse("491231235959Z"), Stamp::parse("2049-12-31T23:59:59Z"));
        assert_eq!(parse("500101000000Z"), Some(Stamp(-631_152_000_000)));
    }
}
