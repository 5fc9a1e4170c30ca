//! Arguments of the commands that plan or start a run: `pitstop run KIND`, `pitstop plan KIND` and
//! kubectl-style shorthands such as `pitstop drain NODE`.
//!
//! `run KIND` and the shorthands share their flags, and expand to `RunArgs`. The `applicability` module
//! declares which flags each kind takes.

use super::{
    AcceptFlags, CliCommand, DetachFlags, DrainFlags, DryRun, Intervals, Output, PatchFlags, RollFlags,
    UpgradeFlags, complete,
};
use crate::domain::run::kinds::Kind;
use crate::domain::{Failure, FailureKind, LockChoice, NextBoot, Remedy};
use clap::builder::PossibleValue;
use clap::{Arg, Args, ValueEnum};
use clap_complete::engine::ArgValueCandidates;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

/// The kind of run and the nodes that it targets.
#[derive(Debug, Clone, Args)]
pub struct RunTarget {
    /// Action to perform
    #[arg(value_enum)]
    pub kind: Action,
    /// Node names; reboot, replace, power-cycle and power-off take exactly one. For restore: the nodes to
    /// restore on [default: those with a reachable host]. For resolve: the PodDisruptionBudget, as
    /// NAMESPACE/NAME
    #[arg(value_name = "NODE", add = complete::operands())]
    pub nodes: Vec<String>,
    /// Select nodes by label
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
}

/// The `KIND` argument: a run kind, or an action that has no kind of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Run(Kind),
    /// A roll that upgrades each node.
    Upgrade,
    /// An etcd restore, which `plan` prints but pitstop never runs.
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
            Self::Upgrade => ("upgrade", "Upgrade the cluster with kubeadm, one node at a time"),
            Self::Restore => {
                ("restore", "Restore etcd from the latest snapshot (plan only; prints the commands)")
            }
        };
        Some(PossibleValue::new(name).help(about))
    }
}

impl Action {
    /// Returns `true` if the action proceeds node by node, pausing between nodes.
    pub fn is_roll(self) -> bool {
        self == Self::Run(Kind::Roll) || self == Self::Upgrade
    }

    /// Returns `true` if `rehearse` supports the action.
    pub(super) fn can_be_simulated(self) -> bool {
        Kind::try_from(self).is_ok_and(|kind| kind.rules().can_be_rehearsed)
    }
}

impl TryFrom<Action> for Kind {
    type Error = Failure;

    fn try_from(action: Action) -> Result<Self, Failure> {
        match action {
            Action::Run(kind) => Ok(kind),
            Action::Upgrade => Ok(Self::Roll),
            Action::Restore => Err(Failure::new(FailureKind::Denied, "pitstop does not run restores")
                .with_hint(format!(
                    "run {} to print the commands for your paths and latest snapshot",
                    crate::cmd!("pitstop plan restore")
                ))),
        }
    }
}

/// Flags that select the pods to unblock with `resolve`.
#[derive(Debug, Clone, Default, Args)]
pub struct PodFlags {
    /// Node whose drain the PDB blocks [default: a cordoned or dead node with its pods]
    #[arg(long = "node", value_name = "NODE", help_heading = "Resolve options")]
    #[arg(conflicts_with_all = ["pods", "ahead"])]
    // The default ID is that of `--node-interval`.
    #[arg(id = "blocked_node", add = super::complete::nodes())]
    pub node: Option<String>,
    /// Pod to evict; can be repeated [default: the covered pods on the node]
    #[arg(long = "pod", value_name = "NAMESPACE/NAME", help_heading = "Resolve options")]
    pub pods: Vec<String>,
    /// Resolve a block that a rolling update has not reached yet; a surge then lasts until the update has
    /// passed
    #[arg(long, conflicts_with = "pods", help_heading = "Resolve options")]
    pub ahead: bool,
}

/// Parses a remedy name. The error lists the valid names.
fn parse_remedy(text: &str) -> Result<Remedy, String> {
    Remedy::from_name(text).ok_or_else(|| {
        let names: Vec<&str> = Remedy::ALL.into_iter().map(Remedy::name).collect();
        format!("unknown remedy; must be one of {}", names.join(", "))
    })
}

/// Flags for `pitstop plan restore`.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Restore options")]
pub struct RestoreFlags {
    /// Use this snapshot instead of the one with the most data
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// Omit the first command, which stops the restore if etcd has quorum
    #[arg(long)]
    pub despite_quorum: bool,
    /// Print no commands; exit 0 only if etcd has lost quorum
    #[arg(long, conflicts_with = "despite_quorum")]
    pub require_quorum_lost: bool,
}

/// Flags that apply only to specific run kinds.
#[derive(Debug, Clone, Args)]
pub struct KindFlags {
    /// How long to keep the old cluster for rollback
    #[arg(long, value_name = "DURATION", default_value = "14d", value_parser = super::parse_timeout, help_heading = "Move options")]
    pub keep_old: Duration,
    /// Device for the next boot only: pxe, disk, cdrom or bios
    #[arg(long, value_name = "DEVICE", value_parser = NextBoot::from_str, help_heading = "Power options")]
    pub next_boot: Option<NextBoot>,
}

/// The flags that describe a run, in any form.
#[derive(Debug, Clone, Default, Args)]
pub struct ExecutionFlags {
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

/// Arguments of `pitstop plan`.
#[derive(Debug, Clone, Args)]
pub struct PlanArgs {
    #[command(flatten)]
    pub target: RunTarget,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
    /// Also exit 2 if you could not start the run now, because of your permissions, your access to hosts or a
    /// closed window
    #[arg(long)]
    pub strict: bool,
    #[command(flatten)]
    pub how: ExecutionFlags,
    #[command(flatten)]
    pub pods: PodFlags,
    #[command(flatten)]
    pub restore: RestoreFlags,
    #[command(flatten)]
    pub own: KindFlags,
    /// The command and arguments of the run that is planned.
    #[arg(skip)]
    pub run_args: Vec<String>,
}

/// Flags that control a run's confirmation, locking and output.
#[derive(Debug, Clone, Args)]
pub struct StartFlags {
    /// Run without prompting; a protected context also requires --context
    #[arg(short, long)]
    pub yes: bool,
    /// Print the plan without changing anything, like pitstop plan
    #[arg(long, value_enum, default_value_t, num_args = 0..=1, require_equals = true, default_missing_value = "client", hide_default_value = true)]
    pub dry_run: DryRun,
    /// With --dry-run, also exit 2 if you could not start the run now
    #[arg(long)]
    pub strict: bool,
    /// Take over a stale maintenance lock
    #[arg(long, conflicts_with = "unlocked")]
    pub adopt_lock: bool,
    /// Run without the maintenance lock if it cannot be used
    #[arg(long)]
    pub unlocked: bool,
    /// Output format; json prints one event per line
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

impl StartFlags {
    /// Returns how the run uses the maintenance lock.
    pub fn lock(&self) -> LockChoice {
        match (self.adopt_lock, self.unlocked) {
            (true, _) => LockChoice::Adopt,
            (_, true) => LockChoice::Without,
            _ => LockChoice::Take,
        }
    }
}

/// The run to start, in whichever form it was given.
#[derive(Debug, Clone)]
pub struct RunArgs {
    pub target: RunTarget,
    pub start: StartFlags,
    pub how: ExecutionFlags,
    pub own: KindFlags,
    pub remedy: Option<Remedy>,
    pub pods: PodFlags,
    pub detach: DetachFlags,
}

/// Arguments of `pitstop run`.
#[derive(Debug, Clone, Args)]
pub struct KindArgs {
    /// Action to perform
    #[arg(value_enum)]
    pub kind: Action,
    #[command(flatten)]
    pub args: ShorthandArgs,
}

/// Arguments of `pitstop rehearse`.
#[derive(Debug, Clone, Args)]
#[command(mut_args = describe_simulated_kinds)]
pub struct RehearseArgs {
    #[command(flatten)]
    pub target: RunTarget,
    /// Simulate on this capture file or scenario instead of the current cluster
    #[arg(long, value_name = "NAME|FILE", add = complete::scenarios())]
    pub scenario: Option<String>,
    /// Simulate N times with varied timings; shows the median and the 90th percentile
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub times: u16,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub how: ExecutionFlags,
}

/// Limits the help of the `KIND` argument to the kinds that can be simulated.
fn describe_simulated_kinds(arg: Arg) -> Arg {
    if arg.get_id() != "kind" {
        return arg;
    }
    let simulated = Action::value_variants().iter().filter(|action| action.can_be_simulated());
    let names: Vec<String> = simulated.copied().map(Action::name).collect();
    arg.help(format!("Action to simulate: {}", names.join(", "))).hide_possible_values(true)
}

/// Selects nodes by name or label.
#[derive(Debug, Clone, Args)]
pub struct NodeSelection {
    /// Node names, as NAME or node/NAME
    #[arg(value_name = "NODE", add = complete::nodes())]
    pub nodes: Vec<String>,
    /// Select nodes by label
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
}

/// Returns a function that describes the operand of a command that takes something other than nodes.
pub(super) fn operand(
    name: &'static str,
    help: &'static str,
    candidates: ArgValueCandidates,
) -> impl Fn(Arg) -> Arg {
    move |arg| {
        if arg.get_id() == "nodes" { arg.value_name(name).help(help).add(candidates.clone()) } else { arg }
    }
}

/// Arguments of a shorthand such as `pitstop drain`.
#[derive(Debug, Clone, Args)]
pub struct ShorthandArgs {
    #[command(flatten)]
    pub nodes: NodeSelection,
    #[command(flatten)]
    pub start: StartFlags,
    #[command(flatten)]
    pub how: ExecutionFlags,
    #[command(flatten)]
    pub own: KindFlags,
    /// Remedy to apply, as listed by plan resolve
    #[arg(long, value_name = "NAME", value_parser = parse_remedy, add = complete::remedies(), help_heading = "Resolve options")]
    pub remedy: Option<Remedy>,
    #[command(flatten)]
    pub pods: PodFlags,
    #[command(flatten)]
    pub detach: DetachFlags,
}

impl ShorthandArgs {
    /// Returns the run of `kind` that these arguments describe.
    pub(super) fn expand(self, kind: Action) -> RunArgs {
        let Self { nodes: NodeSelection { nodes, selector }, start, how, own, remedy, pods, detach } = self;
        RunArgs { target: RunTarget { kind, nodes, selector }, start, how, own, remedy, pods, detach }
    }
}

impl CliCommand {
    /// Expands `run KIND` or a shorthand such as `drain` to `Run`. Other commands are returned unchanged.
    #[must_use]
    pub fn expand_shorthand(self) -> Self {
        Self::Run(match self {
            Self::RunKind(KindArgs { kind, args }) => args.expand(kind),
            Self::Cordon(args) => args.expand(Action::Run(Kind::Cordon)),
            Self::Uncordon(args) => args.expand(Action::Run(Kind::Uncordon)),
            Self::Defrag(args) => args.expand(Action::Run(Kind::Defrag)),
            Self::Drain(args) => args.expand(Action::Run(Kind::Drain)),
            Self::Reboot(args) => args.expand(Action::Run(Kind::Reboot)),
            Self::Roll(args) => args.expand(Action::Run(Kind::Roll)),
            Self::Upgrade(args) => args.expand(Action::Upgrade),
            Self::Replace(args) => args.expand(Action::Run(Kind::Replace)),
            Self::Resolve(args) => args.expand(Action::Run(Kind::Resolve)),
            Self::PowerCycle(args) => args.expand(Action::Run(Kind::PowerCycle)),
            Self::PowerOff(args) => args.expand(Action::Run(Kind::PowerOff)),
            Self::Move(args) => args.expand(Action::Run(Kind::Move)),
            other => return other,
        })
    }
}
