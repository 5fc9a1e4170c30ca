//! What a drain carries from one decision to the next.

use super::pacing::Pace;
use super::replacement::AwaitedReplacement;
use crate::base::ids::{PodKey, Text};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::Harm;
use crate::forecast::wave::Wave;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug, Clone, Default)]
pub struct Memory {
    pub(super) apps: BTreeMap<Application, AppMemory>,
    /// The evicted pods whose replacements got capacity first, as every forecast assumes.
    pub(super) evicted_first: BTreeSet<PodKey>,
    /// The UIDs of the owners whose pods cannot start again and are evicted anyway, as the user has decided.
    pub(super) unstartable: BTreeSet<Text>,
}

/// The state of one application.
#[derive(Debug, Clone, Default)]
pub(super) struct AppMemory {
    pub pace: Option<Pace>,
    /// One of its pods, if they are members of a system and have volumes.
    pub member: Option<PodRow>,
    /// The wait of the other members for its pods.
    pub member_pace: Option<Pace>,
    /// Whether its pods keep crashing, and the drain has made them leave one at a time.
    pub has_paced_flapping_pods: bool,
    /// Since when its last pod has been kept without any progress.
    pub stalled_since: Option<Duration>,
    /// Its last pod, while that waits for another pod to request a node.
    pub awaiting_request: Option<PodKey>,
    /// The pod that the previous decision has let go. It may or may not have been evicted since.
    pub released: Option<Release>,
    /// The replacement of such a pod, until it has a node.
    pub replacement: Option<AwaitedReplacement>,
}

/// A pod that may leave now, and whose replacement has capacity or is to request it.
#[derive(Debug, Clone)]
pub(super) struct Release {
    pub pod: PodKey,
    pub wave: Wave,
    pub is_last: bool,
}

impl Memory {
    /// Starts a drain. An earlier attempt has let the last pods of the `node_requesters` go.
    pub fn new(node_requesters: &BTreeSet<Application>, unstartable: BTreeSet<Text>) -> Self {
        let mut memory = Self { unstartable, ..Self::default() };
        for app in node_requesters {
            memory.app(app).replacement =
                Some(AwaitedReplacement::new(Wave::Priority(0), true, Duration::ZERO));
        }
        memory
    }

    pub(super) fn app(&mut self, app: &Application) -> &mut AppMemory {
        self.apps.entry(app.clone()).or_default()
    }

    pub(super) fn replacements(&self) -> impl Iterator<Item = (&Application, &AwaitedReplacement)> {
        self.apps.iter().filter_map(|(app, memory)| Some((app, memory.replacement.as_ref()?)))
    }

    /// Returns the applications whose replacements are followed, although their pods may have left.
    pub fn followed_apps(&self) -> impl Iterator<Item = &Application> {
        let is_followed = |memory: &AppMemory| memory.replacement.is_some() || memory.released.is_some();
        self.apps.iter().filter(move |(_, memory)| is_followed(memory)).map(|(app, _)| app)
    }

    /// Returns whether the drain must not end yet, because it has taken an application down for a place that is
    /// still to come.
    pub fn awaits_place(&self) -> bool {
        self.replacements().any(|(_, replacement)| replacement.awaits_place())
    }

    /// Returns the applications that the drain has taken down for a place that has not come.
    pub fn homeless(&self) -> impl Iterator<Item = &Harm> {
        self.replacements().filter_map(|(_, replacement)| replacement.harm())
    }

    /// Records the desired size of an application, which may have been scaled down.
    pub fn store_size(&mut self, app: &Application, desired: usize) {
        let AppMemory { pace, member_pace, .. } = self.app(app);
        for pace in [pace, member_pace].into_iter().flatten() {
            pace.limit_to(desired);
        }
    }
}
