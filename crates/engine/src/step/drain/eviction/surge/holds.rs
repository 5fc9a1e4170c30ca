//! Tells each surge what the drain sees of its workload, and reports the pods that wait for a successor.

use super::super::ledger::Ledger;
use super::super::new_nodes::NewNodes;
use super::super::node_drain::NodeDrain;
use super::super::pod_drain::PodDrain;
use super::maturity::Maturity;
use super::task::{Sighting, Stage, Task, reservation_key};
use crate::context::StepContext;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::surge::{Need, Neighbor};
use pitstop_domain::run::pod_holds::{Replicas, Successor};
use pitstop_domain::{GateId, NodeName, PodClass, PodKey, PodRow, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// A task, which ends with its workload and its last stage.
type Running<'a> = BoxFuture<'a, (Application, Stage)>;

/// The drain's ends of the channels to one task.
struct Link {
    sighting: watch::Sender<Sighting>,
    stage: watch::Receiver<Stage>,
    /// The workload's `minReadySeconds`, once the task has read it.
    min_ready: Arc<OnceLock<Duration>>,
    maturity: Maturity,
}

impl Link {
    /// Passes `sighting` to the task. Returns whether a Ready pod is not available yet, or may not be.
    fn update(&mut self, mut sighting: Sighting, ready_elsewhere: &[&PodRow]) -> bool {
        self.maturity.observe(ready_elsewhere, now());
        let is_maturing = self.maturity.has_young_pod(self.min_ready.get().copied().unwrap_or(Duration::MAX));
        sighting.is_maturing = is_maturing;
        self.sighting.send_if_modified(|known| std::mem::replace(known, sighting.clone()) != sighting);
        is_maturing
    }

    /// Returns whether the task has ended because all pods that it knew of have left.
    fn is_finished(&self) -> bool {
        let has_ended = self.stage.has_changed().is_err();
        has_ended && !matches!(*self.stage.borrow(), Stage::Failed(_))
    }
}

/// The surges of one drain. Dropping it ends their tasks.
pub(crate) struct Surges<'a> {
    ctx: &'a StepContext,
    links: BTreeMap<Application, Link>,
    tasks: mpsc::UnboundedSender<Running<'a>>,
    /// Notified when a task reaches another stage.
    pub(crate) changed: Arc<Notify>,
}

/// The pods of one workload that have to leave the nodes being drained.
struct Leaving<'d> {
    drain: &'d NodeDrain,
    pods: Vec<&'d PodDrain>,
}

impl<'a> Surges<'a> {
    /// Also returns the tasks, which the caller must run beside the drain.
    pub(super) fn new(ctx: &'a StepContext) -> (Self, mpsc::UnboundedReceiver<Running<'a>>) {
        let (tasks, started) = mpsc::unbounded();
        (Self { ctx, links: BTreeMap::new(), tasks, changed: Arc::default() }, started)
    }

    /// Returns the pods on the `active` nodes that wait for a surge. `pods_in` returns a namespace's pods, if they are
    /// known.
    pub(crate) fn update<'p>(
        &mut self,
        drains: &[NodeDrain],
        active: &[usize],
        ledger: &Ledger,
        new_nodes: &NewNodes,
        pods_in: impl Fn(&Text) -> Option<Vec<&'p PodRow>>,
    ) -> BTreeMap<PodKey, Successor> {
        let mut apps: BTreeMap<Application, Leaving<'_>> = BTreeMap::new();
        for drain in active.iter().map(|index| &drains[*index]) {
            for (_, pod) in drain.targets() {
                let Some(app) = Application::from_pod(&pod.row) else { continue };
                apps.entry(app).or_insert(Leaving { drain, pods: Vec::new() }).pods.push(pod);
            }
        }
        for (_, link) in self.links.iter().filter(|(app, _)| !apps.contains_key(*app)) {
            link.sighting.send_replace(Sighting::default());
        }

        let mut waiting = BTreeMap::new();
        for (app, leaving) in apps {
            let holdable: Vec<&PodDrain> =
                leaving.pods.iter().copied().filter(|pod| is_holdable(pod)).collect();
            let mut last = None;
            let successor = match pods_in(&app.namespace) {
                Some(rows) => {
                    let mut sighting = self.observe(&leaving, &rows, drains, ledger);
                    sighting.replicas.node_wait = new_nodes.state(&app).cloned();
                    if sighting.has_need_ahead && holdable.len() > 1 {
                        last = holdable.last();
                    }
                    let is_ready_elsewhere = |row: &&PodRow| sighting.ready_elsewhere.contains(&row.key.name);
                    let ready: Vec<&PodRow> = rows.iter().copied().filter(is_ready_elsewhere).collect();
                    self.update_app(&app, &leaving.pods[0].row, sighting, &ready)
                }
                None => Some(Successor::Awaited(format!("counting the replicas of {app}"))),
            };

            if let Some(successor) = successor {
                waiting.extend(holdable.iter().map(|pod| (pod.row.key.clone(), successor.clone())));
            } else if let Some(pod) = last {
                waiting.insert(pod.row.key.clone(), Successor::AfterReplicas);
            }
        }
        waiting
    }

    fn observe(
        &self,
        leaving: &Leaving<'_>,
        rows: &[&PodRow],
        drains: &[NodeDrain],
        ledger: &Ledger,
    ) -> Sighting {
        let evicted: BTreeSet<&PodKey> = drains.iter().flat_map(NodeDrain::evicted_pods).collect();
        let drained: BTreeSet<NodeName> = drains.iter().map(|drain| drain.node.clone()).collect();
        let active = rows.iter().filter(|row| row.is_active() && !evicted.contains(&row.key));
        let neighbors: Vec<Neighbor<'_>> = active
            .map(|row| {
                let is_leaving = row.node.as_ref().is_some_and(|node| drained.contains(node));
                Neighbor { row, is_ready: row.is_spare(now()), is_leaving }
            })
            .collect();

        let next = leaving.pods.iter().find(|pod| is_holdable(pod)).map(|pod| &pod.row);
        let owner = next.and_then(|pod| pod.owner.as_ref());
        let names_node = owner.is_some_and(|owner| leaving.drain.naming_node.contains(&owner.uid));
        let need = next.and_then(|pod| {
            let need = Need::of(pod, names_node, &neighbors, &ledger.cluster, &self.ctx.shared.plan.drain)?;
            // A restart would also replace a pod that the drain spares, as when the user has skipped it.
            let is_target =
                |row: &PodRow| drains.iter().any(|it| it.targets().any(|(key, _)| *key == row.key));
            let mut replicas = neighbors.iter().filter(|it| it.is_replica_of(pod));
            let is_whole = need.is_whole && replicas.all(|it| is_target(it.row));
            // A list that is older than the node's own watch may not show the pod as Ready yet.
            Some((pod.clone(), Need { ready: need.ready.max(1), is_whole, ..need }))
        });

        let replicas: Vec<_> = neighbors.iter().filter(|it| it.is_replica_of(&leaving.pods[0].row)).collect();
        let ready_elsewhere = replicas.iter().filter(|it| it.is_ready && !it.is_leaving);
        let to_evict = leaving.pods.iter().filter(|pod| !pod.is_terminating());
        Sighting {
            has_need_ahead: need.is_none()
                && next.is_some_and(|pod| Need::is_ahead(pod, names_node, &neighbors)),
            need,
            to_evict: to_evict.map(|pod| pod.row.key.name.clone()).collect(),
            is_terminating: leaving.pods.iter().any(|pod| pod.is_terminating()),
            ready_elsewhere: ready_elsewhere.map(|it| it.row.key.name.clone()).collect(),
            is_maturing: false,
            active: replicas.len(),
            replicas: Replicas::count(
                replicas.iter().map(|it| it.row),
                &evicted,
                |node| drained.contains(node),
                now(),
            ),
        }
    }

    /// Passes `sighting` to the workload's task, which it starts if necessary, and returns what its pods wait for.
    fn update_app(
        &mut self,
        app: &Application,
        pod: &PodRow,
        sighting: Sighting,
        ready_elsewhere: &[&PodRow],
    ) -> Option<Successor> {
        let has_need = sighting.need.is_some();
        let has_successor = !sighting.ready_elsewhere.is_empty();

        // A node that was queued until now can have further pods of the workload.
        if has_need && self.links.get(app).is_some_and(Link::is_finished) {
            self.links.remove(app);
        }

        // A task that has nothing to do yet still reads how long the first replacement must be Ready.
        if (has_need || sighting.has_need_ahead)
            && !self.links.contains_key(app)
            && let Some(owner) = &pod.owner
        {
            self.start_task(app, Owner::clone(owner));
        }

        let (stage, is_maturing) = match self.links.get_mut(app) {
            Some(link) => {
                let is_maturing = link.update(sighting, ready_elsewhere);
                (link.stage.borrow().clone(), is_maturing)
            }
            None => (Stage::Idle, false),
        };

        // That surge's extra pod is about to be deleted, so it is no spare for this node.
        let is_surged_elsewhere = self.ctx.backends().reserved.purpose(&reservation_key(app)).is_some();
        let reason = match stage {
            Stage::Idle if has_need || is_surged_elsewhere => format!("preparing a successor in {app}"),
            Stage::Waiting(reason) => reason,
            Stage::Serving if !has_successor => format!("waiting for a successor in {app}"),
            Stage::Idle | Stage::Serving if is_maturing => {
                format!("waiting for the minReadySeconds of {app}")
            }
            Stage::Failed(why)
                if !self.ctx.shared.accepted.contains(&GateId::Successor, self.ctx.step.kind) =>
            {
                return Some(Successor::Failed(format!("the surge of {app} failed: {why}")));
            }
            Stage::Idle | Stage::Serving | Stage::Restarted | Stage::Excluded(_) | Stage::Failed(_) => {
                return None;
            }
        };
        Some(Successor::Awaited(reason))
    }

    fn start_task(&mut self, app: &Application, owner: Owner) {
        let (sighting, seen) = watch::channel(Sighting::default());
        let (reported, stage) = watch::channel(Stage::Idle);
        let min_ready = Arc::<OnceLock<Duration>>::default();
        let link = Link { sighting, stage, min_ready: min_ready.clone(), maturity: Maturity::default() };
        self.links.insert(app.clone(), link);

        let changed = self.changed.clone();
        let task = Task { ctx: self.ctx, app: app.clone(), owner, seen, stage: reported, min_ready, changed };
        // The receiver outlives the drain.
        let _ = self.tasks.unbounded_send(Box::pin(task.run()));
    }
}

/// Returns whether the pod serves and its eviction has not been sent.
fn is_holdable(pod: &PodDrain) -> bool {
    pod.class == PodClass::Evict && pod.row.is_spare(now()) && pod.wait().is_some()
}
