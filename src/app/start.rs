//! Implements `pitstop plan KIND` and `pitstop run KIND` by turning their flags into a request.

use super::{options, reach};
use crate::backend::clock::now;
use crate::cli::{
    AcceptFlags, Action, DrainFlags, DryRun, Global, HowFlags, Intervals, KindFlags, PlanArgs, RollFlags,
    RunArgs, RunTarget,
};
use crate::connect::Environment;
use crate::domain::config::DrainOptions;
use crate::domain::guard::{Request, may_take};
use crate::domain::ids::NodeName;
use crate::domain::kinds::OnNodes;
use crate::domain::lock::LockChoice;
use crate::domain::plan::Kind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::RollAction;
use crate::domain::selector;
use crate::domain::table::Table;
use crate::domain::typo::unknown_node;
use crate::engine::service::missing;
use crate::engine::{Backends, upgrade_offers};
use crate::headless::resolve::{self, ResolveArgs};
use crate::headless::{Exit, notice, plan, restore, run};
use std::collections::BTreeSet;

/// Implements `pitstop plan`.
pub(super) async fn plan(global: &Global, args: PlanArgs) -> Result<Exit, Report> {
    let PlanArgs { target, pods, restore: way, own, how, output, .. } = args;
    let HowFlags { accept, intervals, roll, upgrade, patch, drain } = how;
    let environment = Environment { patch, ..Environment::new(global)? };
    let backends = reach(&environment).await?;
    if target.kind == Action::Upgrade && upgrade.to.is_none() {
        let offers = upgrade_offers(&backends).await?;
        return plan::offers(&offers, output.into());
    }
    let roll = roll.upgrading(target.kind, upgrade)?;
    let policy = environment.policy(backends.cluster.context());
    if target.kind == Action::Restore {
        if way.require_quorum_lost {
            return restore::require_quorum_lost(&backends).await;
        }
        let (nodes, config) = (named(&target.nodes)?, global.config.clone());
        let wanted =
            restore::RestoreRequest { nodes, from: way.from, despite_quorum: way.despite_quorum, config };
        return restore::restore(&backends, &wanted, output.into()).await;
    }
    if target.kind == Action::Run(Kind::Resolve) {
        let args =
            ResolveArgs { budgets: target.nodes, remedy: None, pods: pods.pods, drain: drain.options()? };
        return resolve::plan(&backends, &policy, &args, output.into()).await;
    }
    if target.kind == Action::Run(Kind::Move) {
        return plan::plan(&backends, &policy, &moving_to(&target, &own, false)?, output.into()).await;
    }
    let wanted = RunFlags { target, accept, intervals, roll, drain };
    let request = own.booting(wanted.request(&backends, LockChoice::Take).await?)?;
    if request.nodes.is_empty() && request.kind.rules().nodes != OnNodes::None {
        return Ok(found_none());
    }
    plan::plan(&backends, &policy, &request, output.into()).await
}

/// Implements `pitstop run`.
pub(super) async fn run(global: &Global, args: RunArgs) -> Result<Exit, Report> {
    let RunArgs { target, start, how, own, remedy, pods } = args;
    let HowFlags { accept, intervals, roll, upgrade, patch, drain } = how;
    if target.kind == Action::Upgrade && upgrade.to.is_none() {
        let offers = upgrade_offers(&reach(&Environment::new(global)?).await?).await?;
        let words = format!("an upgrade needs the version to go to; {}", offers.lines().join("\n"));
        let advised = offers.advised().map(|to| crate::cmd!("pitstop upgrade --to {}", to));
        return Err(Report::new(FailureKind::Local, words)
            .hint(advised.unwrap_or_else(|| "there is nothing newer".to_owned())));
    }
    let roll = roll.upgrading(target.kind, upgrade)?;
    if accept.accept_outage && target.kind != Action::Run(Kind::Reboot) && !target.kind.is_roll() {
        return Err(Report::new(FailureKind::Local, "--accept-outage is for reboots, rolls and upgrades")
            .hint("remove it"));
    }
    // A roll's intervals apply between nodes. Each node run uses the configured settle times.
    let of_runs = if target.kind.is_roll() { Intervals::default() } else { intervals };
    let environment = Environment { intervals: of_runs, patch, ..Environment::new(global)? };
    let options = options(global, &environment, start.yes, start.dry_run != DryRun::None, start.output)?;
    if target.kind == Action::Run(Kind::Resolve) {
        let args = ResolveArgs { budgets: target.nodes, remedy, pods: pods.pods, drain: drain.options()? };
        let backends = reach(&environment).await?;
        let policy = environment.policy(backends.cluster.context());
        return resolve::run(backends, &policy, &args, &options).await;
    }
    if target.kind == Action::Run(Kind::Move) {
        let backends = reach(&environment).await?;
        let policy = environment.policy(backends.cluster.context());
        return run::run(backends, &policy, moving_to(&target, &own, start.yes)?, &options).await;
    }
    let lock = match (start.adopt_lock, start.unlocked) {
        (true, _) => LockChoice::Adopt,
        (_, true) => LockChoice::Without,
        _ => LockChoice::Take,
    };
    let backends = reach(&environment).await?;
    let policy = environment.policy(backends.cluster.context());
    let args = RunFlags { target, accept, intervals, roll, drain };
    let request = own.booting(args.request(&backends, lock).await?)?;
    if request.nodes.is_empty() && request.kind.rules().nodes != OnNodes::None {
        return Ok(found_none());
    }
    run::run(backends, &policy, request, &options).await
}

impl KindFlags {
    fn booting(&self, request: Request) -> Result<Request, Report> {
        if self.next_boot.is_some() && !request.kind.rules().cuts_power {
            return Err(Report::new(FailureKind::Local, "--next-boot is for power-off and power-cycle"));
        }
        Ok(Request { next_boot: self.next_boot, ..request })
    }
}

fn found_none() -> Exit {
    notice("No resources found");
    Exit::Done
}

fn moving_to(target: &RunTarget, flags: &KindFlags, is_confirmed: bool) -> Result<Request, Report> {
    let wrong =
        |words: &str| Report::new(FailureKind::Local, words).hint(crate::cmd!("pitstop run move CONTEXT"));
    match target.nodes.as_slice() {
        _ if is_confirmed => Err(wrong("each part of a move is done by hand: remove --yes")),
        [to] => Ok(Request {
            to: Some(to.clone()),
            keep_until: Some(now().plus(flags.keep_old)),
            ..Request::new(Kind::Move, Vec::new())
        }),
        _ => Err(wrong("a move needs the context of the new cluster")),
    }
}

/// The flags that describe what a run does.
#[derive(Debug, Clone)]
pub struct RunFlags {
    pub target: RunTarget,
    pub accept: AcceptFlags,
    pub intervals: Intervals,
    pub roll: RollFlags,
    pub drain: DrainFlags,
}

impl RunFlags {
    /// Validates the flags and builds the request, listing the cluster's nodes to resolve `--all` or a selector.
    pub async fn request(&self, backends: &Backends, lock: LockChoice) -> Result<Request, Report> {
        let target = all(backends, self.target.clone(), &self.roll).await?;
        let request = asked(backends, &target, &self.drain, lock).await?;
        let request = rolled(request, &self.roll, self.intervals, backends)?;
        let accept = self.accept.accept.iter().cloned().collect();
        Ok(Request { outage: self.accept.accept_outage, accept, ..request })
    }
}

/// Targets every node if `--all` is set or an upgrade specifies no nodes.
async fn all(backends: &Backends, target: RunTarget, roll: &RollFlags) -> Result<RunTarget, Report> {
    let names_none = target.nodes.is_empty() && target.selector.is_none();
    if !(roll.all || target.kind == Action::Upgrade && names_none) {
        return Ok(target);
    }
    if !target.kind.is_roll() {
        return Err(Report::new(FailureKind::Local, "--all is for rolls"));
    }
    let rows = backends.cluster.node_objects().await?;
    Ok(RunTarget { nodes: rows.into_iter().map(|row| row.name.0.into()).collect(), ..target })
}

fn rolled(
    request: Request,
    flags: &RollFlags,
    intervals: Intervals,
    backends: &Backends,
) -> Result<Request, Report> {
    if request.kind != Kind::Roll {
        return Ok(request);
    }
    if let RollAction::Command(name) = &flags.action {
        let command = backends.settings.service.commands.get(name);
        let why = match command {
            None => Some(format!("no command {name} is configured")),
            Some(command) => missing(&command.argv),
        };
        if let Some(why) = why {
            return Err(Report::new(FailureKind::Local, why)
                .hint(format!("see [cluster.X.command.{name}] in the configuration: argv and timeout")));
        }
    }
    Ok(Request { roll: Some(Box::new(flags.options(intervals))), ..request })
}

/// Builds a request of `kind` for the named nodes.
pub(super) fn request(kind: Kind, nodes: &[String], drain: DrainOptions, lock: LockChoice) -> Request {
    let nodes = nodes.iter().map(|name| NodeName::from(name.as_str())).collect();
    Request { drain, lock, ..Request::new(kind, nodes) }
}

/// Builds a request from the node names or selector and the drain flags.
async fn asked(
    backends: &Backends,
    target: &RunTarget,
    flags: &DrainFlags,
    lock: LockChoice,
) -> Result<Request, Report> {
    let wrong = |words: String| Report::new(FailureKind::Local, words);
    let drain = flags.options()?;
    let kind = Kind::try_from(target.kind)?;
    if drain.parallel > 1 && kind != Kind::Drain {
        return Err(wrong(format!("--parallel is for drains, not for {kind}")));
    }
    if flags.chunk_size.is_some() {
        notice("--chunk-size is ignored: lists are read in pages of 500");
    }
    let mut names: Vec<String> = target.nodes.iter().map(|typed| bare(typed).to_owned()).collect();
    match target.selector.as_ref().filter(|text| !text.trim().is_empty()) {
        Some(_) if !names.is_empty() => {
            return Err(wrong("cannot specify both a node name and a --selector option".to_owned()));
        }
        None if names.is_empty() && kind.rules().nodes != OnNodes::None => {
            return Err(wrong(format!("{kind} needs the name of a node, or a --selector")));
        }
        None => {}
        Some(text) => {
            let selector = selector::parse(text)
                .map_err(|why| wrong(format!("--selector {text:?} cannot be read: {why}")))?;
            let rows = backends.cluster.node_objects().await?;
            let found = rows.into_iter().filter(|row| selector.matches(&row.labels));
            names = found.map(|row| row.name.0.into()).collect();
            names.sort();
            if names.is_empty() && kind.rules().nodes == OnNodes::Several && kind != Kind::Roll {
                return Ok(request(kind, &names, drain, lock));
            }
            if names.is_empty() {
                return Err(Report::new(FailureKind::NotFound, format!("no node matches --selector {text}")));
            }
        }
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    may_take(kind, names.len())?;
    Ok(request(kind, &names, drain, lock))
}

/// Parses node names without checking them against the API server, which may be down. Fails if a name is empty.
pub(super) fn named(typed: &[String]) -> Result<Vec<NodeName>, Report> {
    let names: Vec<NodeName> = typed.iter().map(|typed| bare(typed).into()).collect();
    match names.iter().find(|name| name.as_str().trim().is_empty()) {
        Some(empty) => Err(unknown_node(empty, &Table::default())),
        None => Ok(names),
    }
}

/// Strips a resource prefix as kubectl does, so that `node/worker-1` becomes `worker-1`.
fn bare(typed: &str) -> &str {
    match typed.split_once('/') {
        Some((kind, name))
            if ["node", "nodes", "no"].iter().any(|known| kind.eq_ignore_ascii_case(known)) =>
        {
            name
        }
        _ => typed,
    }
}
