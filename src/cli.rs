//! The command line: what may be typed, and its help. Flags that kubectl has bear kubectl's names.

use crate::backend::kube::Entries;
use crate::backend::store::Location;
use crate::config::{KeyPreset, ThemeName};
use crate::domain::probe::ProbeTarget as Asked;
use crate::domain::time::{Stamp, parse_span};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

mod accept;
pub mod complete;
mod drain;
pub mod manual;
mod patch;
mod roll;
mod runs;
mod start;
mod typed;

pub use accept::AcceptFlags;
pub use drain::{DrainFlags, DryRun};
pub use patch::PatchFlags;
pub use roll::{Intervals, RollFlags, UpgradeFlags};
pub use runs::{EarlierRunArgs, Runs};
pub use start::{
    Action, CordonArgs, DrainArgs, HowFlags, KindFlags, PlanArgs, PodFlags, RebootArgs, RehearseArgs,
    ReplaceArgs, RollArgs, RunArgs, RunTarget, StartFlags, UpgradeArgs,
};
pub use typed::sentence;

const ABOUT: &str = "Kubernetes node maintenance, one confirmed step at a time";
const AFTER: &str = "\
Without a command, the console opens on the current kube context.

Exit codes: 0 done; 1 error; 2 findings, or a gate not passed; 3 stopped by the operator; 130 interrupted.";

/// `pitstop`, or `kubectl pitstop` when installed as kubectl-pitstop.
#[derive(Debug, Parser)]
#[command(name = "pitstop", version = env!("PITSTOP_VERSION"), about = ABOUT, after_help = AFTER, max_term_width = 100, args_override_self = true)]
pub struct Cli {
    /// Flags that every command takes.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Option<CliCommand>,
}

/// Flags that every command takes.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Cluster (as kubectl)")]
pub struct Global {
    /// Path of the kubeconfig [default: $KUBECONFIG, then ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context
    #[arg(long, global = true, value_name = "NAME", add = complete::contexts())]
    pub context: Option<String>,
    /// The kubeconfig's cluster
    #[arg(long, global = true, value_name = "NAME", add = complete::clusters())]
    pub cluster: Option<String>,
    /// The kubeconfig's user
    #[arg(long, global = true, value_name = "NAME", add = complete::users())]
    pub user: Option<String>,
    /// Act as another user
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Act as a member of another group; may be repeated
    #[arg(long = "as-group", global = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// How long one request may take: 30s, 2m; 0 = no limit
    #[arg(long, global = true, value_name = "TIME", value_parser = seconds_or_span)]
    pub request_timeout: Option<Duration>,
    /// In the place of what the kubeconfig says
    #[command(flatten)]
    pub entries: Entries,
    /// Ignored: nodes have no namespace
    #[arg(short, long, global = true, hide = true, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Ignored: see --log-level
    #[arg(short = 'v', long = "v", global = true, hide = true, value_name = "LEVEL")]
    pub verbosity: Option<String>,

    /// Path of the configuration [default: ~/.config/pitstop/config.toml]
    #[arg(
        long,
        global = true,
        env = "PITSTOP_CONFIG",
        hide_env_values = true,
        value_name = "FILE",
        help_heading = "pitstop"
    )]
    pub config: Option<PathBuf>,
    /// Change nothing; snapshots are still allowed
    #[arg(long, global = true, env = "PITSTOP_READ_ONLY", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new(), help_heading = "pitstop")]
    pub read_only: bool,
    /// Probe this during runs: http(s)://..., tcp://HOST:PORT, dns://[SERVER/]NAME, or
    /// service://NAMESPACE/NAME:PORT/PATH through the API server; may be repeated, adds to the configured ones
    #[arg(long, global = true, value_name = "URL", value_parser = Asked::parse, help_heading = "pitstop")]
    pub probe: Vec<Asked>,
    /// Colours [default: auto, by the terminal's background]
    #[arg(
        long,
        global = true,
        env = "PITSTOP_THEME",
        hide_env_values = true,
        value_name = "THEME",
        help_heading = "pitstop"
    )]
    pub theme: Option<ThemeName>,
    /// Keys [default: pitstop]
    #[arg(
        long,
        global = true,
        env = "PITSTOP_KEYS",
        hide_env_values = true,
        value_name = "PRESET",
        help_heading = "pitstop"
    )]
    pub keys: Option<KeyPreset>,
    /// Draw with ASCII only
    #[arg(long, global = true, env = "PITSTOP_ASCII", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new(), help_heading = "pitstop")]
    pub ascii: bool,
    /// Leave the mouse to the terminal
    #[arg(long, global = true, env = "PITSTOP_NO_MOUSE", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new(), help_heading = "pitstop")]
    pub no_mouse: bool,
    /// How much the log file says: error, warn, info, debug, trace, or a filter such as info,kube=debug
    #[arg(
        long,
        global = true,
        env = "PITSTOP_LOG_LEVEL",
        hide_env_values = true,
        value_name = "LEVEL",
        default_value = "info",
        hide_default_value = false,
        help_heading = "pitstop"
    )]
    pub log_level: String,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Open the console on a simulated cluster; needs nothing installed
    Demo(DemoOptions),
    /// Validate the cluster: exit code 0 pass, 2 findings, 1 unknown
    Check {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show the steps and the forecast of a run; changes nothing
    Plan(PlanArgs),
    /// Rehearse a run on a copy of the cluster: how long it takes, and what blocks
    #[command(
        after_help = "Exit codes: 0 it goes through; 2 somebody would be needed, or a pod finds no place."
    )]
    Rehearse(RehearseArgs),
    /// Run without a screen; asks before each step unless --yes
    Run(RunArgs),
    /// Make nodes unschedulable, as kubectl does; the same as run cordon
    Cordon(CordonArgs),
    /// Make nodes schedulable, as kubectl does; the same as run uncordon
    Uncordon(CordonArgs),
    /// Cordon nodes and move their pods away, with kubectl's flags; the same as run drain
    Drain(DrainArgs),
    /// Reboot a node: gates, lock, backup, drain, reboot, verification, uncordon; the same as run reboot
    Reboot(RebootArgs),
    /// Reboot nodes one after the other, the control plane first; the same as run roll
    Roll(RollArgs),
    /// Upgrade a kubeadm cluster, one node at a time
    Upgrade(UpgradeArgs),
    /// Replace a lost node with a new machine; the same as run replace
    Replace(ReplaceArgs),
    /// Defragment etcd's databases, one member at a time; the same as run defrag
    Defrag(CordonArgs),
    /// Follow a rolling update to its end, whoever drives it; changes nothing
    #[command(
        after_help = "Exit codes: 0 it is over; 2 it is over, and nodes failed or are left; 130 interrupted."
    )]
    Watch {
        /// The kubelet version that the nodes will get [default: read from the nodes]
        #[arg(long, value_name = "VERSION")]
        to_version: Option<String>,
        /// When it started: an RFC 3339 time, or how long ago (2h). Nodes that became Ready since then count as done
        #[arg(long, value_name = "TIME", value_parser = beginning)]
        since: Option<SinceWhen>,
        /// Keep what the probes say at the beginning in this file; where it is there already, of another day or another cluster, they are
        /// held against it
        #[arg(long, value_name = "FILE")]
        baseline: Option<PathBuf>,
        /// Output format; json = one event a line
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show, resume or undo past runs
    Runs {
        /// What about them
        #[command(subcommand)]
        command: Runs,
    },
    /// Take an etcd snapshot and check it
    Snapshot {
        /// Control-plane hosts to ask while the API is away [default: as they were seen last]
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        /// Directory for the file, or a bucket for a copy beside the one in [cluster.X.snapshot] dir: s3://bucket/prefix,
        /// gs://bucket/prefix, az://container/prefix [default: as configured]
        #[arg(long, value_name = "PLACE")]
        to: Option<Location>,
        /// Output format; json = one event a line
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Replay a recording of the console (key w); changes nothing
    Replay {
        /// The recording
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Play this many times faster
        #[arg(long, default_value_t = 1.0, value_name = "N", value_parser = speed)]
        speed: f64,
        /// Start paused: n plays the next message
        #[arg(long, conflicts_with = "speed")]
        step: bool,
    },
    /// Write the cluster's state into a file that demo, sim and rehearse can use
    Capture {
        /// The file, such as tonight.json; it holds no secrets, environments or command lines [default: -, standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
        /// Replace the names of nodes, namespaces, workloads, images and labels
        #[arg(long)]
        anonymous: bool,
    },
    /// Show what differs between two clusters, what matters for a move first
    #[command(after_help = "Exit codes: 0 nothing differs; 2 something does.")]
    Compare {
        /// The other context, or a file that capture wrote
        #[arg(long, value_name = "CONTEXT|FILE", add = complete::contexts())]
        with: String,
        /// Compare this file, which capture wrote, instead of the cluster of --context
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Serve the simulated cluster to kubectl, k9s or another pitstop until Ctrl-C
    Sim {
        /// Directory that gets a kubeconfig, a configuration, host keys and an SSH key
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Serve nothing; add a new machine for a lost node of the cluster that DIR serves
        #[arg(long, value_name = "NODE", conflicts_with_all = ["scenario", "speed"])]
        replace: Option<String>,
        /// Which cluster, how fast
        #[command(flatten)]
        rehearsal: DemoOptions,
    },
    /// Show versions and where files are
    #[command(alias = "version")]
    Info {
        /// Print the sample configuration instead
        #[arg(long)]
        sample_config: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Write a completion script for a shell; it knows contexts, nodes, runs and scenarios
    #[command(after_help = complete::PLACES)]
    Completions {
        /// The shell; kubectl = for `kubectl pitstop` in all of them
        shell: complete::Shell,
    },
    /// Write a manual page, or all
    Man {
        /// The command that it is about [default: pitstop itself]
        #[arg(value_name = "COMMAND")]
        command: Vec<String>,
        /// Write the pages of all commands into this directory
        #[arg(long, value_name = "DIR", conflicts_with = "command")]
        dir: Option<PathBuf>,
    },
}

/// Which simulated cluster.
#[derive(Debug, Clone, Args)]
pub struct DemoOptions {
    /// A built-in scenario, or the path of a file: TOML, or what capture wrote
    #[arg(long, default_value = "default", value_name = "NAME|FILE", add = complete::scenarios())]
    pub scenario: String,
    /// Shorten every delay of the simulated cluster by this factor
    #[arg(long, default_value_t = 1.0, value_name = "N", value_parser = speed)]
    pub speed: f64,
}

/// When something began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SinceWhen {
    /// Then.
    At(Stamp),
    /// So long ago.
    Ago(Duration),
}

/// A time, or how long ago.
fn beginning(text: &str) -> Result<SinceWhen, String> {
    match crate::domain::time::Stamp::parse(text) {
        Some(at) => Ok(SinceWhen::At(at)),
        None => parse_span(text)
            .map(SinceWhen::Ago)
            .map_err(|why| format!("{why}, or a time as 2026-11-20T14:00:00Z")),
    }
}

impl CliCommand {
    /// Whether programs read what is written.
    pub fn is_json(&self) -> bool {
        let output = match self {
            Self::Check { output, .. }
            | Self::Compare { output, .. }
            | Self::Plan(PlanArgs { output, .. })
            | Self::Rehearse(RehearseArgs { output, .. })
            | Self::Run(RunArgs { start: StartFlags { output, .. }, .. })
            | Self::Snapshot { output, .. }
            | Self::Watch { output, .. }
            | Self::Info { output, .. }
            | Self::Runs {
                command:
                    Runs::List { output }
                    | Runs::Show { output, .. }
                    | Runs::Report { output, .. }
                    | Runs::Unlock { output, .. }
                    | Runs::Handover { output, .. }
                    | Runs::Resume { run: EarlierRunArgs { output, .. }, .. }
                    | Runs::Abort(EarlierRunArgs { output, .. }),
            } => *output,
            _ => Output::Text,
        };
        output == Output::Json
    }
}

/// How output is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Lines for people
    #[default]
    Text,
    /// JSON: one object, or one object a line for events
    Json,
}

/// A duration, or a bare number of seconds as kubectl also takes it.
fn seconds_or_span(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(seconds) => Ok(Duration::from_secs(seconds)),
        Err(_) => parse_span(text),
    }
}

fn speed(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(speed) if (0.1..=1000.0).contains(&speed) => Ok(speed),
        _ => Err("a number from 0.1 to 1000 is needed".to_owned()),
    }
}

#[cfg(test)]
#[path = "cli_tests.rs"]
mod tests;
