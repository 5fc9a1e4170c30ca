//! Maps kubeadm and package manager errors to their cause, the resulting node state and a safe next step.
//!
//! Repeating `kubeadm upgrade` is safe at any point because it skips components that are already upgraded. Nothing is
//! ever downgraded.

/// An error pattern (`+` means and, `|` means or), the cause, the resulting node state and the next step.
type KnownFailure = (&'static str, &'static str, &'static str, &'static str);

const UNTOUCHED: &str = "still runs the old version";
const ROLLED_BACK: &str = "runs the old manifests again; if its etcd was already new, that stays";
const FIX_AND_RETRY: &str = "fix that, then retry";

/// The first match wins, so specific errors precede kubeadm's generic phase errors, and causes precede their
/// consequences.
const KNOWN_FAILURES: &[KnownFailure] = &[
    (
        "backup of etcd database is stored here",
        "etcd could not be upgraded, nor rolled back",
        "has no running etcd member; the cluster works while the others have a quorum",
        "replace the member (pitstop plan replace); that backup is never to be restored onto one member of several",
    ),
    (
        "failed to back up etcd data+No such file",
        "etcd's data could not be copied",
        UNTOUCHED,
        "retry: etcd renamed a file while it was copied",
    ),
    (
        "failed to back up etcd data+No space left on device",
        "the disk is full",
        UNTOUCHED,
        "free space for /etc/kubernetes/tmp (old kubeadm-backup-etcd-* in it can be deleted), then retry",
    ),
    ("failed to back up etcd data", "etcd's data could not be copied", UNTOUCHED, FIX_AND_RETRY),
    (
        "etcd cluster is not healthy",
        "etcd is not healthy",
        UNTOUCHED,
        "see what pitstop check says of etcd; then retry",
    ),
    (
        "trying to upgrade the etcd cluster",
        "the new etcd did not start",
        "runs the old etcd again; the other components are unchanged",
        "look at the log of etcd on the node (crictl logs), then retry",
    ),
    (
        "did not change after",
        "the kubelet did not start the new control plane",
        ROLLED_BACK,
        "look at journalctl -u kubelet and crictl ps -a on the node; when its old pods run, retry. Slow hosts \
         take a longer timeouts.upgradeManifests in kubeadm's configuration",
    ),
    (
        "recover everything into the earlier state",
        "the new control plane did not start",
        ROLLED_BACK,
        FIX_AND_RETRY,
    ),
    (
        "failed to pull image",
        "an image could not be pulled",
        UNTOUCHED,
        "see whether the host reaches the registry (crictl pull); a registry of your own stands in \
         imageRepository of ConfigMap kube-system/kubeadm-config. Then retry",
    ),
    (
        "CreateJob",
        "kubeadm's test Job did not run",
        UNTOUCHED,
        "look at the Job in kube-system: it needs a node that takes pods. Then retry",
    ),
    (
        "[ERROR CoreDNS",
        "the new CoreDNS does not know the Corefile",
        UNTOUCHED,
        "bring the Corefile into a form that the new CoreDNS knows, then retry",
    ),
    ("execution phase preflight", "kubeadm's own checks failed", UNTOUCHED, FIX_AND_RETRY),
    (
        "execution phase upload-config",
        "kubeadm's ConfigMap could not be written",
        "runs the new version, but kubeadm's ConfigMap still says the old one",
        "retry here, before any other node",
    ),
    (
        "execution phase kubelet-config",
        "the kubelet's configuration could not be written",
        "runs the new control plane with the old kubelet configuration",
        FIX_AND_RETRY,
    ),
    (
        "execution phase addon",
        "an addon could not be upgraded",
        "runs the new control plane; an addon is still old",
        FIX_AND_RETRY,
    ),
    (
        "execution phase bootstrap-token|execution phase post-upgrade",
        "kubeadm did not end",
        "runs the new control plane",
        FIX_AND_RETRY,
    ),
    (
        "Could not get lock",
        "another package manager is at work",
        UNTOUCHED,
        "another package manager is at work there: retry when it has ended",
    ),
    ("dpkg was interrupted", "dpkg was interrupted", UNTOUCHED, "run dpkg --configure -a there, then retry"),
    (
        "No space left on device|enough free space",
        "the disk is full",
        UNTOUCHED,
        "make room on the disk of the host (df -h), then retry",
    ),
    // A repository whose index is unavailable offers no versions, so check for this first.
    (
        "EXPKEYSIG|NO_PUBKEY",
        "the repository's key has expired, or is missing",
        UNTOUCHED,
        "fetch the new Release.key of the repository, then retry",
    ),
    (
        "versionlock|exclude filtering",
        "the version is locked",
        UNTOUCHED,
        "release the lock (dnf versionlock delete), then retry",
    ),
    (
        "' was not found|No match for argument|find a match",
        "the repository does not have that version",
        UNTOUCHED,
        "the repository does not offer that version: see which one the host asks",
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

/// Returns the cause, the resulting node state and the next step for a failed command's output, or `None` if no known
/// error matches.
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
        assert!(addon.contains("an addon is still old"), "{addon}");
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
