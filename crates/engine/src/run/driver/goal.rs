//! Lets a run succeed, or build on the steps of an earlier process, only if the cluster shows their results.

use super::Driver;
use crate::check::goal::{self, RecordedRun};
use crate::context::host_access;
use crate::setup::cancel::unless_cancelled;
use pitstop_domain::base::text::{abbreviate, and_more};
use pitstop_domain::run::goal::{Deviation, GoalReport};
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{
    ClusterState, Failure, FailureKind, Kind, NodeName, RollAction, RollGroup, RunState, StepKind, StepView,
    cmd,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a signal waits for the reading, so that it rarely costs a run its success.
const SIGNAL_GRACE: Duration = Duration::from_secs(2);
const AUTOSCALER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LISTED: usize = 10;

impl Driver {
    /// Returns the final state of a run whose steps have all finished. Nothing else lets a run end as done.
    pub(super) async fn verify_goal(&mut self) -> RunState {
        let Some(report) = self.compare_results(|_| true).await else { return RunState::Interrupted };
        let end = if report.failure.is_some() { RunState::Failed } else { RunState::Done };
        self.goal = report;
        if end == RunState::Done {
            let crowded = Box::pin(super::crowding::report(&self.shared));
            self.goal.notes.extend(unless_cancelled(&self.cancel, crowded).await.flatten());
        }
        end
    }

    /// Returns the final state of a resumed drain if a cordon or a drain that it would not repeat is gone. A
    /// reboot repeats both.
    pub(super) async fn refuse_if_undone(&mut self) -> Option<RunState> {
        if !self.shared.plan.kind.rules().leaves_cordoned && !self.shared.leaves_nodes_cordoned() {
            return None;
        }
        let actions = self.resume_actions.clone();
        let is_kept = move |index: usize| actions.get(index) == Some(&OnResume::Keep);
        let Some(report) = self.compare_results(is_kept).await else { return Some(RunState::Interrupted) };

        self.goal.failure = Some(report.failure?);
        Some(RunState::Failed)
    }

    /// Returns `None` if the run is interrupted first.
    async fn compare_results(&self, is_included: impl Fn(usize) -> bool) -> Option<GoalReport> {
        let shared = &self.shared;
        let view = shared.events.view()?;
        let checkpoint = shared.checkpoint();
        let read = async {
            // Reading etcd's alarms can take a host pod, which a resumed run does not have yet.
            let is_disarmed = |step: &StepView| step.step.kind == StepKind::Disarm && step.state.is_done();
            let disarm = view.steps.iter().position(is_disarmed).and_then(|index| shared.step_context(index));
            if let Some(ctx) = disarm {
                Box::pin(host_access::prepare_step(&ctx)).await?;
            }
            let run = RecordedRun { plan: &shared.plan, view: &view, checkpoint: &checkpoint };
            let (deviations, autoscaling) = futures::join!(
                Box::pin(goal::compare(&shared.backends, run, is_included)),
                Box::pin(self.report_autoscaling())
            );
            Ok::<_, Failure>((deviations?, autoscaling))
        };
        let interrupted = async {
            self.cancel.cancelled().await;
            tokio::time::sleep(SIGNAL_GRACE).await;
        };

        let result = tokio::select! {
            biased;
            result = Box::pin(read) => result,
            () = interrupted => return None,
        };
        let (mut deviations, mut autoscaling) = match result {
            Ok(found) => found,
            Err(error) => return Some(self.report_unknown(&error)),
        };

        // The comparison may have waited for the API server, or seen a node go after that reading.
        if autoscaling.is_none() || deviations.iter().any(|it| matches!(it, Deviation::Lost(..))) {
            autoscaling = Box::pin(self.report_autoscaling()).await;
        }
        let GoalReport { notes, scaled_down, .. } = autoscaling.unwrap_or_default();
        deviations.retain(|it| !matches!(it, Deviation::Lost(node, _) if scaled_down.contains(node)));
        let mut report = report(deviations, !checkpoint.forecast.naming_node.is_empty());
        report.lost.extend(scaled_down.iter().cloned());
        Some(GoalReport { notes, scaled_down, ..report })
    }

    /// Reports the run's nodes that an autoscaler has removed or may remove. The result does not depend on it,
    /// so this returns `None` if the cluster cannot be read at once.
    async fn report_autoscaling(&self) -> Option<GoalReport> {
        let plan = &self.shared.plan;
        let mut report = GoalReport::default();
        // A node run needs its node until the end, and its roll has the final word.
        if plan.parent.is_some() || plan.kind != Kind::Drain && plan.roll.is_none() {
            return Some(report);
        }

        let cluster = &self.shared.backends.cluster;
        let read = futures::future::try_join(cluster.list_node_objects(), cluster.read_autoscaling(false));
        let (nodes, autoscaling) = tokio::time::timeout(AUTOSCALER_TIMEOUT, read).await.ok()?.ok()?;
        let mut state = ClusterState::from_nodes(nodes);
        state.autoscaling = Some(autoscaling.into());
        let Some(autoscaler) = state.find_autoscaler() else { return Some(report) };

        // No autoscaler removes a control-plane node.
        let roll = self.shared.events.view().and_then(|view| view.roll.clone());
        let is_control_plane = |node: &NodeName| {
            let mut node_runs = roll.iter().flat_map(|roll| &roll.node_runs);
            node_runs.any(|it| it.node == *node && it.group == RollGroup::ControlPlane)
                || self
                    .shared
                    .checkpoint()
                    .node
                    .is_some_and(|row| row.name == *node && row.is_control_plane())
        };
        let gone =
            plan.nodes.iter().filter(|node| !state.nodes.contains_key(*node) && !is_control_plane(node));
        report.scaled_down = gone.cloned().collect();
        if !report.scaled_down.is_empty() {
            let names = abbreviate(&report.scaled_down, MAX_LISTED);
            report.notes.push(format!("removed meanwhile, presumably by {autoscaler}: {names}"));
        }

        // They have their pool's image, which may lack what the roll has brought to the others.
        let services_in_place =
            matches!(plan.roll_action(), Some(RollAction::Reboot | RollAction::Upgrade(_)));
        if services_in_place && let Some(start) = self.shared.checkpoint().found {
            let joined = state
                .nodes
                .values()
                .filter(|row| row.created > Some(start.at) && !plan.nodes.contains(&row.name));
            let joined: Vec<&NodeName> = joined.map(|row| &row.name).collect();
            if !joined.is_empty() {
                report.notes.push(format!(
                    "joined meanwhile, and not part of this roll: {}",
                    abbreviate(joined, MAX_LISTED)
                ));
            }
        }

        let is_cordoned = |node: &&NodeName| state.nodes.get(*node).is_some_and(|row| row.cordoned);
        let drained: Vec<NodeName> = plan.nodes.iter().filter(is_cordoned).cloned().collect();
        report.notes.extend(state.describe_removals(&drained));
        Some(report)
    }

    fn report_unknown(&self, error: &Failure) -> GoalReport {
        let resume = cmd!("pitstop runs resume {}", self.shared.lock_owner());
        let failure = Failure::new(error.kind, "the result of the run could not be read")
            .with_cause(error.to_line())
            .with_hint(format!("to read it again without repeating a finished step, run {resume}"));
        GoalReport { failure: Some(failure), ..GoalReport::default() }
    }
}

fn report(deviations: BTreeSet<Deviation>, has_returning_pods: bool) -> GoalReport {
    let mut unmet = Vec::new();
    let mut remarks = Vec::new();
    let mut lost = BTreeSet::new();
    for deviation in deviations {
        match deviation {
            Deviation::Unmet(text) => unmet.push(text),
            Deviation::Superseded(text) | Deviation::Remark(text) => remarks.push(text),
            Deviation::Lost(node, text) => {
                lost.insert(node);
                remarks.push(text);
            }
        }
    }

    let failure = (!unmet.is_empty()).then(|| {
        let hint = if has_returning_pods {
            "a pod whose template sets nodeName always returns; to leave it, add --accept pods-left=\"REASON\"".to_owned()
        } else {
            format!("look for the cause with {}; to do the work again, start a new run", cmd!("pitstop check"))
        };
        Failure::new(FailureKind::Denied, shortened(unmet).join("; ")).with_hint(hint)
    });
    GoalReport { failure, remarks: shortened(remarks), lost, ..GoalReport::default() }
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(MAX_LISTED);
    lines.truncate(MAX_LISTED);
    if let Some(last) = lines.last_mut() {
        *last += &and_more(omitted);
    }
    lines
}
