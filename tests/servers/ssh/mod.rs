//! Tests the host backend against a real OpenSSH server on loopback. These tests cannot reboot the test
//! machine: whenever a reboot is requested, the server runs a test script instead of the command.

mod login;
mod machine;
mod names;
mod options;
mod patch;
mod reboot;
mod routing;
mod runs;
mod server;
mod sudo;
mod systems;
mod upgrades;

use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::error::Error;
use pitstop::backend::host::{ArchiveContents, Hosts, SshOptions};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::host::Privilege;
use pitstop::domain::cluster::node::NodeRow;
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::{require, rows};
use server::{Agent, Server, generate_key, read_public_key, run_checked, run_program};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

/// Returns the node that the test server represents.
fn test_node() -> NodeRow {
    rows::node("cp-1", "127.0.0.1")
}

async fn whoami(options: SshOptions) -> Result<String, Error> {
    let output = Hosts::new(options, Dialer::tcp()).run(&test_node(), &["id", "-un"]).await?;
    assert_eq!(output.status, Some(0), "{output:?}");
    Ok(output.stdout.trim().to_owned())
}

#[tokio::test]
async fn authenticates_with_each_key_type_and_reports_rejected_keys() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let options_with = |files: &[PathBuf]| SshOptions { identity_files: files.to_vec(), ..server.options() };
    assert_eq!(whoami(server.options()).await.expect("ed25519"), server.user);
    for kind in ["rsa", "ecdsa"] {
        // The SSH library cannot read one ECDSA key in 512, whose private number is a byte shorter.
        let mut keys = (0..3).map(|at| generate_key(server.dir.path(), &format!("{kind}{at}"), kind, ""));
        let key = keys.find(|key| russh::keys::load_secret_key(key, None).is_ok()).expect(kind);
        server.authorize(&key);
        assert_eq!(whoami(options_with(&[key])).await.expect(kind), server.user);
    }
    let pem = generate_key(server.dir.path(), "pem", "rsa", "");
    server.authorize(&pem);
    run_checked("ssh-keygen", &["-q", "-p", "-N", "", "-m", "PEM", "-f", &pem.display().to_string()]);
    assert!(std::fs::read_to_string(&pem).expect("key").contains("BEGIN RSA PRIVATE KEY"));
    assert_eq!(whoami(options_with(&[pem])).await.expect("PKCS#1"), server.user);

    let wrong = generate_key(server.dir.path(), "wrong", "ed25519", "");
    let locked = generate_key(server.dir.path(), "locked", "ed25519", "open sesame");
    let open = generate_key(server.dir.path(), "open", "ed25519", "");
    std::fs::set_permissions(&open, std::fs::Permissions::from_mode(0o644)).expect("mode");

    let files = [wrong, locked, open, server.path("none")];
    let error = whoami(options_with(&files)).await.expect_err("no key fits");
    assert_eq!(error.kind, FailureKind::Unauthorized);

    let message = error.to_string();
    for part in [
        "wrong: rejected",
        "locked: requires a passphrase",
        "open: permissions are too open",
        "none: No such file",
    ] {
        assert!(message.contains(part), "{part}: {message}");
    }

    let identity_files = [&files[..1], &[server.path("good")]].concat();
    assert_eq!(whoami(options_with(&identity_files)).await.expect("the second key"), server.user);
}

#[tokio::test]
async fn authenticates_with_agent_for_encrypted_key_file() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let agent = Agent::start(server.dir.path());
    let options = |files: Vec<PathBuf>| SshOptions {
        identity_files: files,
        use_agent: true,
        agent_socket: Some(agent.socket.clone()),
        ..server.options()
    };
    let error = whoami(options(vec![server.path("none")])).await.expect_err("no keys");
    assert!(error.to_string().contains("agent: no keys loaded"), "{error}");

    // Load more keys than the server allows attempts, with the right one last. The public key file identifies
    // it.
    for number in 0..8 {
        agent.add(&generate_key(server.dir.path(), &format!("other{number}"), "ed25519", ""));
    }
    let key = generate_key(server.dir.path(), "agent_rsa", "rsa", "");
    agent.add(&key);
    server.authorize(&key);
    run_checked("ssh-keygen", &["-q", "-p", "-N", "open sesame", "-f", &key.display().to_string()]);
    assert_eq!(whoami(options(vec![key])).await.expect("by the agent"), server.user);

    let missing_agent =
        SshOptions { agent_socket: Some(server.path("gone")), use_agent: true, ..server.options() };
    assert_eq!(whoami(missing_agent).await.expect("the file does without the agent"), server.user);
}

#[tokio::test]
async fn host_key_verification_matches_openssh() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::with_host_keys(&["ed25519", "rsa"], "");
    let port = server.port;
    let name = format!("[127.0.0.1]:{port}");

    let [ed, rsa, other] = ["host_ed25519", "host_rsa", "good"].map(|key| read_public_key(&server.path(key)));
    let other_rsa = read_public_key(&generate_key(server.dir.path(), "foreign_rsa", "rsa", ""));
    let trusted = [
        format!("{name} {ed}\n"),
        format!("# comment\n\n{name} {ed} comment\n"),
        format!("{name}\t{}\n", ed.replace(' ', "\t")),
        format!("  {name}   {}\n", ed.replace(' ', "   ")),
        format!("[127.0.0.*]:{port} {ed}\n"),
        format!("[127.0.0.?]:* {ed}\n"),
        format!("other,{name} {ed}\n"),
        format!("127.0.0.1 {ed}\n"),
        format!("{name} {rsa}\n"),
        format!("{name} {other_rsa}\n{name} {ed}\n"),
        format!("@revoked * {other}\n{name} {ed}\n"),
    ];

    let refused = [
        (String::new(), "unknown"),
        (format!("127.0.0.2 {ed}\n"), "unknown"),
        (format!("[127.0.0.1]:1 {ed}\n"), "unknown"),
        (format!("{name},!{name} {ed}\n"), "unknown"),
        (format!("{name} {other}\n"), "does not match the one in"),
        (format!("127.0.0.1 {other}\n"), "unknown"),
        (format!("{name} {ed}\n@revoked * {ed}\n"), "is revoked"),
        (format!("@revoked {name} {ed}\n{name} {ed}\n"), "is revoked"),
        (format!("@cert-authority {name} {ed}\n"), "is unsigned or signed by a different one"),
    ];

    // A host must be reported as unknown exactly when `ssh-keygen -F` does not find it.
    let file = server.path("known_hosts").display().to_string();
    let is_found = || run_program("ssh-keygen", &["-F", &name, "-f", &file]).status.success();
    for text in &trusted {
        server.set_known_hosts(text);
        assert!(server.is_trusted_by_openssh(), "OpenSSH itself: {text}");
        // An entry without a port applies to every port, provided that its key matches.
        assert!(is_found() || text.starts_with("127.0.0.1 "), "ssh-keygen -F: {text}");
        assert_eq!(whoami(server.options()).await.expect(text), server.user);
    }

    for (text, expected) in &refused {
        server.set_known_hosts(text);
        assert_eq!(is_found(), *expected != "unknown", "ssh-keygen -F: {text}");
        assert!(!server.is_trusted_by_openssh(), "OpenSSH itself: {text}");
        let error = whoami(server.options()).await.expect_err(text);
        assert_eq!(error.kind, FailureKind::Identity, "{error}");
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }

    // Both clients trust an entry that ssh-keygen has hashed.
    server.set_known_hosts(&format!("{name} {ed}\n"));
    run_checked("ssh-keygen", &["-q", "-H", "-f", &file]);
    assert!(std::fs::read_to_string(&file).expect("file").starts_with("|1|") && is_found());
    assert!(server.is_trusted_by_openssh());
    assert_eq!(whoami(server.options()).await.expect("hashed"), server.user);

    // Stricter than OpenSSH: a malformed entry for the host rejects it.
    server.set_known_hosts(&format!("{name} ssh-ed25519 AAAA\n{name} {ed}\n"));

    let error = whoami(server.options()).await.expect_err("broken line");
    assert!(
        error.to_string().contains("could not read ") && error.to_string().contains("known_hosts:1: "),
        "{error}"
    );
}

#[tokio::test]
async fn unknown_host_is_trusted_once_in_known_hosts() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    server.set_known_hosts("");
    let error = whoami(server.options()).await.expect_err("unknown");
    assert!(error.to_string().contains("unknown host key"), "{error}");
    assert!(error.hint.as_deref().is_some_and(|hint| hint.contains("log in once with ssh")), "{error}");
    server.set_known_hosts(&format!(
        "[127.0.0.1]:{} {}\n",
        server.port,
        read_public_key(&server.path("host_ed25519"))
    ));
    assert!(server.is_trusted_by_openssh());
    assert_eq!(whoami(server.options()).await.expect("added"), server.user);
}

#[tokio::test]
async fn preserves_arguments_output_and_exit_status() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let hosts = server.hosts();
    let node = test_node();
    let script = "printf out; printf err >&2; exit 7";
    let output = hosts.run(&node, &["sh", "-c", script]).await.expect("ran");
    assert_eq!((output.stdout.as_str(), output.stderr.as_str(), output.status), ("out", "err", Some(7)));

    let special_args = ["a b", "$(id)", "it's", "*", "", "\n", ";"];
    let argv = [&["printf", "%s|"], &special_args[..]].concat();
    let output = hosts.run(&node, &argv).await.expect("ran");
    assert_eq!(output.stdout, special_args.map(|arg| format!("{arg}|")).concat());

    let output = hosts.run(&node, &["no-such-program"]).await.expect("ran");
    assert_eq!(output.status, Some(127));
    let output = hosts.run(&node, &["sh", "-c", "kill -TERM $$"]).await.expect("ran");
    assert_eq!((output.status, output.signal.as_deref()), (None, Some("TERM")));

    // A shell that outlives the command reports the signal as a status.
    let output = hosts.run(&node, &["sh", "-c", "sh -c 'kill -TERM $$'; exit $?"]).await.expect("ran");
    assert_eq!((output.status, output.signal.as_deref()), (None, Some("TERM")));
    let output = hosts.run(&node, &["head", "-c", "3000000", "/dev/zero"]).await.expect("ran");
    assert_eq!((output.stdout.len(), output.status), (1024 * 1024, Some(0)));
}

/// Returns a dialer, its connection count, and a token that closes its most recent connection.
fn counting_dialer() -> (Dialer, Arc<AtomicUsize>, Arc<std::sync::Mutex<CancellationToken>>) {
    let count = Arc::new(AtomicUsize::new(0));
    let disconnect: Arc<std::sync::Mutex<CancellationToken>> = Arc::default();
    let counter = Arc::clone(&count);
    let disconnector = Arc::clone(&disconnect);
    let dialer = Dialer::new(move |address| {
        counter.fetch_add(1, Ordering::SeqCst);
        let token = CancellationToken::new();
        *disconnector.lock().expect("lock") = token.clone();
        Box::pin(async move {
            let mut outer = tokio::net::TcpStream::connect(address).await?;
            let (mut inner, client) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move {
                token.run_until_cancelled(tokio::io::copy_bidirectional(&mut inner, &mut outer)).await;
            });
            Ok(Box::new(client) as Stream)
        })
    });
    (dialer, count, disconnect)
}

#[tokio::test]
async fn reuses_connection_and_reconnects_after_loss() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let (dialer, count, disconnect) = counting_dialer();
    let hosts = Hosts::new(server.options(), dialer);
    let node = test_node();
    for _ in 0..3 {
        hosts.run(&node, &["true"]).await.expect("ran");
    }

    let cloned = hosts.clone();
    let (first, second) = tokio::join!(hosts.run(&node, &["true"]), cloned.run(&node, &["true"]));
    assert!(first.is_ok() && second.is_ok());
    assert_eq!(count.load(Ordering::SeqCst), 1);

    disconnect.lock().expect("lock").cancel();
    assert_eq!(hosts.run(&node, &["true"]).await.expect("on a new connection").status, Some(0));
    assert_eq!(count.load(Ordering::SeqCst), 2);

    // If the connection drops mid-command, there is no exit status and the command is not rerun.
    let marker_file = server.path("marks");
    let script = format!("echo x >> {}; sleep 30", marker_file.display());
    let argv = ["sh", "-c", &script];
    let running = hosts.run(&node, &argv);
    let disconnector = async {
        // The shell creates the file before it writes to it.
        while std::fs::read(&marker_file).unwrap_or_default().is_empty() {
            tokio::task::yield_now().await;
        }
        disconnect.lock().expect("lock").cancel();
    };

    let (output, ()) = tokio::join!(running, disconnector);
    let output = output.expect("an answer without a status");
    assert_eq!((output.status, output.signal), (None, None));
    assert_eq!(std::fs::read_to_string(marker_file).expect("marks"), "x\n");
}

#[tokio::test]
async fn keeps_only_recently_viewed_hosts_connected() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("");
    let (dialer, count, _) = counting_dialer();
    let hosts = Hosts::new(server.options(), dialer);
    let nodes: Vec<NodeRow> =
        (0..11).map(|number| rows::node(&format!("worker-{number}"), "127.0.0.1")).collect();
    for row in &nodes {
        hosts.boot_id(row).await.expect("a boot");
        hosts.mark_displayed(&row.name);
        hosts.run(&nodes[1], &["true"]).await.expect("the host is in use");
    }

    let opened = count.load(Ordering::SeqCst);
    for (number, reconnects) in [(10, 0), (3, 0), (1, 0), (0, 1), (2, 2)] {
        hosts.boot_id(&nodes[number]).await.expect("a boot");
        assert_eq!(count.load(Ordering::SeqCst), opened + reconnects, "worker-{number}");
    }
}

#[tokio::test]
async fn detects_unresponsive_host_during_command() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let mut server = Server::start("");
    let timeout = Some(std::time::Duration::from_secs(10));
    let hosts = Hosts::new(SshOptions { connect_timeout: timeout, ..server.options() }, Dialer::tcp());
    let node = test_node();
    hosts.run(&node, &["true"]).await.expect("ran");
    server.signal_all("-STOP");

    let start = tokio::time::Instant::now();
    let error = hosts.run(&node, &["true"]).await.expect_err("unreachable");
    assert!(error.kind.is_transient(), "{error}");

    // Unanswered keepalives abort a running command before its own timeout.
    server.signal_all("-CONT");
    hosts.run(&node, &["true"]).await.expect("ran again");

    let marker_file = server.path("marks");
    let script = format!("echo x > {}; sleep 60", marker_file.display());
    let argv = ["sh", "-c", &script];
    let freezing = async {
        while !marker_file.exists() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        server.signal_all("-STOP");
    };

    let (output, ()) = tokio::join!(hosts.run(&node, &argv), freezing);
    let output = output.expect("an answer without a status");
    assert_eq!((output.status, output.signal), (None, None), "after {:?}", start.elapsed());
    server.stop();
}

#[tokio::test]
async fn host_facts_match_local_machine() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("");
    let hosts = server.hosts();
    let node = test_node();
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let facts = hosts.fetch_facts(&node).await.expect("facts");
    assert_eq!(facts.boot_id, read("/proc/sys/kernel/random/boot_id"));
    assert_eq!(hosts.boot_id(&node).await.expect("boot id"), facts.boot_id);
    assert_eq!(facts.machine_id, read("/etc/machine-id"));
    assert_eq!(facts.kernel, run_checked("uname", &["-r"]).trim());
    assert!(!facts.os.is_empty() && facts.uptime.as_secs() > 0, "{facts:?}");

    let readiness = hosts.check_readiness(&node, &[]).await.expect("readiness");
    if server.user == "root" {
        assert_eq!(readiness.privilege, Privilege::Root);
    }
}

#[tokio::test]
async fn tunnel_forwards_bytes_and_classifies_errors() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listener");
    let address = listener.local_addr().expect("address").to_string();
    let echo = async {
        let (mut stream, _) = listener.accept().await.expect("connection");
        let (mut read, mut write) = stream.split();
        tokio::io::copy(&mut read, &mut write).await.expect("copy");
    };

    let hosts = server.hosts();
    let node = test_node();
    let client = async {
        let mut stream = hosts.tunnel(&node, &address).await.expect("tunnel");
        stream.write_all(b"ping").await.expect("write");
        let mut reply = [0; 4];
        stream.read_exact(&mut reply).await.expect("read");
        assert_eq!(&reply, b"ping");
        stream.shutdown().await.expect("end");
    };
    tokio::join!(echo, client);

    let closed = format!("127.0.0.1:{}", pitstop_testkit::ports::free_port());
    let error = hosts.tunnel(&node, &closed).await.err().expect("closed port");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");

    let no_forwarding = Server::start("AllowTcpForwarding no");
    let error = no_forwarding.hosts().tunnel(&node, &address).await.err().expect("forbidden");
    assert_eq!(error.kind, FailureKind::Forbidden, "{error}");
    assert!(error.hint.is_some_and(|hint| hint.contains("AllowTcpForwarding")));
}

#[tokio::test]
async fn archive_is_complete_private_and_has_metadata() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");

    // Strip the sudo prefix so that the test does not need sudo.
    let server = Server::start("ForceCommand eval \"${SSH_ORIGINAL_COMMAND#sudo -n }\"");
    let source = server.path("kubernetes");
    std::fs::create_dir_all(source.join("pki")).expect("dirs");
    std::fs::write(source.join("pki/ca.key"), "KEY").expect("write");
    std::fs::write(source.join("big"), vec![7_u8; 300_000]).expect("write");

    let source_path = source.display().to_string();
    let hosts = server.hosts();
    let node = test_node();
    let permit = rows::permit(Kind::Reboot, &["cp-1"]);
    let dir = server.path("backups");
    let cancel = CancellationToken::new();

    let last = AtomicUsize::new(0);
    let progress = |bytes: u64| last.store(usize::try_from(bytes).expect("small"), Ordering::SeqCst);
    let file = hosts
        .archive(
            &node,
            &ArchiveContents::from_paths(&[source_path.trim_start_matches('/')]),
            &dir,
            progress,
            &cancel,
            &permit,
        )
        .await
        .expect("archive");

    assert_eq!(last.load(Ordering::SeqCst) as u64, file.meta.size);
    assert_eq!((file.meta.entries, file.meta.node.as_str()), (4, "cp-1"));
    assert_eq!(file.path.metadata().expect("file").permissions().mode() & 0o777, 0o600);

    let sum = run_checked("sha256sum", &[&file.path.display().to_string()]);
    assert!(sum.starts_with(&file.meta.sha256), "{sum}");
    let listed = run_checked("tar", &["-tf", &file.path.display().to_string()]);
    assert!(listed.contains("pki/ca.key") && listed.lines().count() == 4, "{listed}");

    let error = hosts
        .archive(&node, &ArchiveContents::from_paths(&["no/such/dir"]), &dir, |_| {}, &cancel, &permit)
        .await
        .expect_err("missing");
    assert!(error.to_string().contains("tar: "), "{error}");
    let names = std::fs::read_dir(&dir).expect("dir").count();
    assert_eq!(names, 2, "the archive and its sidecar, nothing of the failed one");
    let denied = rows::permit(Kind::Drain, &["cp-1"]);
    let error = hosts
        .archive(&node, &ArchiveContents::from_paths(&["etc"]), &dir, |_| {}, &cancel, &denied)
        .await
        .expect_err("denied");
    assert_eq!(error.kind, FailureKind::Denied);
}

#[tokio::test]
async fn classifies_closed_port_and_unresponsive_peer() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let server = Server::start("");
    let options = SshOptions { port: Some(pitstop_testkit::ports::free_port()), ..server.options() };
    let error = whoami(options).await.expect_err("closed port");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");

    let mut no_address = test_node();
    no_address.address = None;
    let error = server.hosts().boot_id(&no_address).await.expect_err("no address");
    assert!(error.to_string().contains("ssh.addresses"), "{error}");

    // A peer that accepts the connection but never responds.
    tokio::time::pause();

    let unresponsive = Dialer::new(|_| {
        Box::pin(async {
            let (client, peer) = tokio::io::duplex(1024);
            tokio::spawn(async move {
                let _held = peer;
                std::future::pending::<()>().await;
            });
            Ok(Box::new(client) as Stream)
        })
    });
    let error = Hosts::new(server.options(), unresponsive).boot_id(&test_node()).await.expect_err("silent");
    assert_eq!(error.kind, FailureKind::Timeout, "{error}");
}

#[tokio::test]
async fn refused_or_accepted_connection_shows_machine_is_powered() {
    let probe = async |address, connect: fn() -> std::io::Result<Stream>| {
        let dialer = Dialer::new(move |_| Box::pin(async move { connect() }));
        let hosts = Hosts::new(SshOptions::default(), dialer);
        let node = rows::node("cp-1", address);
        let failure = Error::new(FailureKind::Unreachable, "connect to", "cp-1", "no answer");
        hosts.evidence_of_running(&node, &failure).await
    };
    let refuses = || Err(std::io::ErrorKind::ConnectionRefused.into());
    assert!(probe("10.0.0.11", refuses).await.expect("it runs").contains("refuses"));

    let accepts = || Ok(Box::new(tokio::io::duplex(1).0) as Stream);
    assert!(probe("10.0.0.11", accepts).await.expect("it runs").contains("accepts"));
    assert_eq!(probe("10.0.0.11", || Err(std::io::ErrorKind::HostUnreachable.into())).await, None);
    // A refusal on a forwarded local port does not come from the machine itself.
    assert_eq!(probe("127.0.0.1", refuses).await, None);
}
