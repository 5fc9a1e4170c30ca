//! Runs commands in transient systemd units, so that they outlive the SSH connection and can be polled.
//!
//! `kubeadm upgrade` must not be interrupted midway. See systemd-run(1) and journalctl(1).

use super::output::display_line;
use super::{CommandOutput, Hosts};
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::ids::RunId;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use crate::domain::secret::scrub;
use crate::domain::text::clean;

/// The state of a transient systemd unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// The command's exit code (-1 if it did not exit normally), or `None` while it is running.
    pub ended: Option<i32>,
    invocation: String,
}

/// Returns the name of the unit in which a run executes a task. It is also safe to use as a file name.
pub fn unit_name(run: &RunId, task: &str) -> String {
    format!("pitstop-{run}-{task}").replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "_")
}

/// Returns the arguments that start a transient unit, to be followed by its command.
pub(super) fn systemd_run(unit: &str, options: &[&str]) -> Vec<String> {
    let name = format!("--unit={unit}");
    let head = ["systemd-run", "--quiet", "--no-ask-password", &name];
    head.iter().chain(options).chain(&["--"]).map(|word| (*word).to_owned()).collect()
}

impl Hosts {
    /// Starts `argv` as root in a transient unit and returns without waiting for it to finish.
    pub async fn begin_unit(
        &self,
        node: &NodeRow,
        unit: &str,
        argv: &[String],
        permit: &Permit,
    ) -> Result<(), Error> {
        permit.check(&Change::Patch { node: node.name.clone(), command: scrub(&argv.join(" ")) })?;
        let options = [
            "--remain-after-exit",
            "--setenv=LC_ALL=C",
            "--setenv=DEBIAN_FRONTEND=noninteractive",
            // Otherwise Ubuntu restarts services with updated libraries, even on nodes that are not drained.
            "--setenv=NEEDRESTART_SUSPEND=1",
        ];
        let launcher = systemd_run(unit, &options);
        let words: Vec<&str> = launcher.iter().chain(argv).map(String::as_str).collect();
        self.as_root_there(node, &words).await.map(drop)
    }

    /// Fetches the state of a unit, or `None` if it does not exist.
    pub async fn unit(&self, node: &NodeRow, unit: &str) -> Result<Option<Unit>, Error> {
        let properties = "LoadState,ActiveState,SubState,ExecMainStatus,Result,InvocationID";
        let answer = self.as_root_there(node, &["systemctl", "show", "-p", properties, unit]).await?;
        Ok(read(&answer.stdout))
    }

    /// Fetches the unit's journal lines, with secrets redacted.
    pub async fn unit_lines(&self, node: &NodeRow, unit: &Unit) -> Result<Vec<String>, Error> {
        let of = format!("_SYSTEMD_INVOCATION_ID={}", unit.invocation);
        let answer = self.as_root_there(node, &["journalctl", "--no-pager", "-q", "-o", "cat", &of]).await?;
        let lines = answer.stdout.lines().map(display_line);
        Ok(lines.filter(|line| !line.trim().is_empty()).collect())
    }

    /// Unloads a finished unit so that its name can be reused.
    pub async fn forget_unit(&self, node: &NodeRow, unit: &Unit, name: &str) -> Result<(), Error> {
        let verb = if unit.ended == Some(0) { "stop" } else { "reset-failed" };
        self.as_root_there(node, &["systemctl", verb, name]).await.map(drop)
    }

    /// Runs `argv` as root and fails unless it exits 0.
    async fn as_root_there(&self, node: &NodeRow, argv: &[&str]) -> Result<CommandOutput, Error> {
        let target = self.target(node);
        let argv = self.as_root(&target, argv).await?;
        let output = self.run_on(&target, &argv).await?;
        if output.status == Some(0) { Ok(output) } else { Err(output.failure(&argv, &target)) }
    }
}

/// Parses the output of `systemctl show`. Returns `None` if the unit does not exist.
fn read(text: &str) -> Option<Unit> {
    let value = |key: &str| {
        let found = text.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
        found.unwrap_or_default()
    };
    if value("LoadState") == "not-found" {
        return None;
    }
    let status = value("ExecMainStatus").parse().unwrap_or(-1);
    let ended = match (value("ActiveState"), value("SubState")) {
        ("active", "exited") | ("inactive", _) => Some(status),
        // After a signal, the status is the signal number rather than an exit code.
        ("failed", _) => Some(if value("Result") == "exit-code" { status } else { -1 }),
        _ => None,
    };
    Some(Unit { ended, invocation: clean(value("InvocationID")) })
}

impl Unit {
    /// Returns the error for a unit that disappeared from the host while it was being polled.
    pub fn lost(node: &NodeRow) -> Error {
        let why = "the host does not know of it any more: it was perhaps rebooted meanwhile";
        Error::new(FailureKind::Unexpected, "follow the work on", node.name.as_str(), why)
            .hint("retry; what is done is skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_runs_has_ended_or_is_not_there() {
        let ended = |text: &str| read(text).map(|unit| unit.ended);
        let show = |active: &str, sub: &str, status: &str, result: &str| {
            format!(
                "LoadState=loaded\nActiveState={active}\nSubState={sub}\nExecMainStatus={status}\nResult={result}\nInvocationID=ab\n"
            )
        };
        assert_eq!(ended("LoadState=not-found\nActiveState=inactive\nSubState=dead\n"), None);
        assert_eq!(ended(&show("active", "running", "0", "success")), Some(None));
        assert_eq!(ended(&show("active", "exited", "0", "success")), Some(Some(0)));
        assert_eq!(ended(&show("failed", "failed", "100", "exit-code")), Some(Some(100)));
        assert_eq!(ended(&show("failed", "failed", "9", "signal")), Some(Some(-1)));
    }
}
