//! `pitstop runs`: earlier runs.

use super::patch::Words;
use super::{Output, complete};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

/// What about earlier runs.
#[derive(Debug, Subcommand)]
pub enum Runs {
    /// List them, the newest first
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show one: its steps, how they ended, what was left changed
    Show {
        /// Its id, or the beginning of it [default: the newest]
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: Option<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Clear a maintenance lock that was left behind; does nothing else
    Unlock {
        /// Confirm now; in a protected context add --context
        #[arg(short, long)]
        yes: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Report on one: timeline, confirmations, gates, changes, what is left
    Report {
        /// Its id, or the beginning of it [default: the newest]
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: Option<String>,
        /// Output format; text = Markdown
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Resume an interrupted run; no reboot and no eviction is repeated
    Resume {
        #[command(flatten)]
        run: EarlierRunArgs,
        /// The patch command that the run was started with, if its journal omits a secret or comes from another machine
        #[arg(long, value_name = "COMMAND", value_parser = Words::parse)]
        patch_command: Option<Words>,
        /// Continue despite this finding for the rest of the run, with the reason for the journal; may be repeated
        #[arg(long, value_name = "NAME=REASON", value_parser = super::accept::named)]
        accept: Vec<(String, String)>,
    },
    /// Hand a run over: it ends after the step under way, and a colleague can resume it from any machine
    Handover {
        /// Its id, or the beginning of it
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Undo what a run left changed, step by step
    Abort(EarlierRunArgs),
}

/// Which earlier run, and how it is confirmed.
#[derive(Debug, Clone, Args)]
pub struct EarlierRunArgs {
    /// Its id, or the beginning of it
    #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Confirm all steps now; in a protected context add --context
    #[arg(short, long)]
    pub yes: bool,
    /// Approve commands from the in-cluster copy, using the digest that was printed with them; --yes does not approve them
    #[arg(long, value_name = "DIGEST")]
    pub approve: Option<String>,
    /// Output format; json = one event a line
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
