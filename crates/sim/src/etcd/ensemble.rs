//! Drives the simulated etcd cluster: starts and stops members with their machines, holds elections and
//! transfers leadership.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::progress::CATCH_UP_DURATION;
use super::state::{Health, MemberState, State};
use super::{EtcdSpec, MemberFaults};
use crate::machine::Power;
use crate::{Machine, Pace, spawn_until};
use pitstop_etcd_api::AlarmType;

/// The time from a machine's boot until the kubelet has started the etcd static pod, at speed 1.
const STARTUP_DELAY: Duration = Duration::from_secs(6);
/// The time from adding a member until its process runs, at speed 1.
const JOIN_DELAY: Duration = Duration::from_secs(1);
/// How long members wait without a leader before electing one, at speed 1. etcd's default is 1s plus jitter.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1400);
/// How long a request waits for quorum, at speed 1. etcd uses 5s plus two election timeouts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// A handle to the simulated etcd cluster. Clones share the same cluster.
#[derive(Clone)]
pub struct Ensemble {
    inner: Arc<Inner>,
}

struct Inner {
    spec: EtcdSpec,
    version: String,
    pace: Pace,
    state: Mutex<State>,
    health: watch::Sender<Health>,
    serving: watch::Sender<bool>,
    writable: watch::Sender<bool>,
    /// The machine that each member currently runs on, by member index.
    member_machines: Vec<watch::Sender<Machine>>,
}

impl Ensemble {
    /// Starts an etcd cluster of `version` with one member per machine. Its tasks end when `stop` is
    /// cancelled.
    pub fn start(
        spec: EtcdSpec,
        version: &str,
        machines: &[(Machine, MemberFaults)],
        pace: Pace,
        stop: &CancellationToken,
    ) -> Self {
        let state = State::new(&spec, machines);
        let inner = Inner {
            spec,
            version: version.to_owned(),
            pace,
            health: watch::Sender::new(state.health()),
            serving: watch::Sender::new(state.is_serving()),
            writable: watch::Sender::new(state.is_writable()),
            state: Mutex::new(state),
            member_machines: machines
                .iter()
                .map(|(machine, _)| watch::Sender::new(machine.clone()))
                .collect(),
        };

        let ensemble = Self { inner: Arc::new(inner) };
        for (index, home) in ensemble.inner.member_machines.iter().enumerate() {
            spawn_until(stop, ensemble.clone().follow_machine(index, home.subscribe()));
        }
        spawn_until(stop, ensemble.clone().hold_elections());
        ensemble
    }

    /// Returns the machine that the member at `index` runs on.
    pub(super) fn machine(&self, index: usize) -> Option<Machine> {
        self.inner.member_machines.get(index).map(|machine| machine.borrow().clone())
    }

    /// Returns `true` if a majority of the voting members is active.
    pub fn has_quorum(&self) -> bool {
        self.inner.health.borrow().quorum
    }

    /// Subscribes to the cluster's health.
    pub fn watch(&self) -> watch::Receiver<Health> {
        self.inner.health.subscribe()
    }

    /// Subscribes to whether the cluster has a leader with quorum, which an API server requires.
    pub fn watch_serving(&self) -> watch::Receiver<bool> {
        self.inner.serving.subscribe()
    }

    /// Subscribes to whether etcd accepts writes, which requires that it is serving and has no NOSPACE alarm.
    pub fn writable(&self) -> watch::Receiver<bool> {
        self.inner.writable.subscribe()
    }

    /// Returns the node of the member that the others consider the leader.
    pub fn leader(&self) -> Option<String> {
        let state = self.lock();
        state.leader.map(|index| state.members[index].node.clone())
    }

    /// Returns the nodes of all members that have not been removed.
    pub fn nodes(&self) -> Vec<String> {
        self.lock().current_members().map(|member| member.node.clone()).collect()
    }

    /// Returns `true` if the member on `node` is running, even if it is hung.
    pub fn is_up(&self, node: &str) -> bool {
        self.lock().member_on(node).is_some_and(|member| member.up)
    }

    /// Returns `true` if the member on `node` accepts connections but never responds.
    pub fn is_hung(&self, node: &str) -> bool {
        self.lock().member_on(node).is_some_and(|member| member.faults.hang)
    }

    /// Returns `true` if any member has raised `alarm`.
    pub fn has_alarm(&self, alarm: AlarmType) -> bool {
        self.lock().alarms.iter().any(|(_, raised)| *raised == i32::from(alarm))
    }

    /// Returns the ID of the member on `node`.
    pub fn member_id(&self, node: &str) -> Option<u64> {
        self.lock().member_on(node).map(|member| member.id)
    }

    /// Updates the faults of the member on `node`. A change to `stopped` takes effect immediately.
    pub fn update_faults(&self, node: &str, change: impl FnOnce(&mut MemberFaults)) {
        self.update(|state| {
            let Some(index) = state.position(node) else { return };
            change(&mut state.members[index].faults);
            state.sync_alarms(index);
            self.start_or_stop(state, index);
        });
    }

    /// Moves the data directory of the member on `node` to `machine`. The member keeps its ID and takes that
    /// machine's name and address.
    pub fn move_member(&self, node: &str, machine: &Machine) {
        let moved = self.update(|state| {
            let index = state.position(node)?;
            machine.name().clone_into(&mut state.members[index].node);
            machine.address().clone_into(&mut state.members[index].address);
            Some(index)
        });
        if let Some(sender) = moved.and_then(|index| self.inner.member_machines.get(index)) {
            sender.send_replace(machine.clone());
        }
    }

    /// Waits until the cluster can serve linearizable requests. Returns `false` if etcd's request timeout
    /// expires first.
    pub async fn wait_until_serving(&self) -> bool {
        let mut health = self.watch();
        let wait = health.wait_for(|health| health.serving);
        matches!(tokio::time::timeout(self.pace().scale(REQUEST_TIMEOUT), wait).await, Ok(Ok(_)))
    }

    /// Waits for a leader with quorum, or fails with etcd's request timeout error.
    pub(super) async fn require_consensus(&self) -> Result<(), Status> {
        let is_serving = self.wait_until_serving().await;
        is_serving.then_some(()).ok_or_else(|| Status::unavailable("etcdserver: request timed out"))
    }

    /// Returns the speed of the simulation.
    pub(super) fn pace(&self) -> Pace {
        self.inner.pace
    }

    /// Returns the cluster's initial configuration.
    pub(super) fn spec(&self) -> &EtcdSpec {
        &self.inner.spec
    }

    /// Returns the etcd version.
    pub(super) fn version(&self) -> &str {
        &self.inner.version
    }

    /// Locks the cluster state. Use `update` for changes that subscribers must see.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock()
    }

    /// Returns a copy of the state of the member at `index`.
    pub(super) fn member(&self, index: usize) -> Option<MemberState> {
        self.lock().members.get(index).cloned()
    }

    /// Applies `change` to the state and notifies subscribers.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        state.sync_progress();
        let health = state.health();
        let writable = state.is_writable();
        drop(state);
        self.inner.writable.send_if_modified(|current| std::mem::replace(current, writable) != writable);
        // Notify even if the summary is unchanged, because a follower may have stopped.
        self.inner.health.send_replace(health);
        self.inner.serving.send_if_modified(|old| std::mem::replace(old, health.serving) != health.serving);
        result
    }

    /// Runs a member while its machine is up, starting it `STARTUP_DELAY` after each boot.
    async fn follow_machine(self, index: usize, mut machine: watch::Receiver<Machine>) {
        let mut power: watch::Receiver<Power> = machine.borrow_and_update().power();
        loop {
            let current = power.borrow_and_update().clone();
            let was_powered = self.member(index).is_some_and(|member| member.powered);
            if current.is_serving() && !was_powered {
                tokio::select! {
                    biased;
                    () = self.start_after_boot(index, current.generation) => {}
                    _ = power.changed() => continue,
                    _ = machine.changed() => {
                        power = machine.borrow_and_update().power();
                        continue;
                    }
                }
            } else if !current.is_serving() && was_powered {
                self.update(|state| {
                    state.members[index].powered = false;
                    self.stop_member(state, index, current.on);
                });
            }

            tokio::select! {
                biased;
                changed = power.changed() => if changed.is_err() { return },
                _ = machine.changed() => power = machine.borrow_and_update().power(),
            }
        }
    }

    async fn start_after_boot(&self, index: usize, generation: u32) {
        tokio::time::sleep(self.pace().scale(STARTUP_DELAY)).await;
        let is_new = self.update(|state| {
            state.members[index].powered = true;
            self.start_or_stop(state, index);
            state.members[index].is_removed && state.members[index].machine_generation < generation
        });
        if is_new {
            self.join(index, generation).await;
        }
    }

    /// Joins a new member as `kubeadm join` does: adds it as a learner, starts it, and promotes it once it
    /// has caught up.
    async fn join(&self, index: usize, generation: u32) {
        let _ = self.watch_serving().wait_for(|serving| *serving).await;
        self.update(|state| state.add_learner(index, generation));
        tokio::time::sleep(self.pace().scale(JOIN_DELAY)).await;
        self.update(|state| {
            state.members[index].faults.unstarted = false;
            self.start_or_stop(state, index);
        });
        tokio::time::sleep(self.pace().scale(CATCH_UP_DURATION)).await;
        self.update(|state| state.members[index].faults.learner = false);
    }

    /// Starts the member if its machine is up and no fault or removal prevents it, and stops it otherwise.
    fn start_or_stop(&self, state: &mut State, index: usize) {
        let member = &state.members[index];
        let may_run = !member.faults.stopped && !member.faults.unstarted && !member.is_removed;
        let should_run = member.powered && may_run;
        state.set_running(index, should_run, self.pace().scale(CATCH_UP_DURATION));
    }

    /// Stops a member. On a graceful stop, a leader transfers leadership, as etcd does on SIGTERM.
    fn stop_member(&self, state: &mut State, index: usize, is_graceful: bool) {
        state.set_running(index, false, self.pace().scale(CATCH_UP_DURATION));
        if is_graceful
            && state.leader == Some(index)
            && state.has_quorum()
            && let Some(next) = state.candidate()
        {
            state.elect(next);
        }
    }

    /// Elects a new leader after the election timeout whenever the current one is lost.
    async fn hold_elections(self) {
        let mut health = self.watch();
        let needs_election = |current: &Health| !current.serving && (current.quorum || current.leader != 0);
        while health.wait_for(needs_election).await.is_ok() {
            tokio::time::sleep(self.pace().scale(ELECTION_TIMEOUT)).await;
            self.update(|state| {
                if state.is_serving() {
                    return;
                }
                if !state.has_quorum() {
                    state.leader = None;
                } else if let Some(next) = state.candidate() {
                    state.elect(next);
                }
            });
        }
    }
}
