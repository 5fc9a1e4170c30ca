//! Tests the `ssh_config` options that control host trust and key selection. Each case is compared with `ssh`
//! itself, using the same configuration.

use super::server::{Agent, Server, generate_key, read_public_key, run_checked, run_program};
use super::{test_node, whoami};
use pitstop::backend::dial::Dialer;
use pitstop::backend::error::Error;
use pitstop::backend::host::{Hosts, OpenSsh, SshOptions};
use pitstop::domain::base::failure::{FailureKind, LoginFailure};
use pitstop::domain::cluster::host::SshPrompt;
use pitstop::domain::cluster::node::NodeRow;
use pitstop_testkit::require;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// An SSH server and the user's `ssh_config` for it.
struct Fixture {
    server: Server,
    config: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let server = Server::start("");
        let config = server.path("ssh_config");
        Self { server, config }
    }

    /// Writes a configuration that consists of `lines` followed by the common settings.
    fn configure(&self, lines: &str) {
        let common = format!(
            "Host *\n  User {}\n  Port {}\n  IdentitiesOnly yes\n  IdentityAgent none\n  IdentityFile {}\n  \
             UserKnownHostsFile {}\n  GlobalKnownHostsFile none\n",
            self.server.user,
            self.server.port,
            self.path("good"),
            self.path("known_hosts")
        );
        std::fs::write(&self.config, format!("{lines}\n{common}")).expect("write");
    }

    fn path(&self, name: &str) -> String {
        self.server.path(name).display().to_string()
    }

    /// Returns whether `ssh` can log in.
    fn can_openssh_log_in(&self) -> bool {
        let config = self.config.display().to_string();
        let options = ["-oBatchMode=yes", "-oStrictHostKeyChecking=yes", "-oUpdateHostKeys=no"];
        run_program("ssh", &[&["-F", &config], &options[..], &["127.0.0.1", "true"]].concat())
            .status
            .success()
    }

    fn options(&self) -> SshOptions {
        SshOptions {
            openssh: Some(OpenSsh { program: "ssh".into(), config: Some(self.config.clone()) }),
            accepted_keys_file: Some(self.server.path("record")),
            ..SshOptions::default()
        }
    }

    /// Logs in with the given configuration and asserts that `ssh` succeeds or fails likewise.
    async fn login_and_compare(&self, lines: &str) -> Result<String, Error> {
        self.configure(lines);
        let result = whoami(self.options()).await;
        assert_eq!(self.can_openssh_log_in(), result.is_ok(), "{lines}: {result:?}");
        result
    }
}

#[tokio::test]
async fn host_key_alias_is_matched_without_port() {
    require!("sshd", "ssh", "ssh-keygen");
    let fixture = Fixture::new();
    let key = read_public_key(&fixture.server.path("host_ed25519"));
    let other = read_public_key(&fixture.server.path("good"));
    let port = fixture.server.port;
    let alias = "HostKeyAlias node-alias";
    fixture.server.set_known_hosts(&format!("node-alias {key}\n"));
    fixture.login_and_compare(alias).await.expect("recorded");

    fixture.server.set_known_hosts(&format!("node-alias {other}\n[node-alias]:{port} {key}\n"));
    let error = fixture.login_and_compare(alias).await.expect_err("changed");
    assert!(error.to_string().contains("does not match the one in"), "{error}");
    let hosts = Hosts::new(fixture.options(), Dialer::tcp());
    hosts.run(&test_node(), &["true"]).await.expect_err("changed");
    assert_eq!(*hosts.watch_prompts().borrow(), Vec::<SshPrompt>::new(), "no prompt is pending");

    // A new key is recorded in a form that `ssh` finds too.
    fixture.server.set_known_hosts("");
    let hosts = Hosts::new(fixture.options(), Dialer::tcp());
    hosts.run(&test_node(), &["true"]).await.expect_err("unknown");
    let prompts = hosts.watch_prompts().borrow().clone();
    let [SshPrompt::HostKey(host)] = &prompts[..] else { panic!("{prompts:?}") };
    assert_eq!(host.name, "node-alias");
    hosts.trust(host).expect("recorded");
    fixture.server.set_known_hosts(&std::fs::read_to_string(fixture.server.path("record")).expect("record"));
    fixture.login_and_compare(alias).await.expect("recorded for both");
}

#[tokio::test]
async fn expands_tokens_and_variables_in_known_hosts_paths() {
    require!("sshd", "ssh", "ssh-keygen");
    let fixture = Fixture::new();
    let known_hosts = std::fs::read_to_string(fixture.server.path("known_hosts")).expect("known hosts");
    std::fs::write(fixture.server.path(&format!("127.0.0.1-{}-al", fixture.server.port)), &known_hosts)
        .expect("write");
    fixture.server.set_known_hosts("");
    fixture.login_and_compare("").await.expect_err("unknown");

    let key = read_public_key(&fixture.server.path("host_ed25519"));
    std::fs::write(fixture.server.path("al-0.0"), format!("al {key}\n")).expect("write");
    let lines = format!("HostKeyAlias al\nUserKnownHostsFile {}", fixture.path("%k-0.0"));
    fixture.login_and_compare(&lines).await.expect("by its alias");

    let lines = format!("UserKnownHostsFile {}", fixture.path("%h-%p-al"));
    fixture.login_and_compare(&lines).await.expect("by host and port");
    let lines = format!("UserKnownHostsFile {}", fixture.path("${NO_SUCH_VARIABLE}"));
    fixture.login_and_compare(&lines).await.expect_err("a variable that is not set");
}

#[tokio::test]
async fn rejects_host_keys_revoked_by_list_or_krl() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let fixture = Fixture::new();
    let key = read_public_key(&fixture.server.path("host_ed25519"));
    let other = read_public_key(&fixture.server.path("good"));
    let list = fixture.server.path("revoked");
    let lines = format!("RevokedHostKeys {}", list.display());
    let error = fixture.login_and_compare(&lines).await.expect_err("a list that is not there revokes all");
    assert_eq!(error.kind, FailureKind::Identity);
    std::fs::write(&list, format!("# lost\n{other}\n")).expect("write");
    fixture.login_and_compare(&lines).await.expect("another one");
    std::fs::write(&list, format!("{other}\n{key}\n")).expect("write");
    let error = fixture.login_and_compare(&lines).await.expect_err("revoked");
    assert!(error.to_string().contains("is revoked in"), "{error}");

    let krl = |key_file: &str| {
        run_checked("ssh-keygen", &["-q", "-k", "-f", &list.display().to_string(), &fixture.path(key_file)])
    };
    krl("good.pub");
    fixture.login_and_compare(&lines).await.expect("another one");
    krl("host_ed25519.pub");
    let error = fixture.login_and_compare(&lines).await.expect_err("revoked");
    assert!(error.to_string().contains("is revoked in"), "{error}");
}

#[tokio::test]
async fn supports_known_hosts_command() {
    require!("sshd", "ssh", "ssh-keygen");
    let fixture = Fixture::new();
    let known_hosts = std::fs::read_to_string(fixture.server.path("known_hosts")).expect("known hosts");
    fixture.server.set_known_hosts("");
    std::fs::write(fixture.server.path("told"), known_hosts).expect("write");

    let program = write_script(&fixture.server.path("keys"), "echo \"$1 $2\" >> \"$0.asked\"; cat \"$3\"");
    let lines = |file: &str| format!("KnownHostsCommand {program} %I %H \"{}\"", fixture.path(file));
    fixture.login_and_compare(&lines("told")).await.expect("known by the program");

    let calls = std::fs::read_to_string(fixture.server.path("keys.asked")).expect("the log");
    let port = fixture.server.port;
    assert!(
        calls.starts_with(&format!("ORDER [127.0.0.1]:{port}\nHOSTNAME [127.0.0.1]:{port}\n")),
        "{calls}"
    );
    fixture.login_and_compare(&lines("no-such-file")).await.expect_err("the program fails");
}

#[tokio::test]
async fn supports_proxy_command() {
    require!("sshd", "ssh", "ssh-keygen");
    let fixture = Fixture::new();
    // ssh stops the proxy with SIGHUP. Its last bytes must still reach the server, which otherwise keeps
    // waiting.
    let tunnel = format!(
        "trap : HUP\nexec 3<>/dev/tcp/127.0.0.1/{}\ncat <&3 &\ncat >&3\nkill $!",
        fixture.server.port
    );
    let program = fixture.server.path("tunnel");
    std::fs::write(&program, format!("#!/bin/bash\necho \"$@\" >> \"$0.asked\"\n{tunnel}\n")).expect("write");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("mode");

    let key = read_public_key(&fixture.server.path("host_ed25519"));
    fixture.server.set_known_hosts(&format!("[127.0.0.1]:7 {key}\n"));
    let lines = format!("Port 7\nProxyCommand {} %h %p %r \"$HOME\"", program.display());
    fixture.login_and_compare(&lines).await.expect("through it");

    let calls = std::fs::read_to_string(fixture.server.path("tunnel.asked")).expect("the log");
    let home = std::env::var("HOME").unwrap_or_default();
    assert_eq!(calls.lines().next(), Some(format!("127.0.0.1 7 {} {home}", fixture.server.user).as_str()));
    fixture.login_and_compare("ProxyCommand false").await.expect_err("no connection");
}

/// Writes a shell script and returns its path.
fn write_script(path: &Path, text: &str) -> String {
    std::fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("write");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("mode");
    path.display().to_string()
}

#[tokio::test]
async fn public_key_file_selects_agent_key() {
    require!("sshd", "ssh", "ssh-keygen");
    let fixture = Fixture::new();
    let agent = Agent::start(fixture.server.dir.path());
    // Load more keys than the server allows attempts, so that only the right one may be offered.
    for number in 0..7 {
        agent.add(&generate_key(fixture.server.dir.path(), &format!("other{number}"), "ed25519", ""));
    }

    let key = generate_key(fixture.server.dir.path(), "work", "rsa", "");
    agent.add(&key);
    fixture.server.authorize(&key);
    std::fs::remove_file(&key).expect("the private half is in the agent only");

    let config_for = |file: &str, extra: &str| {
        format!(
            "IdentityAgent {}\nIdentitiesOnly yes\nIdentityFile {}\n{extra}",
            agent.socket.display(),
            fixture.path(file)
        )
    };

    // Only the first identity file is under test. Remove the default key, which would also log in.
    std::fs::remove_file(fixture.server.path("good")).expect("remove");
    std::fs::remove_file(fixture.server.path("good.pub")).expect("remove");
    fixture.login_and_compare(&config_for("work.pub", "")).await.expect("its public half");
    fixture.login_and_compare(&config_for("work", "")).await.expect("the adjacent file");
    let error = fixture.login_and_compare(&config_for("other0.pub", "")).await.expect_err("not authorized");
    assert_eq!((error.kind, error.no_login), (FailureKind::Unauthorized, Some(LoginFailure::NotAccepted)));
}

#[tokio::test]
async fn certificate_file_works_with_agent_key() {
    require!("sshd", "ssh", "ssh-keygen");
    let dir = tempfile::tempdir().expect("dir");
    let ca = generate_key(dir.path(), "ca", "ed25519", "");
    let server = Server::start(&format!("TrustedUserCAKeys {}", ca.with_extension("pub").display()));
    let config = server.path("ssh_config");
    let fixture = Fixture { server, config };
    let agent = Agent::start(dir.path());

    for kind in ["ed25519", "rsa"] {
        let key = generate_key(dir.path(), kind, kind, "");
        agent.add(&key);
        std::fs::remove_file(&key).expect("the private half is in the agent only");

        let public = key.with_extension("pub").display().to_string();
        let lines = format!(
            "IdentityAgent {}\nIdentityFile {public}\nCertificateFile {}",
            agent.socket.display(),
            dir.path().join(format!("{kind}-cert.pub")).display()
        );

        std::fs::remove_file(fixture.server.path("good")).ok();
        fixture.login_and_compare(&lines).await.expect_err("the key alone is unknown");
        let authority = ca.display().to_string();
        run_checked("ssh-keygen", &["-q", "-s", &authority, "-I", kind, "-n", &fixture.server.user, &public]);
        fixture.login_and_compare(&lines).await.expect(kind);
    }
}

#[tokio::test]
async fn shell_command_uses_console_settings() {
    require!("sshd", "ssh", "ssh-keygen");
    let server = Server::start("");
    let record = server.path("record");
    std::fs::copy(server.path("known_hosts"), &record).expect("recorded by the console");
    std::fs::remove_file(server.path("known_hosts")).expect("remove");

    let options = SshOptions {
        user: Some(server.user.clone()),
        identity_files: vec![server.path("good")],
        known_hosts: vec![server.path("known_hosts")],
        accepted_keys_file: Some(record),
        use_agent: false,
        jump_hosts: Some(Vec::new()),
        ..SshOptions::default()
    };

    let row = NodeRow { address: Some(format!("127.0.0.1:{}", server.port)), ..test_node() };
    let argv = Hosts::new(options.clone(), Dialer::tcp()).ssh_command(&row).expect("a command");
    let mut argv: Vec<&str> = argv.iter().map(String::as_str).collect();
    argv.extend(["echo", "in"]);
    assert_eq!(run_checked(argv[0], &argv[1..]), "in\n");

    let option = NodeRow { address: Some("-oProxyCommand=id".to_owned()), ..row };
    assert!(Hosts::new(options, Dialer::tcp()).ssh_command(&option).is_err());
}
