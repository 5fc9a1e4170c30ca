//! `pitstop runs list` and `pitstop runs show`.

use crate::backend::clock::now;
use crate::domain::base::text::{pluralize, prefixed};
use crate::domain::base::time::format_duration;
use crate::domain::run::progress::text::step_name;
use crate::domain::run::progress::uncordon_reminder;
use crate::domain::run::result::RunResult;
use crate::domain::run::resume::resume_blocker;
use crate::domain::run::undo::patch_outcomes;
use crate::domain::{
    Exit, Failure, LeftoverChange, LeftoverState, Outcome, Plan, RunState, RunView, Stamp, StepKind,
    StepState,
};
use crate::engine::{Record, journal, remote_runs};
use crate::output::{Format, print_error, print_json, print_line, print_notice, text};
use futures::future::BoxFuture;
use serde::Serialize;
use std::path::Path;

/// How many runs the text format lists by default.
const DEFAULT_LIMIT: usize = 50;

/// A callback that fetches the current state of a run's leftover changes from its cluster, if reachable.
pub type LeftoverCheck<'a> = &'a (dyn Fn(&Record) -> BoxFuture<'a, Vec<LeftoverChange>> + Sync);

/// The JSON form of a leftover change.
#[derive(Debug, Serialize)]
struct LeftoverJson {
    what: String,
    /// The current state: `still_so`, `put_back`, `changed` or `unknown`. Null if it cannot be looked up.
    now: Option<&'static str>,
    #[serde(rename = "words")]
    description: Option<String>,
}

impl From<&LeftoverChange> for LeftoverJson {
    fn from(change: &LeftoverChange) -> Self {
        let now = change.now.as_ref().map(|now| match now {
            LeftoverState::Still => "still_so",
            LeftoverState::PutBack => "put_back",
            LeftoverState::Changed(_) => "changed",
            LeftoverState::Unknown(_) => "unknown",
        });
        Self { what: change.what.clone(), now, description: change.now.as_ref().map(LeftoverState::describe) }
    }
}

/// The JSON form of a run.
#[derive(Debug, Serialize)]
struct RunJson<'a> {
    id: &'a str,
    kind: String,
    nodes: &'a [crate::domain::base::ids::NodeName],
    state: &'static str,
    step: Option<&'static str>,
    started: Stamp,
    ended: Option<Stamp>,
    context: &'a str,
    holder: &'a str,
    left: Vec<String>,
    /// The current state of the leftover changes, according to the cluster. Set only for unsettled runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "leftovers")]
    open_changes: Vec<LeftoverJson>,
    /// Whether the newest journal is in the cluster rather than on this machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    elsewhere: bool,
    /// The time of the last heartbeat from the process on another machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    seen: Option<Stamp>,
    /// Whether the run ended unsuccessfully with leftover changes and must be resumed or aborted.
    unsettled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<&'a RunView>,
}

impl<'a> RunJson<'a> {
    fn new(record: &'a Record, open_changes: &[LeftoverChange], include_view: bool) -> Self {
        let view = record.view.as_ref();
        Self {
            id: record.header.run.as_str(),
            kind: record.header.kind.to_string(),
            nodes: &record.header.nodes,
            state: record.state().label(),
            step: current_step(record).map(StepKind::name),
            started: record.header.at,
            ended: view.and_then(|view| view.ended),
            context: &record.header.context,
            holder: &record.header.holder,
            left: record.describe_leftovers(),
            open_changes: open_changes.iter().map(LeftoverJson::from).collect(),
            elsewhere: record.copy.is_some(),
            seen: record.copy.is_some().then(|| last_heartbeat(record)),
            unsettled: record.is_unsettled(),
            run: view.filter(|_| include_view),
        }
    }
}

fn current_step(record: &Record) -> Option<StepKind> {
    let view = record.view.as_ref()?;
    view.current().and_then(|index| view.steps.get(index)).map(|view| view.step.kind)
}

/// Selects the newest runs of this machine and of the cluster, and every older one that needs attention.
pub fn select(
    state_dir: &Path,
    remote: Vec<Result<Record, Failure>>,
    limit: Option<usize>,
    format: Format,
) -> Vec<Result<Record, Failure>> {
    // Scripts rely on a complete list.
    let limit = limit.unwrap_or(if format == Format::Json { 0 } else { DEFAULT_LIMIT });
    if limit == 0 {
        return remote_runs::merge_runs(journal::list(state_dir), remote);
    }

    let history = journal::History::open(state_dir);
    let copied: Vec<_> = remote.iter().flatten().map(|record| &record.header.run).collect();
    let local = history.read_newest(limit, &copied);
    let mut records = remote_runs::merge_runs(local, remote);

    let mut older = records.split_off(limit.min(records.len()));
    let has_more =
        !older.is_empty() || history.all().filter(|entry| history.is_top_level(entry)).nth(limit).is_some();
    if has_more && format == Format::Text {
        print_notice(&format!(
            "listing the newest {} and any unfinished one; for all, add --limit 0",
            pluralize(limit, "run")
        ));
    }
    older.retain(|record| record.as_ref().map_or(true, |record| record.is_alive || record.is_unsettled()));
    records.extend(older);
    records
}

/// Lists runs, one per line. The leftover changes of unsettled runs are verified against the cluster.
pub async fn list(
    records: Vec<Result<Record, Failure>>,
    check_leftovers: LeftoverCheck<'_>,
    format: Format,
) -> Result<Exit, Failure> {
    if records.is_empty() && format == Format::Text {
        print_line("no runs found in the cluster or on this machine")?;
    }

    for record in records {
        let leftovers = fetch_open_changes(record.as_ref().ok(), check_leftovers).await;
        match (record, format) {
            (Ok(record), Format::Json) => print_json(&RunJson::new(&record, &leftovers, false))?,
            (Ok(record), Format::Text) => {
                print_line(&format_summary(&record))?;
                for text in
                    describe_remote_holder(&record).into_iter().chain(format_unsettled(&record, &leftovers))
                {
                    print_line(&format!("    {text}"))?;
                }
            }
            (Err(failure), Format::Json) => crate::output::print_error_json(&failure),
            (Err(failure), Format::Text) => print_error(&failure),
        }
    }
    Ok(Exit::Done)
}

/// Describes the holder of a run on another machine and whether its process is alive. Returns `None` for a
/// local run.
fn describe_remote_holder(record: &Record) -> Option<String> {
    record.copy.as_ref()?;
    let holder = &record.last_header().holder;
    Some(match &record.lock {
        _ if record.view.as_ref().is_some_and(|view| view.ended.is_some()) => format!("by {holder}"),
        Some(lock) if record.is_alive => format!("in progress: {}", lock.describe(now())),
        Some(_) => format!("by {holder} (lock no longer renewed)"),
        None => format!("by {holder} (lock no longer held)"),
    })
}

fn last_heartbeat(record: &Record) -> Stamp {
    record.lock.as_ref().and_then(|lock| lock.renewed).unwrap_or_default().max(record.last_activity())
}

fn format_unsettled(record: &Record, leftovers: &[LeftoverChange]) -> Vec<String> {
    if !record.is_unsettled() {
        return Vec::new();
    }
    let age = format_duration(now().since(record.last_activity()));
    let mut lines: Vec<String> =
        leftovers.iter().map(|leftovers| format!("change left {age} ago: {}", leftovers.line())).collect();
    lines.extend(recovery_commands(record));
    lines
}

async fn fetch_open_changes(
    record: Option<&Record>,
    check_leftovers: LeftoverCheck<'_>,
) -> Vec<LeftoverChange> {
    match record.filter(|record| record.is_unsettled()) {
        Some(record) => check_leftovers(record).await,
        None => Vec::new(),
    }
}

fn recovery_commands(record: &Record) -> Vec<String> {
    let _target = record.command_target().enter();
    let id = &record.header.run;
    let may_resume = record.view.as_ref().is_some_and(|view| resume_blocker(view).is_none());
    let resume = may_resume.then(|| format!("resume:  {}", crate::cmd!("pitstop runs resume {}", id)));
    resume.into_iter().chain([format!("undo:    {}", crate::cmd!("pitstop runs abort {}", id))]).collect()
}

fn format_summary(record: &Record) -> String {
    let nodes: String =
        record.header.nodes.iter().map(|node| format!(" {node}")).collect::<Vec<_>>().join(",");
    let destination = prefixed(" to ", record.plan().and_then(Plan::destination));
    let mut summary = format!(
        "{}  {:<11} {}  {}{nodes}{destination} in {}",
        text::format_date(record.header.at),
        record.state().label(),
        record.header.run,
        record.view.as_ref().map_or_else(|| record.header.kind.to_string(), RunView::operation_name),
        record.header.context,
    );

    if record.state() != RunState::Done
        && let Some(kind) = current_step(record)
    {
        summary.push_str(&format!(", at step {}", kind.label()));
    }

    let leftovers = record.describe_leftovers();
    if !leftovers.is_empty() {
        summary.push_str(&format!("; {} not reverted", pluralize(leftovers.len(), "change")));
    }
    for outcome in record.view.iter().flat_map(|view| patch_outcomes(view, record.state())) {
        summary.push_str("; ");
        summary.push_str(&outcome);
    }
    summary
}

/// Prints one run in detail: its steps, their results and any leftover changes.
pub async fn show(
    record: &Record,
    check_leftovers: LeftoverCheck<'_>,
    format: Format,
) -> Result<Exit, Failure> {
    let leftovers = fetch_open_changes(Some(record), check_leftovers).await;
    if format == Format::Json {
        print_json(&RunJson::new(record, &leftovers, true))?;
        return Ok(Exit::Done);
    }

    print_line(&format_summary(record))?;
    describe_remote_holder(record).map_or(Ok(()), |text| print_line(&text))?;
    print_line(&format!("by {} (confirmed: {})", record.header.holder, record.header.confirmed))?;
    print_line(&format!("journal {}", record.path.display()))?;

    let _target = record.command_target().enter();
    let missing_flags = record.missing_flags();
    if let Some(flags) = &missing_flags {
        print_line(&format!("note: recorded hints are omitted; other recorded commands require {flags}"))?;
    }

    for (index, view) in record.view.iter().flat_map(|view| &view.steps).enumerate() {
        let status = match &view.state {
            StepState::Pending if view.attempts > 0 => "not finished".to_owned(),
            StepState::Pending => "not started".to_owned(),
            StepState::Running(_) => "in progress".to_owned(),
            StepState::Ended(Outcome::Failed(failure), took) => {
                let causes = failure.causes.iter().map(|cause| format!("\n      cause: {cause}"));
                let hint = failure.hint.iter().filter(|_| missing_flags.is_none());
                let details: String =
                    causes.chain(hint.map(|hint| format!("\n      hint: {hint}"))).collect();
                format!("FAILED: {} ({}){details}", failure.message, format_duration(*took))
            }
            StepState::Ended(outcome, took) => {
                format!(
                    "{} ({})",
                    crate::domain::run::progress::text::describe_outcome(outcome),
                    format_duration(*took)
                )
            }
        };

        let undo = if view.is_undo { "undo: " } else { "" };
        print_line(&format!("{:>2}. {undo}{:<17} {status}", index + 1, step_name(&view.step)))?;
        for gate in view.gates.iter().filter(|gate| !gate.verdict.allows_progress()) {
            print_line(&format!("      {}", text::format_gate(gate)))?;
        }
    }

    for node_run in journal::read_node_runs(record) {
        let text = format_summary(&node_run);
        print_line(&format!("    {text}"))?;
    }
    if let Some(view) = record.view.as_ref().filter(|_| record.state() == RunState::Done) {
        print_line(&RunResult::of(view).headline())?;
        view.goal.iter().flat_map(|goal| &goal.notes).try_for_each(|text| print_line(text))?;
        uncordon_reminder(view).iter().try_for_each(|text| print_line(text))?;
    }
    if let Some(view) = &record.view {
        RunResult::of(view).lost_lines().try_for_each(|text| print_line(&text))?;
    }
    if let Some(failure) = record.view.as_ref().and_then(RunView::goal_failure) {
        print_line(&format!("FAILED: {}", failure.message))?;
    }
    if record.is_torn {
        print_line("the last journal line is truncated (the process was killed)")?;
    }

    let recorded = record.describe_leftovers().into_iter().map(|what| LeftoverChange { what, now: None });
    for leftovers in if leftovers.is_empty() { recorded.collect() } else { leftovers } {
        print_line(&format!("change: {}", leftovers.line()))?;
    }
    if record.is_unsettled() || record.is_unfinished() {
        for text in recovery_commands(record) {
            print_line(&text)?;
        }
    }
    Ok(Exit::Done)
}
