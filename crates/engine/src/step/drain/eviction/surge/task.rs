//! The surge of one workload: raises its count, waits until a successor serves and the pods have left, and
//! restores the count.

use super::restore::restore;
use super::rollout::Restart;
use super::wait::{Patience, ensure_in_effect};
use crate::check::scaling;
use crate::context::StepContext;
use crate::step::edit::scale;
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::surge::{Decision, Need};
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::run::pod_holds::Replicas;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{BudgetKey, Failure, FailureKind, GateId, NodeName, PodRow, TemporaryChange, Text};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

pub(super) const TICK: Duration = Duration::from_secs(1);
/// How long a successor must have been in its Services, so that the nodes' proxies route to it.
const PROPAGATION: Duration = Duration::from_secs(2);
/// How long an exclusion is valid while the pod waits for its PDB.
const EXCLUSION_TTL: Duration = Duration::from_secs(5);
/// How often a pod that needs no surge is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a workload that looks like a rollout is read again, because its status may only lag.
const ROLLOUT_REREADS: u32 = 3;

/// What the drain sees of a workload. The default means that its pods have left.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Sighting {
    /// The pod to evict next, if the workload cannot spare it.
    pub need: Option<(PodRow, Need)>,
    /// Whether it can spare that pod, but not its last, because none is Ready elsewhere.
    pub has_need_ahead: bool,
    /// The names of the pods that have to leave and are not terminating yet.
    pub to_evict: BTreeSet<Text>,
    pub is_terminating: bool,
    /// The names of the Ready pods on other nodes, including those from before the surge.
    pub ready_elsewhere: BTreeSet<Text>,
    /// Whether one of those has not been Ready for `minReadySeconds` without a restart.
    pub is_maturing: bool,
    /// The number of its pods that are neither finished nor terminating.
    pub active: usize,
    pub replicas: Replicas,
}

/// How far a surge has come.
///
/// `Serving` and `Excluded` let the drain evict the pods. Otherwise a pod that cannot be spared stays, unless the
/// user has accepted a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing is decided.
    Idle,
    Excluded(String),
    /// The pods must stay, for this reason.
    Waiting(String),
    /// A successor serves, so the pods may leave.
    Serving,
    /// A rollout has replaced the pods.
    Restarted,
    /// The surge was undone for this reason.
    Failed(String),
}

/// Returns the key that keeps a roll's other drains from acting on `app` during its surge.
pub(super) fn reservation_key(app: &Application) -> BudgetKey {
    // A PDB's name cannot contain a slash.
    BudgetKey { namespace: app.namespace.clone(), name: format!("surge/{}/{}", app.kind, app.name).into() }
}

pub(super) struct Task<'a> {
    pub(super) ctx: &'a StepContext,
    pub(super) app: Application,
    /// The owner of the pods that have to leave.
    pub(super) owner: Owner,
    pub(super) seen: watch::Receiver<Sighting>,
    pub(super) stage: watch::Sender<Stage>,
    pub(super) min_ready: Arc<OnceLock<Duration>>,
    pub(super) changed: Arc<Notify>,
}

/// How one attempt to surge has ended, unless it has failed.
pub(super) enum Attempt {
    /// A successor has served while the pods left.
    Covered,
    /// A rollout has replaced the pods.
    Restarted,
    /// The workload cannot be surged, for this reason.
    Excluded(String),
    /// No pod needs a successor at the moment.
    NotNeeded,
}

/// What a task waits for.
struct Goal<'w> {
    workload: &'w Workload,
    change: Option<&'w TemporaryChange>,
    /// The Ready pods on other nodes before the surge. Any other one there is a successor.
    earlier: BTreeSet<Text>,
    /// How many successors it needs.
    extra: usize,
}

impl<'w> Goal<'w> {
    /// The workload is already starting a replica, so any Ready one elsewhere will do and no count is raised.
    fn any_ready_replica(workload: &'w Workload) -> Self {
        Self { workload, change: None, earlier: BTreeSet::new(), extra: 1 }
    }
}

/// What to do for a workload, and what that is based on.
struct Decided {
    decision: Decision,
    node: Option<NodeName>,
    workload: Option<Workload>,
    /// The Ready pods on other nodes at that time.
    ready_elsewhere: BTreeSet<Text>,
}

impl Task<'_> {
    /// Runs until the workload's pods have left, its surge has failed or the drain has ended.
    pub(super) async fn run(mut self) -> (Application, Stage) {
        if let Err(failure) = self.surge_when_needed().await {
            let why = describe(&failure);
            if !self.ctx.cancel.is_cancelled() {
                self.ctx.warn(format!("the surge of {} failed: {why}", self.app)).await;
                // If this is not saved, a retry only surges once more.
                let _ = self
                    .ctx
                    .save(|checkpoint| checkpoint.surge.failed_surges.push((self.app.clone(), why.clone())));
            }
            self.set(Stage::Failed(why));
        }
        let stage = self.stage.borrow().clone();
        (self.app, stage)
    }

    pub(super) fn set(&self, stage: Stage) {
        if self.stage.send_replace(stage.clone()) != stage {
            self.changed.notify_one();
        }
    }

    /// Returns the latest sighting, which is empty once the drain has ended.
    pub(super) fn sighting(&mut self) -> Sighting {
        if self.seen.has_changed().is_err() {
            Sighting::default()
        } else {
            self.seen.borrow_and_update().clone()
        }
    }

    async fn drain_ended(&mut self) {
        // This fails once the drain has dropped its sender.
        while self.seen.changed().await.is_ok() {}
    }

    /// Sleeps for `duration`, or until the drain ends.
    pub(super) async fn pause(&mut self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.drain_ended()).await;
    }

    async fn surge_when_needed(&mut self) -> Result<(), Failure> {
        let ctx = self.ctx;
        // The user has accepted an earlier failure. Reporting it again lets the drain evict without a new surge.
        if let Some((_, why)) =
            ctx.checkpoint().surge.failed_surges.into_iter().rfind(|(app, _)| *app == self.app)
            && ctx.shared.accepted.contains(&GateId::Successor, ctx.step.kind)
        {
            self.set(Stage::Failed(why));
            return Ok(());
        }

        self.read_min_ready().await;
        while !self.sighting().to_evict.is_empty() {
            let attempt = match self.sighting().need {
                None => Attempt::NotNeeded,
                Some((_, Need { extra: Err(why), .. })) => Attempt::Excluded(why),
                Some((pod, _)) => match self.find_unsurged(&pod) {
                    Some(why) => Attempt::Excluded(why),
                    None => self.surge_in_turn().await?,
                },
            };

            match attempt {
                Attempt::Covered => {
                    self.set(Stage::Serving);
                    break;
                }
                Attempt::Restarted => {
                    self.set(Stage::Restarted);
                    break;
                }
                Attempt::Excluded(why) => {
                    self.set(Stage::Excluded(why));
                    self.pause(EXCLUSION_TTL).await;
                }
                Attempt::NotNeeded => {
                    // An excluded pod has no need once its eviction starts, but the result must give the reason.
                    let was_excluded = matches!(*self.stage.borrow(), Stage::Excluded(_));
                    if !was_excluded {
                        self.set(Stage::Idle);
                    }
                    self.pause(RECHECK_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    async fn read_min_ready(&mut self) {
        let (ctx, namespace, owner) = (self.ctx, self.app.namespace.clone(), self.owner.clone());
        let read = ctx.retry("reading the workload", || ctx.cluster().fetch_workload(&namespace, &owner));
        let workload = tokio::select! {
            biased;
            workload = Box::pin(read) => workload,
            () = self.drain_ended() => return,
        };
        // If the workload is gone or may not be read, no surge starts either.
        self.min_ready.get_or_init(|| workload.map_or(Duration::ZERO, |workload| workload.min_ready));
        self.changed.notify_one();
    }

    /// Returns why no successor can be started for `pod`, if the forecast has shown that.
    fn find_unsurged(&self, pod: &PodRow) -> Option<String> {
        let mut all = self.ctx.checkpoint().surge.unsurged.into_iter();
        all.find(|entry| entry.app == self.app && Some(&entry.node) == pod.node.as_ref())
            .map(|entry| entry.why)
    }

    /// Waits until no other drain of this process surges the workload, and then decides.
    async fn surge_in_turn(&mut self) -> Result<Attempt, Failure> {
        let ctx = self.ctx;
        let key = reservation_key(&self.app);
        let _reservation = tokio::select! {
            biased;
            reservation = ctx.backends().reserved.reserve(&key) => reservation,
            () = self.drain_ended() => return Ok(Attempt::NotNeeded),
        };

        let Some(decided) = self.read_and_decide().await? else { return Ok(Attempt::NotNeeded) };
        let Decided { decision, node, workload, ready_elsewhere } = decided;
        match (decision, workload) {
            (Decision::Exclude(why), _) => Ok(Attempt::Excluded(why)),
            (Decision::Fail(why), _) => Err(Failure::new(FailureKind::Denied, why)),
            (_, None) => bail!(Unexpected, "its workload could not be read"),
            (Decision::Await, Some(workload)) => {
                self.await_successors(&Goal::any_ready_replica(&workload)).await.map(|()| Attempt::NotNeeded)
            }
            (Decision::Add(extra), Some(workload)) => {
                self.surge(&workload, extra, node, ready_elsewhere).await
            }
            (Decision::Restart(_), Some(workload)) => Box::pin(Restart { task: self, workload }.run()).await,
        }
    }

    /// Returns `None` if the pod no longer needs a successor.
    async fn read_and_decide(&mut self) -> Result<Option<Decided>, Failure> {
        let ctx = self.ctx;
        let mut rereads = 0;
        loop {
            let Some((pod, _)) = self.sighting().need else { return Ok(None) };
            let Some(owner) = &pod.owner else { return Ok(None) };
            let permissions = scaling::Permissions::default();
            let read = || scaling::read_one(ctx.cluster(), &pod.key.namespace, owner, &permissions);
            let (workload, scaling) = ctx.retry("reading the workload", read).await?;

            // The read can take long, as during an outage of the API server.
            let Sighting { need: Some((_, need)), ready_elsewhere, .. } = self.sighting() else {
                return Ok(None);
            };
            let decision = need.decide(&scaling);
            if let (Decision::Add(_), Some(denial)) = (&decision, &scaling.denial) {
                return Err(scaling::forbidden(&self.app.path(), denial));
            }

            let is_rolling_out = workload.as_ref().is_some_and(Workload::is_rolling_out);
            if !is_rolling_out || rereads == ROLLOUT_REREADS {
                return Ok(Some(Decided { decision, node: pod.node, workload, ready_elsewhere }));
            }
            rereads += 1;
            self.pause(TICK).await;
        }
    }

    /// Raises the count until the pods have left, and restores it whatever happens.
    async fn surge(
        &mut self,
        workload: &Workload,
        extra: i32,
        node: Option<NodeName>,
        earlier: BTreeSet<Text>,
    ) -> Result<Attempt, Failure> {
        let ctx = self.ctx;
        self.set(Stage::Waiting(format!("starting a successor in {}", self.app)));
        let change = Box::pin(scale::raise(ctx, workload, extra, node)).await?;
        ctx.shared.events.note_about(ctx.index, NoteTopic::Surge, change.describe_with_command()).await;

        let extra = usize::try_from(extra).unwrap_or(1);
        let goal = Goal { workload, change: Some(&change), earlier, extra };
        let result = self.replace_pods(&goal).await;
        if result.is_err() {
            // Scaling down may delete the successor, so no eviction may be sent from now on.
            self.set(Stage::Waiting(format!("undoing the surge of {}", self.app)));
        }

        // A count that someone else has set to the same value is not journaled, and stays theirs. If the
        // restoring fails, the end of the drain tries again and reports it.
        if ctx.checkpoint().edits.pending_reverts.contains(&change) {
            let _ = Box::pin(restore(ctx, &change)).await;
        }

        // The reservation is kept until the roll's other drains see the extra pod terminate, so that none counts
        // on it. This drain may end before that.
        if !ctx.shared.siblings().is_empty() {
            ctx.cancel.run_until_cancelled(tokio::time::sleep(PROPAGATION + TICK)).await;
        }
        result
    }

    /// Lets the drain evict the pods whenever a successor serves, and returns once the count can be restored.
    ///
    /// The result is `NotNeeded` if the pods left without that, as when someone else deletes them.
    async fn replace_pods(&mut self, goal: &Goal<'_>) -> Result<Attempt, Failure> {
        let replicas = usize::try_from(goal.workload.replicas.unwrap_or(0)).unwrap_or(0);
        // The number of pods with the surge, which the controller restores after each eviction. There can be
        // more than `replicas` beforehand, as while the controller is still scaling down.
        let raised_total = self.sighting().active.max(replicas + goal.extra);
        self.await_successors(goal).await?;

        let mut attempt = Attempt::NotNeeded;
        loop {
            let sighting = self.sighting();
            if sighting.to_evict.is_empty() {
                // Scaling down deletes the newest pod. That must not be the successor, so the controller has to
                // know of the eviction, which it shows by creating a replacement.
                let are_gone = !sighting.is_terminating;
                let are_replaced = sighting.active >= raised_total;
                if are_gone || are_replaced {
                    return Ok(attempt);
                }
            } else if sighting.ready_elsewhere.is_empty() {
                // No Ready pod is left elsewhere, so the wait begins again. A partial loss is left to the PDB.
                self.await_successors(goal).await?;
                continue;
            } else {
                ensure_in_effect(self.ctx, goal.change).await?;
                if !matches!(attempt, Attempt::Covered) {
                    // A resumed drain could not tell them from older pods.
                    let successors = (self.app.clone(), &sighting.ready_elsewhere - &goal.earlier);
                    self.ctx.save(|checkpoint| checkpoint.surge.successors.push(successors))?;
                }
                self.set(Stage::Serving);
                attempt = Attempt::Covered;
            }
            let _ = tokio::time::timeout(TICK, self.seen.changed()).await;
        }
    }

    /// Waits until the successors are Ready and in their Services, or until there are none to wait for.
    async fn await_successors(&mut self, goal: &Goal<'_>) -> Result<(), Failure> {
        let mut patience = Patience::new(self.ctx, &self.app, goal.workload);
        let mut serving_for = Duration::ZERO;
        loop {
            let sighting = self.sighting();
            if sighting.to_evict.is_empty() || self.was_scaled_down(&sighting, goal).await? {
                return Ok(());
            }
            ensure_in_effect(self.ctx, goal.change).await?;

            match self.why_not_serving(&sighting, goal).await? {
                None if sighting.is_maturing => {
                    serving_for = Duration::ZERO;
                    self.set(Stage::Waiting(describe_maturing(goal.workload)));
                }
                None if serving_for >= PROPAGATION => return Ok(()),
                None => {
                    serving_for += TICK;
                    self.set(Stage::Waiting(format!("its successor in {} is Ready", self.app)));
                }
                Some(why) => {
                    patience.spend(&sighting.replicas, &why).await?;
                    serving_for = Duration::ZERO;
                    self.set(Stage::Waiting(format!("waiting for its successor: {why}")));
                }
            }
            self.pause(TICK).await;
        }
    }

    /// Returns whether the workload no longer lacks the replica that is awaited instead of a surge.
    async fn was_scaled_down(&self, sighting: &Sighting, goal: &Goal<'_>) -> Result<bool, Failure> {
        let Some((pod, need)) = &sighting.need else { return Ok(false) };
        let Some(owner) = &pod.owner else { return Ok(false) };
        if goal.change.is_some() || !sighting.replicas.is_settled() {
            return Ok(false);
        }

        let read = || self.ctx.cluster().fetch_workload(&pod.key.namespace, owner);
        match self.ctx.retry("reading the workload", read).await {
            Err(failure) if failure.kind == FailureKind::NotFound => Ok(true),
            workload => Ok(workload?.replicas.unwrap_or(0) <= need.ready),
        }
    }

    async fn why_not_serving(&self, sighting: &Sighting, goal: &Goal<'_>) -> Result<Option<String>, Failure> {
        if sighting.ready_elsewhere.len() < goal.earlier.len() + goal.extra {
            return Ok(Some(sighting.replicas.describe_lack()));
        }

        let read = || self.ctx.cluster().list_ready_endpoints(&self.app.namespace);
        for (service, endpoints) in self.ctx.retry("reading endpoints", read).await? {
            let pods: BTreeSet<Text> = endpoints.into_iter().filter_map(|it| it.pod).collect();
            let has_old_pod = !pods.is_disjoint(&sighting.to_evict);
            let has_successor =
                sighting.ready_elsewhere.difference(&goal.earlier).any(|pod| pods.contains(pod));
            if has_old_pod && !has_successor {
                return Ok(Some(format!("it is Ready, but not in Service {service}")));
            }
        }
        Ok(None)
    }
}

pub(super) fn describe_maturing(workload: &Workload) -> String {
    format!("its successor must stay Ready for {} (minReadySeconds)", format_duration(workload.min_ready))
}

fn describe(failure: &Failure) -> String {
    join(std::iter::once(&failure.message).chain(&failure.causes), ": ")
}
