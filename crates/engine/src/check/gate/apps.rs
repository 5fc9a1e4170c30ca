//! Checks the health of applications other than the cluster's own critical components.

use super::pods::is_critical;
use super::{GateInput, RuleResult, pass_if_empty};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::workload::apps::{
    AppPods, AppSize, Application, group_by_app, under_replicated,
};
use pitstop_domain::cluster::workload::outlook::{PodOutlook, Surroundings, is_newly_unready};
use pitstop_domain::health::record::WorkloadHealth;
use pitstop_domain::{Offender, PodRow, Stamp};
use std::collections::BTreeMap;

/// Checks that every application has its desired number of Ready pods. System pods have their own check, and
/// placeholders are meant to wait for a node.
pub(super) fn check_applications(input: &GateInput) -> RuleResult {
    let pods = input.pods()?;
    let mut apps: BTreeMap<Application, AppPods<'_>> = group_by_app(pods.all(), input.clock);
    for size in &input.sizes {
        apps.entry(size.app.clone()).or_default();
    }
    for pod in pods.all().filter(|pod| is_critical(pod) || pod.is_placeholder()) {
        if let Some(app) = Application::from_pod(pod) {
            apps.remove(&app);
        }
    }
    let total = apps.len();
    let sizes: BTreeMap<&Application, &AppSize> = input.sizes.iter().map(|size| (&size.app, size)).collect();
    let offenders = apps
        .iter()
        .filter_map(|(app, pods)| app_offender(input, app, pods, sizes.get(app).copied()))
        .collect();
    pass_if_empty(offenders, pluralize(total, "application"))
}

/// Returns whether an unready pod is a finding. A long start is one too, because the application is short.
pub(super) fn is_stuck(pod: &PodRow, clock: Stamp) -> bool {
    matches!(PodOutlook::of(pod, Surroundings::default(), clock), PodOutlook::Failing(_))
        || !is_newly_unready(pod, clock)
}

fn app_offender(
    input: &GateInput,
    app: &Application,
    pods: &AppPods<'_>,
    size: Option<&AppSize>,
) -> Option<Offender> {
    let existing = pods.ready.len() + pods.unready.len();
    let desired = size.map_or(existing, |size| size.desired);
    let failure = size.and_then(|size| size.failure.as_deref());
    let is_under_replicated = WorkloadHealth::of(app, pods, Some(desired)).is_under_replicated()
        && (failure.is_some()
            || pods.unready.is_empty()
            || pods.unready.iter().any(|pod| !pod.has_ready_condition && is_stuck(pod, input.clock)));
    if !is_under_replicated {
        return None;
    }

    let offender = under_replicated(app, pods, desired, failure);
    let blamed = pods.unready.iter().find(|pod| offender.pod.as_deref() == Some(pod.key.name.as_str()));
    Some(match blamed {
        Some(pod) => input.cluster.node_prospect(pod).explain(offender),
        None => offender,
    })
}
