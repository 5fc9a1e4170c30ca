//! Identifies the tool or user that drives a rolling update from the markers and objects that it creates.

use super::WatchedUpdate;
use super::timeline::{Entries, TimelineEntry, TimelineEvent};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::actor::Actor;
use crate::cluster::state::ClusterState;
use std::collections::BTreeSet;

/// Returns whether the tool goes through the nodes, as opposed to servicing one on request.
pub(super) fn is_rolling_tool(actor: &Actor) -> bool {
    matches!(actor.tool.as_str(), "kured" | "system-upgrade-controller" | "Cluster API")
}

impl WatchedUpdate {
    /// Updates the driver from the holder of pitstop's lock and from the markers and objects of other tools.
    /// Falls back to whoever cordoned the nodes.
    pub(super) fn update_driver(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let lease =
            cluster.lock.as_ref().filter(|lease| !lease.is_stale(now) && lease.failure_note.is_none());
        let is_roll_id = |run: &str| run.starts_with("roll-");
        let run = lease.and_then(|lease| lease.run.as_ref()).filter(|run| is_roll_id(run.as_str()));

        // With a selector, ignore the work on other nodes.
        let is_watched = |node: &NodeName| self.selector.is_none() || self.tracks.contains_key(node);
        let actors: Vec<&Actor> =
            cluster.actors.iter().filter(|actor| actor.node.as_ref().is_none_or(is_watched)).collect();
        let run = run
            .filter(|_| self.selector.is_none() || self.tracks.values().any(|track| track.marks.is_listed));
        // A lease that cannot be read may still be held.
        self.is_led = run.is_some() || (self.is_led && !self.is_live);
        self.has_actor = self.is_led || actors.iter().any(|actor| is_rolling_tool(actor));
        let is_orphaned = |actor: &&&Actor| {
            is_rolling_tool(actor)
                && actor.node.as_ref().is_some_and(|node| !cluster.nodes.contains_key(node))
        };
        *self.orphaned_claim = actors.iter().find(is_orphaned).map(|actor| Box::new(Actor::clone(actor)));

        let mut names: BTreeSet<String> = BTreeSet::new();
        if let (Some(lease), Some(_)) = (lease, run) {
            names.insert(format!("pitstop ({})", lease.holder));
        }
        names.extend(actors.iter().map(|actor| actor.tool.clone()));

        let tracks = || self.tracks.values();
        let tools = tracks().filter_map(|track| track.marks.tool());
        names.extend(tools.filter(|tool| *tool != "pitstop" || run.is_none()).map(str::to_owned));

        // A tool's lock or mark can appear later than its cordon, which names only a client library.
        self.is_driver_a_tool = !names.is_empty() || (self.is_driver_a_tool && self.is_rolling());
        if !self.is_driver_a_tool {
            let updating = tracks().filter(|track| track.phase.is_unfinished());
            names.extend(updating.filter_map(|track| track.holder.clone()));
        }
        if names.is_empty() {
            return;
        }

        let name = names.into_iter().collect::<Vec<_>>().join(", ");
        let should_replace =
            self.driver.as_ref().is_none_or(|current| *current != name) && !self.has_driver(&name);
        if should_replace {
            // The user behind a tool may become known slightly later.
            let is_reported = self.driver.as_ref().is_some_and(|current| name.starts_with(current.as_str()));
            let entry = TimelineEntry::new(now, TimelineEvent::Driver, format!("run by {name}"));
            entries.extend((!is_reported).then_some(entry));
            self.driver = Some(name);
        }
    }

    fn has_driver(&self, name: &str) -> bool {
        self.driver.as_ref().is_some_and(|current| current.split(", ").any(|part| part == name))
    }
}
