//! What the console shows about a run that is stopping, or that was handed over by or to its user.

use crate::model::Model;
use crate::update::msg::UnfinishedRun;
use pitstop_domain::run::progress::RunView;

/// Returns the unfinished run that left the maintenance lock behind, if it is known.
pub fn run_behind_lock(model: &Model) -> Option<&UnfinishedRun> {
    let id = model.known.cluster.lock.as_ref()?.run.as_ref()?;
    model.known.unfinished.iter().find(|unfinished| unfinished.run == *id)
}

/// Describes a lock that was left for a handover, or returns `None` for any other lock.
pub fn describe_lock(model: &Model) -> Option<String> {
    let lock = model.known.cluster.lock.as_ref().filter(|lock| lock.failure_note.is_some())?;
    let is_own = |run: &RunView| lock.run.as_ref() == Some(&run.id) && run.is_handed_over();
    match run_behind_lock(model).filter(|run| run.handed_over && run.obstacle.is_none()) {
        Some(run) => Some(format!("Handed over by {}", run.holder)),
        None => model.runs.iter().any(is_own).then(|| "Handed over; not resumed yet".to_owned()),
    }
}

/// Describes a run that is aborting, being handed over or handed over, or returns `None` for any other run.
pub fn describe_stop(run: &RunView) -> Option<String> {
    let step = run.current().and_then(|index| run.steps.get(index));
    let label = step.map_or("this step", |view| view.step.kind.label());
    if run.is_handed_over() {
        Some(format!("Handed over: {}", resume_command(run)))
    } else if run.is_handing_over() {
        Some(format!("Handing over after the current step: {label}"))
    } else {
        let undo_step = step.filter(|view| view.is_undo).map_or("stopping the current step", |_| label);
        run.is_aborting().then(|| format!("Aborting: {undo_step}"))
    }
}

/// Returns the command with which a colleague resumes `run`.
pub fn resume_command(run: &RunView) -> String {
    pitstop_domain::cmd!("pitstop runs resume {}", run.id)
}
