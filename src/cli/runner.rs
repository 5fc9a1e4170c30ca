//! Arguments of `pitstop runner`.

use super::applicability::hide_others;
use super::{Action, RunArgs, ShorthandArgs};
use crate::domain::Kind;
use clap::Subcommand;

/// The runs that a Job can drive
#[derive(Debug, Clone, Subcommand)]
pub enum RunnerCommand {
    /// Start or resume a roll
    #[command(mut_args = hide_others(Action::Run(Kind::Roll)))]
    Roll(ShorthandArgs),
    /// Start or resume an upgrade
    #[command(mut_args = hide_others(Action::Upgrade))]
    Upgrade(ShorthandArgs),
    /// Start or resume a reboot
    #[command(mut_args = hide_others(Action::Run(Kind::Reboot)))]
    Reboot(ShorthandArgs),
}

impl RunnerCommand {
    /// Returns the arguments of the equivalent `run` command.
    pub fn into_run_args(self) -> RunArgs {
        match self {
            Self::Roll(args) => args.expand(Action::Run(Kind::Roll)),
            Self::Upgrade(args) => args.expand(Action::Upgrade),
            Self::Reboot(args) => args.expand(Action::Run(Kind::Reboot)),
        }
    }
}
