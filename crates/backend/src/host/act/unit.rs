//! Runs commands in transient systemd units, so that they outlive the SSH connection and can be polled.
//!
//! `kubeadm upgrade` must not be interrupted midway. See systemd-run(1) and journalctl(1).

use super::output::display_line;
use crate::host::{CommandOutput, Hosts};
use crate::{Clearance, Error, Result};
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{Change, NodeRow, Permit, RunId};

/// The state of a transient systemd unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// The command's exit code (-1 if it did not exit normally), or `None` while it is running.
    pub exit_code: Option<i32>,
    invocation_id: String,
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
    pub async fn start_unit(
        &self,
        node: &NodeRow,
        unit: &str,
        argv: &[String],
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Patch { node: node.name.clone(), command: redact(&argv.join(" ")) })?;
        let options = [
            "--remain-after-exit",
            "--setenv=LC_ALL=C",
            "--setenv=DEBIAN_FRONTEND=noninteractive",
            // Otherwise Ubuntu restarts services with updated libraries, even on nodes that are not drained.
            "--setenv=NEEDRESTART_SUSPEND=1",
        ];
        let launcher = systemd_run(unit, &options);
        let args: Vec<&str> = launcher.iter().chain(argv).map(String::as_str).collect();
        self.run_as_root_checked(node, &args).await.map(drop)
    }

    /// Like [`Self::start_unit`], for a command that restarts what runs on the node.
    pub async fn start_disruptive_unit(
        &self,
        node: &NodeRow,
        unit: &str,
        argv: &[String],
        permit: &Permit,
        clearance: Clearance,
    ) -> Result<()> {
        clearance.redeem(&node.name)?;
        self.start_unit(node, unit, argv, permit).await
    }

    /// Fetches the state of a unit, or `None` if it does not exist.
    pub async fn fetch_unit(&self, node: &NodeRow, unit: &str) -> Result<Option<Unit>> {
        let properties = "LoadState,ActiveState,SubState,ExecMainStatus,Result,InvocationID";
        let output = self.run_as_root_checked(node, &["systemctl", "show", "-p", properties, unit]).await?;
        Ok(parse_unit(&output.stdout))
    }

    /// Fetches the unit's journal lines, with secrets redacted.
    pub async fn fetch_unit_log(&self, node: &NodeRow, unit: &Unit) -> Result<Vec<String>> {
        let filter = format!("_SYSTEMD_INVOCATION_ID={}", unit.invocation_id);
        let output =
            self.run_as_root_checked(node, &["journalctl", "--no-pager", "-q", "-o", "cat", &filter]).await?;
        let lines = output.stdout.lines().map(display_line);
        Ok(lines.filter(|line| !line.trim().is_empty()).collect())
    }

    /// Unloads a finished unit so that its name can be reused.
    pub async fn remove_unit(&self, node: &NodeRow, unit: &Unit, name: &str) -> Result<()> {
        let verb = if unit.exit_code == Some(0) { "stop" } else { "reset-failed" };
        self.run_as_root_checked(node, &["systemctl", verb, name]).await.map(drop)
    }

    /// Runs `argv` as root and fails unless it exits 0.
    async fn run_as_root_checked(&self, node: &NodeRow, argv: &[&str]) -> Result<CommandOutput> {
        let target = self.target(node);
        let argv = self.as_root(&target, argv).await?;
        let output = self.run_on(&target, &argv).await?;
        if output.status == Some(0) { Ok(output) } else { Err(output.to_error(&argv, &target)) }
    }
}

/// Parses the output of `systemctl show`. Returns `None` if the unit does not exist.
fn parse_unit(text: &str) -> Option<Unit> {
    let value = |key: &str| {
        let found = text.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
        found.unwrap_or_default()
    };
    if value("LoadState") == "not-found" {
        return None;
    }

    let status = value("ExecMainStatus").parse().unwrap_or(-1);
    let exit_code = match (value("ActiveState"), value("SubState")) {
        ("active", "exited") | ("inactive", _) => Some(status),
        // After a signal, the status is the signal number rather than an exit code.
        ("failed", _) => Some(if value("Result") == "exit-code" { status } else { -1 }),
        _ => None,
    };
    Some(Unit { exit_code, invocation_id: sanitize(value("InvocationID")) })
}

impl Unit {
    /// Returns the error for a unit that disappeared from the host while it was being polled.
    pub fn missing_error(node: &NodeRow) -> Error {
        let reason = "the unit no longer exists; the host may have rebooted";
        Error::unexpected("monitor the systemd unit on", &node.name, reason)
            .hint("retry; completed work is skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_running_finished_and_missing_units() {
        let exit_code = |text: &str| parse_unit(text).map(|unit| unit.exit_code);
        let show = |active: &str, sub: &str, status: &str, result: &str| {
            format!(
                "LoadState=loaded\nActiveState={active}\nSubState={sub}\nExecMainStatus={status}\nResult={result}\nInvocationID=ab\n"
            )
        };
        assert_eq!(exit_code("LoadState=not-found\nActiveState=inactive\nSubState=dead\n"), None);
        assert_eq!(exit_code(&show("active", "running", "0", "success")), Some(None));
        assert_eq!(exit_code(&show("active", "exited", "0", "success")), Some(Some(0)));
        assert_eq!(exit_code(&show("failed", "failed", "100", "exit-code")), Some(Some(100)));
        assert_eq!(exit_code(&show("failed", "failed", "9", "signal")), Some(Some(-1)));
    }
}
