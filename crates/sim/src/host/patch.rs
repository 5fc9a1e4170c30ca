//! Simulates the scripts that start a detached patch command and report its state. They are recognized by
//! name, not interpreted.

use parking_lot::{Mutex, MutexGuard};

use super::Host;
use super::commands::Output;

/// A patch command that was started on a host.
#[derive(Clone, Debug)]
pub struct PatchRun {
    /// Whether it was started through `systemd-run`.
    pub in_unit: bool,
    /// The exit code; `None` while it runs, or if a reboot interrupted it.
    pub status: Option<u32>,
    directory: String,
    command: String,
    log: Vec<u8>,
    /// The boot in which it started.
    boots: u32,
}

/// The patch commands of a host, oldest first.
#[derive(Default)]
pub struct Patches(Mutex<Vec<PatchRun>>);

impl Host {
    /// Returns every patch command that was started on this host, oldest first.
    pub fn patch_runs(&self) -> Vec<PatchRun> {
        self.patches().clone()
    }

    /// Deletes the records of patch commands, as a cleanup of `/var/tmp` does.
    pub fn forget_patch_runs(&self) {
        self.patches().clear();
    }

    fn patches(&self) -> MutexGuard<'_, Vec<PatchRun>> {
        self.inner.software.patches.0.lock()
    }

    pub(super) fn boots(&self) -> u32 {
        self.machine().power().borrow().boots
    }

    pub(super) fn start_patch(&self, directory: &str, command: &str, in_unit: bool, is_root: bool) -> Output {
        let boots = self.boots();
        let mut patches = self.patches();
        if patches.iter().any(|run| run.directory == directory) {
            return Output::failure(1, format!("mkdir: cannot create directory '{directory}': File exists"));
        }

        self.machine().report(crate::machine::Disruption::Patch);
        let index = patches.len();
        let host = self.clone();
        let line = command.to_owned();
        let directory = directory.to_owned();
        let command = command.to_owned();
        patches.push(PatchRun { in_unit, status: None, directory, command, log: Vec::new(), boots });

        let work = async move {
            let output = host.run_as(&line, is_root).await;
            if let Some(run) = host.patches().get_mut(index).filter(|_| host.boots() == boots) {
                run.log = [output.stdout, output.stderr].concat();
                run.status = Some(output.status);
            }
        };
        tokio::spawn(self.inner.stop.clone().run_until_cancelled_owned(work));
        if in_unit { Output::line("pitstop-unit") } else { Output::default() }
    }

    pub(super) fn patch_status(&self, directory: &str, offset: &str) -> Output {
        let patches = self.patches();
        let Some(run) = patches.iter().find(|run| run.directory == directory) else {
            return Output::line(format!("pitstop-status absent other {offset}"));
        };
        let state = match run.status {
            Some(status) => status.to_string(),
            None if run.boots == self.boots() => "running".to_owned(),
            None => "lost".to_owned(),
        };
        let mut output = Output::line(format!("pitstop-status {state} self {}", run.log.len()));
        output.stdout.extend(run.log.iter().skip(offset.parse().unwrap_or_default()));
        output
    }

    /// Returns a line of `pgrep -a` for each running patch command that uses apt.
    pub(super) fn patching_processes(&self) -> Vec<String> {
        let is_running = |run: &&PatchRun| run.status.is_none() && run.boots == self.boots();
        let patches = self.patches();
        let running = patches.iter().filter(is_running).filter(|run| run.command.contains("apt-get"));
        running.map(|_| "1155 apt-get -y upgrade".to_owned()).collect()
    }
}
