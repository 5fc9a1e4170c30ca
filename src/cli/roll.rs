//! Flags about rolls, and the pauses that runs of one node share with them.

use super::Action;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::{Quota, RollAction, RollOptions};
use crate::domain::upgrade::Upgrade;
use crate::domain::version::Version;
use clap::Args;
use std::time::Duration;

/// The quiet time before the last look of a run, and the pause of a roll after each node, by the node's role.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Intervals {
    /// Waiting time before the last check of a control-plane node [default: [cluster.X.timing] settle_control_plane];
    /// for roll: the pause after each [default: 15s]
    #[arg(long = "control-plane-interval", visible_alias = "master-interval", value_name = "TIME", value_parser = super::seconds_or_span)]
    pub control_plane: Option<Duration>,
    /// The same for a worker [default: [cluster.X.timing] settle; for roll: 15s]
    #[arg(long = "node-interval", value_name = "TIME", value_parser = super::seconds_or_span)]
    pub node: Option<Duration>,
}

/// What an upgrade goes to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Upgrade")]
pub struct UpgradeFlags {
    /// For upgrade: the new version, such as v1.36.3
    #[arg(long, value_name = "VERSION")]
    pub to: Option<Version>,
    /// For upgrade: also reboot each node, which applies pending system updates
    #[arg(long, requires = "to")]
    pub reboot: bool,
}

/// How a roll goes.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(next_help_heading = "Roll")]
pub struct RollFlags {
    /// For roll: what is done to each node: reboot, drain-only, or command:NAME of [cluster.X.command.NAME]
    #[arg(long, default_value = "reboot", value_name = "ACTION")]
    pub action: RollAction,
    /// For roll: how many workers may be down at a time, besides those that already were: a number, or a percentage
    /// of the workers rolled
    #[arg(long, default_value = "1", value_name = "N|P%")]
    pub max_unavailable: Quota,
    /// For roll: do one worker first, then wait for your decision (the default)
    #[arg(long, overrides_with = "no_canary")]
    pub canary: bool,
    /// For roll: no canary, the first worker is like the others
    #[arg(long, overrides_with = "canary")]
    pub no_canary: bool,
    /// For roll with --yes: the pause after that first worker
    #[arg(long, default_value = "1m", value_name = "TIME", value_parser = super::seconds_or_span)]
    pub canary_pause: Duration,
    /// For roll: continue with other nodes after one has failed
    #[arg(long)]
    pub keep_going: bool,
    /// For roll: every node of the cluster
    #[arg(long, conflicts_with_all = ["nodes", "selector"])]
    pub all: bool,
}

impl Default for RollFlags {
    fn default() -> Self {
        let usual = RollOptions::default();
        Self {
            action: usual.action,
            max_unavailable: usual.max_unavailable,
            canary: false,
            no_canary: false,
            canary_pause: usual.canary_pause,
            keep_going: false,
            all: false,
        }
    }
}

impl RollFlags {
    /// The same for what is asked for: an upgrade is a roll of its own.
    ///
    /// # Errors
    /// An upgrade without a version, or a version for something else.
    pub fn upgrading(self, asked: Action, flags: UpgradeFlags) -> Result<Self, Report> {
        let wrong = |words: &str| {
            Err(Report::new(FailureKind::Local, words).hint(crate::cmd!("pitstop upgrade --to v1.36.3")))
        };
        match (asked, flags.to) {
            (Action::Upgrade, Some(to)) => {
                let action = RollAction::Upgrade(Upgrade { to, reboots: flags.reboot });
                Ok(Self { action, ..self })
            }
            (Action::Upgrade, None) => wrong("an upgrade needs the version to go to"),
            (_, Some(_)) => wrong("--to is for upgrade"),
            (_, None) => Ok(self),
        }
    }

    /// With the pauses.
    pub fn options(&self, intervals: Intervals) -> RollOptions {
        let usual = RollOptions::default();
        RollOptions {
            action: self.action.clone(),
            max_unavailable: self.max_unavailable,
            control_plane_interval: intervals.control_plane.unwrap_or(usual.control_plane_interval),
            node_interval: intervals.node.unwrap_or(usual.node_interval),
            canary: !self.no_canary,
            canary_pause: self.canary_pause,
            keep_going: self.keep_going,
        }
    }
}
