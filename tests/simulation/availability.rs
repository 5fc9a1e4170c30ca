//! Records from the simulator's store when each application in `shop` had fewer Ready pods than it should.

use pitstop::backend::clock::now;
use pitstop::sim::store::Store;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::{DEPLOYMENTS, PODS, STATEFUL_SETS};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// In milliseconds: a sample of the pods, and the query of the size that follows it.
const SAMPLE_GAP: i64 = 2_000;

/// A time in which an application was down or degraded, in milliseconds.
#[derive(Debug, Clone)]
pub struct Period {
    pub app: String,
    pub from: i64,
    pub until: i64,
    pub is_over: bool,
    pub is_down: bool,
    pub follows_eviction: bool,
    /// Whether it was scaled to zero and back between two samples. It is then down, but need not be reported.
    pub is_restart: bool,
}

impl Period {
    pub fn covers(&self, app: &str, at: i64, tolerance: i64) -> bool {
        self.app == app && (self.from - tolerance..=self.until + tolerance).contains(&at)
    }
}

#[derive(Default)]
struct App {
    ready: BTreeSet<String>,
    desired: u64,
    lost_at: i64,
}

pub struct Availability {
    changes: Subscription,
    apps: BTreeMap<String, App>,
    periods: Vec<Period>,
}

fn has_condition(pod: &Value, matches: impl Fn(&Value) -> bool) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["status"] == "True" && matches(condition))
}

impl Availability {
    pub fn new(store: &Store) -> Self {
        let (revision, pods) = store.list_with_revision(&PODS, None);
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let mut availability = Self { changes, apps: BTreeMap::new(), periods: Vec::new() };
        for object in [pods, store.list(&DEPLOYMENTS, None), store.list(&STATEFUL_SETS, None)].concat() {
            availability.apply(&object, true);
        }
        availability
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            self.apply(&change.object, change.kind != ChangeKind::Deleted);
        }
    }

    /// Returns all periods. Those that last are cut off at `end`.
    pub fn periods(mut self, end: i64) -> Vec<Period> {
        for period in self.periods.iter_mut().filter(|period| !period.is_over) {
            period.until = end;
        }
        self.periods
    }

    fn apply(&mut self, object: &Value, exists: bool) {
        let metadata = &object["metadata"];
        let name = match object["kind"].as_str() {
            _ if metadata["namespace"] != "shop" => return,
            Some("Pod") => &metadata["labels"]["app"],
            Some("Deployment" | "StatefulSet") => &metadata["name"],
            _ => return,
        };
        let name = name.as_str().expect("a name").to_owned();

        let app = self.apps.entry(name.clone()).or_default();
        let uid = metadata["uid"].to_string();
        let mut is_loss = false;
        if let Some(replicas) = object["spec"]["replicas"].as_u64() {
            app.desired = replicas;
        } else if exists
            && metadata["deletionTimestamp"].is_null()
            && has_condition(object, |it| it["type"] == "Ready")
        {
            app.ready.insert(uid);
        } else {
            is_loss = app.ready.remove(&uid);
        }
        let is_short = (app.ready.len() as u64) < app.desired;
        let is_down = app.ready.is_empty();

        let at = now().0;
        let is_restart = !is_loss && is_down && at - app.lost_at <= SAMPLE_GAP;
        if is_loss {
            app.lost_at = at;
        }

        let mut follows_eviction =
            is_loss && has_condition(object, |it| it["reason"] == "EvictionByEvictionAPI");
        match self.periods.iter_mut().rfind(|period| period.app == name && !period.is_over) {
            Some(open) if is_short && open.is_down == is_down => return,
            Some(open) => {
                open.until = at;
                open.is_over = true;
                follows_eviction |= open.follows_eviction;
            }
            // An application that grows has lost nothing.
            None if !is_loss && !is_restart => return,
            None => {}
        }

        if is_short {
            self.periods.push(Period {
                app: name,
                from: at,
                until: at,
                is_over: false,
                is_down,
                follows_eviction,
                is_restart,
            });
        }
    }
}
