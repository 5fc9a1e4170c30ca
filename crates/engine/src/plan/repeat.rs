//! Decides whether a request is the same work as an unfinished run, from today's settings and cluster.

use super::rebuild::replan;
use crate::check::goal::{self, RecordedRun};
use crate::setup::settings::Backends;
use crate::step::boot::earlier_reboot;
use crate::store::journal::{self, Record};
use crate::store::observed_state::fetch_nodes;
use crate::store::spec::RunSpec;
use pitstop_backend::clock::now;
use pitstop_domain::run::goal::Deviation;
use pitstop_domain::run::repeat::{Difference, Likeness, is_reboot_over};
use pitstop_domain::{Failure, GateId, Kind, Request, RollAction, RunState};

/// Whose configuration the requested run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Executor {
    ThisProcess,
    /// A Job may add to the local configuration, and compares its own with the run when it starts.
    Job,
}

/// Names the settings that a new run of the same request would not share with the stored one.
pub fn changed_settings(backends: &Backends, record: &Record, executor: Executor) -> Vec<String> {
    let Some(plan) = record.plan() else { return Vec::new() };
    let stored = RunSpec::of(record, plan, backends);
    let today = RunSpec::capture(&replan(record, plan, backends), backends);
    match executor {
        Executor::ThisProcess => stored.differences(&today, plan, record.is_imported()),
        Executor::Job => stored.lacks(&today),
    }
}

/// Returns why a request with this `likeness` is not the work of `record`.
///
/// Fails if the cluster cannot be read. Starting anew could then repeat a reboot.
pub async fn find_difference(
    backends: &Backends,
    record: &Record,
    likeness: Likeness,
    executor: Executor,
) -> Result<Option<Difference>, Failure> {
    match likeness {
        Likeness::Unrelated | Likeness::Overlapping => return Ok(Some(Difference::Nodes)),
        Likeness::SameWork => return Ok(Some(Difference::Options)),
        Likeness::Identical => {}
    }
    let changed = changed_settings(backends, record, executor);
    if !changed.is_empty() {
        return Ok(Some(Difference::Settings(changed)));
    }

    if let Some(text) = Box::pin(find_lost_result(backends, record)).await? {
        return Ok(Some(Difference::Undone(text)));
    }
    find_finished_reboot(backends, record).await
}

async fn find_lost_result(backends: &Backends, record: &Record) -> Result<Option<String>, Failure> {
    let (finished, mut open): (Vec<Record>, Vec<Record>) =
        journal::read_node_runs(record).into_iter().partition(|run| run.state() == RunState::Done);
    // An undo removes the results on purpose.
    open.retain(|run| run.view.as_ref().is_some_and(|view| !view.steps.iter().any(|step| step.is_undo)));

    for record in std::iter::once(record).chain(&open) {
        let (Some(plan), Some(view)) = (record.plan(), &record.view) else { continue };
        let run = RecordedRun { plan, view, checkpoint: &record.checkpoint };
        for deviation in goal::compare(backends, run, |_| true).await? {
            if let Deviation::Unmet(text) | Deviation::Superseded(text) = deviation {
                return Ok(Some(text));
            }
        }
    }

    // A command may replace its node, so only its node run has recorded which machine it has left.
    if finished.is_empty()
        || !matches!(record.plan().and_then(|plan| plan.roll_action()), Some(RollAction::Command(_)))
    {
        return Ok(None);
    }
    for row in fetch_nodes(backends, &record.header.nodes).await? {
        let run = finished.iter().find(|run| run.header.nodes.contains(&row.name));
        if run.and_then(|run| run.checkpoint.node_uid.as_ref()).is_some_and(|uid| *uid != row.uid) {
            return Ok(Some(format!("{} has been replaced since its command", row.name)));
        }
    }
    Ok(None)
}

async fn find_finished_reboot(backends: &Backends, record: &Record) -> Result<Option<Difference>, Failure> {
    let Some(view) = record.view.as_ref().filter(|view| view.kind == Kind::Reboot) else { return Ok(None) };
    let Some(row) = fetch_nodes(backends, &view.nodes).await?.pop() else { return Ok(None) };

    let checkpoint = &record.checkpoint;
    let has_booted =
        checkpoint.boot.boot_at_start.as_ref().is_some_and(|boot| checkpoint.shows_boot_after(&row, boot));
    let has_begun = has_booted || record.may_have_sent_request();
    Ok(is_reboot_over(&row, has_begun).then_some(Difference::Over(row.name)))
}

/// Waits for a reboot of the stopped run, which could make the admission refuse `request`.
pub async fn await_reboot(backends: &Backends, stopped: &Record, request: &Request, notify: impl Fn(&str)) {
    let is_recent = now().since(stopped.last_activity()) < earlier_reboot::timeout(&backends.settings.timing);
    let is_repair = request.accept.contains_key(GateId::Node.as_str());
    if is_recent && !is_repair && stopped.may_have_sent_request() && request.kind.rules().reboots {
        earlier_reboot::wait(backends, &stopped.header.nodes, notify).await;
    }
}
