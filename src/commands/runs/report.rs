//! `pitstop runs report` and `pitstop runs list --pdbs`.

use crate::domain::base::time::format_duration;
use crate::domain::observe::block_log::BlockTotal;
use crate::domain::{Exit, Failure, RunId};
use crate::engine::report::{self, Detail, Summary};
use crate::engine::{Record, journal, watched_updates};
use crate::output::{Format, print_json, print_line, print_notice};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;

/// The JSON output of `--summary`.
#[derive(Serialize)]
struct SummaryJson<'a> {
    id: &'a RunId,
    context: &'a str,
    /// The result of a completed run, or else its state.
    result: &'a str,
    summary: &'a Summary,
}

#[derive(Serialize)]
struct RankJson<'a> {
    context: &'a str,
    #[serde(flatten)]
    total: BlockTotal,
}

/// Prints the report of a run as Markdown or as one JSON object.
pub fn of_run(state_dir: &Path, record: &Record, detail: Detail, format: Format) -> Result<Exit, Failure> {
    let run = report::run_report(state_dir, record);
    match (format, detail) {
        (Format::Json, Detail::Full) => print_json(&run)?,
        (Format::Json, Detail::Summary | Detail::Brief) => {
            let result = run.result.as_deref().unwrap_or(run.state.label());
            print_json(&SummaryJson { id: &run.id, context: &run.context, result, summary: &run.summary })?;
        }
        (Format::Text, _) => print_line(report::render_report(&run, detail).trim_end())?,
    }
    Ok(Exit::Done)
}

/// Prints the report of a watched update as Markdown or as one JSON object.
pub fn of_update(state_dir: &Path, id: &str, detail: Detail, format: Format) -> Result<Exit, Failure> {
    let update = report::update_report(state_dir, id)?;
    match (format, detail) {
        (Format::Json, Detail::Full) => print_json(&update)?,
        (Format::Json, Detail::Summary | Detail::Brief) => {
            let id = &update.id;
            let context = &update.context;
            let result = &update.result;
            print_json(&SummaryJson { id, context, result, summary: &update.summary })?;
        }
        (Format::Text, _) => print_line(update.to_markdown(detail).trim_end())?,
    }
    Ok(Exit::Done)
}

/// Prints how often and for how long each PDB has blocked, by context.
pub fn rank_pdbs(state_dir: &Path, format: Format) -> Result<Exit, Failure> {
    let history = journal::History::open(state_dir);
    let records = history.all().filter_map(journal::Entry::skim);
    let logs: Vec<_> =
        records.map(|record| (record.header.context, record.checkpoint.drain.blocks)).collect();
    let updates = watched_updates::list(state_dir);
    let of_runs = logs.iter().map(|(context, _)| context);
    let contexts: BTreeSet<&String> = of_runs.chain(updates.iter().map(|(context, _)| context)).collect();

    let mut rows = Vec::new();
    for context in contexts {
        let logs = logs.iter().filter(|(other, _)| other == context).map(|(_, log)| log);
        let updates = updates.iter().filter(|(other, _)| other == context).map(|(_, update)| update);
        rows.extend(report::rank_blocks(logs, updates).into_iter().map(|total| RankJson { context, total }));
    }

    if format == Format::Json {
        rows.iter().try_for_each(print_json)?;
    } else if rows.is_empty() {
        print_notice("No PDB has blocked a run or a watched update on this machine");
    } else {
        let width = rows.iter().map(|row| row.total.budget.to_string().len()).max().unwrap_or(0);
        let line = |[name, count, total, longest, last, context]: [&str; 6]| {
            print_line(&format!(
                "{name:<width$}   {count:>6}   {total:>7}   {longest:>7}   {last:<10}   {context}"
            ))
        };
        line(["PDB", "BLOCKS", "TOTAL", "LONGEST", "LAST", "CONTEXT"])?;

        for RankJson { context, total } in &rows {
            let name = total.budget.to_string();
            let count = total.count.to_string();
            let sum = format_duration(total.total);
            let longest = format_duration(total.longest);
            line([&name, &count, &sum, &longest, &total.last.format_date(), context])?;
        }
    }
    Ok(Exit::Done)
}
