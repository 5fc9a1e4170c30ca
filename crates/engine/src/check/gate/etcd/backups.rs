//! Checks that the cluster's scheduled etcd backups are recent.

use crate::check::gate::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::cluster::etcd::scheduled::{ScheduledBackup, newest};
use pitstop_domain::{Offender, cmd};

/// Checks that the newest successful scheduled backup is within the configured maximum age. Without a maximum
/// age, only reports what is known.
pub(crate) fn check_backups(input: &GateInput) -> RuleResult {
    let max_age = input.settings.backup.max_age;
    let backups = match (&input.backups, max_age) {
        (Ok(backups), _) => backups,
        (Err(failure), Some(_)) => return Err(failure.clone()),
        (Err(failure), None) => {
            let reason =
                format!("no maximum age is set; cannot read scheduled backups: {}", failure.to_line());
            return not_applicable(reason);
        }
    };

    let newest = newest(backups);
    let description = newest.map(|backup| backup.describe(input.clock));
    let Some(max_age) = max_age else {
        let summary = description.unwrap_or_else(|| "no backup Job or CronJob found".to_owned());
        return not_applicable(format!("no maximum age is set; {summary}"));
    };
    let Some((newest, description)) = newest.zip(description) else {
        let missing = Offender::new("CronJob", "etcd", "has no known backup Job or CronJob")
            .hint("max_age in [cluster.CONTEXT.etcd.backup] requires a scheduled backup");
        return pass_if_empty(vec![missing], String::new());
    };

    let is_fresh = newest.succeeded.is_some_and(|at| input.clock.since(at) <= max_age);
    let stale = Offender::new(newest.kind.as_str(), &newest.name, newest.status(input.clock));
    let stale = stale.in_namespace(&newest.namespace).hint(stale_backup_hint(newest));
    pass_if_empty(if is_fresh { Vec::new() } else { vec![stale] }, description)
}

fn stale_backup_hint(backup: &ScheduledBackup) -> String {
    const LOG_HINT: &str =
        "check the Job's logs; max_age in [cluster.CONTEXT.etcd.backup] sets the age limit";
    if backup.kind != "CronJob" {
        return LOG_HINT.to_owned();
    }
    // Job names are limited to 63 characters.
    let job_name: String = backup.name.chars().take(50).collect();
    let ScheduledBackup { namespace, name, .. } = backup;
    let create = cmd!("kubectl -n {} create job --from=cronjob/{} {}-manual", namespace, name, job_name);
    format!("to back up now, run {create}; {LOG_HINT}")
}
