//! Runs real etcd members with mutual TLS on loopback. Their processes are killed on drop.

use crate::ports::free_port;
use pitstop::backend::dial::Dialer;
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::etcd::EtcdView;
use pitstop::sim::tls::{Authority, Pair, Subject};
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

/// The process and ports of one etcd member.
pub struct Member {
    pub name: String,
    pub client: u16,
    pub peer: u16,
    pub health: u16,
    process: Option<Child>,
}

/// How long to wait for a condition. Generous enough for a heavily loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_mins(2);

/// A running etcd cluster and the certificates needed to connect to it.
pub struct EtcdCluster {
    pub dir: tempfile::TempDir,
    pub all: Vec<Member>,
    flags: Vec<String>,
}

/// Writes a certificate and its key to `NAME.crt` and `NAME.key` in `dir`.
pub fn write_pair(dir: &Path, name: &str, pair: &Pair) {
    std::fs::write(dir.join(format!("{name}.crt")), &pair.cert).expect("write");
    std::fs::write(dir.join(format!("{name}.key")), &pair.key).expect("write");
}

/// Issues a client certificate.
pub fn issue_client_cert(authority: &Authority) -> Pair {
    let subject =
        Subject { common_name: "pitstop", organization: None, names: &[], server: false, client: true };
    authority.issue(&subject).expect("certificate")
}

/// Issues a server certificate for the loopback interface.
pub fn issue_server_cert(authority: &Authority) -> Pair {
    let names = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    let subject =
        Subject { common_name: "etcd", organization: None, names: &names, server: true, client: true };
    authority.issue(&subject).expect("certificate")
}

impl EtcdCluster {
    /// Starts `count` members, `cp-1` to `cp-N`, and waits until all are healthy and a leader is elected.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Starts a cluster like `start`, passing extra `flags` to each member.
    pub async fn start_with(count: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("directory");
        let authority = Authority::generate("etcd-ca").expect("authority");
        std::fs::write(dir.path().join("ca.crt"), &authority.pair.cert).expect("write");
        write_pair(dir.path(), "server", &issue_server_cert(&authority));
        write_pair(dir.path(), "client", &issue_client_cert(&authority));

        let all = (0..count)
            .map(|index| Member {
                name: format!("cp-{}", index + 1),
                client: free_port(),
                peer: free_port(),
                health: free_port(),
                process: None,
            })
            .collect();

        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let mut members = Self { dir, all, flags };
        let initial = members.initial_cluster();
        for index in 0..count {
            members.launch(index, &initial, "new");
        }

        let etcd = members.etcd();
        members.wait_until(&etcd, |view| healthy_count(view) == count && view.leader().is_some()).await;
        members
    }

    /// Returns the value for etcd's `--initial-cluster` flag.
    pub fn initial_cluster(&self) -> String {
        let peers: Vec<String> = self
            .all
            .iter()
            .map(|member| format!("{}=https://127.0.0.1:{}", member.name, member.peer))
            .collect();
        peers.join(",")
    }

    /// Starts the process of the member at `index`.
    pub fn launch(&mut self, index: usize, initial: &str, state: &str) {
        let dir = self.dir.path().to_owned();
        let member = &mut self.all[index];
        let file = |name: &str| dir.join(name).display().to_string();
        let log = std::fs::File::create(dir.join(format!("{}.log", member.name))).expect("log");
        let client = format!("https://127.0.0.1:{}", member.client);

        let peer = format!("https://127.0.0.1:{}", member.peer);
        let health = format!("http://127.0.0.1:{}", member.health);
        let process = Command::new("etcd")
            .args(["--name", &member.name, "--data-dir", &file(&format!("{}.data", member.name))])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--listen-metrics-urls", &health])
            .args(["--initial-cluster", initial, "--initial-cluster-state", state])
            .args([
                "--initial-cluster-token",
                "test",
                "--heartbeat-interval",
                "50",
                "--election-timeout",
                "500",
            ])
            .args(["--client-cert-auth", "--trusted-ca-file", &file("ca.crt")])
            .args(["--cert-file", &file("server.crt"), "--key-file", &file("server.key")])
            .args(["--peer-client-cert-auth", "--peer-trusted-ca-file", &file("ca.crt")])
            .args(["--peer-cert-file", &file("server.crt"), "--peer-key-file", &file("server.key")])
            .args(&self.flags)
            .env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH.replace("aarch64", "arm64"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();

        member.process = Some(process.unwrap_or_else(|error| {
            panic!("etcd cannot be started ({error}): tests/run installs what the tests need")
        }));
    }

    /// Registers another member without starting it.
    pub fn add(&mut self, name: &str, client: u16, peer: u16) {
        let health = free_port();
        self.all.push(Member { name: name.to_owned(), client, peer, health, process: None });
    }

    /// Sends a signal to a member's process.
    pub fn signal(&self, index: usize, signal: &str) {
        let process = self.all[index].process.as_ref().expect("running");
        let sent = Command::new("kill").args([signal, &process.id().to_string()]).status().expect("kill");
        assert!(sent.success(), "kill {signal}");
    }

    /// Stops a member and waits for its process to exit.
    pub fn stop(&mut self, index: usize) {
        self.signal(index, "-TERM");
        let status = self.all[index].process.take().map(|mut process| process.wait());
        assert!(matches!(status, Some(Ok(_))));
    }

    /// Restarts all members with other flags, and waits until one leads.
    pub async fn restart_with(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let initial = self.initial_cluster();
        for index in 0..self.all.len() {
            self.stop(index);
            self.launch(index, &initial, "existing");
            self.wait_until(&self.etcd(), |view| {
                healthy_count(view) == self.all.len() && view.leader().is_some()
            })
            .await;
        }
    }

    pub fn index_of(&self, name: &str) -> usize {
        self.all.iter().position(|member| member.name == name).expect("a member of that name")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns options for connecting directly to all members.
    pub fn options(&self) -> EtcdOptions {
        let endpoint =
            |member: &Member| (NodeName(member.name.clone().into()), format!("127.0.0.1:{}", member.client));
        EtcdOptions {
            access: Access::Direct,
            ca: Some(self.path("ca.crt")),
            cert: Some(self.path("client.crt")),
            key: Some(self.path("client.key")),
            server_name: None,
            endpoints: self.all.iter().map(endpoint).collect(),
            command: Vec::new(),
        }
    }

    /// Returns an etcd backend that connects to this cluster.
    pub fn etcd(&self) -> Etcd {
        Etcd::new(self.options(), Dialer::tcp(), None)
    }

    /// Returns an `etcdctl` command configured for the member at `index`.
    pub fn etcdctl_command(&self, index: usize) -> Command {
        let mut command = Command::new("etcdctl");
        command
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints=https://127.0.0.1:{}", self.all[index].client))
            .arg(format!("--cacert={}", self.path("ca.crt").display()))
            .arg(format!("--cert={}", self.path("client.crt").display()))
            .arg(format!("--key={}", self.path("client.key").display()));
        command
    }

    /// Writes a value through stdin, so it can exceed the command-line limit. Returns whether the write
    /// succeeded.
    pub fn put(&self, index: usize, key: &str, value: &[u8]) -> bool {
        let mut child = self
            .etcdctl_command(index)
            .args(["put", key])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcdctl");
        child.stdin.take().expect("its input").write_all(value).expect("written");
        child.wait().expect("ended").success()
    }

    /// Writes `count` distinct values of 1 MiB each.
    pub fn fill(&self, count: usize) {
        let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
        for number in 0..count {
            let next_random = || {
                seed ^= seed << 13;
                seed ^= seed >> 7;
                seed ^= seed << 17;
                seed
            };
            let value: Vec<u8> =
                std::iter::repeat_with(next_random).take(128 * 1024).flat_map(u64::to_le_bytes).collect();
            assert!(self.put(0, &format!("/registry/large/{number}"), &value), "put {number}");
        }
    }

    /// Runs `etcdctl` against a member and returns its output. Panics if it fails.
    pub fn etcdctl(&self, index: usize, args: &[&str]) -> String {
        let output = self.etcdctl_command(index).args(args).output().unwrap_or_else(|error| {
            panic!("etcdctl cannot be started ({error}): tests/run installs what the tests need")
        });
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "etcdctl {args:?}: {stderr}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs a `snapshot` subcommand such as `status` or `restore` with `etcdutl` (etcd 3.5 and later),
    /// falling back to `etcdctl`.
    pub fn run_snapshot_tool(&self, args: &[&str]) -> String {
        let args = [&["snapshot"], args].concat();
        let Ok(output) = Command::new("etcdutl").args(&args).output() else {
            return self.etcdctl(0, &args);
        };
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "etcdutl {args:?}: {stderr}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Polls the cluster until `predicate` holds and returns that view. Panics with the members' logs on
    /// timeout.
    pub async fn wait_until(&self, etcd: &Etcd, predicate: impl Fn(&EtcdView) -> bool) -> EtcdView {
        let mut last = String::new();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            match etcd.fetch_status().await {
                Ok(view) if predicate(&view) => return view,
                Ok(view) => last = format!("{view:#?}"),
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("timed out; the last view was {last}\n{}", self.log_tails());
    }

    fn log_tails(&self) -> String {
        self.all.iter().fold(String::new(), |mut all, member| {
            let text =
                std::fs::read_to_string(self.path(&format!("{}.log", member.name))).unwrap_or_default();
            let tail: Vec<&str> = text.lines().rev().take(10).collect();
            let _ =
                writeln!(all, "{}:\n{}", member.name, tail.into_iter().rev().collect::<Vec<_>>().join("\n"));
            all
        })
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        for member in &mut self.all {
            if let Some(mut process) = member.process.take() {
                let _ = process.kill();
                let _ = process.wait();
            }
        }
    }
}

/// Returns the number of healthy members.
pub fn healthy_count(view: &EtcdView) -> usize {
    view.members.iter().filter(|member| member.health.is_healthy()).count()
}
