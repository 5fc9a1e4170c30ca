//! Reads what the scheduler needs, starts the nodes that it picks, and publishes what the others are waiting
//! for.

use super::Roll;
use super::recheck::ResumeCheck;
use super::relapse::RelapseCheck;
use super::state::WaitStatus;
use crate::plan::estimate::{estimate_by_role, estimate_next_run};
use pitstop_backend::clock::now;
use pitstop_domain::run::roll::Wait;
use pitstop_domain::run::roll::schedule::{NextNode, Readings, Scheduler};
use pitstop_domain::run::window::Windows;
use pitstop_domain::{ClusterState, Hold, RollGroup, RunChange, Stamp};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two readings of a cause that has to be polled.
pub(super) const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// When the scheduler has to run again at the latest. With `None`, only an event or a command wakes it.
pub(super) type Wake = Option<Stamp>;

/// `Break` means that no node starts now.
pub(super) type Scheduling = ControlFlow<Wake>;

impl Roll<'_> {
    /// Starts every node run that may start.
    pub(super) async fn schedule_node_runs(&mut self) -> Wake {
        loop {
            if let ControlFlow::Break(wake) = self.schedule_one().await {
                return wake;
            }
        }
    }

    /// Publishes `wait`, and ends the scheduling until something happens.
    pub(super) async fn wait_for(&mut self, wait: Wait, next: Option<usize>) -> Scheduling {
        self.publish_wait(wait, next).await;
        ControlFlow::Break(None)
    }

    async fn schedule_one(&mut self) -> Scheduling {
        if !self.status().may_start_nodes() {
            return self.wait_for(Wait::Nodes, None).await;
        }
        if let Some((_, child)) = self.runs.first_stuck() {
            return self.wait_for(Wait::NodeStopped(child.node.clone()), None).await;
        }
        if let Some(wrap_up) = self.shared.wrap_up {
            return Box::pin(self.wrap_up(wrap_up)).await;
        }

        self.hold_for_pause().await?;
        Box::pin(self.wait_while_paused(None)).await?;
        Box::pin(self.hold_for_relapses()).await?;
        Box::pin(self.recheck_warnings()).await?;

        match Box::pin(self.select_next_node()).await {
            NextNode::None => {
                self.runs.idle_since = None;
                return self.wait_for(Wait::Nodes, None).await;
            }
            NextNode::Wait(wait) => return self.wait_for_next_node(wait).await,
            NextNode::ConfirmCanary(_, step) if self.runs.confirmed == Some(step) => {
                self.runs.is_past_canary = true;
            }
            NextNode::ConfirmCanary(hold, step) => {
                self.hold_once(hold.clone(), Wait::Held(hold), Some(step)).await;
                return ControlFlow::Break(None);
            }
            NextNode::Exclude(step, node) => self.skip_excluded(step, &node).await,
            NextNode::Start(step) => {
                Box::pin(self.check_relapses(step)).await?;
                Box::pin(self.wait_before_start(step)).await?;
                self.runs.relapse = RelapseCheck::Due;
                self.runs.brakes.end_request();
                self.start_node_run(step).await;
            }
        }
        ControlFlow::Continue(())
    }

    /// Asks the scheduler for the next node, and reads the cluster if its answer depends on that.
    async fn select_next_node(&mut self) -> NextNode {
        let Some(view) = self.shared.events.view() else { return NextNode::None };
        let Some(roll) = view.roll.as_deref() else { return NextNode::None };
        let active: Vec<usize> = self.runs.active.keys().copied().collect();
        let scheduler = Scheduler {
            view: &view,
            roll,
            who: self.shared.attendance,
            now: now(),
            active: &active,
            is_past_canary: self.runs.is_past_canary,
            has_recovered: self.runs.recheck == ResumeCheck::Passed,
        };
        let group = match scheduler.next_group() {
            ControlFlow::Continue(group) => group,
            ControlFlow::Break(decision) => return decision,
        };
        self.runs.is_past_canary |= group == RollGroup::Workers;

        let shared = self.shared.clone();
        let backends = &shared.backends;
        let mut cluster = match backends.cluster.list_nodes().await {
            Ok(rows) => ClusterState::from_nodes(rows),
            Err(error) => return NextNode::Wait(Wait::External(format!("could not list nodes: {error}"))),
        };
        // If nodes have no role labels, the API server addresses identify the control plane.
        cluster.set_api_servers(backends.cluster.discover_endpoints().await.unwrap_or_default());

        // A removed canary cannot be observed, so the next worker takes its place.
        if let Some(canary) = roll.canary().filter(|it| !cluster.nodes.contains_key(&it.node))
            && group == RollGroup::Workers
            && !roll.is_past_canary()
            && !scheduler.queued().any(|node_run| node_run.step == canary.step)
        {
            let removed_canary = Some(canary.step);
            let queue = roll.queue.clone();
            shared
                .events
                .emit(RunChange::Queued { queue, postponed: None, removed_canary, why: String::new() })
                .await;
            shared
                .events
                .note(canary.step, format!("{} was removed; the next node is the canary", canary.node))
                .await;
            self.runs.is_past_canary = false;
            return Box::pin(self.select_next_node()).await;
        }

        let queued = scheduler.queued().filter(|node_run| node_run.group == group).collect();
        let deferrals = self.find_deferrals(queued, scheduler.now).await;
        let mut etcd_error = None;
        if group == RollGroup::ControlPlane
            && backends.datastore().other().is_none()
            && let Some(etcd) = &backends.etcd
        {
            match etcd.fetch_status().await {
                Ok(status) => cluster.etcd = Some(status),
                Err(error) => etcd_error = Some(error.to_string()),
            }
        }

        let readings = Readings {
            cluster: &cluster,
            etcd_error: etcd_error.as_deref(),
            deferrals: &deferrals,
            baseline: &shared.baseline(),
            own_node: backends.settings.own_node(),
            accepts_outage: shared.plan.outage,
        };

        let decision = scheduler.select(group, readings);
        debug_assert!(
            !matches!(decision, NextNode::Start(_)) || group == RollGroup::Workers || active.is_empty(),
            "only workers are serviced at the same time"
        );
        decision
    }

    /// Decides whether the selected node starts now.
    async fn wait_before_start(&mut self, step: usize) -> Scheduling {
        self.wait_while_paused(Some(step)).await?;
        self.runs.idle_since = None;
        if self.runs.confirmed == Some(step) {
            self.runs.confirmed = None;
            return ControlFlow::Continue(());
        }
        if let Some(cause) = self.driver.slowdown_reason(step) {
            self.publish_wait(Wait::Slowdown(cause), None).await;
            return ControlFlow::Break(Some(now().plus(MIN_POLL_INTERVAL)));
        }

        // As in any run, a closing maintenance window or failing probes end automatic mode.
        let is_held = self.driver.hold_outside_window(step).await
            || self.hold_if_window_too_short(step).await
            || self.driver.hold_for_probes(step).await;
        if !is_held {
            self.wait_for_approval(step).await?;
        }
        if self.driver.control.is_automatic() {
            return ControlFlow::Continue(());
        }

        let node = self.shared.plan.steps[step].node.clone().unwrap_or_default();
        self.wait_for(Wait::Confirmation(node), Some(step)).await
    }

    /// Holds the roll if the node run would not finish within the maintenance window. Returns whether it did
    /// so.
    async fn hold_if_window_too_short(&mut self, step: usize) -> bool {
        let Some(plan) = &self.shared.plan.roll else { return false };
        let settings = &self.shared.backends.settings;
        if settings.timing.windows == Windows::default() {
            return false;
        }
        let historical = *self.runs.estimates.get_or_insert_with(|| estimate_by_role(settings, plan));
        let estimate = self.shared.events.with_view(|view| {
            let roll = view.roll.as_ref()?;
            let node_run = roll.node_run(step)?;
            Some((node_run.node.clone(), estimate_next_run(roll, view, node_run.group.role(), &historical)))
        });
        let Some((node, estimate)) = estimate.flatten() else { return false };
        self.driver.hold_if_window_too_short(step, node, estimate).await
    }

    /// Publishes why no node can start. Holds the roll once a cause outside it has outlasted the readiness
    /// timeout while no run is active.
    pub(super) async fn wait_for_next_node(&mut self, wait: Wait) -> Scheduling {
        let timing = &self.shared.backends.settings.timing;
        let timeout = timing.ready_timeout;
        let is_external = matches!(wait, Wait::External(_));
        // The roll's own runs wake the loop themselves.
        let due =
            if is_external { Some(now().plus(timing.poll.max(MIN_POLL_INTERVAL))) } else { wait.until() };
        let wake = due.into_iter().chain(self.runs.recheck_at.take()).min();

        if is_external && self.runs.active.is_empty() {
            self.runs.idle_since.get_or_insert_with(Instant::now);
        } else {
            self.runs.idle_since = None;
        }

        if self.runs.idle_since.is_some_and(|since| since.elapsed() >= timeout) {
            let hold = Hold::Stalled { cause: wait.to_string(), lasted: timeout };
            self.hold_once(hold, wait, self.first_queued()).await;
        } else {
            self.publish_wait(wait, None).await;
        }
        ControlFlow::Break(wake)
    }

    /// Holds the roll until a user confirms step `next`. The hold is reported once, and not each time that it
    /// is found again.
    async fn hold_once(&mut self, hold: Hold, wait: Wait, next: Option<usize>) {
        let status = WaitStatus { wait, next };
        if self.driver.control.is_automatic() || self.runs.wait_status.as_ref() != Some(&status) {
            self.hold_roll(next.unwrap_or(0), hold).await;
        }
        self.publish_wait(status.wait, next).await;
    }
}
