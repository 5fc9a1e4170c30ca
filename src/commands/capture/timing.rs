//! Estimates how long pods take to start, become Ready and terminate, from their status and events.

use crate::domain::Stamp;
use serde_json::Value;
use std::collections::HashMap;
use std::time::Duration;

/// Longer durations are discarded, because they mean that the pod lost and regained readiness later.
const MAX_PLAUSIBLE_DURATION: Duration = Duration::from_hours(1);

/// Identifies a workload by kind, namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct WorkloadKey {
    kind: String,
    namespace: String,
    name: String,
}

impl WorkloadKey {
    fn new(kind: &Value, namespace: &Value, name: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Self { kind: text(kind), namespace: text(namespace), name: text(name) }
    }

    /// Returns the key of `object` itself.
    pub(super) fn from_object(object: &Value) -> Self {
        Self::new(&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"])
    }
}

/// Returns the key of the controlling owner in `metadata`, if any.
pub(super) fn controller_of(metadata: &Value) -> Option<WorkloadKey> {
    let items = metadata["ownerReferences"].as_array()?;
    let owner = items.iter().find(|owner| owner["controller"] == true)?;
    Some(WorkloadKey::new(&owner["kind"], &metadata["namespace"], &owner["name"]))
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
    samples: HashMap<WorkloadKey, PodTimings>,
    /// The creation time and owner of each `StatefulSet` pod, by namespace and name.
    successors: HashMap<(String, String), (Stamp, WorkloadKey)>,
}

fn parse_time(value: &Value) -> Option<Stamp> {
    Stamp::parse(value.as_str()?)
}

impl Timings {
    /// Records the startup times of a pod that has never restarted.
    pub(super) fn record_pod(&mut self, pod: &Value) {
        let Some(owner) = controller_of(&pod["metadata"]) else { return };
        if owner.kind == "StatefulSet"
            && let Some(created) = parse_time(&pod["metadata"]["creationTimestamp"])
        {
            let key = WorkloadKey::from_object(pod);
            self.successors.insert((key.namespace, key.name), (created, owner.clone()));
        }

        let Some((start, ready)) =
            startup_durations(&pod["status"], parse_time(&pod["metadata"]["creationTimestamp"]))
        else {
            return;
        };

        let samples = self.samples.entry(owner).or_default();
        samples.starts.push(start);
        samples.readies.push(ready);
    }

    /// Derives a termination time from a pod's event. A `StatefulSet` only recreates a pod once its
    /// predecessor is gone.
    pub(super) fn record_event(&mut self, event: &Value) {
        let involved = &event["involvedObject"];
        let event_time = ["lastTimestamp", "eventTime"].iter().find_map(|field| parse_time(&event[*field]));
        let key = WorkloadKey::new(&involved["kind"], &involved["namespace"], &involved["name"]);
        if let Some(event_time) = event_time
            && let Some((created, owner)) = self.successors.get(&(key.namespace, key.name))
            && *created >= event_time
            && created.since(event_time) < MAX_PLAUSIBLE_DURATION
        {
            self.samples.entry(owner.clone()).or_default().stops.push(created.since(event_time));
        }
    }

    /// Records termination times from earlier runs. `owner` has the form `ReplicaSet/shop/web-5d9`.
    pub(super) fn record_stops(&mut self, owner: &str, durations: impl Iterator<Item = Duration>) {
        let mut parts = owner.splitn(3, '/').map(str::to_owned);
        if let (Some(kind), Some(namespace), Some(name)) = (parts.next(), parts.next(), parts.next()) {
            self.samples.entry(WorkloadKey { kind, namespace, name }).or_default().stops.extend(durations);
        }
    }

    /// Returns the median timings as simulator annotations for each top-level workload. `owners` maps
    /// workloads to their controllers.
    pub(super) fn into_annotations(
        self,
        owners: &HashMap<WorkloadKey, WorkloadKey>,
    ) -> HashMap<WorkloadKey, Vec<(&'static str, String)>> {
        let mut merged: HashMap<WorkloadKey, PodTimings> = HashMap::new();
        for (owner, samples) in self.samples {
            let top = merged.entry(owners.get(&owner).cloned().unwrap_or(owner)).or_default();
            top.starts.extend(samples.starts);
            top.readies.extend(samples.readies);
            top.stops.extend(samples.stops);
        }

        let to_annotations = |samples: PodTimings| {
            let items = [
                ("sim.pitstop.dev/start", median(samples.starts)),
                ("sim.pitstop.dev/ready", median(samples.readies)),
                ("sim.pitstop.dev/stop", median(samples.stops)),
            ];
            let measured = items
                .into_iter()
                .filter_map(|(key, duration)| Some((key, format!("{}s", duration?.as_secs()))));
            measured.collect()
        };
        merged.into_iter().map(|(owner, samples)| (owner, to_annotations(samples))).collect()
    }
}

/// Returns the time from scheduling until the containers ran, and from then until Ready.
///
/// Returns `None` if the status no longer reflects the pod's first start.
fn startup_durations(status: &Value, created: Option<Stamp>) -> Option<(Duration, Duration)> {
    let condition_time = |kind: &str| {
        let items = status["conditions"].as_array()?;
        let item = items.iter().find(|item| item["type"] == kind && item["status"] == "True")?;
        parse_time(&item["lastTransitionTime"])
    };

    let containers = status["containerStatuses"].as_array()?;
    if containers.iter().any(|item| item["restartCount"] != 0) {
        return None;
    }

    let started =
        containers.iter().filter_map(|item| parse_time(&item["state"]["running"]["startedAt"])).max()?;
    let scheduled = condition_time("PodScheduled")?;
    let ready = condition_time("Ready")?;

    // A static pod that was replaced keeps the time at which its predecessor was scheduled.
    let scheduled = created.map_or(scheduled, |created| scheduled.max(created.min(started)));
    let total = ready.since(scheduled);
    // Identical timestamps cannot come from a real start, so something else wrote them.
    (scheduled <= started && started <= ready && total > Duration::ZERO && total < MAX_PLAUSIBLE_DURATION)
        .then(|| (started.since(scheduled), ready.since(started)))
}

fn median(mut items: Vec<Duration>) -> Option<Duration> {
    items.sort_unstable();
    items.get(items.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, scheduled: &str, started: &str, ready: &str, restarts: u32) -> Value {
        let at = |clock: &str| format!("2026-12-01T08:{clock}Z");
        let condition = |kind: &str, clock: &str| json!({ "type": kind, "status": "True", "lastTransitionTime": at(clock) });
        json!({
            "kind": "Pod",
            "metadata": { "namespace": "db", "name": name, "creationTimestamp": at(scheduled),
                          "ownerReferences": [{ "kind": "StatefulSet", "name": "pg", "controller": true }] },
            "status": { "conditions": [condition("PodScheduled", scheduled), condition("Ready", ready)],
                        "containerStatuses": [{ "restartCount": restarts, "state": { "running": { "startedAt": at(started) } } }] },
        })
    }

    #[test]
    fn derives_timings_from_pods_events_and_journals() {
        let mut timings = Timings::default();
        timings.record_pod(&pod("pg-0", "00:20", "00:24", "01:14", 0));
        timings.record_pod(&pod("pg-1", "00:20", "00:20", "00:20", 0)); // nobody starts at once
        timings.record_pod(&pod("pg-2", "00:20", "09:24", "59:14", 3)); // not its first start
        timings
            .record_event(&json!({ "involvedObject": { "kind": "Pod", "namespace": "db", "name": "pg-0" },
                             "lastTimestamp": "2026-12-01T08:00:08Z" }));
        timings.record_stops("ReplicaSet/db/proxy-5d9", [3, 7, 5].map(Duration::from_secs).into_iter());

        let owner = controller_of(&pod("pg-0", "00:20", "00:24", "01:14", 0)["metadata"]).unwrap();
        let annotations = timings.into_annotations(&HashMap::new());
        let expected = [("start", "4s"), ("ready", "50s"), ("stop", "12s")];
        let found: Vec<(String, &str)> = annotations[&owner]
            .iter()
            .map(|(key, duration)| (key.replace("sim.pitstop.dev/", ""), duration.as_str()))
            .collect();
        assert_eq!(found, expected.map(|(key, duration)| (key.to_owned(), duration)));

        let proxy =
            WorkloadKey { kind: "ReplicaSet".into(), namespace: "db".into(), name: "proxy-5d9".into() };
        assert_eq!(annotations[&proxy], [("sim.pitstop.dev/stop", "5s".to_owned())]);
    }
}
