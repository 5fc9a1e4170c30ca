//! Lists the files outside etcd that are needed to rebuild a control plane.

use super::Distribution;

/// Returns the paths, relative to `/`, of a control plane's certificates, keys and configuration, according
/// to each distribution's documentation.
///
/// An unknown distribution is treated like kubeadm.
pub fn control_plane_paths(distribution: Option<Distribution>) -> &'static [&'static str] {
    match distribution {
        None | Some(Distribution::Kubeadm | Distribution::External | Distribution::OpenShift) => {
            &["etc/kubernetes"]
        }
        Some(Distribution::Service) => &["etc/kubernetes", "etc/ssl/etcd", "etc/etcd.env"],
        Some(Distribution::Kops) => &["etc/kubernetes", "srv/kubernetes"],
        Some(Distribution::K0s) => &["etc/k0s", "var/lib/k0s/pki"],
        Some(Distribution::Rke2) => &[
            "etc/rancher",
            "var/lib/rancher/rke2/server/tls",
            "var/lib/rancher/rke2/server/cred",
            "var/lib/rancher/rke2/server/token",
            "var/lib/rancher/rke2/server/manifests",
            "var/lib/rancher/rke2/agent/pod-manifests",
        ],
        Some(Distribution::K3s) => &[
            "etc/rancher",
            "var/lib/rancher/k3s/server/tls",
            "var/lib/rancher/k3s/server/cred",
            "var/lib/rancher/k3s/server/token",
            "var/lib/rancher/k3s/server/manifests",
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_key_paths_for_each_distribution() {
        assert_eq!(control_plane_paths(None), ["etc/kubernetes"]);
        for (distribution, key) in [
            (Distribution::Kubeadm, "etc/kubernetes"),
            (Distribution::Service, "etc/ssl/etcd"),
            (Distribution::Rke2, "var/lib/rancher/rke2/server/tls"),
            (Distribution::K3s, "var/lib/rancher/k3s/server/token"),
            (Distribution::K0s, "var/lib/k0s/pki"),
        ] {
            let files = control_plane_paths(Some(distribution));
            assert!(files.contains(&key), "{distribution:?}: {files:?}");
            assert!(files.iter().all(|path| !path.starts_with('/')), "{files:?}");
        }
    }
}
