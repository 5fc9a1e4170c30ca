//! Builds the summary that precedes a confirmation and a plan: what the run does, what it affects and how
//! long it takes.

use super::text::{width, wrap_labeled};
use crate::domain::base::text::prefixed;

use crate::domain::health::upgrade::summarize_changes;
use crate::domain::run::guard::causes_outage;
use crate::domain::run::progress::TypicalDurations;
use crate::domain::run::summary::{RunSummary, Topic, describe_accepted, name_nodes};
use crate::domain::{
    BudgetKey, GateId, Kind, NodeName, Plan, PodClass, RollAction, RunView, Step, StepKind, Verdict,
};
use crate::engine::outage::describe_outage;
use crate::engine::{Backends, DrainForecast, Prepared, Settings, journal, safeguards};

const MAX_NAMED_OWNERS: usize = 1;
const MAX_PAST_RUNS: usize = 50;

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

    /// Lays out `entries`, followed by a run's checks and duration. What `prepared` has not evaluated is omitted.
    pub(crate) fn of_run(
        backends: &Backends,
        prepared: &Prepared,
        entries: &RunSummary,
        is_verbose: bool,
    ) -> Self {
        let Prepared { plan, facts, .. } = prepared;
        let rules = plan.kind.rules();
        let is_control_plane =
            |node: &NodeName| facts.cluster.nodes.get(node).is_some_and(|row| row.is_control_plane());
        let mut summary = Self::titled(backends, prepared);

        summary.add("Nodes", prepared.selection.clone());

        summary.add_entries(entries);
        if let Some(forecast) = &prepared.forecast
            && (plan.kind == Kind::Drain || plan.roll_action() == Some(&RollAction::DrainOnly))
        {
            summary.add("Autoscaler", forecast.cluster.describe_removals(&plan.nodes));
        }

        // The entry about a short gap has its own hint.
        let is_blocked = entries.find(Topic::Blocked).is_some();
        summary.add("Hint", prepared.surge.hint().filter(|_| is_verbose || is_blocked));
        let owners = if is_verbose { usize::MAX } else { MAX_NAMED_OWNERS };
        summary.rows.extend(prepared.owners.rows(plan.roll.is_some(), owners));
        summary.add("Checks", count_checks(prepared));
        summary.add("Next boot", prepared.next_boots.notes());
        summary.add("Safeguards", safeguards::describe(backends, plan));
        summary.add("Accepted", describe_accepted(&prepared.checks, is_verbose));
        summary.add("Wait", plan.drain.selected_wait().filter(|_| rules.drains).map(|wait| wait.describe()));
        let has_own_impact = rules.changes_cluster && !rules.drains && !rules.consequence.is_empty();
        summary.add("Impact", has_own_impact.then(|| rules.consequence.to_owned()));
        summary.add("Traffic", prepared.load_balancers.clone());

        if !plan.stale_marks.is_empty() {
            let nodes = name_nodes(&plan.stale_marks);
            summary.add("Cleanup", [format!("removes the marks that an earlier run left on {nodes}")]);
        }

        let targets = plan.resolve.iter().flat_map(|resolution| &resolution.targets);
        summary.add("Pods", targets.map(|target| format!("{} on {}", target.pod, target.node)));

        let quorum = prepared.checks.iter().find(|gate| gate.name == GateId::EtcdQuorum);
        summary.add(
            "etcd",
            quorum.filter(|gate| gate.verdict == Verdict::Passed).map(|gate| gate.evidence.clone()),
        );

        let is_accepted = plan.outage && entries.find(Topic::Outage).is_none();
        let outage = plan.nodes.iter().find(|node| is_accepted && causes_outage(node, &facts.cluster));
        summary.add("Outage", outage.map(|node| describe_outage(&backends.settings, node)));

        let mut pods = prepared.forecast.iter().flat_map(DrainForecast::pods);
        let is_delayed = pods.any(|pod| pod.class == PodClass::Awaited);
        let wait = prefixed(", after a wait of ", is_delayed.then(|| plan.drain.describe_wait_timeout()));
        if let Some(estimate) = &prepared.estimate {
            summary.add("Time", [format!("{}{wait}", estimate.summary)]);
            summary.add("Window", estimate.window.clone());
        } else if (rules.drains || rules.confirms_each_step)
            && plan.kind != Kind::Move
            && !plan.is_query()
            && prepared.refusals.is_empty()
        {
            let duration =
                estimate_duration(&backends.settings, plan, plan.nodes.iter().any(is_control_plane));
            summary.add("Time", [duration + &wait]);
        }

        summary.add("Warning", prepared.warnings.clone());
        summary.add("Note", prepared.gaps.clone());
        summary
    }

    /// Adds what a plan lists in its own sections: version changes, the backup and findings.
    pub(crate) fn with_details(mut self, backends: &Backends, prepared: &Prepared) -> Self {
        self.add(
            "Versions",
            prepared.upgrade.iter().flat_map(|upgrade| summarize_changes(&upgrade.versions)),
        );
        self.add("History", super::roll::upgrade_history(backends, &prepared.plan));

        let takes_snapshot = |step: &Step| step.kind == StepKind::Backup && step.not_applicable.is_none();
        if prepared.plan.kind != Kind::Snapshot && prepared.plan.steps.iter().any(takes_snapshot) {
            let snapshot_dir = &backends.settings.snapshot_dir;
            let backup = &backends.settings.backup;
            let copy =
                backup.upload.as_ref().map(|upload| format!(", with a copy in {}", upload.destination));
            let text = match prepared.facts.datastore.other() {
                Some(reason) => format!("no snapshot, because {reason}"),
                None => format!(
                    "to {}{}; it contains the cluster's Secrets",
                    snapshot_dir.display(),
                    copy.unwrap_or_default()
                ),
            };
            self.add("Backup", [text]);
        }

        let excluded = prepared.plan.roll.iter().flat_map(|roll| &roll.left_alone);
        self.add("Excluded", excluded.map(|node| node.describe()));

        let findings = prepared
            .checks
            .iter()
            .filter(|gate| prepared.summarized.iter().all(|(finding, _)| *finding != gate.name))
            .filter(|gate| gate.name.general() != GateId::EmptyDir)
            .filter(|gate| !gate.verdict.allows_progress());
        self.add("Warning", findings.map(|gate| gate.evidence.clone()));
        self.add("Warning", prepared.forecast.iter().flat_map(|forecast| forecast.warnings.clone()));
        self.add("Note", prepared.forecast.iter().flat_map(|forecast| forecast.gaps.clone()));
        self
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

    /// Removes the rows with this label.
    pub(crate) fn remove(&mut self, label: &str) {
        self.rows.retain(|(own, _)| *own != label);
    }

    /// Formats the summary for the given line width, with each label once and the notes last.
    pub(crate) fn lines(&self, width: usize) -> Vec<String> {
        let mut lines = wrap_labeled("", &self.title, width);
        let mut previous = "";
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_cached_key(|(label, _)| {
            (*label == "Note", self.rows.iter().position(|(own, _)| own == label))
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

fn count_checks(prepared: &Prepared) -> Option<String> {
    // Kept answers have a row of their own.
    let checks = || prepared.checks.iter().filter(|gate| !gate.has_kept_answer);
    let count = |wanted: fn(&Verdict) -> bool| checks().filter(|gate| wanted(&gate.verdict)).count();
    join_counts([
        (count(|verdict| *verdict == Verdict::Passed), "passed"),
        (count(|verdict| *verdict == Verdict::Failed), "failed"),
        (count(|verdict| *verdict == Verdict::Unknown), "unknown"),
        (count(|verdict| matches!(verdict, Verdict::Accepted(_))), "accepted"),
    ])
}

fn join_counts<const N: usize>(counts: [(usize, &str); N]) -> Option<String> {
    let parts =
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}"));
    Some(parts.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

/// Estimates a run's duration as the console does, excluding the time spent at prompts.
fn estimate_duration(settings: &Settings, plan: &Plan, is_control_plane: bool) -> String {
    let history = journal::History::open(&settings.state_dir);
    let entries = history.recent_in(&settings.context).take(MAX_PAST_RUNS);
    let runs: Vec<RunView> = entries.filter_map(|entry| entry.skim()?.view).collect();
    let steps = plan.steps.iter().filter(|step| step.not_applicable.is_none()).map(|step| step.kind);
    let estimate = TypicalDurations::learn(&runs).of_steps(steps, is_control_plane);
    let basis = if estimate.is_measured { "based on previous runs" } else { "default estimate" };
    format!("about {} ({basis})", estimate.rounded())
}
