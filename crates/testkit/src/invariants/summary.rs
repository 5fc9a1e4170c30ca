//! Compares the summary of a report with what happened in the cluster. It reads the summary's words, as a
//! ticket's reader does.

use super::Violation;
use crate::history::{Entry, Fact, Goal, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The history is sampled once a second, and a controller reports its pods a moment late.
const TOLERANCE: Duration = Duration::from_secs(4);

/// What happened until the first process ended its run.
#[derive(Default)]
struct Happened {
    nodes: Vec<String>,
    pods: BTreeMap<String, String>,
    evicted: BTreeSet<String>,
    /// The pods that have left the run's nodes.
    left: Vec<String>,
    has_worked: BTreeSet<String>,
    down_since: BTreeMap<String, Duration>,
    downtime: BTreeMap<String, Duration>,
    /// The part of `downtime` that began before the run was known to affect pods, and so to observe them.
    early_downtime: BTreeMap<String, Duration>,
    affects_pods_since: Option<Duration>,
    rebooted: BTreeSet<String>,
    cordoned: BTreeSet<String>,
    /// Whether the run was not a plain drain, reboot or remedy, or a user has interfered with it.
    is_irregular: bool,
}

pub(super) fn check(history: &[Entry], compared: &mut BTreeSet<&'static str>) -> Vec<Violation> {
    let mut happened = Happened::default();
    for entry in history {
        match &entry.fact {
            // A later process also reports what it has read in a journal, which can be outdated.
            Fact::Started { process: 1.., .. } => break,
            Fact::Summarized { statements, .. } => return happened.compare(statements, entry.at, compared),
            fact => happened.apply(fact, entry.at),
        }
    }
    Vec::new()
}

impl Happened {
    fn apply(&mut self, fact: &Fact, at: Duration) {
        match fact.clone() {
            Fact::Confirmed { nodes, goal, .. } => {
                self.nodes = nodes;
                self.is_irregular |= !matches!(goal, Goal::Drain | Goal::Reboot | Goal::Remedy);
            }
            Fact::Skipped { .. } | Fact::Edited { .. } => self.is_irregular = true,
            Fact::Pod { name, node: Some(node) } => drop(self.pods.insert(name, node)),
            Fact::Pod { name, node: None } => {
                let node = self.pods.remove(&name);
                if node.is_some_and(|node| self.nodes.is_empty() || self.nodes.contains(&node)) {
                    self.left.push(name);
                }
            }
            Fact::Wrote { write: Write::Evict { pod, .. } | Write::DeletePod(pod), .. } => {
                self.evicted.insert(pod);
                self.affects_pods_since.get_or_insert(at);
            }
            // An application that has never worked cannot go down.
            Fact::Application { name, ready: 0, .. } if self.has_worked.contains(&name) => {
                self.down_since.entry(name).or_insert(at);
            }
            Fact::Application { name, ready: 1.., .. } => {
                self.has_worked.insert(name.clone());
                self.end_outage(name, at);
            }
            Fact::Machine { name, state } if state.reboots > 0 => {
                self.rebooted.insert(name);
                self.affects_pods_since.get_or_insert(at);
            }
            Fact::Node { name, state } if state.is_cordoned => drop(self.cordoned.insert(name)),
            Fact::Node { name, .. } => drop(self.cordoned.remove(&name)),
            _ => {}
        }
    }

    fn end_outage(&mut self, application: String, at: Duration) {
        if let Some(since) = self.down_since.remove(&application) {
            let duration = at.saturating_sub(since);
            if self.affects_pods_since.is_none_or(|began| since < began) {
                *self.early_downtime.entry(application.clone()).or_default() += duration;
            }
            *self.downtime.entry(application).or_default() += duration;
        }
    }

    fn compare(
        mut self,
        statements: &[String],
        at: Duration,
        compared: &mut BTreeSet<&'static str>,
    ) -> Vec<Violation> {
        for application in self.down_since.clone().into_keys() {
            self.end_outage(application, at);
        }

        let mut found = self.compare_nodes(statements);
        if !statements.iter().any(|text| text.contains("not observed")) {
            found.extend(self.compare_pods(statements));
            if !self.is_irregular {
                compared.extend((!self.downtime.is_empty()).then_some("summary/outage"));
                found.extend(self.compare_outages(statements));
            }
        }

        let violation = |(class, truth): (&str, String)| Violation {
            class: class.to_owned(),
            at,
            detail: format!("{truth}, but the summary is {statements:?}"),
        };
        found.into_iter().map(violation).collect()
    }

    fn compare_nodes(&self, statements: &[String]) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        for node in &self.nodes {
            let states = |words: &str| {
                statements.iter().any(|text| text.starts_with(&format!("{node} ")) && text.contains(words))
            };
            if states("to come back") && !self.rebooted.contains(node) {
                found.push(("summary/return", format!("{node} has not come back")));
            }
            let opposite = if self.cordoned.contains(node) { "and schedulable" } else { "and cordoned" };
            if states(opposite) && !self.is_irregular {
                found.push(("summary/node", format!("{node} has another state")));
            }
        }
        found
    }

    fn compare_pods(&self, statements: &[String]) -> Option<(&'static str, String)> {
        let count = |text: &String| text.split_once(" pod")?.0.parse::<usize>().ok();
        let stated = statements.iter().find_map(count).unwrap_or(0);
        let terminating = self.pods.keys().filter(|pod| self.evicted.contains(*pod)).count();
        let least = self.left.iter().filter(|pod| self.evicted.contains(*pod)).count();
        let most = self.left.len() + terminating;
        if (least..=most).contains(&stated) {
            return None;
        }
        Some(("summary/pods", format!("{least} to {most} pods have left")))
    }

    fn compare_outages(&self, statements: &[String]) -> Option<(&'static str, String)> {
        let mut stated: BTreeMap<&str, Duration> = BTreeMap::new();
        for (application, duration) in statements.iter().filter_map(|text| parse_outage(text)) {
            *stated.entry(application).or_default() += duration;
        }

        let was_evicted = |application: &&str| self.evicted.iter().any(|pod| pod.starts_with(*application));
        let affected = self.downtime.keys().map(String::as_str).filter(was_evicted);
        for application in affected.chain(stated.keys().copied()) {
            let actual = self.downtime.get(application).copied().unwrap_or_default();
            let required =
                actual.saturating_sub(self.early_downtime.get(application).copied().unwrap_or_default());
            let stated = stated.get(application).copied().unwrap_or_default();
            // Long durations are shown in whole minutes.
            let tolerance = TOLERANCE + actual / 10;
            if stated + tolerance < required || stated > actual + tolerance {
                return Some(("summary/outage", format!("{application} was down for {actual:?}")));
            }
        }
        None
    }
}

/// Parses `Deployment shop/web was down for 12s`.
fn parse_outage(text: &str) -> Option<(&str, Duration)> {
    let (name, rest) = text.strip_prefix("Deployment ")?.split_once(" was down for ")?;
    let duration = pitstop::domain::base::time::parse_duration(rest.split([' ', ',']).next()?).ok()?;
    Some((name.split_once('/')?.1, duration))
}
