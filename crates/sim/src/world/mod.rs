//! The time-driven part of the simulated cluster: controllers, kubelets, the scheduler and the scenario's
//! script.
//!
//! A single task runs all of them. It applies each store change to an index and passes it to every
//! controller, which enqueues the objects to sync, either immediately or at a later time. The controllers
//! then sync one object at a time. As a result, a controller's writes are indexed before the next decision,
//! nothing polls, and tests that use tokio's paused clock are deterministic.
//!
//! While the control plane is down (no quorum or no API server), queued work waits until it recovers.

pub mod context;
pub mod controllers;
mod events;
pub(crate) mod fit;
mod index;
mod kubelet;
mod leadership;
mod moves;
pub mod node_autoscaler;
mod node_cache;
mod node_status;
pub mod nodes;
pub mod operated;
pub mod pods;
pub mod read;
pub mod releases;
mod scheduler;
mod script;
pub mod select;
mod settle;
mod static_pods;
#[cfg(test)]
mod tests;
mod work_queue;

use std::pin::Pin;

use futures::{Stream, StreamExt, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;

use self::context::Context;
pub use self::read::{Key, fingerprint, name_hash};
pub use self::settle::settle;
use self::work_queue::Item;
use super::store::{Change, Subscription};
use crate::{Action, ChangeKind, Machine, Scenario, spawn_until};

/// A simulated component that reacts to store changes and timers.
pub trait Controller: Send {
    /// Enqueues the objects that `change` affects.
    fn observe(&mut self, _change: &Change, _context: &mut Context) {}
    /// Reconciles the object identified by `key`.
    fn sync(&mut self, key: &Key, context: &mut Context);
    /// Returns whether syncing `key` would only aggregate the work of other controllers. While the cluster is
    /// settling, such syncs run after that work.
    fn only_aggregates(&self, _key: &Key, _context: &Context) -> bool {
        false
    }
    /// Enqueues initial work that no object in the store would trigger. Called once, before any other hook.
    fn on_start(&mut self, _context: &mut Context) {}
    /// Called when a machine powers on or off, even while the control plane is down.
    fn on_power_change(&mut self, _machine: &Machine, _context: &mut Context) {}
    /// Called when the control plane recovers or an injected fault ends.
    fn on_resume(&mut self, _context: &mut Context) {}
}

/// A handle to the running simulation. Dropping it does not stop the simulation; use the cancellation token
/// for that.
#[derive(Clone)]
pub struct World {
    actions: mpsc::Sender<Action>,
    api_down: watch::Receiver<bool>,
}

impl World {
    /// Applies `action` now, as if it were a scenario event.
    pub async fn act(&self, action: Action) {
        let _ = self.actions.send(action).await;
    }

    /// Returns a receiver that is `true` while an injected fault takes down every API server.
    pub fn api_down(&self) -> watch::Receiver<bool> {
        self.api_down.clone()
    }
}

/// Spawns the controllers in `context` on the current tokio runtime. They run until `stop` is cancelled.
pub fn start(
    mut context: Context,
    machines: &[Machine],
    scenario: &Scenario,
    quorum: watch::Receiver<bool>,
    stop: &CancellationToken,
) -> World {
    let (actions, inbox) = mpsc::channel(64);
    let (api_down_sender, api_down) = watch::channel(false);
    context.has_quorum = *quorum.borrow();
    context.kubelets =
        context.machines.values().filter(|m| context::is_serving(m)).map(|m| m.name().to_owned()).collect();
    let script = script::Script::new(scenario);
    let quorum = Box::pin(WatchStream::new(quorum).chain(stream::pending()));
    let channels =
        Channels { power: power_changes(machines), quorum, actions: inbox, api_down: api_down_sender };
    // Initialize inside the task so that a large cluster can be served while the controllers read it.
    spawn_until(stop, async move { Engine::new(context, script).run(channels).await });
    World { actions, api_down }
}

type PowerChanges = Pin<Box<dyn Stream<Item = String> + Send>>;

/// The channels that connect the engine to everything other than the store.
struct Channels {
    power: PowerChanges,
    quorum: Pin<Box<dyn Stream<Item = bool> + Send>>,
    actions: mpsc::Receiver<Action>,
    api_down: watch::Sender<bool>,
}

fn power_changes(machines: &[Machine]) -> PowerChanges {
    let streams = machines.iter().map(|machine| {
        let name = machine.name().to_owned();
        WatchStream::from_changes(machine.power()).map(move |_| name.clone()).boxed()
    });
    Box::pin(stream::select_all(streams).chain(stream::pending()))
}

/// The event loop that drives the controllers.
struct Engine {
    context: Context,
    controllers: Vec<Box<dyn Controller>>,
    script: script::Script,
    changes: Option<Subscription>,
    was_up: bool,
}

impl Engine {
    fn new(context: Context, script: script::Script) -> Self {
        let mut controllers: Vec<Box<dyn Controller>> = vec![
            Box::<static_pods::StaticPods>::default(),
            Box::new(kubelet::Kubelets::default()),
            Box::new(controllers::lifecycle::Lifecycle::default()),
            Box::new(controllers::deployment::Deployments),
            Box::new(controllers::replicaset::ReplicaSets),
            Box::new(controllers::statefulset::StatefulSets),
            Box::new(controllers::daemonset::DaemonSets),
            Box::new(controllers::job::Jobs),
            Box::new(scheduler::Scheduler::default()),
            Box::new(controllers::disruption::Disruption::default()),
            Box::new(controllers::endpoints::Endpoints),
            Box::new(controllers::attachments::Attachments::default()),
            Box::new(controllers::autoscaler::Autoscaler),
            Box::new(leadership::Leadership::default()),
            Box::new(moves::Moves::default()),
            Box::new(releases::Releases::default()),
            Box::new(controllers::quotas::Quotas::default()),
            Box::new(operated::Operated::default()),
        ];
        if let Some(spec) = context.autoscaler.clone().filter(|_| !context.is_settling()) {
            controllers.push(Box::new(node_autoscaler::NodeAutoscaler::new(spec)));
        }

        let mut engine = Self { context, controllers, script, changes: None, was_up: true };
        engine.for_each_controller(|controller, context| controller.on_start(context));
        engine.relist();
        engine
    }

    /// Calls `hook` on each controller, with the context set to queue work for that controller.
    fn for_each_controller(&mut self, hook: impl Fn(&mut dyn Controller, &mut Context)) {
        for (index, controller) in self.controllers.iter_mut().enumerate() {
            self.context.current = index;
            hook(controller.as_mut(), &mut self.context);
        }
    }

    /// Rebuilds the index, resubscribes to the store and replays every object as added.
    fn relist(&mut self) {
        let revision = self.context.store.revision();
        self.context.rebuild_index();
        self.changes = self.context.store.subscribe(Some(revision)).ok();
        for resource in self.context.store.kinds().all() {
            for object in self.context.store.list(resource, None) {
                let change = Change { revision, kind: ChangeKind::Added, resource, object, previous: None };
                self.for_each_controller(|controller, context| controller.observe(&change, context));
            }
        }
    }

    /// Applies all pending store changes.
    fn catch_up(&mut self) {
        loop {
            match self.changes.as_mut().map(Subscription::try_next) {
                Some(Ok(Some(change))) => self.apply_change(&change),
                Some(Ok(None)) => return,
                Some(Err(_)) | None => self.relist(),
            }
        }
    }

    fn apply_change(&mut self, change: &Change) {
        self.context.index.apply(change);
        self.for_each_controller(|controller, context| controller.observe(change, context));
    }

    /// Runs one controller's sync for one object.
    fn process_item(&mut self, (index, key): Item) {
        self.context.current = index;
        self.controllers[index].sync(&key, &mut self.context);
    }

    async fn run(mut self, mut channels: Channels) {
        loop {
            self.catch_up();
            self.script.run_due(&mut self.context);
            // Check after running the script. Otherwise an outage that it just ended would go unnoticed until
            // the next external change.
            self.check_control_plane();
            self.restart_kubelets();
            self.context.work.promote_due(Instant::now());

            if self.was_up
                && let Some(item) = self.context.work.pop()
            {
                self.process_item(item);
                // Yield to other tasks between syncs.
                tokio::task::consume_budget().await;
                continue;
            }

            let is_down = self.context.is_api_down;
            channels.api_down.send_if_modified(|down| std::mem::replace(down, is_down) != is_down);
            self.wait(&mut channels).await;
        }
    }

    /// Waits for a store change, an external input or the next timer.
    async fn wait(&mut self, channels: &mut Channels) {
        let work_due = self.context.work.next_due().filter(|_| self.was_up);
        let due = [work_due, self.script.next_due()].into_iter().flatten().min();
        let Some(changes) = self.changes.as_mut() else { return };

        tokio::select! {
            biased;
            change = changes.next() => match change {
                Some(change) => self.apply_change(&change),
                None => self.relist(),
            },
            Some(node) = channels.power.next() => self.handle_power_change(&node),
            Some(action) = channels.actions.recv() => self.script.apply(&action, &mut self.context),
            Some(has_quorum) = channels.quorum.next() => self.context.has_quorum = has_quorum,
            () = sleep_until(due) => {}
        }
    }

    /// Restarts the kubelets that are due for a restart without a reboot.
    fn restart_kubelets(&mut self) {
        for node in std::mem::take(&mut self.context.restarting) {
            self.handle_power_change(&node);
        }
    }

    fn handle_power_change(&mut self, node: &str) {
        let Some(machine) = self.context.machines.get(node).cloned() else { return };
        self.for_each_controller(|controller, context| controller.on_power_change(&machine, context));
    }

    /// Updates `was_up`, and resumes the controllers if the control plane has recovered or a fault has ended.
    fn check_control_plane(&mut self) {
        let is_up = self.context.is_control_plane_up();
        let has_recovered = is_up && !self.was_up;
        self.was_up = is_up;
        if has_recovered || (is_up && std::mem::take(&mut self.context.resume_requested)) {
            self.for_each_controller(|controller, context| controller.on_resume(context));
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
