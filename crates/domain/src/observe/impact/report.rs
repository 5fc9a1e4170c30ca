//! What went down during a run, as its result lists it.

use super::bystanders::keep_longest;
use super::{
    AppOutage, AppRecord, Impact, NodeOutage, Prospect, describe_node_outages, merge_records, whole_seconds,
};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::Stamp;
use crate::observe::timing::{BLIP, WATCH_LAG};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_APPLICATIONS: usize = 100;
const MAX_NAMED: usize = 4;

/// A period in which nodes or applications could not be observed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unobserved {
    pub from: Stamp,
    pub until: Stamp,
    /// Set if the user can remove the cause, such as a missing permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl Unobserved {
    pub fn duration(&self) -> Duration {
        self.until.since(self.from)
    }
}

/// Describes all `periods` in one statement. Reconnecting a watch is too short to hide an outage.
pub fn describe_unobserved(periods: &[Unobserved]) -> Option<String> {
    let long: Vec<&Unobserved> = periods.iter().filter(|period| period.duration() >= WATCH_LAG).collect();
    if long.is_empty() {
        return None;
    }

    let describe =
        |it: &&Unobserved| format!("{} from {}Z", whole_seconds(it.duration()), it.from.time_of_day());
    let why = prefixed(": ", long.iter().find_map(|period| period.why.as_ref()));
    Some(format!(
        "the cluster was not observed for {}{why}",
        abbreviate(long.iter().map(describe), MAX_NAMED)
    ))
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutageReport {
    /// Without the time in which the run meant a node to be down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeOutage>,
    /// Those that had no Ready pod, or still lack some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub applications: Vec<AppOutage>,
    /// Whether shorter outages were left out, because there are too many.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_truncated: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unobserved: Vec<Unobserved>,
    /// Set for a reboot of its own, once the node is back: the time from its request until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reboot_seconds: Option<u64>,
}

impl OutageReport {
    /// Returns `None` if there is nothing to report.
    pub fn of(impact: &Impact) -> Option<Self> {
        let AppRecord { outages, degraded, unrelated, .. } = merge_records(vec![impact.all_apps()]);
        let is_worse = |it: &AppOutage| !it.is_earlier && (it.is_down() || !it.is_over && it.is_notable());
        let mut applications = [outages, degraded, unrelated].concat();
        applications.retain(is_worse);
        let dropped = keep_longest(&mut applications, MAX_APPLICATIONS);

        let report = Self {
            nodes: impact.node_outages.clone(),
            applications,
            is_truncated: dropped > 0 || impact.is_truncated,
            unobserved: impact.unobserved.clone(),
            reboot_seconds: None,
        };
        (report != Self::default()).then_some(report)
    }

    /// States how long the reboot of `node` took, and what has stayed up.
    pub fn describe_reboot(&self, node: &NodeName) -> Option<String> {
        let duration = whole_seconds(Duration::from_secs(self.reboot_seconds?));
        let line = format!("{node} took {duration} to come back");
        // A period without observations has its own statement, and may hide any outage.
        if describe_unobserved(&self.unobserved).is_some() {
            return Some(line);
        }

        let has_outage = self.is_truncated || self.applications.iter().any(AppOutage::is_down);
        let subject = if has_outage { "API" } else { "API or application" };
        Some(format!("{line}; no {subject} outage was observed"))
    }

    /// Returns one statement per outage. What the run's evictions do not explain comes first.
    pub fn statements(&self) -> Vec<String> {
        let (outages, unrelated) = self.applications.iter().cloned().partition(|it| it.node.is_some());
        let record = AppRecord { outages, unrelated, ..AppRecord::default() };
        [describe_node_outages(&self.nodes), record.unrelated_statements(), record.statements()].concat()
    }

    /// Names the applications that stay down because the run's evicted pods have nowhere to run.
    pub fn stranded(&self) -> Option<String> {
        let is_stranded =
            |it: &&AppOutage| it.node.is_some() && !it.is_over && it.prospect == Prospect::Stranded;
        let down = self.applications.iter().filter(is_stranded).filter(|it| it.is_down());
        let apps: BTreeSet<String> = down.map(|outage| outage.app.path()).collect();
        let verb = if apps.len() == 1 { "is" } else { "are" };
        (!apps.is_empty()).then(|| format!("{} {verb} still down", abbreviate(&apps, MAX_NAMED)))
    }

    /// Names what went down although no forecast could have announced it.
    pub fn warning(&self) -> Option<String> {
        // An autoscaler stops a machine before it deletes the Node.
        let nodes = self.nodes.iter().filter(|it| !it.is_deleted && (!it.is_over || it.duration() >= BLIP));
        let nodes: BTreeSet<String> = nodes.map(|outage| outage.node.to_string()).collect();

        let apps =
            self.applications.iter().filter(|it| it.node.is_none() && it.is_down() && it.duration() >= BLIP);
        let apps: BTreeSet<String> = apps.map(|outage| outage.app.path()).collect();

        if nodes.is_empty() && apps.is_empty() {
            return None;
        }
        Some(format!("{} went down meanwhile", abbreviate(nodes.iter().chain(&apps), MAX_NAMED)))
    }
}
