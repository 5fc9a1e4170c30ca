//! What went down during a run, as its result lists it.

use super::bystanders::keep_longest;
use super::{
    AppOutage, AppRecord, Impact, NodeOutage, Prospect, QuorumOutage, describe_node_outages, whole_seconds,
};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize, prefixed};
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
    /// The cause, if it is more than a reconnecting watch, such as a missing permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Whether no process was running the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interruption: bool,
}

impl Unobserved {
    pub fn new(from: Stamp, until: Stamp) -> Self {
        Self { from, until, why: None, is_interruption: false }
    }

    pub fn duration(&self) -> Duration {
        self.until.since(self.from)
    }
}

/// Describes all `periods` in one statement. Reconnecting a watch is too short to hide an outage.
pub fn describe_unobserved(periods: &[Unobserved]) -> Option<String> {
    let long = periods.iter().filter(|period| period.duration() >= WATCH_LAG);
    let (interruptions, gaps): (Vec<&Unobserved>, Vec<&Unobserved>) = long.partition(|it| it.is_interruption);

    let describe =
        |it: &&Unobserved| format!("{} from {}Z", whole_seconds(it.duration()), it.from.time_of_day());
    let list = |periods: &[&Unobserved]| abbreviate(periods.iter().map(describe), MAX_NAMED);

    let mut parts = Vec::new();
    if !interruptions.is_empty() {
        parts.push(format!("{} while the run was interrupted", list(&interruptions)));
    }
    if !gaps.is_empty() {
        parts.push(list(&gaps) + &prefixed(": ", gaps.iter().find_map(|period| period.why.as_ref())));
    }
    (!parts.is_empty()).then(|| format!("the cluster was not observed for {}", parts.join(", and for ")))
}

/// A period in which the kubeconfig's API endpoint did not respond, although the run may have used another
/// server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointOutage {
    pub from: Stamp,
    /// `None` if it was not seen to end.
    pub until: Option<Stamp>,
}

impl EndpointOutage {
    /// The name under which a run records it among the faults of components.
    pub const COMPONENT: &str = "API endpoint";

    fn statement(&self) -> String {
        match self.until {
            Some(until) => {
                format!(
                    "the API endpoint did not respond for about {}",
                    whole_seconds(until.since(self.from))
                )
            }
            None => format!("the API endpoint was not seen to respond after {}Z", self.from.time_of_day()),
        }
    }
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
    pub api_endpoint: Vec<EndpointOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quorum: Vec<QuorumOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unobserved: Vec<Unobserved>,
    /// The workloads whose pods were removed before they had run to completion.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub evicted_work: BTreeSet<String>,
    /// The Services whose only Ready pods were the agents of a rebooted node.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub agent_services: BTreeSet<String>,
    /// Set for a reboot of its own, once the node is back: the time from its request until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reboot_seconds: Option<u64>,
}

impl OutageReport {
    /// Returns `None` if there is nothing to report.
    pub fn of(impact: &Impact) -> Option<Self> {
        let AppRecord { outages, degraded, unrelated, .. } = impact.all_apps();
        let is_worse = |it: &AppOutage| !it.is_earlier && (it.is_down() || !it.is_over && it.is_notable());
        let mut applications = [outages, degraded, unrelated].concat();
        applications.retain(is_worse);
        let dropped = keep_longest(&mut applications, MAX_APPLICATIONS);

        let mut api_endpoint = impact.endpoint_outages.clone();
        for fault in impact.faults.iter().filter(|fault| fault.component == EndpointOutage::COMPONENT) {
            api_endpoint.push(EndpointOutage { from: fault.from, until: fault.until });
        }

        let report = Self {
            nodes: impact.node_outages.clone(),
            applications,
            is_truncated: dropped > 0 || impact.is_truncated,
            api_endpoint,
            quorum: impact.quorum_outages.clone(),
            unobserved: impact.unobserved.clone(),
            evicted_work: impact.evicted_work.clone(),
            agent_services: impact.agent_services.clone(),
            reboot_seconds: None,
        };
        (report != Self::default()).then_some(report)
    }

    /// States how long the reboot of `node` took, and what has stayed up.
    pub fn describe_reboot(&self, node: &NodeName) -> Option<String> {
        let duration = whole_seconds(Duration::from_secs(self.reboot_seconds?));
        let line = format!("{node} took {duration} to come back");
        // Each of these has its own statement, and a period without observations may hide any outage.
        let has_api_outage = !self.api_endpoint.is_empty() || !self.quorum.is_empty();
        if has_api_outage || describe_unobserved(&self.unobserved).is_some() {
            return Some(line);
        }

        let has_outage = self.is_truncated || self.applications.iter().any(AppOutage::is_down);
        if !self.agent_services.is_empty() {
            let services = pluralize(self.agent_services.len(), "Service");
            return Some(format!("{line}; {services} of its agents had no Ready pod meanwhile"));
        }

        let subject = if has_outage { "API" } else { "API or application" };
        Some(format!("{line}; no {subject} outage was observed"))
    }

    /// Returns one statement per outage. What the run's evictions do not explain comes first.
    pub fn statements(&self) -> Vec<String> {
        let (outages, unrelated) = self.applications.iter().cloned().partition(|it| it.node.is_some());
        let record = AppRecord { outages, unrelated, ..AppRecord::default() };
        let api = self.api_endpoint.iter().map(EndpointOutage::statement).collect();
        let quorum = self.quorum.iter().map(QuorumOutage::statement).collect();
        let work = (!self.evicted_work.is_empty())
            .then(|| format!("evicted unfinished work of {}", abbreviate(&self.evicted_work, MAX_NAMED)));
        [
            quorum,
            api,
            describe_node_outages(&self.nodes),
            record.unrelated_statements(),
            record.statements(),
            Vec::from_iter(work),
        ]
        .concat()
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
        // It explains whatever else went down.
        if let Some(outage) = self.quorum.iter().max_by_key(|it| it.until.since(it.from)) {
            return Some(outage.statement());
        }

        // An autoscaler stops a machine before it deletes the Node.
        let nodes = self.nodes.iter().filter(|it| !it.is_deleted && (!it.is_over || it.duration() >= BLIP));
        let mut nodes: BTreeSet<String> = nodes.map(|outage| outage.node.to_string()).collect();
        if self.api_endpoint.iter().any(|it| it.until.is_none_or(|until| until.since(it.from) >= BLIP)) {
            nodes.insert("the API endpoint".to_owned());
        }

        let unrelated = self.applications.iter().filter(|it| it.node.is_none() && !it.is_suspected);
        let apps = unrelated.filter(|it| it.is_down() && it.duration() >= BLIP);
        let apps: BTreeSet<String> = apps.map(|outage| outage.app.path()).collect();

        if nodes.is_empty() && apps.is_empty() {
            return None;
        }
        Some(format!("{} went down meanwhile", abbreviate(nodes.iter().chain(&apps), MAX_NAMED)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::ComponentFault;
    use super::*;

    #[test]
    fn reboot_gives_no_all_clear_after_an_outage_of_the_endpoint() {
        let node = NodeName::from("cp-1");
        let fault = ComponentFault {
            node: node.clone(),
            component: EndpointOutage::COMPONENT.to_owned(),
            text: String::new(),
            step: 0,
            from: Stamp(0),
            until: Some(Stamp(25_000)),
        };
        let report = OutageReport::of(&Impact { faults: vec![fault], ..Impact::default() }).unwrap();
        let report = OutageReport { reboot_seconds: Some(30), ..report };

        assert_eq!(report.describe_reboot(&node).unwrap(), "cp-1 took 30s to come back");
        assert_eq!(report.statements(), ["the API endpoint did not respond for about 25s"]);
        assert!(report.warning().is_some());
    }

    #[test]
    fn interruption_extends_no_outage_of_the_api() {
        let fault = ComponentFault {
            node: "cp-1".into(),
            component: EndpointOutage::COMPONENT.to_owned(),
            text: String::new(),
            step: 0,
            from: Stamp(0),
            until: None,
        };
        let mut impact = Impact { faults: vec![fault], ..Impact::default() };
        impact.add_unobserved(Unobserved::new(Stamp(0), Stamp(30_000)));
        impact.add_interruption(Stamp(30_000), Stamp(600_000));
        impact.add_unobserved(Unobserved::new(Stamp(600_000), Stamp(610_000)));

        let report = OutageReport::of(&impact).unwrap();
        assert_eq!(report.api_endpoint, [EndpointOutage { from: Stamp(0), until: Some(Stamp(30_000)) }]);
        let periods = report.unobserved.iter().map(|it| (it.duration().as_secs(), it.is_interruption));
        assert_eq!(periods.collect::<Vec<_>>(), [(30, false), (570, true), (10, false)]);
    }

    #[test]
    fn period_that_covers_several_earlier_ones_is_listed_once() {
        let mut impact = Impact::default();
        for (from, until) in [(0, 5_000), (10_000, 60_000), (70_000, 80_000), (10_000, 90_000)] {
            impact.add_unobserved(Unobserved::new(Stamp(from), Stamp(until)));
        }
        let starts: Vec<Stamp> = impact.unobserved.iter().map(|period| period.from).collect();
        assert_eq!(starts, [Stamp(0), Stamp(10_000)]);
    }

    #[test]
    fn roll_lists_the_endpoint_outages_of_its_nodes_once() {
        let mut tracker = super::super::RunImpactTracker::default();
        let mut impact = Impact::default();
        // The first node's run stops during its outage, and reports it again after a resume.
        for (from, until) in [(0, None), (0, Some(25_000)), (90_000, Some(105_000))] {
            let api_endpoint = vec![EndpointOutage { from: Stamp(from), until: until.map(Stamp) }];
            tracker.add_node_run(&OutageReport { api_endpoint, ..OutageReport::default() }, &mut impact);
        }

        let listed = OutageReport::of(&impact).unwrap_or_default().api_endpoint;
        let ends: Vec<_> = listed.iter().map(|outage| outage.until).collect();
        assert_eq!(ends, [Some(Stamp(25_000)), Some(Stamp(105_000))]);
    }
}
