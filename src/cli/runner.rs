//! Arguments of `pitstop runner`.

use super::{CliCommand, RebootArgs, RollArgs, RunArgs, UpgradeArgs};
use clap::Subcommand;

/// The runs that a Job can drive
#[derive(Debug, Clone, Subcommand)]
pub enum RunnerCommand {
    /// Start or resume a roll
    Roll(RollArgs),
    /// Start or resume an upgrade
    Upgrade(UpgradeArgs),
    /// Start or resume a reboot
    Reboot(RebootArgs),
}

impl RunnerCommand {
    /// Returns the arguments of the equivalent `run` command.
    pub fn into_run_args(self) -> Option<RunArgs> {
        let shorthand = match self {
            Self::Roll(args) => CliCommand::Roll(args),
            Self::Upgrade(args) => CliCommand::Upgrade(args),
            Self::Reboot(args) => CliCommand::Reboot(args),
        };
        match shorthand.expand_shorthand() {
            CliCommand::Run(args) => Some(args),
            _ => None,
        }
    }
}
