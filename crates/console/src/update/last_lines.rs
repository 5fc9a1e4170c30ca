//! Reads the last log line of the crashed containers that the maintenance has moved.

use super::msg::Effect;
use crate::model::{LastLine, Model};
use crate::status::harm;
use pitstop_domain::PodKey;
use std::time::Duration;

const MAX_PODS: usize = 3;
const INTERVAL: Duration = Duration::from_secs(10);

/// Forgets the pods that have recovered, and requests the lines that are due.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    let rows = model.known.cluster.pods().rows();
    let has_crashed =
        |key: &&PodKey| rows.get(key).is_some_and(|pod| pod.crash.is_some() || pod.restarts > 0);
    let alarms = harm::current(model).into_iter().filter(|harm| harm.is_alarm() && harm.has_fault());
    let mut pods: Vec<PodKey> = alarms
        .filter_map(|harm| harm.outage.pod.as_ref())
        .filter(has_crashed)
        .take(MAX_PODS)
        .cloned()
        .collect();

    let now = model.now;
    let lines = &mut model.known.last_lines;
    lines.retain(|pod, _| pods.contains(pod));
    pods.retain(|pod| lines.get(pod).is_none_or(|line| now.since(line.requested) >= INTERVAL));
    for pod in &pods {
        lines.entry(pod.clone()).or_insert(LastLine { requested: now, text: None }).requested = now;
    }
    pods.into_iter().map(Effect::ReadLastLine).collect()
}

pub(super) fn store(model: &mut Model, pod: &PodKey, text: String) -> Vec<Effect> {
    if let Some(line) = model.known.last_lines.get_mut(pod) {
        line.text = Some(text);
    }
    Vec::new()
}
