//! Reads the runs and watched updates in the state directory, for their reports and for the ranking of PDBs.

use super::remedies::Occasion;
use super::{RunReport, UpdateReport};
use crate::setup::watched_updates;
use crate::store::journal::{self, Record};
use pitstop_domain::observe::block_log::{BlockLog, BlockTotal};
use pitstop_domain::observe::watched_update::UPDATE_ID_PREFIX;
use pitstop_domain::{Failure, WatchedUpdate, cmd};
use std::path::Path;

/// Builds the report of a run, with the remedies that were applied on this machine.
pub fn run_report(state_dir: &Path, record: &Record) -> RunReport {
    let remedies = Occasion::of_run(record).map(|occasion| {
        occasion.remedies(&journal::History::open(state_dir).remedies(occasion.from, occasion.to))
    });
    RunReport::with_remedies(record, remedies.unwrap_or_default())
}

/// Returns whether `id` refers to a watched update rather than a run.
pub fn is_update_id(id: &str) -> bool {
    id.starts_with(UPDATE_ID_PREFIX)
}

/// Builds the report of the newest watched update whose ID starts with `id`.
pub fn update_report(state_dir: &Path, id: &str) -> Result<UpdateReport, Failure> {
    let is_match =
        |(_, update): &(String, WatchedUpdate)| update.id().is_some_and(|own| own.as_str().starts_with(id));
    let found = watched_updates::list(state_dir).into_iter().find(is_match);
    let report = found.and_then(|(context, update)| {
        let remedies =
            journal::History::open(state_dir).remedies(update.began()?, pitstop_domain::Stamp(i64::MAX));
        UpdateReport::new(&update, &context, &remedies)
    });

    report.ok_or_else(|| {
        failure!(NotFound, "watched update {id:?} not found on this machine").with_hint(format!(
            "an update is saved while the console or {} runs, without a selector or target",
            cmd!("pitstop watch")
        ))
    })
}

/// Ranks the PDBs that have blocked runs and watched `updates`.
pub fn rank_blocks<'a>(
    of_runs: impl Iterator<Item = &'a BlockLog>,
    updates: impl Iterator<Item = &'a WatchedUpdate>,
) -> Vec<BlockTotal> {
    let mut all = BlockLog::default();
    for log in of_runs.chain(updates.map(|update| &update.blocks)) {
        all.merge(log);
    }
    all.totals()
}
