//! Converts what the journals of format 3 and older have stored into today's types, as they are read.

use super::{JournalLine, Record};
use crate::store::checkpoint::RecoveryState;
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::health::endpoints::{ServiceBefore, WorkloadEndpoints};
use pitstop_domain::health::record::ServiceKey;
use pitstop_domain::run::change::PatchState;
use pitstop_domain::{
    Change, FailureKind, NodeName, Outcome, PodKey, RunChange, RunView, StepKind, TemporaryChange,
};
use std::collections::{BTreeMap, BTreeSet};

/// The last format that needs a conversion.
pub(super) const LAST_FORMAT: u32 = 3;

/// Parses a line, including the fields that today's types lack.
pub(super) fn parse_line(json: &[u8]) -> serde_json::Result<JournalLine> {
    #[derive(serde::Deserialize)]
    struct OldLine {
        memory: OldCheckpoint,
    }
    #[derive(serde::Deserialize)]
    struct OldCheckpoint {
        /// Up to 0.8.0, the ready endpoints of each Service, keyed by `namespace/name`.
        #[serde(default)]
        endpoints: BTreeMap<String, usize>,
    }

    let mut line = serde_json::from_slice(json)?;
    if let JournalLine::Checkpoint { checkpoint, .. } = &mut line {
        let totals = serde_json::from_slice::<OldLine>(json)?.memory.endpoints;
        let RecoveryState { apps, services, .. } = &mut checkpoint.recovery;
        for (path, total) in totals {
            services.extend(ServiceKey::parse(&path).map(|key| service_from_total(key, total, apps)));
        }
    }
    Ok(line)
}

/// The workloads behind the Service were not recorded. Its endpoints are credited to the application of the same
/// name, or else to the Service itself. The pods of any other workload count as having taken over.
fn service_from_total(service: ServiceKey, endpoints: usize, apps: &[AppBefore]) -> ServiceBefore {
    let ServiceKey { namespace, name } = service.clone();
    let namesake = apps.iter().find(|before| before.app.namespace == namespace && before.app.name == name);
    let (app, ready) = match namesake.filter(|before| before.ready >= endpoints) {
        Some(before) => (before.app.clone(), before.ready),
        None => (Application { namespace, kind: "Service".into(), name }, endpoints),
    };
    let workload = WorkloadEndpoints { app, endpoints, outside: ready - endpoints, is_touched: true };
    ServiceBefore { service, workloads: vec![workload] }
}

/// Adds to `line`, or to the `record` of the lines before it, what its release has left out.
pub(super) fn complete(line: &mut JournalLine, record: &mut Record) {
    let Some(view) = &mut record.view else { return };
    match line {
        JournalLine::Checkpoint { checkpoint, .. } => {
            restore_dropped_apps(&mut checkpoint.recovery.apps, &record.checkpoint.recovery.apps);
            let impact = &mut checkpoint.impact;
            if view.steps.iter().any(|step| step.step.kind == StepKind::NodeRun) {
                // A roll has no applications of its own, and kept its bystanders in their list.
                impact.bystanders.append(&mut impact.apps.unrelated);
            } else {
                // The cause of an outage was not recorded.
                for outage in impact.apps.outages.iter_mut().filter(|outage| outage.node.is_none()) {
                    outage.node = view.nodes.first().cloned();
                }
            }
        }
        // A failed patch command was journaled only as the outcome of its step.
        JournalLine::Event { event } => {
            if let RunChange::StepEnded { step, outcome: Outcome::Failed(failure), .. } = &event.change
                && failure.kind == FailureKind::Refused
                && let Some((step, history)) = view.steps.get(*step).zip(view.patch.as_mut())
                && step.step.kind == StepKind::Patch
                && !step.request_sent
                && !step.is_undo
            {
                history.update(PatchState::Failed);
            }
        }
        _ => {}
    }
}

/// An application was dropped from the checkpoint once it had been reported as under-replicated.
fn restore_dropped_apps(apps: &mut Vec<AppBefore>, earlier: &[AppBefore]) {
    let kept: BTreeSet<&Application> = apps.iter().map(|before| &before.app).collect();
    let dropped: Vec<AppBefore> =
        earlier.iter().filter(|before| !kept.contains(&before.app)).cloned().collect();
    apps.extend(dropped);
}

/// Returns whether a roll has kept the applications that it must recover only in the journals of its nodes.
pub(super) fn lacks_baseline(roll: &Record) -> bool {
    roll.header.version <= LAST_FORMAT && roll.checkpoint.recovery.apps.is_empty()
}

/// Adds the applications of a finished node to those of its roll. Each keeps its highest count of Ready pods.
pub(super) fn add_to_baseline(baseline: &mut Vec<AppBefore>, of_node: Vec<AppBefore>) {
    for before in of_node {
        match baseline.iter_mut().find(|known| known.app == before.app) {
            Some(known) => known.ready = known.ready.max(before.ready),
            None => baseline.push(before),
        }
    }
}

/// Parses the description of a change, falling back to a variant that keeps the text.
pub(super) fn parse_change(text: &str) -> Change {
    parse_known_change(text).unwrap_or_else(|| Change::Earlier(text.to_owned()))
}

fn parse_known_change(text: &str) -> Option<Change> {
    match text {
        "take the maintenance lock" => return Some(Change::TakeLock),
        "give the maintenance lock back" => return Some(Change::ReturnLock),
        "clear the maintenance lock" => return Some(Change::ClearLock),
        _ => {}
    }

    if let Some(rest) = text.strip_prefix("remove the etcd member of ") {
        let (node, id) = rest.split_once(", ")?;
        return Some(Change::RemoveMember { node: node.into(), member: u64::from_str_radix(id, 16).ok()? });
    }
    if let Some(node) = text.strip_prefix("delete the Node object of ") {
        return Some(Change::DeleteNode(node.into()));
    }

    let (verb, object) = text.split_once(' ')?;
    let node = || NodeName::from(object);
    let pod = |rest: &str| {
        let (key, rest) = rest.split_once(" (")?;
        let (uid, reason) = rest.split_once(')')?;
        let (namespace, name) = key.split_once('/')?;
        let pod = PodKey { namespace: namespace.into(), name: name.into(), uid: uid.into() };
        Some((pod, reason.to_owned()))
    };

    Some(match verb {
        "cordon" => Change::Cordon(node()),
        "uncordon" => Change::Uncordon(node()),
        "mark" => Change::Mark(node()),
        "unmark" => Change::Unmark(node()),
        "reboot" => Change::Reboot(node()),
        "power-cycle" => Change::PowerCycle(node()),
        "evict" => Change::Evict { node: None, pod: pod(object)?.0 },
        "delete" => {
            let (pod, reason) = pod(object)?;
            Change::Delete { node: None, pod, why: reason }
        }
        _ => return None,
    })
}

/// Returns the change behind a leftover that an older version stored only as text. The phrases are those of
/// that version.
pub(super) fn parse_leftover(view: &RunView, text: &str) -> Option<Change> {
    if text.starts_with("the maintenance lock") {
        return Some(Change::TakeLock);
    }

    let children = view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|run| run.child.as_deref());
    let mut temporary = children.chain([view]).flat_map(|run| &run.temporary_changes);
    let found = temporary.find(|change| match change {
        TemporaryChange::BudgetChanged { budget, .. } => text.starts_with(&format!("budget {budget} ")),
        TemporaryChange::OwnerScaled { owner: object, .. }
        | TemporaryChange::HpaRaised { autoscaler: object, .. } => text.starts_with(&format!("{object} ")),
        TemporaryChange::NodesMarked { .. } => text.contains(" marked with the taint "),
        TemporaryChange::Restarting { .. } | TemporaryChange::HostPod { .. } => false,
    });

    found.cloned().map(Change::Borrow).or_else(|| match subject(text).split_once(' ')? {
        (node, "is cordoned by this run" | "is drained by this run") => Some(Change::Cordon(node.into())),
        (node, "is schedulable") => Some(Change::Uncordon(node.into())),
        _ => None,
    })
}

/// Returns a stored leftover description without the command that follows it.
pub(super) fn subject(text: &str) -> &str {
    text.split_once(": ").map_or(text, |(subject, _)| subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn round_trips_change_descriptions() {
        let pod = PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u-1".into() };
        let node = || NodeName::from("worker-1");
        let changes = [
            Change::TakeLock,
            Change::ReturnLock,
            Change::ClearLock,
            Change::Cordon(node()),
            Change::Uncordon(node()),
            Change::Mark(node()),
            Change::Unmark(node()),
            Change::Reboot(node()),
            Change::PowerCycle(node()),
            Change::Evict { node: None, pod: pod.clone() },
            Change::Delete { node: None, pod: pod.clone(), why: String::new() },
            Change::Delete { node: None, pod, why: " past its budget".into() },
            Change::RemoveMember { node: node(), member: 0x8e9e_05c5_2164_694d },
            Change::DeleteNode(node()),
            Change::Earlier("archive /etc/kubernetes of cp-1".into()),
        ];

        for expected in changes {
            assert_eq!(parse_change(&expected.journal_key()), expected);
        }
    }

    #[test]
    fn baseline_of_a_roll_has_the_highest_count_of_each_node() {
        let app = |name: &str, ready: usize| -> AppBefore {
            let stored = json!({"namespace": "shop", "kind": "Deployment", "name": name, "ready": ready, "starts_in_seconds": 1});
            serde_json::from_value(stored).unwrap()
        };

        let mut baseline = Vec::new();
        add_to_baseline(&mut baseline, vec![app("web", 3), app("api", 1)]);
        add_to_baseline(&mut baseline, vec![app("web", 2), app("api", 2), app("cart", 1)]);
        assert_eq!(baseline, [app("web", 3), app("api", 2), app("cart", 1)]);
    }

    #[test]
    fn total_of_a_service_becomes_the_endpoints_of_a_workload() {
        let mut memory = serde_json::to_value(crate::Checkpoint::default()).unwrap();
        memory["endpoints"] = json!({"shop/web": 2, "shop/front": 3});
        memory["apps"] = json!([{"namespace": "shop", "kind": "Deployment", "name": "web", "ready": 3, "starts_in_seconds": 1}]);
        let line = json!({"line": "memory", "at": 0, "memory": memory}).to_string();

        let Ok(JournalLine::Checkpoint { checkpoint, .. }) = parse_line(line.as_bytes()) else {
            panic!("{line}")
        };
        let workloads = checkpoint.recovery.services.iter().flat_map(|service| &service.workloads);
        let found: Vec<_> = workloads.map(|it| (it.app.kind.as_str(), it.endpoints, it.outside)).collect();
        assert_eq!(found, [("Service", 3, 0), ("Deployment", 2, 1)]);
    }
}
