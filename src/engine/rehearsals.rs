//! Rehearsals are kept, so that the real run can be held against them: the last one of the same run on the same nodes.

use super::journal::{self, Record};
use crate::backend::state_file::{create_private_dir, write_atomic};
use crate::domain::plan::{Kind, Plan, StepKind};
use crate::domain::rehearsal::Rehearsal;
use crate::domain::roll::RollAction;
use crate::domain::run::{Outcome, RunState, RunView, StepState};
use crate::domain::upgrade::PastUpgrade;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// So many of the newest reboots count.
const NEWEST: usize = 50;

fn place<'a>(state_dir: &Path, context: &str, kind: &str, nodes: impl Iterator<Item = &'a str>) -> PathBuf {
    let mut nodes: Vec<&str> = nodes.collect();
    nodes.sort_unstable();
    let digest = Sha256::digest(format!("{context}\n{kind}\n{}", nodes.join("\n")));
    let name: String = digest.iter().take(12).map(|byte| format!("{byte:02x}")).collect();
    state_dir.join("rehearsals").join(format!("{name}.json"))
}

/// What was played: an upgrade takes its time and a reboot another, whatever the version.
fn what(kind: Kind, action: &RollAction) -> String {
    match action {
        RollAction::Reboot => kind.to_string(),
        RollAction::Upgrade(upgrade) if upgrade.reboots => format!("{kind} upgrade-reboot"),
        RollAction::Upgrade(_) => format!("{kind} upgrade"),
        other => format!("{kind} {other}"),
    }
}

/// The upgrades that journals of this machine tell of, the newest first.
pub fn past_upgrades(state_dir: &Path) -> Vec<PastUpgrade> {
    let records = journal::list(state_dir).into_iter().flatten().filter(|record| !record.is_alive);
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

pub fn keep(state_dir: &Path, rehearsal: &Rehearsal) -> std::io::Result<()> {
    let nodes = rehearsal.nodes.iter().map(|node| node.as_str());
    let path = place(state_dir, &rehearsal.context, &what(rehearsal.kind, &rehearsal.action), nodes);
    if let Some(dir) = path.parent() {
        create_private_dir(dir)?;
    }
    write_atomic(&path, |out| Ok(serde_json::to_writer(out, rehearsal)?))
}

/// How long the hosts of a context take from going down until their node is Ready again: the median of the reboots that are on
/// record; `None` = there are none.
pub fn reboot_takes(state_dir: &Path, context: &str) -> Option<Duration> {
    let records = journal::list_all(state_dir).into_iter().flatten();
    let views = records.filter(|record| record.header.context == context).filter_map(|record| record.view);
    let took = |view: RunView, kind: StepKind| {
        view.steps.into_iter().find_map(|step| match step.state {
            StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), took) if step.step.kind == kind => {
                Some(took)
            }
            _ => None,
        })
    };
    let mut all: Vec<Duration> = views.filter_map(|view| took(view, StepKind::Back)).take(NEWEST).collect();
    all.sort_unstable();
    all.get(all.len() / 2).copied()
}

/// Writes beside the steps of a plan what the rehearsal of the same run said; nothing when there was none.
pub fn recall(state_dir: &Path, context: &str, plan: &mut Plan) {
    let nodes = plan.nodes.iter().map(|node| node.as_str());
    let action = plan.roll.as_ref().map(|roll| roll.options.action.clone()).unwrap_or_default();
    let path = place(state_dir, context, &what(plan.kind, &action), nodes);
    let Ok(bytes) = fs::read(&path) else { return };
    match serde_json::from_slice::<Rehearsal>(&bytes) {
        Ok(rehearsal) => rehearsal.tell(plan),
        Err(error) => tracing::warn!("{} is no rehearsal: {error}", path.display()),
    }
}
