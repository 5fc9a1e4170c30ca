//! Predicts what will go wrong at the nodes that a rolling update has not reached yet.

use super::node_forecasts::NodeForecasts;
use super::timings::Timings;
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::{Stamp, format_rounded};
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::observe::timing::{BLIP, QUIET};
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::extent::queue::pending_nodes;
use crate::observe::watched_update::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use crate::observe::watched_update::{ExpectedLoss, NodeTracker, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MAX_INSPECTED_NODES: usize = 8;
const MAX_LISTED_NODES: usize = 3;

/// A PDB that will block the drain of pending nodes unless someone intervenes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedBlock {
    pub budget: BudgetKey,
    /// The pending nodes whose pods it holds, in the expected order.
    pub nodes: Vec<NodeName>,
    /// The cause, such as `requires 3 of 3 pods`.
    pub why: String,
    /// About when the update reaches the first of the nodes, if its pace is known.
    pub at: Option<Stamp>,
}

impl ExpectedBlock {
    /// Describes the block, such as `will block in about 6m at worker-4, worker-6: PDB shop/web`.
    pub fn describe(&self, now: Stamp) -> String {
        let nodes = abbreviate(&self.nodes, MAX_LISTED_NODES);
        format!("will block{} at {nodes}: PDB {}", self.describe_wait(now), self.budget)
    }

    /// Describes the block with its PDB first, for a line that may be cut off.
    pub fn headline(&self, now: Stamp) -> String {
        let nodes = abbreviate(&self.nodes, MAX_LISTED_NODES);
        format!("PDB {} will block at {nodes}{}", self.budget, self.describe_wait(now))
    }

    fn describe_wait(&self, now: Stamp) -> String {
        let wait = self.at.map(|at| at.since(now)).filter(|wait| *wait >= BLIP);
        prefixed(" in about ", wait.map(format_rounded))
    }
}

/// The blocks that are expected, and those that have not lasted long enough yet.
#[derive(Debug, Clone, Default, Eq, Serialize, Deserialize)]
pub(crate) struct Outlook {
    pub blocks: Vec<ExpectedBlock>,
    suspects: Vec<(BudgetKey, Stamp)>,
    computed: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<ExpectedLoss>,
    /// The losses that the timeline has reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reported_losses: Vec<ExpectedLoss>,
    /// Since when a loss has been forecast for each application.
    #[serde(skip)]
    losses_since: BTreeMap<Application, Stamp>,
    #[serde(skip)]
    inspected: Option<Stamp>,
    #[serde(skip)]
    forecasts: NodeForecasts,
}

/// Compares what is stored.
impl PartialEq for Outlook {
    fn eq(&self, other: &Self) -> bool {
        (&self.blocks, &self.suspects, self.computed) == (&other.blocks, &other.suspects, other.computed)
            && self.losses == other.losses
    }
}

impl Outlook {
    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.suspects.is_empty() && self.computed.is_none()
    }

    /// Keeps the worst of each application's losses, and returns those that have not been reported yet.
    fn update_losses(
        &mut self,
        mut found: Vec<ExpectedLoss>,
        is_settled: bool,
        now: Stamp,
    ) -> Vec<ExpectedLoss> {
        let known_since = std::mem::take(&mut self.losses_since);
        let expected = std::mem::take(&mut self.losses);
        found.sort_by_key(|loss| (!loss.is_lasting, loss.is_brief));

        let mut news = Vec::new();
        for loss in found {
            let since = known_since.get(&loss.app).copied().unwrap_or(now);
            let is_first = self.losses_since.insert(loss.app.clone(), since).is_none();
            // While pods move, they take up capacity on two nodes.
            let is_confirmed = loss.is_lasting
                || is_settled
                || now.since(since) >= BLIP
                || expected.iter().any(|it| it.app == loss.app);
            if !is_first || !is_confirmed {
                continue;
            }

            // A worse loss is news, and so is each lasting one.
            let covers = |known: &ExpectedLoss| {
                if loss.is_lasting {
                    known.is_lasting && known.node == loss.node
                } else {
                    loss.is_brief || !known.is_brief
                }
            };
            if !self.reported_losses.iter().any(|known| known.app == loss.app && covers(known)) {
                self.reported_losses.push(loss.clone());
                news.push(loss.clone());
            }
            self.losses.push(loss);
        }
        news
    }

    /// Updates the expected blocks, and adds a timeline entry for each that appears or clears.
    pub(crate) fn refresh(
        &mut self,
        update: &WatchedUpdate,
        now: Stamp,
        cluster: &ClusterState,
        entries: &mut Entries,
    ) {
        // One drain by hand may be the first of many.
        let is_drained = |track: &NodeTracker| {
            track.has_evidence && !track.is_single_node_run && !track.may_be_scaled_down()
        };
        // A roll of pitstop's forecasts its own nodes, with options that only it knows.
        if !update.is_rolling()
            || update.driver.is_own_roll
            || !(update.is_recognized() || update.fleet.touched().any(is_drained))
        {
            *self = Self::default();
            return;
        }

        let interval = update.batching(cluster).scan_interval();
        let is_due = self.computed.is_none_or(|at| now.since(at) >= interval);
        if !is_due || !cluster.has_pods_and_budgets() {
            return;
        }

        let expected = std::mem::take(&mut self.blocks);
        let suspects = std::mem::take(&mut self.suspects);
        // A pod that has waited for its node is still Pending just after the uncordon.
        let is_at_rest = update.fleet.active().is_empty() && !update.has_harmed_applications();
        let is_settled = (self.computed.is_none() && update.is_recognized()) || is_at_rest;
        let was_expected = |budget: &BudgetKey| expected.iter().any(|block| block.budget == *budget);
        self.computed = Some(now);

        let condition = if update.is_recognized() { "" } else { "if the other nodes follow: " };
        let (blocks, losses) = look_ahead(update, now, cluster, &mut self.forecasts);
        for loss in self.update_losses(losses, is_at_rest, now) {
            let event = if loss.is_brief { TimelineEvent::WillInterrupt } else { TimelineEvent::WillStrand };
            let entry = TimelineEntry::new(now, event, format!("{condition}{loss}"));
            entries.push(TimelineEntry { node: Some(loss.node), ..entry });
        }

        for block in blocks {
            let suspect = suspects.iter().find(|(budget, _)| *budget == block.budget);
            let since = suspect.map_or(now, |(_, since)| *since);
            if was_expected(&block.budget) {
                self.blocks.push(block);
            } else if is_settled || now.since(since) >= BLIP {
                let text = format!("{condition}{} ({})", block.describe(now), block.why);
                entries.push(TimelineEntry::new(now, TimelineEvent::WillBlock, text));
                self.blocks.push(block);
            } else {
                self.suspects.push((block.budget, since));
            }
        }

        for gone in expected.iter().filter(|old| self.blocks.iter().all(|new| new.budget != old.budget)) {
            // A block that the update has run into has its own entry.
            if gone.nodes.iter().all(|node| update.track(node).is_some_and(NodeTracker::is_pending)) {
                let text = format!("PDB {} no longer blocks any pending node", gone.budget);
                entries.push(TimelineEntry::new(now, TimelineEvent::WillNotBlock, text));
            }
        }
    }

    /// Returns the protected pods of the next nodes if it is time to inspect them. The result belongs in
    /// [`ClusterState::inspection`].
    pub(crate) fn take_due_inspection(
        &mut self,
        fleet: &Fleet,
        timings: &Timings,
        now: Stamp,
        cluster: &ClusterState,
    ) -> Option<Vec<PodRow>> {
        let is_recent = self.inspected.is_some_and(|at| now.since(at) < QUIET);
        if self.computed.is_none() || is_recent {
            return None;
        }
        self.inspected = Some(now);
        let queue = pending_nodes(fleet, timings, now);
        let pods =
            queue.iter().take(MAX_INSPECTED_NODES).flat_map(|turn| cluster.pods().on_node(&turn.track.name));
        let protected =
            pods.filter(|pod| pod.needs_eviction() && cluster.budgets_covering(pod).next().is_some());
        Some(protected.map(|pod| PodRow::clone(pod)).collect())
    }
}

fn look_ahead(
    update: &WatchedUpdate,
    now: Stamp,
    cluster: &ClusterState,
    forecasts: &mut NodeForecasts,
) -> (Vec<ExpectedBlock>, Vec<ExpectedLoss>) {
    let queue = update.queue(now);
    let pending: Vec<&NodeName> = queue.iter().map(|turn| &turn.track.name).collect();
    let mut held = forecasts.update(cluster, &pending, &update.fleet.active(), update, now);
    let losses = pending.iter().flat_map(|node| forecasts.losses_at(node)).cloned().collect();

    let mut blocks: Vec<ExpectedBlock> = Vec::new();
    let mut positions = BTreeMap::new();
    for turn in &queue {
        for (budget, why) in held.remove(&turn.track.name).unwrap_or_default() {
            let position = *positions.entry(budget.clone()).or_insert(blocks.len());
            if position == blocks.len() {
                blocks.push(ExpectedBlock {
                    budget,
                    nodes: Vec::new(),
                    why,
                    at: turn.expected.map(|(start, _)| start),
                });
            }
            blocks[position].nodes.push(turn.track.name.clone());
        }
    }
    (blocks, losses)
}
