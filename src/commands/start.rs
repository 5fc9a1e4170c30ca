//! Implements `pitstop plan KIND` and `pitstop run KIND` by turning their flags into a request.

use super::headless::plan::{self, PreviewOptions};
use super::headless::resolve::{self, ResolveArgs};
use super::headless::run::{self, RunOptions};
use super::headless::{Exit, Format, print_notice, restore};
use super::{connect, detach, run_options};
use crate::backend::clock::now;
use crate::cli::{
    AcceptFlags, Action, DrainFlags, DryRun, ExecutionFlags, GlobalFlags, Intervals, KindFlags, PlanArgs,
    PodFlags, RollFlags, RunArgs, RunTarget,
};
use crate::domain::base::selector;
use crate::domain::cluster::node::unknown::unknown_node;
use crate::domain::run::guard::check_node_count;
use crate::domain::{
    DrainOptions, Failure, FailureKind, Kind, LockChoice, NodeName, NodeScope, Remedy, Request, RollAction,
    Table,
};
use crate::engine::service::missing_program_error;
use crate::engine::{Backends, fetch_available_upgrades};
use crate::setup::{Environment, read_only_glob};
use std::collections::BTreeSet;

/// Implements `pitstop plan`.
pub(super) async fn plan(global: &GlobalFlags, args: PlanArgs) -> Result<Exit, Failure> {
    let PlanArgs { target, pods, restore: restore_flags, own: kind_flags, how, output, strict, .. } = args;
    if target.kind == Action::Upgrade && how.upgrade.to.is_none() {
        let offers = fetch_available_upgrades(&connect(&Environment::new(global)?).await?).await?;
        return plan::print_upgrade_targets(&offers, output.into());
    }
    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    let (target, backends) = (&flags.target, connect(&environment).await?);
    let options = PreviewOptions { format: output.into(), is_verbose: global.verbose, is_strict: strict };
    let policy = environment.policy(&backends.cluster);
    if target.kind == Action::Restore {
        if restore_flags.require_quorum_lost {
            return restore::require_quorum_lost(&backends).await;
        }
        let (nodes, config) = (parse_node_names(&target.nodes)?, global.config.clone());
        let wanted = restore::RestoreRequest {
            nodes,
            from: restore_flags.from,
            despite_quorum: restore_flags.despite_quorum,
            config,
        };
        return restore::restore(&backends, &wanted, output.into()).await;
    }
    if target.kind == Action::Run(Kind::Resolve) {
        return resolve::plan(&backends, &policy, &flags.to_resolve_args(None, pods)?, options).await;
    }
    if target.kind == Action::Run(Kind::Move) {
        return plan::plan(&backends, &policy, &move_request(target, &kind_flags, false)?, options).await;
    }
    let request = flags.to_request(&backends, LockChoice::Take).await?;
    let request = Request { next_boot: kind_flags.next_boot, ..request };
    if request.nodes.is_empty() && request.kind.rules().nodes != NodeScope::None {
        return Ok(no_resources_found());
    }
    plan::plan(&backends, &policy, &request, options).await
}

/// Implements `pitstop run`.
pub(super) async fn run(global: &GlobalFlags, args: RunArgs) -> Result<Exit, Failure> {
    if args.detach.detach {
        detach::validate(global, &args)?;
    }
    let RunArgs { target, start, how, own: kind_flags, remedy, pods, detach: detach_flags } = args;
    if target.kind == Action::Upgrade && how.upgrade.to.is_none() {
        let offers = fetch_available_upgrades(&connect(&Environment::new(global)?).await?).await?;
        let message = format!("upgrade requires a target version; {}", offers.lines().join("\n"));
        let advised = offers.recommended().map(|to| crate::cmd!("pitstop upgrade --to {}", to));
        return Err(Failure::new(FailureKind::Local, message)
            .with_hint(advised.unwrap_or_else(|| "no newer version is available".to_owned())));
    }
    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    let options = run_options(global, &environment, start.yes, start.dry_run != DryRun::None, start.output)?;
    let options = RunOptions { is_strict: start.strict, ..options };
    let backends = connect(&environment).await?;
    let policy = environment.policy(&backends.cluster);
    if let Some(glob) = read_only_glob(&environment.config, &backends.cluster)
        && options.format == Format::Text
    {
        print_notice(&format!(
            "{} is read-only, because read_only in the configuration lists {glob:?}",
            policy.context
        ));
    }
    if flags.target.kind == Action::Run(Kind::Resolve) {
        let args = flags.to_resolve_args(remedy, pods)?;
        return Box::pin(resolve::run(backends, &policy, &args, &options)).await;
    }
    if flags.target.kind == Action::Run(Kind::Move) {
        let request = move_request(&flags.target, &kind_flags, start.yes)?;
        return run::run(backends, &policy, request, &options).await;
    }
    if detach_flags.detach {
        let request = flags.to_remote_request(&backends, start.lock()).await?;
        return Box::pin(detach::run(backends, &policy, &request, &detach_flags, &options)).await;
    }
    let request = flags.to_request(&backends, start.lock()).await?;
    let request = Request { next_boot: kind_flags.next_boot, ..request };
    if request.nodes.is_empty() && request.kind.rules().nodes != NodeScope::None {
        return Ok(no_resources_found());
    }
    run::run(backends, &policy, request, &options).await
}

fn no_resources_found() -> Exit {
    print_notice("No resources found");
    Exit::Done
}

fn move_request(target: &RunTarget, flags: &KindFlags, is_confirmed: bool) -> Result<Request, Failure> {
    let invalid = |message: &str| {
        Failure::new(FailureKind::Local, message).with_hint(crate::cmd!("pitstop move CONTEXT"))
    };
    match target.nodes.as_slice() {
        _ if is_confirmed => Err(invalid("each step of a migration is manual; remove --yes")),
        [to] => Ok(Request {
            to: Some(to.clone()),
            keep_until: Some(now().plus(flags.keep_old)),
            ..Request::new(Kind::Move, Vec::new())
        }),
        _ => Err(invalid("move requires the context of the new cluster")),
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
    /// Divides the flags between the request and `environment`. Every form of a run starts here, so that none drops a flag.
    pub fn new(
        target: RunTarget,
        how: ExecutionFlags,
        environment: Environment,
    ) -> Result<(Self, Environment), Failure> {
        let ExecutionFlags { accept, intervals, roll, upgrade, patch, drain } = how;
        let roll = roll.with_upgrade(target.kind, upgrade)?;
        // A roll's intervals apply between nodes. Each node run uses the configured settle times.
        let node_intervals = if target.kind.is_roll() { Intervals::default() } else { intervals };
        let environment = Environment { intervals: node_intervals, patch, ..environment };
        Ok((Self { target, accept, intervals, roll, drain }, environment))
    }

    fn to_resolve_args(&self, remedy: Option<Remedy>, pods: PodFlags) -> Result<ResolveArgs, Failure> {
        let budgets = self.target.nodes.clone();
        Ok(ResolveArgs {
            budgets,
            remedy,
            pods: pods.pods,
            is_ahead: pods.ahead,
            drain: self.drain.options()?,
        })
    }

    /// Validates the flags and builds the request, listing the cluster's nodes to resolve `--all` or a selector.
    pub async fn to_request(&self, backends: &Backends, lock: LockChoice) -> Result<Request, Failure> {
        let request = self.to_remote_request(backends, lock).await?;
        check_roll_command(&request, backends)?;
        Ok(request)
    }

    /// Like [`Self::to_request`], for a run that needs none of this machine's commands.
    pub async fn to_remote_request(&self, backends: &Backends, lock: LockChoice) -> Result<Request, Failure> {
        let target = expand_all(backends, self.target.clone(), &self.roll).await?;
        let request = base_request(backends, &target, &self.drain, lock).await?;
        let request = apply_roll_flags(request, &self.roll, self.intervals);
        let accept = self.accept.accept.iter().cloned().collect();
        Ok(Request { outage: self.accept.accept_outage, accept, ..request })
    }
}

/// Targets every node if `--all` is set or an upgrade specifies no nodes.
async fn expand_all(backends: &Backends, target: RunTarget, roll: &RollFlags) -> Result<RunTarget, Failure> {
    let has_no_targets = target.nodes.is_empty() && target.selector.is_none();
    if !(roll.all || target.kind == Action::Upgrade && has_no_targets) {
        return Ok(target);
    }
    let rows = backends.cluster.list_node_objects().await?;
    Ok(RunTarget { nodes: rows.into_iter().map(|row| row.name.0.into()).collect(), ..target })
}

fn apply_roll_flags(request: Request, flags: &RollFlags, intervals: Intervals) -> Request {
    if request.kind != Kind::Roll {
        return request;
    }
    Request { roll: Some(Box::new(flags.options(intervals))), ..request }
}

/// Fails if the action of a roll is a command that cannot run on this machine.
fn check_roll_command(request: &Request, backends: &Backends) -> Result<(), Failure> {
    if let Some(RollAction::Command(name)) = request.roll.as_ref().map(|roll| &roll.action) {
        let command = backends.settings.service.commands.get(name);
        let reason = match command {
            None => Some(format!("command {name} is not configured")),
            Some(command) => missing_program_error(&command.argv),
        };
        if let Some(reason) = reason {
            return Err(Failure::new(FailureKind::Local, reason).with_hint(format!(
                "set argv and timeout under [cluster.CONTEXT.command.{name}] in the configuration"
            )));
        }
    }
    Ok(())
}

/// Builds a request of `kind` for the named nodes.
pub(super) fn new_request(kind: Kind, nodes: &[String], drain: DrainOptions, lock: LockChoice) -> Request {
    let nodes = nodes.iter().map(|name| NodeName::from(name.as_str())).collect();
    Request { drain, lock, ..Request::new(kind, nodes) }
}

/// Builds a request from the node names or selector and the drain flags.
async fn base_request(
    backends: &Backends,
    target: &RunTarget,
    flags: &DrainFlags,
    lock: LockChoice,
) -> Result<Request, Failure> {
    let invalid = |message: String| Failure::new(FailureKind::Local, message);
    let drain = flags.options()?;
    let kind = Kind::try_from(target.kind)?;
    let mut names: Vec<String> = target.nodes.iter().map(|arg| strip_node_prefix(arg).to_owned()).collect();
    match target.selector.as_ref().filter(|text| !text.trim().is_empty()) {
        Some(_) if !names.is_empty() => {
            return Err(invalid("cannot specify both a node name and a --selector option".to_owned()));
        }
        None if names.is_empty() && kind.rules().nodes != NodeScope::None => {
            return Err(invalid(format!("{kind} requires a node name or --selector")));
        }
        None => {}
        Some(text) => {
            let selector = selector::parse(text)
                .map_err(|reason| invalid(format!("invalid --selector {text:?}: {reason}")))?;
            let rows = backends.cluster.list_node_objects().await?;
            let matching = rows.into_iter().filter(|row| selector.matches(&row.labels));
            names = matching.map(|row| row.name.0.into()).collect();
            names.sort();
            if names.is_empty() && kind.rules().nodes == NodeScope::Several && kind != Kind::Roll {
                return Ok(new_request(kind, &names, drain, lock));
            }
            if names.is_empty() {
                return Err(Failure::new(FailureKind::NotFound, format!("no nodes match --selector {text}")));
            }
        }
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    check_node_count(kind, names.len())?;
    Ok(new_request(kind, &names, drain, lock))
}

/// Parses node names without checking them against the API server, which may be down. Fails if a name is empty.
pub(super) fn parse_node_names(input: &[String]) -> Result<Vec<NodeName>, Failure> {
    let names: Vec<NodeName> = input.iter().map(|input| strip_node_prefix(input).into()).collect();
    match names.iter().find(|name| name.as_str().trim().is_empty()) {
        Some(empty) => Err(unknown_node(empty, &Table::default())),
        None => Ok(names),
    }
}

/// Strips a resource prefix as kubectl does, so that `node/worker-1` becomes `worker-1`.
fn strip_node_prefix(arg: &str) -> &str {
    match arg.split_once('/') {
        Some((kind, name))
            if ["node", "nodes", "no"].iter().any(|alias| kind.eq_ignore_ascii_case(alias)) =>
        {
            name
        }
        _ => arg,
    }
}
