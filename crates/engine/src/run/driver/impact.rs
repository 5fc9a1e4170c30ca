//! Watches the cluster while a run disrupts it, for the run's record of impact.

use super::harm_notices::HarmNotices;
use super::impact_feeds::{Feed, Feeds, Observed, choose_source};
use super::impact_probe::record_silences;
use super::quorum::record_losses;
use crate::check::agents::Agents;
use crate::context::RunContext;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{AppOutage, Impact, Prospect, RunImpactTracker, RunScope, Unobserved};
use pitstop_domain::{RunView, Stamp, StepKind};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long a step waits for the first list of pods.
const START_TIMEOUT: Duration = Duration::from_secs(2);

const TICK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct ImpactWatch {
    tracker: Arc<Mutex<RunImpactTracker>>,
    task: Option<AbortOnDropHandle<()>>,
    journaled: Impact,
    /// For a resumed run, when its journal ends.
    pub(super) interrupted_at: Option<Stamp>,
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
            let listed = self.start(shared, has_begun == Some(true));
            if has_begun == Some(true) {
                shared.with_impact(|impact| impact.has_gap = true);
            } else {
                *shared.first_observation.lock() = Some(listed);
            }
        }
        // A drain waits for it beside its own first reads.
        if steps[index].kind != StepKind::Drain {
            shared.wait_until_observed().await;
        }

        if matches!(steps[index].kind, StepKind::Reboot | StepKind::Command) {
            self.tracker.lock().begin_service(now());
        }
        // On a retry, the pods may have restarted already.
        let is_first_wait = shared
            .events
            .with_view(|view| view.steps[index].attempts == 0 && view.has_completed(StepKind::Down));
        if steps[index].kind == StepKind::Back && is_first_wait == Some(true) {
            shared.with_impact(|impact| self.tracker.lock().node_went_down(now(), impact));
        }
    }

    /// Starts watching for a whole roll.
    pub(super) fn before_node_runs(&mut self, shared: &Arc<RunContext>) {
        if self.task.is_none() {
            let has_begun = shared.events.with_view(|view| {
                view.steps.iter().any(|it| it.step.kind == StepKind::NodeRun && it.attempts > 0)
            });
            shared.with_impact(|impact| impact.has_gap |= has_begun == Some(true));
            self.start(shared, has_begun == Some(true));
        }
    }

    /// Returns a token that is cancelled once the pods are listed, or cannot be.
    fn start(&mut self, shared: &Arc<RunContext>, has_begun: bool) -> CancellationToken {
        if has_begun && let Some(from) = self.interrupted_at {
            shared.with_impact(|impact| impact.add_interruption(from, now()));
        }

        let scope = scope_of(shared);
        restart_tracker(shared, &scope, &self.tracker);

        let listed = CancellationToken::new();
        let task = tokio::spawn(follow(shared.clone(), scope, self.tracker.clone(), listed.clone()));
        self.task = Some(AbortOnDropHandle::new(task));
        listed
    }

    /// Adds the outages of a node run that has ended to those of its roll.
    pub(crate) fn add_node_run(&self, shared: &RunContext, run: &RunView) {
        let Some(outages) = &run.outages else { return };
        // A run that was resumed reports again what still lasts, but not a shortfall that has ended since.
        let is_outdated = |outage: &AppOutage| {
            !outage.is_over && outage.node.as_ref() == run.single_node() && outage.from >= run.started
        };
        shared.with_impact(|impact| {
            impact.of_node_runs.retain(|outage| !is_outdated(outage));
            self.tracker.lock().add_node_run(outages, impact);
        });
    }

    /// Stops watching, so that no checkpoint follows the end of the run, and journals the result.
    pub(super) async fn finish(&mut self, shared: &RunContext) {
        if let Some(task) = self.task.take() {
            task.abort();
            drop(task.await);
            shared.with_impact(|impact| {
                impact.apps.extend(now());
                self.tracker.lock().record_others(now(), impact);
            });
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

impl RunContext {
    /// Waits briefly for the first list of pods, so that the record of impact begins before the run affects any.
    pub(crate) async fn wait_until_observed(&self) {
        let Some(listed) = self.first_observation.lock().take() else { return };
        if tokio::time::timeout(START_TIMEOUT, listed.cancelled()).await.is_err() {
            self.with_impact(|impact| impact.has_gap = true);
        }
    }
}

fn scope_of(shared: &RunContext) -> RunScope {
    let plan = &shared.plan;
    let is_roll = plan.steps.iter().any(|step| step.kind == StepKind::NodeRun);
    RunScope {
        nodes: if is_roll { Vec::new() } else { plan.nodes.clone() },
        is_remedy: plan.resolve.is_some(),
        source: choose_source(shared),
        has_bystanders: plan.parent.is_none(),
    }
}

fn restart_tracker(shared: &RunContext, scope: &RunScope, tracker: &Mutex<RunImpactTracker>) {
    let restarted = shared.with_impact(|impact| RunImpactTracker::new(scope.clone(), impact));
    *tracker.lock() = restarted;
}

async fn follow(
    shared: Arc<RunContext>,
    mut scope: RunScope,
    tracker: Arc<Mutex<RunImpactTracker>>,
    listed: CancellationToken,
) {
    let _release_step = listed.clone().drop_guard();
    let cluster = &shared.backends.cluster;

    // A process that resumes a roll has not counted the pods yet. The next node's checks will, and a second
    // list would be costly on a large cluster.
    if scope.nodes.is_empty() && cluster.last_pod_count().is_none() {
        wait_for_pod_count(&shared).await;
        scope = scope_of(&shared);
        restart_tracker(&shared, &scope, &tracker);
    }

    let mut exposed = BTreeSet::new();
    if !scope.nodes.is_empty() && shared.plan.steps.iter().any(|step| step.kind == StepKind::Down) {
        let agents = Agents::read(cluster, &scope.nodes).boxed().await;
        shared.with_impact(|impact| impact.has_gap |= agents.is_err());
        let agents = agents.unwrap_or_default();
        exposed = agents.exposed_namespaces();
        tracker.lock().follow_agents(agents.services);
    }

    let mut feeds = Feeds::open(&shared, &scope, exposed).await;
    let mut readings = futures::stream::FuturesUnordered::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut probe = record_silences(&shared).boxed();
    let mut quorum = record_losses(&shared).boxed();
    let mut has_pods = false;
    let mut journaled = Vec::new();
    let mut notices = HarmNotices::default();
    loop {
        tokio::select! {
            biased;
            Some(reading) = readings.next() => tracker.lock().apply_reading(&reading),
            // A roll probes for its node runs.
            never = &mut probe, if scope.has_bystanders => match never {},
            never = &mut quorum, if scope.has_bystanders => match never {},
            _ = tick.tick() => {
                let queries = tracker.lock().take_queries(now());
                readings.extend(queries.into_iter().map(|query| cluster.read_app(query).boxed()));
                shared.with_impact(|impact| tracker.lock().record_others(now(), impact));
                save_if_notable(&shared, &mut journaled);
            }
            event = feeds.next() => match event {
                Ok(observed) => {
                    has_pods |= matches!(observed, Observed::Pods(..));
                    apply(&shared, &tracker, observed);
                }
                Err(Feed::Pods(_)) => shared.with_impact(|impact| impact.has_gap = true),
                Err(Feed::Nodes | Feed::Statuses(_)) => {}
            }
        }

        if let Some(gap) = feeds.current_gap() {
            shared.with_impact(|impact| impact.add_unobserved(gap));
        }
        if feeds.are_pods_listed() {
            // A failed list does not show that an application has no pods.
            if has_pods {
                shared.with_impact(|impact| tracker.lock().evaluate(now(), impact));
            }
            listed.cancel();
            notices.update(&shared).await;
        }
    }
}

async fn wait_for_pod_count(shared: &RunContext) {
    let from = now();
    while shared.backends.cluster.last_pod_count().is_none() {
        tokio::time::sleep(TICK).await;
        shared.with_impact(|impact| {
            impact.has_gap = true;
            impact.add_unobserved(Unobserved::new(from, now()));
        });
    }
}

fn apply(shared: &RunContext, tracker: &Mutex<RunImpactTracker>, observed: Observed) {
    match observed {
        Observed::Pods(namespace, delta) => {
            shared.with_impact(|impact| tracker.lock().apply(namespace.as_ref(), delta, impact));
        }
        Observed::Nodes(delta) => {
            let serviced = shared.events.with_view(RunView::nodes_being_serviced).unwrap_or_default();
            shared.with_impact(|impact| tracker.lock().apply_nodes(delta, &serviced, now(), impact));
        }
        Observed::Statuses(kind, delta) => tracker.lock().apply_statuses(kind, delta, now()),
    }
}

/// Journals the start and the end of an outage at once, so that the report of a run in progress is current.
fn save_if_notable(shared: &RunContext, journaled: &mut Vec<(Stamp, Prospect)>) {
    let current: Vec<_> = shared.with_impact(|impact| {
        let own = impact.apps.current().into_iter().chain(impact.apps.current_unrelated());
        let is_news = |outage: &&AppOutage| !outage.is_over && outage.is_notable() && !outage.is_earlier;
        let apps = own.chain(&impact.bystanders).filter(is_news).map(|outage| (outage.from, outage.prospect));
        let nodes = impact.node_outages.iter().filter(|outage| !outage.is_over);
        apps.chain(nodes.map(|outage| (outage.from, Prospect::Failing))).collect()
    });
    if current != *journaled && shared.save(|_| {}).is_ok() {
        *journaled = current;
    }
}
