//! Tests that a node's host is resolved as `ssh NODE` would resolve it, and by each of its addresses. Also covers
//! quirks of real-world servers.

use super::server::{Server, public, run};
use pitstop::backend::dial::Dialer;
use pitstop::backend::error::Error;
use pitstop::backend::host::{Hosts, OpenSsh, SshOptions};
use pitstop::domain::host::HostQuestion;
use pitstop::domain::node::NodeRow;
use std::time::Duration;

/// A loopback address on which nothing listens.
const NOWHERE: &str = "127.0.0.9";

fn node(name: &str, addresses: &[&str]) -> NodeRow {
    let addresses: Vec<String> = addresses.iter().map(|address| (*address).to_owned()).collect();
    NodeRow { addresses: addresses.clone(), ..crate::rows::node(name, &addresses[0]) }
}

fn options(server: &Server, entry: &str) -> SshOptions {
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
        record: Some(server.path("record")),
        ..SshOptions::default()
    }
}

async fn ask(options: SshOptions, node: &NodeRow) -> Result<String, Error> {
    Ok(Hosts::new(options, Dialer::tcp()).run(node, &["echo", "here"]).await?.stdout)
}

#[tokio::test]
async fn a_host_is_found_by_its_name_and_by_each_of_its_addresses() {
    let server = Server::start("");
    let key = public(&server.path("host_ed25519"));
    for (what, entry, recorded, node) in [
        ("HostName", "Host cp-1\n  HostName 127.0.0.1", "127.0.0.1", node("cp-1", &[NOWHERE])),
        ("an entry without HostName", "Host cp-*", "127.0.0.1", node("cp-1", &["127.0.0.1"])),
        ("a key by name", "Host 127.*", "cp-1", node("cp-1", &["127.0.0.1"])),
        ("a key by another address", "Host *", NOWHERE, node("cp-1", &["127.0.0.1", NOWHERE])),
        ("a name that resolves", "Host *", "localhost", node("localhost", &[NOWHERE])),
        ("the second address", "Host *", "127.0.0.1", node("cp-1", &[NOWHERE, "127.0.0.1"])),
    ] {
        server.know(&format!("[{recorded}]:{} {key}\n", server.port));
        let options = options(&server, entry);
        assert_eq!(ask(options.clone(), &node).await.expect(what), "here\n", "{what}");
        if entry.contains("HostName") || node.name.as_str() == "localhost" {
            let config = server.path("ssh_config").display().to_string();
            let strict =
                ["-F", &config, "-oBatchMode=yes", "-oStrictHostKeyChecking=yes", node.name.as_str()];
            assert!(run("ssh", &[&strict[..], &["true"]].concat()).status.success(), "ssh itself: {what}");
        }
    }
}

#[tokio::test]
async fn a_shell_is_opened_by_the_way_that_led_there() {
    let server = Server::start("");
    let node = node("cp-1", &[NOWHERE]);
    let hosts = Hosts::new(options(&server, "Host cp-1\n  HostName 127.0.0.1"), Dialer::tcp());
    hosts.run(&node, &["true"]).await.expect("by its name");
    let words = hosts.login(&node).expect("a login");
    let words: Vec<&str> = words.iter().map(String::as_str).chain(["true"]).collect();
    assert!(run(words[0], &[&["-oBatchMode=yes"][..], &words[1..]].concat()).status.success(), "{words:?}");
}

#[tokio::test]
async fn another_machine_of_the_same_name_is_not_taken_for_the_node() {
    let server = Server::start("ForceCommand echo 0123456789abcdef");
    let key = public(&server.path("host_ed25519"));
    server.know(&format!("[localhost]:{} {key}\n", server.port));
    let mut node = node("localhost", &[NOWHERE]);
    node.machine_id = "0123456789abcdef".to_owned();
    ask(options(&server, "Host *"), &node).await.expect("its own machine");
    node.machine_id = "fedcba9876543210".to_owned();
    let error = ask(options(&server, "Host *"), &node).await.expect_err("another machine");
    assert!(error.kind.is_passing() && !error.to_string().contains("0123"), "{error}");
    // A host reached by the node's own address is accepted regardless of its machine ID.
    node.addresses.push("127.0.0.1".to_owned());
    ask(options(&server, "Host *"), &node).await.expect("by its address");
}

#[tokio::test]
async fn a_host_found_by_name_is_rejected_if_its_machine_id_is_unreadable() {
    let server = Server::start("ForceCommand false");
    let key = public(&server.path("host_ed25519"));
    server.know(&format!("[localhost]:{} {key}\n", server.port));
    let mut node = node("localhost", &[NOWHERE]);
    node.machine_id = "0123456789abcdef".to_owned();
    let hosts = Hosts::new(options(&server, "Host *"), Dialer::tcp());
    let error = hosts.run(&node, &["true"]).await.expect_err("an unverified host");
    assert!(error.to_string().contains("cannot read /etc/machine-id"), "{error}");
}

#[tokio::test]
async fn a_host_found_by_name_is_rejected_if_reading_its_machine_id_times_out() {
    let dir = tempfile::tempdir().expect("dir");
    let marker = dir.path().join("reading");
    let server = Server::start(&format!("ForceCommand touch {}; sleep 3", marker.display()));
    let key = public(&server.path("host_ed25519"));
    server.know(&format!("[localhost]:{} {key}\n", server.port));
    let mut node = node("localhost", &[NOWHERE]);
    node.machine_id = "0123456789abcdef".to_owned();
    let skip_ahead = async {
        while !marker.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(31)).await;
        tokio::time::resume();
    };
    let (result, ()) = tokio::join!(ask(options(&server, "Host *"), &node), skip_ahead);
    let error = result.expect_err("an unverified host");
    assert!(error.to_string().contains("timed out reading its machine ID"), "{error}");
}

#[tokio::test]
async fn a_command_that_reads_stdin_gets_end_of_input() {
    let server = Server::start("");
    let output = server.hosts().run(&super::node(), &["sh", "-c", "read -r answer"]).await.expect("no hang");
    assert_eq!(output.status, Some(1));
}

#[tokio::test]
async fn one_question_stays_of_several_ways_to_a_host_and_a_changed_key_leaves_none() {
    let server = Server::start("");
    let (key, other) = (public(&server.path("host_ed25519")), public(&server.path("good")));
    let node = node("localhost", &["127.0.0.1"]);
    for (known, asked) in [
        (String::new(), 1),
        // A host in another cluster has the same name.
        (format!("[localhost]:{} {other}\n", server.port), 1),
        (format!("[127.0.0.1]:{} {other}\n", server.port), 0),
    ] {
        server.know(&known);
        let hosts = Hosts::new(options(&server, "Host *"), Dialer::tcp());
        hosts.run(&node, &["true"]).await.expect_err("unknown");
        let questions = hosts.questions().borrow().clone();
        assert_eq!(questions.len(), asked, "{known}: {questions:?}");
        let Some(HostQuestion::HostKey(host)) = questions.first() else { continue };
        assert!(host.name.contains("127.0.0.1") && host.key == key, "{host:?}");
        hosts.trust(host).expect("recorded");
        assert_eq!(hosts.run(&node, &["echo", "here"]).await.expect("trusted").stdout, "here\n");
        std::fs::remove_file(server.path("record")).expect("removed");
    }
}

/// Runs many rounds, because whether a session is free in time for the next command depends on microseconds.
#[tokio::test]
async fn a_server_that_gives_few_sessions_answers_all_that_is_asked_at_once() {
    for most in [1, 2] {
        let server = Server::start(&format!("MaxSessions {most}"));
        let node = node("cp-1", &["127.0.0.1"]);
        for round in 1..=12 {
            let hosts = server.hosts();
            for _ in 0..3 {
                let asked = futures::future::join_all((0..8).map(|_| hosts.run(&node, &["echo", "here"])));
                let answers = tokio::time::timeout(Duration::from_mins(1), asked).await;
                for answer in answers.unwrap_or_else(|_| panic!("MaxSessions {most}, round {round}: no end"))
                {
                    assert_eq!(
                        answer.expect("its turn").stdout,
                        "here\n",
                        "MaxSessions {most}, round {round}"
                    );
                }
            }
            let log = std::fs::read_to_string(server.path("sshd.log")).expect("log");
            let logins = log.matches("Accepted publickey").count();
            assert!(logins <= 2 * round, "MaxSessions {most}: {logins} logins in {round} rounds");
        }
    }
}

#[tokio::test]
async fn start_files_that_print_are_named_as_the_cause() {
    let server = Server::start("ForceCommand echo Welcome to blue; sh -c \"$SSH_ORIGINAL_COMMAND\"");
    let error = server.hosts().boot_id(&node("cp-1", &["127.0.0.1"])).await.expect_err("noise");
    assert!(error.to_string().contains("the login's start files print text: Welcome to blue"), "{error}");
}
