//! Records stalls and PDB blocks in the timeline and on the nodes.

use super::stall::Stall;
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::state::ClusterState;
use crate::observe::block_log::{BlockLog, PdbBlock};
use crate::observe::timing::BLIP;
use crate::observe::watched_update::nodes::phase::NodePhase;
use crate::observe::watched_update::nodes::trackers::Trackers;
use crate::observe::watched_update::summary::timeline::{Timeline, TimelineEntry, TimelineEvent};
use serde::{Deserialize, Serialize};

/// Identifies a stall so that it is reported only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StallKey {
    node: Option<NodeName>,
    budget: Option<BudgetKey>,
}

/// The stall that was last reported in the timeline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ReportedStall(Option<StallKey>);

impl ReportedStall {
    /// Adds an entry if the worst stall has changed or cleared.
    pub fn update(&mut self, stall: Option<Stall>, is_rolling: bool, now: Stamp, timeline: &mut Timeline) {
        let key =
            stall.as_ref().map(|stall| StallKey { node: stall.node.clone(), budget: stall.budget.clone() });
        if key == self.0 {
            return;
        }

        // PDB blocks have their own entries.
        let was_block = self.0.as_ref().is_some_and(|key| key.budget.is_some());
        match stall {
            Some(stall) if stall.budget.is_some() => {}
            Some(stall) => {
                let entry = TimelineEntry::new(now, TimelineEvent::Stuck, format!("stuck: {}", stall.why));
                timeline.push(TimelineEntry { node: stall.node, ..entry });
            }
            None if is_rolling && !was_block => {
                timeline.push(TimelineEntry::new(now, TimelineEvent::Moving, "progress resumed".into()));
            }
            None => {}
        }
        self.0 = key;
    }
}

/// Logs the PDBs that block drains, and adds an entry for each new block.
pub(crate) fn report_blocks(
    tracks: &mut Trackers,
    now: Stamp,
    blocks: &mut BlockLog,
    timeline: &mut Timeline,
) {
    for track in tracks.values_mut() {
        let Some(block) = track.load.blocking() else { continue };
        if track.may_be_draining() {
            let budget = block.budget.clone();
            let node = track.name.clone();
            blocks.record(PdbBlock { budget, node, since: block.since, until: now });
        }

        let is_node_in_update = track.phase.is_active() || track.marks.failed.is_some();
        let is_lasting = block.permanent_reason.is_some() || now.since(block.since) >= BLIP;
        let is_due = is_node_in_update && is_lasting && !track.is_block_reported;
        if !is_due {
            continue;
        }

        let permanent_reason = prefixed(": ", block.permanent_reason.as_ref());
        let pods = prefixed(", cannot evict ", block.pods.first());
        // A block is reported only once it has lasted, so its end would otherwise seem to come too soon.
        let since = format!(" since {}", block.since.time_of_day());
        let text = format!("{} is {}{since}{pods}{permanent_reason}", track.name, block.describe());
        let entry = track.timeline_entry(now, TimelineEvent::Blocked, text);
        track.is_block_reported = true;
        timeline.push(entry);
    }
}

/// Marks the nodes on which a tool's drain is stuck.
pub(crate) fn mark_stuck_nodes(tracks: &mut Trackers, stalls: &[Stall], cluster: &ClusterState) {
    for name in stalls.iter().filter_map(|stall| stall.node.as_ref()) {
        if let Some(track) = tracks.get_mut(name) {
            let is_marked = track.marks.at_work.is_some()
                || track.marks.failed.is_some()
                || cluster.actors.iter().any(|actor| actor.node.as_ref() == Some(name));
            let is_blocked_tool_drain =
                is_marked && !track.is_single_node_run && track.load.blocking().is_some();
            let is_autoscaler_drain = track.is_karpenter_update && track.phase == NodePhase::Draining;
            track.was_stuck |= is_blocked_tool_drain || is_autoscaler_drain;
        }
    }
}
