//! Decides which node starts next, or why none can, from the current state of the cluster.

use super::brakes::filter_excluded;
use super::estimate::{estimate_by_role, estimate_next_run};
use super::recheck::ResumeCheck;
use super::state::{Canary, NodeRuns, active_pauses, finished_canary};
use crate::Driver;
use futures::future::OptionFuture;
use pitstop_backend::clock::now;
use pitstop_domain::guard::check_node_run;
use pitstop_domain::roll::{QuotaDecision, manual_cordon_reason, next_worker, unavailable_workers};
use pitstop_domain::window::Windows;
use pitstop_domain::{
    ClusterState, GuardInput, Hold, NodeName, NodeRunView, RollAction, RollGroup, RollNode, RollView,
    RunView, Stamp,
};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// The scheduler's decision about the next node.
pub(super) enum NextNode {
    /// Start the node run for this step.
    Start(usize),
    /// No node can start yet. Holds the reason, when to check again, and whether the cause is external to the roll's
    /// own runs and pauses.
    Wait(String, Option<Stamp>, bool),
    /// The user must check the canary before this step starts.
    ConfirmCanary(Hold, usize),
    /// Skip this step, because its node has the exclude label.
    Exclude(usize, NodeName),
    /// The queue is empty.
    None,
}

impl Driver {
    /// Starts every node run that may start and publishes what the rest are waiting for.
    ///
    /// Returns the latest time at which to call this again, if any.
    pub(super) async fn schedule_node_runs(&mut self, runs: &mut NodeRuns) -> Option<Stamp> {
        loop {
            if runs.is_aborting
                || runs.is_handing_over
                || self.is_winding_down(runs)
                || (!runs.failed.is_empty() && !self.continues_after_failure())
            {
                self.publish_wait_status(runs, String::new(), None, None).await;
                return None;
            }
            if runs.first_stuck().is_none() && self.hold_for_pause(runs).await {
                return None;
            }
            if let Some((_, child)) = runs.first_stuck() {
                let text = format!("{} failed. The remaining nodes await your decision", child.node);
                self.publish_wait_status(runs, text, None, None).await;
                return None;
            }
            if let ControlFlow::Break(wake) = Box::pin(self.wait_while_paused(runs, None)).await {
                return wake;
            }
            if let ControlFlow::Break(wake) = Box::pin(self.recheck_warnings(runs)).await {
                return wake;
            }
            match self.select_next_node(runs).await {
                NextNode::None => {
                    runs.idle_since = None;
                    self.publish_wait_status(runs, String::new(), None, None).await;
                    return None;
                }
                NextNode::Wait(text, until, is_external) => {
                    return self.wait_for_next_node(runs, text, until, is_external).await;
                }
                NextNode::ConfirmCanary(text, step) => {
                    if let Some(wake) = self.await_canary_confirmation(runs, text, step).await {
                        return wake;
                    }
                }
                NextNode::Exclude(step, node) => self.skip_excluded(step, &node).await,
                NextNode::Start(step) => {
                    if let ControlFlow::Break(wake) = Box::pin(self.wait_before_start(runs, step)).await {
                        return wake;
                    }
                    runs.brakes.end_request();
                    self.start_node_run(runs, step).await;
                }
            }
        }
    }

    /// Decides whether the selected node starts now. `Break` means that it does not, and holds the time to check again.
    async fn wait_before_start(&mut self, runs: &mut NodeRuns, step: usize) -> ControlFlow<Option<Stamp>> {
        self.wait_while_paused(runs, Some(step)).await?;
        runs.idle_since = None;
        if runs.confirmed.take_if(|confirmed| *confirmed == step).is_some() {
            return ControlFlow::Continue(());
        }
        if let Some(reason) = self.slowdown_reason(step) {
            let text = format!("{reason}. No other node starts until this clears");
            self.publish_wait_status(runs, text, None, None).await;
            return ControlFlow::Break(Some(now().plus(Duration::from_secs(1))));
        }
        // As in any run, a closing maintenance window or failing probes end automatic mode.
        let is_held = self.hold_outside_window(step).await
            || self.hold_node_if_window_too_short(runs, step).await
            || self.hold_for_probes(step).await;
        if !is_held {
            self.wait_for_approval(runs, step).await?;
        }
        if is_held || !self.is_automatic {
            let text = self.next_node_prompt(step);
            self.publish_wait_status(runs, text, None, Some(step)).await;
            return ControlFlow::Break(None);
        }
        ControlFlow::Continue(())
    }

    /// Holds the roll if the node run would not finish within the maintenance window. Returns whether it did so.
    async fn hold_node_if_window_too_short(&mut self, runs: &mut NodeRuns, step: usize) -> bool {
        let Some(plan) = &self.shared.plan.roll else { return false };
        let settings = &self.shared.backends.settings;
        if settings.timing.windows == Windows::default() {
            return false;
        }
        let historical = *runs.estimates.get_or_insert_with(|| estimate_by_role(settings, plan));
        let estimate = self.shared.events.with_view(|view| {
            let roll = view.roll.as_ref()?;
            let node_run = roll.node_run(step)?;
            Some((node_run.node.clone(), estimate_next_run(roll, view, node_run.group.role(), &historical)))
        });
        let Some((node, estimate)) = estimate.flatten() else { return false };
        self.hold_if_window_too_short(step, node, estimate).await
    }

    fn next_node_prompt(&self, step: usize) -> String {
        let node = self.shared.plan.steps.get(step).and_then(|step| step.node.clone());
        node.map_or_else(String::new, |node| format!("{node} is next"))
    }

    /// Publishes why no node can start and returns when to check again.
    ///
    /// Requires confirmation once an external cause has outlasted the readiness timeout while no run is active.
    pub(super) async fn wait_for_next_node(
        &mut self,
        runs: &mut NodeRuns,
        text: String,
        until: Option<Stamp>,
        is_external: bool,
    ) -> Option<Stamp> {
        let timing = &self.shared.backends.settings.timing;
        let timeout = timing.ready_timeout;
        // External causes must be polled. The roll's own runs and pauses wake the loop themselves.
        let recheck_at =
            until.or_else(|| is_external.then(|| now().plus(timing.poll.max(Duration::from_secs(1)))));
        let recheck_at = [recheck_at, runs.recheck_at.take()].into_iter().flatten().min();
        if !is_external || !runs.active.is_empty() {
            runs.idle_since = None;
        } else if runs.idle_since.get_or_insert_with(Instant::now).elapsed() >= timeout {
            let next = self.first_queued();
            let status = (text, until, next);
            // Report this once, not on every poll.
            if self.is_automatic || runs.wait_status.as_ref() != Some(&status) {
                self.hold_roll(next.unwrap_or(0), Hold::Stalled { cause: status.0.clone(), lasted: timeout })
                    .await;
            }
            let (text, until, next) = status;
            self.publish_wait_status(runs, text, until, next).await;
            return recheck_at;
        }
        self.publish_wait_status(runs, text, until, None).await;
        recheck_at
    }

    /// Holds the roll after the canary until the user confirms the next node.
    ///
    /// Returns `None` once confirmed, or `Some` with the wake-up time while the roll is held.
    async fn await_canary_confirmation(
        &mut self,
        runs: &mut NodeRuns,
        hold: Hold,
        step: usize,
    ) -> Option<Option<Stamp>> {
        if runs.confirmed == Some(step) {
            runs.is_past_canary = true;
            return None;
        }
        let status = (hold.to_string(), None, Some(step));
        if self.is_automatic || runs.wait_status.as_ref() != Some(&status) {
            self.hold_roll(step, hold).await;
        }
        self.publish_wait_status(runs, status.0, None, Some(step)).await;
        Some(None)
    }

    /// Returns the step at the head of the queue.
    pub(super) fn first_queued(&self) -> Option<usize> {
        self.shared.events.with_roll(|roll| roll.queue.first().copied())
    }

    /// Picks the next node to start, honoring group order, pauses and postponements.
    async fn select_next_node(&self, runs: &mut NodeRuns) -> NextNode {
        let Some(view) = self.shared.events.view() else { return NextNode::None };
        let Some(roll) = view.roll.as_deref() else { return NextNode::None };
        let waiting: Vec<&NodeRunView> = roll.queue.iter().filter_map(|step| roll.node_run(*step)).collect();
        let Some(group) = waiting.iter().map(|node_run| node_run.group).min() else { return NextNode::None };
        // A group starts only after the previous one has finished.
        let is_earlier = |step: &usize| roll.node_run(*step).is_some_and(|node_run| node_run.group < group);
        let is_serial_busy = group != RollGroup::Workers && !runs.active.is_empty();
        if is_serial_busy || runs.active.keys().any(is_earlier) {
            return NextNode::Wait(String::new(), None, false);
        }
        let now = now();
        let pauses = active_pauses(roll, now);
        if let Some(until) = pauses.control_plane {
            return NextNode::Wait("pausing after the control-plane node".to_owned(), Some(until), false);
        }
        if group == RollGroup::Workers
            && !runs.is_past_canary
            && let Some(next) = self.check_canary(runs, roll, &view, waiting[0].step)
        {
            return next;
        }
        let cluster = &self.shared.backends.cluster;
        let mut rows = match cluster.list_nodes().await {
            Ok(rows) => ClusterState::from_nodes(rows),
            Err(error) => return NextNode::Wait(format!("could not list nodes: {error}"), None, true),
        };
        // If nodes have no role labels, the API server addresses identify the control plane.
        rows.set_api_servers(cluster.discover_endpoints().await.unwrap_or_default());
        let mut candidates: Vec<&NodeRunView> =
            waiting.into_iter().filter(|node_run| node_run.group == group).collect();
        if let Some(next) = filter_excluded(roll, &mut candidates, &rows) {
            return next;
        }
        let postponed_wait = self.filter_postponed(runs, &mut candidates, now).await;
        if let (true, Some(wait)) = (candidates.is_empty(), postponed_wait) {
            return wait;
        }
        // Nodes that an earlier process started come before untouched ones.
        if candidates.iter().any(|node_run| node_run.run.is_some()) {
            candidates.retain(|node_run| node_run.run.is_some());
        }
        if let Some(wait) = self.defer_own_node(&mut candidates, runs) {
            return wait;
        }
        if group == RollGroup::ControlPlane {
            return self.select_control_plane(&candidates, &rows).await;
        }
        let paused_nodes: BTreeSet<NodeName> = pauses.nodes.keys().cloned().collect();
        match self.select_worker(runs, &view, roll, &candidates, (&rows, paused_nodes)) {
            NextNode::Wait(text, None, false) => {
                // A slot opens when the earliest pause ends.
                let until = pauses.nodes.values().min().copied();
                let text = match until {
                    Some(_) if runs.active.is_empty() => "pausing between nodes".to_owned(),
                    _ => text,
                };
                NextNode::Wait(text, until, false)
            }
            next => next,
        }
    }

    /// Returns what to wait for after the canary: confirmation, or a timed pause with `--yes`. Returns `None` once the
    /// other workers may start.
    fn check_canary(
        &self,
        runs: &mut NodeRuns,
        roll: &RollView,
        view: &RunView,
        step: usize,
    ) -> Option<NextNode> {
        let Some(Canary { node, until, is_clean }) = finished_canary(roll, view) else {
            runs.is_past_canary = true;
            return None;
        };
        let is_clean = is_clean || runs.recheck == ResumeCheck::Passed;
        let needs_review = !is_clean && !self.continues_after_failure();
        if needs_review || !self.shared.is_confirmed_by_flag() {
            return Some(NextNode::ConfirmCanary(Hold::Canary { node, is_clean }, step));
        }
        if until > now() {
            return Some(NextNode::Wait(format!("pausing after canary {node}"), Some(until), false));
        }
        runs.is_past_canary = true;
        None
    }

    /// Picks the next control-plane node, taking followers before the current etcd leader.
    ///
    /// A node starts only if all other control-plane nodes are Ready and etcd keeps quorum.
    async fn select_control_plane(&self, waiting: &[&NodeRunView], cluster: &ClusterState) -> NextNode {
        let backends = &self.shared.backends;
        let client = backends.etcd.as_ref().filter(|_| backends.datastore().other().is_none());
        let status = OptionFuture::from(client.map(|etcd| etcd.fetch_status()));
        let etcd = match status.await.transpose() {
            Ok(view) => view,
            Err(error) => return NextNode::Wait(format!("could not query etcd: {error}"), None, true),
        };
        let leader = etcd.as_ref().and_then(|etcd| etcd.leader()).and_then(|member| member.node.clone());
        let first =
            waiting.iter().find(|node_run| Some(&node_run.node) != leader.as_ref()).or(waiting.first());
        let Some(node_run) = first else { return NextNode::None };
        let mut cluster = cluster.clone();
        cluster.etcd = etcd;
        match check_node_run(&node_run.node, GuardInput::from_cluster(&cluster), self.shared.plan.outage) {
            Ok(()) => NextNode::Start(node_run.step),
            Err(failure) => NextNode::Wait(failure.to_line(), None, true),
        }
    }

    /// Picks the next worker within the max-unavailable quota, skipping nodes that were cordoned by others during the
    /// roll.
    fn select_worker(
        &self,
        runs: &NodeRuns,
        view: &RunView,
        roll: &RollView,
        waiting: &[&NodeRunView],
        (cluster, paused_nodes): (&ClusterState, BTreeSet<NodeName>),
    ) -> NextNode {
        let to_roll_node = |node_run: &NodeRunView| RollNode {
            node: node_run.node.clone(),
            group: node_run.group,
            zone: node_run.zone.clone(),
        };
        let (control_planes, all): (Vec<RollNode>, Vec<RollNode>) =
            roll.node_runs.iter().map(to_roll_node).partition(|node| node.group == RollGroup::ControlPlane);
        let all: Vec<&RollNode> = all.iter().collect();
        let has_active = !runs.active.is_empty() || !paused_nodes.is_empty();
        let mut own_nodes = paused_nodes;
        own_nodes.extend(runs.active.values().map(|child| child.node.clone()));
        let baseline = self.shared.checkpoint().baseline;
        let foreign_cordon = |node_run: &NodeRunView| {
            let is_untouched = node_run.run.is_none() && !baseline.cordoned.contains(&node_run.node);
            let reason = manual_cordon_reason(cluster.nodes.get(&node_run.node)?)?;
            let applies = is_untouched && !self.shared.leaves_nodes_cordoned();
            applies.then(|| format!("not starting {}: {reason} during this run", node_run.node))
        };
        let first_reason = waiting.iter().find_map(|node_run| foreign_cordon(node_run));
        let mut waiting = waiting.to_vec();
        waiting.retain(|node_run| foreign_cordon(node_run).is_none());
        if let Some(reason) = first_reason.filter(|_| waiting.is_empty()) {
            return NextNode::Wait(reason, None, !has_active);
        }
        let mut excluded = intentionally_cordoned(roll, view);
        // Nodes that were out of service before the roll do not count against the quota.
        excluded.extend(
            baseline.nodes.union(&baseline.cordoned).filter(|node| !own_nodes.contains(*node)).cloned(),
        );
        let is_control_plane = |node: &NodeName| {
            control_planes.iter().any(|other| other.node == *node)
                || cluster.hosts_control_plane_or_etcd(node)
        };
        let unavailable_nodes = unavailable_workers(&cluster.nodes, is_control_plane, &own_nodes, &excluded);
        let queue: Vec<RollNode> = waiting.iter().map(|node_run| to_roll_node(node_run)).collect();
        let queue: Vec<&RollNode> = queue.iter().collect();
        match next_worker(&queue, (&unavailable_nodes, &own_nodes), roll.options.max_unavailable, &all) {
            QuotaDecision::Full(reason) => NextNode::Wait(reason, None, !has_active),
            QuotaDecision::Next(index) => {
                let node_run = waiting[index];
                // A worker without an etcd member cannot break quorum, so only node state matters here.
                match check_node_run(&node_run.node, GuardInput::from_cluster(cluster), false) {
                    Ok(()) => NextNode::Start(node_run.step),
                    Err(failure) => NextNode::Wait(failure.to_line(), None, true),
                }
            }
        }
    }
}

/// Returns the nodes that a drain-only roll has left cordoned on purpose.
fn intentionally_cordoned(roll: &RollView, view: &RunView) -> BTreeSet<NodeName> {
    if roll.options.action != RollAction::DrainOnly {
        return BTreeSet::new();
    }
    let is_done =
        |node_run: &&NodeRunView| view.steps.get(node_run.step).is_some_and(|step| step.state.is_done());
    roll.node_runs.iter().filter(is_done).map(|node_run| node_run.node.clone()).collect()
}
