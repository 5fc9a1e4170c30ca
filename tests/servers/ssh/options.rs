//! Tests the `ssh_config` options that control host trust and key selection. Each case is compared with `ssh` itself,
//! using the same configuration.

use super::server::{Agent, Server, generate, must, public, run};
use super::{node, whoami};
use pitstop::backend::dial::Dialer;
use pitstop::backend::error::Error;
use pitstop::backend::host::{Hosts, OpenSsh, SshOptions};
use pitstop::domain::host::{HostQuestion, NoLogin};
use pitstop::domain::node::NodeRow;
use pitstop::domain::report::FailureKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// An SSH server and the user's `ssh_config` for it.
struct Bench {
    server: Server,
    config: PathBuf,
}

impl Bench {
    fn new() -> Self {
        let server = Server::start("");
        let config = server.path("ssh_config");
        Self { server, config }
    }

    /// Writes a configuration that consists of `lines` followed by the common settings.
    fn configure(&self, lines: &str) {
        let usual = format!(
            "Host *\n  User {}\n  Port {}\n  IdentitiesOnly yes\n  IdentityAgent none\n  IdentityFile {}\n  \
             UserKnownHostsFile {}\n  GlobalKnownHostsFile none\n",
            self.server.user,
            self.server.port,
            self.path("good"),
            self.path("known_hosts")
        );
        std::fs::write(&self.config, format!("{lines}\n{usual}")).expect("write");
    }

    fn path(&self, name: &str) -> String {
        self.server.path(name).display().to_string()
    }

    /// Returns whether `ssh` can log in.
    fn does_ssh(&self) -> bool {
        let config = self.config.display().to_string();
        let options = ["-oBatchMode=yes", "-oStrictHostKeyChecking=yes", "-oUpdateHostKeys=no"];
        run("ssh", &[&["-F", &config], &options[..], &["127.0.0.1", "true"]].concat()).status.success()
    }

    fn options(&self) -> SshOptions {
        SshOptions {
            openssh: Some(OpenSsh { program: "ssh".into(), config: Some(self.config.clone()) }),
            record: Some(self.server.path("record")),
            ..SshOptions::default()
        }
    }

    /// Logs in with the given configuration and asserts that `ssh` succeeds or fails likewise.
    async fn agrees(&self, lines: &str) -> Result<String, Error> {
        self.configure(lines);
        let answer = whoami(self.options()).await;
        assert_eq!(self.does_ssh(), answer.is_ok(), "{lines}: {answer:?}");
        answer
    }
}

#[tokio::test]
async fn an_alias_is_looked_for_whatever_the_port() {
    let bench = Bench::new();
    let (key, other) = (public(&bench.server.path("host_ed25519")), public(&bench.server.path("good")));
    let port = bench.server.port;
    let alias = "HostKeyAlias node-alias";
    bench.server.know(&format!("node-alias {key}\n"));
    bench.agrees(alias).await.expect("recorded");

    bench.server.know(&format!("node-alias {other}\n[node-alias]:{port} {key}\n"));
    let error = bench.agrees(alias).await.expect_err("changed");
    assert!(error.to_string().contains("another key than the one in"), "{error}");
    let hosts = Hosts::new(bench.options(), Dialer::tcp());
    hosts.run(&node(), &["true"]).await.expect_err("changed");
    assert_eq!(*hosts.questions().borrow(), Vec::<HostQuestion>::new(), "there is nothing to answer");

    // A new key is recorded in a form that `ssh` finds too.
    bench.server.know("");
    let hosts = Hosts::new(bench.options(), Dialer::tcp());
    hosts.run(&node(), &["true"]).await.expect_err("unknown");
    let questions = hosts.questions().borrow().clone();
    let [HostQuestion::HostKey(host)] = &questions[..] else { panic!("{questions:?}") };
    assert_eq!(host.name, "node-alias");
    hosts.trust(host).expect("recorded");
    bench.server.know(&std::fs::read_to_string(bench.server.path("record")).expect("record"));
    bench.agrees(alias).await.expect("recorded for both");
}

#[tokio::test]
async fn files_of_known_hosts_are_found_by_tokens_and_variables() {
    let bench = Bench::new();
    let known = std::fs::read_to_string(bench.server.path("known_hosts")).expect("known hosts");
    std::fs::write(bench.server.path(&format!("127.0.0.1-{}-al", bench.server.port)), &known).expect("write");
    bench.server.know("");
    bench.agrees("").await.expect_err("unknown");
    let key = public(&bench.server.path("host_ed25519"));
    std::fs::write(bench.server.path("al-0.0"), format!("al {key}\n")).expect("write");
    let lines = format!("HostKeyAlias al\nUserKnownHostsFile {}", bench.path("%k-0.0"));
    bench.agrees(&lines).await.expect("by its alias");
    let lines = format!("UserKnownHostsFile {}", bench.path("%h-%p-al"));
    bench.agrees(&lines).await.expect("by host and port");
    let lines = format!("UserKnownHostsFile {}", bench.path("${NO_SUCH_VARIABLE}"));
    bench.agrees(&lines).await.expect_err("a variable that is not set");
}

#[tokio::test]
async fn revoked_host_keys_are_refused_in_a_list_and_in_a_krl() {
    let bench = Bench::new();
    let (key, other) = (public(&bench.server.path("host_ed25519")), public(&bench.server.path("good")));
    let list = bench.server.path("revoked");
    let lines = format!("RevokedHostKeys {}", list.display());
    let error = bench.agrees(&lines).await.expect_err("a list that is not there revokes all");
    assert_eq!(error.kind, FailureKind::Identity);
    std::fs::write(&list, format!("# lost\n{other}\n")).expect("write");
    bench.agrees(&lines).await.expect("another one");
    std::fs::write(&list, format!("{other}\n{key}\n")).expect("write");
    let error = bench.agrees(&lines).await.expect_err("revoked");
    assert!(error.to_string().contains("the host's key is revoked"), "{error}");

    let krl =
        |of: &str| must("ssh-keygen", &["-q", "-k", "-f", &list.display().to_string(), &bench.path(of)]);
    krl("good.pub");
    bench.agrees(&lines).await.expect("another one");
    krl("host_ed25519.pub");
    let error = bench.agrees(&lines).await.expect_err("revoked");
    assert!(error.to_string().contains("the host's key is revoked"), "{error}");
}

#[tokio::test]
async fn a_program_may_know_hosts() {
    let bench = Bench::new();
    let known = std::fs::read_to_string(bench.server.path("known_hosts")).expect("known hosts");
    bench.server.know("");
    std::fs::write(bench.server.path("told"), known).expect("write");
    let program = script(&bench.server.path("keys"), "echo \"$1 $2\" >> \"$0.asked\"; cat \"$3\"");
    let lines = |file: &str| format!("KnownHostsCommand {program} %I %H \"{}\"", bench.path(file));
    bench.agrees(&lines("told")).await.expect("known by the program");
    let asked = std::fs::read_to_string(bench.server.path("keys.asked")).expect("asked");
    let port = bench.server.port;
    assert!(
        asked.starts_with(&format!("ORDER [127.0.0.1]:{port}\nHOSTNAME [127.0.0.1]:{port}\n")),
        "{asked}"
    );
    bench.agrees(&lines("no-such-file")).await.expect_err("the program fails");
}

#[tokio::test]
async fn a_program_may_be_the_connection() {
    let bench = Bench::new();
    // ssh stops the proxy with SIGHUP. Its last bytes must still reach the server, which otherwise keeps waiting.
    let tunnel =
        format!("trap : HUP\nexec 3<>/dev/tcp/127.0.0.1/{}\ncat <&3 &\ncat >&3\nkill $!", bench.server.port);
    let program = bench.server.path("tunnel");
    std::fs::write(&program, format!("#!/bin/bash\necho \"$@\" >> \"$0.asked\"\n{tunnel}\n")).expect("write");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("mode");
    let key = public(&bench.server.path("host_ed25519"));
    bench.server.know(&format!("[127.0.0.1]:7 {key}\n"));
    let lines = format!("Port 7\nProxyCommand {} %h %p %r \"$HOME\"", program.display());
    bench.agrees(&lines).await.expect("through it");
    let asked = std::fs::read_to_string(bench.server.path("tunnel.asked")).expect("asked");
    let home = std::env::var("HOME").unwrap_or_default();
    assert_eq!(asked.lines().next(), Some(format!("127.0.0.1 7 {} {home}", bench.server.user).as_str()));
    bench.agrees("ProxyCommand false").await.expect_err("no connection");
}

/// Writes a shell script and returns its path.
fn script(path: &Path, text: &str) -> String {
    std::fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("write");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("mode");
    path.display().to_string()
}

#[tokio::test]
async fn a_public_key_picks_one_of_an_agents() {
    let bench = Bench::new();
    let agent = Agent::start(bench.server.dir.path());
    // Load more keys than the server allows attempts, so that only the right one may be offered.
    for number in 0..7 {
        agent.add(&generate(bench.server.dir.path(), &format!("other{number}"), "ed25519", ""));
    }
    let key = generate(bench.server.dir.path(), "work", "rsa", "");
    agent.add(&key);
    bench.server.authorize(&key);
    std::fs::remove_file(&key).expect("the private half is in the agent only");
    let with = |file: &str, more: &str| {
        format!(
            "IdentityAgent {}\nIdentitiesOnly yes\nIdentityFile {}\n{more}",
            agent.socket.display(),
            bench.path(file)
        )
    };
    // Only the first identity file is under test. Remove the default key, which would also log in.
    std::fs::remove_file(bench.server.path("good")).expect("remove");
    std::fs::remove_file(bench.server.path("good.pub")).expect("remove");
    bench.agrees(&with("work.pub", "")).await.expect("its public half");
    bench.agrees(&with("work", "")).await.expect("the file beside it");
    let error = bench.agrees(&with("other0.pub", "")).await.expect_err("not authorized");
    assert_eq!((error.kind, error.no_login), (FailureKind::Unauthorized, Some(NoLogin::NotAccepted)));
}

#[tokio::test]
async fn a_certificate_in_a_file_is_proven_by_an_agent() {
    let dir = tempfile::tempdir().expect("dir");
    let ca = generate(dir.path(), "ca", "ed25519", "");
    let server = Server::start(&format!("TrustedUserCAKeys {}", ca.with_extension("pub").display()));
    let config = server.path("ssh_config");
    let bench = Bench { server, config };
    let agent = Agent::start(dir.path());
    for kind in ["ed25519", "rsa"] {
        let key = generate(dir.path(), kind, kind, "");
        agent.add(&key);
        std::fs::remove_file(&key).expect("the private half is in the agent only");
        let public = key.with_extension("pub").display().to_string();
        let lines = format!(
            "IdentityAgent {}\nIdentityFile {public}\nCertificateFile {}",
            agent.socket.display(),
            dir.path().join(format!("{kind}-cert.pub")).display()
        );
        std::fs::remove_file(bench.server.path("good")).ok();
        bench.agrees(&lines).await.expect_err("the key alone is unknown");
        let authority = ca.display().to_string();
        must("ssh-keygen", &["-q", "-s", &authority, "-I", kind, "-n", &bench.server.user, &public]);
        bench.agrees(&lines).await.expect(kind);
    }
}

#[tokio::test]
async fn a_shell_is_opened_as_the_console_logs_in() {
    let server = Server::start("");
    let record = server.path("record");
    std::fs::copy(server.path("known_hosts"), &record).expect("recorded by the console");
    std::fs::remove_file(server.path("known_hosts")).expect("remove");
    let options = SshOptions {
        user: Some(server.user.clone()),
        identity_files: vec![server.path("good")],
        known_hosts: vec![server.path("known_hosts")],
        record: Some(record),
        agent: false,
        jump: Some(Vec::new()),
        ..SshOptions::default()
    };
    let row = NodeRow { address: Some(format!("127.0.0.1:{}", server.port)), ..node() };
    let words = Hosts::new(options.clone(), Dialer::tcp()).login(&row).expect("a command");
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    words.extend(["echo", "in"]);
    assert_eq!(must(words[0], &words[1..]), "in\n");
    let option = NodeRow { address: Some("-oProxyCommand=id".to_owned()), ..row };
    assert!(Hosts::new(options, Dialer::tcp()).login(&option).is_err());
}
