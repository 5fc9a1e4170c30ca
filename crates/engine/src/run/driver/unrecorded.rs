//! Finds the cordons, taints and other marks that a run's result would omit, by reading the cluster.
//!
//! A journal can be outdated, a request can take effect late, and another process can drive the same run. The cluster is
//! therefore read at the end of every run that may have changed it. The record only decides what a failed read means.

use super::leftovers::Leftovers;
use crate::context::host_access;
use pitstop_backend::Error;
use pitstop_domain::change::SCHEDULED_TAINT;
use pitstop_domain::host::HOST_POD_LABEL;
use pitstop_domain::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::node::condition::NodeCondition;
use pitstop_domain::node::load_balancer::EXCLUDE_LABEL;
use pitstop_domain::{
    Change, FailureKind, Kind, Leftover, NodeName, NodeRow, RollView, RunChange, RunState, RunView, StepKind,
    StepView, TemporaryChange, cmd,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Leftovers<'_> {
    /// Records a reboot request that the Node shows and an outdated journal lacks, so that the undo keeps the cordon.
    pub(super) async fn adopt_unrecorded_reboot(&self) {
        let shared = &self.shared;
        let is_untried = |step: &StepView| {
            step.step.kind == StepKind::Reboot && !step.request_sent && !step.state.is_done_or_skipped()
        };
        let index = shared.events.with_view(|view| view.steps.iter().position(is_untried)).flatten();
        let Some(ctx) = index.filter(|_| self.is_resumed).and_then(|index| shared.step_context(index)) else {
            return;
        };
        let (Some(node), Some(boot)) = (&ctx.step.node, shared.checkpoint().boot_at_start) else { return };
        let read = shared.backends.cluster.fetch_node_annotation(node, REBOOT_REQUESTED);
        // Unfinished: if this one read fails, the undo follows the journal and may uncordon the node.
        if let Ok(Ok(Some(requested_in))) = tokio::time::timeout(READ_TIMEOUT, read).await
            && requested_in == boot
        {
            ctx.mark_request_sent().await;
        }
    }

    /// Adds the taints that the journal of a resumed roll lacks to its temporary changes, so that an abort removes them.
    ///
    /// A taint does not name its roll, so this needs the lock. Whatever fails here is reported by [`Self::find_unrecorded`].
    pub(super) async fn adopt_unrecorded_taints(&self) {
        let shared = &self.shared;
        let is_roll = shared.events.with_view(|view| view.roll.is_some()).unwrap_or_default();
        if !is_roll || !self.is_resumed || shared.renewer().is_none() {
            return;
        }
        let Ok(Ok(rows)) =
            tokio::time::timeout(READ_TIMEOUT, shared.backends.cluster.list_node_objects()).await
        else {
            return;
        };
        let own = rows.into_iter().filter(|row| is_tainted(row) && shared.plan.nodes.contains(&row.name));
        let mut nodes: Vec<NodeName> = own.map(|row| row.name).collect();
        let mut changes = shared.checkpoint().pending_reverts;
        let position =
            changes.iter().position(|change| matches!(change, TemporaryChange::NodesMarked { .. }));
        if let Some(TemporaryChange::NodesMarked { nodes: recorded }) = position.map(|at| changes.remove(at))
        {
            nodes.retain(|node| !recorded.contains(node));
            if nodes.is_empty() {
                return;
            }
            nodes.extend(recorded);
        } else if nodes.is_empty() {
            return;
        }
        changes.push(TemporaryChange::NodesMarked { nodes });
        if shared.save(|checkpoint| checkpoint.pending_reverts.clone_from(&changes)).is_ok() {
            shared.events.emit(RunChange::TemporaryChanges { changes }).await;
        }
    }

    /// Returns whether any process of this run may have changed the cluster. A roll answers for its node runs.
    fn may_have_changed_cluster(&self) -> bool {
        let shared = self.shared;
        // Other processes can know the ID of these runs, and act under it.
        let is_shared = self.is_resumed || shared.attendance.is_job() || self.is_selected();
        let is_change = |step: &StepView| step.step.kind.is_mutating() && step.attempts > 0;
        let has_tried = shared.events.with_view(|view| view.steps.iter().any(is_change)).unwrap_or_default();
        shared.plan.parent.is_none()
            && (is_shared || has_tried || !shared.doubts.unanswered_pods().is_empty())
    }

    /// Returns whether this roll follows the query of `--if-needed`.
    fn is_selected(&self) -> bool {
        self.shared.plan.roll.as_ref().is_some_and(|roll| roll.options.is_selected)
    }

    /// Reads those of `nodes` that exist.
    async fn read_nodes(&self, nodes: &[NodeName]) -> Result<Vec<NodeRow>, Error> {
        let cluster = &self.shared.backends.cluster;
        if let [node] = nodes {
            return match cluster.fetch_node_object(node).await {
                Err(error) if error.kind == FailureKind::NotFound => Ok(Vec::new()),
                row => Ok(vec![row?]),
            };
        }
        let mut rows = cluster.list_node_objects().await?;
        rows.retain(|row| nodes.contains(&row.name));
        Ok(rows)
    }

    /// Returns what the run has left on its nodes in addition to `known`. Marks that outlived their cordon are removed if
    /// possible.
    pub(super) async fn find_unrecorded(&self, known: &[Leftover], end: RunState) -> Vec<Leftover> {
        let (plan, uncleared) = (&self.shared.plan, self.shared.doubts.uncleared.lock().clone());
        let Some(view) = self.shared.events.view() else { return Vec::new() };
        // A roll drops the leftovers of a node run that has ended, which can include the cordon of a node that is down.
        let is_roll = view.roll.is_some() && !plan.is_query();
        let has_cordon = |node: &NodeName, leftovers: &[Leftover]| {
            leftovers.iter().any(|it| it.change == Some(Change::Cordon(node.clone())))
        };
        // Conditions are reported with their cordon, but a run also sets them on a node that someone else has cordoned.
        let mut unfinished = nodes_under_maintenance(&view, end);
        unfinished.retain(|node| !has_cordon(node, known));
        if !plan.kind.rules().drains || !self.may_have_changed_cluster() {
            return Vec::new();
        }
        let rows = match tokio::time::timeout(READ_TIMEOUT, Box::pin(self.read_nodes(&view.nodes))).await {
            Ok(Ok(rows)) => rows,
            _ if !uncleared.is_empty() => return uncleared.iter().map(leftover_marks).collect(),
            _ if !is_roll && !unfinished.is_empty() => {
                return unfinished.iter().map(leftover_conditions).collect();
            }
            _ if known.is_empty() && self.is_resumed && end != RunState::Done => {
                let text =
                    format!("unknown, because the nodes could not be read; run {}", cmd!("pitstop check"));
                return vec![Leftover::from_description(text)];
            }
            _ => return Vec::new(),
        };
        let rows: Vec<&NodeRow> = rows.iter().collect();
        let mut found = Vec::new();
        let keeps_cordons = plan.kind.rules().leaves_cordoned || self.shared.leaves_nodes_cordoned();
        let is_meant_to_stay = end == RunState::Done && keeps_cordons;
        if !is_meant_to_stay {
            found.extend(rows.iter().filter_map(|row| self.unrecorded_cordon(&view, row, known)));
        }
        // A query sets no taints, unless an earlier process started the roll.
        if is_roll || view.roll.is_some() && self.is_resumed {
            found.extend(unrecorded_taints(&rows, known));
        }
        for row in rows.iter().filter(|row| row.cordoned && row.conditions.iter().any(NodeCondition::is_own))
        {
            if has_cordon(&row.name, known) || has_cordon(&row.name, &found) {
                continue;
            }
            // The journal of a resumed run may not show that it has begun on the node.
            let may_be_own = self.is_resumed || has_begun_on(&view, &row.name);
            if unfinished.contains(&row.name) {
                found.push(leftover_conditions(&row.name));
            } else if may_be_own && !is_meant_to_stay && !row.is_cordoned_for_maintenance() {
                found.push(orphaned_conditions(&row.name));
            }
        }
        let has_cordoned =
            |run: &RunView| run.steps.iter().any(|it| it.step.kind == StepKind::Cordon && it.attempts > 0);
        // A run that was refused must change nothing, and the marks on its nodes are not its own.
        let has_begun = self.is_resumed
            || has_cordoned(&view)
            || view.roll.iter().flat_map(|roll| &roll.node_runs).any(|node_run| node_run.run.is_some());
        let deadline = Instant::now() + READ_TIMEOUT;
        let marked = rows.iter().filter(|row| row.has_stale_marks || row.has_stale_annotations);
        for row in marked.filter(|row| has_begun && !has_cordon(&row.name, known)) {
            found.extend(self.remove_or_report_marks(&row.name, deadline).await);
        }
        if has_begun && !is_meant_to_stay {
            let labels: Vec<Leftover> = rows.iter().filter_map(|row| orphaned_label(row)).collect();
            found.extend(labels.into_iter().filter(|label| known.iter().all(|it| it.change != label.change)));
        }
        found
    }

    /// Removes the marks of a completed drain from the nodes whose cordon another user has removed or replaced meanwhile.
    /// Returns those that remain.
    pub(super) async fn release_lost_cordons(&self, end: RunState) -> Vec<Leftover> {
        let (shared, mut found) = (self.shared, Vec::new());
        if end != RunState::Done || shared.plan.kind != Kind::Drain {
            return found;
        }
        let changes = shared.events.with_view(RunView::changes).unwrap_or_default();
        let deadline = Instant::now() + READ_TIMEOUT;
        for node in shared.plan.nodes.iter().filter(|node| changes.contains(&Change::Cordon((*node).clone())))
        {
            let fetch = shared.backends.cluster.fetch_node_object(node);
            // The result says that the node remains cordoned, and how to remove all of this run's marks.
            let Ok(Ok(row)) = tokio::time::timeout_at(deadline, fetch).await else { continue };
            if row.has_stale_marks || row.has_stale_annotations {
                found.extend(self.remove_or_report_marks(node, deadline).await);
            }
        }
        found
    }

    async fn remove_or_report_marks(&self, node: &NodeName, deadline: Instant) -> Option<Leftover> {
        let change = Change::Tidy(node.clone());
        if let Some(ctx) = self.shared.step_context(0) {
            let remove = ctx.revert_change(&change, ctx.cluster().remove_stale_marks(node, ctx.permit()));
            if let Ok(Ok(())) = tokio::time::timeout_at(deadline, Box::pin(remove)).await {
                return None;
            }
        }
        Some(leftover_marks(node))
    }

    /// Reports the lock and the host pods that other processes of this run, or its delayed requests, have in the cluster.
    pub(super) async fn find_late_arrivals(&self, known: &[Leftover], end: RunState) -> Vec<Leftover> {
        if !self.may_have_changed_cluster() {
            return Vec::new();
        }
        let (lock, mut found) =
            futures::join!(self.find_unrecorded_lock(known, end), self.find_unrecorded_host_pods(known));
        found.extend(lock);
        found
    }

    /// Reports the hooks that may be due although the record of a resumed run does not show it.
    pub(super) fn find_unrecorded_hooks(&self, end: RunState) -> Vec<Leftover> {
        if !self.is_resumed || end == RunState::Done || self.shared.plan.parent.is_some() {
            return Vec::new();
        }
        let Some(view) = self.shared.events.view() else { return Vec::new() };
        let node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
        let runs = node_runs.filter_map(|node_run| node_run.child.as_deref()).chain([&*view]);
        runs.flat_map(hooks_in_doubt).collect()
    }

    /// Returns whether this is the pod of a Job that has not acquired the lock, so that another pod may drive the run.
    fn may_be_second_pod(&self) -> bool {
        let is_missing = |step: &StepView| !step.state.is_done_or_skipped();
        self.shared.attendance.is_job() && self.shared.events.any_step(StepKind::Lock, is_missing)
    }

    /// A process creates its first host pod before it has the lock, and its journal may never reach the cluster. A request that
    /// timed out can create a pod after the run has deleted it.
    async fn find_unrecorded_host_pods(&self, known: &[Leftover]) -> Vec<Leftover> {
        let (shared, unanswered) = (self.shared, self.shared.doubts.unanswered_pods());
        if shared.backends.host_pods().is_none() {
            return Vec::new();
        }
        let has_doubts = self.is_resumed || self.may_be_second_pod() || !unanswered.is_empty();
        let listed = tokio::time::timeout(READ_TIMEOUT, host_access::list_all(shared)).await;
        let listed = listed.ok().and_then(Result::ok);
        let existing = listed.iter().flatten().map(|pod| (pod.clone(), pod.describe_with_command()));
        let possible = unanswered.into_iter().filter(|(_, is_pending)| *is_pending || listed.is_none());
        let possible = possible.map(|(pod, _)| {
            let text =
                format!("a request without a response may create a privileged pod: {}", pod.revert_command());
            (pod, text)
        });
        let mut found: Vec<Leftover> = Vec::new();
        for (pod, description) in existing.chain(possible) {
            let change = Some(Change::Borrow(pod));
            if known.iter().chain(&found).all(|leftover| leftover.change != change) {
                found.push(Leftover { description, change });
            }
        }
        // Otherwise the result already shows that the run needs attention.
        if listed.is_none() && has_doubts && known.is_empty() && found.is_empty() {
            let list = cmd!("kubectl get pods -A -l {}", HOST_POD_LABEL);
            let text = format!("unknown, because the host pods could not be listed; run {list}");
            found.push(Leftover::from_description(text));
        }
        found
    }

    /// Reports another process that holds the lock under this run's ID. Two pods of a Job can start the same run, and two
    /// users can take up a run that has released its lock.
    async fn find_unrecorded_lock(&self, known: &[Leftover], end: RunState) -> Option<Leftover> {
        let (shared, change) = (&self.shared, Some(Change::TakeLock));
        let is_known = known.iter().any(|leftover| leftover.change == change);
        let may_be_second_pod = self.may_be_second_pod();
        let uses_lock = shared.events.any_step(StepKind::Lock, |_| true);
        if is_known || !uses_lock {
            return None;
        }
        // Once the lock is released, also by an abort or after the query of `--if-needed`, the run can look stopped to others.
        let has_locked = shared.events.any_step(StepKind::Lock, |step| step.attempts > 0);
        let may_be_second_user = self.is_resumed || has_locked || self.is_selected();
        let fetch = shared.backends.cluster.fetch_lease(&shared.backends.settings.lease_namespace);
        let show = cmd!("pitstop runs show {}", shared.run);
        match tokio::time::timeout(READ_TIMEOUT, fetch).await {
            Ok(Ok(lease)) if lease.as_ref().and_then(|lease| lease.run.as_ref()) == Some(&shared.run) => {
                let description =
                    format!("another process of this run holds the maintenance lock; run {show}");
                Some(Leftover { description, change })
            }
            Ok(Ok(_)) => None,
            // The roles allow no lock at all, for any pod.
            Ok(Err(error)) if error.kind == FailureKind::Forbidden => None,
            // A complete run looks stopped to others only while its process is cut off from the cluster.
            Ok(Err(_)) if end == RunState::Done && !may_be_second_pod => None,
            // Either no other process is expected, or the result already shows that the run needs attention.
            _ if !may_be_second_pod && (!may_be_second_user || !known.is_empty()) => None,
            _ => Some(Leftover::from_description(format!(
                "unknown, because the lock could not be read; run {show}"
            ))),
        }
    }

    fn unrecorded_cordon(&self, view: &RunView, row: &NodeRow, known: &[Leftover]) -> Option<Leftover> {
        let (node, note) = (&row.name, row.cordon.as_ref()?);
        let (run, change) = (note.run.as_ref()?, Some(Change::Cordon(node.clone())));
        // The Node does not name the roll of a node run, so any cordon of pitstop's that is new since the start may be one.
        let initial = self.shared.checkpoint().found.and_then(|mut found| found.nodes.remove(node));
        // The view forgets the earlier runs of a node that was postponed.
        let was_postponed =
            |roll: &RollView| roll.node_runs.iter().any(|it| it.node == *node && it.postponed > 0);
        let may_be_unknown = view.roll.as_deref().is_some_and(|roll| self.is_resumed || was_postponed(roll));
        let may_be_node_run = may_be_unknown && initial.is_none_or(|initial| !initial.cordoned);
        if !(view.run_ids().contains(run) || may_be_node_run) || known.iter().any(|it| it.change == change) {
            return None;
        }
        let (holder, uncordon) = (&note.holder, cmd!("pitstop uncordon {}", node));
        let description =
            format!("{node} is cordoned by run {run} of {holder}; verify the node, then run {uncordon}");
        Some(Leftover { description, change })
    }
}

/// A hook leaves no trace in the cluster. One that the record shows as next in line may therefore have run.
fn hooks_in_doubt(run: &RunView) -> Vec<Leftover> {
    use StepKind::{After, AfterNode, Before, BeforeNode, Cordon, Lock};
    let steps_of = |kind| run.steps.iter().filter(move |step| step.step.kind == kind);
    let has_begun = |kind| steps_of(kind).any(|step| step.attempts > 0 || step.state.is_done_or_skipped());
    let mut found = Vec::new();
    for (previous, before, after) in [(Cordon, BeforeNode, AfterNode), (Lock, Before, After)] {
        let (Some(first), Some(second)) = (steps_of(before).next(), steps_of(after).next()) else { continue };
        if has_begun(previous) && !has_begun(before) {
            let (first, second) = (&first.step.command, &second.step.command);
            let text = format!("an earlier process may have run the hook {first}; if it has, run {second}");
            found.push(Leftover::from_description(text));
        }
    }
    found
}

/// Returns whether the run has reached the step that marks `node`.
fn has_begun_on(view: &RunView, node: &NodeName) -> bool {
    let marks_node = |step: &StepView| matches!(step.step.kind, StepKind::Cordon | StepKind::NodeRun);
    view.steps
        .iter()
        .any(|step| marks_node(step) && step.attempts > 0 && step.step.node.as_ref() == Some(node))
}

/// Returns the nodes whose maintenance a run that has stopped has begun and not ended.
fn nodes_under_maintenance(view: &RunView, end: RunState) -> BTreeSet<NodeName> {
    if !matches!(end, RunState::Failed | RunState::Interrupted) {
        return BTreeSet::new();
    }
    let mut nodes = BTreeSet::new();
    for step in &view.steps {
        let Some(node) = &step.step.node else { continue };
        let is_over = step.state.is_done_or_skipped();
        match step.step.kind {
            StepKind::Cordon if step.attempts > 0 => {
                nodes.insert(node.clone());
            }
            StepKind::NodeRun if step.attempts > 0 && !is_over => {
                nodes.insert(node.clone());
            }
            StepKind::Uncordon if is_over => {
                nodes.remove(node);
            }
            _ => {}
        }
    }
    nodes
}

fn leftover_conditions(node: &NodeName) -> Leftover {
    let description =
        format!("{node} may have pitstop's maintenance conditions until the run ends or is aborted");
    Leftover { description, change: Some(Change::Tidy(node.clone())) }
}

fn orphaned_conditions(node: &NodeName) -> Leftover {
    let uncordon = cmd!("pitstop uncordon {}", node);
    let description = format!(
        "{node} still has pitstop's maintenance conditions; once it may return to service, run {uncordon}"
    );
    Leftover { description, change: Some(Change::Tidy(node.clone())) }
}

fn leftover_marks(node: &NodeName) -> Leftover {
    let uncordon = cmd!("pitstop uncordon {}", node);
    let description = format!("{node} may still have pitstop's label, annotations or conditions: {uncordon}");
    Leftover { description, change: Some(Change::Tidy(node.clone())) }
}

/// Reports pitstop's load balancer label on a node that someone else has cordoned, because their uncordon will not remove it.
fn orphaned_label(row: &NodeRow) -> Option<Leftover> {
    let is_foreign_cordon = row.cordoned && row.cordon.as_ref().is_none_or(|note| note.run.is_none());
    if !is_foreign_cordon || !row.is_excluded_by_pitstop() {
        return None;
    }
    let remove = cmd!("kubectl label node {} {}", row.name, format!("{EXCLUDE_LABEL}-"));
    let description = format!("{} is still excluded from load balancers: {remove}", row.name);
    Some(Leftover { description, change: Some(Change::Exclude(row.name.clone())) })
}

fn unrecorded_taints(rows: &[&NodeRow], known: &[Leftover]) -> Option<Leftover> {
    let is_known = |node: &NodeName| {
        known.iter().any(|leftover| {
            matches!(&leftover.change, Some(Change::Borrow(TemporaryChange::NodesMarked { nodes })) if nodes.contains(node))
        })
    };
    let tainted = rows.iter().filter(|row| is_tainted(row));
    let nodes: Vec<NodeName> = tainted.map(|row| row.name.clone()).filter(|node| !is_known(node)).collect();
    if nodes.is_empty() {
        return None;
    }
    let taints = TemporaryChange::NodesMarked { nodes };
    Some(Leftover { description: taints.describe_with_command(), change: Some(Change::Borrow(taints)) })
}

fn is_tainted(row: &NodeRow) -> bool {
    row.taints.iter().any(|taint| taint.starts_with(SCHEDULED_TAINT))
}
