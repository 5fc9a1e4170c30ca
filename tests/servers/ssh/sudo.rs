//! Tests the detection of sudo privileges against a real sudo. Each case mounts its own sudoers file in a
//! private namespace, so the machine is not modified. This requires root; otherwise the cases are skipped
//! with a notice.

use super::server::{Server, run_program};
use super::test_node;
use pitstop::domain::cluster::host::Privilege;
use pitstop_testkit::require;

const REBOOT: &str = "/usr/bin/systemctl reboot";

/// Starts a server that runs commands as an unprivileged user, with the given sudoers rules and a German
/// locale.
fn server_with_sudoers(sudoers: &str) -> Server {
    let dir = tempfile::tempdir().expect("dir").keep();
    let rules = dir.join("sudoers");
    let script = dir.join("as-nobody");
    std::fs::write(&rules, format!("{sudoers}\n")).expect("write");

    // sudo only reads rules that are owned by root.
    must_succeed("chown", &["0:0", &rules.display().to_string()]);
    must_succeed("chmod", &["440", &rules.display().to_string()]);

    let text = format!(
        "#!/bin/sh\nexport LC_ALL=C.UTF-8 LANGUAGE=de\nexec unshare -m -- sh -c 'mount --bind {} /etc/sudoers && exec setpriv --reuid nobody --regid nogroup \
         --clear-groups sh -c \"$SSH_ORIGINAL_COMMAND\"'\n",
        rules.display()
    );
    std::fs::write(&script, text).expect("write");
    must_succeed("chmod", &["-R", "go+rX", &dir.display().to_string()]);
    must_succeed("chmod", &["755", &script.display().to_string()]);
    must_succeed("chmod", &["440", &rules.display().to_string()]);
    Server::start(&format!("ForceCommand {}", script.display()))
}

fn must_succeed(program: &str, args: &[&str]) {
    let output = run_program(program, args);
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
}

async fn detect_privilege(sudoers: &str) -> Privilege {
    let server = server_with_sudoers(sudoers);
    server.hosts().check_readiness(&test_node(), &[]).await.expect("readiness").privilege
}

/// Returns whether this process can run a real sudo with files of its own, in a new mount namespace.
pub fn can_mount() -> bool {
    std::path::Path::new("/usr/bin/sudo").exists()
        && std::process::Command::new("unshare")
            .args(["-m", "mount", "--bind", "/etc/hostname", "/etc/hosts"])
            .output()
            .is_ok_and(|output| output.status.success())
}

#[tokio::test]
async fn classifies_sudoers_rules() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    if !can_mount() {
        pitstop_testkit::requirements::skip("needs sudo, root and a mount namespace");
        return;
    }

    assert_eq!(detect_privilege("nobody ALL=(ALL:ALL) NOPASSWD: ALL").await, Privilege::Sudo);
    assert_eq!(
        detect_privilege(&format!("nobody ALL=(root) NOPASSWD: {REBOOT}")).await,
        Privilege::RebootOnly
    );

    // Common spellings of the rule, and rules that may precede it.
    for rule in [
        "nobody ALL=(root) NOPASSWD: /bin/systemctl reboot",
        "nobody ALL=(root) NOPASSWD: ^/usr/bin/systemctl$ ^(reboot|poweroff)$",
        "Defaults:nobody !authenticate\nnobody ALL=(root) /usr/bin/systemctl reboot",
        "nobody ALL=(ALL:ALL) ALL\nnobody ALL=(root) NOPASSWD: /usr/bin/systemctl reboot",
    ] {
        assert_eq!(detect_privilege(rule).await, Privilege::RebootOnly, "{rule}");
    }

    // `use_pty` makes no difference, even though pitstop allocates no terminal.
    let with_pty = format!("Defaults use_pty\nnobody ALL=(root) NOPASSWD: {REBOOT}");
    assert_eq!(detect_privilege(&with_pty).await, Privilege::RebootOnly);

    for (rules, expected) in [
        ("nobody ALL=(ALL:ALL) ALL".to_owned(), "requires a password"),
        (
            "nobody ALL=(ALL:ALL) ALL\nnobody ALL=(root) NOPASSWD: /usr/bin/id".to_owned(),
            "no passwordless sudo rule",
        ),
        // The last matching rule wins, and it requires a password.
        (
            format!("nobody ALL=(root) NOPASSWD: {REBOOT}\nnobody ALL=(ALL:ALL) ALL"),
            "no passwordless sudo rule",
        ),
        (format!("nobody ALL=(root) NOPASSWD: {REBOOT} --force"), "no passwordless sudo rule"),
        (format!("nobody ALL=(daemon) NOPASSWD: {REBOOT}"), "no passwordless sudo rule"),
        (String::from("root ALL=(ALL:ALL) ALL"), "requires a password"),
        (format!("Defaults requiretty\nnobody ALL=(root) NOPASSWD: {REBOOT}"), "requiretty"),
    ] {
        match detect_privilege(&rules).await {
            Privilege::Doubtful(reason) => assert!(reason.contains(expected), "{rules}: {reason}"),
            other => panic!("{rules}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn reports_missing_sudo() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start(
        "ForceCommand case \"$SSH_ORIGINAL_COMMAND\" in 'id -u') echo 1000;; *sudo*) exit 127;; *) exit 1;; esac",
    );
    let readiness = server.hosts().check_readiness(&test_node(), &[]).await.expect("readiness");
    assert_eq!(readiness.privilege, Privilege::Doubtful("sudo is not installed".to_owned()));
}
