//! Gathers what the summary of a run needs besides its forecast.

use super::Prepared;
use super::checks::record_stop;
use crate::check::forecast::DrainForecast;
use crate::setup::overrides::Overrides;
use crate::setup::settings::Backends;
use crate::step::etcd::backup::describe_unarchived;
use pitstop_domain::forecast::drain::WarningKind;
use pitstop_domain::forecast::importance::Importance;
use pitstop_domain::run::summary::{Consent, Entry, RunSummary, SummaryInput, Topic};
use pitstop_domain::{ClusterState, Failure, GateId, NodeName, RollAction, StepKind, WebhookBackends};

/// Builds the summary from a forecast whose last pods have not been released.
pub(super) async fn summarize(backends: &Backends, prepared: &mut Prepared, forecast: &DrainForecast) {
    let plan = &prepared.plan;
    if forecast.pods().any(|pod| pod.warning(WarningKind::Outage).is_some()) {
        prepared.importance =
            find_importance(backends, &forecast.cluster, &plan.nodes, &forecast.webhooks).await;
    }

    let input = SummaryInput {
        options: &plan.drain,
        accept: &plan.accept,
        importance: &prepared.importance,
        surgeable: &prepared.surge.probed,
        is_sequential: plan.roll_action().is_some_and(|action| *action != RollAction::DrainOnly),
    };
    prepared.summary = RunSummary::of(&forecast.input(), &forecast.nodes, input);
}

/// A failed read only affects the order in which applications are named.
pub(super) async fn find_importance(
    backends: &Backends,
    cluster: &ClusterState,
    nodes: &[NodeName],
    webhooks: &WebhookBackends,
) -> Importance {
    let balanced = backends.cluster.list_load_balancers().await.unwrap_or_default();
    let pods = nodes.iter().flat_map(|node| cluster.pods().on_node(node)).map(|pod| &**pod);
    Importance::find(pods, webhooks, &balanced)
}

/// Says which control-plane files the run's backup would lack, if this machine reaches no host.
pub(super) fn find_missing_archive(backends: &Backends, prepared: &Prepared) -> Option<String> {
    let Prepared { plan, facts, .. } = prepared;
    let has_backup = plan.applicable_steps().any(|step| step.kind == StepKind::Backup);
    if !has_backup || !plan.kind.rules().reboots || backends.hosts.is_some() {
        return None;
    }

    let mut rows = plan.nodes.iter().filter_map(|node| facts.cluster.nodes.get(node));
    let row =
        rows.find(|row| facts.cluster.hosts_control_plane_or_etcd(&row.name) && row.platform().is_none())?;
    Some(describe_unarchived(facts.distribution, &row.name))
}

/// Records the stop at that backup. For a caller who cannot start the run anyway, it is one more limit.
pub(super) fn record_missing_archive(backends: &Backends, prepared: &mut Prepared, accepted: &Overrides) {
    let Some(text) = find_missing_archive(backends, prepared).filter(|_| prepared.limits.is_empty()) else {
        return;
    };

    if !accepted.contains(&GateId::BackupCopy, StepKind::Backup) {
        let entry = Entry::new(Topic::Backup, vec![format!("{text}; enable SSH, or use --via pod")]);
        prepared.summary.add(entry.requiring(vec![Consent::accept(GateId::BackupCopy)]));
    }
    record_stop(prepared, &GateId::BackupCopy, text, None, accepted);
}

impl Prepared {
    /// Notes that `failure` only repeats the summary, if that has an entry for `finding`.
    pub(super) fn note_summarized(&mut self, finding: &GateId, failure: &Failure) {
        let is_summarized = match finding.general() {
            GateId::PodsRefused => self.summary.find(Topic::Refused).is_none(),
            GateId::CannotStart => self.summary.find(Topic::NoNewPods).is_some(),
            GateId::DrainBlocked
            | GateId::LastReplica
            | GateId::HostData
            | GateId::EmptyDir
            | GateId::JobFails
            | GateId::BackupCopy => true,
            _ => false,
        };
        if is_summarized {
            self.summarized.push((finding.clone(), failure.clone()));
        }
    }

    /// Returns the refusals and stops that are neither in the summary nor limits of the caller.
    pub fn other_reasons(&self) -> Vec<Failure> {
        let is_summarized = |failure: &Failure| self.summarized.iter().any(|(_, known)| known == failure);
        let reasons = self.refusals.iter().chain(&self.stops);
        reasons.filter(|failure| !is_summarized(failure) && !self.limits.contains(failure)).cloned().collect()
    }
}
