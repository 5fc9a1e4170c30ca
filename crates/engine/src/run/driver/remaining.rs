//! Lists what a run leaves changed, from its record and one reading of the cluster. Nothing here performs
//! I/O.
//!
//! A journal can be outdated, a request can take effect late, and another process can drive the same run.
//! Therefore the cluster decides, and what cannot be read is never reported as unchanged.

use crate::store::change_status::cordon_state;
use pitstop_domain::cluster::host::HOST_POD_LABEL;
use pitstop_domain::cluster::node::condition::NodeCondition;
use pitstop_domain::cluster::node::load_balancer::EXCLUDE_LABEL;
use pitstop_domain::cluster::temporary_change::SCHEDULED_TAINT;
use pitstop_domain::run::state_diff::StateSnapshot;
use pitstop_domain::run::undo::{collect_leftovers, is_cordon_unconfirmed, marked_lock_leftover};
use pitstop_domain::{
    Change, Leftover, LeftoverState, NodeName, NodeRow, RollView, RunId, RunState, RunView, StepKind,
    StepView, TemporaryChange, cmd,
};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(super) enum Reading<T> {
    Known(T),
    Unknown,
    /// The run cannot have changed this.
    #[default]
    Unaffected,
}

/// The cluster at the end of a run.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// Those of the run's nodes that exist.
    pub nodes: Reading<Vec<NodeRow>>,
    /// The run that holds the maintenance lock.
    pub lock: Reading<Option<RunId>>,
    pub host_pods: Reading<Vec<TemporaryChange>>,
}

/// The requests that have had no response.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    /// Those that can still take effect.
    pub pending: Vec<Change>,
    /// The host pods that were requested, each with whether the request can still take effect.
    pub host_pods: Vec<(TemporaryChange, bool)>,
    /// The nodes whose conditions could not be removed.
    pub uncleared: BTreeSet<NodeName>,
}

/// A run that is ending, as this process has recorded it.
pub(super) struct EndingRun {
    pub view: Arc<RunView>,
    pub end: RunState,
    pub is_resumed: bool,
    /// Whether its cordons are its intended result.
    pub keeps_cordons: bool,
    pub has_released_lock: bool,
    pub initial: Option<StateSnapshot>,
    /// The counts of stopped runs that it could not restore.
    pub inherited: Vec<TemporaryChange>,
}

/// Returns everything that the run leaves changed. An empty list means that it is known to leave nothing.
pub(super) fn leftovers(run: &EndingRun, observed: &Observed, unanswered: &Unanswered) -> Vec<Leftover> {
    let mut found = run.recorded(&observed.nodes);
    if !run.has_released_lock {
        found.extend(marked_lock_leftover(&run.view));
    }
    // A roll answers for its node runs.
    if run.view.parent.is_some() {
        return found;
    }

    match &observed.nodes {
        _ if !run.view.kind.rules().drains => {}
        Reading::Known(rows) => run.add_node_marks(rows, &mut found),
        Reading::Unknown => run.add_possible_marks(&unanswered.uncleared, &mut found),
        Reading::Unaffected => {}
    }

    if run.is_resumed && run.end != RunState::Done {
        let node_runs = run
            .view
            .roll
            .iter()
            .flat_map(|roll| &roll.node_runs)
            .filter_map(|node_run| node_run.child.as_deref());
        found.extend(node_runs.chain([&*run.view]).flat_map(hooks_in_doubt));
    }
    for change in &run.inherited {
        add(&mut found, Change::Borrow(change.clone()), change.describe_with_command());
    }
    add_host_pods(&observed.host_pods, unanswered, &mut found);

    let show = cmd!("pitstop runs show {}", run.view.id);
    if matches!(&observed.lock, Reading::Known(Some(holder)) if *holder == run.view.id) {
        add(
            &mut found,
            Change::TakeLock,
            format!("another process of this run holds the maintenance lock; run {show}"),
        );
    }

    // A stopped run with leftovers needs an abort anyway, which waits for these requests and reads the
    // cluster again.
    if found.is_empty() || run.end == RunState::Aborted {
        run.add_pending(&unanswered.pending, &mut found);
    }
    if found.is_empty() {
        found.extend(describe_unknown(observed, &show).map(Leftover::from_description));
    }
    found
}

fn describe_unknown(observed: &Observed, show: &str) -> Option<String> {
    let (what, command) = match observed {
        Observed { nodes: Reading::Unknown, .. } => ("nodes", cmd!("pitstop check")),
        Observed { host_pods: Reading::Unknown, .. } => {
            ("host pods", cmd!("kubectl get pods -A -l {}", HOST_POD_LABEL))
        }
        Observed { lock: Reading::Unknown, .. } => ("lock", show.to_owned()),
        Observed { .. } => return None,
    };
    Some(format!("unknown, because the {what} could not be read; run {command}"))
}

fn lists(found: &[Leftover], change: &Change) -> bool {
    found.iter().any(|leftover| leftover.change.as_ref() == Some(change))
}

fn add(found: &mut Vec<Leftover>, change: Change, description: String) {
    if !lists(found, &change) {
        found.push(Leftover { description, change: Some(change) });
    }
}

/// A process creates its first host pod before it has the lock, and its journal may never reach the cluster.
fn add_host_pods(listed: &Reading<Vec<TemporaryChange>>, unanswered: &Unanswered, found: &mut Vec<Leftover>) {
    if let Reading::Known(pods) = listed {
        for pod in pods {
            add(found, Change::Borrow(pod.clone()), pod.describe_with_command());
        }
    }

    for (pod, is_pending) in &unanswered.host_pods {
        if *is_pending || matches!(listed, Reading::Unknown) {
            add(
                found,
                Change::Borrow(pod.clone()),
                format!("a request without a response may create a privileged pod: {}", pod.revert_command()),
            );
        }
    }
}

/// Returns whether a node has marks that came with a cordon which is gone.
pub(super) fn has_stale_marks(row: &NodeRow) -> bool {
    row.has_stale_marks || row.has_stale_annotations
}

impl EndingRun {
    /// Returns the recorded changes other than the lock. A cordon may never have been applied, or may have
    /// been removed since.
    pub(super) fn recorded(&self, nodes: &Reading<Vec<NodeRow>>) -> Vec<Leftover> {
        let mut found = Vec::new();
        for mut leftover in collect_leftovers(&self.view, self.end) {
            if let (Some(Change::Cordon(node)), Reading::Known(rows)) = (&leftover.change, nodes) {
                let row = rows.iter().find(|row| row.name == *node);
                let later = match row.map(|row| cordon_state(row, &self.view.run_ids())) {
                    Some(LeftoverState::Still | LeftoverState::Unknown(_)) => None,
                    _ if is_cordon_unconfirmed(&self.view, node) && !row.is_some_and(has_stale_marks) => {
                        continue;
                    }
                    Some(LeftoverState::PutBack) => Some(
                        "another user or tool uncordoned it; abort the run to remove pitstop's annotations"
                            .to_owned(),
                    ),
                    Some(LeftoverState::Changed(message)) => Some(message),
                    None => Some("the node was deleted".to_owned()),
                };

                if let Some(later) = later {
                    leftover.description = format!("{node} was cordoned by this run; later, {later}");
                }
            }
            found.push(leftover);
        }
        found
    }

    /// Returns whether the marks on the run's nodes can be its own. A run that was refused has set none.
    pub(super) fn has_begun(&self) -> bool {
        let has_cordoned =
            self.view.steps.iter().any(|it| it.step.kind == StepKind::Cordon && it.attempts > 0);
        self.is_resumed
            || has_cordoned
            || self.view.roll.iter().flat_map(|roll| &roll.node_runs).any(|node_run| node_run.run.is_some())
    }

    fn add_node_marks(&self, rows: &[NodeRow], found: &mut Vec<Leftover>) {
        let is_meant_to_stay = self.end == RunState::Done && self.keeps_cordons;
        let unfinished = nodes_under_maintenance(&self.view, self.end);
        let has_begun = self.has_begun();
        for row in rows {
            let node = &row.name;
            if !is_meant_to_stay {
                found.extend(self.unrecorded_cordon(row, found));
            }
            if has_begun && !is_meant_to_stay && !lists(found, &Change::Exclude(node.clone())) {
                found.extend(orphaned_label(row));
            }

            // Conditions are reported with their cordon, but a run also sets them on a node that someone else
            // has cordoned.
            if lists(found, &Change::Cordon(node.clone())) && !is_meant_to_stay {
                continue;
            }

            let has_conditions = row.cordoned && row.conditions.iter().any(NodeCondition::is_own);
            if has_conditions && unfinished.contains(node) {
                found.push(leftover_conditions(node));
            } else if has_conditions
                && !is_meant_to_stay
                && !row.is_cordoned_for_maintenance()
                && (self.is_resumed || has_begun_on(&self.view, node))
            {
                found.push(orphaned_conditions(node));
            } else if has_begun && has_stale_marks(row) {
                found.push(leftover_marks(node));
            }
        }

        // A query sets no taints, unless an earlier process started the roll.
        if self.view.roll.is_some() && (self.is_resumed || !self.view.is_query()) {
            found.extend(unrecorded_taints(rows, found));
        }
    }

    fn add_possible_marks(&self, uncleared: &BTreeSet<NodeName>, found: &mut Vec<Leftover>) {
        // An aborted node run keeps the cordon of a node that is not verified.
        let node_runs = self.view.roll.iter().flat_map(|roll| &roll.node_runs);
        for leftover in node_runs.filter_map(|it| it.child.as_deref()).flat_map(RunView::leftovers) {
            if let Some(change @ (Change::Cordon(_) | Change::Exclude(_) | Change::Guard(_))) =
                leftover.change
            {
                add(found, change, leftover.description);
            }
        }

        found.extend(uncleared.iter().map(leftover_marks));
        for node in nodes_under_maintenance(&self.view, self.end).difference(uncleared) {
            if !lists(found, &Change::Cordon(node.clone())) {
                found.push(leftover_conditions(node));
            }
        }
    }

    fn add_pending(&self, pending: &[Change], found: &mut Vec<Leftover>) {
        let next = match self.end {
            RunState::Aborted => format!("in a minute, run {}", cmd!("pitstop check")),
            _ => format!("run {}", cmd!("pitstop runs abort {}", self.view.id)),
        };
        for change in pending {
            add(
                found,
                change.clone(),
                format!("a request without a response may still {}; {next}", change.describe()),
            );
        }
    }

    fn unrecorded_cordon(&self, row: &NodeRow, known: &[Leftover]) -> Option<Leftover> {
        let node = &row.name;
        let note = row.cordon.as_ref()?;
        let run = note.run.as_ref()?;
        let change = Some(Change::Cordon(node.clone()));

        // The Node does not name the roll of a node run, so any cordon of pitstop's that is new since the
        // start may be one.
        let initial = self.initial.as_ref().and_then(|initial| initial.nodes.get(node));

        // The view forgets the earlier runs of a node that was postponed.
        let was_postponed =
            |roll: &RollView| roll.node_runs.iter().any(|it| it.node == *node && it.postponed > 0);
        let may_be_unknown =
            self.view.roll.as_deref().is_some_and(|roll| self.is_resumed || was_postponed(roll));
        let may_be_node_run = may_be_unknown && initial.is_none_or(|initial| !initial.cordoned);
        if !(self.view.run_ids().contains(run) || may_be_node_run)
            || known.iter().any(|it| it.change == change)
        {
            return None;
        }

        let holder = &note.holder;
        let uncordon = cmd!("pitstop uncordon {}", node);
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
            let first = &first.step.command;
            let second = &second.step.command;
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

/// Reports pitstop's load balancer label on a node that someone else has cordoned, because their uncordon
/// will not remove it.
fn orphaned_label(row: &NodeRow) -> Option<Leftover> {
    let is_foreign_cordon = row.cordoned && row.cordon.as_ref().is_none_or(|note| note.run.is_none());
    if !is_foreign_cordon || !row.is_excluded_by_pitstop() {
        return None;
    }
    let remove = cmd!("kubectl label node {} {}", row.name, format!("{EXCLUDE_LABEL}-"));
    let description = format!("{} is still excluded from load balancers: {remove}", row.name);
    Some(Leftover { description, change: Some(Change::Exclude(row.name.clone())) })
}

fn unrecorded_taints(rows: &[NodeRow], known: &[Leftover]) -> Option<Leftover> {
    let is_known = |node: &NodeName| {
        known.iter().any(|leftover| match &leftover.change {
            Some(Change::Borrow(TemporaryChange::NodesMarked { nodes })) => nodes.contains(node),
            _ => false,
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

pub(super) fn is_tainted(row: &NodeRow) -> bool {
    row.taints.iter().any(|taint| taint.starts_with(SCHEDULED_TAINT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use Reading::{Known, Unaffected, Unknown};
    use serde_json::json;

    fn aborted_reboot() -> EndingRun {
        let view = json!({"op": 1, "id": "r", "kind": "reboot", "nodes": ["w"], "state": "running", "automatic": false, "started": 0, "steps": [], "left": [], "recorded": []});
        EndingRun {
            view: Arc::new(serde_json::from_value(view).expect("a view")),
            end: RunState::Aborted,
            is_resumed: true,
            keeps_cordons: false,
            has_released_lock: true,
            initial: None,
            inherited: Vec::new(),
        }
    }

    #[test]
    fn believes_the_cluster_and_never_takes_unknown_for_unchanged() {
        let clean = NodeRow::placeholder("w".into());
        let cordoned_by = |run: &str| NodeRow {
            cordoned: true,
            cordon: serde_json::from_value(json!({"holder": "ann", "run": run})).expect("a note"),
            ..clean.clone()
        };

        let marked = NodeRow { has_stale_marks: true, ..clean.clone() };
        let cordon = Change::Cordon("w".into());
        // The nodes, the lock, the host pods, the pending requests, and what remains. `None` stands for
        // "unknown".
        let cases = [
            (Known(vec![clean.clone()]), Known(None), Known(vec![]), vec![], vec![]),
            (Unaffected, Unaffected, Unaffected, vec![], vec![]),
            (Known(vec![]), Known(Some("other".into())), Unaffected, vec![], vec![]),
            (Known(vec![cordoned_by("other")]), Known(None), Unaffected, vec![], vec![]),
            (
                Known(vec![cordoned_by("r")]),
                Known(None),
                Unaffected,
                vec![cordon.clone()],
                vec![Some(cordon.clone())],
            ),
            (Known(vec![marked]), Known(None), Unaffected, vec![], vec![Some(Change::Tidy("w".into()))]),
            (Known(vec![]), Known(Some("r".into())), Unaffected, vec![], vec![Some(Change::TakeLock)]),
            (Known(vec![clean.clone()]), Known(None), Unaffected, vec![cordon.clone()], vec![Some(cordon)]),
            (Unknown, Known(None), Unaffected, vec![], vec![None]),
            (Known(vec![]), Unknown, Unaffected, vec![], vec![None]),
            (Known(vec![]), Known(None), Unknown, vec![], vec![None]),
        ];

        for (nodes, lock, host_pods, pending, expected) in cases {
            let observed = Observed { nodes, lock, host_pods };
            let found =
                leftovers(&aborted_reboot(), &observed, &Unanswered { pending, ..Unanswered::default() });
            assert_eq!(found.into_iter().map(|it| it.change).collect::<Vec<_>>(), expected, "{observed:?}");
        }
    }

    #[test]
    fn unreadable_nodes_are_unknown_however_the_run_ends() {
        for end in [RunState::Done, RunState::Failed, RunState::Interrupted, RunState::Aborted] {
            let run = EndingRun { end, is_resumed: false, ..aborted_reboot() };
            assert_eq!(
                leftovers(&run, &Observed { nodes: Unknown, ..Observed::default() }, &Unanswered::default())
                    .len(),
                1,
                "{end:?}"
            );
        }
    }
}
