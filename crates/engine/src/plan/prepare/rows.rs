//! Gathers what the rows before a run say about this machine and about earlier runs.

use super::Prepared;
use crate::check::forecast::DrainForecast;
use crate::plan::safeguards;
use crate::setup::settings::{Backends, Settings};
use crate::store::{journal, outage};
use pitstop_domain::health::upgrade::summarize_changes;
use pitstop_domain::run::guard::causes_outage;
use pitstop_domain::run::progress::TypicalDurations;
use pitstop_domain::run::summary::{RunFacts, RunSummary, Topic};
use pitstop_domain::{GateId, Kind, NodeRow, PodClass, RunView, StepKind};

const MAX_PAST_RUNS: usize = 50;

/// Where the rows are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// A plan has sections of its own for the versions, the backup and the findings.
    Plan,
    Prompt,
    /// The Job's configuration decides where the snapshot is stored.
    JobPrompt,
}

impl Prepared {
    /// Returns `entries` with all other rows that precede the run.
    pub fn rows(
        &self,
        backends: &Backends,
        entries: &RunSummary,
        occasion: Occasion,
        is_verbose: bool,
    ) -> RunSummary {
        let Self { plan, facts, .. } = self;
        let mut notes = vec![
            (Topic::Nodes, self.selection.clone()),
            (Topic::NextBoot, self.next_boots.notes()),
            (Topic::Safeguards, Vec::from_iter(safeguards::describe(backends, plan))),
            (Topic::Traffic, Vec::from_iter(self.load_balancers.clone())),
            (Topic::Window, self.estimate.iter().filter_map(|estimate| estimate.window.clone()).collect()),
            (Topic::Risk, self.warnings.clone()),
            (Topic::Note, self.gaps.clone()),
        ];
        if occasion != Occasion::Plan {
            notes.extend(self.details());
        }
        if occasion == Occasion::Prompt {
            notes.push((Topic::Snapshot, Vec::from_iter(self.describe_snapshot(&backends.settings))));
        }

        let down = plan.nodes.iter().find(|node| plan.outage && causes_outage(node, &facts.cluster));
        entries.clone().with_facts(RunFacts {
            plan,
            checks: &self.checks,
            owners: &self.owners,
            cluster: self.forecast.as_ref().map(|forecast| &*forecast.cluster),
            surge_hint: self.surge.hint(),
            outage: down.map(|node| outage::describe_outage(&backends.settings, node)),
            duration: self.describe_duration(&backends.settings),
            awaits_work: self
                .forecast
                .iter()
                .flat_map(DrainForecast::pods)
                .any(|pod| pod.class == PodClass::Awaited),
            notes,
            is_verbose,
        })
    }

    fn details(&self) -> Vec<(Topic, Vec<String>)> {
        let versions = self.upgrade.iter().flat_map(|upgrade| summarize_changes(&upgrade.versions));
        let excluded = self.plan.roll.iter().flat_map(|roll| &roll.left_alone);
        let has_row = |name: &GateId| {
            name.general() == GateId::EmptyDir || self.summarized.iter().any(|(finding, _)| finding == name)
        };
        let findings =
            self.checks.iter().filter(|gate| !gate.verdict.allows_progress() && !has_row(&gate.name));

        let mut details = vec![
            (Topic::Versions, versions.collect()),
            (Topic::Excluded, excluded.map(|node| node.describe()).collect()),
            (Topic::Risk, findings.map(|gate| gate.evidence.clone()).collect()),
        ];
        if let Some(forecast) = &self.forecast {
            details.extend([(Topic::Risk, forecast.warnings.clone()), (Topic::Note, forecast.gaps.clone())]);
        }
        details
    }

    fn describe_snapshot(&self, settings: &Settings) -> Option<String> {
        let takes_snapshot = self.plan.applicable_steps().any(|step| step.kind == StepKind::Backup);
        if self.plan.kind == Kind::Snapshot || !takes_snapshot {
            return None;
        }
        if let Some(reason) = self.facts.datastore.other() {
            return Some(format!("no snapshot, because {reason}"));
        }

        let copy =
            settings.backup.upload.as_ref().map(|upload| format!(", with a copy in {}", upload.destination));
        let directory = settings.snapshot_dir.display();
        Some(format!("to {directory}{}; it contains the cluster's Secrets", copy.unwrap_or_default()))
    }

    /// Estimates the duration as the console does, without the time spent at prompts.
    fn describe_duration(&self, settings: &Settings) -> Option<String> {
        if let Some(estimate) = &self.estimate {
            return Some(estimate.summary.clone());
        }

        let Self { plan, facts, .. } = self;
        let takes_time = plan.kind.rules().drains || plan.kind.rules().confirms_each_step;
        if !takes_time || plan.kind == Kind::Move || plan.is_query() || !self.refusals.is_empty() {
            return None;
        }

        let history = journal::History::open(&settings.state_dir);
        let entries = history.recent_in(&settings.context).take(MAX_PAST_RUNS);
        let runs: Vec<RunView> = entries.filter_map(|entry| entry.skim()?.view).collect();

        let mut rows = plan.nodes.iter().filter_map(|node| facts.cluster.nodes.get(node));
        let steps = plan.applicable_steps().map(|step| step.kind);
        let estimate = TypicalDurations::learn(&runs).of_steps(steps, rows.any(NodeRow::is_control_plane));
        let basis = if estimate.is_measured { "based on previous runs" } else { "default estimate" };
        Some(format!("about {} ({basis})", estimate.rounded()))
    }
}
