//! Decides which node starts next, or why none can, from the current state of the cluster.

use super::estimate::{expected, takes};
use super::recheck::ResumeCheck;
use super::turns::{Canary, Turns, canary, rests};
use crate::backend::clock::now;
use crate::domain::cluster::ClusterState;
use crate::domain::guard::{Confirmation, GuardInput, may_turn};
use crate::domain::ids::NodeName;
use crate::domain::roll::{
    QuotaRoom, RollAction, RollGroup, RollView, Turn, TurnView, cordoned, room, unavailable,
};
use crate::domain::run::RunView;
use crate::domain::time::{Stamp, brief};
use crate::domain::window::Windows;
use crate::engine::driver::Driver;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// The scheduler's decision about the next node.
pub(super) enum NextTurn {
    /// Start the node run for this step.
    Begin(usize),
    /// No node can start yet. Holds the reason, when to check again, and whether the cause is external to the roll's
    /// own runs and pauses.
    Wait(String, Option<Stamp>, bool),
    /// The user must check the canary before this step starts.
    Look(String, usize),
    /// The queue is empty.
    None,
}

impl Driver {
    /// Starts every node run that may start and publishes what the rest are waiting for.
    ///
    /// Returns the latest time at which to call this again, if any.
    pub(super) async fn open(&mut self, turns: &mut Turns) -> Option<Stamp> {
        loop {
            if turns.is_ending || turns.is_handing || (!turns.failed.is_empty() && !self.keeps_going()) {
                self.pace(turns, String::new(), None, None).await;
                return None;
            }
            if let Some((_, child)) = turns.stuck() {
                let text = format!("{} failed. The others wait for your decision", child.node);
                self.pace(turns, text, None, None).await;
                return None;
            }
            if let ControlFlow::Break(wake) = Box::pin(self.recheck_warnings(turns)).await {
                return wake;
            }
            match self.next_turn(turns).await {
                NextTurn::None => {
                    turns.idle = None;
                    self.pace(turns, String::new(), None, None).await;
                    return None;
                }
                NextTurn::Wait(text, until, is_odd) => {
                    return self.wait_for_turn(turns, text, until, is_odd).await;
                }
                NextTurn::Look(text, step) => {
                    if let Some(wake) = self.release(turns, text, step).await {
                        return wake;
                    }
                }
                NextTurn::Begin(step) => {
                    turns.idle = None;
                    if turns.confirmed.take_if(|confirmed| *confirmed == step).is_none() {
                        if let Some(why) = self.slowness(step) {
                            let text = format!("{why}. No other node starts until that is over");
                            self.pace(turns, text, None, None).await;
                            return Some(now().plus(Duration::from_secs(1)));
                        }
                        // As in any run, a closing maintenance window or failing probes end automatic mode.
                        let is_held = self.hold(step).await
                            || self.hold_by_end(turns, step).await
                            || self.hold_by_probes(step).await;
                        if is_held || !self.is_automatic {
                            let text = self.asks_for(step);
                            self.pace(turns, text, None, Some(step)).await;
                            return None;
                        }
                    }
                    self.begin_turn(turns, step).await;
                }
            }
        }
    }

    /// Holds the roll if the node run would not finish within the maintenance window. Returns whether it did so.
    async fn hold_by_end(&mut self, turns: &mut Turns, step: usize) -> bool {
        let Some(plan) = &self.shared.plan.roll else { return false };
        let settings = &self.shared.backends.settings;
        if settings.timing.windows == Windows::default() {
            return false;
        }
        let earlier = *turns.expected.get_or_insert_with(|| expected(settings, plan));
        let takes = self.shared.events.look(|view| {
            let roll = view.roll.as_ref()?;
            let turn = roll.turn(step)?;
            Some((turn.node.clone(), takes(roll, view, turn.group.role(), &earlier)))
        });
        let Some((node, takes)) = takes.flatten() else { return false };
        self.hold_for_end(step, &format!("the turn of {node}"), takes).await
    }

    fn asks_for(&self, step: usize) -> String {
        let node = self.shared.plan.steps.get(step).and_then(|step| step.node.clone());
        node.map_or_else(String::new, |node| format!("{node} is next"))
    }

    /// Publishes why no node can start and returns when to check again.
    ///
    /// Requires confirmation once an external cause has outlasted the readiness timeout while no run is active.
    async fn wait_for_turn(
        &mut self,
        turns: &mut Turns,
        text: String,
        until: Option<Stamp>,
        is_odd: bool,
    ) -> Option<Stamp> {
        let timing = &self.shared.backends.settings.timing;
        let patience = timing.ready;
        // External causes must be polled. The roll's own runs and pauses wake the loop themselves.
        let again = until.or_else(|| is_odd.then(|| now().plus(timing.poll.max(Duration::from_secs(1)))));
        let again = [again, turns.glance.take()].into_iter().flatten().min();
        if !is_odd || !turns.active.is_empty() {
            turns.idle = None;
        } else if turns.idle.get_or_insert_with(Instant::now).elapsed() >= patience {
            let next = self.first_queued();
            let paced = (text, until, next);
            // Report this once, not on every poll.
            if self.is_automatic || turns.paced.as_ref() != Some(&paced) {
                let why = format!("{}; unchanged for {}", paced.0, brief(patience));
                self.hold_turns(next.unwrap_or(0), why).await;
            }
            let (text, until, next) = paced;
            self.pace(turns, text, until, next).await;
            return again;
        }
        self.pace(turns, text, until, None).await;
        again
    }

    /// Holds the roll after the canary until the user confirms the next node.
    ///
    /// Returns `None` once confirmed, or `Some` with the wake-up time while the roll is held.
    async fn release(&mut self, turns: &mut Turns, text: String, step: usize) -> Option<Option<Stamp>> {
        if turns.confirmed == Some(step) {
            turns.is_released = true;
            return None;
        }
        let paced = (text, None, Some(step));
        if self.is_automatic || turns.paced.as_ref() != Some(&paced) {
            self.hold_turns(step, paced.0.clone()).await;
        }
        self.pace(turns, paced.0, None, Some(step)).await;
        Some(None)
    }

    /// Returns the step at the head of the queue.
    pub(super) fn first_queued(&self) -> Option<usize> {
        self.shared.events.look(|view| view.roll.as_ref()?.queue.first().copied()).flatten()
    }

    /// Picks the next node to start, honoring group order, pauses and postponements.
    async fn next_turn(&self, turns: &mut Turns) -> NextTurn {
        let Some(view) = self.shared.events.view() else { return NextTurn::None };
        let Some(roll) = view.roll.as_deref() else { return NextTurn::None };
        let waiting: Vec<&TurnView> = roll.queue.iter().filter_map(|step| roll.turn(*step)).collect();
        let Some(group) = waiting.iter().map(|turn| turn.group).min() else { return NextTurn::None };
        // A group starts only after the previous one has finished.
        let is_earlier = |step: &usize| roll.turn(*step).is_some_and(|turn| turn.group < group);
        let is_one = group != RollGroup::Workers && !turns.active.is_empty();
        if is_one || turns.active.keys().any(is_earlier) {
            return NextTurn::Wait(String::new(), None, false);
        }
        let now = now();
        let rests = rests(roll, now);
        if let Some(until) = rests.control_plane {
            return NextTurn::Wait("pause after the control-plane node".to_owned(), Some(until), false);
        }
        if group == RollGroup::Workers
            && !turns.is_released
            && let Some(next) = self.after_canary(turns, roll, &view, waiting[0].step)
        {
            return next;
        }
        let cluster = &self.shared.backends.cluster;
        let mut rows = match cluster.nodes().await {
            Ok(rows) => ClusterState::of_nodes(rows),
            Err(error) => return NextTurn::Wait(format!("the nodes cannot be read: {error}"), None, true),
        };
        // If nodes have no role labels, the API server addresses identify the control plane.
        rows.served_at(cluster.learn_endpoints().await.unwrap_or_default());
        let mut of_group: Vec<&TurnView> = waiting.into_iter().filter(|turn| turn.group == group).collect();
        let put_off = self.put_off(turns, &mut of_group, now).await;
        if let (true, Some(wait)) = (of_group.is_empty(), put_off) {
            return wait;
        }
        // Nodes that an earlier process started come before untouched ones.
        if of_group.iter().any(|turn| turn.run.is_some()) {
            of_group.retain(|turn| turn.run.is_some());
        }
        if group == RollGroup::ControlPlane {
            return self.next_master(&of_group, &rows).await;
        }
        let resting: BTreeSet<NodeName> = rests.nodes.keys().cloned().collect();
        let next = self.next_worker(turns, &view, roll, &of_group, (&rows, resting));
        match next {
            NextTurn::Wait(text, None, false) => {
                // A slot opens when the earliest pause ends.
                let until = rests.nodes.values().min().copied();
                let text = match until {
                    Some(_) if turns.active.is_empty() => "pause after the node".to_owned(),
                    _ => text,
                };
                NextTurn::Wait(text, until, false)
            }
            next => next,
        }
    }

    /// Returns what to wait for after the canary: confirmation, or a timed pause with `--yes`. Returns `None` once the
    /// other workers may start.
    fn after_canary(
        &self,
        turns: &mut Turns,
        roll: &RollView,
        view: &RunView,
        step: usize,
    ) -> Option<NextTurn> {
        let Some(Canary { node, until, is_green }) = canary(roll, view) else {
            turns.is_released = true;
            return None;
        };
        let is_green = is_green || turns.recheck == ResumeCheck::Passed;
        let is_flawed = !is_green && !self.keeps_going();
        if is_flawed || !matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. }) {
            let but = if is_green { "" } else { ", but had a warning at its last check" };
            let text = format!("the canary {node} is done{but}. Check it before the others start");
            return Some(NextTurn::Look(text, step));
        }
        let at = now();
        if until > at {
            return Some(NextTurn::Wait(format!("pause after the canary {node}"), Some(until), false));
        }
        turns.is_released = true;
        None
    }

    /// Picks the next control-plane node, taking followers before the current etcd leader.
    ///
    /// A node starts only if all other control-plane nodes are Ready and etcd keeps quorum.
    async fn next_master(&self, waiting: &[&TurnView], cluster: &ClusterState) -> NextTurn {
        let etcd = match &self.shared.backends.etcd {
            None => None,
            Some(etcd) => match etcd.look().await {
                Ok(view) => Some(view),
                Err(error) => return NextTurn::Wait(format!("etcd cannot be read: {error}"), None, true),
            },
        };
        let leader = etcd.as_ref().and_then(|etcd| etcd.leader()).and_then(|member| member.node.clone());
        let first = waiting.iter().find(|turn| Some(&turn.node) != leader.as_ref()).or(waiting.first());
        let Some(turn) = first else { return NextTurn::None };
        let mut cluster = cluster.clone();
        cluster.etcd = etcd;
        match may_turn(&turn.node, GuardInput::of(&cluster), self.shared.plan.outage) {
            Ok(()) => NextTurn::Begin(turn.step),
            Err(report) => NextTurn::Wait(report.line(), None, true),
        }
    }

    /// Picks the next worker within the max-unavailable quota, skipping nodes that were cordoned by others during the
    /// roll.
    fn next_worker(
        &self,
        turns: &Turns,
        view: &RunView,
        roll: &RollView,
        waiting: &[&TurnView],
        (cluster, resting): (&ClusterState, BTreeSet<NodeName>),
    ) -> NextTurn {
        let turn_of =
            |turn: &TurnView| Turn { node: turn.node.clone(), group: turn.group, zone: turn.zone.clone() };
        let all: Vec<Turn> =
            roll.turns.iter().filter(|turn| turn.group != RollGroup::ControlPlane).map(turn_of).collect();
        let all: Vec<&Turn> = all.iter().collect();
        let has_active = !turns.active.is_empty() || !resting.is_empty();
        let mut ours = resting;
        ours.extend(turns.active.values().map(|child| child.node.clone()));
        let before = self.shared.checkpoint().baseline;
        let taken: Vec<(&NodeName, String)> = waiting
            .iter()
            .filter(|turn| turn.run.is_none() && !before.cordoned.contains(&turn.node))
            .filter_map(|turn| Some((&turn.node, cordoned(cluster.nodes.get(&turn.node)?)?)))
            .filter(|_| !self.shared.turns_stay_cordoned())
            .collect();
        let waiting: Vec<&TurnView> = waiting
            .iter()
            .copied()
            .filter(|turn| !taken.iter().any(|(node, _)| **node == turn.node))
            .collect();
        if let (true, Some((node, why))) = (waiting.is_empty(), taken.first()) {
            return NextTurn::Wait(format!("{node} is left alone: {why} during this run"), None, !has_active);
        }
        let mut meant = meant_to_stay(roll, view);
        // Nodes that were out of service before the roll do not count against the quota.
        meant.extend(before.nodes.union(&before.cordoned).filter(|node| !ours.contains(*node)).cloned());
        let masters: BTreeSet<&NodeName> = roll
            .turns
            .iter()
            .filter(|turn| turn.group == RollGroup::ControlPlane)
            .map(|turn| &turn.node)
            .collect();
        let is_master = |node: &NodeName| masters.contains(node) || cluster.hosts_control_plane_or_etcd(node);
        let away = unavailable(&cluster.nodes, is_master, &ours, &meant);
        let queue: Vec<Turn> = waiting.iter().map(|turn| turn_of(turn)).collect();
        let queue: Vec<&Turn> = queue.iter().collect();
        match room(&queue, (&away, &ours), roll.options.max_unavailable, &all) {
            QuotaRoom::Full(why) => NextTurn::Wait(why, None, !has_active),
            QuotaRoom::Next(at) => {
                let turn = waiting[at];
                // A worker without an etcd member cannot break quorum, so only node state matters here.
                match may_turn(&turn.node, GuardInput::of(cluster), false) {
                    Ok(()) => NextTurn::Begin(turn.step),
                    Err(report) => NextTurn::Wait(report.line(), None, true),
                }
            }
        }
    }
}

/// Returns the nodes that a drain-only roll has left cordoned on purpose.
fn meant_to_stay(roll: &RollView, view: &RunView) -> BTreeSet<NodeName> {
    if roll.options.action != RollAction::DrainOnly {
        return BTreeSet::new();
    }
    let is_done = |turn: &&TurnView| view.steps.get(turn.step).is_some_and(|step| step.state.is_done());
    roll.turns.iter().filter(is_done).map(|turn| turn.node.clone()).collect()
}
