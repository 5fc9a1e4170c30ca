//! The scripts that start and poll a patch command, run by a real shell behind a real SSH server.

use super::systems::StubHost;
use super::test_node;
use pitstop::backend::error::Error;
use pitstop::backend::host::{PatchLaunch, PatchProcess, patch_directory};
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::require;
use pitstop_testkit::rows::permit;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

/// Like systemd, it starts the command in the root directory and without the caller's environment.
const SYSTEMD_RUN: &str =
    "while [ \"$1\" != -- ]; do shift; done; shift; cd /; env -i setsid \"$@\" >/dev/null 2>&1 &";

/// A host with a stand-in for `systemd-run`, and a unique patch name whose directory is removed afterwards.
struct PatchHost {
    host: StubHost,
    name: String,
}

impl PatchHost {
    fn new(systemd_run: &str) -> Self {
        let host = StubHost::new(&[("systemd-run", systemd_run), ("from-login-path", "echo found")]);
        let name = format!("pitstop-test-{}-{}", std::process::id(), host.server.port);
        Self { host, name }
    }

    /// Starts a script over a connection that is dropped right away.
    async fn start(&self, script: &str) -> Result<PatchLaunch, Error> {
        let hosts = self.host.server.hosts();
        let permit = permit(Kind::Reboot, &["cp-1"]);
        hosts
            .start_patch(&test_node(), &self.name, &["sh", "-c", script], &permit, async {
                Ok(pitstop::backend::Clearance::issue(test_node().name))
            })
            .await
    }

    async fn poll_until(&self, is_over: impl Fn(PatchProcess, &str) -> bool) -> (PatchProcess, String) {
        let hosts = self.host.server.hosts();
        let mut output = String::new();
        let mut offset = 0;
        for _ in 0..500 {
            let status = hosts.patch_status(&test_node(), &self.name, offset).await.expect("a status");
            output.push_str(&status.output);
            offset = status.offset;
            if is_over(status.process, &output) {
                return (status.process, output);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("still waiting after {output:?}");
    }

    async fn wait(&self) -> (PatchProcess, String) {
        self.poll_until(|process, _| process != PatchProcess::Running).await
    }
}

impl Drop for PatchHost {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(patch_directory(&self.name));
    }
}

#[tokio::test]
async fn a_patch_runs_once_with_the_login_environment_and_no_stdin() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let script = "from-login-path; pwd; umask; echo 'a $HOME %n \"b\"' >&2; read -r answer || exit 7";
    let starts_but_fails = format!("{SYSTEMD_RUN} exit 1");
    for (systemd_run, launch) in [
        (SYSTEMD_RUN, PatchLaunch::Unit),
        ("exit 127", PatchLaunch::Detached),
        (starts_but_fails.as_str(), PatchLaunch::Detached),
    ] {
        let host = PatchHost::new(systemd_run);
        assert_eq!(host.wait().await.0, PatchProcess::Absent);
        let direct = host.host.server.hosts().run(&test_node(), &["sh", "-c", script]).await.expect("output");
        assert!(direct.stdout.starts_with("found\n"), "{direct:?}");
        assert_eq!(host.start(script).await.expect("started"), launch);
        host.start(script).await.expect_err("a second start");
        assert_eq!(host.wait().await, (PatchProcess::Exited(7), direct.stdout + &direct.stderr));
        let directory = std::path::PathBuf::from(patch_directory(&host.name));
        assert!(!directory.join("command").exists(), "the command line is not kept");
        let log = std::fs::metadata(directory.join("log")).expect("the log");
        assert_eq!(log.permissions().mode() & 0o777, 0o600);
    }
}

#[tokio::test]
async fn an_unfinished_line_is_readable_while_the_patch_runs() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let host = PatchHost::new("exit 127");
    let directory = patch_directory(&host.name);
    host.start(&format!("printf 'Continue? '; while [ -d {directory} ]; do sleep 0.1; done"))
        .await
        .expect("started");
    let seen = host.poll_until(|_, output| !output.is_empty()).await;
    assert_eq!(seen, (PatchProcess::Running, "Continue? ".to_owned()));
}

#[tokio::test]
async fn long_output_is_read_completely_before_the_exit_code() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let host = PatchHost::new("exit 127");
    host.start("yes line | head -n 120000").await.expect("started");
    let (process, output) = host.wait().await;
    assert_eq!((process, output.len()), (PatchProcess::Exited(0), 600_000));
}

#[tokio::test]
async fn a_patch_from_an_earlier_boot_is_lost_even_if_its_process_id_exists() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let host = PatchHost::new("exit 127");
    let directory = patch_directory(&host.name);
    std::fs::create_dir(&directory).expect("a directory");
    std::os::unix::fs::symlink("earlier-boot:1", format!("{directory}/pid")).expect("a link");
    assert_eq!(host.wait().await.0, PatchProcess::Lost);
}
