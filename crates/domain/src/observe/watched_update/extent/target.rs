//! Determines the target state of a rolling update, from user input or from the changes observed so far.

use crate::base::text::natural_cmp;
use crate::base::time::Stamp;
use crate::observe::watched_update::nodes::configs::ConfigState;
use crate::observe::watched_update::nodes::identity::{IdentityChange, NodeIdentity};
use crate::observe::watched_update::nodes::tracker::NodeTracker;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// What the user specified about the rolling update to watch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchArgs {
    pub to_version: Option<String>,
    /// The start of the update. Nodes that were created or became Ready since then count as updated.
    pub since: Option<Stamp>,
}

impl WatchArgs {
    /// Returns whether the user stated that an update is in progress.
    pub fn is_explicit(&self) -> bool {
        self.to_version.is_some() || self.since.is_some()
    }
}

/// The state that every node should reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "to")]
pub enum UpdateTarget {
    #[default]
    Unknown,
    Version(String),
    Image(String),
    Kernel(String),
    Replaced,
    Rebooted,
    /// Nodes are drained and uncordoned without any change that is visible in the API.
    Turned,
}

impl UpdateTarget {
    /// Describes the target for display, such as `to v1.35.1`.
    pub fn describe(&self) -> String {
        match self {
            Self::Unknown => "target unknown".to_owned(),
            Self::Version(to) | Self::Image(to) => format!("to {to}"),
            Self::Kernel(to) => format!("to kernel {to}"),
            Self::Replaced => "node replacement".to_owned(),
            Self::Rebooted => "node reboots".to_owned(),
            Self::Turned => "node drains".to_owned(),
        }
    }

    /// Returns whether the target alone shows which nodes are pending. For a reboot, it is only an assumption
    /// that all nodes are included.
    pub fn identifies_pending_nodes(&self) -> bool {
        matches!(self, Self::Version(_) | Self::Image(_) | Self::Kernel(_))
    }

    /// Determines the target from `args` or, failing that, from the changes to the nodes updated so far.
    pub(crate) fn infer<'a>(
        args: &WatchArgs,
        tracks: impl Iterator<Item = &'a NodeTracker> + Clone,
        is_rolling: bool,
    ) -> Self {
        if let Some(version) = &args.to_version {
            return Self::Version(version.clone());
        }

        let updated = tracks.clone().filter(|track| track.updates > 0);
        // The most significant change decides, with the value of the node that had it last.
        let changes =
            updated.clone().flat_map(|track| track.changed.iter().map(move |change| (*change, track)));
        if let Some((change, track)) = changes.max_by_key(|(change, track)| (Reverse(*change), track.done_at))
        {
            return match change {
                IdentityChange::Version => Self::Version(track.now.version.to_string()),
                IdentityChange::Image => Self::Image(track.now.os_image.to_string()),
                IdentityChange::Kernel => Self::Kernel(track.now.kernel.to_string()),
                IdentityChange::Node => Self::Replaced,
                IdentityChange::Boot => Self::Rebooted,
            };
        }

        // The changes of an update that was already in progress at the first observation are unknown.
        let has_full_update = updated.clone().any(|track| !track.midway || track.updates > 1);
        match Self::infer_from_differences(args, tracks, is_rolling) {
            Self::Version(version) => Self::Version(version),
            _ if has_full_update => Self::Turned,
            other => other,
        }
    }

    /// Infers the target from differences between the nodes, assuming that the newest value is the desired
    /// one.
    fn infer_from_differences<'a>(
        args: &WatchArgs,
        tracks: impl Iterator<Item = &'a NodeTracker> + Clone,
        is_rolling: bool,
    ) -> Self {
        let newest = |field: fn(&NodeIdentity) -> &str| {
            let all: BTreeSet<&str> =
                tracks.clone().map(|track| field(&track.now)).filter(|text| !text.is_empty()).collect();
            let newest = all.iter().max_by(|a, b| natural_cmp(a, b)).map(|text| (*text).to_owned());
            newest.filter(|_| all.len() > 1)
        };

        if let Some(version) = newest(|identity| &identity.version) {
            return Self::Version(version);
        }
        if args.since.is_some() {
            return Self::Rebooted;
        }
        if !is_rolling {
            return Self::Unknown;
        }

        // Node pools can differ permanently in image and kernel, so use them only while an update is in
        // progress.
        if let Some(image) = newest(|identity| &identity.os_image) {
            return Self::Image(image);
        }
        newest(|identity| &identity.kernel).map_or(Self::Unknown, Self::Kernel)
    }

    /// Returns whether the node has reached the target.
    pub(crate) fn is_met(&self, track: &NodeTracker) -> bool {
        if track.is_retired {
            return true;
        }

        // kured removes its annotation shortly after the node is done.
        let was_serviced = track.updates > 0 && track.had_cordon && !track.changed.is_empty();
        if track.marks.to_come.is_some() && !was_serviced {
            return false;
        }

        match track.config {
            Some(ConfigState::Outdated) => return false,
            // A pool whose turn has not come is current too, which its version can reveal.
            Some(_) if !matches!(self, Self::Version(_)) => return true,
            _ => {}
        }

        let start = &track.start;
        let now = &track.now;
        let has = |change: IdentityChange| start.changes(now).contains(&change);
        let was_updated = track.was_updated || (track.midway && track.updates > 0);
        let is_new = has(IdentityChange::Node) || track.replaces.is_some();
        match self {
            Self::Version(to) => same_version(&now.version, to),
            // Node pools can use different images, so any image change counts as updated.
            Self::Image(to) => now.os_image == *to || has(IdentityChange::Image),
            Self::Kernel(to) => now.kernel == *to || has(IdentityChange::Kernel),
            Self::Replaced => is_new || was_updated,
            Self::Rebooted => is_new || has(IdentityChange::Boot) || was_updated,
            Self::Turned | Self::Unknown => track.updates > 0 || track.was_updated,
        }
    }
}

/// Compares two versions, ignoring a leading `v`.
pub(super) fn same_version(a: &str, b: &str) -> bool {
    a.trim_start_matches('v') == b.trim_start_matches('v')
}
