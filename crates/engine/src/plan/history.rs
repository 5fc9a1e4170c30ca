//! Checks that the identity and progress recorded in an in-cluster copy are plausible.

use crate::plan::id::run_id_prefix;
use crate::plan::rebuild::{MAX_DURATION, planned_control_planes, rebuild, rebuild_steps};
use crate::setup::settings::Backends;
use crate::store::journal::{self, Record};
use crate::store::spec::invalid_copy;
use pitstop_domain::{
    Change, ClusterState, Failure, Kind, NodeName, Outcome, Plan, RollAction, RunChange, RunCommand,
    RunEvent, RunId, RunState, RunView, SkipReason, StepKind, StepState, TemporaryChange,
};
use std::collections::{BTreeMap, BTreeSet};

const MAX_ATTEMPTS: u32 = 100_000;

/// Verifies an imported journal and the journals of its nodes, without contacting the cluster.
pub(crate) fn verify(record: &Record, backends: &Backends) -> Result<(), Failure> {
    let invalid = |reason: String| invalid_copy(record, &reason);
    check_journal(record).map_err(invalid)?;
    rebuild_steps(record, None, backends)?;

    let children = child_runs(record).map_err(invalid)?;
    let mut parts = record.copy.iter().flat_map(|copy| copy.runs()).skip(1);
    if let Some(run) = parts.find(|run| !children.contains_key(run)) {
        return Err(invalid(format!("it contains the unrelated run {run}")));
    }

    let directory = journal::directory(&backends.settings.state_dir);
    for (run, node) in children {
        let local = journal::read_node_run(&directory, run)?;
        let copied = record.copy.as_ref().map(|copy| copy.node_run(run)).transpose()?.flatten();
        for child in local.iter().chain(&copied) {
            let header = &child.header;
            if header.parent.as_ref() != Some(&record.header.run)
                || header.nodes != std::slice::from_ref(node)
            {
                return Err(invalid(format!("run {run} is not its node run for {node}")));
            }

            if child.is_imported() && child.view.is_some() {
                check_journal(child).map_err(invalid)?;
                // A finished node run is never executed again.
                if !matches!(child.state(), RunState::Done | RunState::Aborted) {
                    rebuild_steps(child, Some(record), backends)?;
                }
            }
        }
    }
    Ok(())
}

/// Returns every node run that the roll has started, with its node.
fn child_runs(record: &Record) -> Result<BTreeMap<&RunId, &NodeName>, String> {
    let node_of = |index: &usize| {
        let step = record.plan().and_then(|plan| plan.steps.get(*index));
        let node = step.filter(|step| step.kind == StepKind::NodeRun).and_then(|step| step.node.as_ref());
        node.ok_or_else(|| format!("step index {index} is not a node of a roll"))
    };

    let mut children = BTreeMap::new();
    for event in &record.events {
        match &event.change {
            RunChange::NodeRunStarted { step, run } => {
                let node = node_of(step)?;
                if !journal::is_run_id(run) || children.insert(run, node).is_some_and(|other| other != node) {
                    return Err(format!("{:?} is not a valid run ID for {node}", run.as_str()));
                }
            }
            RunChange::Queued { queue, postponed, .. } => {
                queue.iter().chain(postponed).try_for_each(|step| node_of(step).map(drop))?;
                if queue.iter().collect::<BTreeSet<_>>().len() != queue.len() {
                    return Err("a node is queued twice".to_owned());
                }
            }
            _ => {}
        }
    }
    Ok(children)
}

fn check_journal(record: &Record) -> Result<(), String> {
    let Some(RunChange::Planned { plan }) = record.events.first().map(|event| &event.change) else {
        return Err("it does not start with a plan".to_owned());
    };
    if record.events.iter().skip(1).any(|event| matches!(event.change, RunChange::Planned { .. })) {
        return Err("it has more than one plan".to_owned());
    }

    let run = &record.header.run;
    // The user selects a run by its ID, so the ID must describe the run.
    // The ID of a roll may have been chosen before its order.
    let prefix = if plan.kind == Kind::Roll { format!("{}-", plan.kind) } else { run_id_prefix(plan) };
    let is_same_run = run.as_str().starts_with(&prefix)
        && record.events.iter().all(|event| event.run == *run)
        && std::iter::once(&record.header).chain(&record.later_headers).all(|header| {
            (&header.run, header.kind, &header.nodes, &header.parent)
                == (run, plan.kind, &plan.nodes, &plan.parent)
        });

    if !is_same_run {
        return Err(format!("the ID, kind or nodes of {run} do not match its plan"));
    }

    let checkpoint = &record.checkpoint;
    let saved = checkpoint.node.iter().chain(checkpoint.lost.iter().map(|lost| &lost.row));
    let tainted = checkpoint.edits.pending_reverts.iter().flat_map(|change| match change {
        TemporaryChange::NodesMarked { nodes } => nodes.as_slice(),
        _ => &[],
    });

    let cordoned = record.changes.iter().filter_map(|announced| match &announced.change {
        Change::Cordon(node) => Some(node),
        _ => None,
    });
    let mut nodes = saved.map(|row| &row.name).chain(tainted).chain(cordoned);
    if let Some(node) = nodes.find(|node| !plan.nodes.contains(node)) {
        return Err(format!("it refers to {node}, which is not one of its nodes"));
    }
    check_order(record, plan)
}

/// Replays the events and checks that the driver could have produced them.
fn check_order(record: &Record, plan: &Plan) -> Result<(), String> {
    let mut started = BTreeSet::new();
    let mut passed = BTreeSet::new();
    for event in &record.events {
        let (index, outcome) = match &event.change {
            RunChange::StepStarted { step, attempt } if *attempt < MAX_ATTEMPTS => (*step, None),
            RunChange::StepStarted { .. } => return Err("an attempt count is out of range".to_owned()),
            RunChange::StepEnded { step, outcome, .. } => (*step, Some(outcome)),
            RunChange::Decided {
                command: RunCommand::Settle(quiet) | RunCommand::Interval { quiet, .. },
                ..
            } if *quiet > MAX_DURATION => return Err("a duration is out of range".to_owned()),
            _ => continue,
        };

        // Undo steps follow the plan's steps and are never resumed.
        let Some(step) = plan.steps.get(index) else { continue };

        // A run that finds its patch command on the host records that, and announces no change.
        let has_reattached = |event: &RunEvent| match event.change {
            RunChange::Recorded { step, patch: Some(_), .. } => step == index,
            _ => false,
        };
        let has_change = || {
            record.changes.iter().any(|announced| announced.step == index)
                || record.events.iter().any(has_reattached)
        };

        let is_possible = match outcome {
            None => (0..index).all(|at| passed.contains(&at) || plan.steps[at].kind == StepKind::NodeRun),
            Some(Outcome::Done(_) | Outcome::Warned(_)) if step.kind == StepKind::Patch => {
                // The copy of a finished node run omits its changes.
                started.contains(&index) && (has_change() || record.state() == RunState::Done)
            }
            Some(Outcome::Done(_) | Outcome::Warned(_)) => started.contains(&index),
            Some(Outcome::Skipped(SkipReason::LeftOut)) => step.may_skip,
            Some(Outcome::Skipped(SkipReason::NotNeeded(_))) => {
                // The exclude label skips a node before its step starts.
                let may_be_excluded = step.kind == StepKind::NodeRun && step.may_skip;
                started.contains(&index) || step.not_applicable.is_some() || may_be_excluded
            }
            Some(Outcome::Failed(_) | Outcome::Aborted) => continue,
        };

        if !is_possible {
            let label = step.kind.label();
            return Err(format!("the recorded progress of step {} ({label}) is impossible", index + 1));
        }
        if outcome.is_none() { &mut started } else { &mut passed }.insert(index);
    }
    Ok(())
}

/// Checks the node roles and completed reboots recorded in an imported journal against the live cluster. Does
/// nothing for a journal written on this machine.
pub fn check_against_cluster(
    record: &Record,
    backends: &Backends,
    cluster: &ClusterState,
) -> Result<(), Failure> {
    let (Some(plan), Some(view), true) = (record.plan(), &record.view, record.is_imported()) else {
        return Ok(());
    };

    let invalid = |reason: String| Err(invalid_copy(record, &reason));
    let present = || plan.nodes.iter().filter(|node| cluster.nodes.contains_key(*node));
    let actual: BTreeSet<NodeName> =
        present().filter(|node| cluster.hosts_control_plane_or_etcd(node)).cloned().collect();
    let planned = planned_control_planes(plan);
    if let Some(node) = actual.difference(&planned).next()
        && (plan.roll.is_some() || rebuild(record, None, backends, &actual).is_err())
    {
        return invalid(format!("it treats the control-plane node {node} as a worker"));
    }

    // An etcd-only host looks like a worker while etcd is unreachable, and so may a node that is being
    // replaced.
    let mut untouched = view.roll.iter().flat_map(|roll| &roll.node_runs).filter(|entry| entry.run.is_none());
    let is_worker = |node: &NodeName| cluster.nodes.contains_key(node) && !actual.contains(node);
    if let Some(entry) = untouched.find(|entry| planned.contains(&entry.node) && is_worker(&entry.node))
        && cluster.etcd.as_ref().is_some_and(|etcd| etcd.leader().is_some())
    {
        return invalid(format!("it treats the worker {} as a control-plane node", entry.node));
    }

    let is_same_boot = |node: &&NodeName| {
        let before = record.checkpoint.found.as_ref().and_then(|found| found.nodes.get(*node));
        let before = before.map(|found| &found.boot_id);
        let now = cluster.nodes.get(*node);
        now.is_some_and(|row| !row.boot_id.is_empty() && before == Some(&row.boot_id))
    };

    match rebooted_nodes(view).find(is_same_boot) {
        Some(node) => invalid(format!("it records {node} as rebooted, but its boot ID has not changed")),
        None => Ok(()),
    }
}

fn rebooted_nodes(view: &RunView) -> impl Iterator<Item = &NodeName> {
    let is_reboot_roll = view.roll.as_ref().is_some_and(|roll| roll.options.action == RollAction::Reboot);
    let kind = if is_reboot_roll { StepKind::NodeRun } else { StepKind::Back };
    let done = view.steps.iter().filter(move |step| {
        step.step.kind == kind && !step.is_undo && matches!(step.state, StepState::Ended(Outcome::Done(_), _))
    });
    done.filter_map(|step| step.step.node.as_ref())
}
