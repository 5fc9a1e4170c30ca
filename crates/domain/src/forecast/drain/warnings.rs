//! Builds warnings about the side effects of evicting a pod.

use super::replicas::is_replicated;
use super::verdict::MergedPod;
use super::{Expectation, ForecastInput, Replacement, has_daemonset};
use crate::base::time::format_duration;
use crate::cluster::inspection::Hazard;
use crate::cluster::operators::Release;
use crate::cluster::pod::PodRow;
use crate::forecast::last_pod::{is_single, protected_app};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::{Surge, SurgeDetail};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What a warning is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WarningKind {
    /// The application has no other Ready pod.
    Outage,
    /// More than the pod's own requests are at stake: a webhook's clients, or its system's quorum.
    Dependents,
    /// The replacement may not run on another node.
    Replacement,
    /// A check of the replacement was inconclusive.
    Doubt,
    Preemption,
    NotRecreated,
    EmptyDir,
    HostPath,
    /// The pod runs to completion, or is marked do-not-disrupt.
    Work,
    Revision,
    Bypass,
    /// The drain keeps the pod, because its application would go down.
    Kept,
    /// The eviction may take long.
    Slow,
}

impl WarningKind {
    pub(crate) fn with(self, text: impl Into<String>) -> PodWarning {
        PodWarning { kind: self, text: text.into() }
    }
}

/// A side effect or risk of evicting a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodWarning {
    pub kind: WarningKind,
    pub text: String,
}

impl_display!(PodWarning, |warning| "{}", warning.text);

/// Returns the warnings for one pod, such as finalizers or bypassed PDBs.
pub(super) fn for_pod(
    input: &ForecastInput<'_>,
    options: &DrainOptions,
    pod: &MergedPod<'_>,
) -> Vec<PodWarning> {
    let row = pod.row;
    let mut warnings = Vec::new();
    if let (PodClass::Terminating, Some(deadline)) = (&pod.class, row.deleting)
        && input.now > deadline
    {
        let delay = format_duration(input.now.since(deadline));
        warnings
            .push(WarningKind::Slow.with(format!("its grace period expired {delay} ago; it may be stuck")));
    }

    let finalizers = row.custom_finalizers();
    if matches!(pod.class, PodClass::Evict | PodClass::Terminating) && !finalizers.is_empty() {
        warnings.push(
            WarningKind::Slow
                .with(format!("not deleted until its finalizers are removed: {}", finalizers.join(", "))),
        );
    }

    if matches!(pod.class, PodClass::Evict | PodClass::Refuse(_)) {
        warnings.extend(
            crate::forecast::pod_wait::warning(row, input.cluster.pods(), options, input.now)
                .map(|text| WarningKind::Work.with(text)),
        );
    }
    if pod.class != PodClass::Evict {
        return warnings;
    }

    warnings.extend(grace_period_warning(options, row).map(|text| WarningKind::Slow.with(text)));
    let has_successor = pod.surge.as_ref().is_some_and(Surge::protects_pod);
    if !has_successor && !row.is_placeholder() {
        warnings.extend(owner_warning(input, row).or_else(|| outage_behind_pdb(input, pod)));
    }
    if pod.surge.as_ref().is_some_and(|surge| surge.has(SurgeDetail::NoProbe)) {
        warnings.push(
            WarningKind::Replacement
                .with("no readiness probe, so its successor may not serve yet when it leaves"),
        );
    }
    if let Some(Surge::Unclear { why }) = &pod.surge {
        warnings.push(WarningKind::Doubt.with(format!("stays if its successor does not start: {why}")));
    }
    warnings.extend(pod.replacement.warning().map(|text| WarningKind::Replacement.with(text)));
    match input.inspection.hazards.get(&row.key) {
        Some(Hazard::Inconclusive(why)) => {
            warnings.push(WarningKind::Doubt.with(format!("its replacement may not start: {why}")));
        }
        Some(Hazard::BlocksOthers(why)) if !has_successor => warnings.push(WarningKind::Dependents.with(why)),
        _ => {}
    }

    // This operator protects a pod only by refusing its eviction.
    let interceptor = row.operator().filter(|operator| operator.release == Release::OnRequest);
    if let Some(operator) = interceptor.filter(|_| input.inspection.evictions.admit(&row.key)) {
        warnings.push(WarningKind::Outage.with(operator.loss));
    }

    let revision = input.inspection.new_pods.get(&row.key).and_then(|new| new.revision.as_ref());
    if let Some(revision) = revision.filter(|revision| revision.has_ready_pod) {
        warnings
            .push(WarningKind::Revision.with(format!("returns with another revision, {}", revision.name)));
    }

    if !pod.victims.is_empty() {
        warnings.push(WarningKind::Preemption.with(format!(
            "its replacement could preempt {}",
            crate::base::text::abbreviate(&pod.victims, 3)
        )));
    }

    if options.disable_eviction {
        let covering = input.cluster.budgets_covering(row);
        warnings.extend(covering.map(|budget| {
            WarningKind::Bypass.with(format!("bypasses PDB {} ({})", budget.key, budget.demand))
        }));
    }
    warnings
}

fn grace_period_warning(options: &DrainOptions, row: &PodRow) -> Option<String> {
    let grace = if options.grace_period < 0 { row.grace_secs } else { options.grace_period };
    let grace = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
    (!options.timeout.is_zero() && grace > options.timeout).then(|| {
        let grace = format_duration(grace);
        let timeout = format_duration(options.timeout);
        format!("may take up to {grace} to terminate, longer than --timeout ({timeout})")
    })
}

/// A pod that its PDB keeps gets no ruling as a last pod, but no remedy would give it another place.
fn outage_behind_pdb(input: &ForecastInput<'_>, pod: &MergedPod<'_>) -> Option<PodWarning> {
    let is_blocked = matches!(pod.expectation, Expectation::Blocked { budget: Some(_), .. });
    if !is_blocked || !matches!(pod.replacement, Replacement::Nowhere { tied_to: Some(_), .. }) {
        return None;
    }

    let is_only_pod =
        protected_app(pod.row).is_some() && is_single(pod.row, input.cluster.pods().of_workload(pod.row));
    is_only_pod.then(|| WarningKind::Outage.with("single replica, so it is down until its node is back"))
}

fn owner_warning(input: &ForecastInput<'_>, row: &PodRow) -> Option<PodWarning> {
    if row.owner.is_none() {
        return (!row.is_guard()).then(|| WarningKind::NotRecreated.with("will not be recreated"));
    }
    if !has_daemonset(input, row) {
        return Some(WarningKind::NotRecreated.with("will not be recreated; its DaemonSet no longer exists"));
    }

    let is_broken = !row.has_ready_condition && row.container_error().is_some();
    let neighbors = input.cluster.pods().of_workload(row);
    (is_replicated(row) && !is_broken && is_single(row, neighbors))
        .then(|| WarningKind::Outage.with("single replica, so it is down until its replacement is Ready"))
}
