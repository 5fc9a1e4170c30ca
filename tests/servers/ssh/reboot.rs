//! Tests the reboot request against a server that runs a stub script instead of the command.

use super::server::Server;
use super::test_node;
use pitstop::backend::Clearance;
use pitstop::backend::error::Error;
use pitstop::backend::host::RebootResponse;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::{require, rows};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const BOOT_ID: &str = "11111111-2222-3333-4444-555555555555";

/// Starts a server that runs a stub script for every command. `on_reboot` is the shell code that handles a
/// reboot request.
fn reboot_stub_server(on_reboot: &str) -> Server {
    let dir = tempfile::tempdir().expect("dir").keep();
    let script = dir.join("answer");
    let text = format!(
        "#!/bin/sh\necho \"$SSH_ORIGINAL_COMMAND\" >> {}/asked\ncase \"$SSH_ORIGINAL_COMMAND\" in\n\
         'id -u') echo 1000 ;;\n'cat /proc/sys/kernel/random/boot_id') echo {BOOT_ID} ;;\n\
         'sudo -n /usr/bin/systemctl reboot') {on_reboot} ;;\n*) exit 127 ;;\nesac\n",
        dir.display()
    );
    std::fs::write(&script, text).expect("write");
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).expect("mode");
    // `exec` makes the script a child of sshd, whichever login shell the user has.
    Server::start(&format!("ForceCommand exec {}", script.display()))
}

async fn request_reboot(on_reboot: &str, boot_id: &str) -> (Result<RebootResponse, Error>, Vec<String>) {
    let server = reboot_stub_server(on_reboot);
    let mut node = test_node();
    boot_id.clone_into(&mut node.boot_id);

    let result = server
        .hosts()
        .reboot(&node, &rows::permit(Kind::Reboot, &["cp-1"]), async { Ok(Clearance::issue("cp-1".into())) })
        .await;

    let config = std::fs::read_to_string(server.path("sshd_config")).expect("config");
    let script =
        config.lines().find_map(|line| line.strip_prefix("ForceCommand exec ")).expect("script").to_owned();
    let commands =
        std::fs::read_to_string(PathBuf::from(&script).with_file_name("asked")).unwrap_or_default();
    std::fs::remove_dir_all(PathBuf::from(script).parent().expect("dir")).expect("remove");
    let commands = commands.lines().filter(|line| line.contains("systemctl")).map(str::to_owned).collect();
    (result, commands)
}

/// A shutdown can kill the command that requested it. bash replaces itself with the command, so sshd reports
/// the signal; dash waits for the command and exits with a status.
#[tokio::test]
async fn killed_reboot_command_has_unknown_outcome() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    for signal in ["HUP", "TERM", "KILL"] {
        let kill = format!("sh -c 'kill -{signal} $$'");
        for on_reboot in [format!("exec {kill}"), format!("{kill}; exit $?")] {
            let (result, commands) = request_reboot(&on_reboot, BOOT_ID).await;
            assert_eq!(result.expect_err("killed").kind, FailureKind::Timeout, "{on_reboot}");
            assert_eq!(commands.len(), 1);
        }
    }
    // A forced command that relays the request with ssh exits with 255 when the host goes down.
    let (result, _) = request_reboot("exit 255", BOOT_ID).await;
    assert_eq!(result.expect_err("connection lost").kind, FailureKind::Timeout);
}

#[tokio::test]
async fn requests_reboot_once_and_reports_result() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let single_request = vec!["sudo -n /usr/bin/systemctl reboot".to_owned()];
    let (result, commands) = request_reboot("exit 0", BOOT_ID).await;
    assert_eq!(result.expect("requested"), RebootResponse::Requested { status: Some(0) });
    assert_eq!(commands, single_request);

    let (result, commands) = request_reboot("kill -9 $PPID; sleep 5", "").await;
    assert_eq!(result.expect("cut without a status"), RebootResponse::Requested { status: None });
    assert_eq!(commands, single_request);

    let (result, commands) = request_reboot("echo 'sudo: a password is required' >&2; exit 1", BOOT_ID).await;
    let error = result.expect_err("refused");
    assert_eq!((error.kind, error.code), (FailureKind::Refused, Some(1)));
    assert!(error.to_string().contains("sudo: a password is required"), "{error}");
    assert_eq!(commands, single_request);

    let (result, commands) = request_reboot("exit 0", "99999999-2222-3333-4444-555555555555").await;
    assert_eq!(result.expect_err("another host").kind, FailureKind::Identity);
    assert_eq!(commands, Vec::<String>::new(), "the wrong host received a reboot request");

    let server = reboot_stub_server("exit 0");
    let denied = server
        .hosts()
        .reboot(&test_node(), &rows::permit(Kind::Reboot, &["cp-2"]), async {
            Ok(Clearance::issue("cp-1".into()))
        })
        .await;
    assert_eq!(denied.expect_err("not covered").kind, FailureKind::Denied);
}
