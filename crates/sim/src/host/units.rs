//! Transient systemd units, which keep a command running after the SSH connection closes and record its output.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::commands::{Caller, Output, lines};
use super::{Host, kubeadm};

/// The output lines of a command, readable while it runs. Clones share the same lines.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    /// Appends a line.
    pub fn say(&self, line: impl Into<String>) {
        self.lines().push(line.into());
    }

    /// Returns all lines so far, each ending with a newline.
    pub fn text(&self) -> String {
        lines(self.lines().iter())
    }

    fn lines(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock()
    }
}

struct Unit {
    command: String,
    log: Log,
    /// The exit status, or `None` while the command is running.
    status: Arc<Mutex<Option<u32>>>,
    invocation: String,
    /// The boot count when the unit started. A unit does not survive a reboot.
    boots: u32,
}

/// The transient units of one host.
#[derive(Default)]
pub struct Units {
    known: Mutex<BTreeMap<String, Unit>>,
}

/// Returns `true` if these `journalctl` arguments select the log of one unit invocation.
pub fn is_asked(arguments: &[&str]) -> bool {
    arguments.iter().any(|word| word.starts_with("_SYSTEMD_INVOCATION_ID="))
}

impl Units {
    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Unit>> {
        self.known.lock()
    }

    /// Implements `journalctl _SYSTEMD_INVOCATION_ID=ID`.
    pub fn lines(&self, arguments: &[&str]) -> Output {
        let known = self.known();
        let is_meant = |unit: &&Unit| {
            arguments
                .iter()
                .any(|word| word.strip_prefix("_SYSTEMD_INVOCATION_ID=") == Some(&unit.invocation))
        };
        Output::text(known.values().find(is_meant).map(|unit| unit.log.text()).unwrap_or_default())
    }

    /// Returns the `pgrep -a` lines of the units that are still running kubeadm.
    pub fn kubeadms(&self, host: &Host) -> Vec<String> {
        let boots = host.machine().power().borrow().boots;
        let runs = |unit: &&Unit| unit.boots == boots && unit.status.lock().is_none();
        let known = self.known();
        let running = known.values().filter(runs).filter(|unit| unit.command.starts_with("kubeadm "));
        running.map(|unit| format!("5230 /usr/bin/{}", unit.command)).collect()
    }

    /// Implements `systemctl show UNIT`.
    pub fn show(&self, host: &Host, name: &str) -> Output {
        let boots = host.machine().power().borrow().boots;
        let mut known = self.known();
        known.retain(|_, unit| unit.boots == boots);
        let Some(unit) = known.get(name) else {
            return Output::text(
                "LoadState=not-found\nActiveState=inactive\nSubState=dead\nExecMainStatus=0\n",
            );
        };
        let status = *unit.status.lock();
        let (active, sub, result) = match status {
            None => ("active", "running", "success"),
            Some(0) => ("active", "exited", "success"),
            Some(_) => ("failed", "failed", "exit-code"),
        };
        Output::text(format!(
            "LoadState=loaded\nActiveState={active}\nSubState={sub}\nExecMainStatus={}\nResult={result}\nInvocationID={}\n",
            status.unwrap_or_default(),
            unit.invocation
        ))
    }

    /// Implements `systemctl stop UNIT` and `systemctl reset-failed UNIT` by unloading the unit.
    pub fn forget(&self, name: &str) -> Output {
        match self.known().remove(name) {
            Some(_) => Output::default(),
            None => {
                Output::failure(5, format!("Failed to stop {name}.service: Unit {name}.service not loaded."))
            }
        }
    }
}

/// Implements `systemd-run --unit=NAME COMMAND`, which runs the command in the background.
pub fn begin(host: &Host, arguments: &[&str], caller: &Caller) -> Output {
    if !caller.is_root {
        return Output::failure(
            1,
            "Failed to start transient service unit: Interactive authentication required.",
        );
    }
    let name = arguments.iter().find_map(|word| word.strip_prefix("--unit=")).unwrap_or("run-u1").to_owned();
    let words = arguments.iter().skip_while(|word| word.starts_with('-'));
    let words: Vec<String> = words.map(|word| (*word).to_owned()).collect();
    let installs = words.iter().any(|word| word.contains("apt-get") && word.contains(" install "));
    let is_left_alone = arguments.contains(&"--setenv=NEEDRESTART_SUSPEND=1");
    let (log, status) = (Log::default(), Arc::new(Mutex::new(None)));
    let boots = host.machine().power().borrow().boots;
    let mut known = host.inner.software.units.known();
    if known.contains_key(&name) {
        return Output::failure(
            1,
            format!("Failed to start transient service unit: Unit {name}.service was already loaded."),
        );
    }
    let invocation = format!("{:032x}", crate::world::fingerprint(&format!("{name}{}", known.len())));
    known.insert(
        name,
        Unit { command: words.join(" "), log: log.clone(), status: status.clone(), invocation, boots },
    );
    let (host, stop) = (host.clone(), host.inner.stop.clone());
    let work = async move {
        let ended = work(&host, &words, &log).await;
        if installs && !is_left_alone {
            host.restart_services();
        }
        *status.lock() = Some(ended);
    };
    tokio::spawn(stop.run_until_cancelled_owned(work));
    Output::default()
}

async fn work(host: &Host, words: &[String], log: &Log) -> u32 {
    let root = Caller { is_root: true, ..Caller::default() };
    if let Some(("kubeadm", rest)) = words.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
        return kubeadm::run(host, &rest, &root, log).await.status;
    }
    let output = host.execute(words, &root).await;
    for text in [&output.stdout, &output.stderr] {
        String::from_utf8_lossy(text).lines().for_each(|line| log.say(line));
    }
    output.status
}
