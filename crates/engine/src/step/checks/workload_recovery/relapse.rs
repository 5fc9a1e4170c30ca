//! Reads whether the applications that a run has touched fail because of it, and waits while they do.
//! Before an update, it also waits for those that have yet to become Ready on an updated node.

use super::proof::Displaced;
use crate::check::gate::DetailCache;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::workload::apps::{
    AppBefore, AppPods, Application, group_by_app, recovery_timeout,
};
use pitstop_domain::health::relapse::{Relapse, RunNodes, Suspect};
use pitstop_domain::{
    Failure, FailureKind, Gate, GateId, Kind, Offender, Outcome, PodRow, Progress, RunView, StepKind, Text,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// For this long, the pods of a node's forecast also serve its check before the cordon.
const MAX_FORECAST_AGE: Duration = Duration::from_secs(5);
/// A reading can list all pods, so it is made only once in this many poll intervals.
const POLL_FACTOR: u32 = 3;
/// Most pods start within this time, so it is polled more often.
const USUAL_START: Duration = Duration::from_secs(30);
/// How long a pod may start if nothing shows how long it usually does. A recovery's time would be too short, because
/// that follows a reboot, during which the pod starts too.
const UNMEASURED_START: Duration = Duration::from_mins(4);
/// How long a controller may take to create the replacement of a pod that has left.
const CREATION_TIME: Duration = Duration::from_secs(5);

/// Which failures count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    AllNodes,
    UpdatedNodes,
    /// Those on updated nodes, and moved pods that have yet to become Ready there.
    Proof,
}

impl Reach {
    /// With `--keep-going`, only a failure that the next update could spread holds a node.
    pub(crate) fn before_node(ctx: &StepContext) -> Self {
        let keeps_going = ctx.shared.plan.roll.as_ref().is_some_and(|roll| roll.options.keep_going);
        if keeps_going { Self::UpdatedNodes } else { Self::AllNodes }
    }
}

/// What a run knows beside the baseline of its applications.
pub(super) struct Judge {
    pub nodes: RunNodes,
    /// The applications whose failure a user has accepted.
    pub accepted: BTreeSet<Application>,
}

/// An application that fails because of the run.
pub(super) struct Found {
    pub offender: Offender,
    pub suspect: Option<Suspect>,
}

impl Judge {
    pub fn new(ctx: &StepContext) -> Self {
        let shared = &ctx.shared;
        let (mut updated, accepted) = match &shared.roll {
            Some(roll) => (roll.serviced_nodes(), roll.accepted_apps()),
            None => {
                let serviced = shared.events.with_view(RunView::serviced_nodes).unwrap_or_default();
                (serviced, ctx.checkpoint().recovery.accepted_apps)
            }
        };

        let only_drains = shared.plan.kind == Kind::Drain || shared.leaves_nodes_cordoned();
        if only_drains {
            updated.clear();
        } else if shared.plan.kind == Kind::Reboot && ctx.step.kind == StepKind::WorkloadRecovery {
            updated.extend(ctx.step.node.clone());
        }
        let unavailable = &shared.siblings() - &updated;
        Self { nodes: RunNodes { updated, unavailable }, accepted }
    }

    /// Judges one application.
    pub async fn find(&mut self, ctx: &StepContext, before: &AppBefore, pods: &AppPods<'_>) -> Option<Found> {
        if pods.unready.is_empty() || self.accepted.contains(&before.app) {
            return None;
        }

        let now = ctx.server_now().await;
        let mut before = before.clone();
        if before.may_fail_after_own_restart(pods, now) {
            // Without this evidence, the changed template is a release.
            before.equate_revisions(ctx.cluster().fetch_own_restart(&before.app).await.unwrap_or_default());
        }

        self.on_ready_node(ctx, &before, pods, |nodes| before.find_relapse(pods, nodes, now)).await
    }

    /// Returns a moved pod that is still starting, while its application has proved nothing.
    async fn find_unproved(
        &mut self,
        ctx: &StepContext,
        before: &AppBefore,
        pods: &AppPods<'_>,
    ) -> Option<Found> {
        if self.accepted.contains(&before.app) {
            return None;
        }
        let now = ctx.server_now().await;
        self.on_ready_node(ctx, before, pods, |nodes| before.find_unproved(pods, nodes, now)).await
    }

    async fn on_ready_node<'p>(
        &mut self,
        ctx: &StepContext,
        before: &AppBefore,
        pods: &AppPods<'p>,
        find: impl Fn(&RunNodes) -> Option<Relapse<'p>>,
    ) -> Option<Found> {
        loop {
            let relapse = find(&self.nodes)?;
            // A node that is down has a check of its own, which names the real cause.
            if let Some(node) = &relapse.pod.node
                && ctx.cluster().fetch_node_object(node).await.is_ok_and(|row| !row.is_ready())
            {
                self.nodes.unavailable.insert(node.clone());
                continue;
            }
            let offender = relapse.to_offender(before, pods);
            return Some(Found { offender, suspect: relapse.suspect(&before.app) });
        }
    }
}

/// One reading of all applications that a roll has touched.
#[derive(Default)]
pub(crate) struct Relapses {
    offenders: Vec<Offender>,
    suspects: Vec<Suspect>,
    /// The longest time that one of them may take.
    patience: Duration,
    /// Whether one of them has failed, and is not merely starting.
    has_failure: bool,
    /// Whether an application that has proved nothing has yet to get the replacement of a pod.
    lacks_replacement: bool,
    /// Says which applications are judged only after the update, and why.
    deferral: Option<String>,
}

impl Relapses {
    pub(crate) async fn read(ctx: &StepContext, reach: Reach) -> Result<Self, Failure> {
        let apps = touched_apps(ctx);
        if apps.is_empty() {
            return Ok(Self::default());
        }

        let namespaces = apps.iter().map(|before| before.app.namespace.to_string()).collect();
        let pods = ctx.retry("listing pods", || ctx.cluster().list_pods_in_any_of(&namespaces)).await?;
        Ok(Self::among(ctx, &apps, pods.all().collect(), reach).await)
    }

    async fn among(ctx: &StepContext, apps: &[AppBefore], mut pods: Vec<&PodRow>, reach: Reach) -> Self {
        let displaced = (reach == Reach::Proof).then(|| Displaced::new(ctx));

        // Grouping all pods of a large cluster would take long, and most namespaces have nothing to find.
        let unhealthy =
            pods.iter().filter(|pod| pod.is_active() && (!pod.has_ready_condition || pod.crash.is_some()));
        let mut namespaces: BTreeSet<Text> = unhealthy.map(|pod| pod.key.namespace.clone()).collect();
        namespaces.extend(displaced.iter().flat_map(Displaced::namespaces).cloned());
        pods.retain(|pod| namespaces.contains(&pod.key.namespace));
        let mut pods_by_app = group_by_app(pods, ctx.server_now().await);

        let mut judge = Judge::new(ctx);
        let stranded = displaced.as_ref().and_then(|it| it.find_stranded(apps, &pods_by_app, &judge));
        let wants_proof = needs_proof(ctx);
        let mut relapses = Self::default();
        let mut deferred = Vec::new();
        for before in apps {
            let app = &before.app;
            let pods = pods_by_app.remove(app).unwrap_or_default();
            let mut found = Box::pin(judge.find(ctx, before, &pods)).await;
            found.take_if(|found| reach != Reach::AllNodes && found.suspect.is_none());
            let has_failed = found.is_some();

            // A drain that was aborted is no longer in progress, but may have left an application short.
            let is_moving = displaced.as_ref().is_some_and(|it| it.contains(app));
            let is_on_trial = wants_proof && reach == Reach::Proof && (is_moving || before.is_short(&pods));
            if !has_failed && is_on_trial {
                found = Box::pin(judge.find_unproved(ctx, before, &pods)).await;
                let lacks_pod = pods.all().count() < before.ready && !pods.all().any(PodRow::is_daemon);
                relapses.lacks_replacement |=
                    is_moving && lacks_pod && stranded.is_none() && !judge.nodes.has_proof(&pods);
            }

            let Some(found) = found else { continue };
            if stranded.is_some() && displaced.as_ref().is_some_and(|it| it.may_need_stranded(app, &pods)) {
                deferred.extend(found.suspect.map(|_| app.path()));
            } else {
                relapses.add(before, found, has_failed);
            }
        }

        if let Some(stranded) = stranded
            && !deferred.is_empty()
        {
            relapses.deferral = Some(format!(
                "not Ready on an updated node, and judged after this one: {}; they may need {}, which is down \
                 until its node is back",
                join(deferred, ", "),
                stranded.path()
            ));
        }
        relapses
    }

    fn add(&mut self, before: &AppBefore, found: Found, has_failed: bool) {
        self.suspects.extend(found.suspect);
        self.offenders.push(found.offender);
        self.has_failure |= has_failed;
        self.patience = self.patience.max(recovery_timeout(before.starts_in));
        if !has_failed && before.usual_startup().is_none() {
            self.patience = self.patience.max(UNMEASURED_START);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offenders.is_empty()
    }

    /// Returns how long to wait for them. One for which a node of the roll has waited in vain gets no more time.
    pub(crate) fn timeout(&self, ctx: &StepContext) -> Duration {
        let reported = ctx.shared.events.with_view(RunView::unrecovered_apps).unwrap_or_default();
        let are_all_reported =
            self.offenders.iter().all(|it| reported.contains(&Application::of_offender(it)));
        if are_all_reported || is_accepted(ctx) { Duration::ZERO } else { self.patience }
    }

    /// Returns the finding after the run has `waited` for them.
    pub(crate) async fn into_finding(
        mut self,
        ctx: &StepContext,
        waited: Duration,
        details: &mut DetailCache,
    ) -> Gate {
        if waited >= self.timeout(ctx) {
            for suspect in &self.suspects {
                suspect.add_to(&mut self.offenders);
            }
        }
        super::finding(ctx, self.offenders, details).await
    }
}

/// Returns the baseline of a roll, once it has serviced a node.
fn touched_apps(ctx: &StepContext) -> Vec<AppBefore> {
    match &ctx.shared.roll {
        Some(roll) if roll.serviced_nodes().is_empty() => Vec::new(),
        Some(roll) => roll.expected_apps(),
        None if ctx.shared.plan.kind == Kind::Roll => ctx.checkpoint().recovery.apps,
        None => Vec::new(),
    }
}

/// Returns whether the user has accepted the failure of any application. At a roll's prompt, an acceptance covers
/// only those that it showed.
pub(crate) fn is_accepted(ctx: &StepContext) -> bool {
    let name = GateId::Applications.as_str();
    if ctx.shared.plan.kind == Kind::Roll {
        ctx.shared.plan.accept.contains_key(name) || ctx.checkpoint().accepted_on_resume.contains_key(name)
    } else {
        ctx.shared.accepted.contains(&GateId::Applications, ctx.step.kind)
    }
}

/// Returns whether the applications that the step's drain moves must prove themselves.
pub(crate) fn needs_proof(ctx: &StepContext) -> bool {
    ctx.shared.roll.is_some() && !is_accepted(ctx) && !Judge::new(ctx).nodes.updated.is_empty()
}

/// Spares the check before the cordon a list of its own, if `pods` show no relapse.
pub(super) async fn check_in_advance(ctx: &StepContext, pods: Vec<&PodRow>) {
    let apps = touched_apps(ctx);
    let is_clear =
        !apps.is_empty() && Relapses::among(ctx, &apps, pods, Reach::before_node(ctx)).await.is_empty();
    *ctx.shared.apps_checked.lock() = is_clear.then(Instant::now);
}

/// Fails if a node of a roll must not be cordoned, because an application has failed since an earlier node.
pub(crate) async fn before_cordon(ctx: &StepContext) -> Result<(), Failure> {
    let checked = ctx.shared.apps_checked.lock().take();
    if checked.is_some_and(|at| at.elapsed() <= MAX_FORECAST_AGE) {
        return Ok(());
    }
    ensure_none(ctx, Reach::before_node(ctx), Caller::Step).await
}

/// Fails if a node of a roll must not be updated, because pods do not work on one that is. They may be able to run
/// only here.
pub(crate) async fn before_update(ctx: &StepContext) -> Result<(), Failure> {
    ensure_none(ctx, Reach::Proof, Caller::Step).await
}

/// Like [`before_update`], for a drain that is about to evict the pods that cannot move.
pub(crate) async fn before_pinned_pods(ctx: &StepContext) -> Result<(), Failure> {
    ensure_none(ctx, Reach::Proof, Caller::RunningDrain).await
}

/// Like [`before_update`], so that the wait precedes the user's confirmation of the update.
pub(crate) async fn after_drain(ctx: &StepContext) -> Result<(), Failure> {
    if needs_proof(ctx) { ensure_none(ctx, Reach::Proof, Caller::EndedDrain).await } else { Ok(()) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Caller {
    Step,
    /// It shows its own progress.
    RunningDrain,
    EndedDrain,
}

async fn ensure_none(ctx: &StepContext, reach: Reach, caller: Caller) -> Result<(), Failure> {
    let Some(gate) = Box::pin(wait(ctx, reach, caller)).await? else { return Ok(()) };
    if super::submit(ctx, gate.clone()).await {
        return Ok(());
    }

    let hint = gate.offenders.iter().find_map(|offender| offender.hint.clone());
    Err(Failure { hint, ..Failure::new(FailureKind::Denied, gate.evidence) })
}

/// Adds the applications that have failed to `outcome`, that of a roll's final check.
pub(crate) async fn at_end(ctx: &StepContext, outcome: Outcome) -> StepResult {
    if ctx.shared.plan.kind != Kind::Roll {
        return Ok(outcome);
    }
    let Some(gate) = Box::pin(wait(ctx, Reach::AllNodes, Caller::Step)).await? else { return Ok(outcome) };

    let lines = super::describe_offenders(&gate);
    if is_accepted(ctx) {
        ctx.submit_gate(gate).await;
        return Ok(outcome);
    }
    ctx.emit_gate(gate).await;
    Ok(match outcome {
        Outcome::Warned(other) => Outcome::Warned(format!("{lines}; {other}")),
        _ => Outcome::Warned(lines),
    })
}

/// Waits as for any recovery. Returns the finding if that times out.
async fn wait(ctx: &StepContext, reach: Reach, caller: Caller) -> Result<Option<Gate>, Failure> {
    let mut wait = ctx.wait(Limit::Extra(CREATION_TIME));
    let mut details = DetailCache::default();
    loop {
        let relapses = Relapses::read(ctx, reach).await?;
        let waited = wait.elapsed();
        let has_failure = relapses.has_failure;
        let is_brief = !has_failure && waited < USUAL_START;
        wait.set_interval(ctx.settings().timing.poll * if is_brief { 1 } else { POLL_FACTOR });

        if relapses.is_empty() {
            wait.set_limit(Limit::Extra(CREATION_TIME));
            if caller != Caller::Step && relapses.lacks_replacement && !wait.is_over() {
                wait.pause_silently().await?;
                continue;
            }
            if let (Some(deferral), Caller::EndedDrain) = (relapses.deferral, caller) {
                ctx.warn(deferral).await;
            }
            return Ok(None);
        }

        wait.set_limit(Limit::Extra(relapses.timeout(ctx)));
        let is_over = wait.is_over();
        let gate = relapses.into_finding(ctx, waited, &mut details).await;
        if is_over {
            return Ok(Some(gate));
        }
        if has_failure {
            ctx.report_hold(&Failure::new(FailureKind::Denied, &gate.evidence)).await;
        } else {
            ctx.mark_held(&gate.evidence);
        }
        if caller == Caller::RunningDrain {
            wait.pause_silently().await?;
        } else {
            wait.pause(describe_wait(&gate, has_failure)).await?;
        }
    }
}

fn describe_wait(gate: &Gate, has_failure: bool) -> Progress {
    let goal = if has_failure { "recover" } else { "become Ready on an updated node" };
    Progress {
        text: format!("waiting for {} to {goal}", join(gate.offenders.iter().map(Offender::title), ", ")),
        items: gate.offenders.iter().map(|offender| offender.line(now())).collect(),
        ..Progress::default()
    }
}
