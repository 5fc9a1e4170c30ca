//! Classifies pods for a drain using kubectl's filter chain, keeping every reason.

use super::options::DrainOptions;
use crate::base::selector;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};

/// How a drain treats a pod on the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodClass {
    Evict,
    /// The pod stays on the node, for these reasons.
    Skip(Vec<String>),
    /// The pod prevents the drain from starting, for these reasons.
    Refuse(Vec<String>),
    /// The pod is already terminating, so the drain only waits for it.
    Terminating,
    /// The pod has succeeded or failed, and is removed regardless of PDBs.
    Finished,
    /// The pod runs to completion, and the run waits for that before it drains. Only forecasts use this
    /// class.
    Awaited,
}

/// Classifies a pod as `kubectl drain` does (`kubectl/pkg/drain/filters.go`).
///
/// The filters run in this order: selector, long-terminating, DaemonSet, mirror, no controller. The first
/// filter that matches decides between skipping and refusing. Unlike in kubectl, the reasons of later filters
/// that also refuse are kept, and local storage is the finding `emptydir` instead of a filter.
///
/// `daemonset_exists` matters only for DaemonSet pods, and `now` only with `skip_wait_for_delete`.
pub fn classify(pod: &PodRow, options: &DrainOptions, daemonset_exists: bool, now: Stamp) -> PodClass {
    if pod.is_host_pod() {
        return PodClass::Skip(vec!["pitstop's host pod".into()]);
    }
    if pod.is_runner() {
        return PodClass::Skip(vec!["pitstop's runner".into()]);
    }

    match selector::parse(&options.pod_selector) {
        Err(error) => return PodClass::Refuse(vec![error]),
        Ok(selector) if !selector.matches(&pod.labels) => {
            return PodClass::Skip(vec![format!("does not match --pod-selector {}", options.pod_selector)]);
        }
        Ok(_) => {}
    }

    let mut skip_reasons = Vec::new();
    if let Some(deleting) = pod.deleting
        && !options.skip_wait_for_delete.is_zero()
        && now.since(deleting) > options.skip_wait_for_delete
    {
        let age = format_duration(now.since(deleting));
        skip_reasons.push(format!("deleted {age} ago, not waiting (--skip-wait-for-delete-timeout)"));
    }

    let is_daemon = pod.is_daemon() && !pod.is_finished();
    if is_daemon && daemonset_exists {
        if !options.ignore_daemonsets && skip_reasons.is_empty() {
            return PodClass::Refuse(vec!["managed by a DaemonSet (use --ignore-daemonsets to skip)".into()]);
        }
        skip_reasons.push("managed by a DaemonSet".into());
    }

    if is_daemon && !daemonset_exists && !options.force && skip_reasons.is_empty() {
        let mut refused = vec!["its DaemonSet no longer exists (use --force to evict)".to_owned()];
        // A static pod would stay even with `--force`.
        if !pod.mirror {
            refused.extend(refusal_reasons(pod, options));
        }
        return PodClass::Refuse(refused);
    }

    if pod.mirror && (skip_reasons.is_empty() || !is_daemon) {
        skip_reasons.push("static (mirror) pod".into());
    }
    if !skip_reasons.is_empty() {
        return PodClass::Skip(skip_reasons);
    }

    match refusal_reasons(pod, options) {
        refused if !refused.is_empty() => PodClass::Refuse(refused),
        _ if pod.deleting.is_some() => PodClass::Terminating,
        _ if pod.is_finished() => PodClass::Finished,
        _ => PodClass::Evict,
    }
}

/// Applies the no-controller filter. Its reason includes the flag that overrides it.
fn refusal_reasons(pod: &PodRow, options: &DrainOptions) -> Vec<String> {
    let mut refused = Vec::new();
    if pod.is_finished() {
        return refused;
    }
    if pod.owner.is_none() && !options.force {
        let fate = if pod.is_guard() { ", but OpenShift recreates it" } else { " and will not be recreated" };
        refused.push(format!("has no controller{fate} (use --force to evict)"));
    }
    refused
}

#[cfg(test)]
mod tests;
