//! Inspects each pod for hazards shortly before its eviction.

use super::node_drain::NodeDrain;
use super::pod_drain::PodDrain;
use crate::context::StepContext;
use crate::setup::webhook_turns::{Round, WebhookTurns};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_backend::kube::MAX_INSPECTED_OWNERS;
use pitstop_domain::cluster::inspection::{Hazard, Inspection};
use pitstop_domain::cluster::webhook_cycle::AwaitedWebhook;
use pitstop_domain::run::pod_holds::Inspected;
use pitstop_domain::{PodKey, PodRow};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long the result of an inspection is valid.
const VALIDITY: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(2);

pub(super) struct InspectionResult {
    pods: Vec<PodRow>,
    /// The round in which the inspection began.
    round: Round,
    inspection: Inspection,
}

/// What the inspection of a backend in a cycle of webhooks has found.
struct CycleBackend {
    round: Round,
    awaited: Option<AwaitedWebhook>,
}

pub(super) struct Inspections {
    turns: WebhookTurns,
    /// The time and result of each pod's last inspection.
    results: BTreeMap<PodKey, (Instant, Option<Hazard>)>,
    cycle_backends: BTreeMap<PodKey, CycleBackend>,
    /// The earliest time of the next inspection, or `None` while one is in flight.
    due: Option<Instant>,
    /// Whether the inspection in flight began before a suspension.
    is_request_outdated: bool,
    pub(super) error: Option<String>,
}

impl Inspections {
    pub(super) fn new(turns: WebhookTurns) -> Self {
        let (results, cycle_backends, is_request_outdated) = Default::default();
        Self { turns, results, cycle_backends, is_request_outdated, due: Some(Instant::now()), error: None }
    }

    pub(super) fn of(&self, pod: &PodKey, now: Instant) -> Option<Inspected<'_>> {
        let (at, hazard) = self.results.get(pod)?;
        let webhook = self.cycle_backends.get(pod).and_then(|backend| backend.awaited.as_ref());
        Some(Inspected { is_recent: now - *at < VALIDITY, hazard: hazard.as_ref(), webhook })
    }

    /// Returns the turn that a backend in a cycle of webhooks must take for its eviction.
    pub(super) fn turn_of(&self, pod: &PodKey) -> Option<(WebhookTurns, Round)> {
        Some((self.turns.clone(), self.cycle_backends.get(pod)?.round))
    }

    pub(super) fn forget(&mut self, pod: &PodKey) {
        self.results.remove(pod);
    }

    /// Has every pod inspected again, because the process was suspended.
    pub(super) fn forget_all(&mut self) {
        self.results.clear();
        self.is_request_outdated = self.due.is_none();
    }

    /// Has the backends in cycles of webhooks inspected again, if another one was evicted meanwhile.
    pub(super) fn forget_outdated_backends(&mut self) {
        let round = self.turns.round();
        for (pod, _) in self.cycle_backends.extract_if(.., |_, backend| backend.round != round) {
            self.results.remove(&pod);
        }
    }

    /// Returns the inspection of the pods that wait for nothing else, and of those whose hazard may have cleared.
    /// Its result belongs in [`Self::store`].
    pub(super) fn request(
        &mut self,
        ctx: &StepContext,
        drains: &[NodeDrain],
        now: Instant,
    ) -> Option<BoxFuture<'static, Result<InspectionResult, Error>>> {
        if self.due.is_none_or(|due| now < due) {
            return None;
        }

        let is_due = |entry: &&PodDrain| {
            let Some(hold) = entry.sole_hold() else { return false };
            let Some(last) = self.of(&entry.row.key, now) else { return hold.awaits_inspection() };
            let may_have_cleared = last.hazard.is_some_and(Hazard::is_decisive) || last.webhook.is_some();
            !last.is_recent && (may_have_cleared || hold.awaits_inspection())
        };
        let due = drains.iter().flat_map(|drain| drain.pods.values()).filter(is_due);
        let pods: Vec<PodRow> = due.take(MAX_INSPECTED_OWNERS).map(|entry| entry.row.clone()).collect();
        if pods.is_empty() {
            return None;
        }

        self.due = None;
        let cluster = ctx.cluster().clone();
        let round = self.turns.round();
        let withdrawn = super::withdrawals::find(ctx, &pods).boxed();
        let request = async move {
            let (mut inspection, withdrawn) =
                futures::try_join!(cluster.inspect_pods(&pods).boxed(), withdrawn)?;
            for (pod, hazard) in withdrawn {
                inspection.add(&pod, hazard);
            }
            Ok(InspectionResult { pods, round, inspection })
        };
        Some(request.boxed())
    }

    pub(super) fn store(&mut self, result: Result<InspectionResult, Error>, now: Instant) {
        self.error = result.as_ref().err().map(Error::to_string);
        let Ok(InspectionResult { pods, round, mut inspection }) = result else {
            self.due = Some(now + RETRY_DELAY);
            return;
        };

        self.due = Some(now);
        if std::mem::take(&mut self.is_request_outdated) {
            return;
        }
        for pod in pods {
            self.cycle_backends.remove(&pod.key);
            if inspection.webhook_cycles.iter().any(|cycle| cycle.includes(&pod)) {
                let awaited = inspection.awaited_webhooks.remove(&pod.key);
                self.cycle_backends.insert(pod.key.clone(), CycleBackend { round, awaited });
            }
            let hazard = inspection.hazards.remove(&pod.key);
            self.results.insert(pod.key, (now, hazard));
        }
    }
}
