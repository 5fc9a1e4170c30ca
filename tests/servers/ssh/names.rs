//! Tests that a node's host is resolved as `ssh NODE` would resolve it, and by each of its addresses. Also
//! covers quirks of real-world servers.

use super::server::{Server, read_public_key, run_program};
use pitstop::backend::dial::Dialer;
use pitstop::backend::error::Error;
use pitstop::backend::host::{Hosts, OpenSsh, SshOptions};
use pitstop::domain::cluster::host::SshPrompt;
use pitstop::domain::cluster::node::NodeRow;
use pitstop_testkit::require;
use std::time::Duration;

/// A loopback address on which nothing listens.
const UNUSED_ADDRESS: &str = "127.0.0.9";

fn node_with_addresses(name: &str, addresses: &[&str]) -> NodeRow {
    let addresses: Vec<String> = addresses.iter().map(|address| (*address).to_owned()).collect();
    NodeRow { addresses: addresses.clone(), ..pitstop_testkit::rows::node(name, &addresses[0]) }
}

fn options_with_config(server: &Server, entry: &str) -> SshOptions {
    let config = server.path("ssh_config");
    let path = |name: &str| server.path(name).display().to_string();
    let text = format!(
        "{entry}\n  User {}\n  IdentityFile {}\n  IdentityAgent none\nHost *\n  Port {}\n  UserKnownHostsFile {}\n  GlobalKnownHostsFile none\n",
        server.user,
        path("good"),
        server.port,
        path("known_hosts")
    );
    std::fs::write(&config, text).expect("write");

    SshOptions {
        openssh: Some(OpenSsh { program: "ssh".into(), config: Some(config) }),
        accepted_keys_file: Some(server.path("record")),
        ..SshOptions::default()
    }
}

async fn run_echo(options: SshOptions, node: &NodeRow) -> Result<String, Error> {
    Ok(Hosts::new(options, Dialer::tcp()).run(node, &["echo", "here"]).await?.stdout)
}

#[tokio::test]
async fn resolves_host_by_name_and_by_each_address() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let key = read_public_key(&server.path("host_ed25519"));
    for (case, entry, recorded, node) in [
        (
            "HostName",
            "Host cp-1\n  HostName 127.0.0.1",
            "127.0.0.1",
            node_with_addresses("cp-1", &[UNUSED_ADDRESS]),
        ),
        ("an entry without HostName", "Host cp-*", "127.0.0.1", node_with_addresses("cp-1", &["127.0.0.1"])),
        ("a key by name", "Host 127.*", "cp-1", node_with_addresses("cp-1", &["127.0.0.1"])),
        (
            "a key by another address",
            "Host *",
            UNUSED_ADDRESS,
            node_with_addresses("cp-1", &["127.0.0.1", UNUSED_ADDRESS]),
        ),
        ("a name that resolves", "Host *", "localhost", node_with_addresses("localhost", &[UNUSED_ADDRESS])),
        (
            "the second address",
            "Host *",
            "127.0.0.1",
            node_with_addresses("cp-1", &[UNUSED_ADDRESS, "127.0.0.1"]),
        ),
    ] {
        server.set_known_hosts(&format!("[{recorded}]:{} {key}\n", server.port));
        let options = options_with_config(&server, entry);
        assert_eq!(run_echo(options.clone(), &node).await.expect(case), "here\n", "{case}");
        if entry.contains("HostName") || node.name.as_str() == "localhost" {
            let config = server.path("ssh_config").display().to_string();
            let strict =
                ["-F", &config, "-oBatchMode=yes", "-oStrictHostKeyChecking=yes", node.name.as_str()];
            assert!(
                run_program("ssh", &[&strict[..], &["true"]].concat()).status.success(),
                "ssh itself: {case}"
            );
        }
    }
}

#[tokio::test]
async fn shell_command_uses_route_that_worked() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let node = node_with_addresses("cp-1", &[UNUSED_ADDRESS]);
    let hosts = Hosts::new(options_with_config(&server, "Host cp-1\n  HostName 127.0.0.1"), Dialer::tcp());
    hosts.run(&node, &["true"]).await.expect("by its name");
    let argv = hosts.ssh_command(&node).expect("a login");
    let argv: Vec<&str> = argv.iter().map(String::as_str).chain(["true"]).collect();
    assert!(
        run_program(argv[0], &[&["-oBatchMode=yes"][..], &argv[1..]].concat()).status.success(),
        "{argv:?}"
    );
}

#[tokio::test]
async fn rejects_other_machine_with_same_name() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("ForceCommand echo 0123456789abcdef");
    let key = read_public_key(&server.path("host_ed25519"));
    server.set_known_hosts(&format!("[localhost]:{} {key}\n", server.port));
    let mut node = node_with_addresses("localhost", &[UNUSED_ADDRESS]);
    node.machine_id = "0123456789abcdef".to_owned();
    run_echo(options_with_config(&server, "Host *"), &node).await.expect("its own machine");
    node.machine_id = "fedcba9876543210".to_owned();
    let error = run_echo(options_with_config(&server, "Host *"), &node).await.expect_err("another machine");
    assert!(error.kind.is_transient() && !error.to_string().contains("0123"), "{error}");
    // A host reached by the node's own address is accepted regardless of its machine ID.
    node.addresses.push("127.0.0.1".to_owned());
    run_echo(options_with_config(&server, "Host *"), &node).await.expect("by its address");
}

#[tokio::test]
async fn a_host_found_by_name_is_rejected_if_its_machine_id_is_unreadable() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("ForceCommand false");
    let key = read_public_key(&server.path("host_ed25519"));
    server.set_known_hosts(&format!("[localhost]:{} {key}\n", server.port));
    let mut node = node_with_addresses("localhost", &[UNUSED_ADDRESS]);
    node.machine_id = "0123456789abcdef".to_owned();
    let hosts = Hosts::new(options_with_config(&server, "Host *"), Dialer::tcp());
    let error = hosts.run(&node, &["true"]).await.expect_err("an unverified host");
    assert!(error.to_string().contains("cannot read /etc/machine-id"), "{error}");
}

#[tokio::test]
async fn a_host_found_by_name_is_rejected_if_reading_its_machine_id_times_out() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let dir = tempfile::tempdir().expect("dir");
    let marker = dir.path().join("reading");
    let server = Server::start(&format!("ForceCommand touch {}; sleep 3", marker.display()));
    let key = read_public_key(&server.path("host_ed25519"));
    server.set_known_hosts(&format!("[localhost]:{} {key}\n", server.port));

    let mut node = node_with_addresses("localhost", &[UNUSED_ADDRESS]);
    node.machine_id = "0123456789abcdef".to_owned();

    let skip_ahead = async {
        while !marker.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(31)).await;
        tokio::time::resume();
    };

    let (result, ()) = tokio::join!(run_echo(options_with_config(&server, "Host *"), &node), skip_ahead);
    let error = result.expect_err("an unverified host");
    assert!(error.to_string().contains("timed out reading its machine ID"), "{error}");
}

#[tokio::test]
async fn a_command_that_reads_stdin_gets_end_of_input() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let output =
        server.hosts().run(&super::test_node(), &["sh", "-c", "read -r answer"]).await.expect("no hang");
    assert_eq!(output.status, Some(1));
}

#[tokio::test]
async fn prompts_once_per_host_and_never_for_changed_key() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let key = read_public_key(&server.path("host_ed25519"));
    let other = read_public_key(&server.path("good"));
    let node = node_with_addresses("localhost", &["127.0.0.1"]);
    for (known_hosts, expected_prompts) in [
        (String::new(), 1),
        (format!("[localhost]:{} {other}\n", server.port), 0),
        (format!("[127.0.0.1]:{} {other}\n", server.port), 0),
    ] {
        server.set_known_hosts(&known_hosts);
        let hosts = Hosts::new(options_with_config(&server, "Host *"), Dialer::tcp());
        hosts.run(&node, &["true"]).await.expect_err("unknown");
        let prompts = hosts.watch_prompts().borrow().clone();
        assert_eq!(prompts.len(), expected_prompts, "{known_hosts}: {prompts:?}");
        let Some(SshPrompt::HostKey(host)) = prompts.first() else { continue };
        assert!(host.name.contains("127.0.0.1") && host.key == key, "{host:?}");
        hosts.trust(host).expect("recorded");
        assert_eq!(hosts.run(&node, &["echo", "here"]).await.expect("trusted").stdout, "here\n");
        std::fs::remove_file(server.path("record")).expect("removed");
    }
}

#[tokio::test]
async fn changed_key_is_a_mismatch_on_every_route() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let old = read_public_key(&server.path("good"));
    let node = node_with_addresses("cp-1", &["127.0.0.1", UNUSED_ADDRESS]);

    for recorded in ["cp-1", "127.0.0.1", UNUSED_ADDRESS] {
        server.set_known_hosts(&format!("[{recorded}]:{} {old}\n", server.port));
        let hosts = Hosts::new(options_with_config(&server, "Host *"), Dialer::tcp());
        let prompts = hosts.watch_prompts();

        let error = hosts.run(&node, &["true"]).await.expect_err("a changed key");
        assert!(!prompts.has_changed().expect("a client"), "{recorded}");
        assert!(error.message.contains("known_hosts:1"), "{error}");
    }

    // A node of another cluster has the same name, and the user has verified this one by its address.
    let key = read_public_key(&server.path("host_ed25519"));
    server.set_known_hosts(&format!("[cp-1]:{0} {old}\n[127.0.0.1]:{0} {key}\n", server.port));
    run_echo(options_with_config(&server, "Host *"), &node).await.expect("a known key");
}

/// Runs many rounds, because whether a session is free in time for the next command depends on microseconds.
#[tokio::test]
async fn concurrent_commands_succeed_with_low_max_sessions() {
    require!("sshd", "ssh", "ssh-keygen");
    for max_sessions in [1, 2] {
        let server = Server::start(&format!("MaxSessions {max_sessions}"));
        let node = node_with_addresses("cp-1", &["127.0.0.1"]);
        for round in 1..=12 {
            let hosts = server.hosts();
            for _ in 0..3 {
                let commands = futures::future::join_all((0..8).map(|_| hosts.run(&node, &["echo", "here"])));
                let results = tokio::time::timeout(Duration::from_mins(1), commands).await;
                for result in
                    results.unwrap_or_else(|_| panic!("MaxSessions {max_sessions}, round {round}: no end"))
                {
                    assert_eq!(
                        result.expect("succeeds").stdout,
                        "here\n",
                        "MaxSessions {max_sessions}, round {round}"
                    );
                }
            }

            let log = std::fs::read_to_string(server.path("sshd.log")).expect("log");
            let logins = log.matches("Accepted publickey").count();
            assert!(logins <= 2 * round, "MaxSessions {max_sessions}: {logins} logins in {round} rounds");
        }
    }
}

#[tokio::test]
async fn reports_output_of_shell_startup_files() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("ForceCommand echo Welcome to blue; sh -c \"$SSH_ORIGINAL_COMMAND\"");
    let error =
        server.hosts().boot_id(&node_with_addresses("cp-1", &["127.0.0.1"])).await.expect_err("noise");
    assert!(
        error.to_string().contains("the SSH user's shell startup files print output: Welcome to blue"),
        "{error}"
    );
}

#[tokio::test]
async fn never_bypasses_a_jump_host_that_fails() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let node = node_with_addresses("localhost", &["127.0.0.1"]);
    for pattern in ["localhost", "127.0.0.1"] {
        let options =
            options_with_config(&server, &format!("Host {pattern}\n  ProxyJump {UNUSED_ADDRESS}\nHost *"));
        run_echo(options.clone(), &node).await.expect_err(pattern);
        let shell = Hosts::new(options, Dialer::tcp()).ssh_command(&node).expect("a command");
        assert_eq!(shell.last().map(String::as_str), Some(pattern));
    }
}
