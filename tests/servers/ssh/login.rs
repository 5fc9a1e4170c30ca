//! Tests SSH authentication with encrypted keys and user certificates, and the verification of host keys and
//! host certificates.

use super::server::{Agent, Server, generate_key, read_public_key, run_checked};
use super::{test_node, whoami};
use pitstop::backend::dial::Dialer;
use pitstop::backend::host::{Hosts, SshOptions};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::host::SshPrompt;
use pitstop_testkit::require;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const PASSPHRASE: &str = "correct horse battery staple";

fn passphrase() -> Zeroizing<String> {
    Zeroizing::new(PASSPHRASE.to_owned())
}

fn pending_passphrase_prompts(hosts: &Hosts) -> Vec<String> {
    let prompts = hosts.watch_prompts().borrow().clone();
    prompts
        .into_iter()
        .filter_map(|prompt| match prompt {
            SshPrompt::Passphrase(path) => Some(path),
            SshPrompt::HostKey(_) => None,
        })
        .collect()
}

#[tokio::test]
async fn encrypted_key_prompts_once_and_never_leaks_passphrase() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    for (kind, format) in [("ed25519", "RFC4716"), ("rsa", "PEM"), ("ecdsa", "PKCS8")] {
        let key = generate_key(server.dir.path(), &format!("locked_{kind}"), kind, "");
        server.authorize(&key);
        let path = key.display().to_string();
        run_checked("ssh-keygen", &["-q", "-p", "-N", PASSPHRASE, "-m", format, "-f", &path]);
        let options = SshOptions { identity_files: vec![key.clone()], ..server.options() };
        let hosts = Hosts::new(options, Dialer::tcp());
        let error = hosts.run(&test_node(), &["true"]).await.expect_err("locked");
        assert_eq!(error.kind, FailureKind::Unauthorized);
        assert!(error.to_string().contains("requires a passphrase"), "{error}");
        assert_eq!(pending_passphrase_prompts(&hosts), std::slice::from_ref(&path));

        let wrong = hosts.unlock(&key, Zeroizing::new("PLANTED-WRONG".to_owned())).await.expect_err("wrong");
        assert!(wrong.to_string().ends_with("incorrect passphrase"), "{wrong}");
        assert!(!format!("{wrong:?}").contains("PLANTED-WRONG"));
        assert_eq!(pending_passphrase_prompts(&hosts), [path], "{format}: still open");

        hosts.unlock(&key, passphrase()).await.expect("unlocked");
        assert_eq!(pending_passphrase_prompts(&hosts), Vec::<String>::new());
        let output = hosts.run(&test_node(), &["true"]).await.expect("logged in");
        assert_eq!(output.status, Some(0));
        assert!(!format!("{hosts:?}").contains(PASSPHRASE));
    }

    let log = std::fs::read_to_string(server.path("sshd.log")).expect("log");
    assert!(!log.contains(PASSPHRASE));
}

/// Signs `public_key` with the CA key at `ca`.
fn sign_key(ca: &Path, public_key: &Path, principal: &str, extra_args: &[&str]) {
    let ca = ca.display().to_string();
    let file = public_key.display().to_string();
    let base = ["-q", "-s", &ca, "-I", "a certificate", "-n", principal];
    run_checked("ssh-keygen", &[&base[..], extra_args, &[&file]].concat());
}

#[tokio::test]
async fn authenticates_with_user_certificate_from_file_or_agent() {
    require!("sshd", "ssh", "ssh-keygen");
    let dir = tempfile::tempdir().expect("dir");
    let ca = generate_key(dir.path(), "ca", "ed25519", "");
    let server = Server::start(&format!("TrustedUserCAKeys {}", ca.with_extension("pub").display()));

    for kind in ["ed25519", "rsa", "ecdsa"] {
        let key = generate_key(dir.path(), kind, kind, "");
        let options_with = |certificates: Vec<PathBuf>| SshOptions {
            identity_files: vec![key.clone()],
            certificates,
            ..server.options()
        };
        whoami(options_with(Vec::new())).await.expect_err("the key alone is unknown");
        sign_key(&ca, &key.with_extension("pub"), &server.user, &[]);
        assert_eq!(whoami(options_with(Vec::new())).await.expect(kind), server.user);

        let agent = Agent::start(&tempfile::tempdir_in(dir.path()).expect("dir").keep());
        agent.add(&key);

        let by_agent = SshOptions {
            identity_files: vec![server.path("none")],
            use_agent: true,
            agent_socket: Some(agent.socket.clone()),
            ..server.options()
        };
        assert_eq!(whoami(by_agent).await.expect("by the agent"), server.user, "{kind}");

        // A certificate that is not next to its key must be configured explicitly.
        let moved = dir.path().join(format!("{kind}.moved"));
        std::fs::rename(dir.path().join(format!("{kind}-cert.pub")), &moved).expect("move");
        whoami(options_with(Vec::new())).await.expect_err("not configured");
        assert_eq!(whoami(options_with(vec![moved])).await.expect("named"), server.user);
    }

    // A certificate issued for another principal is rejected.
    let key = generate_key(dir.path(), "foreign", "ed25519", "");
    sign_key(&ca, &key.with_extension("pub"), "somebody-else", &[]);

    let options = SshOptions { identity_files: vec![key], ..server.options() };
    let error = whoami(options).await.expect_err("another's");
    assert!(error.to_string().contains("with certificate \"a certificate\": rejected"), "{error}");
}

/// The signing CA, the principal, extra `ssh-keygen` arguments, the `known_hosts` contents and the expected
/// result.
type Case<'a> = (&'a Path, &'a str, &'a [&'a str], String, Result<(), &'a str>);

#[tokio::test]
async fn verifies_host_certificate_against_known_ca() {
    require!("sshd", "ssh", "ssh-keygen");
    let dir = tempfile::tempdir().expect("dir");
    let ca = generate_key(dir.path(), "ca", "ed25519", "");
    let other = generate_key(dir.path(), "other", "ed25519", "");
    let certificate = dir.path().join("cert.pub");
    let server = Server::start(&format!("HostCertificate {}", certificate.display()));
    let host_key = server.path("host_ed25519.pub");
    let name = format!("[127.0.0.1]:{}", server.port);

    // sshd reads its certificate only at startup.
    let certify = |server: &mut Server, signer: &Path, principal: &str, extra_args: &[&str]| {
        sign_key(signer, &host_key, principal, &[&["-h"][..], extra_args].concat());
        std::fs::rename(server.path("host_ed25519-cert.pub"), &certificate).expect("certificate");
        server.restart();
    };

    let mut server = server;
    let authority = format!("@cert-authority {name} {}\n", read_public_key(&ca));
    let plain = format!("{name} {}\n", read_public_key(&server.path("host_ed25519")));
    let revoked = format!("@revoked * {}\n", read_public_key(&ca));
    let cases: [Case<'_>; 8] = [
        (&ca, "127.0.0.1", &[], authority.clone(), Ok(())),
        (&ca, "127.0.0.1", &[], plain.clone(), Ok(())),
        (&ca, "other.host", &[], authority.clone(), Err("valid for other.host")),
        (&ca, "127.0.0.1", &["-V", "20200101:20200102"], authority.clone(), Err("): expired")),
        (&ca, "127.0.0.1", &["-O", "critical:x@y"], authority.clone(), Err("critical option x@y")),
        (&other, "127.0.0.1", &[], authority.clone(), Err("signed by a different one")),
        (&other, "127.0.0.1", &[], format!("{authority}{plain}"), Ok(())),
        (&ca, "127.0.0.1", &[], format!("{authority}{revoked}"), Err("revoked")),
    ];

    for (signer, principal, extra_args, known_hosts, expected) in cases {
        certify(&mut server, signer, principal, extra_args);
        server.set_known_hosts(&known_hosts);
        assert_eq!(
            server.is_trusted_by_openssh(),
            expected.is_ok(),
            "OpenSSH itself: {principal} {extra_args:?} {known_hosts}"
        );

        match (whoami(server.options()).await, expected) {
            (Ok(user), Ok(())) => assert_eq!(user, server.user),
            (Err(error), Err(message)) => {
                assert_eq!(error.kind, FailureKind::Identity, "{error}");
                assert!(error.to_string().contains(message), "{message}: {error}");
            }
            (result, expected) => panic!("{principal} {extra_args:?}: {result:?}, but {expected:?}"),
        }
    }
}

#[tokio::test]
async fn unknown_host_prompts_and_is_recorded_in_separate_file() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    server.set_known_hosts("");
    let record = server.path("state/known_hosts");
    let options = SshOptions { accepted_keys_file: Some(record.clone()), ..server.options() };
    let hosts = Hosts::new(options.clone(), Dialer::tcp());
    hosts.run(&test_node(), &["true"]).await.expect_err("unknown");
    let prompts = hosts.watch_prompts().borrow().clone();
    let [SshPrompt::HostKey(host)] = &prompts[..] else { panic!("{prompts:?}") };
    let printed = run_checked("ssh-keygen", &["-lf", &server.path("host_ed25519.pub").display().to_string()]);
    assert!(printed.contains(&host.fingerprint), "{printed}");
    assert_eq!(host.node, Some(test_node().name));

    let mut forged = host.clone();
    forged.key = read_public_key(&server.path("good"));
    assert_eq!(hosts.trust(&forged).expect_err("never shown").kind, FailureKind::Conflict);
    hosts.trust(host).expect("recorded");
    assert_eq!(*hosts.watch_prompts().borrow(), Vec::<SshPrompt>::new());
    hosts.run(&test_node(), &["true"]).await.expect("trusted now");
    let file = record.display().to_string();
    run_checked("ssh-keygen", &["-F", &host.name, "-f", &file]);
    let text = std::fs::read_to_string(&record).expect("ours");
    let user_file = server.path("known_hosts").metadata().expect("theirs");
    assert_eq!((text, user_file.len()), (format!("{} {}\n", host.name, host.key), 0));

    // A changed key is rejected without a prompt.
    std::fs::write(&record, format!("{} {}\n", host.name, read_public_key(&server.path("good"))))
        .expect("write");
    let hosts = Hosts::new(options, Dialer::tcp());
    let error = hosts.run(&test_node(), &["true"]).await.expect_err("changed");
    assert!(error.to_string().contains("does not match the one in"), "{error}");
    assert_eq!(*hosts.watch_prompts().borrow(), Vec::<SshPrompt>::new());
    assert_eq!(hosts.trust(host).expect_err("no prompt").kind, FailureKind::Conflict);
}

/// A hardened or FIPS host may offer only one of these. The SSH library's defaults change between its
/// releases.
#[tokio::test]
async fn host_with_a_single_algorithm_is_reachable() {
    require!("sshd", "ssh-keygen");
    let mut refused = Vec::new();
    for setting in [
        "KexAlgorithms diffie-hellman-group14-sha256",
        "KexAlgorithms diffie-hellman-group16-sha512",
        "KexAlgorithms ecdh-sha2-nistp256",
        "Ciphers aes256-ctr\nMACs hmac-sha2-256",
        "Ciphers aes256-gcm@openssh.com",
        "Ciphers aes128-gcm@openssh.com",
        "KexAlgorithms sntrup761x25519-sha512@openssh.com",
    ] {
        let server = Server::start(setting);
        if let Err(error) = server.hosts().run(&test_node(), &["true"]).await {
            refused.push(format!("{setting}: {error}"));
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}

#[tokio::test]
async fn unsupported_algorithm_is_reported_with_its_setting() {
    require!("sshd", "ssh-keygen");
    let server = Server::start("Ciphers aes256-ctr\nMACs umac-128-etm@openssh.com");
    let error = server.hosts().run(&test_node(), &["true"]).await.expect_err("no common MAC").to_string();
    assert!(error.contains("MACs") && error.contains("umac-128-etm"), "{error}");
}

#[tokio::test]
async fn forwarded_port_that_closes_does_not_show_that_its_host_runs() {
    let forwarder = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = forwarder.local_addr().expect("its address").port();
    tokio::spawn(async move { while forwarder.accept().await.is_ok() {} });

    let options =
        SshOptions { user: Some("ops".into()), port: Some(port), use_agent: false, ..SshOptions::default() };
    let error = Hosts::new(options, Dialer::tcp()).run(&test_node(), &["true"]).await.expect_err("closed");
    assert_eq!((error.kind, error.no_login), (FailureKind::Unreachable, None));
}
