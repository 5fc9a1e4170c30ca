//! Transient systemd units, which keep a command running after the SSH connection closes and record its
//! output.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::commands::{Caller, Output, as_strs, join_lines};
use super::{Host, kubeadm};

/// The output lines of a command, readable while it runs. Clones share the same lines.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    /// Appends a line.
    pub fn push(&self, line: impl Into<String>) {
        self.0.lock().push(line.into());
    }

    /// Returns all lines so far, each ending with a newline.
    pub fn text(&self) -> String {
        join_lines(self.0.lock().iter())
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
    by_name: Mutex<BTreeMap<String, Unit>>,
}

/// Returns `true` if these `journalctl` arguments select the log of one unit invocation.
pub fn is_invocation_query(arguments: &[&str]) -> bool {
    arguments.iter().any(|arg| arg.starts_with("_SYSTEMD_INVOCATION_ID="))
}

impl Units {
    /// Implements `journalctl _SYSTEMD_INVOCATION_ID=ID`.
    pub fn journal(&self, arguments: &[&str]) -> Output {
        let units = self.by_name.lock();
        let is_selected = |unit: &&Unit| {
            arguments.iter().any(|arg| arg.strip_prefix("_SYSTEMD_INVOCATION_ID=") == Some(&unit.invocation))
        };
        Output::text(units.values().find(is_selected).map(|unit| unit.log.text()).unwrap_or_default())
    }

    /// Returns the `pgrep -a` lines of the units that are still running kubeadm.
    pub fn kubeadm_processes(&self, host: &Host) -> Vec<String> {
        let boots = host.boots();
        let is_running = |unit: &&Unit| unit.boots == boots && unit.status.lock().is_none();
        let units = self.by_name.lock();
        let running = units.values().filter(is_running).filter(|unit| unit.command.starts_with("kubeadm "));
        running.map(|unit| format!("5230 /usr/bin/{}", unit.command)).collect()
    }

    /// Implements `systemctl show UNIT`.
    pub fn show(&self, host: &Host, name: &str) -> Output {
        let boots = host.boots();
        let mut units = self.by_name.lock();
        units.retain(|_, unit| unit.boots == boots);

        let Some(unit) = units.get(name) else {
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
    pub fn unload(&self, name: &str) -> Output {
        match self.by_name.lock().remove(name) {
            Some(_) => Output::default(),
            None => {
                Output::failure(5, format!("Failed to stop {name}.service: Unit {name}.service not loaded."))
            }
        }
    }
}

/// Implements `systemd-run --unit=NAME COMMAND`, which runs the command in the background.
pub fn systemd_run(host: &Host, arguments: &[&str], caller: &Caller) -> Output {
    let failure =
        |reason: &str| Output::failure(1, format!("Failed to start transient service unit: {reason}"));
    if !caller.is_root {
        return failure("Interactive authentication required.");
    }

    let name = arguments.iter().find_map(|arg| arg.strip_prefix("--unit=")).unwrap_or("run-u1").to_owned();
    let argv = arguments.iter().skip_while(|arg| arg.starts_with('-'));
    let argv: Vec<String> = argv.map(|arg| (*arg).to_owned()).collect();
    let is_install = argv.iter().any(|arg| arg.contains("apt-get") && arg.contains(" install "));
    let needrestart_suspended = arguments.contains(&"--setenv=NEEDRESTART_SUSPEND=1");
    let log = Log::default();
    let status = Arc::new(Mutex::new(None));
    let boots = host.boots();

    let mut units = host.inner.software.units.by_name.lock();
    if units.contains_key(&name) {
        return failure(&format!("Unit {name}.service was already loaded."));
    }

    let invocation = format!("{:032x}", crate::world::fingerprint(&format!("{name}{}", units.len())));
    let unit = Unit { command: argv.join(" "), log: log.clone(), status: status.clone(), invocation, boots };
    units.insert(name, unit);

    let (host, stop) = (host.clone(), host.inner.stop.clone());
    let task = async move {
        let exit_status = run_unit_command(&host, &as_strs(&argv), &log).await;
        if is_install && !needrestart_suspended {
            host.restart_services();
        }
        *status.lock() = Some(exit_status);
    };
    tokio::spawn(stop.run_until_cancelled_owned(task));
    Output::default()
}

async fn run_unit_command(host: &Host, argv: &[&str], log: &Log) -> u32 {
    let root = Caller { is_root: true, ..Caller::default() };
    if let ["kubeadm", rest @ ..] = argv {
        return kubeadm::run(host, rest, &root, log).await.status;
    }
    let output = host.execute(argv, &root).await;
    for text in [&output.stdout, &output.stderr] {
        String::from_utf8_lossy(text).lines().for_each(|line| log.push(line));
    }
    output.status
}
