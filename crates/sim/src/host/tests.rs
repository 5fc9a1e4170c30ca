//! Tests a host through an SSH client on an in-memory stream, with a paused clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use russh::client::{self, AuthResult};
use russh::keys::PrivateKeyWithHashAlg;
use russh::{ChannelMsg, ChannelOpenFailure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Facts, Files, Host, HostFaults, HostParts, Sudo};
use crate::etcd::EtcdSpec;
use crate::fault_injector::SharedFaults;
use crate::machine::{BOOT_DURATION, MachineSpec, RebootOutcome, SHUTDOWN_DURATION};
use crate::pki::ControlPlanePki;
use crate::wire::{self, Dial};
use crate::{Credentials, Ensemble, Machine, MemberFaults, Pace};

struct Fixture {
    host: Host,
    credentials: Credentials,
    _stop: tokio_util::sync::DropGuard,
}

fn setup(faults: HostFaults) -> Fixture {
    let stop = CancellationToken::new();
    let spec = MachineSpec {
        name: "cp-1".into(),
        address: "127.10.0.11".into(),
        control_plane: true,
        off: false,
        reboot: RebootOutcome::Normal,
        boot: BOOT_DURATION,
    };

    let machine = Machine::new(spec, Pace::default(), stop.clone());
    let credentials = Credentials::generate().unwrap();
    let pki = ControlPlanePki::issue(&credentials, "cp-1", "127.10.0.11", &[]).unwrap();
    let files = Files::for_control_plane(&credentials, &pki, &machine, "3.6.5", "v1.34.2").unwrap();
    let members = [(machine.clone(), MemberFaults::default())];
    let etcd = Ensemble::start(EtcdSpec::default(), "3.6.5", &members, Pace::default(), &stop);

    let echo: Dial = Arc::new(|| {
        let (client_end, mut server_end) = wire::pair();
        tokio::spawn(async move {
            let mut buf = [0; 4];
            server_end.read_exact(&mut buf).await.unwrap();
            server_end.write_all(&buf).await.unwrap();
        });
        Ok(client_end)
    });

    let facts = Facts {
        kernel: "6.8.0-87-generic".into(),
        os: "Ubuntu 24.04.3 LTS".into(),
        version: "v1.34.2".into(),
    };

    let services = BTreeMap::from([(2379, echo)]);
    let faults = SharedFaults::new(faults.into());
    let parts = HostParts { machine, facts, faults, files, etcd: Some(etcd), ports: services, infra: None };
    let host = Host::new(parts, &credentials, Pace::default(), stop.clone()).unwrap();
    Fixture { host, credentials, _stop: stop.drop_guard() }
}

struct AcceptAnyHostKey;

impl client::Handler for AcceptAnyHostKey {
    type Error = russh::Error;

    async fn check_server_key(
        &mut self,
        _key: &russh::keys::PublicKeyOrCertificate,
    ) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

impl Fixture {
    async fn login(&self) -> client::Handle<AcceptAnyHostKey> {
        let (client_end, server_end) = wire::pair();
        self.host.accept(server_end).unwrap();
        let mut session = client::connect_stream(Arc::default(), client_end, AcceptAnyHostKey).await.unwrap();
        let key = PrivateKeyWithHashAlg::new(Arc::new(self.credentials.operator_key().unwrap()), None);
        let result = session.authenticate_publickey("ops", key).await.unwrap();
        assert!(matches!(result, AuthResult::Success));
        session
    }

    async fn run_ok(&self, line: &str) -> String {
        let output = self.host.run(line).await;
        assert_eq!(output.status, 0, "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    async fn run_failing(&self, line: &str) -> (u32, String) {
        let output = self.host.run(line).await;
        (output.status, String::from_utf8(output.stderr).unwrap())
    }
}

/// Runs a command and returns its stdout, stderr and exit status. The status is `None` if the connection
/// dropped.
async fn exec(session: &client::Handle<AcceptAnyHostKey>, line: &str) -> (Vec<u8>, Vec<u8>, Option<u32>) {
    let mut channel = session.channel_open_session().await.unwrap();
    channel.exec(true, line).await.unwrap();

    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let mut status = None;
    while let Some(message) = channel.wait().await {
        match message {
            ChannelMsg::Data { data } => stdout.extend_from_slice(&data),
            ChannelMsg::ExtendedData { data, ext: 1 } => stderr.extend_from_slice(&data),
            ChannelMsg::ExitStatus { exit_status } => status = Some(exit_status),
            _ => {}
        }
    }
    (stdout, stderr, status)
}

#[tokio::test(start_paused = true)]
async fn exec_returns_stdout_stderr_and_status() {
    let fixture = setup(HostFaults::default());
    let session = fixture.login().await;
    let (stdout, _, status) = exec(&session, "cat /proc/sys/kernel/random/boot_id").await;
    assert_eq!(String::from_utf8(stdout).unwrap().trim(), fixture.host.machine().boot_id());
    assert_eq!(status, Some(0));
    let (stdout, stderr, status) = exec(&session, "mkfs /dev/sda").await;
    assert!(stdout.is_empty());
    assert!(String::from_utf8(stderr).unwrap().contains("command not found"));
    assert_eq!(status, Some(127));
}

#[tokio::test(start_paused = true)]
async fn rejects_unknown_key() {
    let fixture = setup(HostFaults::default());
    let other_credentials = Credentials::generate().unwrap();
    let (client_end, server_end) = wire::pair();
    fixture.host.accept(server_end).unwrap();
    let mut session = client::connect_stream(Arc::default(), client_end, AcceptAnyHostKey).await.unwrap();
    let key = PrivateKeyWithHashAlg::new(Arc::new(other_credentials.operator_key().unwrap()), None);
    assert!(!session.authenticate_publickey("ops", key).await.unwrap().success());
}

#[tokio::test(start_paused = true)]
async fn reboot_closes_connection_and_changes_boot_id() {
    let fixture = setup(HostFaults::default());
    let session = fixture.login().await;
    let before = fixture.host.machine().boot_id();
    let (_, _, status) = exec(&session, "sudo -n /usr/bin/systemctl reboot").await;
    assert_eq!(status, Some(0));
    sleep(SHUTDOWN_DURATION).await;
    assert!(session.is_closed());
    assert!(fixture.host.accept(wire::pair().1).is_err(), "it is off");
    sleep(BOOT_DURATION + Duration::from_secs(1)).await;
    let session = fixture.login().await;
    let (stdout, ..) = exec(&session, "cat /proc/sys/kernel/random/boot_id").await;
    assert_ne!(String::from_utf8(stdout).unwrap().trim(), before);
}

#[tokio::test(start_paused = true)]
async fn reboot_can_drop_connection_before_exit_status() {
    let fixture = setup(HostFaults { reboot_cuts: true, ..HostFaults::default() });
    let session = fixture.login().await;
    let (_, _, status) = exec(&session, "sudo -n /usr/bin/systemctl reboot").await;
    assert_eq!(status, None);
    assert!(fixture.host.machine().power().borrow().stopping);
}

#[tokio::test(start_paused = true)]
async fn refused_reboot_reports_reason() {
    let fixture = setup(HostFaults { reboot_inhibited: true, ..HostFaults::default() });
    let (status, text) = fixture.run_failing("sudo -n /usr/bin/systemctl reboot").await;
    assert!(status == 1 && text.starts_with("Operation inhibited by"), "{text}");
    assert!(fixture.run_ok("systemd-inhibit --list --mode=block").await.contains("unattended-upgr"));
    let (status, text) = fixture.run_failing("systemctl reboot").await;
    assert!(status == 1 && text.contains("Interactive authentication required"));
    assert!(!fixture.host.machine().power().borrow().stopping);
}

#[tokio::test(start_paused = true)]
async fn sudo_follows_configured_rules() {
    let fixture = setup(HostFaults::default());
    for (sudo, expected_run_status, expected_list_status) in
        [(Sudo::All, 0, 0), (Sudo::RebootOnly, 1, 0), (Sudo::Password, 1, 1), (Sudo::None, 1, 1)]
    {
        fixture.host.update_faults(|faults| faults.sudo = sudo);
        assert_eq!(fixture.host.run("sudo -n true").await.status, expected_run_status, "{sudo:?}");
        let listed = fixture.host.run("sudo -n -l /usr/bin/systemctl reboot").await.status;
        assert_eq!(listed, expected_list_status, "{sudo:?}");
    }
    fixture.host.update_faults(|faults| faults.sudo = Sudo::RebootOnly);
    assert!(fixture.run_ok("sudo -n -l -l").await.contains("Options: !authenticate"));
    assert_eq!(fixture.run_failing("sudo -n cat /etc/machine-id").await.1, "sudo: a password is required\n");
}

#[tokio::test(start_paused = true)]
async fn supports_pre_reboot_inspection_commands() {
    let fixture = setup(HostFaults { kexec_loaded: true, ..HostFaults::default() });
    for (line, expected) in [
        ("cat /sys/kernel/kexec_loaded", "1\n"),
        ("uname -r", "6.8.0-87-generic\n"),
        ("whoami", "ops\n"),
        ("id -u", "1000\n"),
        ("sudo -n id -u", "0\n"),
        ("systemctl is-system-running", "running\n"),
        ("systemctl list-jobs", "No jobs running.\n"),
        ("test -e /run/nextroot && echo soft || echo hard", "hard\n"),
        ("sh -c 'cat /proc/uptime | wc -l'", "1\n"),
        (
            "curl -fsS http://127.0.0.1:2381/readyz?verbose",
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
        ),
    ] {
        assert_eq!(fixture.run_ok(line).await, expected, "{line}");
    }

    assert!(fixture.run_ok("df -P /boot").await.contains("/dev/sda2"));
    assert!(fixture.run_ok("cat /etc/os-release").await.contains("VERSION_ID=\"24.04\""));
    let (status, text) = fixture.run_failing("cat /etc/kubernetes/pki/ca.key").await;
    assert_eq!((status, text.as_str()), (1, "cat: /etc/kubernetes/pki/ca.key: Permission denied\n"));
    assert!(fixture.run_ok("sudo -n cat /etc/kubernetes/pki/ca.key").await.contains("PRIVATE KEY"));
}

#[tokio::test(start_paused = true)]
async fn tar_archives_kubernetes_directory() {
    let fixture = setup(HostFaults::default());
    let session = fixture.login().await;
    let (stdout, stderr, status) = exec(&session, "sudo -n tar -C / -cf - etc/kubernetes").await;
    assert_eq!((status, stderr.len(), stdout.len() % 10_240), (Some(0), 0, 0));

    let names: Vec<String> = stdout
        .chunks(512)
        .filter(|block| &block[257..262] == b"ustar")
        .map(|block| String::from_utf8_lossy(&block[..100]).trim_end_matches('\0').to_owned())
        .collect();
    for name in ["etc/kubernetes/", "etc/kubernetes/pki/etcd/ca.key", "etc/kubernetes/manifests/etcd.yaml"] {
        assert!(names.iter().any(|entry| entry == name), "{name} is not in {names:?}");
    }

    let (_, stderr, status) = exec(&session, "tar -C / -cf - etc/kubernetes").await;
    assert_eq!(status, Some(2));
    assert!(String::from_utf8(stderr).unwrap().contains("Permission denied"));
}

#[tokio::test(start_paused = true)]
async fn forwards_only_to_open_local_ports() {
    let fixture = setup(HostFaults::default());
    let session = fixture.login().await;
    let channel = session.channel_open_direct_tcpip("127.0.0.1", 2379, "127.0.0.1", 1).await.unwrap();
    let mut stream = channel.into_stream();
    stream.write_all(b"ping").await.unwrap();

    let mut buf = [0; 4];
    stream.read_exact(&mut buf).await.unwrap();
    assert_eq!(&buf, b"ping");
    let error = session.channel_open_direct_tcpip("127.0.0.1", 80, "127.0.0.1", 1).await.unwrap_err();
    assert!(matches!(error, russh::Error::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed)));

    fixture.host.update_faults(|faults| faults.forwarding_prohibited = true);
    let error = session.channel_open_direct_tcpip("127.0.0.1", 2379, "127.0.0.1", 1).await.unwrap_err();
    let expected = ChannelOpenFailure::AdministrativelyProhibited;
    assert!(matches!(error, russh::Error::ChannelOpenFailure(reason) if reason == expected));
}
