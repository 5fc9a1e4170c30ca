//! Detects etcd backups made by Jobs and CronJobs, and the age of the last successful one.

use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};

/// The parts of a Job or CronJob template that indicate its purpose.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupJobSummary {
    pub name: String,
    pub labels: Vec<String>,
    pub images: Vec<String>,
    pub args: Vec<String>,
}

impl BackupJobSummary {
    /// Returns `true` if the job runs `etcdctl snapshot save`, or if its name, a label or an image mentions
    /// both etcd and a backup.
    ///
    /// Backups of API objects, such as Velero's, do not count.
    pub fn backs_up_etcd(&self) -> bool {
        let object_backup_tools = ["velero", "kasten"];
        let is_object_backup =
            |text: &String| object_backup_tools.iter().any(|other| text.to_lowercase().contains(other));
        if self.images.iter().any(is_object_backup) || is_object_backup(&self.name) {
            return false;
        }
        let command = self.args.join(" ");
        let saves = ["etcdctl", "etcdutl", "ETCDCTL_"].iter().any(|tool| command.contains(tool))
            && command.contains("snapshot save");
        let images = self.images.iter().map(|image| image.rsplit('/').next().unwrap_or_default());
        let names = std::iter::once(self.name.as_str()).chain(self.labels.iter().map(String::as_str));
        saves || names.chain(images).any(mentions_etcd_backup)
    }
}

/// Matches names such as `etcd-backup`, `backup-of-etcd` and `etcd-snapshot`, but not `etcd-defrag`.
fn mentions_etcd_backup(text: &str) -> bool {
    let text = text.to_lowercase();
    text.contains("etcd") && ["backup", "snapshot", "dump"].iter().any(|keyword| text.contains(keyword))
}

/// A CronJob that backs up etcd, together with its Jobs, or standalone Jobs that do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledBackup {
    /// `CronJob` or `Job`.
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// The cron schedule. Empty for a Job.
    pub schedule: String,
    pub is_suspended: bool,
    /// The time of the last successful run.
    pub succeeded: Option<Stamp>,
    /// The time of the last failed run.
    pub failed: Option<Stamp>,
}

impl ScheduledBackup {
    /// Describes the latest results, such as `kube-system/etcd-backup succeeded 3h ago`.
    pub fn describe(&self, now: Stamp) -> String {
        format!("{}/{} {}", self.namespace, self.name, self.status(now))
    }

    /// Describes the latest results, without the name: `succeeded 3h ago`.
    pub fn status(&self, now: Stamp) -> String {
        let ago = |time: Stamp| format!("{} ago", format_duration(now.since(time)));
        let succeeded = match self.succeeded {
            Some(time) => format!("succeeded {}", ago(time)),
            None => "has no successful run in its status".to_owned(),
        };
        let failed = prefixed(", failed ", self.failed.filter(|_| self.failed > self.succeeded).map(ago));
        format!("{succeeded}{failed}{}", if self.is_suspended { ", suspended" } else { "" })
    }
}

/// Returns the backup that succeeded most recently.
pub fn newest(backups: &[ScheduledBackup]) -> Option<&ScheduledBackup> {
    backups.iter().max_by_key(|backup| backup.succeeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_etcd_backups_from_other_jobs() {
        let template = |name: &str, images: &[&str], args: &[&str]| {
            let list = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
            BackupJobSummary { name: name.into(), labels: Vec::new(), images: list(images), args: list(args) }
        };

        let script =
            "ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 snapshot save /backup/$(date +%F).db";
        for backup_job in [
            template("nightly", &["registry.k8s.io/etcd:3.6.5-0"], &["/bin/sh", "-c", script]),
            template("nightly", &["quay.io/coreos/etcd:v3.5"], &["etcdctl", "snapshot", "save", "/b/s.db"]),
            template("etcd-backup-29381760", &["busybox"], &[]),
            template("control-plane", &["registry.example.net/ops/etcd-snapshot-s3:2.1"], &[]),
            BackupJobSummary { labels: vec!["etcd-backup".into()], ..template("nightly", &["tools:1"], &[]) },
        ] {
            assert!(backup_job.backs_up_etcd(), "{backup_job:?}");
        }

        for other_job in [
            template("velero-etcd-backup", &["velero/velero:v1.17"], &["velero", "backup"]),
            template("etcd-defrag", &["registry.k8s.io/etcd:3.6.5-0"], &["etcdctl", "defrag"]),
            template("postgres-backup", &["postgres:17"], &["pg_dump"]),
            template(
                "etcd-check",
                &["registry.k8s.io/etcd:3.6.5-0"],
                &["etcdctl", "snapshot", "status", "x"],
            ),
        ] {
            assert!(!other_job.backs_up_etcd(), "{other_job:?}");
        }
    }

    #[test]
    fn describes_last_success_and_later_failure() {
        let hour = |n: i64| Stamp(n * 3_600_000);
        let backup = ScheduledBackup {
            namespace: "kube-system".into(),
            name: "etcd-backup".into(),
            succeeded: Some(hour(10)),
            failed: Some(hour(12)),
            ..ScheduledBackup::default()
        };
        assert_eq!(backup.describe(hour(13)), "kube-system/etcd-backup succeeded 3h ago, failed 60m ago");

        let early = ScheduledBackup { failed: Some(hour(9)), is_suspended: true, ..backup.clone() };
        assert_eq!(early.describe(hour(13)), "kube-system/etcd-backup succeeded 3h ago, suspended");
        let never = ScheduledBackup { succeeded: None, failed: None, ..backup.clone() };
        assert_eq!(newest(&[never.clone(), backup.clone()]), Some(&backup));
        assert!(never.describe(hour(13)).contains("has no successful run"));
    }
}
