//! An operator whose database needs minutes to recover from the loss of a member, although its pods are Ready.
//!
//! A roll must not take a member from another node meanwhile, whatever the status was before.

use crate::case::{Case, Effect, Fault, FrontEnd, OwnerStart};
use crate::harness::world::World;
use pitstop::sim::api::faults::{self, RequestFilter, Rule};
use pitstop::sim::store::resources::{PODS, STATEFUL_SETS};
use pitstop_testkit::history::{Entry, Fact, Write};
use pitstop_testkit::invariants::Violation;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub const SCENARIO: &str = "[[object]]\nnamespace = 'data'\nkind = 'example.org/v1 Ring'\nname = 'db'\n\
                            [[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'db'\nreplicas = 3\n";

/// This outlasts a node's reboot and its verification.
const RECOVERY: Duration = Duration::from_secs(150);
const POLL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
struct Member {
    pod: String,
    node: String,
}

#[derive(Debug)]
struct Departure {
    member: Member,
    at: Duration,
}

pub struct Owner {
    world: Arc<World>,
    /// The running members, by UID.
    members: BTreeMap<String, Member>,
    departures: Vec<Departure>,
}

impl Owner {
    pub fn new(world: &Arc<World>) -> Self {
        Self { world: world.clone(), members: BTreeMap::new(), departures: Vec::new() }
    }

    /// Runs the operator, if the cluster has one. It never returns.
    pub async fn operate(&mut self, seed: u64) {
        let Some(start) = self.world.spec.owner else { return std::future::pending().await };
        self.world.reached.lock().insert(format!("owner {start:?}"));
        let world = self.world.clone();
        let store = world.sim.store();
        let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");

        let uid = store.get(rings, "data", "db").expect("the ring")["metadata"]["uid"].clone();
        let reference = json!([{"apiVersion": "example.org/v1", "kind": "Ring", "name": "db", "uid": uid}]);
        let adopt = |set: &mut Value| set["metadata"]["ownerReferences"] = reference;
        store.modify(&STATEFUL_SETS, "data", "db", adopt).expect("the set");

        // The first read of the baseline fails in two cases of three.
        if !seed.is_multiple_of(3) {
            let matching = RequestFilter { resource: Some("rings".to_owned()), ..RequestFilter::default() };
            let effect = faults::Effect::Fail(if seed % 3 == 1 { 500 } else { 503 });
            world.sim.faults().add(Rule { times: Some(1), ..Rule::always(matching, effect) });
        }

        loop {
            let now = world.history.elapsed();
            self.note_departures(now);
            let is_recovering = self.departures.last().is_some_and(|last| now < last.at + RECOVERY);
            let status = status(start, is_recovering, now);
            store.modify(rings, "data", "db", |ring| ring["status"] = status).expect("the ring");
            tokio::time::sleep(POLL).await;
        }
    }

    fn note_departures(&mut self, at: Duration) {
        let mut running = BTreeMap::new();
        for pod in self.world.sim.store().list(&PODS, Some("data")) {
            let metadata = &pod["metadata"];
            if let (Some(name), Some(node)) = (metadata["name"].as_str(), pod["spec"]["nodeName"].as_str())
                && metadata["deletionTimestamp"].is_null()
            {
                running.insert(metadata["uid"].to_string(), Member { pod: name.into(), node: node.into() });
            }
        }

        for (uid, member) in std::mem::replace(&mut self.members, running) {
            if !self.members.contains_key(&uid) {
                self.departures.push(Departure { member, at });
            }
        }
    }

    /// Judges the evictions of the first process. A later one may belong to another run.
    pub fn check(&self, case: &Case, history: &[Entry], reached: &mut BTreeSet<String>) -> Option<Violation> {
        let first = &case.processes[0];
        // A user can skip the wait, and an owner that may not be read is not checked.
        let is_forbidden = |fault: Fault| matches!(fault, Fault::Requests { effect: Effect::Forbidden, .. });
        if !matches!(first.front_end, FrontEnd::Yes | FrontEnd::Job)
            || first.faults.iter().any(|it| is_forbidden(it.fault))
        {
            return None;
        }

        let evicted: Vec<&Departure> = self.departures.iter().filter(|it| was_evicted(it, history)).collect();
        for (earlier, later) in evicted.iter().zip(evicted.iter().skip(1)) {
            if earlier.member.node == later.member.node {
                continue;
            }

            reached.insert("compared owner".to_owned());
            if later.at < earlier.at + RECOVERY {
                let detail = format!("{later:?} during the recovery from {earlier:?}");
                return Some(Violation { at: later.at, class: "owner/not-awaited".to_owned(), detail });
            }
        }
        None
    }
}

fn was_evicted(departure: &Departure, history: &[Entry]) -> bool {
    history.iter().any(|entry| match &entry.fact {
        Fact::Wrote { process: 0, write: Write::Evict { pod, .. }, .. } => {
            *pod == departure.member.pod && entry.at.abs_diff(departure.at) <= POLL * 2
        }
        _ => false,
    })
}

fn status(start: OwnerStart, is_recovering: bool, now: Duration) -> Value {
    match (start, is_recovering) {
        (OwnerStart::Healthy, false) => json!({"health": "green"}),
        (OwnerStart::Healthy, true) => json!({"health": "yellow"}),
        (OwnerStart::UnfamiliarWord, false) => json!({"phase": "Serving"}),
        (OwnerStart::UnfamiliarWord, true) => json!({"phase": "Resyncing"}),
        (OwnerStart::ChronicWarning, _) => {
            let crashes = format!("{} daemons have recently crashed", now.as_secs() / 20);
            let mut details = json!({"RECENT_CRASH": {"message": crashes}});
            if is_recovering {
                details["PG_DEGRADED"] = json!({"message": "Degraded data redundancy"});
            }
            json!({"health": "HEALTH_WARN", "store": {"details": details}})
        }
    }
}
