//! Builds the report of a rolling update that was watched, whichever tool drove it.

use super::markdown::format_timestamp;
use super::page::to_markdown;
use super::remedies::{Occasion, RemedyReport};
use super::summary::Summary;
use super::{Detail, gantt};
use crate::store::journal::Record;
use pitstop_domain::base::document::{Block, Document};
use pitstop_domain::base::text::{pluralize, prefixed};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::closing::Fault;
use pitstop_domain::observe::block_log::BlockLog;
use pitstop_domain::observe::chart::ChartRow;
use pitstop_domain::observe::impact::NodeOutage;
use pitstop_domain::observe::watched_update::{
    NodePhase, NodeReport, TimelineEntry, TimelineEvent, UnobservedPeriod,
};
use pitstop_domain::{NodeName, RunId, Stamp, UpdateEnd, UpdateStage, WatchedUpdate};
use serde::Serialize;

const MAX_CHARTED_APPS: usize = 5;

/// The report of a watched update, as of its last observation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct UpdateReport {
    pub id: RunId,
    pub context: String,
    pub driver: Option<String>,
    pub target: String,
    /// How the update ended, or `None` if it was still in progress.
    pub how: Option<UpdateEnd>,
    pub result: String,
    pub started: Stamp,
    pub last_observed: Stamp,
    pub summary: Summary,
    pub remedies: Vec<RemedyReport>,
    pub blocks: BlockLog,
    pub applications: pitstop_domain::observe::impact::AppRecord,
    pub node_outages: Vec<NodeOutage>,
    pub faults: Vec<Fault>,
    pub unobserved: Vec<UnobservedPeriod>,
    pub nodes: Vec<NodeReport>,
    pub timeline: Vec<TimelineEntry>,
    #[serde(skip)]
    chart: Vec<ChartRow>,
}

impl UpdateReport {
    /// Builds the report, with the remedies among `records`. Returns `None` if the update has not begun.
    pub fn new(update: &WatchedUpdate, context: &str, records: &[Record]) -> Option<Self> {
        let started = update.began()?;
        let seen = update.last_observed()?;
        let (done, total) = update.progress();
        let (how, ended, result) = match update.stage {
            UpdateStage::Ended { how, at, .. } => (Some(how), at, update.describe_outcome()),
            _ => (
                None,
                seen,
                format!("in progress when last observed: {done} of {}", pluralize(total, "node")),
            ),
        };

        let members = update.members();
        let names = members.iter().flat_map(|track| std::iter::once(&track.name).chain(&track.replaces));
        let nodes: Vec<NodeName> = names.cloned().collect();
        let remedies = Occasion { context, from: started, to: ended, nodes: &nodes }.remedies(records);
        Some(Self {
            id: update.id()?,
            context: context.to_owned(),
            driver: update.driver().map(str::to_owned),
            target: update.target.describe(),
            how,
            result,
            started,
            last_observed: ended,
            summary: summarize(update, &remedies),
            remedies,
            blocks: update.blocks.clone(),
            nodes: members.iter().map(|track| update.node_report(track, ended)).collect(),
            timeline: update.visible_timeline().cloned().collect(),
            applications: update.applications().clone(),
            node_outages: update.node_outages().cloned().collect(),
            faults: update.faults().cloned().collect(),
            unobserved: update.unobserved_periods(),
            chart: [update.chart(ended), update.applications().chart(MAX_CHARTED_APPS)].concat(),
        })
    }

    /// Renders the report as a Markdown document.
    pub fn to_markdown(&self, detail: Detail) -> String {
        to_markdown(&self.to_document(detail))
    }

    pub fn to_document(&self, detail: Detail) -> Document {
        let mut page = Document::default();
        let title = format!("rolling update{}: {}", prefixed(" by ", self.driver.as_ref()), self.target);
        page.blocks.push(Block::Title(title));
        for line in self.summary.lead() {
            page.item(&line);
        }
        page.item(&self.result);
        page.labeled(&[("update:", self.id.as_str()), ("in context", &self.context)]);

        let from = format_timestamp(self.started);
        let to = format_timestamp(self.last_observed);
        page.item(&format!(
            "from {from} to {to}, {}",
            format_duration(self.last_observed.since(self.started))
        ));

        for line in self.summary.lines() {
            page.item(&line);
        }
        if detail != Detail::Brief {
            gantt::write(&mut page, &self.chart);
        }
        if detail != Detail::Full {
            return page;
        }

        let rows = self.nodes.iter().map(|node| {
            let took = node.took.map_or_else(|| "-".to_owned(), |took| format_duration(took.0));
            vec![
                node.node.to_string(),
                node.phase.to_string(),
                took,
                format_duration(node.blocked),
                node.waits_for.clone(),
            ]
        });

        page.table("Nodes", &["node", "state", "duration", "blocked", "details"], rows);
        super::markdown::write_remedies(&mut page, &self.remedies);
        page.list(
            "Timeline",
            self.timeline.iter().map(|entry| format!("{} {}", format_timestamp(entry.at), entry.text)),
        );
        page
    }
}

fn summarize(update: &WatchedUpdate, remedies: &[RemedyReport]) -> Summary {
    let pods = update.census.before.as_ref().zip(update.census.current.as_ref());
    let mut impact =
        Vec::from_iter(pods.map(|(before, after)| format!("pods: {}", before.describe_changes(after))));
    for entry in update.timeline.iter().filter(|entry| entry.event == TimelineEvent::WillBlock) {
        impact.push(format!("predicted at {}: {}", entry.at.time_of_day(), entry.text));
    }
    impact.extend(update.remarks());
    if matches!(update.stage, UpdateStage::Ended { .. }) {
        impact.push(update.describe_not_compared());
    }

    let unfinished = update.active_nodes().into_iter().chain(update.in_phase(NodePhase::Failed));
    let unfinished = unfinished.map(|track| format!("{} is {}", track.name, track.phase));

    let mut problems = update.applications().statements();
    let stalls =
        update.last_observed().map(|now| update.stalls(now).first().map(|stall| stall.describe(now)));
    problems.extend(stalls.flatten());
    if update.are_applications_unknown() {
        impact.push("applications were not observed".to_owned());
    }

    Summary {
        problems,
        impact,
        unrelated: update.applications().unrelated_statements(),
        snapshots: Vec::new(),
        decisions: remedies.iter().map(RemedyReport::describe).collect(),
        still_changed: unfinished.chain(remedies.iter().flat_map(|remedy| remedy.left.clone())).collect(),
        longest_waits: update
            .blocks
            .totals()
            .iter()
            .map(|total| format!("PDB {}", total.describe()))
            .collect(),
    }
}
