//! Runs a real OpenSSH server on loopback with generated keys. The process is killed on drop.

use pitstop::backend::dial::Dialer;
use pitstop::backend::host::{Hosts, SshOptions};
use pitstop_testkit::ports::free_port;
use std::fmt::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tokio::time::Instant;

/// A running sshd with its host keys and client keys.
pub struct Server {
    pub dir: tempfile::TempDir,
    pub port: u16,
    pub user: String,
    process: Child,
}

fn panic_not_installed(program: &str, error: &std::io::Error) -> ! {
    panic!("{program} cannot be started ({error}): tests/run installs what the tests need")
}

/// How long to wait for a program, including any child processes that keep its output open.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(2);

/// Runs a program and returns its output. Panics if it cannot start or times out.
pub fn run_program(program: &str, args: &[&str]) -> Output {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null());
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(command.output()));
    let output =
        receiver.recv_timeout(COMMAND_TIMEOUT).unwrap_or_else(|_| panic!("{program} {args:?} does not end"));
    output.unwrap_or_else(|error| panic_not_installed(program, &error))
}

/// Runs a program and returns its stdout. Panics if it fails.
pub fn run_checked(program: &str, args: &[&str]) -> String {
    let output = run_program(program, args);
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// Generates a key pair and returns the path of the private key.
pub fn generate_key(dir: &Path, name: &str, kind: &str, passphrase: &str) -> PathBuf {
    let path = dir.join(name);
    let bits = if kind == "rsa" { "2048" } else { "256" };
    let file = path.display().to_string();
    run_checked("ssh-keygen", &["-q", "-t", kind, "-b", bits, "-N", passphrase, "-C", name, "-f", &file]);
    path
}

/// Returns the type and data of the public key that belongs to `private`, without the comment.
pub fn read_public_key(private: &Path) -> String {
    let text = std::fs::read_to_string(private.with_extension("pub")).expect("public key");
    text.split(' ').take(2).collect::<Vec<_>>().join(" ").trim().to_owned()
}

impl Server {
    /// Starts a server that has an ed25519 host key and accepts the client key `good`.
    pub fn start(extra: &str) -> Self {
        Self::with_host_keys(&["ed25519"], extra)
    }

    /// Starts a server with host keys of the given types. `extra` is appended to its configuration.
    pub fn with_host_keys(kinds: &[&str], extra: &str) -> Self {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path();
        generate_key(path, "good", "ed25519", "");

        let host_keys = kinds.iter().map(|kind| generate_key(path, &format!("host_{kind}"), kind, ""));
        let host_keys: Vec<PathBuf> = host_keys.collect();
        std::fs::copy(path.join("good.pub"), path.join("authorized")).expect("copy");

        let port = free_port();
        let file = |name: &str| path.join(name).display().to_string();
        let mut config = String::new();
        let _ =
            writeln!(config, "Port {port}\nListenAddress 127.0.0.1\nPidFile none\nUsePAM no\nStrictModes no");
        for key in &host_keys {
            let _ = writeln!(config, "HostKey {}", key.display());
        }

        let _ = writeln!(config, "AuthorizedKeysFile {}\nPasswordAuthentication no", file("authorized"));
        // Override `HOME` to skip the user's shell startup files, which are irrelevant here and can be slow.
        let _ = writeln!(config, "SetEnv HOME={}", path.display());
        let _ =
            writeln!(config, "KbdInteractiveAuthentication no\nPermitRootLogin prohibit-password\n{extra}");
        std::fs::write(path.join("sshd_config"), config).expect("write");

        let user = run_checked("id", &["-un"]).trim().to_owned();
        if user == "root" {
            std::fs::create_dir_all("/run/sshd").expect("the directory that sshd runs in");
        }

        let process = spawn_sshd(&path.join("sshd_config"));
        let mut server = Self { dir, port, user, process };
        server.wait_until_listening();
        server.set_known_hosts(&format!(
            "[127.0.0.1]:{port} {}\n",
            read_public_key(&server.path("host_ed25519"))
        ));
        server
    }

    /// Restarts the server, which reloads its certificate.
    pub fn restart(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        self.process = spawn_sshd(&self.path("sshd_config"));
        self.wait_until_listening();
    }

    /// Kills the server and all its connections, like a machine that goes down.
    pub fn stop(&mut self) {
        self.signal_all("-KILL");
        let _ = self.process.wait();
    }

    /// Sends a signal to the server and all its descendants.
    pub fn signal_all(&self, signal: &str) {
        let mut pids = vec![self.process.id()];
        let mut index = 0;
        while let Some(parent) = pids.get(index) {
            pids.extend(child_pids(*parent));
            index += 1;
        }
        for process in pids {
            // Ignore failures: some processes exit along with their parent.
            let _ = run_program("kill", &[signal, &process.to_string()]);
        }
    }

    /// Starts a stopped server, like a machine that boots.
    pub fn start_again(&mut self) {
        self.process = spawn_sshd(&self.path("sshd_config"));
    }

    fn wait_until_listening(&mut self) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while Instant::now() < deadline && matches!(self.process.try_wait(), Ok(None)) {
            if TcpStream::connect(("127.0.0.1", self.port)).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        panic!(
            "sshd does not listen: {}",
            std::fs::read_to_string(self.path("sshd.log")).unwrap_or_default()
        );
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces the contents of the `known_hosts` file.
    pub fn set_known_hosts(&self, text: &str) {
        std::fs::write(self.path("known_hosts"), text).expect("write");
    }

    /// Adds the public key of `private` to the authorized keys.
    pub fn authorize(&self, private: &Path) {
        let file = self.path("authorized");
        let text = std::fs::read_to_string(&file).expect("read") + &read_public_key(private) + "\n";
        std::fs::write(file, text).expect("write");
    }

    /// Returns options that log in to this server with the key `good`.
    pub fn options(&self) -> SshOptions {
        SshOptions {
            user: Some(self.user.clone()),
            port: Some(self.port),
            identity_files: vec![self.path("good")],
            known_hosts: vec![self.path("known_hosts")],
            use_agent: false,
            ..SshOptions::default()
        }
    }

    pub fn hosts(&self) -> Hosts {
        Hosts::new(self.options(), Dialer::tcp())
    }

    /// Returns whether the OpenSSH client trusts this server with the current `known_hosts` file.
    pub fn is_trusted_by_openssh(&self) -> bool {
        let option = |name: &str, value: &str| format!("-o{name}={value}");
        let output = run_program(
            "ssh",
            &[
                "-F/dev/null",
                "-oBatchMode=yes",
                "-oStrictHostKeyChecking=yes",
                "-oGlobalKnownHostsFile=/dev/null",
                &option("UserKnownHostsFile", &self.path("known_hosts").display().to_string()),
                &option("IdentityFile", &self.path("good").display().to_string()),
                "-oIdentitiesOnly=yes",
                "-oUpdateHostKeys=no",
                &format!("-p{}", self.port),
                &format!("{}@127.0.0.1", self.user),
                "true",
            ],
        );
        output.status.success()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn child_pids(parent: u32) -> Vec<u32> {
    let output = run_program("pgrep", &["-P", &parent.to_string()]);
    String::from_utf8_lossy(&output.stdout).lines().filter_map(|line| line.parse().ok()).collect()
}

fn spawn_sshd(config: &Path) -> Child {
    let log = std::fs::File::create(config.with_file_name("sshd.log")).expect("log");
    Command::new(sshd_path())
        .args(["-D", "-e", "-f", &config.display().to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .unwrap_or_else(|error| panic_not_installed("sshd", &error))
}

fn sshd_path() -> &'static str {
    let candidates = ["/usr/sbin/sshd", "/usr/local/sbin/sshd", "/sbin/sshd"];
    candidates.into_iter().find(|path| Path::new(path).exists()).unwrap_or("sshd")
}

/// A running `ssh-agent`. It is killed on drop.
pub struct Agent {
    pub socket: PathBuf,
    process: Child,
}

impl Agent {
    pub fn start(dir: &Path) -> Self {
        let socket = dir.join("agent.sock");
        let agent = Command::new("ssh-agent")
            .args(["-D", "-a", &socket.display().to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_or_else(
                |error| panic_not_installed("ssh-agent", &error),
                |process| Self { socket: socket.clone(), process },
            );

        for _ in 0..200 {
            if std::os::unix::net::UnixStream::connect(&socket).is_ok() {
                return agent;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        panic!("ssh-agent does not listen");
    }

    /// Adds an unencrypted key to the agent.
    pub fn add(&self, private: &Path) {
        let added = Command::new("ssh-add")
            .arg("-q")
            .arg(private)
            .env("SSH_AUTH_SOCK", &self.socket)
            .status()
            .unwrap_or_else(|error| panic_not_installed("ssh-add", &error));
        assert!(added.success());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
