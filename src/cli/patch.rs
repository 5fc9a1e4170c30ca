//! Flags for the patch command that runs on a host before it reboots.

use crate::domain::shell;
use clap::Args;
use std::time::Duration;

/// Flags that configure the patch command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Reboot")]
pub struct PatchFlags {
    /// For reboot and roll: run this on the host before it reboots, as the SSH user and with stdin closed. Split into arguments;
    /// not run in a shell. Example: 'sudo -n env DEBIAN_FRONTEND=noninteractive apt-get -y -o Dpkg::Options::=--force-confold
    /// upgrade'. '' = nothing [default: [cluster.X.reboot] patch]
    #[arg(long, value_name = "COMMAND", value_parser = Argv::parse)]
    pub patch_command: Option<Argv>,
    /// How long to wait for it; on timeout the run stops and the command keeps running [default: [cluster.X.reboot] patch_timeout]
    #[arg(long, value_name = "TIME", value_parser = super::parse_timeout)]
    pub patch_timeout: Option<Duration>,
}

/// A command line split into its program and arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Argv(pub Vec<String>);

impl Argv {
    /// Splits `text` into arguments using shell quoting rules.
    ///
    /// # Errors
    /// Fails if `shell::split` rejects the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        shell::split(text).map(Self)
    }
}
