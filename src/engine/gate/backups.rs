//! Checks that the cluster's scheduled etcd backups are recent.

use super::{GateInput, Judged, judged, needless};
use crate::domain::etcd::scheduled::{ScheduledBackup, newest};
use crate::domain::gate::Offender;

/// Checks that the newest successful scheduled backup is within the configured maximum age. Without a maximum age, only
/// reports what is known.
pub(super) fn backups(scene: &GateInput) -> Judged {
    let limit = scene.settings.backup.max_age;
    let backups = match (&scene.backups, limit) {
        (Ok(backups), _) => backups,
        (Err(report), Some(_)) => return Err(report.clone()),
        (Err(report), None) => {
            let why = format!("no maximum age is set; scheduled backups cannot be read: {}", report.line());
            return needless(why);
        }
    };
    let newest = newest(backups);
    let words = newest.map(|backup| backup.words(scene.clock));
    let Some(limit) = limit else {
        let known = words.unwrap_or_else(|| "no Job or CronJob is known that makes one".to_owned());
        return needless(format!("no maximum age is set; {known}"));
    };
    let Some((newest, words)) = newest.zip(words) else {
        let none = Offender::new("CronJob", "etcd", "is backed up by no Job or CronJob that is known")
            .hint("[cluster.X.etcd.backup] max_age demands one");
        return judged(vec![none], String::new());
    };
    let is_fresh = newest.succeeded.is_some_and(|at| scene.clock.since(at) <= limit);
    let what = newest.status(scene.clock);
    let stale = Offender::new(&newest.kind, &newest.name, what).within(&newest.namespace).hint(hint(newest));
    let offenders = if is_fresh { Vec::new() } else { vec![stale] };
    judged(offenders, words)
}

fn hint(backup: &ScheduledBackup) -> String {
    const LOG: &str = "see its Job's log; [cluster.X.etcd.backup] max_age says what is demanded";
    if backup.kind != "CronJob" {
        return LOG.to_owned();
    }
    // Job names are limited to 63 characters.
    let job: String = backup.name.chars().take(50).collect();
    let create = crate::cmd!(
        "kubectl -n {} create job --from=cronjob/{} {}-by-hand",
        backup.namespace,
        backup.name,
        job
    );
    format!("{create} makes one now; {LOG}")
}
