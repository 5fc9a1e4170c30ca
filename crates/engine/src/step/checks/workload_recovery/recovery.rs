//! Reads the applications that a run has touched, and compares them with its baseline.

use super::endpoints::MAX_CONCURRENT_REQUESTS;
use super::endpoints::{Compared, Recovered};
use super::node_waits::NodeWaits;
use super::relapse::Judge;
use crate::context::StepContext;
use crate::store::checkpoint::{BootState, RecoveryState};
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use pitstop_domain::base::text::{abbreviate, pluralize, prefixed};
use pitstop_domain::cluster::autoscaler::NodeWaitState;
use pitstop_domain::cluster::workload::apps::{
    AppBefore, AppPods, AppSize, Application, group_by_app, under_replicated,
};
use pitstop_domain::health::endpoints::Reduction;
use pitstop_domain::health::record::{Health, Trend, WorkloadHealth};
use pitstop_domain::health::relapse::Suspect;
use pitstop_domain::{
    Failure, Kind, Offender, Outcome, PodRow, SkipReason, StepKind, StepState, StepView, Text, cmd,
};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED: usize = 3;

/// Returns how many of an application's `unplaced` pods, which no node can take, the run may leave behind.
fn tolerated_displacement(ctx: &StepContext, unplaced: usize) -> usize {
    if let Some(remedy) = &ctx.shared.plan.resolve {
        // The user has confirmed a remedy for a PDB, and with it this many missing pods.
        unplaced.min(remedy.announced_shortfall())
    } else if is_last_node(ctx) && stays_cordoned(ctx) {
        // They may need this node, and no later step can make things worse for them.
        unplaced
    } else {
        0
    }
}

fn is_last_node(ctx: &StepContext) -> bool {
    let plan = &ctx.shared.plan;
    let is_part_of_roll = plan.parent.is_some();
    let has_later_drain = plan.steps.iter().skip(ctx.index).any(|step| step.kind == StepKind::Drain);
    !is_part_of_roll && !has_later_drain
}

fn stays_cordoned(ctx: &StepContext) -> bool {
    let kind = ctx.shared.plan.kind;
    if kind.rules().leaves_cordoned {
        return true;
    }

    // A reboot keeps a cordon that it has found, in which case it has skipped its own.
    let was_not_needed = |step: &StepView| {
        matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::NotNeeded(_)), _))
    };
    kind == Kind::Reboot && ctx.shared.events.any_step(StepKind::Cordon, was_not_needed)
}

/// How far the applications have recovered.
#[derive(Default)]
pub(super) struct Recovery {
    /// What the run has to wait for.
    pub offenders: Vec<Offender>,
    suspects: Vec<Suspect>,
    /// Whether one of them waits for a new node.
    pub awaits_node: bool,
    /// Describes the applications that only lack pods that need a drained node.
    unschedulable: Vec<String>,
    scaled_down: Vec<Application>,
    /// Describes the applications whose pods are Ready, but have restarted repeatedly.
    unstable: Vec<String>,
    /// The applications that lack pods, which a user has accepted at an earlier node.
    accepted: Vec<Application>,
    /// Why the endpoints were not checked.
    unchecked: Option<String>,
}

/// An application before the run and now.
struct AppState<'a> {
    app: &'a Application,
    earlier: WorkloadHealth,
    current: WorkloadHealth,
    pods: AppPods<'a>,
    /// Read only if the application has fewer Ready pods than before.
    size: Result<Option<AppSize>, pitstop_backend::Error>,
    /// Whether a node is coming for the pods that it lacks.
    node_wait: Option<NodeWaitState>,
}

impl<'a> AppState<'a> {
    async fn read(ctx: &StepContext, entry: &'a AppBefore, pods: AppPods<'a>, waits: &mut NodeWaits) -> Self {
        let app = &entry.app;
        let earlier = expected_health(ctx, entry);
        let mut size = Ok(None);
        let mut node_wait = None;
        if pods.ready.len() < earlier.ready {
            size = ctx.cluster().fetch_app_size(app, entry.api_version.as_deref()).await;
            node_wait = Box::pin(waits.judge(ctx, app, &pods.unready)).await;
        }

        let desired = if let Ok(Some(size)) = &size { Some(size.desired) } else { None };
        Self { app, earlier, current: WorkloadHealth::of(app, &pods, desired), pods, size, node_wait }
    }

    /// Returns how many pods must be Ready: as many as before, or fewer after a scale-down.
    fn required(&self) -> usize {
        self.current.required_ready(&self.earlier)
    }

    /// Counts the pods that no node can take, and for which no new one was expected.
    fn unplaced(&self) -> usize {
        if !matches!(self.node_wait, None | Some(NodeWaitState::Unaided(_))) {
            return 0;
        }
        self.pods.unready.iter().filter(|pod| pod.unschedulable_reason().is_some()).count()
    }

    fn to_offender(&self) -> Offender {
        let Self { app, pods, .. } = self;
        let estimated_size = self.required().max(pods.ready.len() + pods.unready.len());
        match &self.size {
            Ok(Some(size)) => under_replicated(app, pods, size.desired, size.failure.as_deref()),
            Ok(None) => under_replicated(app, pods, estimated_size, None),
            Err(error) => {
                let mut offender = under_replicated(app, pods, estimated_size, None);
                offender.what.push_str(&format!("; its desired size is unknown ({error})"));
                offender
            }
        }
    }
}

impl Recovery {
    pub async fn read(ctx: &StepContext, apps: &[AppBefore], waits: &mut NodeWaits) -> Result<Self, Failure> {
        let mut recovery = Self::default();
        let mut judge = Judge::new(ctx);
        let RecoveryState { services, mut dependents, .. } = ctx.checkpoint().recovery;
        // Their database may stay down with the cordon.
        dependents.retain(|before| !stays_cordoned(ctx) && !judge.accepted.contains(&before.app));
        let mut namespaces: BTreeSet<&Text> = apps.iter().map(|entry| &entry.app.namespace).collect();
        namespaces.extend(services.iter().map(|before| &before.service.namespace));

        let namespaces = Vec::from_iter(namespaces);
        for batch in namespaces.chunks(MAX_CONCURRENT_REQUESTS) {
            let lists: Vec<_> = batch.iter().map(|namespace| list_pods(ctx, namespace).boxed()).collect();
            let lists = try_join_all(lists).await?;
            let now = ctx.server_now().await;
            let groups: Vec<_> = lists.iter().map(|pods| group_by_app(pods, now)).collect();

            let mut comparisons = Vec::new();
            for (&namespace, pods_by_app) in batch.iter().zip(&groups) {
                let offender_count_before = recovery.offenders.len();
                let mut recovered = Recovered { namespace, apps: pods_by_app, reductions: BTreeMap::new() };
                for entry in apps.iter().filter(|entry| entry.app.namespace == *namespace) {
                    let pods = pods_by_app.get(&entry.app).cloned().unwrap_or_default();
                    let state = AppState::read(ctx, entry, pods, waits).await;
                    if let Some(relapse) = Box::pin(judge.find(ctx, entry, &state.pods)).await {
                        recovery.offenders.push(relapse.offender);
                        recovery.suspects.extend(relapse.suspect);
                    } else if let Some(reduction) = recovery.add_app(ctx, &state, &judge.accepted) {
                        recovered.reductions.insert(entry.app.clone(), reduction);
                    }
                }

                for before in dependents.iter().filter(|before| before.app.namespace == *namespace) {
                    let pods = pods_by_app.get(&before.app);
                    recovery
                        .offenders
                        .extend(pods.and_then(|pods| super::dependents::judge(ctx, before, pods)));
                }

                // Endpoints follow the pods, so they add nothing while an application here lacks some.
                if recovery.offenders.len() == offender_count_before {
                    comparisons.push(async move { recovered.compare_services(ctx).await }.boxed());
                }
            }

            for compared in join_all(comparisons).await {
                match compared {
                    Compared::Offenders(offenders) => recovery.offenders.extend(offenders),
                    Compared::NotChecked(cause) => recovery.unchecked = Some(cause),
                }
            }
        }
        Ok(recovery)
    }

    /// Names the updated nodes on which the offenders fail.
    pub fn name_suspects(&mut self) {
        for suspect in std::mem::take(&mut self.suspects) {
            suspect.add_to(&mut self.offenders);
        }
    }

    /// Judges an application. Returns how far it has shrunk, if it passes with fewer pods than before.
    fn add_app(
        &mut self,
        ctx: &StepContext,
        reading: &AppState<'_>,
        accepted: &BTreeSet<Application>,
    ) -> Option<Reduction> {
        let app = reading.app;
        let required = reading.required();
        let is_scaled_down = required < reading.earlier.ready;
        if is_scaled_down {
            self.scaled_down.push(app.clone());
        }

        let trend = reading.current.trend_since(&reading.earlier);
        if let Trend::Unstable(text) = &trend {
            self.unstable.push(format!("{app} {text}"));
        }
        if !trend.is_worse_or_unknown() {
            return is_scaled_down.then_some(Reduction::ScaledDown(required));
        }

        let ready = reading.pods.ready.len();
        if accepted.contains(app) {
            self.accepted.push(app.clone());
            return Some(Reduction::Displaced(ready));
        }

        let lacks_only_tolerated_pods = ready + tolerated_displacement(ctx, reading.unplaced()) >= required;
        if !lacks_only_tolerated_pods {
            let offender = reading.to_offender();
            self.offenders.push(match &reading.node_wait {
                Some(wait) => wait.explain(offender),
                None => offender,
            });
            self.awaits_node |= reading.node_wait.as_ref().is_some_and(NodeWaitState::is_open);
            return None;
        }
        let refusal = prefixed("; ", reading.node_wait.as_ref().and_then(|wait| wait.describe("it")));
        self.unschedulable.push(format!("{app} ({ready}/{required} pods Ready{refusal})"));
        Some(Reduction::Displaced(ready))
    }

    /// States the result for `count` applications, of which none is an offender.
    pub fn describe(&self, ctx: &StepContext, count: usize) -> String {
        let mut parts = Vec::new();
        let unchanged = count.saturating_sub(self.scaled_down.len() + self.accepted.len());
        if !self.unschedulable.is_empty() {
            let when = match ctx.node() {
                Ok(node) => format!("{node} is schedulable ({})", cmd!("pitstop uncordon {}", node)),
                Err(_) => "a drained node is schedulable".to_owned(),
            };
            parts.push(format!("under-replicated until {when}: {}", self.unschedulable.join(", ")));
        } else if unchanged > 0 {
            parts.push(format!("as many Ready pods as before in {}", pluralize(unchanged, "application")));
        }

        if !self.scaled_down.is_empty() {
            parts.push(format!("deleted or scaled down: {}", abbreviate(&self.scaled_down, MAX_LISTED)));
        }
        if !self.accepted.is_empty() {
            parts.push(format!(
                "still under-replicated, as accepted: {}",
                abbreviate(&self.accepted, MAX_LISTED)
            ));
        }
        if !self.unstable.is_empty() {
            parts.push(abbreviate(&self.unstable, MAX_LISTED));
        }
        if let Some(cause) = &self.unchecked {
            parts.push(format!("endpoints not checked: {cause}"));
        }
        parts.join("; ")
    }
}

/// Returns the baseline of an application, without the pods that the roll's other nodes have displaced.
fn expected_health(ctx: &StepContext, entry: &AppBefore) -> WorkloadHealth {
    let roll = ctx.shared.roll.as_ref();
    let displaced = roll.map_or(0, |roll| roll.displaced_pods(&ctx.shared.plan.nodes, &entry.app));
    WorkloadHealth {
        restarts: entry.restarts,
        ..WorkloadHealth::with_ready(entry.ready.saturating_sub(displaced))
    }
}

async fn list_pods(ctx: &StepContext, namespace: &Text) -> Result<Vec<PodRow>, Failure> {
    let mut pods = ctx.retry("listing pods", || ctx.cluster().list_pods_in_namespace(namespace)).await?;
    mark_stale_pods(ctx, &mut pods);
    Ok(pods)
}

/// A pod whose status dates from before the reboot does not count as Ready.
pub(crate) fn mark_stale_pods(ctx: &StepContext, pods: &mut [PodRow]) {
    // The containers count only if they were recorded in the boot that this run has ended.
    let BootState { containers_before, boot_before, .. } = ctx.checkpoint().boot;
    if let Some(containers) = containers_before
        && boot_before.as_ref() == Some(&containers.boot_id)
    {
        for pod in pods {
            if containers.is_unchanged(pod) {
                pod.has_ready_condition = false;
            }
        }
    }
}
