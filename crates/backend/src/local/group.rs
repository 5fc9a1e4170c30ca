//! Ends the processes of a command that pitstop no longer waits for, even if pitstop was killed.

use super::kubeconfig::CommandKubeconfig;
use super::private_dir::PrivateDir;
use crate::process;
use crate::state_file::create_private_dir;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, test_kill_process, waitid};
use std::fs::{self, File, TryLockError};
use std::io::{self, PipeWriter, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Child;
use tokio::time::{Instant, sleep};

/// How long a command has to exit after SIGTERM before it is killed.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Reads the ID of a group, and ends that group unless a second line arrives. `$0` is the grace period in
/// seconds.
const REAPER_SCRIPT: &str = r#"
trap '' HUP INT TERM
read -r group || exit
read -r released && exit
kill -s TERM -- "-$group"
kill -s CONT -- "-$group"
left=$0
while kill -s 0 -- "-$group"; do
  [ "$left" -gt 0 ] || { kill -s KILL -- "-$group"; exit; }
  left=$((left - 1))
  sleep 1
done
"#;

/// A shell that outlives pitstop. The kernel closes its input however pitstop ends.
pub(super) struct Reaper(PipeWriter);

impl Reaper {
    /// Waits for the commands of killed pitstop processes to end, and starts a reaper. Returns `None` without
    /// a shell.
    pub(super) async fn start(state_dir: Option<&Path>, kubeconfig: &CommandKubeconfig) -> Option<Self> {
        let directory = state_dir.map(|dir| dir.join("commands"));
        if let Some(directory) = &directory {
            wait_for_orphans(directory).await;
        }

        let lock = directory.and_then(|directory| lock_own_marker(&directory).ok());
        let (input, pipe) = io::pipe().ok()?;
        let mut shell = process::command("/bin/sh");
        shell.args(["-c", REAPER_SCRIPT, &GRACE_PERIOD.as_secs().to_string()]);
        // The shell prints nothing. It has the file only so that the lock lasts as long as it does.
        shell.stdin(input).stdout(lock.map_or_else(Stdio::null, Stdio::from));

        // A command that cleans up after SIGTERM still needs its kubeconfig.
        let keepalive = kubeconfig.directory().and_then(PrivateDir::keepalive);
        shell.stderr(keepalive.map_or_else(Stdio::null, Stdio::from));

        let started = shell.kill_on_drop(false).process_group(0).spawn();
        started
            .inspect_err(|error| tracing::warn!("a command may outlive a crash: /bin/sh: {error}"))
            .ok()?;
        Some(Self(pipe))
    }
}

fn lock_own_marker(directory: &Path) -> io::Result<File> {
    create_private_dir(directory)?;
    let file = File::create(directory.join(std::process::id().to_string()))?;
    file.try_lock_shared()?;
    Ok(file)
}

/// Keeps the hook of an abort from overtaking the interrupted hook that it reverts.
async fn wait_for_orphans(directory: &Path) {
    let deadline = Instant::now() + GRACE_PERIOD * 2;
    for marker in fs::read_dir(directory).into_iter().flatten().flatten() {
        let owner =
            marker.file_name().to_str().and_then(|name| Pid::from_raw(name.parse::<i32>().ok()?.max(0)));
        if owner.is_none_or(|owner| test_kill_process(owner).is_ok()) {
            continue;
        }
        let Ok(file) = File::open(marker.path()) else { continue };
        while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
            sleep(Duration::from_millis(100)).await;
        }
        drop(fs::remove_file(marker.path()));
    }
}

/// The processes of one command. Dropping it ends them.
pub(super) struct ProcessGroup {
    id: Option<Pid>,
    reaper: Option<Reaper>,
    kubeconfig: CommandKubeconfig,
}

impl ProcessGroup {
    pub(super) fn new(leader: &Child, mut reaper: Option<Reaper>, kubeconfig: CommandKubeconfig) -> Self {
        let id = leader.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(id) = id {
            reaper.take_if(|reaper| {
                reaper.0.write_all(format!("{}\n", id.as_raw_nonzero()).as_bytes()).is_err()
            });
        }
        Self { id, reaper, kubeconfig }
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(id) = self.id {
            // An error means that the group has no processes left.
            let _ = kill_process_group(id, signal);
        }
    }

    /// Completes when the kernel has stopped the command for using the terminal, which belongs to pitstop.
    pub(super) async fn wait_for_prompt(&self) {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        loop {
            sleep(Duration::from_secs(1)).await;
            let signal = self.id.and_then(|id| waitid(WaitId::Pid(id), options).ok()??.stopping_signal());
            if signal.is_some_and(|signal| [Signal::TTIN.as_raw(), Signal::TTOU.as_raw()].contains(&signal)) {
                return;
            }
        }
    }

    /// Lets the background processes of a finished command keep running.
    pub(super) async fn release(mut self) {
        self.id = None;
        if let Some(reaper) = &mut self.reaper {
            drop(writeln!(reaper.0));
        }
        self.kubeconfig.release().await;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Some programs skip their cleanup after a second signal, so only one of the two sends it.
        if self.reaper.is_none() {
            self.signal(Signal::TERM);
        } else if self.id.is_some()
            && let Some(directory) = self.kubeconfig.directory()
        {
            directory.leave_to_remover();
        }
    }
}
