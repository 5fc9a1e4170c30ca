//! Arguments of `pitstop runner`.

use super::applicability::hide_others;
use super::{Action, RunArgs, ShorthandArgs};
use crate::domain::Kind;
use clap::Subcommand;

/// What the pod of a Job can do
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
    /// Resume the run that `runs resume --detach` has handed to this Job
    Resume,
    /// Replace a runner whose node has failed, and report a run without one
    Watchdog,
}

impl RunnerCommand {
    /// Returns the arguments of the equivalent `run` command, or `None` if the command starts no run.
    pub fn into_run_args(self) -> Option<RunArgs> {
        match self {
            Self::Roll(args) => Some(args.expand(Action::Run(Kind::Roll))),
            Self::Upgrade(args) => Some(args.expand(Action::Upgrade)),
            Self::Reboot(args) => Some(args.expand(Action::Run(Kind::Reboot))),
            Self::Resume | Self::Watchdog => None,
        }
    }
}
