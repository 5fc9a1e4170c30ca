//! States what went wrong in a run: broken components, failed steps and affected applications.

use super::{RunReport, StepReport};
use crate::store::checkpoint::{Checkpoint, RemoteBackup};
use pitstop_backend::host::BACKUP_DIRECTORY;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::observe::impact::{ComponentFault, QuorumOutage, describe_node_outages, whole_seconds};
use pitstop_domain::{Outcome, Stamp, StepKind};

/// Returns the problems of the run and its node runs.
pub(super) fn describe(report: &RunReport) -> Vec<String> {
    let mut problems: Vec<String> =
        report.observed.quorum_outages.iter().map(QuorumOutage::statement).collect();
    for run in report.with_node_runs() {
        problems.extend(run.unmet_goal.clone());
        problems.extend(run.faults.iter().map(|fault| describe_fault(run, fault)));
    }
    problems.extend(describe_node_outages(&report.observed.node_outages));
    problems.extend(report.observed.apps.statements());
    for run in report.with_node_runs() {
        let own_steps = run.steps.iter().filter(|step| step.kind != StepKind::NodeRun);
        problems.extend(own_steps.filter_map(|step| describe_step(run, step)));
    }
    problems
}

/// Returns when the step first succeeded after `at`.
fn success_after(step: &StepReport, at: Stamp) -> Option<Stamp> {
    let successes = step.attempts.iter().filter(|attempt| matches!(attempt.outcome, Some(Outcome::Done(_))));
    successes.filter_map(|attempt| attempt.ended).find(|ended| *ended >= at)
}

fn describe_fault(run: &RunReport, fault: &ComponentFault) -> String {
    let ComponentFault { node, text, from, .. } = fault;
    // A node can be Ready without one of its components, so only the steps after that prove a recovery.
    let later = run.steps.iter().skip(fault.step + 1).filter(|step| step.kind.is_final_check());
    let own = run.steps.get(fault.step).filter(|step| {
        step.kind != StepKind::Back || later.clone().any(|it| success_after(it, *from).is_some())
    });
    let verified = own.into_iter().chain(later).find_map(|step| success_after(step, *from));

    match fault.until.or(verified) {
        Some(until) => format!(
            "{node}: {text} (for about {}, until {}Z)",
            whole_seconds(until.since(*from)),
            until.time_of_day()
        ),
        None => format!(
            "{node}: {text} (for {}, with no recovery observed)",
            whole_seconds(run.as_of.since(*from))
        ),
    }
}

/// Describes a step that has failed, even if a retry succeeded, or a check that it is waiting for.
fn describe_step(run: &RunReport, step: &StepReport) -> Option<String> {
    let subject = format!("{}{}", step.label, prefixed(" of ", step.node.as_ref()));
    let failure = step.attempts.iter().rev().find_map(|attempt| match &attempt.outcome {
        Some(Outcome::Failed(failure)) => Some((failure, attempt.ended?)),
        _ => None,
    });
    if let Some((failure, at)) = failure {
        let sequel = match (&step.outcome, success_after(step, at)) {
            (_, Some(done)) => format!(", and a retry succeeded {} later", whole_seconds(done.since(at))),
            (Some(Outcome::Skipped(_)), None) => ", and was skipped".to_owned(),
            (_, None) => String::new(),
        };
        return Some(format!("{subject} failed ({}){sequel}", failure.message));
    }

    if let Some(Outcome::Warned(warning)) = &step.outcome {
        return step.kind.is_final_check().then(|| format!("{subject}: {warning}"));
    }

    // Without SSH, no component is traced, and the checks are the only evidence.
    let attempt = step.attempts.last().filter(|attempt| attempt.ended.is_none() && run.faults.is_empty())?;
    let waited = run.as_of.since(attempt.began);
    let failing =
        step.gates.iter().find(|it| !it.gate.verdict.allows_progress() && waited.as_secs() >= 60)?;
    Some(format!(
        "{subject} has waited {} for the check {}",
        whole_seconds(waited),
        failing.gate.name.as_str()
    ))
}

/// Returns where the run's etcd snapshots are.
pub(super) fn snapshots(checkpoint: &Checkpoint) -> Vec<String> {
    match &checkpoint.backup.remote_backup {
        Some(RemoteBackup::Store { destination, file }) => vec![format!("{file} in {destination}")],
        Some(RemoteBackup::Host { node, directory, file }) => {
            vec![format!("{BACKUP_DIRECTORY}/{directory}/{file} on {node}")]
        }
        None => {
            let paths = checkpoint.backup.snapshot.iter().chain(checkpoint.backup.other_snapshots.values());
            paths.map(|path| path.display().to_string()).collect()
        }
    }
}
