//! Reads the logs of systemd units and containers from a host, which works while its kubelet or the API is down.

use super::startup::KUBELET_UNITS;
use super::{HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::health::startup::{HostLog, HostLogLines};
use pitstop_domain::{FailureKind, NodeRow};

const POD_LOGS: &str = "/var/log/pods";
/// RKE2 writes the kubelet's log to a file.
const RKE2_KUBELET_LOG: &str = "/var/lib/rancher/rke2/agent/logs/kubelet.log";
/// A program that rejects a flag can print several hundred lines of usage after the cause.
const LINE_COUNT: &str = "500";

/// The log of one start of a container.
pub(super) struct LogFile {
    /// In seconds since the Unix epoch, by the host's clock.
    pub modified: f64,
    path: String,
}

impl Hosts {
    /// Returns the lines of the kubelet's log that are most likely to explain a failure.
    pub async fn kubelet_errors(&self, node: &NodeRow) -> Result<HostLogLines> {
        Ok(HostLogLines::new("kubelet", &self.read_journal(node, &KUBELET_UNITS).await?).errors())
    }

    /// Returns the last lines of a log.
    pub async fn read_log(&self, node: &NodeRow, log: &HostLog) -> Result<HostLogLines> {
        let previous = match log {
            HostLog::Unit(unit) => {
                return Ok(HostLogLines::new(unit, &self.read_journal(node, &[unit]).await?));
            }
            HostLog::Container { previous, .. } => *previous,
        };
        let target = self.target(node);
        let files = self.list_log_files(&target, log).await?;
        let Some(file) = files.get(usize::from(previous)) else {
            return Err(Error::new(
                FailureKind::NotFound,
                "read a log on",
                target.label(),
                format!("{POD_LOGS} has no log of {}", log.name()),
            ));
        };
        let text = self.read_protected(&target, &["tail", "-n", LINE_COUNT, &file.path]).await?;
        Ok(HostLogLines::new(log.name(), &unwrap_container_log(&text)))
    }

    async fn read_journal(&self, node: &NodeRow, units: &[&str]) -> Result<String> {
        let target = self.target(node);
        let mut argv = vec!["journalctl", "--no-pager", "-b", "-o", "cat", "-n", LINE_COUNT];
        argv.extend(units.iter().flat_map(|unit| ["-u", unit]));
        let mut text = self.read_protected(&target, &argv).await?;
        if node.version.contains("+rke2") {
            text += &self
                .read_protected(&target, &["tail", "-n", LINE_COUNT, RKE2_KUBELET_LOG])
                .await
                .unwrap_or_default();
        }
        Ok(text)
    }

    /// Lists the files of a container's log, newest first.
    pub(super) async fn list_log_files(&self, target: &HostTarget, log: &HostLog) -> Result<Vec<LogFile>> {
        let HostLog::Container { namespace, pod, container, .. } = log else { return Ok(Vec::new()) };
        let pattern = format!("{POD_LOGS}/{namespace}_{pod}_*/{container}/*.log");
        let listing = self
            .read_protected(
                target,
                &["find", "-H", POD_LOGS, "-ignore_readdir_race", "-path", &pattern, "-printf", "%T@ %p\\n"],
            )
            .await?;
        let parse = |line: &str| {
            let (modified, path) = line.split_once(' ').filter(|(_, path)| path.starts_with(POD_LOGS))?;
            Some(LogFile { modified: modified.parse().ok()?, path: path.to_owned() })
        };
        let mut files: Vec<LogFile> = listing.lines().filter_map(parse).collect();
        files.sort_by(|first, second| second.modified.total_cmp(&first.modified));
        Ok(files)
    }

    /// Runs a command that reads logs as root or, if sudo refuses, as the SSH user.
    async fn read_protected(&self, target: &HostTarget, argv: &[&str]) -> Result<String> {
        let as_root = self.as_root(target, argv).await?;
        let output = self.run_in_c_locale(target, &as_root).await?.completed()?;
        if output.status == Some(0) {
            return Ok(output.stdout);
        }
        let reason = output.failure_reason();
        if as_root.len() == argv.len()
            || !(reason.contains("sudo") || reason.contains("is not allowed to execute"))
        {
            return Err(output.to_error(argv, target));
        }
        let own = self.run_on(target, argv).await?;
        // journalctl succeeds without output for a user who may not read the system's journal.
        if own.status == Some(0) && !own.stdout.trim().is_empty() {
            return Ok(own.stdout);
        }
        let hint = "add the sudoers rule USER ALL=(root) NOPASSWD: ALL; for the logs of units, the group systemd-journal is enough";
        Err(Error::new(FailureKind::Forbidden, "read a log on", target.label(), sanitize(&reason)).hint(hint))
    }
}

/// Removes the time and the stream from the lines of a container's log, and joins those that the runtime has split.
fn unwrap_container_log(text: &str) -> String {
    let mut unwrapped = String::new();
    for line in text.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            [_, "stdout" | "stderr", "P", part] => unwrapped.push_str(part),
            [_, "stdout" | "stderr", "F", part] => unwrapped.extend([part, "\n"]),
            _ => unwrapped.extend([line, "\n"]),
        }
    }
    unwrapped
}
