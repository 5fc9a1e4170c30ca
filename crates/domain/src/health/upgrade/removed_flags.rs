//! The flags with which a newer kubelet or etcd refuses to start.
//!
//! Sources: the Kubernetes changelogs for 1.24 to 1.37, and etcd's changelogs and upgrade guides for 3.6 and
//! 3.7.

use super::removed_gates::RemovedGate;
use crate::base::text::matches_glob;
use crate::base::version::Version;

/// The minor version of Kubernetes that removed the flags.
const KUBELET: [(u32, &str); 9] = [
    (
        24,
        "network-plugin* cni-*-dir docker docker-* image-pull-progress-deadline dynamic-config-dir non-masquerade-cidr \
          experimental-dockershim-root-directory experimental-check-node-capabilities-before-mount \
          experimental-logging-sanitization really-crash-for-testing",
    ),
    (25, "experimental-kernel-memcg-notification"),
    (
        26,
        "add-dir-header alsologtostderr log-backtrace-at log-dir log-file log-file-max-size logtostderr \
          one-output skip-headers skip-log-headers stderrthreshold",
    ),
    (27, "container-runtime master-service-namespace"),
    (30, "azure-container-registry-config"),
    (31, "keep-terminated-pod-volumes iptables-drop-bit iptables-masquerade-bit"),
    (34, "cloud-config register-schedulable"),
    (35, SANDBOX_IMAGE),
    (
        37,
        "application-metrics-count-limit boot-id-file container-hints containerd containerd-namespace \
          enable-load-reader event-storage-*-limit global-housekeeping-interval log-cadvisor-usage \
          machine-id-file storage-driver-*",
    ),
];
const SANDBOX_IMAGE: &str = "pod-infra-container-image";

/// The first minor version of Kubernetes whose kubeadm installs the etcd that removed the flags.
const ETCD: [(u32, &str, &str); 2] = [
    (34, "3.6", "enable-v2 experimental-enable-v2v3 proxy proxy-*"),
    (37, "3.7", "experimental-* discovery discovery-proxy"),
];

/// The flags that kubeadm writes. It drops some of them itself when it upgrades the node.
pub const KUBEADM_FLAGS_FILE: &str = "/var/lib/kubelet/kubeadm-flags.env";

/// A flag of the kubelet, without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeletFlag {
    pub file: String,
    pub name: String,
    /// The gate that `--feature-gates`, or the same field of the kubelet's configuration, sets.
    gate: Option<RemovedGate>,
}

pub const KUBELET_CONFIG_FILE: &str = "/var/lib/kubelet/config.yaml";
const GATES_FLAG: &str = "feature-gates";

impl KubeletFlag {
    /// Returns the flags in a line of a unit, of an environment file or of the kubelet's configuration.
    pub fn find_all(file: &str, line: &str) -> Vec<Self> {
        // Other commands of the unit have their own flags.
        let key = line.split('=').next().unwrap_or_default().trim();
        if key.starts_with(['#', ';']) || (key.starts_with("Exec") && key != "ExecStart") {
            return Vec::new();
        }
        let names = line.split([' ', '\t', '"', '\'', '=']).filter_map(|word| word.strip_prefix("--"));
        let flag = |name: &str, gate| Self { file: file.to_owned(), name: name.replace('_', "-"), gate };
        let mut flags: Vec<Self> = names.map(|name| flag(name, None)).collect();
        if file == KUBELET_CONFIG_FILE || flags.iter().any(|flag| flag.name == GATES_FLAG) {
            flags.extend(RemovedGate::find_all(line).into_iter().map(|gate| flag(GATES_FLAG, Some(gate))));
        }
        flags
    }

    /// Describes the problem if kubelet `to` rejects the flag, and kubelet `from` does not.
    pub(super) fn obstacle(&self, from: Option<Version>, to: Version) -> Option<String> {
        let Self { file, name, gate } = self;
        if let Some(gate) = gate {
            let is_used = from.is_none_or(|from| from.minor < gate.minor || gate.minor == to.minor);
            return gate
                .obstacle("kubelet", to)
                .filter(|_| is_used)
                .map(|problem| format!("{file} {problem}"));
        }
        let (minor, _) = KUBELET.iter().find(|(_, flags)| lists(flags, name))?;
        let is_migrated = file == KUBEADM_FLAGS_FILE && name == SANDBOX_IMAGE;
        // A flag that the installed kubelet would reject too is in a file that is not used.
        let is_new = *minor <= to.minor
            && from.is_none_or(|from| from.minor < *minor || from.minor == to.minor && *minor == to.minor);
        (is_new && !is_migrated)
            .then(|| format!("{file} sets --{name}, which prevents kubelet 1.{minor} or later from starting"))
    }
}

/// Returns the version of etcd that has removed the flag, if an upgrade to `to` installs that or a later one.
pub fn etcd_that_rejects(flag: &str, to: Version) -> Option<&'static str> {
    ETCD.iter().find(|(minor, _, flags)| *minor <= to.minor && lists(flags, flag)).map(|(_, etcd, _)| *etcd)
}

fn lists(patterns: &str, flag: &str) -> bool {
    patterns.split_whitespace().any(|pattern| matches_glob(pattern, flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(minor: u32) -> Version {
        format!("v1.{minor}.0").parse().expect("a version")
    }

    #[test]
    fn finds_the_kubelet_flags_that_the_target_removes() {
        for (file, line, to, count) in [
            (
                "/etc/default/kubelet",
                "KUBELET_EXTRA_ARGS=--register-schedulable=true --cloud-config /a",
                34,
                2,
            ),
            ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--register-schedulable=true", 33, 0),
            ("/etc/default/kubelet", "# KUBELET_EXTRA_ARGS=--register-schedulable", 34, 0),
            ("/etc/default/kubelet", "A=\"--container-runtime-endpoint=unix:///a\"", 27, 0),
            ("/etc/default/kubelet", "A='--pod-infra-container-image=pause'", 35, 1),
            (KUBEADM_FLAGS_FILE, "A=\"--pod-infra-container-image=pause\"", 35, 0),
            (KUBEADM_FLAGS_FILE, "A=\"--cloud-config=/a\"", 34, 1),
        ] {
            let flags = KubeletFlag::find_all(file, line);
            assert_eq!(
                flags.iter().filter_map(|flag| flag.obstacle(Some(version(to - 1)), version(to))).count(),
                count,
                "{line}"
            );
        }
    }

    #[test]
    fn finds_the_etcd_flags_that_the_target_removes() {
        assert_eq!(etcd_that_rejects("enable-v2", version(33)), None);
        assert_eq!(etcd_that_rejects("enable-v2", version(34)), Some("3.6"));
        assert_eq!(etcd_that_rejects("experimental-memory-mlock", version(36)), None);
        assert_eq!(etcd_that_rejects("experimental-memory-mlock", version(37)), Some("3.7"));
    }
}
