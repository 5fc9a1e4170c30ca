//! Stores simulation results, so that a real run can be compared with the last simulation of the same
//! operation on the same nodes.

use super::journal::{self, Record};
use pitstop_backend::input_file;
use pitstop_backend::state_file::{create_private_dir, write_atomic};
use pitstop_domain::health::upgrade::PastUpgrade;
use pitstop_domain::{Kind, NodeName, Plan, Rehearsal, RollAction, RunState, StepKind, StepState, StepView};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How many of the newest runs a simulation's timings are based on.
const MAX_SAMPLES: usize = 50;
/// How many of the newest rolls are searched for upgrades.
const MAX_ROLLS: usize = 100;

fn result_path(state_dir: &Path, context: &str, kind: &str, nodes: &[NodeName]) -> PathBuf {
    let mut nodes: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    nodes.sort_unstable();
    let digest = Sha256::digest(format!("{context}\n{kind}\n{}", nodes.join("\n")));
    let name: String = digest.iter().take(12).map(|byte| format!("{byte:02x}")).collect();
    state_dir.join("rehearsals").join(format!("{name}.json"))
}

/// Returns the key of the simulated operation. It distinguishes upgrades from reboots, whose durations
/// differ, but ignores the version.
fn operation_key(kind: Kind, action: &RollAction) -> String {
    match action {
        RollAction::Reboot => kind.to_string(),
        RollAction::Upgrade(upgrade) if upgrade.reboots => format!("{kind} upgrade-reboot"),
        RollAction::Upgrade(_) => format!("{kind} upgrade"),
        other => format!("{kind} {other}"),
    }
}

/// Lists the upgrades in this machine's journals, newest first.
pub fn past_upgrades(state_dir: &Path) -> Vec<PastUpgrade> {
    let history = journal::History::open(state_dir);
    let is_upgrade = |plan: Plan| matches!(plan.roll_action(), Some(RollAction::Upgrade(_)));
    let rolls = history.all().filter(|entry| entry.is(Kind::Roll)).take(MAX_ROLLS);
    let upgrades = rolls.filter(|entry| entry.plan().is_some_and(is_upgrade));
    let records = upgrades.filter_map(journal::Entry::skim).filter(|record| !record.is_alive);
    let upgrade = |record: Record| {
        let view = record.view.as_ref()?;
        let RollAction::Upgrade(upgrade) = &view.roll.as_ref()?.options.action else { return None };
        Some(PastUpgrade {
            to: upgrade.to,
            context: record.header.context.clone(),
            is_done: record.state() == RunState::Done,
            ended: view.ended.unwrap_or(record.header.at),
        })
    };
    records.filter_map(upgrade).collect()
}

/// Saves a simulation result atomically, replacing any earlier one for the same operation and nodes.
pub fn save(state_dir: &Path, simulation: &Rehearsal) -> std::io::Result<()> {
    let operation = operation_key(simulation.kind, &simulation.action);
    let path = result_path(state_dir, &simulation.context, &operation, &simulation.nodes);
    if let Some(dir) = path.parent() {
        create_private_dir(dir)?;
    }
    write_atomic(&path, |out| Ok(serde_json::to_writer(out, simulation)?))
}

/// Reads the newest runs of these kinds in `context`, as many as a simulation needs for its timings.
pub fn sample_runs(state_dir: &Path, context: &str, kinds: &[Kind]) -> Vec<Record> {
    let history = journal::History::open(state_dir);
    let entries = history.recent_in(context).filter(|entry| kinds.iter().any(|kind| entry.is(*kind)));
    entries.take(MAX_SAMPLES).filter_map(journal::Entry::skim).collect()
}

/// Returns the median time from going down to being Ready again over the recorded reboots in `context`, or
/// `None` if there are none.
pub fn median_reboot_time(state_dir: &Path, context: &str) -> Option<Duration> {
    let views = sample_runs(state_dir, context, &[Kind::Reboot]).into_iter().filter_map(|record| record.view);
    let return_time = |step: &StepView| match step.state {
        StepState::Ended(_, took) if step.step.kind == StepKind::Back && step.state.is_done() => Some(took),
        _ => None,
    };
    let durations = views.filter_map(|view| view.steps.iter().find_map(return_time));
    let mut durations: Vec<Duration> = durations.collect();
    durations.sort_unstable();
    durations.get(durations.len() / 2).copied()
}

/// Annotates a plan's steps with the results of the matching simulation, if there is one.
pub fn annotate_plan(state_dir: &Path, context: &str, plan: &mut Plan) {
    let action = plan.roll_action().cloned().unwrap_or_default();
    let path = result_path(state_dir, context, &operation_key(plan.kind, &action), &plan.nodes);
    let Ok(bytes) = input_file::read(&path, input_file::STATE) else { return };
    match serde_json::from_slice::<Rehearsal>(&bytes) {
        Ok(simulation) => simulation.annotate_plan(plan),
        Err(error) => tracing::warn!("{} is not a valid simulation result: {error}", path.display()),
    }
}
