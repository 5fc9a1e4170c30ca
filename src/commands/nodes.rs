//! `pitstop nodes`: prints each node with the obstacles to its drain. A blocked node is no failure.

use super::connect;
use super::watch::NodeSelection;
use crate::backend::clock::now;
use crate::cli::{GlobalFlags, Output};
use crate::domain::base::text::{join, pluralize};
use crate::domain::health::drain_obstacles::{DrainObstacles, ObstacleKind};
use crate::domain::{DrainOptions, Exit, Failure, NodeRow, Readiness, Stamp};
use crate::engine::Backends;
use crate::engine::check::node_survey::{NodeSurvey, survey};
use crate::engine::node_cache::diagnose_api_failure;
use crate::output::{Format, print_json, print_line, print_notice};
use crate::setup::Environment;
use serde::Serialize;

const TITLES: [&str; 7] = ["NAME", "STATUS", "ROLES", "POOL", "ZONE", "VERSION", "IF DRAINED"];

/// The JSON output of `pitstop nodes`. Field names are stable.
#[derive(Debug, Serialize)]
struct NodesJson<'a> {
    context: &'a str,
    at: Stamp,
    nodes: Vec<NodeJson<'a>>,
    /// One message for each input that could not be read.
    notes: &'a [String],
}

#[derive(Debug, Serialize)]
struct NodeJson<'a> {
    name: &'a str,
    /// `Ready`, `NotReady` or `Unknown`.
    status: &'static str,
    cordoned: bool,
    /// Whether an autoscaler has begun to remove it.
    removing: bool,
    roles: &'a [String],
    pool: Option<&'a str>,
    zone: Option<&'a str>,
    version: &'a str,
    /// Whether a PDB or a stuck pod keeps the drain from finishing.
    blocked: bool,
    summary: String,
    obstacles: Vec<ObstacleJson<'a>>,
    #[serde(skip)]
    drain: &'a DrainObstacles,
}

#[derive(Debug, Serialize)]
struct ObstacleJson<'a> {
    /// The word that the console's filter matches.
    kind: &'static str,
    /// The PDB, application or pod, as `namespace/name`.
    subject: &'a str,
    why: &'a str,
}

impl<'a> NodeJson<'a> {
    fn new(row: &'a NodeRow, drain: &'a DrainObstacles) -> Self {
        let obstacles = drain.found.iter();
        Self {
            name: row.name.as_str(),
            status: match row.readiness {
                Readiness::Ready => "Ready",
                Readiness::NotReady => "NotReady",
                Readiness::Unknown => "Unknown",
            },
            cordoned: row.cordoned,
            removing: row.is_being_removed(),
            roles: &row.roles,
            pool: row.pool(),
            zone: row.zone(),
            version: &row.version,
            blocked: drain.is_blocked(),
            summary: join(drain.summary().into_iter().map(|(_, phrase)| phrase), ", "),
            obstacles: obstacles
                .map(|it| ObstacleJson { kind: it.kind.name(), subject: &it.subject, why: &it.why })
                .collect(),
            drain,
        }
    }

    /// Returns the text under each of [`TITLES`].
    fn cells(&self) -> [String; 7] {
        let cordoned = if self.cordoned { ",Cordoned" } else { "" };
        let removing = if self.removing { ",Removing" } else { "" };
        [
            self.name.to_owned(),
            format!("{}{cordoned}{removing}", self.status),
            self.roles.join(","),
            self.pool.unwrap_or_default().to_owned(),
            self.zone.unwrap_or_default().to_owned(),
            self.version.to_owned(),
            self.summary.clone(),
        ]
    }
}

/// Implements `pitstop nodes`.
pub(super) async fn execute(
    global: &GlobalFlags,
    selector: Option<String>,
    output: Output,
) -> Result<Exit, Failure> {
    let selection = NodeSelection::parse(selector)?;
    let backends = connect(&Environment::new(global)?).await?;
    list(&backends, selection.as_ref(), output.into()).await
}

/// Forecasts the drain of each selected node, and prints the table.
pub async fn list(
    backends: &Backends,
    selection: Option<&NodeSelection>,
    format: Format,
) -> Result<Exit, Failure> {
    let options = DrainOptions { surge: backends.settings.service.surges, ..DrainOptions::default() };
    let selector = selection.map(|selection| &selection.selector);
    let NodeSurvey { nodes, gaps } = match Box::pin(survey(&backends.cluster, selector, &options)).await {
        Ok(survey) => survey,
        Err(error) if error.kind.is_transient() => {
            return Err(diagnose_api_failure(backends, error.into()).await);
        }
        Err(error) => return Err(error.into()),
    };

    let nodes: Vec<NodeJson<'_>> = nodes.iter().map(|(row, drain)| NodeJson::new(row, drain)).collect();
    if format == Format::Json {
        print_json(&NodesJson { context: &backends.settings.context, at: now(), nodes, notes: &gaps })?;
        return Ok(Exit::Done);
    }

    for line in format_table(&nodes) {
        print_line(&line)?;
    }
    for gap in &gaps {
        print_notice(&format!("note: {gap}"));
    }
    print_notice(&describe_totals(&nodes, selection.is_some()));
    Ok(Exit::Done)
}

/// Aligns the columns, and omits those that are empty. Names stay whole, so that they can be copied.
fn format_table(nodes: &[NodeJson<'_>]) -> Vec<String> {
    if nodes.is_empty() {
        return Vec::new();
    }

    let rows: Vec<[String; 7]> = nodes.iter().map(NodeJson::cells).collect();
    let mut lines = vec![String::new(); rows.len() + 1];
    for (index, title) in TITLES.into_iter().enumerate() {
        let values = || rows.iter().map(|row| row[index].as_str());
        if values().all(str::is_empty) {
            continue;
        }

        // As in kubectl's tables, a placeholder keeps the fields of a row apart.
        let cells =
            || [title].into_iter().chain(values().map(|it| if it.is_empty() { "<none>" } else { it }));
        let width = cells().map(|cell| cell.chars().count()).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(cells()) {
            line.push_str(&format!("{cell:<width$}  "));
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

fn describe_totals(nodes: &[NodeJson<'_>], has_selector: bool) -> String {
    if nodes.is_empty() {
        return if has_selector { "no nodes match --selector" } else { "no nodes found" }.to_owned();
    }

    let mut counts = vec![pluralize(nodes.len(), "node")];
    let blocked = nodes.iter().filter(|node| node.blocked).count();
    if blocked > 0 {
        counts.push(format!("{blocked} blocked"));
    }

    // Another tool's drain may stop at these too, so they must not pass as unblocked.
    for (kind, label) in [(ObstacleKind::Unclear, "unclear"), (ObstacleKind::Surge, "in need of a surge")] {
        let count = nodes.iter().filter(|node| !node.blocked && node.drain.has(kind)).count();
        if count > 0 {
            counts.push(format!("{count} {label}"));
        }
    }

    let counts = counts.join(", ");
    match nodes.iter().find(|node| node.blocked) {
        Some(node) => {
            format!("{counts}; for a cause, run {}", crate::cmd!("pitstop plan drain {}", node.name))
        }
        None => counts,
    }
}
