//! The health that a custom resource states.

use super::{Health, Reading, Trend};
use crate::cluster::owner_status::{
    Level, OwnerContent, OwnerHealth, OwnerReport, OwnerStatements, Scope, Statement,
};

impl OwnerReport {
    pub fn reading(&self) -> Reading<OwnerStatements> {
        match &self.content {
            OwnerContent::Stated(statements) => Reading::Known(statements.clone()),
            OwnerContent::Deleted => Reading::Absent,
            OwnerContent::Unreadable { .. } => Reading::Unreadable(self.status.text.clone()),
        }
    }
}

impl Health for OwnerStatements {
    fn trend_since(&self, before: &Self) -> Trend {
        // Without the earlier statements, a chronic detail would look new.
        if *before != Self::healthy()
            && let Some(change) = self.find_new_fault(before).or_else(|| self.find_loss(before))
        {
            return Trend::Worse(change);
        }
        if before.health == OwnerHealth::Healthy && self.health != OwnerHealth::Healthy {
            return Trend::Worse("no longer reports health".to_owned());
        }

        let fault = self.by_name.iter().find(|(_, statement)| statement.level.is_fault());
        Trend::NoWorse { earlier_fault: fault.map(|(name, it)| format!("reports {}", quote(name, it))) }
    }
}

impl OwnerStatements {
    fn find_new_fault(&self, before: &Self) -> Option<String> {
        let mut faults = self.by_name.iter().filter(|(_, now)| now.level.is_fault());
        let (name, now) = faults
            .find(|(name, now)| before.by_name.get(*name).is_none_or(|earlier| is_worse(earlier, now)))?;
        Some(format!("now reports {}", quote(name, now)))
    }

    /// Finds a statement that was or may have been one of health, and no longer holds.
    fn find_loss(&self, before: &Self) -> Option<String> {
        let covers_system = before.covers_system();
        for (name, earlier) in &before.by_name {
            // Such a part may be a task, which starts and ends on a healthy system.
            if covers_system && earlier.scope != Scope::System && earlier.level != Level::Healthy {
                continue;
            }

            let was = quote(name, earlier);
            match self.by_name.get(name) {
                Some(now) if !is_worse(earlier, now) => {}
                Some(now) if now.value == earlier.value => {
                    return Some(format!("reports {was} for an older spec"));
                }
                Some(now) => {
                    return Some(format!("reports {} instead of {}", quote(name, now), earlier.value));
                }
                // A member may return under another name.
                None if earlier.scope == Scope::Detail || earlier.level > Level::Unfamiliar => {}
                None => return Some(format!("no longer reports {was}")),
            }
        }
        None
    }
}

fn is_worse(before: &Statement, now: &Statement) -> bool {
    use Level::{Degraded, Failed, Healthy, Running, Unfamiliar, Unsettled};

    let has_become_stale = now.is_stale && !before.is_stale;
    match (before.level, now.level) {
        (Healthy | Running | Unfamiliar, Healthy | Running) => has_become_stale,
        (Unfamiliar, Unfamiliar) => has_become_stale || before.has_other_word_than(now),
        (Degraded, Degraded) | (Failed, Failed) => before.has_other_word_than(now),

        (Failed, _) | (Unsettled | Degraded, Healthy | Running | Unfamiliar) | (Unsettled, Unsettled) => {
            false
        }
        // An unsettled state may hide anything, so it is no better than a warning.
        (Healthy | Running, _) | (Unfamiliar | Degraded, Unsettled) | (_, Degraded | Failed) => true,
    }
}

fn quote(name: &str, statement: &Statement) -> String {
    let name = name.strip_prefix("status.").unwrap_or(name);
    if statement.value.is_empty() { name.to_owned() } else { format!("{name}={}", statement.value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn statements(status: &Value) -> OwnerStatements {
        OwnerReport::sample(status).reading().known().cloned().unwrap()
    }

    #[track_caller]
    fn assert_trend(before: &Value, after: &Value, is_worse: bool) {
        let trend = statements(after).trend_since(&statements(before));
        assert_eq!(trend.is_worse_or_unknown(), is_worse, "{before} {after}: {trend:?}");
    }

    #[test]
    fn state_is_worse_if_it_loses_health_or_gains_a_fault() {
        for (before, after, is_worse) in [
            ("green", "yellow", true),
            ("yellow", "red", true),
            ("yellow", "unknown", true),
            ("ONLINE", "ONLINE_PARTIAL", true),
            ("Completed", "InProgress", true),
            ("mauve", "teal", true),
            ("mauve", "", true),
            ("SyncFailed", "Unavailable", true),
            ("red", "red", false),
            ("red", "yellow", false),
            ("mauve", "mauve", false),
            ("mauve", "green", false),
            ("Updating", "mauve", false),
            ("Serving (3 clients)", "Serving (5 clients)", false),
            ("Leader is db-a", "Leader is db-b", false),
            ("degraded: 3 shards", "degraded: 4 shards", false),
        ] {
            assert_trend(&json!({"state": before}), &json!({"state": after}), is_worse);
        }
    }

    #[test]
    fn new_fault_counts_beside_a_chronic_one() {
        let warning = |details: Value| json!({"health": "HEALTH_WARN", "store": {"details": details}});
        let crash = |message: &str| json!({"severity": "HEALTH_WARN", "message": message});
        let before = warning(json!({"RECENT_CRASH": crash("1 daemon")}));
        for (details, is_worse) in [
            (json!({"RECENT_CRASH": crash("2 daemons"), "lastCheckState": "failed", "errorCount": 4}), false),
            (json!({}), false),
            (json!({"RECENT_CRASH": crash(""), "PG_DEGRADED": {}}), true),
            (json!({"PG_AVAILABILITY": {}}), true),
            (json!({"slowOps": crash("")}), true),
            (json!({"failedMembers": ["db-1"]}), true),
        ] {
            assert_trend(&before, &warning(details), is_worse);
        }
    }

    #[test]
    fn part_counts_only_for_lost_health_or_a_fault() {
        for (before, after, is_worse) in [
            (json!({"quorumStatus": "ok"}), json!({"quorumStatus": "thin"}), true),
            (json!({"shard": {"state": "ready"}}), json!({"shard": {"state": "initializing"}}), true),
            (json!({"taskState": "Running"}), json!({"taskState": "Failed"}), true),
            (json!({"taskState": "Running"}), json!({"taskState": "Completed"}), false),
            (json!({"db-a": {"state": "ready"}}), json!({"db-b": {"state": "ready"}}), false),
        ] {
            let [before, after] = [before, after].map(|mut status| {
                status["health"] = "yellow".into();
                status
            });
            assert_trend(&before, &after, is_worse);
        }
    }

    #[test]
    fn outdated_health_is_worse_only_if_it_was_current() {
        let green = |generation: i64| json!({"health": "green", "observedGeneration": generation});
        assert_trend(&green(2), &green(1), true);
        assert_trend(&green(1), &green(1), false);
    }

    #[test]
    fn owner_without_earlier_statements_must_be_healthy() {
        for (health, is_worse) in [("green", false), ("mauve", true), ("red", true)] {
            let now = statements(&json!({"health": health, "alerts": {"OLD_NEWS": {}}}));
            assert_eq!(
                now.trend_since(&OwnerStatements::healthy()).is_worse_or_unknown(),
                is_worse,
                "{health}"
            );
        }
    }
}
