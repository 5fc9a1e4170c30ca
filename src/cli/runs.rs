//! Arguments of `pitstop runs`.

use super::patch::Argv;
use super::{Output, ResumeDetachFlags, complete};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

/// Subcommands that operate on recorded runs.
#[derive(Debug, Subcommand)]
pub enum Runs {
    /// List runs, newest first
    List {
        /// Instead, rank the PDBs that have blocked this machine's runs and watched updates
        #[arg(long)]
        pdbs: bool,
        /// Number of runs to list, besides older unfinished ones; 0 lists all [default: 50, or all in JSON]
        #[arg(long, value_name = "N", conflicts_with = "pdbs")]
        limit: Option<usize>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show a run's steps, their results and any remaining changes
    Show {
        /// Run ID or a prefix of it [default: the newest run]
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: Option<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Release a stale maintenance lock
    Unlock {
        /// Skip the confirmation prompt; a protected context also requires --context
        #[arg(short, long)]
        yes: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show the summary, timeline, checks and changes of a run or a watched update
    Report {
        /// Run ID or a prefix of it; "update" is the newest watched update [default: the newest run]
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: Option<String>,
        /// Show only the summary and the chart
        #[arg(long)]
        summary: bool,
        /// Output format; text is Markdown
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Follow and control a detached run, in the console or as lines; quitting only detaches
    Attach {
        /// Run ID or a prefix of it [default: the run in progress, or the last detached run]
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: Option<String>,
        /// Print lines and exit with the run's result, even on a terminal
        #[arg(long)]
        plain: bool,
        /// Output format; json prints one event per line
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Pause a roll after its current node, whether a Job or another terminal drives it
    Pause {
        /// Run ID or a prefix of it
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Confirm the step that a detached run is waiting at, despite any warning
    Confirm(DecisionArgs),
    /// Retry the failed step of a detached run
    Retry(DecisionArgs),
    /// Skip the step or node at which a detached run has stopped
    Skip(DecisionArgs),
    /// Resume an interrupted run without repeating reboots or evictions, or continue a detached run in its
    /// Job
    Resume {
        #[command(flatten)]
        run: EarlierRunArgs,
        /// The patch command that the run was started with, if its journal omits a secret or comes from
        /// another machine
        #[arg(long, value_name = "COMMAND", value_parser = Argv::parse)]
        patch_command: Option<Argv>,
        /// Continue despite this finding for the rest of the run, and record the reason in the journal; can
        /// be repeated
        #[arg(long, value_name = "NAME=REASON", value_parser = super::accept::parse_acceptance)]
        accept: Vec<(String, String)>,
        #[command(flatten)]
        detach: ResumeDetachFlags,
    },
    /// Stop a run so that a colleague can resume it from any machine
    Handover {
        /// Run ID or a prefix of it
        #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Undo a run's remaining changes
    Abort(EarlierRunArgs),
}

/// Arguments of the commands that decide about the current step of a detached run.
#[derive(Debug, Clone, Args)]
pub struct DecisionArgs {
    /// Run ID or a prefix of it
    #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Send the command without prompting; a protected context also requires --context
    #[arg(short, long)]
    pub yes: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

/// Arguments of `pitstop runs resume` and `pitstop runs abort`.
#[derive(Debug, Clone, Args)]
pub struct EarlierRunArgs {
    /// Run ID or a prefix of it [default: the cluster's only unfinished run]
    #[arg(add = complete::runs(), value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Run without prompting; a protected context also requires --context
    #[arg(short, long)]
    pub yes: bool,
    /// Approve commands from the in-cluster copy, using the digest that was printed with them; --yes does not
    /// approve them
    #[arg(long, value_name = "DIGEST")]
    pub approve: Option<String>,
    /// Output format; json prints one event per line
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
