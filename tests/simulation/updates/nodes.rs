//! Records from the simulator's store when nodes were not Ready, and compares that with the result of a watch.

use pitstop::backend::clock::now;
use pitstop::sim::store::Store;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::NODES;
use serde_json::Value;

/// In milliseconds. A shorter outage need not be reported.
const MIN_OUTAGE: i64 = 10_000;

#[derive(Debug)]
struct Downtime {
    node: String,
    from: i64,
    until: Option<i64>,
}

pub struct NodeHistory {
    changes: Subscription,
    downtimes: Vec<Downtime>,
}

pub fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

impl NodeHistory {
    pub fn new(store: &Store) -> Self {
        let changes = store.subscribe_to(&NODES, store.revision()).expect("a fresh revision");
        Self { changes, downtimes: Vec::new() }
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            let node = change.object["metadata"]["name"].as_str().expect("a name");
            let is_down = change.kind != ChangeKind::Deleted && !is_ready(&change.object);
            let was_ready = change.previous.as_ref().is_some_and(|node| is_ready(node));

            match self.downtimes.iter_mut().find(|it| it.node == node && it.until.is_none()) {
                Some(open) if !is_down => open.until = Some(now().0),
                None if is_down && was_ready => {
                    self.downtimes.push(Downtime { node: node.to_owned(), from: now().0, until: None });
                }
                _ => {}
            }
        }
    }

    pub fn has_long_outage(&self) -> bool {
        self.downtimes.iter().any(|it| it.until.unwrap_or(now().0) - it.from >= MIN_OUTAGE)
    }

    /// Describes each outage since `watched_from` that the `account` lacks, and each that it has invented.
    pub fn compare(&self, account: &Value, watched_from: i64, tolerance: i64) -> Vec<String> {
        let list = |name: &str| account[name].as_array().into_iter().flatten();
        let end = |downtime: &Downtime| downtime.until.unwrap_or(now().0);
        let is_near =
            |stated: &Value, actual: i64| stated.as_i64().is_some_and(|at| (at - actual).abs() <= tolerance);
        let is_same = |stated: &Value, actual: &Downtime| {
            stated["node"] == actual.node
                && is_near(&stated["from"], actual.from)
                && is_near(&stated["until"], end(actual))
        };

        // The planned downtime of an updated node is among its phases.
        let is_in_phases = |node: &Value, actual: &Downtime| {
            let seconds: f64 =
                ["away", "back", "failed"].iter().filter_map(|phase| node["phases"][phase].as_f64()).sum();
            let needed = u32::try_from(end(actual) - actual.from - tolerance).expect("a short time");
            (node["node"] == actual.node || node["replaces"] == actual.node)
                && seconds * 1000.0 >= f64::from(needed)
        };

        let mut violations = Vec::new();
        for actual in
            self.downtimes.iter().filter(|it| it.from > watched_from && end(it) - it.from >= MIN_OUTAGE)
        {
            let is_stated = list("node_outages").any(|stated| is_same(stated, actual))
                || list("nodes").any(|node| is_in_phases(node, actual));
            if !is_stated {
                violations.push(format!("watch/missed: {actual:?}"));
            }
        }
        for stated in list("node_outages") {
            if !self.downtimes.iter().any(|actual| is_same(stated, actual)) {
                violations.push(format!("watch/invented: {stated}"));
            }
        }
        violations
    }
}
