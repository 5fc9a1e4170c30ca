//! Explains a drain that stands still with the forecast of `pitstop plan drain`.

use crate::base::ids::NodeName;
use crate::base::text::abbreviate;
use crate::base::time::Stamp;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::{DrainBlock, DrainVerdict, ForecastInput, forecast};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::observe::timing::QUIET;
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::{NodePhase, NodeTracker};

/// A tool may cordon a whole pool at once, and a forecast is costly.
const MAX_EXPLAINED: usize = 3;

#[derive(Debug, Clone)]
pub(crate) struct Standstill {
    at: Stamp,
    pub is_blocked: bool,
    pub reason: String,
}

/// Renews at most one forecast, and drops those of the drains that have moved.
pub(crate) fn explain(fleet: &mut Fleet, now: Stamp, cluster: &ClusterState) {
    let mut standing: Vec<&NodeTracker> = fleet.active();
    standing.retain(|track| is_standing_still(track, now));
    standing.sort_by_key(|track| track.is_only_cordoned());
    let standing: Vec<NodeName> =
        standing.iter().take(MAX_EXPLAINED).map(|track| track.name.clone()).collect();

    let mut has_renewed = false;
    for track in fleet.tracks.values_mut() {
        if !standing.contains(&track.name) {
            *track.standstill = None;
        } else if !has_renewed && track.standstill.as_ref().is_none_or(|known| now.since(known.at) >= QUIET) {
            *track.standstill = find_reason(track, now, cluster).map(Box::new);
            has_renewed = true;
        }
    }
}

/// A terminating pod, a blocking PDB and a failing tool have their own descriptions.
fn is_standing_still(track: &NodeTracker, now: Stamp) -> bool {
    let load = &track.load;
    let is_explained = load.leaving > 0 || load.blocking().is_some() || track.tool_pod.is_some();
    track.may_be_draining()
        && load.is_known
        && load.left > 0
        && !is_explained
        && now.since(track.moved) >= QUIET
}

fn find_reason(track: &NodeTracker, now: Stamp, cluster: &ClusterState) -> Option<Standstill> {
    // kubectl refuses a pod before its first eviction, and update tools evict every pod.
    let has_begun = track.phase == NodePhase::Draining && track.load.is_mostly_evicted();
    let refuses_nothing = has_begun || track.is_claimed || track.marks.tool().is_some();
    let options = DrainOptions { force: refuses_nothing, ..DrainOptions::default() };
    let input = ForecastInput { is_paced: false, ..ForecastInput::from_state(cluster, now) };
    let mut drain = forecast(&input, std::slice::from_ref(&track.name), &options).pop()?;
    // kubectl refuses any emptyDir, whatever it holds.
    drain.refuse(|pod| {
        let row = cluster.pods().rows().get(&pod.pod)?;
        let is_refused = !refuses_nothing && pod.class == PodClass::Evict && !row.empty_dirs.is_empty();
        is_refused.then(|| "has an emptyDir (use --delete-emptydir-data to evict)".to_owned())
    });
    let verdict = drain.verdict;

    let reason = match &verdict {
        DrainVerdict::Blocked { by } => {
            format!("a drain would stop at {}", abbreviate(DrainBlock::lines(by), 1))
        }
        DrainVerdict::Unclear { .. } => format!("the forecast of a drain is {}", verdict.describe()),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } if track.phase == NodePhase::Draining => {
            "no lasting obstacle is visible, so the drain may have been abandoned".to_owned()
        }
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {
            "no lasting obstacle is visible, and no eviction has been seen".to_owned()
        }
    };
    Some(Standstill { at: now, is_blocked: verdict.is_blocked(), reason })
}
