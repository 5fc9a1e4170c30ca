//! Whether a host's certificates will work at the next start.
//!
//! A kubeadm node whose kubelet, API server or etcd certificate has expired does not come back from a reboot.
//! k3s, RKE2 and k0s renew theirs at startup, so a reboot fixes them.
//!
//! Sources: kubeadm's "Certificate Management", docs.k3s.io "Advanced Options", docs.rke2.io "Certificate
//! Management", k0s `pkg/certificate/manager.go`, MicroK8s `refresh-certs`.

use super::comparison::{BootComparison, Outlook};
use super::component::Component;
use super::reading::{File, Format, Lookup};
use crate::certificate::Certificate;
use Renewal::{AtStart, ByKubelet, Manual, Never};
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::cluster::host::next_boot::Topic;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Renewal {
    /// By following this advice. Expiry within a week stops the reboot.
    Manual(&'static str),
    /// By the running kubelet. Only expiry during the reboot keeps the node down.
    ByKubelet,
    AtStart,
    /// The kubelet starts and serves with the certificate even after it has expired.
    Never,
}

const KUBEADM: Renewal = Manual("renew it; with kubeadm, run kubeadm certs renew all");
const NEW_KUBELET_CREDENTIALS: &str =
    "give the kubelet new credentials; with kubeadm, use kubeadm kubeconfig user";
const AUTHORITIES: [&str; 3] = [
    "/etc/kubernetes/pki/ca.crt",
    "/etc/kubernetes/pki/etcd/ca.crt",
    "/etc/kubernetes/pki/front-proxy-ca.crt",
];

/// Certificates that are checked if they exist, even if no command line that can be read names them. The
/// first column is the suffix of the kubelet's version, which excludes the leftovers of other distributions.
const WELL_KNOWN: [(&str, &str, Renewal); 15] = [
    ("", "/var/lib/kubelet/pki/kubelet-client-current.pem", ByKubelet),
    ("", "/var/lib/kubelet/pki/kubelet.crt", Never),
    ("", "/etc/kubernetes/pki/apiserver.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/apiserver-kubelet-client.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/apiserver-etcd-client.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/front-proxy-client.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/etcd/server.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/etcd/peer.crt", KUBEADM),
    ("", "/etc/kubernetes/pki/etcd/healthcheck-client.crt", KUBEADM),
    (
        "",
        "/var/snap/microk8s/current/certs/server.crt",
        Manual("run microk8s refresh-certs --cert server.crt"),
    ),
    ("+rke2", "/var/lib/rancher/rke2/server/tls/serving-kube-apiserver.crt", AtStart),
    ("+rke2", "/var/lib/rancher/rke2/server/tls/etcd/server-client.crt", AtStart),
    ("+k3s", "/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.crt", AtStart),
    ("+k3s", "/var/lib/rancher/k3s/server/tls/etcd/server-client.crt", AtStart),
    ("+k0s", "/var/lib/k0s/pki/server.crt", AtStart),
];

/// Returns how to get a missing file back.
pub(super) fn restore_hint(path: &str) -> &'static str {
    let Some(name) = path.strip_prefix("/etc/kubernetes/pki/") else {
        return "restore it, or correct the path";
    };
    // Generating one of these again would split the cluster.
    if name.starts_with("sa.") || name.contains("ca.") {
        "copy it from another control-plane node"
    } else {
        "restore it, or recreate the certificate and its key with kubeadm init phase certs"
    }
}

pub(super) fn compare_well_known(out: &mut BootComparison<'_>) {
    let distribution = super::units::distribution_of(out.node).map_or("", |it| it.suffix);
    for (_, path, renewal) in WELL_KNOWN.iter().filter(|(suffix, ..)| *suffix == distribution) {
        match out.host.read(Format::Certificates, path) {
            Lookup::Missing => {}
            lookup => match lookup
                .text()
                .and_then(|text| Certificate::parse_all(text.as_bytes()).into_iter().next())
            {
                Some(certificate) => compare_expiry(out, path, &certificate, *renewal),
                None if lookup.text().is_some() => {
                    out.warn(Topic::Certificate, path, "holds no certificate", restore_hint(path));
                }
                None => out.skip(path),
            },
        }
    }
}

fn compare_expiry(out: &mut BootComparison<'_>, path: &str, certificate: &Certificate, renewal: Renewal) {
    let (margin, hint) = match renewal {
        Manual(hint) => (Some(Duration::from_hours(7 * 24)), hint),
        ByKubelet => (Some(Duration::from_hours(1)), NEW_KUBELET_CREDENTIALS),
        AtStart => (None, "it is renewed when the node starts"),
        Never => (None, "the kubelet continues to use it"),
    };

    let remaining = certificate.expires.since(out.now);
    let text = if remaining.is_zero() {
        format!("has a certificate that expired {} ago", format_rounded(out.now.since(certificate.expires)))
    } else if margin.is_some_and(|margin| remaining <= margin) {
        format!("has a certificate that expires in {}", format_rounded(remaining))
    } else {
        return;
    };
    // An issuer of short-lived certificates renews them without anyone's help.
    let is_short_lived = certificate.expires.since(certificate.begins) < Duration::from_hours(31 * 24);
    let is_listed = WELL_KNOWN.iter().any(|(_, known, _)| *known == path);
    if remaining.is_zero() || is_listed || !is_short_lived {
        out.predict(Outlook::fails_unless(margin.is_none()), Topic::Certificate, path, &text, hint);
    }
}

fn authorities(out: &BootComparison<'_>) -> Vec<Certificate> {
    let texts = AUTHORITIES.iter().filter_map(|path| out.host.read(Format::Certificates, path).text());
    texts.flat_map(|text| Certificate::parse_all(text.as_bytes())).collect()
}

/// Returns whether a CA that the component or the host has is the issuer of a leaf.
fn is_issued_here(out: &BootComparison<'_>, component: &Component, leaf: &Certificate) -> bool {
    let mut known = authorities(out);
    for (_, value) in
        component.flags().filter(|(flag, _)| flag.ends_with("ca-file") || flag.ends_with("cafile"))
    {
        let text =
            component.host_path(value).and_then(|path| out.host.read(Format::Certificates, &path).text());
        known.extend(Certificate::parse_all(text.unwrap_or_default().as_bytes()));
    }
    known.iter().any(|authority| authority != leaf && authority.has_issued(leaf))
}

/// Compares a certificate inside a kubeconfig.
pub(super) fn compare_embedded(out: &mut BootComparison<'_>, component: &Component, path: &str, data: &str) {
    let Some(leaf) = Certificate::parse_base64(data).into_iter().next() else { return out.skip(path) };
    compare_expiry(out, path, &leaf, if component.name == "kubelet" { ByKubelet } else { KUBEADM });
}

/// Compares a certificate and its key.
pub(super) fn compare_file(
    out: &mut BootComparison<'_>,
    component: &Component,
    path: &str,
    file: File<'_>,
    key: Option<&str>,
) {
    let name = &component.name;
    let Some(text) = file.text else {
        return out.skip(path);
    };

    let all = Certificate::parse_all(text.as_bytes());
    // A chain starts with its leaf. A bundle of CAs works as long as one of them does.
    let deciding = if key.is_some() { all.first() } else { all.iter().max_by_key(|it| it.expires) };
    let Some(certificate) = deciding else {
        if !component.has_accepted(file) {
            out.stop(
                Topic::Certificate,
                path,
                &format!("holds no valid certificate; {name} needs it to start"),
                restore_hint(path),
            );
        }
        return;
    };

    let renewal = match (key, name.as_str()) {
        (None, _) => Manual("rotate the CA"),
        (Some(_), "kubelet") if component.flag("tls-cert-file") == Some(path) => Never,
        (Some(_), "kubelet") => ByKubelet,
        (Some(_), _) => KUBEADM,
    };
    compare_expiry(out, path, certificate, renewal);

    let Some(key) = key else { return };
    let Some(key_file) = out.host.stat(key).found().filter(|file| file.size > 0) else {
        return;
    };

    if out.host.is_root && !(component.has_accepted(file) && component.has_accepted(key_file)) {
        let public_key = out.host.get("key", key).unwrap_or_default();
        if out.host.status("key", key).is_some() && !certificate.has_public_key(public_key) {
            out.stop(
                Topic::Certificate,
                path,
                &format!("does not match its key {key}; {name} cannot load them"),
                restore_hint(path),
            );
        }
    }

    let is_new = component.predates(file) && component.started < Some(certificate.begins.0 / 1000);
    if is_new && !certificate.has_issued(certificate) && !is_issued_here(out, component, certificate) {
        out.warn(
            Topic::Certificate,
            path,
            "was replaced by a certificate that no CA on the host has issued",
            restore_hint(path),
        );
    }
}
