//! Lays out the summary that precedes a confirmation and a plan.

use super::text::{width, wrap_labeled};
use crate::domain::run::summary::{RunSummary, Topic, name_nodes};
use crate::domain::{BudgetKey, Kind, Plan, RollAction};
use crate::engine::prepare::Occasion;
use crate::engine::{Backends, Prepared};

/// A title and a list of labeled rows.
#[derive(Debug)]
pub(crate) struct Summary {
    title: String,
    rows: Vec<(&'static str, String)>,
}

impl Summary {
    pub(crate) fn new(title: String) -> Self {
        Self { title, rows: Vec::new() }
    }

    /// Starts the summary of a new run.
    pub(crate) fn titled(backends: &Backends, Prepared { plan, facts, .. }: &Prepared) -> Self {
        let row = if let [node] = &plan.nodes[..] { facts.cluster.nodes.get(node) } else { None };
        let role =
            if row.is_some_and(crate::domain::NodeRow::is_control_plane) { " (control plane)" } else { "" };
        Self::new(format!("{}{role} in {}", describe_plan(plan), backends.settings.context))
    }

    /// Lays out `entries` and the other rows that precede the run.
    pub(crate) fn of_run(
        backends: &Backends,
        prepared: &Prepared,
        entries: &RunSummary,
        occasion: Occasion,
        is_verbose: bool,
    ) -> Self {
        let mut rows = prepared.rows(backends, entries, occasion, is_verbose);
        if occasion != Occasion::Plan {
            rows.add_lines(Topic::History, super::roll::upgrade_history(backends, &prepared.plan));
        }

        let mut summary = Self::titled(backends, prepared);
        summary.add_entries(&rows);
        summary
    }

    pub(crate) fn add_entries(&mut self, summary: &RunSummary) {
        for entry in summary.entries() {
            self.add(entry.topic.label(), entry.lines.clone());
        }
    }

    /// Adds one row for each text. Consecutive rows share their label.
    pub(crate) fn add(&mut self, label: &'static str, texts: impl IntoIterator<Item = String>) {
        self.rows.extend(texts.into_iter().map(|text| (label, text)));
    }

    pub(crate) fn extend_title(&mut self, suffix: &str) {
        self.title.push_str(suffix);
    }

    /// Leaves the rows about `topic` to `--verbose`.
    pub(crate) fn defer(&mut self, topic: Topic) {
        self.rows.retain(|(label, _)| *label != topic.label());
    }

    /// Formats the summary for the given line width, with each label once and the notes last.
    pub(crate) fn lines(&self, width: usize) -> Vec<String> {
        let mut lines = wrap_labeled("", &self.title, width);
        let mut previous = "";
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_cached_key(|(label, _)| {
            (*label == Topic::Note.label(), self.rows.iter().position(|(own, _)| own == label))
        });
        for (label, text) in rows {
            let shown = if std::mem::replace(&mut previous, label) == *label { "" } else { label };
            lines.extend(wrap_labeled(&format!("  {shown:<10} "), text, width));
        }
        lines
    }

    /// Prints the summary to stderr, where the prompt follows. It is wrapped only on a terminal.
    pub(crate) fn print(&self) {
        let width = if std::io::IsTerminal::is_terminal(&std::io::stderr()) { width() } else { usize::MAX };
        self.lines(width).iter().for_each(|line| super::print_notice(line));
    }
}

/// Returns the command that lists the remedies for a PDB.
pub(crate) fn remedy_command(budget: &BudgetKey) -> String {
    crate::cmd!("pitstop plan resolve {}", budget)
}

/// Describes a plan as an instruction, such as `Reboot cp-2` or `Upgrade 6 nodes to v1.36.3`.
fn describe_plan(plan: &Plan) -> String {
    let action = plan.kind.rules().prompt;
    let nodes = name_nodes(&plan.nodes);
    match (&plan.resolve, plan.roll.as_ref().map(|roll| &roll.options.action)) {
        (Some(resolution), _) => format!("Resolve PDB {} with {}", resolution.budget, resolution.remedy),
        _ if plan.awaits_selection() => format!("Roll {nodes} (if a reboot is needed)"),
        _ if plan.kind == Kind::Roll && nodes.is_empty() => "Roll no nodes".to_owned(),
        (_, Some(RollAction::Upgrade(upgrade))) => format!("Upgrade {nodes} to {}", upgrade.to),
        (_, Some(RollAction::Reboot)) => format!("Roll {nodes} (reboot)"),
        (_, Some(RollAction::DrainOnly)) => format!("Roll {nodes} (drain only)"),
        (_, Some(RollAction::Command(name))) => format!("Roll {nodes} (command {name})"),
        _ if nodes.is_empty() || plan.kind == Kind::Unlock => action.to_owned(),
        _ if plan.kind == Kind::Defrag => format!("{action} on {nodes}"),
        _ => format!("{action} {nodes}"),
    }
}
