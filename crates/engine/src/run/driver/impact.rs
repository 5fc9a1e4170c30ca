//! Watches the pods of a run's nodes and their applications, for the run's record of impact.

use crate::context::RunContext;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{AppOutage, Impact, Prospect, RunImpactTracker};
use pitstop_domain::{Delta, Stamp, StepKind, Text};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Above this many pods in the cluster, only the namespaces of the nodes' pods are watched.
const MAX_WATCHED_PODS: usize = 5_000;
/// How long a step waits for the first list of pods.
const START_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const TICK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct ImpactWatch {
    tracker: Arc<Mutex<RunImpactTracker>>,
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
            let is_remedy = shared.plan.resolve.is_some();
            let tracker = shared
                .with_impact(|impact| RunImpactTracker::new(shared.plan.nodes.clone(), is_remedy, impact));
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

        if matches!(steps[index].kind, StepKind::Reboot | StepKind::Command) {
            self.tracker.lock().begin_service(now());
        }
        // On a retry, the pods may have restarted already.
        let is_first_wait = shared
            .events
            .with_view(|view| view.steps[index].attempts == 0 && view.has_completed(StepKind::Down));
        if steps[index].kind == StepKind::Back && is_first_wait == Some(true) {
            self.tracker.lock().node_went_down(now());
        }
    }

    /// Starts watching for a whole roll, unless the cluster has too many pods.
    pub(super) fn before_node_runs(&mut self, shared: &Arc<RunContext>) {
        if self.task.is_none() && can_watch_all(shared) {
            self.task =
                Some(AbortOnDropHandle::new(tokio::spawn(super::roll_impact::follow(shared.clone()))));
        }
    }

    /// Stops watching, so that no checkpoint follows the end of the run, and journals the result.
    pub(super) async fn finish(&mut self, shared: &RunContext) {
        if let Some(task) = self.task.take() {
            task.abort();
            drop(task.await);
            shared.with_impact(|impact| impact.apps.extend(now()));
        }
        self.save(shared);
    }

    /// Journals what has been observed, if that has changed.
    pub(super) fn save(&mut self, shared: &RunContext) {
        let current = shared.with_impact(|impact| impact.clone());
        if current != self.journaled && shared.save(|_| {}).is_ok() {
            self.journaled = current;
        }
    }
}

fn can_watch_all(shared: &RunContext) -> bool {
    shared.backends.cluster.last_pod_count().is_some_and(|count| count <= MAX_WATCHED_PODS)
}

/// Returns the namespaces to watch, where `None` stands for all.
async fn scopes(shared: &RunContext) -> Result<BTreeSet<Option<Text>>, pitstop_backend::Error> {
    let cluster = &shared.backends.cluster;
    if let Some(resolution) =
        shared.plan.resolve.as_ref().filter(|it| it.remedy != pitstop_domain::Remedy::DisableEviction)
    {
        return Ok([Some(resolution.budget.namespace.clone())].into());
    }
    if can_watch_all(shared) {
        return Ok([None].into());
    }

    let mut namespaces: BTreeSet<Option<Text>> = shared.with_impact(|impact| {
        impact
            .apps
            .caused()
            .chain(&impact.apps.unrelated)
            .map(|outage| Some(outage.app.namespace.clone()))
            .collect()
    });

    for node in &shared.plan.nodes {
        let pods = cluster.list_pods_on_node(node).await?;
        namespaces
            .extend(pods.into_iter().filter(|pod| pod.needs_eviction()).map(|pod| Some(pod.key.namespace)));
    }
    Ok(namespaces)
}

async fn follow(shared: Arc<RunContext>, tracker: Arc<Mutex<RunImpactTracker>>, listed: CancellationToken) {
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

    let mut readings = futures::stream::FuturesUnordered::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut journaled = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(reading) = readings.next() => tracker.lock().apply_reading(&reading),
            _ = tick.tick() => {
                let queries = tracker.lock().take_queries(now());
                readings.extend(queries.into_iter().map(|query| shared.backends.cluster.read_app(query).boxed()));
                save_if_notable(&shared, &mut journaled);
            }
            event = events.next() => {
                let Some((scope, event)) = event else { return };
                if matches!(event, Ok(Delta::Reset(_)) | Err(_)) {
                    unlisted.remove(&scope);
                }
                shared.with_impact(|impact| match event {
                    Ok(delta) => tracker.lock().apply(scope.as_ref(), delta, impact),
                    Err(_) => impact.has_gap = true,
                });
            }
        }

        if unlisted.is_empty() {
            shared.with_impact(|impact| tracker.lock().evaluate(now(), impact));
            listed.cancel();
        }
    }
}

/// Journals the start and the end of an outage at once, so that the report of a run in progress is current.
pub(super) fn save_if_notable(shared: &RunContext, journaled: &mut Vec<(Stamp, Prospect)>) {
    let current: Vec<_> = shared.with_impact(|impact| {
        let periods = impact.apps.current().into_iter().chain(impact.apps.current_unrelated());
        let is_news = |outage: &&AppOutage| outage.is_notable() && !outage.is_earlier;
        periods.filter(is_news).map(|outage| (outage.from, outage.prospect)).collect()
    });
    if current != *journaled && shared.save(|_| {}).is_ok() {
        *journaled = current;
    }
}
