//! Flags for the patch command that runs on a host before it reboots.

use crate::domain::base::shell;
use clap::Args;
use std::time::Duration;

/// Flags that configure the patch command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Reboot options")]
pub struct PatchFlags {
    /// Command to run on the host before it reboots, as the SSH user and with stdin closed. Split into
    /// arguments; not run in a shell. '' disables it [default: reboot.patch in the configuration]
    #[arg(long, value_name = "COMMAND", value_parser = Argv::parse)]
    pub patch_command: Option<Argv>,
    /// Timeout for the patch command; the run then stops, but the command is not killed [default:
    /// reboot.patch_timeout in the configuration]
    #[arg(long, value_name = "DURATION", value_parser = super::parse_timeout)]
    pub patch_timeout: Option<Duration>,
}

/// A command line split into its program and arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Argv(pub Vec<String>);

impl Argv {
    /// Splits `text` into arguments using shell quoting rules.
    ///
    /// # Errors
    /// Fails if `shell::split` rejects the text, or if it is only a comment, which would turn the patch off.
    pub fn parse(text: &str) -> Result<Self, String> {
        let argv = shell::split(text)?;
        if argv.is_empty() && !text.trim().is_empty() {
            return Err("it has no command; to run no patch, pass ''".to_owned());
        }
        Ok(Self(argv))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_command_turns_the_patch_off() {
        assert_eq!(Argv::parse(""), Ok(Argv::default()));
        assert!(Argv::parse("# apt-get upgrade").is_err());
    }
}
