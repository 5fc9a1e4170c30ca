//! Identifies the tool or user that drives a rolling update from the markers and objects that it creates.

use super::RollingUpdate;
use super::timeline::{Event, TimelineEntry};
use crate::cluster::ClusterState;
use crate::time::Stamp;
use std::collections::BTreeSet;

impl RollingUpdate {
    /// Updates the driver from the holder of pitstop's lock and from the markers and objects of other tools. Falls back
    /// to whoever cordoned the nodes.
    pub(super) fn drivers(&mut self, now: Stamp, seen: &ClusterState, news: &mut Vec<TimelineEntry>) {
        let lease = seen.lock.as_ref().filter(|lease| !lease.is_stale(now) && lease.failure_note.is_none());
        let is_ours = |run: &str| run.starts_with("roll-");
        let run = lease.and_then(|lease| lease.run.as_ref()).filter(|run| is_ours(run.as_str()));
        // A lease that cannot be read may still be held.
        self.is_led = run.is_some() || (self.is_led && !self.is_live);
        let rolls = |tool: &str| matches!(tool, "kured" | "system-upgrade-controller" | "Cluster API");
        self.has_actor = self.is_led || seen.actors.iter().any(|actor| rolls(&actor.tool));
        let mut names: BTreeSet<String> = BTreeSet::new();
        if let (Some(lease), Some(_)) = (lease, run) {
            names.insert(format!("pitstop ({})", lease.holder));
        }
        names.extend(seen.actors.iter().map(|actor| actor.tool.clone()));
        let tracks = || self.tracks.values();
        let tools = tracks().filter_map(|track| track.marks.tool());
        names.extend(tools.filter(|tool| *tool != "pitstop" || run.is_none()).map(str::to_owned));
        if names.is_empty() {
            let at_work = tracks().filter(|track| track.phase.is_in_turn());
            names.extend(at_work.filter_map(|track| track.holder.clone()));
        }
        if names.is_empty() {
            return;
        }
        let name = names.into_iter().collect::<Vec<_>>().join(", ");
        // Keep a tool that is already identified, because a cordon may only show the name of its client library.
        let is_better = self.driver.as_ref().is_none_or(|known| *known != name) && !self.is_known(&name);
        if is_better {
            // The user behind a tool may become known slightly later.
            let is_told = self.driver.as_ref().is_some_and(|known| name.starts_with(known.as_str()));
            let text = format!("driven by {name}");
            let entry = TimelineEntry { at: now, event: Event::Driver, node: None, text };
            news.extend((!is_told).then_some(entry));
            self.driver = Some(name);
        }
    }

    fn is_known(&self, name: &str) -> bool {
        self.driver.as_ref().is_some_and(|known| known.split(", ").any(|one| one == name))
    }
}
