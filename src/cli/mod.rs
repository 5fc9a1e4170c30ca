//! Defines the command line and its help. Flags shared with kubectl use kubectl's names.

use crate::backend::host::Via;
use crate::backend::kube::KubeconfigOverrides;
use crate::backend::store::Location;
use crate::config::{KeyPreset, ThemeName};
use crate::domain::base::time::parse_duration;
use crate::domain::{Kind, ProbeTarget, Stamp};
use applicability::hide_others;
use clap::builder::FalseyValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use start::operand;
use std::path::PathBuf;
use std::time::Duration;

mod accept;
mod applicability;
pub mod complete;
mod detach;
mod drain;
pub mod flag_groups;
pub(crate) mod help;
mod parse;
mod patch;
mod roll;
mod runner;
mod runs;
mod start;
mod suggest;

pub use accept::AcceptFlags;
pub use applicability::UnusedFlag;
pub use detach::{DetachFlags, ResumeDetachFlags};
pub use drain::{DrainFlags, DryRun};
pub use help::{COMMAND_GROUPS, render_global_flags};
pub use parse::{format_usage_error, requests_json};
pub use patch::PatchFlags;
pub use roll::{Intervals, RollFlags, UpgradeFlags};
pub use runner::RunnerCommand;
pub use runs::{DecisionArgs, EarlierRunArgs, Runs};
pub use start::{
    Action, ExecutionFlags, KindArgs, KindFlags, PlanArgs, PodFlags, RehearseArgs, RunArgs, RunTarget,
    ShorthandArgs, StartFlags,
};

const ABOUT: &str = "Kubernetes node maintenance, one confirmed step at a time";

/// The arguments of `pitstop`, or of `kubectl pitstop` when installed as kubectl-pitstop
#[derive(Debug, Parser)]
#[command(name = "pitstop", version = env!("PITSTOP_VERSION"), about = ABOUT, max_term_width = 100, args_override_self = true)]
pub struct Cli {
    /// Flags accepted by every command
    #[command(flatten)]
    pub global: GlobalFlags,
    /// The command to run
    #[command(subcommand)]
    pub command: Option<CliCommand>,
    /// The harmless flags that have no effect on the run
    #[arg(skip)]
    pub unused: Vec<UnusedFlag>,
}

/// Flags accepted by every command
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalFlags {
    /// Print every step, check and command
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// Refuse all changes; snapshots are still allowed
    #[arg(long, global = true, env = "PITSTOP_READ_ONLY", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub read_only: bool,
    /// Path to the configuration file [default: ~/.config/pitstop/config.toml]
    #[arg(long, global = true, env = "PITSTOP_CONFIG", hide_env_values = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Probe this endpoint during runs, in addition to the configured ones: http(s)://..., tcp://HOST:PORT,
    /// dns://[SERVER/]NAME or service://NAMESPACE/NAME:PORT/PATH; can be repeated
    #[arg(long, global = true, value_name = "URL", value_parser = ProbeTarget::parse)]
    pub probe: Vec<ProbeTarget>,
    /// How to reach hosts: ssh, or pod for a short-lived privileged pod on the node [default: from the
    /// configuration, else ssh]
    #[arg(long, global = true, value_name = "TRANSPORT", hide_possible_values = true)]
    pub via: Option<Via>,
    /// Color theme: auto (detected from the terminal background; the default), dark, light or mono
    #[arg(long, global = true, env = "PITSTOP_THEME", hide_env_values = true, hide_possible_values = true)]
    pub theme: Option<ThemeName>,
    /// Key bindings of the console: pitstop (the default) or k9s
    #[arg(long, global = true, env = "PITSTOP_KEYS", hide_env_values = true, hide_possible_values = true)]
    pub keys: Option<KeyPreset>,
    /// Use only ASCII characters
    #[arg(long, global = true, env = "PITSTOP_ASCII", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub ascii: bool,
    /// Disable mouse capture in the console
    #[arg(long, global = true, env = "PITSTOP_NO_MOUSE", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub no_mouse: bool,
    /// Log file verbosity: error, warn, info, debug, trace, or a filter such as info,kube=debug
    #[arg(long, global = true, env = "PITSTOP_LOG_LEVEL", hide_env_values = true)]
    #[arg(value_name = "LEVEL", default_value = "info")]
    pub log_level: String,

    /// Path to the kubeconfig file [default: $KUBECONFIG, then ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use
    #[arg(long, global = true, value_name = "NAME", add = complete::contexts())]
    pub context: Option<String>,
    /// Kubeconfig cluster to use
    #[arg(long, global = true, value_name = "NAME", add = complete::clusters())]
    pub cluster: Option<String>,
    /// Kubeconfig user to use
    #[arg(long, global = true, value_name = "NAME", add = complete::users())]
    pub user: Option<String>,
    /// User to impersonate
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate; can be repeated
    #[arg(long = "as-group", global = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// Timeout for a single request, such as 30s or 2m; 0 disables it
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_timeout)]
    pub request_timeout: Option<Duration>,
    /// Overrides for kubeconfig entries
    #[command(flatten)]
    pub entries: KubeconfigOverrides,
    /// Namespace of the PDB for resolve; other commands ignore it
    #[arg(short, long, global = true, hide = true, value_name = "NAME")]
    pub namespace: Option<String>,
    /// kubectl's log level, also given as -v=LEVEL. Ignored; use --log-level
    #[arg(long = "v", global = true, hide = true, value_name = "LEVEL")]
    pub verbosity: Option<String>,
}

/// The top-level commands
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Open the console on a simulated cluster
    Demo(DemoOptions),
    /// Check whether the cluster is ready for maintenance
    Check {
        /// Also check SSH access, sudo and reboot blockers on every node
        #[arg(long)]
        hosts: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// List the nodes, each with what would block its drain
    Nodes {
        /// List only the nodes with these labels, such as one node pool
        #[arg(short = 'l', long, value_name = "SELECTOR")]
        selector: Option<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Explain a check or a remedy
    Explain {
        /// Checks or remedies to explain [default: list all]
        #[arg(value_name = "NAME", add = complete::explained())]
        names: Vec<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Preview a run without changing anything
    Plan(PlanArgs),
    /// Simulate a run to see its duration and blockers
    #[command(visible_alias = "simulate")]
    Rehearse(RehearseArgs),
    /// Start any kind of run; the same as pitstop KIND
    #[command(name = "run", hide = true)]
    RunKind(KindArgs),
    /// The run that `run KIND` or a shorthand such as `drain` expands to.
    #[command(skip)]
    Run(RunArgs),
    /// Mark nodes as unschedulable
    #[command(mut_args = hide_others(Action::Run(Kind::Cordon)))]
    Cordon(ShorthandArgs),
    /// Mark nodes as schedulable
    #[command(mut_args = hide_others(Action::Run(Kind::Uncordon)))]
    Uncordon(ShorthandArgs),
    /// Cordon nodes and evict their pods
    #[command(mut_args = hide_others(Action::Run(Kind::Drain)))]
    Drain(ShorthandArgs),
    /// Drain, reboot, verify and uncordon a node
    #[command(mut_args = hide_others(Action::Run(Kind::Reboot)))]
    Reboot(ShorthandArgs),
    /// Reboot nodes in sequence, control plane first
    #[command(mut_args = hide_others(Action::Run(Kind::Roll)))]
    Roll(ShorthandArgs),
    /// Upgrade a kubeadm cluster, one node at a time
    #[command(mut_args = hide_others(Action::Upgrade))]
    Upgrade(ShorthandArgs),
    /// Replace a failed node with a new machine
    #[command(mut_args = hide_others(Action::Run(Kind::Replace)))]
    Replace(ShorthandArgs),
    /// Defragment etcd, one member at a time
    #[command(mut_args = hide_others(Action::Run(Kind::Defrag)))]
    Defrag(ShorthandArgs),
    /// Apply a remedy for a PodDisruptionBudget that blocks a drain
    #[command(mut_args = hide_others(Action::Run(Kind::Resolve)))]
    #[command(mut_args = operand("NAMESPACE/NAME", "The PodDisruptionBudget; also NAME or pdb/NAME, with -n NAMESPACE", complete::operands()))]
    Resolve(ShorthandArgs),
    /// Power-cycle a machine through its management controller (BMC)
    #[command(mut_args = hide_others(Action::Run(Kind::PowerCycle)))]
    PowerCycle(ShorthandArgs),
    /// Power off a machine so that a lost node cannot rejoin
    #[command(mut_args = hide_others(Action::Run(Kind::PowerOff)))]
    PowerOff(ShorthandArgs),
    /// Migrate to another cluster, step by step
    #[command(mut_args = hide_others(Action::Run(Kind::Move)), mut_arg("yes", |arg| arg.hide(true)))]
    #[command(mut_args = operand("CONTEXT", "Kubeconfig context of the new cluster", complete::contexts()))]
    Move(ShorthandArgs),
    /// Follow a rolling update by another tool until it ends
    Watch {
        /// Watch only the nodes with these labels, such as one node pool
        #[arg(short = 'l', long, value_name = "SELECTOR")]
        selector: Option<String>,
        /// Target kubelet version [default: detected from the nodes]
        #[arg(long, visible_alias = "to", value_name = "VERSION")]
        to_version: Option<String>,
        /// Start of the update, as an RFC 3339 time or an age such as 2h; nodes that became Ready since then
        /// count as done
        #[arg(long, value_name = "TIME", value_parser = parse_start_time)]
        since: Option<StartTime>,
        /// Save the initial probe results to this file, or compare against it if it exists, even from another
        /// day or cluster
        #[arg(long, value_name = "FILE")]
        baseline: Option<PathBuf>,
        /// When a PDB blocks a drain, start a successor for its pod if that causes no downtime
        #[arg(long)]
        resolve: bool,
        /// With --resolve, do not prompt, and cover every eligible workload
        #[arg(short, long, requires = "resolve")]
        yes: bool,
        /// Output format; json prints one event per line
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// List, show, resume or abort runs
    Runs {
        /// The action to perform
        #[command(subcommand)]
        command: Runs,
    },
    /// Start or resume a run inside a Kubernetes Job
    #[command(hide = true)]
    Runner {
        /// The run to start or resume
        #[command(subcommand)]
        command: RunnerCommand,
    },
    /// Take and verify an etcd snapshot
    Snapshot {
        /// Control-plane hosts to use if the API server is down [default: the last known ones]
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        /// Directory to save to, or a bucket (s3://bucket/prefix, gs://bucket/prefix, az://container/prefix)
        /// to upload to in addition to the configured directory
        #[arg(long, value_name = "LOCATION")]
        to: Option<Location>,
        /// Output format; json prints one event per line
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Replay a console recording
    Replay {
        /// Recording to replay
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Playback speed factor
        #[arg(long, default_value_t = 1.0, value_name = "N", value_parser = parse_speed)]
        speed: f64,
        /// Start paused; press n to play the next message
        #[arg(long, conflicts_with = "speed")]
        step: bool,
    },
    /// Save the cluster's state to a file for demo, sim and rehearse
    Capture {
        /// File to write [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
        /// Anonymize the names of nodes, namespaces, workloads, images and labels
        #[arg(long)]
        anonymous: bool,
    },
    /// Compare two clusters, listing migration blockers first
    Compare {
        /// Context or capture file to compare with
        #[arg(long, value_name = "CONTEXT|FILE", add = complete::contexts())]
        with: String,
        /// Use this capture file instead of the current context
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Serve a simulated cluster to kubectl, k9s or pitstop
    Sim {
        /// Directory to write the kubeconfig, configuration, host keys and SSH key to
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Instead of serving, replace a failed node in the cluster already served from DIR
        #[arg(long, value_name = "NODE", conflicts_with_all = ["scenario", "speed"])]
        replace: Option<String>,
        /// Scenario and speed
        #[command(flatten)]
        rehearsal: DemoOptions,
    },
    /// Show versions and file locations
    #[command(visible_alias = "version")]
    Info {
        /// Print the sample configuration instead
        #[arg(long)]
        sample_config: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// List the global flags, which every command accepts
    Options,
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for; use kubectl to complete the kubectl plugin in any shell
        shell: complete::Shell,
    },
    /// Print or install the man pages
    Man {
        /// Command to document [default: the main page]
        #[arg(value_name = "COMMAND")]
        command: Vec<String>,
        /// Write the pages for all commands to this directory
        #[arg(long, value_name = "DIR", conflicts_with = "command")]
        dir: Option<PathBuf>,
    },
}

/// Options for the simulated cluster
#[derive(Debug, Clone, Args)]
pub struct DemoOptions {
    /// Built-in scenario (listed below), TOML scenario file or capture file
    #[arg(long, default_value = "default", value_name = "NAME|FILE", add = complete::scenarios())]
    pub scenario: String,
    /// Speed up the simulated cluster by this factor
    #[arg(long, default_value_t = 1.0, value_name = "N", value_parser = parse_speed)]
    pub speed: f64,
}

/// The value of `--since`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartTime {
    /// An absolute time.
    At(Stamp),
    /// A duration before now.
    Ago(Duration),
}

/// Parses an RFC 3339 time or a duration.
fn parse_start_time(text: &str) -> Result<StartTime, String> {
    match crate::domain::base::time::Stamp::parse(text) {
        Some(at) => Ok(StartTime::At(at)),
        None => parse_duration(text)
            .map(StartTime::Ago)
            .map_err(|error| format!("{error}, or a timestamp such as 2026-11-20T14:00:00Z")),
    }
}

impl CliCommand {
    /// Returns `true` if the command was given `--output json`.
    pub fn is_json(&self) -> bool {
        let output = match self {
            Self::Check { output, .. }
            | Self::Nodes { output, .. }
            | Self::Explain { output, .. }
            | Self::Compare { output, .. }
            | Self::Plan(PlanArgs { output, .. })
            | Self::Rehearse(RehearseArgs { output, .. })
            | Self::Run(RunArgs { start: StartFlags { output, .. }, .. })
            | Self::Snapshot { output, .. }
            | Self::Watch { output, .. }
            | Self::Info { output, .. }
            | Self::Runs {
                command:
                    Runs::List { output, .. }
                    | Runs::Show { output, .. }
                    | Runs::Report { output, .. }
                    | Runs::Unlock { output, .. }
                    | Runs::Handover { output, .. }
                    | Runs::Attach { output, .. }
                    | Runs::Pause { output, .. }
                    | Runs::Confirm(DecisionArgs { output, .. })
                    | Runs::Retry(DecisionArgs { output, .. })
                    | Runs::Skip(DecisionArgs { output, .. })
                    | Runs::Resume { run: EarlierRunArgs { output, .. }, .. }
                    | Runs::Abort(EarlierRunArgs { output, .. }),
            } => *output,
            Self::Runner { .. } => Output::Json,
            _ => Output::Text,
        };
        output == Output::Json
    }
}

/// The output format
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object, or one per line for events
    Json,
}

/// Parses a duration or, like kubectl, a bare number of seconds.
fn parse_timeout(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(seconds) => Ok(Duration::from_secs(seconds)),
        Err(_) => parse_duration(text),
    }
}

fn parse_speed(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(speed) if (0.1..=1000.0).contains(&speed) => Ok(speed),
        _ => Err("must be a number from 0.1 to 1000".to_owned()),
    }
}

#[cfg(test)]
mod tests;
