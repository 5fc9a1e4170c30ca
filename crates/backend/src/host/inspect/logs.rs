//! Reads the logs of systemd units and containers from a host, which works while its kubelet or the API is
//! down.

use super::startup::KUBELET_UNITS;
use crate::host::{HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::health::startup::{HostLog, HostLogLines, TimedLog};
use pitstop_domain::{FailureKind, NodeRow, Stamp};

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
        let clock = self.read_clock(&self.target(node)).await?;
        let log = TimedLog::from_journal("kubelet", &self.read_journal(node, &KUBELET_UNITS).await?, clock);
        let current = log.current_errors();
        Ok(if current.is_empty() { log.exit_errors() } else { current })
    }

    /// Returns the host's time, against which the ages of its logs are measured.
    pub(super) async fn read_clock(&self, target: &HostTarget) -> Result<Stamp> {
        let seconds = self.read_stdout(target, &["date", "+%s"]).await?.parse::<i64>();
        Ok(seconds.map_or_else(|_| crate::clock::now(), |seconds| Stamp(seconds.saturating_mul(1000))))
    }

    /// Returns the last lines of a log.
    pub async fn read_log(&self, node: &NodeRow, log: &HostLog) -> Result<TimedLog> {
        let clock = self.read_clock(&self.target(node)).await?;
        let previous = match log {
            HostLog::Unit(unit) => {
                return Ok(TimedLog::from_journal(unit, &self.read_journal(node, &[unit]).await?, clock));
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
        Ok(TimedLog::from_container(log.name(), &text, clock))
    }

    async fn read_journal(&self, node: &NodeRow, units: &[&str]) -> Result<String> {
        let target = self.target(node);
        let mut argv = vec!["journalctl", "--no-pager", "-b", "-o", "short-unix", "-n", LINE_COUNT];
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
