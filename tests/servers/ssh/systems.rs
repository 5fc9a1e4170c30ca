//! Tests the detection of reboot blockers from the command output of various distributions, through a real
//! SSH server. Locks are real, held on files that a stub `stat` presents as the package managers' lock files.

use super::server::Server;
use super::test_node;
use pitstop::domain::cluster::host::{HostFinding, RebootRequirement};
use pitstop_testkit::require;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// A host on which selected programs are replaced by stub scripts.
pub(super) struct StubHost {
    pub(super) server: Server,
    programs: PathBuf,
}

impl StubHost {
    /// Starts a host with the given stubs, as pairs of program name and script.
    pub(super) fn new(programs: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("dir").keep();
        // Hide the test machine's own processes and locks.
        let defaults = [
            ("pgrep", "exit 1"),
            ("systemd-inhibit", "echo 'No inhibitors.'"),
            ("stat", "exit 1"),
            ("systemctl", "exit 1"),
            // The result must not depend on whether root runs the tests.
            ("sudo", "shift; exec \"$@\""),
        ];

        for (name, text) in defaults.iter().chain(programs) {
            let path = dir.join(name);
            std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("write");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("mode");
        }

        let wrapper = dir.join("answer");
        let text = format!("#!/bin/sh\nPATH={}:$PATH\nexec sh -c \"$SSH_ORIGINAL_COMMAND\"\n", dir.display());
        std::fs::write(&wrapper, text).expect("write");
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).expect("mode");

        let server = Server::start(&format!("ForceCommand {}", wrapper.display()));
        Self { server, programs: dir }
    }

    /// Returns whether each finding of `check` blocks a reboot, and its message.
    async fn findings(&self, check: &str) -> Vec<(bool, String)> {
        let findings =
            self.server.hosts().check_readiness(&test_node(), &[]).await.expect("readiness").findings;
        let select =
            |finding: HostFinding| (finding.check == check).then_some((finding.blocks, finding.text));
        findings.into_iter().filter_map(select).collect()
    }
}

impl Drop for StubHost {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.programs);
    }
}

/// Returns whether a host without a kernel of its own, and with these stubs, needs a reboot.
async fn needs_reboot(programs: &[(&str, &str)]) -> RebootRequirement {
    let defaults = [("ls", "true"), ("needs-restarting", "exit 127"), ("dnf", "exit 127")];
    let host = StubHost::new(&[&defaults[..], programs].concat());
    host.server.hosts().check_reboot_required(&test_node()).await.expect("a result").need
}

#[tokio::test]
async fn locked_ostree_deployment_is_no_reason_to_reboot() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let staged = "echo '5 5 /run/ostree/staged-deployment'";
    let with_lock_file = format!("{staged}; echo '5 5 /run/ostree/staged-deployment-locked'");
    for (files, status, is_needed) in [
        (staged, "echo '  default 1f.0 (staged)'", true),
        (staged, "exit 127", true),
        (staged, "echo '  default 1f.0 (finalization locked)'", false),
        (&with_lock_file, "echo '  default 1f.0 (staged)'", false),
    ] {
        let need = needs_reboot(&[("stat", files), ("ostree", status)]).await;
        assert_eq!(need != RebootRequirement::NotNeeded, is_needed, "{files}; {status}: {need:?}");
    }
}

#[tokio::test]
async fn slow_needs_restarting_hides_no_marker_and_is_not_taken_for_a_no() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let slow = ("dnf", "exec sleep 35");
    let with_marker = [slow, ("stat", "echo '5 5 /run/reboot-needed'")];
    let without = [slow];
    let (with_marker, without) = tokio::join!(needs_reboot(&with_marker), needs_reboot(&without));
    assert!(matches!(with_marker, RebootRequirement::Needed(_)), "{with_marker:?}");
    assert!(matches!(without, RebootRequirement::Unknown(_)), "{without:?}");
}

#[tokio::test]
async fn mutating_kubeadm_command_blocks_reboot() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    for (line, verb) in [
        ("/usr/bin/kubeadm upgrade apply v1.34.3 --yes", Some("upgrade apply")),
        ("kubeadm -v 5 upgrade node", Some("upgrade node")),
        ("kubeadm join 10.0.0.1:6443 --token abcdef.0123456789abcdef", Some("join")),
        ("kubeadm upgrade apply v1.34.3 --dry-run", None),
        ("kubeadm upgrade plan", None),
        ("kubeadm config images pull", None),
    ] {
        let host = StubHost::new(&[("pgrep", &format!("case $3 in *kubeadm*) echo '77 {line}' ;; esac"))]);
        let expected = verb.map(|verb| (true, format!("kubeadm {verb} is running; wait for it to finish")));
        assert_eq!(host.findings("kubeadm").await, Vec::from_iter(expected), "{line}");
        assert_eq!(host.findings("package-manager").await, [], "{line}");
    }
}

#[tokio::test]
async fn detects_package_transaction_on_each_distribution() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let paragraphs = "printf '     Who: RPM (UID 0/root, PID 77/dnf)\\n    What: idle:sleep:shutdown\\n     Why: Transaction running\\n    Mode: block\\n\\n1 inhibitors listed.\\n'";
    let table = "printf 'WHO UID USER PID COMM WHAT WHY MODE\\nRPM 0 root 77 dnf shutdown:sleep:idle Transaction running block\\n'";
    for (system, program, text, check) in [
        ("RHEL 8", "systemd-inhibit", paragraphs, "inhibitor"),
        ("RHEL 9", "systemd-inhibit", table, "inhibitor"),
        (
            "RHEL 8 at night",
            "pgrep",
            "echo '77 /usr/libexec/platform-python /usr/bin/dnf-automatic /etc/dnf/automatic.conf --timer'",
            "package-manager",
        ),
        ("Ubuntu", "pgrep", "echo '77 /usr/bin/python3 /usr/bin/unattended-upgrade'", "package-manager"),
        ("SUSE", "pgrep", "echo '77 zypper --non-interactive patch'", "package-manager"),
        ("Flatcar", "update_engine_client", "echo CURRENT_OP=UPDATE_STATUS_FINALIZING", "package-manager"),
    ] {
        let findings = StubHost::new(&[(program, text)]).findings(check).await;
        assert!(matches!(&findings[..], [(true, _)]), "{system}: {findings:?}");
    }

    let daemon = ("pgrep", "echo '77 /usr/bin/rpm-ostree start-daemon'");
    let busy = ("rpm-ostree", "printf 'State: busy\\nTransaction: upgrade\\n'");
    let findings = StubHost::new(&[daemon, busy]).findings("package-manager").await;
    assert!(matches!(&findings[..], [(true, text)] if text.contains("rpm-ostree upgrade")), "{findings:?}");
}

#[tokio::test]
async fn ignores_idle_daemons_and_read_only_commands() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    for (system, programs) in [
        (
            "Fedora CoreOS",
            [("pgrep", "echo '77 /usr/bin/rpm-ostree start-daemon'"), ("rpm-ostree", "echo 'State: idle'")],
        ),
        ("RHEL", [("pgrep", "echo '77 /usr/bin/python3 /usr/bin/dnf makecache --timer'"), ("true", "")]),
        ("Flatcar", [("update_engine_client", "echo CURRENT_OP=UPDATE_STATUS_IDLE"), ("true", "")]),
    ] {
        let findings = StubHost::new(&programs).findings("package-manager").await;
        assert_eq!(findings, [], "{system}");
    }
}

#[tokio::test]
async fn detects_held_package_manager_lock() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("lock");
    let file = std::fs::File::create(&path).expect("a file");
    let stat =
        format!("echo \"$(/usr/bin/stat -c '%D %i' {}) /var/lib/rpm/.rpm.lock\"; exit 1", path.display());
    let host = StubHost::new(&[("stat", &stat)]);
    assert_eq!(host.findings("package-manager").await, []);

    file.lock().expect("locked");
    let findings = host.findings("package-manager").await;
    let expected = format!(
        "package update in progress: /var/lib/rpm/.rpm.lock is locked by process {}",
        std::process::id()
    );
    assert_eq!(findings, [(true, expected)]);
}

/// The rules have their own tests, in `tests/hosts`.
#[tokio::test]
async fn next_boot_script_runs_in_a_real_shell() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let full = "printf 'Filesystem 1024-blocks Used Available Capacity Mounted on\\n/dev/vda1 129039 128258 781 100%% /boot\\n'";
    let host = StubHost::new(&[("df", full)]);
    let readiness = host.server.hosts().check_readiness(&test_node(), &[]).await.expect("readiness");

    let next_boot = readiness.next_boot.expect("a comparison");
    assert!(next_boot.fatal().any(|fault| fault.subject == "the file system /boot"), "{next_boot:?}");
}
