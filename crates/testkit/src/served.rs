//! Serves a simulated cluster on loopback from a separate process, and runs the binary with an isolated home
//! directory.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A simulated cluster in a child process, which is killed on drop.
pub struct ServedCluster {
    child: Child,
    dir: tempfile::TempDir,
}

impl Drop for ServedCluster {
    fn drop(&mut self) {
        self.stop();
    }
}

impl ServedCluster {
    /// Takes the cluster down, and keeps its files.
    pub fn stop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts the scenario at 50 times real speed and waits until it is ready.
    pub fn start(scenario: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut child = pitstop(dir.path())
            .args(["sim", "--scenario", scenario, "--speed", "50", "--dir"])
            .arg(dir.path().join("sim"))
            .stdout(Stdio::piped())
            .spawn()
            .expect("a simulated cluster");
        let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
        let is_ready = lines.any(|line| line.expect("a line").contains("Ctrl-C to stop"));
        assert!(is_ready, "the simulated cluster did not start");
        Self { child, dir }
    }

    /// Returns the home directory of the binary under test.
    pub fn home(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the directory with the simulated cluster's kubeconfig and credentials.
    pub fn sim_dir(&self) -> PathBuf {
        self.home().join("sim")
    }

    /// Returns a pitstop command that is configured for this cluster.
    pub fn command(&self) -> Command {
        let mut command = pitstop(self.home());
        command.arg("--kubeconfig").arg(self.sim_dir().join("kubeconfig"));
        command.arg("--config").arg(self.sim_dir().join("config.toml"));
        command
    }
}

/// Returns a pitstop command with a clean environment and the given home directory.
pub fn pitstop(home: &Path) -> Command {
    let mut command = Command::new(binary());
    command.env_clear().env("HOME", home).env("XDG_STATE_HOME", home.join("state"));
    command.env("USER", "ann").stdin(Stdio::null());
    command
}

/// Returns the path of the pitstop binary that Cargo has built beside the running test or benchmark.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("CARGO_BIN_EXE_pitstop") {
        return path.into();
    }
    let test = std::env::current_exe().expect("the path of this test");
    test.ancestors().nth(2).expect("the profile's directory").join("pitstop")
}
