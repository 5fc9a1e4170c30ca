//! `pitstop runs`: lists and shows past runs from their journals.

use super::{Exit, Format, complain, json, line, text};
use crate::backend::clock::now;
use crate::domain::open_change::{OpenChange, OpenState};
use crate::domain::plan::StepKind;
use crate::domain::report::Report;
use crate::domain::resume::obstacle;
use crate::domain::run::text::doing;
use crate::domain::run::{Outcome, RunState, RunView, StepState, later, told_result};
use crate::domain::text::count;
use crate::domain::time::{Stamp, brief};
use crate::domain::undo::patch_outcomes;
use crate::engine::account::{RunReport, markdown};
use crate::engine::journal::{self, Record};
use futures::future::BoxFuture;
use serde::Serialize;

/// A callback that fetches the current state of a run's leftover changes from its cluster, if reachable.
pub type LeftoverCheck<'a> = &'a (dyn Fn(&Record) -> BoxFuture<'a, Vec<OpenChange>> + Sync);

/// The JSON form of a leftover change.
#[derive(Debug, Serialize)]
struct LeftPage {
    what: String,
    /// The current state: `still_so`, `put_back`, `changed` or `unknown`. Null if it cannot be looked up.
    now: Option<&'static str>,
    words: Option<String>,
}

impl From<&OpenChange> for LeftPage {
    fn from(one: &OpenChange) -> Self {
        let now = one.now.as_ref().map(|now| match now {
            OpenState::Still => "still_so",
            OpenState::PutBack => "put_back",
            OpenState::Changed(_) => "changed",
            OpenState::Unknown(_) => "unknown",
        });
        Self { what: one.what.clone(), now, words: one.now.as_ref().map(OpenState::words) }
    }
}

/// The JSON form of a run.
#[derive(Debug, Serialize)]
struct RunJson<'a> {
    id: &'a str,
    kind: String,
    nodes: &'a [crate::domain::ids::NodeName],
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
    open_changes: Vec<LeftPage>,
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
    fn new(record: &'a Record, open_changes: &[OpenChange], is_whole: bool) -> Self {
        let view = record.view.as_ref();
        Self {
            id: record.header.run.as_str(),
            kind: record.header.kind.to_string(),
            nodes: &record.header.nodes,
            state: record.state().word(),
            step: step(record).map(StepKind::name),
            started: record.header.at,
            ended: view.and_then(|view| view.ended),
            context: &record.header.context,
            holder: &record.header.holder,
            left: record.left(),
            open_changes: open_changes.iter().map(LeftPage::from).collect(),
            elsewhere: record.copy.is_some(),
            seen: record.copy.is_some().then(|| last_sign(record)),
            unsettled: record.is_unsettled(),
            run: view.filter(|_| is_whole),
        }
    }
}

fn step(record: &Record) -> Option<StepKind> {
    let view = record.view.as_ref()?;
    view.current().and_then(|index| view.steps.get(index)).map(|view| view.step.kind)
}

/// Lists runs, one per line. The leftover changes of unsettled runs are verified against the cluster.
pub async fn list(
    records: Vec<Result<Record, Report>>,
    look: LeftoverCheck<'_>,
    format: Format,
) -> Result<Exit, Report> {
    if records.is_empty() && format == Format::Text {
        line("no runs in the cluster, and none on this machine")?;
    }
    for record in records {
        let left = open_changes(record.as_ref().ok(), look).await;
        match (record, format) {
            (Ok(record), Format::Json) => json(&RunJson::new(&record, &left, false))?,
            (Ok(record), Format::Text) => {
                line(&summary(&record))?;
                for words in elsewhere(&record).into_iter().chain(unsettled(&record, &left)) {
                    line(&format!("    {words}"))?;
                }
            }
            (Err(report), Format::Json) => super::complain_in_json(&report),
            (Err(report), Format::Text) => complain(&report),
        }
    }
    Ok(Exit::Done)
}

/// Describes the holder of a run on another machine and whether its process is alive. Returns `None` for a local run.
fn elsewhere(record: &Record) -> Option<String> {
    record.copy.as_ref()?;
    let holder = &record.last_header().holder;
    Some(match &record.lock {
        _ if record.view.as_ref().is_some_and(|view| view.ended.is_some()) => format!("by {holder}"),
        Some(lock) if record.is_alive => format!("under way: {}", lock.words(now())),
        Some(_) => format!("by {holder}, who no longer renews the lock"),
        None => format!("by {holder}, who no longer holds the lock"),
    })
}

fn last_sign(record: &Record) -> Stamp {
    record.lock.as_ref().and_then(|lock| lock.renewed).unwrap_or_default().max(record.last_sign())
}

fn unsettled(record: &Record, left: &[OpenChange]) -> Vec<String> {
    if !record.is_unsettled() {
        return Vec::new();
    }
    let age = brief(now().since(record.last_sign()));
    let mut words: Vec<String> = left.iter().map(|left| format!("left {age} ago: {}", left.line())).collect();
    words.extend(commands(record));
    words
}

async fn open_changes(record: Option<&Record>, look: LeftoverCheck<'_>) -> Vec<OpenChange> {
    match record.filter(|record| record.is_unsettled()) {
        Some(record) => look(record).await,
        None => Vec::new(),
    }
}

fn commands(record: &Record) -> Vec<String> {
    let _target = record.command_target().enter();
    let id = &record.header.run;
    let may_resume = record.view.as_ref().is_some_and(|view| obstacle(view).is_none());
    let resume = may_resume.then(|| format!("resume:  {}", crate::cmd!("pitstop runs resume {}", id)));
    resume.into_iter().chain([format!("undo:    {}", crate::cmd!("pitstop runs abort {}", id))]).collect()
}

fn summary(record: &Record) -> String {
    let nodes: String =
        record.header.nodes.iter().map(|node| format!(" {node}")).collect::<Vec<_>>().join(",");
    let mut words = format!(
        "{}  {:<11} {}  {}{nodes} in {}",
        text::date(record.header.at),
        record.state().word(),
        record.header.run,
        record.plan().map_or_else(
            || record.header.kind.to_string(),
            |plan| { doing(plan.kind, plan.roll.as_ref().map(|roll| &roll.options.action)) }
        ),
        record.header.context,
    );
    if record.state() != RunState::Done
        && let Some(kind) = step(record)
    {
        words.push_str(&format!(", at step: {}", kind.label()));
    }
    let left = record.left();
    if !left.is_empty() {
        words.push_str(&format!("; {} left changed", count(left.len(), "thing")));
    }
    for outcome in record.view.iter().flat_map(|view| patch_outcomes(view, record.state())) {
        words.push_str("; ");
        words.push_str(&outcome);
    }
    words
}

/// Prints one run in detail: its steps, their results and any leftover changes.
pub async fn show(record: &Record, look: LeftoverCheck<'_>, format: Format) -> Result<Exit, Report> {
    let left = open_changes(Some(record), look).await;
    if format == Format::Json {
        json(&RunJson::new(record, &left, true))?;
        return Ok(Exit::Done);
    }
    line(&summary(record))?;
    elsewhere(record).map_or(Ok(()), |words| line(&words))?;
    line(&format!("by {} (confirmed: {})", record.header.holder, record.header.confirmed))?;
    line(&format!("journal {}", record.path.display()))?;
    let _target = record.command_target().enter();
    let missing_flags = record.missing_flags();
    if let Some(flags) = &missing_flags {
        line(&format!("note: recorded hints are omitted, and other recorded commands need {flags}"))?;
    }
    for (index, view) in record.view.iter().flat_map(|view| &view.steps).enumerate() {
        let how = match &view.state {
            StepState::Pending if view.attempts > 0 => "not finished".to_owned(),
            StepState::Pending => "not reached".to_owned(),
            StepState::Running(_) => "under way".to_owned(),
            StepState::Ended(Outcome::Failed(report), took) if missing_flags.is_some() => {
                format!("FAILED: {} ({})", Report { hint: None, ..report.clone() }, brief(*took))
            }
            StepState::Ended(outcome, took) => {
                format!("{} ({})", crate::domain::run::text::outcome(outcome), brief(*took))
            }
        };
        let undo = if view.is_undo { "undo: " } else { "" };
        line(&format!("{:>2}. {undo}{:<17} {how}", index + 1, view.step.kind.label()))?;
        for gate in view.gates.iter().filter(|gate| !gate.verdict.is_open()) {
            line(&format!("      {}", text::gate(gate)))?;
        }
    }
    for turn in journal::turns(record) {
        let words = summary(&turn);
        line(&format!("    {words}"))?;
    }
    if let Some(view) = record.view.as_ref().filter(|_| record.state() == RunState::Done) {
        line(&told_result(view))?;
        later(view).iter().try_for_each(|words| line(words))?;
    }
    if record.is_torn {
        line("the last line of the journal is cut off (the program was killed)")?;
    }
    let known = record.left().into_iter().map(|what| OpenChange { what, now: None });
    for left in if left.is_empty() { known.collect() } else { left } {
        line(&format!("left: {}", left.line()))?;
    }
    if record.is_unsettled() || record.is_unfinished() {
        for words in commands(record) {
            line(&words)?;
        }
    }
    Ok(Exit::Done)
}

/// Prints the full report of a run as Markdown or as one JSON object.
pub fn report(record: &Record, format: Format) -> Result<Exit, Report> {
    let account = RunReport::new(record);
    match format {
        Format::Json => json(&account)?,
        Format::Text => line(markdown(&account).trim_end())?,
    }
    Ok(Exit::Done)
}
