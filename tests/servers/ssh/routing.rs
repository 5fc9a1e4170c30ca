//! Tests how a host is reached: the user's SSH configuration, jump hosts and malicious host names.

use super::server::{Server, generate_key, read_public_key, run_checked};
use super::{test_node, whoami};
use pitstop::backend::dial::Dialer;
use pitstop::backend::host::{Hosts, OpenSsh, SshOptions};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::host::SshPrompt;
use pitstop_testkit::require;
use std::path::PathBuf;

fn openssh_with_config(config: PathBuf) -> OpenSsh {
    OpenSsh { program: "ssh".into(), config: Some(config) }
}

#[tokio::test]
async fn uses_ssh_config_unless_overridden() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let config = server.path("ssh_config");
    let text = format!(
        "Host 127.0.0.1\n  User {}\n  Port {}\n  IdentityFile {}\n  UserKnownHostsFile {}\n  GlobalKnownHostsFile none\n\
         Match host cp-9 exec \"false\"\n  User nobody-at-all\n",
        server.user,
        server.port,
        server.path("good").display(),
        server.path("known_hosts").display()
    );
    std::fs::write(&config, text).expect("write");

    let options = SshOptions {
        use_agent: false,
        openssh: Some(openssh_with_config(config.clone())),
        ..SshOptions::default()
    };
    assert_eq!(whoami(options.clone()).await.expect("all of it from ssh -G"), server.user);

    let wrong = generate_key(server.dir.path(), "wrong", "ed25519", "");
    let error =
        whoami(SshOptions { identity_files: vec![wrong], ..options.clone() }).await.expect_err("ours wins");
    assert!(error.to_string().contains("wrong: rejected"), "{error}");

    std::fs::write(&config, "Hots *\n").expect("write");
    let error = whoami(options.clone()).await.expect_err("broken");
    assert!(error.to_string().contains("ad configuration option"), "{error}");
    // Without the `ssh` binary, only pitstop's own settings apply.
    let missing = OpenSsh { program: server.path("no-ssh"), config: None };
    assert_eq!(
        whoami(SshOptions { openssh: Some(missing), ..server.options() }).await.expect("ours"),
        server.user
    );
}

fn jump_options(jump: &Server, inner: &Server) -> SshOptions {
    SshOptions {
        port: Some(inner.port),
        jump_hosts: Some(vec![format!("{}@127.0.0.1:{}", jump.user, jump.port)]),
        accepted_keys_file: Some(jump.path("record")),
        ..jump.options()
    }
}

#[tokio::test]
async fn rejects_jump_host_with_changed_key() {
    require!("sshd", "ssh", "ssh-keygen");
    let jump = Server::start("");
    let inner = Server::start("");
    let inner_key = read_public_key(&inner.path("host_ed25519"));
    let recorded = read_public_key(&jump.path("good"));
    jump.set_known_hosts(&format!(
        "[127.0.0.1]:{} {recorded}\n[127.0.0.1]:{} {inner_key}\n",
        jump.port, inner.port
    ));

    let hosts = Hosts::new(jump_options(&jump, &inner), Dialer::tcp());
    let error = hosts.run(&test_node(), &["true"]).await.expect_err("the jump host's key has changed");
    assert_eq!(error.kind, FailureKind::Identity);

    let message = error.to_string();
    assert!(
        message.contains("jump host 127.0.0.1") && message.contains("does not match the one in"),
        "{message}"
    );
    assert_eq!(*hosts.watch_prompts().borrow(), Vec::<SshPrompt>::new());

    let log = std::fs::read_to_string(inner.path("sshd.log")).expect("log");
    assert!(!log.contains("Accepted"), "{log}");
}

#[tokio::test]
async fn connects_through_jump_host_and_verifies_both_keys() {
    require!("sshd", "ssh", "ssh-keygen");
    let jump = Server::start("");
    let inner = Server::start("");
    inner.authorize(&jump.path("good"));

    let trust_hosts = |with_jump: bool, with_inner: bool| {
        let mut text = String::new();
        for (server, is_trusted) in [(&jump, with_jump), (&inner, with_inner)] {
            if is_trusted {
                text += &format!(
                    "[127.0.0.1]:{} {}\n",
                    server.port,
                    read_public_key(&server.path("host_ed25519"))
                );
            }
        }
        jump.set_known_hosts(&text);
    };

    let options = jump_options(&jump, &inner);
    trust_hosts(true, true);
    let hosts = Hosts::new(options.clone(), Dialer::tcp());
    let output =
        hosts.run(&test_node(), &["sh", "-c", "echo $SSH_CONNECTION"]).await.expect("through the jump host");
    assert!(output.stdout.trim().ends_with(&format!(" 127.0.0.1 {}", inner.port)), "{output:?}");

    let log = std::fs::read_to_string(jump.path("sshd.log")).expect("log");
    assert!(log.contains("Accepted publickey"), "{log}");

    // Both host keys must be known, and each prompt names its own host.
    trust_hosts(false, true);
    let hosts = Hosts::new(options.clone(), Dialer::tcp());
    let error = hosts.run(&test_node(), &["true"]).await.expect_err("the jump host is unknown");
    assert_eq!(error.kind, FailureKind::Identity);
    assert!(error.to_string().contains("jump host 127.0.0.1"), "{error}");
    let prompts = hosts.watch_prompts().borrow().clone();
    assert!(matches!(&prompts[..], [SshPrompt::HostKey(host)] if host.node.is_none()), "{prompts:?}");
    trust_hosts(true, false);
    let hosts = Hosts::new(options.clone(), Dialer::tcp());
    let error = hosts.run(&test_node(), &["true"]).await.expect_err("the node is unknown");
    assert!(error.to_string().contains("cp-1 (127.0.0.1"), "{error}");

    // `ProxyJump` works the same way.
    trust_hosts(true, true);
    let config = jump.path("ssh_config");
    let text = format!(
        "Host 127.0.0.1\n  ProxyJump {}@localhost:{}\nHost localhost\n  HostName 127.0.0.1\n",
        jump.user, jump.port
    );
    std::fs::write(&config, text).expect("write");
    let by_config =
        SshOptions { jump_hosts: None, openssh: Some(openssh_with_config(config)), ..options.clone() };
    assert_eq!(whoami(by_config).await.expect("ProxyJump"), inner.user);

    drop(jump);
    let error =
        Hosts::new(options, Dialer::tcp()).run(&test_node(), &["true"]).await.expect_err("no jump host");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");
}

#[tokio::test]
async fn rejects_shell_and_option_injection_in_addresses() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let marker = server.path("mark");
    let config = server.path("ssh_config");
    std::fs::write(&config, format!("Match exec \"touch {}-%h\"\n  User x\n", marker.display()))
        .expect("write");

    for address in [
        format!("-oProxyCommand=touch {}", marker.display()),
        format!("$(touch {})", marker.display()),
        format!("127.0.0.1;touch {}", marker.display()),
        format!("`touch {}`", marker.display()),
        "a\nProxyCommand x".to_owned(),
        "-G".to_owned(),
    ] {
        let mut hostile = test_node();
        hostile.address = Some(address.clone());
        let options = SshOptions { openssh: Some(openssh_with_config(config.clone())), ..server.options() };
        let hosts = Hosts::new(options, Dialer::tcp());
        let error = hosts.run(&hostile, &["true"]).await.expect_err(&address);
        assert_eq!(error.kind, FailureKind::Denied, "{error}");
    }

    let entries = std::fs::read_dir(server.dir.path()).expect("dir").flatten();
    let markers: Vec<_> =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("mark")).collect();
    assert!(markers.is_empty(), "{markers:?}");

    // A malicious node name is only ever displayed.
    let mut hostile_name = test_node();
    hostile_name.name = "$(touch x); -oProxyCommand=y".into();

    let output = server
        .hosts()
        .run(&hostile_name, &["echo", "hello"])
        .await
        .expect("the name is no part of a command");
    assert_eq!(output.stdout, "hello\n");

    run_checked(
        "ssh-keygen",
        &[
            "-F",
            &format!("[127.0.0.1]:{}", server.port),
            "-f",
            &server.path("known_hosts").display().to_string(),
        ],
    );
}
