//! Anything that limits a run takes effect, or stops the run with a message that names the cause.

mod alarms;
mod brakes;
mod commands;
mod configuration;
mod contexts;
mod files;
mod flags;
mod hints;
mod history;
mod hooks;
mod host_logs;
mod kubeconfig;
mod leftovers;
mod lost_settings;
mod previews;
mod printed_remedies;
mod read_only;
mod remedies;
mod repeated;
mod retries;
mod signals;
mod suspension;
mod tickets;
mod two_clusters;
mod webhooks;

use pitstop::backend::{Cluster, KubeOptions};
use pitstop::domain::NodeRow;
use pitstop_testkit::served::ServedCluster;
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;

const WORKER: &str = "worker-1";
const SMALL: &str = "[size]\ncontrol_planes = 1\nworkers = 3\n";

/// A simulated cluster whose configuration a test can extend.
struct Site {
    served: ServedCluster,
    /// The configuration that the simulator wrote.
    original: String,
}

/// What a command printed, and how it exited.
#[derive(Debug)]
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Ended {
    fn of(command: &mut Command) -> Self {
        let output = command.output().expect("the program runs");
        Self {
            code: output.status.code().expect("an exit code"),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns whether either stream contains `text`, wherever its lines are wrapped.
    fn mentions(&self, text: &str) -> bool {
        let words = self.stdout.split_whitespace().chain(self.stderr.split_whitespace());
        words.collect::<Vec<_>>().join(" ").contains(text)
    }
}

impl Site {
    fn new(scenario: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("scenario.toml");
        std::fs::write(&file, scenario).expect("a file");
        let served = ServedCluster::start(file.to_str().expect("a path"));
        let original = std::fs::read_to_string(served.sim_dir().join("config.toml")).expect("a file");
        Self { served, original }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.served.sim_dir().join(name)
    }

    /// Puts `text` before the simulator's configuration, so that it may contain top-level keys.
    fn configure(&self, text: &str) {
        self.replace_config(&format!("{text}\n{}", self.original));
    }

    fn replace_config(&self, text: &str) {
        std::fs::write(self.path("config.toml"), text).expect("a file");
    }

    fn command(&self, args: &str) -> Command {
        let mut command = self.served.command();
        command.env("PATH", std::env::var_os("PATH").expect("a PATH")).env("PGPASS", "planted");
        command.args(args.split(' '));
        command
    }

    fn run(&self, args: &str) -> Ended {
        Ended::of(&mut self.command(args))
    }

    /// Returns the command of a pod of the Job `job`.
    fn runner(&self, job: &str, args: &str) -> Command {
        let mut command = self.command(args);
        command.env("PITSTOP_TERMINATION_LOG", self.path("termination-log")).envs([
            ("PITSTOP_POD_NAME", "first"),
            ("PITSTOP_POD_NAMESPACE", "default"),
            ("PITSTOP_NODE_NAME", "worker-2"),
            ("PITSTOP_JOB_NAME", job),
            ("PITSTOP_JOB_UID", job),
        ]);
        command
    }

    fn kubectl(&self, args: &str) {
        let mut command = Command::new("kubectl");
        command.env("HOME", self.served.home()).env("KUBECONFIG", self.path("kubeconfig"));
        let ended = Ended::of(command.args(args.split(' ')));
        assert_eq!(ended.code, 0, "{ended:?}");
    }

    /// Starts a reboot of [`WORKER`], and returns once the request has been sent.
    fn start_reboot(&self) -> std::process::Child {
        use std::io::{BufRead as _, BufReader};
        let mut command = self.command("reboot worker-1 --yes --verbose");
        let mut child = command.stdout(std::process::Stdio::piped()).spawn().expect("the program runs");
        let mut lines = BufReader::new(child.stdout.as_mut().expect("its output")).lines();
        assert!(lines.any(|line| line.expect("a line").contains("accepted the reboot request")));
        child
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn node(&self, name: &str) -> NodeRow {
        let options = KubeOptions { kubeconfig: Some(self.path("kubeconfig")), ..KubeOptions::default() };
        block_on(async {
            let cluster = Cluster::connect(&options).await.expect("a client");
            cluster.fetch_node_object(&name.into()).await.expect("the node")
        })
    }

    /// Runs a command, and asserts that it fails without cordoning or rebooting [`WORKER`].
    fn refuses(&self, args: &str) -> Ended {
        let boot_id = self.node(WORKER).boot_id;
        let ended = self.run(args);
        let node = self.node(WORKER);
        assert!(ended.code != 0 && node.boot_id == boot_id && !node.cordoned, "{args}: {ended:?}");
        ended
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

/// Returns the keys of a maintenance window that is closed for the next hours.
fn closed_window() -> String {
    let hour = (pitstop::backend::clock::now().0 / 3_600_000 + 12) % 24;
    format!("from = '{hour:02}:00'\nto = '{hour:02}:05'\nzone = 'UTC'\n")
}
