//! Watches the pods of a run's nodes and their applications, for the run's record of impact.

use super::impact_scope::ImpactScope;
use crate::context::RunContext;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{AppOutage, Impact, Prospect, RunImpactTracker};
use pitstop_domain::{Delta, Stamp, StepKind};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long a step waits for the first list of pods.
const START_TIMEOUT: Duration = Duration::from_secs(2);

const TICK: Duration = Duration::from_secs(1);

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
            let listed = self.start(shared, ImpactScope::OwnNodes);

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
        if self.task.is_none() {
            let has_begun = shared.events.with_view(|view| {
                view.steps.iter().any(|it| it.step.kind == StepKind::NodeRun && it.attempts > 0)
            });
            shared.with_impact(|impact| impact.has_gap |= has_begun == Some(true));
            self.start(shared, ImpactScope::for_roll(shared));
        }
    }

    /// Returns a token that is cancelled once the pods are listed, or cannot be.
    fn start(&mut self, shared: &Arc<RunContext>, mut scope: ImpactScope) -> CancellationToken {
        let is_remedy = shared.plan.resolve.is_some();
        let tracker = scope
            .record(shared, |impact| RunImpactTracker::new(shared.plan.nodes.clone(), is_remedy, impact));
        *self.tracker.lock() = tracker;

        let listed = CancellationToken::new();
        let task = tokio::spawn(follow(shared.clone(), scope, self.tracker.clone(), listed.clone()));
        self.task = Some(AbortOnDropHandle::new(task));
        listed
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

async fn follow(
    shared: Arc<RunContext>,
    mut scope: ImpactScope,
    tracker: Arc<Mutex<RunImpactTracker>>,
    listed: CancellationToken,
) {
    let _release_step = listed.clone().drop_guard();
    let Ok(mut unlisted) = scope.namespaces(&shared).await else {
        return shared.with_impact(|impact| impact.has_gap = true);
    };
    let cluster = &shared.backends.cluster;
    let mut events = futures::stream::SelectAll::new();
    for namespace in unlisted.clone() {
        events.push(cluster.observe_pods(namespace.as_deref()).map(move |event| (namespace.clone(), event)));
    }

    let mut readings = futures::stream::FuturesUnordered::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut has_pods = false;
    let mut journaled = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(reading) = readings.next() => tracker.lock().apply_reading(&reading),
            _ = tick.tick() => {
                let mut queries = tracker.lock().take_queries(now());
                queries.retain(|query| scope.needs(query));
                readings.extend(queries.into_iter().map(|query| cluster.read_app(query).boxed()));
                save_if_notable(&shared, &mut journaled);
            }
            event = events.next() => {
                let Some((namespace, event)) = event else { return };
                if matches!(event, Ok(Delta::Reset(_)) | Err(_)) {
                    unlisted.remove(&namespace);
                }
                has_pods |= event.is_ok();
                match event {
                    Ok(delta) => scope.record(&shared, |it| tracker.lock().apply(namespace.as_ref(), delta, it)),
                    Err(_) => shared.with_impact(|impact| impact.has_gap = true),
                }
            }
        }

        if unlisted.is_empty() {
            // A failed list does not show that an application has no pods.
            if has_pods {
                scope.record(&shared, |impact| tracker.lock().evaluate(now(), impact));
            }
            listed.cancel();
        }
    }
}

/// Journals the start and the end of an outage at once, so that the report of a run in progress is current.
fn save_if_notable(shared: &RunContext, journaled: &mut Vec<(Stamp, Prospect)>) {
    let current: Vec<_> = shared.with_impact(|impact| {
        let periods = impact.apps.current().into_iter().chain(impact.apps.current_unrelated());
        let is_news = |outage: &&AppOutage| outage.is_notable() && !outage.is_earlier;
        periods.filter(is_news).map(|outage| (outage.from, outage.prospect)).collect()
    });
    if current != *journaled && shared.save(|_| {}).is_ok() {
        *journaled = current;
    }
}
