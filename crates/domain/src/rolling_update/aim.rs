//! Determines the target state of a rolling update, from user input or from the changes observed so far.

use super::identity::{Identity, IdentityChange};
use super::track::Track;
use super::{RollEnd, RollStage, RollingUpdate, TurnPhase};
use crate::text::natural;
use crate::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the user specified about the rolling update to watch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchArgs {
    pub to_version: Option<String>,
    /// The start of the update. Nodes that were created or became Ready since then count as updated.
    pub since: Option<Stamp>,
}

/// The state that every node should reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "to")]
pub enum Aim {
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

impl Aim {
    /// Describes the target for display, such as `to v1.35.1`.
    pub fn words(&self) -> String {
        match self {
            Self::Unknown => "target still unknown".to_owned(),
            Self::Version(to) | Self::Image(to) => format!("to {to}"),
            Self::Kernel(to) => format!("to kernel {to}"),
            Self::Replaced => "new nodes".to_owned(),
            Self::Rebooted => "a reboot each".to_owned(),
            Self::Turned => "a drain each".to_owned(),
        }
    }

    /// Returns whether the target alone shows which nodes are pending. For a reboot, it is only an assumption that all
    /// nodes are included.
    pub fn names_the_rest(&self) -> bool {
        matches!(self, Self::Version(_) | Self::Image(_) | Self::Kernel(_))
    }

    /// Determines the target from `args` or, failing that, from the changes to the nodes updated so far.
    pub(super) fn of<'a>(
        args: &WatchArgs,
        tracks: impl Iterator<Item = &'a Track> + Clone,
        is_rolling: bool,
    ) -> Self {
        if let Some(version) = &args.to_version {
            return Self::Version(version.clone());
        }
        let turned = tracks.clone().filter(|track| track.turns > 0 || track.just_ended);
        let made = |change: IdentityChange| {
            turned
                .clone()
                .filter(|track| track.changed.contains(&change))
                .max_by_key(|track| track.done_at)
                .map(|track| &track.now)
        };
        if let Some(now) = made(IdentityChange::Version) {
            return Self::Version(now.version.clone());
        }
        if let Some(now) = made(IdentityChange::Image) {
            return Self::Image(now.os_image.clone());
        }
        if let Some(now) = made(IdentityChange::Kernel) {
            return Self::Kernel(now.kernel.clone());
        }
        if made(IdentityChange::Node).is_some() {
            return Self::Replaced;
        }
        if made(IdentityChange::Boot).is_some() {
            return Self::Rebooted;
        }
        // The changes of an update that was already in progress at the first observation are unknown.
        let has_turned = turned.clone().any(|track| !track.midway || track.turns > 1);
        match Self::by_difference(args, tracks, is_rolling) {
            Self::Version(version) => Self::Version(version),
            _ if has_turned => Self::Turned,
            other => other,
        }
    }

    /// Infers the target from differences between the nodes, assuming that the newest value is the desired one.
    fn by_difference<'a>(
        args: &WatchArgs,
        tracks: impl Iterator<Item = &'a Track> + Clone,
        is_rolling: bool,
    ) -> Self {
        let newest = |of: fn(&Identity) -> &str| {
            let all: BTreeSet<&str> =
                tracks.clone().map(|track| of(&track.now)).filter(|text| !text.is_empty()).collect();
            let newest = all.iter().max_by(|one, other| natural(one, other)).map(|text| (*text).to_owned());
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
        // Node pools can differ permanently in image and kernel, so use them only while an update is in progress.
        if let Some(image) = newest(|identity| &identity.os_image) {
            return Self::Image(image);
        }
        newest(|identity| &identity.kernel).map_or(Self::Unknown, Self::Kernel)
    }

    /// Returns whether the node has reached the target.
    pub(super) fn is_met(&self, track: &Track) -> bool {
        // kured removes its annotation shortly after the node is done.
        let was_serviced = track.turns > 0 && track.had_cordon && !track.changed.is_empty();
        if track.marks.to_come.is_some() && !was_serviced {
            return false;
        }
        let (start, now) = (&track.start, &track.now);
        let has = |change: IdentityChange| start.changes(now).contains(&change);
        let had_turn = track.had_turn || (track.midway && track.turns > 0);
        let is_new = has(IdentityChange::Node) || track.replaces.is_some();
        match self {
            Self::Version(to) => same_version(&now.version, to),
            // Node pools can use different images, so any image change counts as updated.
            Self::Image(to) => now.os_image == *to || has(IdentityChange::Image),
            Self::Kernel(to) => now.kernel == *to || has(IdentityChange::Kernel),
            Self::Replaced => is_new || had_turn,
            Self::Rebooted => is_new || has(IdentityChange::Boot) || had_turn,
            Self::Turned | Self::Unknown => track.turns > 0 || track.had_turn,
        }
    }
}

impl RollingUpdate {
    /// Whether the update has ended with no failed node, and with no node left that a target, a list or a mark names.
    pub fn has_succeeded(&self) -> bool {
        match self.stage {
            RollStage::Ended { how: RollEnd::Complete, .. } => true,
            RollStage::Ended { how: RollEnd::Stopped, .. } => {
                self.in_phase(TurnPhase::Failed).is_empty() && !self.names_the_rest()
            }
            RollStage::Ended { how: RollEnd::Failed, .. } | RollStage::Idle | RollStage::Rolling { .. } => {
                false
            }
        }
    }

    /// Returns whether the pending nodes are known, either from the target or because the driving tool marked them.
    pub fn names_the_rest(&self) -> bool {
        self.aim.names_the_rest()
            || self.is_listed
            || self.counted_nodes().any(|track| track.marks.to_come.is_some())
    }
}

/// Compares two versions, ignoring a leading `v`.
fn same_version(one: &str, other: &str) -> bool {
    one.trim_start_matches('v') == other.trim_start_matches('v')
}
