//! Estimates how long pods take to start, become Ready and terminate, from their status and events.

use crate::domain::time::Stamp;
use serde_json::Value;
use std::collections::HashMap;
use std::time::Duration;

/// Longer durations are discarded, because they mean that the pod lost and regained readiness later.
const LONGEST: Duration = Duration::from_hours(1);

/// Identifies a workload by kind, namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PodMaker {
    kind: String,
    namespace: String,
    name: String,
}

impl PodMaker {
    fn new(kind: &Value, namespace: &Value, name: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Self { kind: text(kind), namespace: text(namespace), name: text(name) }
    }

    /// Returns the key of `object` itself.
    pub(super) fn itself(object: &Value) -> Self {
        Self::new(&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"])
    }
}

/// Returns the key of the controlling owner in `metadata`, if any.
pub(super) fn owner_of(metadata: &Value) -> Option<PodMaker> {
    let all = metadata["ownerReferences"].as_array()?;
    let owner = all.iter().find(|owner| owner["controller"] == true)?;
    Some(PodMaker::new(&owner["kind"], &metadata["namespace"], &owner["name"]))
}

#[derive(Debug, Default)]
struct PodTimings {
    starts: Vec<Duration>,
    readies: Vec<Duration>,
    stops: Vec<Duration>,
}

/// Timing samples grouped by workload.
#[derive(Debug, Default)]
pub(super) struct Timings {
    seen: HashMap<PodMaker, PodTimings>,
    /// The creation time and owner of each `StatefulSet` pod, by namespace and name.
    successors: HashMap<(String, String), (Stamp, PodMaker)>,
}

fn time(value: &Value) -> Option<Stamp> {
    Stamp::parse(value.as_str()?)
}

impl Timings {
    /// Records the startup times of a pod that has never restarted.
    pub(super) fn learn(&mut self, pod: &Value) {
        let Some(owner) = owner_of(&pod["metadata"]) else { return };
        if owner.kind == "StatefulSet"
            && let Some(made) = time(&pod["metadata"]["creationTimestamp"])
        {
            let itself = PodMaker::itself(pod);
            self.successors.insert((itself.namespace, itself.name), (made, owner.clone()));
        }
        let Some((start, ready)) = first_start(&pod["status"]) else { return };
        let seen = self.seen.entry(owner).or_default();
        seen.starts.push(start);
        seen.readies.push(ready);
    }

    /// Derives a termination time from a pod's event. A `StatefulSet` only recreates a pod once its predecessor is
    /// gone.
    pub(super) fn end(&mut self, event: &Value) {
        let about = &event["involvedObject"];
        let told = ["lastTimestamp", "eventTime"].iter().find_map(|field| time(&event[*field]));
        let itself = PodMaker::new(&about["kind"], &about["namespace"], &about["name"]);
        if let Some(told) = told
            && let Some((made, owner)) = self.successors.get(&(itself.namespace, itself.name))
            && *made >= told
            && made.since(told) < LONGEST
        {
            self.seen.entry(owner.clone()).or_default().stops.push(made.since(told));
        }
    }

    /// Records termination times from earlier runs. `owner` has the form `ReplicaSet/shop/web-5d9`.
    pub(super) fn stopped(&mut self, owner: &str, took: impl Iterator<Item = Duration>) {
        let mut parts = owner.splitn(3, '/').map(str::to_owned);
        if let (Some(kind), Some(namespace), Some(name)) = (parts.next(), parts.next(), parts.next()) {
            self.seen.entry(PodMaker { kind, namespace, name }).or_default().stops.extend(took);
        }
    }

    /// Returns the median timings as simulator annotations for each top-level workload. `owners` maps workloads to
    /// their controllers.
    pub(super) fn by_top(
        self,
        owners: &HashMap<PodMaker, PodMaker>,
    ) -> HashMap<PodMaker, Vec<(&'static str, String)>> {
        let mut tops: HashMap<PodMaker, PodTimings> = HashMap::new();
        for (owner, seen) in self.seen {
            let top = tops.entry(owners.get(&owner).cloned().unwrap_or(owner)).or_default();
            top.starts.extend(seen.starts);
            top.readies.extend(seen.readies);
            top.stops.extend(seen.stops);
        }
        let words = |seen: PodTimings| {
            let all = [
                ("sim.pitstop.dev/start", median(seen.starts)),
                ("sim.pitstop.dev/ready", median(seen.readies)),
                ("sim.pitstop.dev/stop", median(seen.stops)),
            ];
            let known =
                all.into_iter().filter_map(|(key, span)| Some((key, format!("{}s", span?.as_secs()))));
            known.collect()
        };
        tops.into_iter().map(|(owner, seen)| (owner, words(seen))).collect()
    }
}

/// Returns the time from scheduling until the containers ran, and from then until Ready.
///
/// Returns `None` if the status no longer reflects the pod's first start.
fn first_start(status: &Value) -> Option<(Duration, Duration)> {
    let at = |kind: &str| {
        let all = status["conditions"].as_array()?;
        let one = all.iter().find(|one| one["type"] == kind && one["status"] == "True")?;
        time(&one["lastTransitionTime"])
    };
    let containers = status["containerStatuses"].as_array()?;
    if containers.iter().any(|one| one["restartCount"] != 0) {
        return None;
    }
    let ran = containers.iter().filter_map(|one| time(&one["state"]["running"]["startedAt"])).max()?;
    let (bound, ready) = (at("PodScheduled")?, at("Ready")?);
    let whole = ready.since(bound);
    // Identical timestamps cannot come from a real start, so something else wrote them.
    (bound <= ran && ran <= ready && whole > Duration::ZERO && whole < LONGEST)
        .then(|| (ran.since(bound), ready.since(ran)))
}

fn median(mut all: Vec<Duration>) -> Option<Duration> {
    all.sort_unstable();
    all.get(all.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, bound: &str, ran: &str, ready: &str, restarts: u32) -> Value {
        let at = |clock: &str| format!("2026-12-01T08:{clock}Z");
        let condition = |kind: &str, clock: &str| json!({ "type": kind, "status": "True", "lastTransitionTime": at(clock) });
        json!({
            "kind": "Pod",
            "metadata": { "namespace": "db", "name": name, "creationTimestamp": at(bound),
                          "ownerReferences": [{ "kind": "StatefulSet", "name": "pg", "controller": true }] },
            "status": { "conditions": [condition("PodScheduled", bound), condition("Ready", ready)],
                        "containerStatuses": [{ "restartCount": restarts, "state": { "running": { "startedAt": at(ran) } } }] },
        })
    }

    #[test]
    fn learns_from_what_the_cluster_remembers() {
        let mut timings = Timings::default();
        timings.learn(&pod("pg-0", "00:20", "00:24", "01:14", 0));
        timings.learn(&pod("pg-1", "00:20", "00:20", "00:20", 0)); // nobody starts at once
        timings.learn(&pod("pg-2", "00:20", "09:24", "59:14", 3)); // not its first start
        timings.end(&json!({ "involvedObject": { "kind": "Pod", "namespace": "db", "name": "pg-0" },
                             "lastTimestamp": "2026-12-01T08:00:08Z" }));
        timings.stopped("ReplicaSet/db/proxy-5d9", [3, 7, 5].map(Duration::from_secs).into_iter());
        let owner = owner_of(&pod("pg-0", "00:20", "00:24", "01:14", 0)["metadata"]).unwrap();
        let takes = timings.by_top(&HashMap::new());
        let expected = [("start", "4s"), ("ready", "50s"), ("stop", "12s")];
        let found: Vec<(String, &str)> = takes[&owner]
            .iter()
            .map(|(key, span)| (key.replace("sim.pitstop.dev/", ""), span.as_str()))
            .collect();
        assert_eq!(found, expected.map(|(key, span)| (key.to_owned(), span)));
        let proxy = PodMaker { kind: "ReplicaSet".into(), namespace: "db".into(), name: "proxy-5d9".into() };
        assert_eq!(takes[&proxy], [("sim.pitstop.dev/stop", "5s".to_owned())]);
    }
}
