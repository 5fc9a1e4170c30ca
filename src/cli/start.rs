//! What begins a run: `pitstop run KIND`, `pitstop plan KIND`, and the commands that kubectl's users type (`pitstop drain NODE`).
//!
//! Such a command takes the flags that it knows and stands for the `run` of its kind.

use super::{
    AcceptFlags, CliCommand, DrainFlags, DryRun, Intervals, Output, PatchFlags, RollFlags, UpgradeFlags,
    complete,
};
use crate::domain::kinds::Kind;
use crate::domain::power::NextBoot;
use crate::domain::remedy::Remedy;
use crate::domain::report::{FailureKind, Report};
use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

/// What a run is for, and on which nodes.
#[derive(Debug, Clone, Args)]
pub struct RunTarget {
    /// What to do
    #[arg(value_enum)]
    pub kind: Action,
    /// Names of the nodes; reboot, replace, power-cycle and power-off take exactly one; restore: where to restore, instead of where a host answers. For resolve: the budget, as NAMESPACE/NAME
    #[arg(value_name = "NODE", add = complete::nodes())]
    pub nodes: Vec<String>,
    /// All nodes whose labels match
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
}

/// What a run may do: its kind, or what is written in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Run(Kind),
    /// A roll with an upgrade.
    Upgrade,
    /// Printed by plan, never run.
    Restore,
}

impl ValueEnum for Action {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<Action>> = LazyLock::new(|| {
            let kinds = Kind::ALL.iter().filter(|kind| !kind.rules().about.is_empty());
            kinds.map(|kind| Action::Run(*kind)).chain([Action::Upgrade, Action::Restore]).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let (name, about) = match self {
            Self::Run(kind) => (kind.rules().name, kind.rules().about),
            Self::Upgrade => ("upgrade", "Upgrade the whole cluster with kubeadm, one node at a time"),
            Self::Restore => ("restore", "Restore etcd from the newest snapshot; printed by plan, never run"),
        };
        Some(PossibleValue::new(name).help(about))
    }
}

impl Action {
    /// Whether it goes from node to node, with pauses of its own.
    pub fn is_roll(self) -> bool {
        self == Self::Run(Kind::Roll) || self == Self::Upgrade
    }
}

impl TryFrom<Action> for Kind {
    type Error = Report;

    fn try_from(action: Action) -> Result<Self, Report> {
        match action {
            Action::Run(kind) => Ok(kind),
            Action::Upgrade => Ok(Self::Roll),
            Action::Restore => {
                Err(Report::new(FailureKind::Denied, "pitstop never runs a restore").hint(format!(
                    "{} prints the commands, with your paths and the newest snapshot",
                    crate::cmd!("pitstop plan restore")
                )))
            }
        }
    }
}

/// Which pods a resolution is for.
#[derive(Debug, Clone, Default, Args)]
pub struct PodFlags {
    /// For resolve: a pod that is to move, as NAMESPACE/NAME; may be repeated [default: the covered pods on cordoned nodes]
    #[arg(long = "pod", value_name = "NAMESPACE/NAME", help_heading = "Resolve")]
    pub pods: Vec<String>,
}

/// A remedy by its name.
fn remedy(text: &str) -> Result<Remedy, String> {
    Remedy::of_name(text).ok_or_else(|| {
        let names: Vec<&str> = Remedy::ALL.into_iter().map(Remedy::name).collect();
        format!("no such remedy. There are {}", names.join(", "))
    })
}

/// Which way back is printed.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Restore")]
pub struct RestoreFlags {
    /// For restore: this snapshot, instead of the newest whole one
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// For restore: omit the first command, which stops the recipe while etcd has quorum
    #[arg(long)]
    pub despite_quorum: bool,
    /// For restore: print no recipe; exit 0 only if etcd has lost quorum
    #[arg(long, conflicts_with = "despite_quorum")]
    pub require_quorum_lost: bool,
}

/// Flags of single kinds.
#[derive(Debug, Clone, Args)]
pub struct KindFlags {
    /// For move: so long the old cluster stays as the way back; it is not removed before
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = super::seconds_or_span, help_heading = "Move")]
    pub keep_old: Duration,
    /// For power-off and power-cycle: what the machine boots from next, once: pxe, disk, cdrom or bios
    #[arg(long, value_name = "DEVICE", value_parser = NextBoot::from_str, help_heading = "Power")]
    pub next_boot: Option<NextBoot>,
}

impl Default for KindFlags {
    fn default() -> Self {
        Self { keep_old: Duration::from_hours(14 * 24), next_boot: None }
    }
}

/// How it is done: the same for a run, its plan and its rehearsal.
#[derive(Debug, Clone, Default, Args)]
pub struct HowFlags {
    #[command(flatten)]
    pub accept: AcceptFlags,
    #[command(flatten)]
    pub intervals: Intervals,
    #[command(flatten)]
    pub roll: RollFlags,
    #[command(flatten)]
    pub upgrade: UpgradeFlags,
    #[command(flatten)]
    pub patch: PatchFlags,
    #[command(flatten)]
    pub drain: DrainFlags,
}

/// `pitstop plan`.
#[derive(Debug, Clone, Args)]
pub struct PlanArgs {
    #[command(flatten)]
    pub target: RunTarget,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
    /// A plan is a dry run: taken as `run` takes it, and changes nothing
    #[arg(long, value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "client", hide = true)]
    pub dry_run: Option<DryRun>,
    #[command(flatten)]
    pub how: HowFlags,
    #[command(flatten)]
    pub pods: PodFlags,
    #[command(flatten)]
    pub restore: RestoreFlags,
    #[command(flatten)]
    pub own: KindFlags,
}

/// How a run is confirmed, locked and told.
#[derive(Debug, Clone, Args)]
pub struct StartFlags {
    /// Confirm all steps now; in a protected context add --context
    #[arg(short, long)]
    pub yes: bool,
    /// Show the plan and change nothing, like the command plan
    #[arg(long, value_enum, default_value_t, num_args = 0..=1, require_equals = true, default_missing_value = "client", hide_default_value = true)]
    pub dry_run: DryRun,
    /// Take over a maintenance lock that was left behind
    #[arg(long, conflicts_with = "unlocked")]
    pub adopt_lock: bool,
    /// Run without the maintenance lock if it cannot be used
    #[arg(long)]
    pub unlocked: bool,
    /// Output format; json = one event a line
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

/// `pitstop run`.
#[derive(Debug, Clone, Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub target: RunTarget,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub how: HowFlags,
    #[command(flatten)]
    pub own: KindFlags,
    /// For resolve: the way out, by its name in plan resolve
    #[arg(long, value_name = "NAME", value_parser = remedy, add = complete::remedies(), help_heading = "Resolve")]
    pub remedy: Option<Remedy>,
    #[command(flatten)]
    pub pods: PodFlags,
}

/// `pitstop rehearse`: the flags of `run` that say what is done.
#[derive(Debug, Clone, Args)]
pub struct RehearseArgs {
    #[command(flatten)]
    pub target: RunTarget,
    /// Rehearse on this file of capture, or on a scenario, instead of the current cluster
    #[arg(long, value_name = "NAME|FILE", add = complete::scenarios())]
    pub scenario: Option<String>,
    /// Rehearse N times with other timings; shows the median and the slowest tenth
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub times: u16,
    /// Accepted as in `run`; a rehearsal asks nothing
    #[arg(short, long, hide = true)]
    pub yes: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub how: HowFlags,
}

/// On which nodes.
#[derive(Debug, Clone, Args)]
pub struct Nodes {
    /// Names of the nodes, as kubectl writes them: NAME or node/NAME
    #[arg(value_name = "NODE", add = complete::nodes())]
    pub nodes: Vec<String>,
    /// All nodes whose labels match
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
}

/// `pitstop cordon`, `pitstop uncordon`, `pitstop defrag`.
#[derive(Debug, Clone, Args)]
pub struct CordonArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub start: StartFlags,
}

/// `pitstop drain`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("accept_outage", |arg| arg.hide(true)), mut_arg("no_drain", |arg| arg.hide(true)))]
pub struct DrainArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub accept: AcceptFlags,
    #[command(flatten)]
    pub drain: DrainFlags,
}

/// `pitstop reboot`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("parallel", |arg| arg.hide(true)))]
pub struct RebootArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub accept: AcceptFlags,
    #[command(flatten)]
    pub intervals: Intervals,
    #[command(flatten)]
    pub patch: PatchFlags,
    #[command(flatten)]
    pub drain: DrainFlags,
}

/// `pitstop roll`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("parallel", |arg| arg.hide(true)))]
pub struct RollArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub accept: AcceptFlags,
    #[command(flatten)]
    pub intervals: Intervals,
    #[command(flatten)]
    pub roll: RollFlags,
    #[command(flatten)]
    pub patch: PatchFlags,
    #[command(flatten)]
    pub drain: DrainFlags,
}

/// `pitstop upgrade`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("parallel", |arg| arg.hide(true)), mut_arg("action", |arg| arg.hide(true)))]
pub struct UpgradeArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub upgrade: UpgradeFlags,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub accept: AcceptFlags,
    #[command(flatten)]
    pub intervals: Intervals,
    #[command(flatten)]
    pub roll: RollFlags,
    #[command(flatten)]
    pub drain: DrainFlags,
}

/// `pitstop replace`.
#[derive(Debug, Clone, Args)]
pub struct ReplaceArgs {
    #[command(flatten)]
    pub nodes: Nodes,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub intervals: Intervals,
}

impl RunArgs {
    fn new(kind: Action, nodes: Nodes, start: StartFlags) -> Self {
        Self {
            target: RunTarget { kind, nodes: nodes.nodes, selector: nodes.selector },
            start,
            how: HowFlags::default(),
            own: KindFlags::default(),
            remedy: None,
            pods: PodFlags::default(),
        }
    }
}

impl CliCommand {
    /// The same, with a command for one kind of run written as the `run` that it stands for.
    #[must_use]
    pub fn spelled_out(self) -> Self {
        Self::Run(match self {
            Self::Cordon(args) => RunArgs::new(Action::Run(Kind::Cordon), args.nodes, args.start),
            Self::Uncordon(args) => RunArgs::new(Action::Run(Kind::Uncordon), args.nodes, args.start),
            Self::Defrag(args) => RunArgs::new(Action::Run(Kind::Defrag), args.nodes, args.start),
            Self::Drain(DrainArgs { nodes, start, accept, drain }) => {
                let how = HowFlags { accept, drain, ..HowFlags::default() };
                RunArgs { how, ..RunArgs::new(Action::Run(Kind::Drain), nodes, start) }
            }
            Self::Reboot(RebootArgs { nodes, start, accept, intervals, patch, drain }) => {
                let how = HowFlags { accept, intervals, patch, drain, ..HowFlags::default() };
                RunArgs { how, ..RunArgs::new(Action::Run(Kind::Reboot), nodes, start) }
            }
            Self::Roll(RollArgs { nodes, start, accept, intervals, roll, patch, drain }) => {
                let how = HowFlags { accept, intervals, roll, patch, drain, ..HowFlags::default() };
                RunArgs { how, ..RunArgs::new(Action::Run(Kind::Roll), nodes, start) }
            }
            Self::Upgrade(UpgradeArgs { nodes, upgrade, start, accept, intervals, roll, drain }) => {
                let how = HowFlags { accept, intervals, roll, upgrade, drain, ..HowFlags::default() };
                RunArgs { how, ..RunArgs::new(Action::Upgrade, nodes, start) }
            }
            Self::Replace(ReplaceArgs { nodes, start, intervals }) => {
                let how = HowFlags { intervals, ..HowFlags::default() };
                RunArgs { how, ..RunArgs::new(Action::Run(Kind::Replace), nodes, start) }
            }
            other => return other,
        })
    }
}
