//! Maps kubeadm and package manager errors to their cause, the resulting node state and a safe next step.
//!
//! Repeating `kubeadm upgrade` is safe at any point because it skips components that are already upgraded.
//! Nothing is ever downgraded.

/// An error pattern (`+` means and, `|` means or), the cause, the resulting node state and the next step.
type KnownFailure = (&'static str, &'static str, &'static str, &'static str);

const UNTOUCHED: &str = "still runs the old version";
const ROLLED_BACK: &str =
    "was rolled back to the old manifests; if etcd was already upgraded, it remains upgraded";
const FIX_AND_RETRY: &str = "fix the error, then retry";

/// The first match wins, so specific errors precede kubeadm's generic phase errors, and causes precede their
/// consequences.
const KNOWN_FAILURES: &[KnownFailure] = &[
    (
        "backup of etcd database is stored here",
        "etcd upgrade and rollback both failed",
        "has no running etcd member; the cluster remains available while the other members have quorum",
        "replace the member (pitstop plan replace); never restore that backup to one member of a multi-member cluster",
    ),
    (
        "failed to back up etcd data+No such file",
        "could not back up etcd data",
        UNTOUCHED,
        "retry; etcd renamed a file during the copy",
    ),
    (
        "failed to back up etcd data+No space left on device",
        "the disk is full",
        UNTOUCHED,
        "free up space for /etc/kubernetes/tmp (you can delete old kubeadm-backup-etcd-* there), then retry",
    ),
    ("failed to back up etcd data", "could not back up etcd data", UNTOUCHED, FIX_AND_RETRY),
    (
        "etcd cluster is not healthy",
        "etcd is unhealthy",
        UNTOUCHED,
        "run pitstop check to diagnose etcd, then retry",
    ),
    (
        "trying to upgrade the etcd cluster",
        "the new etcd version failed to start",
        "was rolled back to the old etcd version; other components are unchanged",
        "check the etcd logs on the node (crictl logs), then retry",
    ),
    (
        "did not change after",
        "the kubelet did not start the new control plane",
        ROLLED_BACK,
        "check journalctl -u kubelet and crictl ps -a on the node, and retry once the old pods are running. On slow \
         hosts, increase timeouts.upgradeManifests in the kubeadm configuration",
    ),
    (
        "recover everything into the earlier state",
        "the new control plane failed to start",
        ROLLED_BACK,
        FIX_AND_RETRY,
    ),
    (
        "failed to pull image",
        "could not pull an image",
        UNTOUCHED,
        "check that the host can reach the registry (crictl pull), then retry. For a private registry, set \
         imageRepository in ConfigMap kube-system/kubeadm-config",
    ),
    (
        "CreateJob",
        "the kubeadm health check Job did not run",
        UNTOUCHED,
        "check the Job in kube-system (it needs a schedulable node), then retry",
    ),
    (
        "[ERROR CoreDNS",
        "the new CoreDNS does not support the Corefile",
        UNTOUCHED,
        "migrate the Corefile to the new CoreDNS version, then retry",
    ),
    ("execution phase preflight", "kubeadm preflight checks failed", UNTOUCHED, FIX_AND_RETRY),
    (
        "execution phase upload-config",
        "could not update the kubeadm ConfigMap",
        "runs the new version, but the kubeadm ConfigMap still has the old one",
        "retry this node before upgrading any other",
    ),
    (
        "execution phase kubelet-config",
        "could not write the kubelet configuration",
        "runs the new control plane with the old kubelet configuration",
        FIX_AND_RETRY,
    ),
    (
        "execution phase addon",
        "could not upgrade an addon",
        "runs the new control plane; an addon is still at the old version",
        FIX_AND_RETRY,
    ),
    (
        "execution phase bootstrap-token|execution phase post-upgrade",
        "kubeadm did not complete",
        "runs the new control plane",
        FIX_AND_RETRY,
    ),
    (
        "Could not get lock",
        "another package manager is running",
        UNTOUCHED,
        "wait for the other package manager to finish, then retry",
    ),
    (
        "dpkg was interrupted",
        "dpkg was interrupted",
        UNTOUCHED,
        "run dpkg --configure -a on the host, then retry",
    ),
    (
        "No space left on device|enough free space",
        "the disk is full",
        UNTOUCHED,
        "free up disk space on the host (df -h), then retry",
    ),
    // A repository whose index is unavailable offers no versions, so check for this first.
    (
        "EXPKEYSIG|NO_PUBKEY",
        "the repository signing key is expired or missing",
        UNTOUCHED,
        "download the repository's new Release.key, then retry",
    ),
    (
        "versionlock|exclude filtering",
        "the package version is locked",
        UNTOUCHED,
        "remove the version lock (dnf versionlock delete), then retry",
    ),
    (
        "' was not found|No match for argument|find a match",
        "version not found in the repository",
        UNTOUCHED,
        "check which package repository the host uses and that it provides this version",
    ),
];

/// Substrings of lines that mention errors without being one.
const IGNORED_PATTERNS: [&str; 4] = ["[WARNING", "stack trace", "Some fatal errors occurred", "non-fatal"];

/// Returns the lines of command output that report an error.
pub fn error_lines(lines: &[String]) -> Vec<&str> {
    let keywords = [
        "error",
        "E: ",
        "fatal",
        "failed",
        "couldn't",
        "No match for argument",
        "matches only",
        "filtered out",
    ];

    let is_error = |line: &&str| {
        keywords.iter().any(|keyword| line.contains(keyword) || line.contains(&keyword.to_uppercase()))
            && !IGNORED_PATTERNS.iter().any(|noise| line.contains(noise))
    };
    lines.iter().map(String::as_str).filter(is_error).collect()
}

/// Returns the cause, the resulting node state and the next step for a failed command's output, or `None` if
/// no known error matches.
pub fn diagnose_failure(lines: &[String]) -> Option<(&'static str, &'static str, &'static str)> {
    let errors = error_lines(lines);
    let matches_pattern = |line: &str, pattern: &str| {
        pattern.split('|').any(|alternative| alternative.split('+').all(|part| line.contains(part)))
    };
    let is_match = |(pattern, ..): &&KnownFailure| errors.iter().any(|line| matches_pattern(line, pattern));
    KNOWN_FAILURES.iter().find(is_match).map(|(_, cause, state, next)| (*cause, *state, *next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diagnoses_each_kubeadm_phase() {
        let state = |line: &str| {
            diagnose_failure(&["[upgrade] begins".to_owned(), line.to_owned()]).map(|(_, state, _)| state)
        };
        let hash = "couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced: \
                    static Pod hash for component kube-apiserver on Node cp-1 did not change after 5m0s: context deadline exceeded";
        assert_eq!(state(hash), Some(ROLLED_BACK));

        for line in [
            "\t[ERROR ImagePull]: failed to pull image registry.k8s.io/kube-apiserver:v1.36.2: not found",
            "error: error execution phase preflight: preflight checks failed",
            "failed to back up etcd data, output: \"cp: cannot stat '/var/lib/etcd/member/wal/1.tmp': No such file or directory\"",
            "couldn't complete the static pod upgrade: etcd cluster is not healthy",
            "E: Version '1.37.0-1.1' for 'kubeadm' was not found",
            "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 14844 (unattended-upgr)",
        ] {
            assert_eq!(state(line), Some(UNTOUCHED), "{line}");
        }

        let down = "fatal error rolling back local etcd cluster: x, the backup of etcd database is stored here:(/etc/kubernetes/tmp/x)";
        assert!(state(down).unwrap().contains("no running etcd member"));
        assert!(
            state("error execution phase upload-config: error uploading the kubeadm ClusterConfiguration")
                .is_some()
        );
    }

    /// The routine output of `kubeadm upgrade` must not be taken as the cause.
    #[test]
    fn ignores_lines_that_are_not_errors() {
        let diagnose = |last: &[&str]| {
            let usual = [
                "[upgrade/preflight] Running preflight checks",
                "\t[WARNING CreateJob]: no node is schedulable",
                "[upgrade] Backing up kubelet config file to /etc/kubernetes/tmp/kubeadm-kubelet-config-x/config.yaml",
                "[addons] Applied essential addon: CoreDNS",
            ];
            let lines: Vec<String> = usual.iter().chain(last).map(|line| (*line).to_owned()).collect();
            diagnose_failure(&lines).map(|(_, state, next)| format!("{state}: {next}"))
        };
        assert_eq!(diagnose(&["Killed"]), None, "the API server may be a minor newer");

        let renewal = "error execution phase control-plane: failed to renew the certificate apiserver";
        assert_eq!(
            diagnose(&[renewal, "To see the stack trace of this error execute with --v=5 or higher"]),
            None
        );

        let addon = diagnose(&["error: error execution phase addon/coredns: unable to patch"]).unwrap();
        assert!(addon.contains("an addon is still at the old version"), "{addon}");
        let disk_full = "dpkg: error processing archive kubelet.deb (--unpack): failed to write (No space left on device)";
        assert!(!diagnose(&[disk_full]).unwrap().contains("kubeadm-backup"), "kubeadm did not even run");

        let locked = [
            "Argument 'kubeadm-1.34.3' matches only packages excluded by versionlock.",
            "No match for argument: x",
        ];
        assert!(diagnose(&locked).unwrap().contains("dnf versionlock"));

        let expired = "W: GPG error: https://pkgs.k8s.io Release: The following signatures were invalid: EXPKEYSIG 234654DA9A296436";
        assert!(
            diagnose(&[expired, "E: Version '1.34.3-*' for 'kubeadm' was not found"])
                .unwrap()
                .contains("Release.key")
        );
    }

    #[test]
    fn extracts_preflight_errors() {
        let lines = [
            "[preflight] Some fatal errors occurred:",
            "\t[ERROR ImagePull]: failed to pull image x: not found",
            "[preflight] If you know what you are doing, you can make a check non-fatal with `--ignore-preflight-errors=...`",
            "error: error execution phase preflight: preflight checks failed",
            "To see the stack trace of this error execute with --v=5 or higher",
        ]
        .map(str::to_owned);
        assert_eq!(error_lines(&lines), [lines[1].as_str(), lines[3].as_str()]);
    }
}
