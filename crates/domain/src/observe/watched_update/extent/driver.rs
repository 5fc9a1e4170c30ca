//! Identifies the tool or user that drives a rolling update from the markers and objects that it creates.

use crate::base::ids::NodeName;
use crate::base::shared::Unstored;
use crate::cluster::actor::Actor;
use crate::cluster::update_tool::UpdateTool;
use crate::observe::watched_update::ObserveContext;
use crate::observe::watched_update::nodes::trackers::Trackers;
use crate::observe::watched_update::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Returns whether the tool goes through the nodes, as opposed to servicing one on request.
pub(crate) fn is_rolling_tool(actor: &Actor) -> bool {
    UpdateTool::from_id(&actor.tool).is_some_and(UpdateTool::is_rolling)
}

/// Returns who has cordoned a node. The Python client, which Ansible uses, identifies only its generator.
pub(crate) fn describe_holder(holder: &str) -> &str {
    if holder == "OpenAPI-Generator" { "Ansible or a Python client" } else { holder }
}

/// Who drives the update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredDriver")]
pub(crate) struct Driver {
    /// The tools or users, for display.
    #[serde(rename = "driver")]
    pub name: Option<String>,
    /// The known tools among them.
    pub tools: BTreeSet<UpdateTool>,
    /// Whether a pitstop roll holds the maintenance lock.
    #[serde(rename = "is_led")]
    pub is_own_roll: bool,
    /// Whether pitstop or another update tool is known to be active.
    pub has_actor: bool,
    /// Whether `name` is that of a tool, rather than of whoever cordoned a node.
    #[serde(rename = "is_driver_a_tool", skip_serializing_if = "std::ops::Not::not")]
    pub is_tool: bool,
    /// A tool's claim on a node that no longer exists.
    #[serde(skip)]
    pub orphaned_claim: Unstored<Option<Box<Actor>>>,
}

#[derive(Deserialize)]
struct StoredDriver {
    driver: Option<String>,
    /// Older releases stored only the names.
    tools: Option<BTreeSet<UpdateTool>>,
    is_led: bool,
    has_actor: bool,
    #[serde(default)]
    is_driver_a_tool: bool,
}

impl From<StoredDriver> for Driver {
    fn from(stored: StoredDriver) -> Self {
        let named = stored.driver.iter().flat_map(|name| name.split(", ")).filter_map(UpdateTool::from_id);
        Self {
            tools: stored.tools.unwrap_or_else(|| named.collect()),
            name: stored.driver,
            is_own_roll: stored.is_led,
            has_actor: stored.has_actor,
            is_tool: stored.is_driver_a_tool,
            orphaned_claim: Unstored::default(),
        }
    }
}

impl Driver {
    pub fn has_tool(&self, is_wanted: impl Fn(UpdateTool) -> bool) -> bool {
        self.name.is_some() && self.tools.iter().copied().any(is_wanted)
    }

    pub fn is_kured(&self) -> bool {
        self.has_tool(|tool| tool == UpdateTool::Kured)
    }

    /// Updates the driver from the holder of pitstop's lock and from the markers and objects of other tools.
    /// Falls back to whoever cordoned the nodes.
    pub fn observe(
        &mut self,
        ctx: &ObserveContext<'_>,
        tracks: &Trackers,
        has_selector: bool,
        entries: &mut Entries,
    ) {
        let ObserveContext { cluster, now, .. } = *ctx;
        let lease =
            cluster.lock.as_ref().filter(|lease| !lease.is_stale(now) && lease.failure_note.is_none());
        let is_roll_id = |run: &str| run.starts_with("roll-");
        let run = lease.and_then(|lease| lease.run.as_ref()).filter(|run| is_roll_id(run.as_str()));

        // With a selector, ignore the work on other nodes.
        let is_watched = |node: &NodeName| !has_selector || tracks.contains_key(node);
        let actors: Vec<&Actor> =
            cluster.actors.iter().filter(|actor| actor.node.as_ref().is_none_or(is_watched)).collect();
        let is_roll_watched = !has_selector || tracks.values().any(|track| track.marks.is_listed);
        let run = if is_roll_watched { run } else { None };

        // A lease that cannot be read may still be held.
        self.is_own_roll = run.is_some() || (self.is_own_roll && !ctx.is_live);
        self.has_actor = self.is_own_roll || actors.iter().any(|actor| is_rolling_tool(actor));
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

        let tools = tracks.values().filter_map(|track| track.marks.tool());
        names.extend(tools.filter(|tool| *tool != "pitstop" || run.is_none()).map(str::to_owned));

        let mut tools: BTreeSet<_> = names.iter().filter_map(|id| UpdateTool::from_id(id)).collect();

        // A tool's lock or mark can appear later than its cordon, which names only a client library.
        self.is_tool = !names.is_empty() || (self.is_tool && ctx.is_rolling);
        if !self.is_tool {
            for track in tracks.unfinished() {
                names.extend(track.holder.clone());
                tools.extend(
                    cluster
                        .nodes
                        .get(&track.name)
                        .and_then(|row| UpdateTool::of_cordon(row.cordon.as_ref()?)),
                );
            }
        }
        if names.is_empty() {
            return;
        }

        let name = names.into_iter().collect::<Vec<_>>().join(", ");
        let is_known = |current: &String| *current == name || current.split(", ").any(|part| part == name);
        if !self.name.as_ref().is_some_and(is_known) {
            // The user behind a tool may become known slightly later.
            let is_reported = self.name.as_ref().is_some_and(|current| name.starts_with(current.as_str()));
            let entry = TimelineEntry::new(now, TimelineEvent::Driver, format!("run by {name}"));
            entries.extend((!is_reported).then_some(entry));
            self.name = Some(name);
            self.tools = tools;
        }
    }
}
