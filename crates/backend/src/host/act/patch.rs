//! Starts a patch command so that it survives the SSH connection, and reads its progress.
//!
//! The command runs as the SSH user, with that user's environment and with stdin closed. It runs in a
//! transient systemd unit if the user may start one, and otherwise in a session of its own. Either way its
//! state is in a directory under `/var/tmp`: unlike a unit's state and journal, that needs no privileges,
//! survives a reboot and includes unfinished lines.
//!
//! | file | content |
//! | --- | --- |
//! | `launcher`, `pid` | `BOOT_ID:PID` of the script that starts the command, and of the one that waits for it |
//! | `status` | the exit code |
//! | `log` | stdout and stderr, readable only by the SSH user |
//!
//! The first three are symbolic links, because creating one is atomic, fails if it exists and needs no data
//! block on a full disk. The scripts are single lines so that any login shell can pass them on.

use super::unit;
use crate::Clearance;
use crate::host::{CommandOutput, HostTarget, Hosts, quote};
use crate::{Error, Result};
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};

/// Arguments: the directory, [`RUN`], the command line, and the `systemd-run` command if there is one.
const START: &str = "d=$1; run=$2; command=$3; shift 3; \
    started() { n=0; until [ -h \"$d/pid\" ]; do n=$((n + 1)); [ $n -le 50 ] || return 1; sleep 0.2; done; }; \
    mkdir -m 711 \"$d\" || exit 1; \
    ln -s \"$(cat /proc/sys/kernel/random/boot_id):$$\" \"$d/launcher\" && \
    (mask=$(umask); umask 077; true >\"$d/log\" && printf \"%s\\n\" \"$run\" >\"$d/run\" && \
    { export -p; printf \"%s\\n\" \"umask $mask\" \"$command\"; } >\"$d/command\") || { rm -r \"$d\"; exit 1; }; \
    if [ $# -gt 0 ] && \"$@\" /bin/sh \"$d/run\" >&2 && started; then echo pitstop-unit; exit 0; fi; \
    setsid /bin/sh \"$d/run\" </dev/null >/dev/null 2>&1 & \
    if started; then exit 0; fi; \
    if ln -s none \"$d/pid\"; then rm -r \"$d\"; echo neither systemd-run nor setsid started it >&2; exit 1; fi";

/// The part of [`START`] that starts the command without systemd.
const DETACH: &str = "setsid /bin/sh \"$d/run\" </dev/null >/dev/null 2>&1 & ";

/// Runs the command at most once, even if it is itself started twice. The command line is deleted first: it
/// may contain secrets.
const RUN: &str = "d=${0%/*}; ln -s \"$(cat /proc/sys/kernel/random/boot_id):$$\" \"$d/pid\" || exit 0; \
    command=$(cat \"$d/command\") || exit 0; rm -f \"$d/command\"; \
    (eval \"$command\") </dev/null >>\"$d/log\" 2>&1; ln -s $? \"$d/status\"";

/// Arguments: the directory and a log offset. Prints a header line and at most 256 KiB of the log; the state
/// remains `running` until all of the log has been read.
const STATUS: &str = "d=$1; from=$2; [ -d \"$d\" ] || { echo pitstop-status absent other $from; exit 0; }; \
    boot=$(cat /proc/sys/kernel/random/boot_id); \
    alive() { p=$(readlink \"$d/$1\") && [ \"${p%:*}\" = \"$boot\" ] && [ -d \"/proc/${p#*:}\" ]; }; \
    state=lost; if alive launcher || alive pid; then state=running; fi; \
    if [ -h \"$d/status\" ]; then state=$(readlink \"$d/status\"); fi; \
    owner=other; if [ -O \"$d\" ]; then owner=self; fi; \
    to=$from; if [ -r \"$d/log\" ]; then to=$(wc -c <\"$d/log\"); fi; \
    if [ $to -gt $((from + 262144)) ]; then to=$((from + 262144)); state=running; fi; \
    echo pitstop-status $state $owner $to; \
    if [ $to -gt $from ]; then tail -c +$((from + 1)) \"$d/log\" | head -c $((to - from)); fi; exit 0";

/// Options of `systemd-run` for a patch command.
const UNIT_OPTIONS: [&str; 4] = [
    "--collect",
    // as in an SSH session, daemons that the command starts keep running, and broken pipes end their writers
    "--property=KillMode=process",
    "--property=IgnoreSIGPIPE=no",
    // needrestart would restart the unit, and thereby the package manager, after an upgrade of libc
    "--property=RefuseManualStop=yes",
];

/// How a patch command was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchLaunch {
    /// In a transient systemd unit.
    Unit,
    /// As a detached process, which logind kills at logout if `KillUserProcesses=yes`.
    Detached,
}

/// The state of a patch command on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchProcess {
    /// The host has no record of it.
    Absent,
    /// It is running, or more of its output remains to be read.
    Running,
    /// It exited with this code.
    Exited(u32),
    /// It ended without an exit code, because it was killed or the host rebooted.
    Lost,
}

/// The result of polling a patch command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatchStatus {
    pub process: PatchProcess,
    /// Whether this SSH user started it. Another user's output is not readable.
    pub is_own: bool,
    /// Raw output since the requested offset; not sanitized.
    pub output: String,
    /// The offset for the next poll, in bytes.
    pub offset: u64,
}

/// Returns the directory on the host that holds the state and the `log` of the patch command with this unit
/// name.
pub fn patch_directory(name: &str) -> String {
    format!("/var/tmp/{name}")
}

impl Hosts {
    /// Starts a patch command under a unit name, and returns without waiting for it. Each name can be used
    /// only once.
    ///
    /// `cleared` is awaited immediately before the request is sent. After an error that is not
    /// [`FailureKind::Refused`], the command may have started; use [`Self::patch_status`] to find out.
    pub async fn start_patch(
        &self,
        node: &NodeRow,
        name: &str,
        argv: &[&str],
        permit: &Permit,
        cleared: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<PatchLaunch> {
        permit.check(&Change::Patch { node: node.name.clone(), command: argv.join(" ") })?;
        let target = self.target(node);
        // a unit starts in the root directory
        let command = format!("cd \"$PWD\"; {}", quote::join_args(argv)?);
        let directory = patch_directory(name);
        let user = format!("--uid={}", self.uid(&target).await?);
        let launcher = unit::systemd_run(name, &[&[user.as_str()][..], &UNIT_OPTIONS].concat());
        let launcher: Vec<&str> = launcher.iter().map(String::as_str).collect();

        // a detached process would stay in the pod's cgroup and be killed with the pod
        let start = if self.ssh().is_some() { START.to_owned() } else { START.replace(DETACH, "") };
        let mut script = vec!["sh", "-c", start.as_str(), "pitstop-start", &directory, RUN, &command];
        if self.check_privilege(&target).await?.can_read_as_root() {
            script.extend(self.as_root(&target, &launcher).await?);
        }

        let go = async { cleared.await?.redeem(&node.name) };
        let result = self.run_with_hook(&target, &script, go).await;
        let stdout = stdout_of("start the patch command on", &target, result)?;
        let is_unit = stdout.trim_end().ends_with("pitstop-unit");
        Ok(if is_unit { PatchLaunch::Unit } else { PatchLaunch::Detached })
    }

    /// Returns the state of the patch command with this unit name, and its output from a byte offset. Changes
    /// nothing.
    pub async fn patch_status(&self, node: &NodeRow, name: &str, offset: u64) -> Result<PatchStatus> {
        let target = self.target(node);
        let operation = "check the patch command on";
        let script = ["sh", "-c", STATUS, "pitstop-status", &patch_directory(name), &offset.to_string()];
        let stdout = stdout_of(operation, &target, self.run_on(&target, &script).await)?;
        parse_status(&stdout).ok_or_else(|| {
            Error::unexpected(operation, target.label(), "unexpected response")
                .hint(format!("inspect {} on the host, then retry", patch_directory(name)))
        })
    }
}

/// Returns the output of a script that succeeded. Errors omit its arguments, which are long and may contain
/// secrets.
fn stdout_of(operation: &'static str, target: &HostTarget, result: Result<CommandOutput>) -> Result<String> {
    let (kind, message) = match result {
        Ok(output) if output.status == Some(0) => return Ok(output.stdout),
        Ok(output) if output.status.is_some() => (FailureKind::Refused, output.failure_reason()),
        Ok(output) => (FailureKind::Unreachable, output.failure_reason()),
        Err(error) if error.kind == FailureKind::Timeout => (error.kind, "timed out".to_owned()),
        Err(error) => return Err(error),
    };
    Err(Error::new(kind, operation, target.label(), message))
}

fn parse_status(stdout: &str) -> Option<PatchStatus> {
    let (header, output) = stdout.split_once("pitstop-status ")?.1.split_once('\n')?;
    let [state, owner, offset] = header.split(' ').collect::<Vec<_>>()[..] else { return None };
    let process = match state {
        "absent" => PatchProcess::Absent,
        "running" => PatchProcess::Running,
        "lost" => PatchProcess::Lost,
        code => PatchProcess::Exited(code.parse().ok()?),
    };
    let is_own = owner == "self";
    let output = output.to_owned();
    Some(PatchStatus { process, is_own, output, offset: offset.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_script_contains_the_fallback_that_pods_omit() {
        assert_eq!(START.matches(DETACH).count(), 1);
    }
}
