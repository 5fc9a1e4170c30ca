//! Flags for rolls and upgrades, and the intervals they share with single-node runs.

use super::Action;
use crate::domain::run::roll::MaxUnavailable;
use crate::domain::{Failure, FailureKind, RollAction, RollOptions, Upgrade, Version};
use clap::Args;
use std::time::Duration;

/// Per-role overrides for the settle time before a run's final check, or for the pause after each node of a
/// roll.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Intervals {
    /// Time to wait before the final check of a control-plane node [default: timing.settle_control_plane in
    /// the configuration], or after each one in a roll [default: none after a reboot, otherwise 15s]
    #[arg(long = "control-plane-interval", visible_alias = "master-interval", value_name = "DURATION", value_parser = super::parse_timeout)]
    pub control_plane: Option<Duration>,
    /// Time to wait before the final check of a worker [default: timing.settle in the configuration], or
    /// after each one in a roll [default: 15s]
    #[arg(long = "node-interval", value_name = "DURATION", value_parser = super::parse_timeout)]
    pub node: Option<Duration>,
}

/// Flags that configure an upgrade.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Upgrade options")]
pub struct UpgradeFlags {
    /// Target version, such as v1.36.3
    #[arg(long, visible_alias = "to-version", value_name = "VERSION")]
    pub to: Option<Version>,
    /// Also reboot each node, which applies pending system updates
    #[arg(long, requires = "to")]
    pub reboot: bool,
}

/// Flags that configure a roll.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(next_help_heading = "Roll options")]
pub struct RollFlags {
    /// Action for each node: reboot, drain-only, or command:NAME for a command in the configuration
    #[arg(long, default_value = "reboot", value_name = "ACTION")]
    pub action: RollAction,
    /// Number or percentage of the selected workers to update at once, excluding those already down [alias:
    /// --parallel]
    #[arg(long, default_value = "1", value_name = "N|P%")]
    pub max_unavailable: MaxUnavailable,
    /// Update one worker first, then wait for confirmation (the default)
    #[arg(long, overrides_with = "no_canary")]
    pub canary: bool,
    /// Do not pause after the first worker
    #[arg(long, overrides_with = "canary")]
    pub no_canary: bool,
    /// How long --yes pauses after the first worker
    #[arg(long, default_value = "1m", value_name = "DURATION", value_parser = super::parse_timeout)]
    pub canary_pause: Duration,
    /// Continue with the remaining nodes after a failure
    #[arg(long)]
    pub keep_going: bool,
    /// Wait for approval before each control-plane node, even with --yes
    #[arg(long)]
    pub approve_control_plane: bool,
    /// Select every node in the cluster
    #[arg(long, conflicts_with_all = ["nodes", "selector"])]
    pub all: bool,
    /// Update only the selected nodes that need a reboot, longest-waiting first
    #[arg(long)]
    pub if_needed: bool,
}

impl Default for RollFlags {
    fn default() -> Self {
        let defaults = RollOptions::default();
        Self {
            action: defaults.action,
            max_unavailable: defaults.max_unavailable,
            canary: false,
            no_canary: false,
            canary_pause: defaults.canary_pause,
            keep_going: false,
            approve_control_plane: false,
            all: false,
            if_needed: false,
        }
    }
}

impl RollFlags {
    /// Sets the roll action to an upgrade if `requested` is `Action::Upgrade`.
    ///
    /// # Errors
    /// Fails if an upgrade has no `--to`.
    pub fn with_upgrade(self, requested: Action, flags: UpgradeFlags) -> Result<Self, Failure> {
        if requested != Action::Upgrade {
            return Ok(self);
        }
        let Some(to) = flags.to else {
            return Err(Failure::new(FailureKind::Local, "upgrade requires a target version (--to)")
                .with_hint(crate::cmd!("pitstop upgrade --to v1.36.3")));
        };
        Ok(Self { action: RollAction::Upgrade(Upgrade { to, reboots: flags.reboot }), ..self })
    }

    /// Converts the flags to `RollOptions`, using the default for each unset interval.
    pub fn options(&self, intervals: Intervals) -> RollOptions {
        let defaults = RollOptions::default();
        RollOptions {
            action: self.action.clone(),
            max_unavailable: self.max_unavailable,
            control_plane_interval: intervals.control_plane,
            node_interval: intervals.node.unwrap_or(defaults.node_interval),
            canary: !self.no_canary,
            canary_pause: self.canary_pause,
            keep_going: self.keep_going,
            approve_control_plane: self.approve_control_plane,
            if_needed: self.if_needed,
            is_selected: false,
        }
    }
}
