//! Watches the pods of a run's nodes and their applications, for the run's report. It decides nothing.

use crate::context::RunContext;
use futures::StreamExt as _;
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{Impact, ImpactTracker};
use pitstop_domain::{Delta, StepKind, Text};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Above this many pods in the cluster, only the namespaces of the nodes' pods are watched.
const MAX_WATCHED_PODS: usize = 5_000;
/// How long a step waits for the first list of pods.
const START_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ImpactWatch {
    tracker: Arc<Mutex<ImpactTracker>>,
    task: Option<AbortOnDropHandle<()>>,
    journaled: Impact,
}

impl ImpactWatch {
    /// Starts watching before the first step that can affect pods.
    pub(super) async fn before_step(&mut self, shared: &Arc<RunContext>, index: usize) {
        let affects_pods =
            |kind| matches!(kind, StepKind::Drain | StepKind::Remedy | StepKind::Reboot | StepKind::Command);
        let steps = &shared.plan.steps[..=index];
        if self.task.is_none() && steps.iter().any(|step| affects_pods(step.kind)) {
            let has_begun = shared
                .events
                .with_view(|view| view.steps.iter().any(|it| affects_pods(it.step.kind) && it.attempts > 0));
            let tracker = shared.with_impact(|impact| ImpactTracker::new(shared.plan.nodes.clone(), impact));
            *self.tracker.lock() = tracker;
            let listed = CancellationToken::new();
            self.task = Some(AbortOnDropHandle::new(tokio::spawn(follow(
                shared.clone(),
                self.tracker.clone(),
                listed.clone(),
            ))));
            let is_late = has_begun == Some(true)
                || tokio::time::timeout(START_TIMEOUT, listed.cancelled()).await.is_err();
            shared.with_impact(|impact| impact.has_gap |= is_late);
        }
        // On a retry, the pods may have restarted already.
        let is_first_wait = shared
            .events
            .with_view(|view| view.steps[index].attempts == 0 && view.has_completed(StepKind::Down));
        if steps[index].kind == StepKind::Back && is_first_wait == Some(true) {
            shared.with_impact(|impact| self.tracker.lock().node_went_down(now(), impact));
        }
    }

    /// Journals what has been observed, if that has changed. The watch's own task never does, because its checkpoint could
    /// overtake a newer one of a step.
    pub(super) fn save(&mut self, shared: &RunContext) {
        if self.task.is_some() {
            shared.with_impact(|impact| impact.extend_outages(now()));
        }
        let current = shared.with_impact(|impact| impact.clone());
        if current != self.journaled && shared.save(|_| {}).is_ok() {
            self.journaled = current;
        }
    }
}

/// Returns the namespaces to watch, where `None` stands for all.
async fn scopes(shared: &RunContext) -> Result<BTreeSet<Option<Text>>, pitstop_backend::Error> {
    let cluster = &shared.backends.cluster;
    if let Some(resolution) =
        shared.plan.resolve.as_ref().filter(|it| it.remedy != pitstop_domain::Remedy::DisableEviction)
    {
        return Ok([Some(resolution.budget.namespace.clone())].into());
    }
    if cluster.last_pod_count().is_some_and(|count| count <= MAX_WATCHED_PODS) {
        return Ok([None].into());
    }
    let mut namespaces: BTreeSet<Option<Text>> = shared.with_impact(|impact| {
        impact.outages.iter().map(|outage| Some(outage.app.namespace.clone())).collect()
    });
    for node in &shared.plan.nodes {
        let pods = cluster.list_pods_on_node(node).await?;
        namespaces
            .extend(pods.into_iter().filter(|pod| pod.needs_eviction()).map(|pod| Some(pod.key.namespace)));
    }
    Ok(namespaces)
}

async fn follow(shared: Arc<RunContext>, tracker: Arc<Mutex<ImpactTracker>>, listed: CancellationToken) {
    let _release_step = listed.clone().drop_guard();
    let Ok(mut unlisted) = scopes(&shared).await else {
        return shared.with_impact(|impact| impact.has_gap = true);
    };
    let mut events = futures::stream::SelectAll::new();
    for scope in unlisted.clone() {
        events.push(
            shared.backends.cluster.observe_pods(scope.as_deref()).map(move |event| (scope.clone(), event)),
        );
    }
    while let Some((scope, event)) = events.next().await {
        if matches!(event, Ok(Delta::Reset(_)) | Err(_)) {
            unlisted.remove(&scope);
        }
        shared.with_impact(|impact| match event {
            Ok(delta) => tracker.lock().observe(scope.as_ref(), delta, now(), impact),
            Err(_) => impact.has_gap = true,
        });
        if unlisted.is_empty() {
            listed.cancel();
        }
    }
}
