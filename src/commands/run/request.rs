//! Turns the flags of a run into a request.

use crate::cli::{AcceptFlags, DrainFlags, ExecutionFlags, Intervals, PodFlags, RollFlags, RunTarget};
use crate::commands::resolve::ResolveArgs;
use crate::commands::roll::{apply_roll_flags, check_roll_command, expand_all};
use crate::domain::base::selector;
use crate::domain::cluster::node::unknown::unknown_node;
use crate::domain::run::guard::check_node_count;
use crate::domain::{
    DrainOptions, Exit, Failure, FailureKind, Kind, LockChoice, NodeName, NodeScope, Remedy, Request, Table,
};
use crate::engine::Backends;
use crate::output::print_notice;
use crate::setup::Environment;
use std::collections::BTreeSet;

pub(crate) fn no_resources_found() -> Exit {
    print_notice("No resources found");
    Exit::Done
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
    /// Divides the flags between the request and `environment`. Every form of a run starts here, so that none
    /// drops a flag.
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

    pub async fn to_resolve_args(
        &self,
        remedy: Option<Remedy>,
        pods: PodFlags,
        global: &crate::cli::GlobalFlags,
        backends: &Backends,
    ) -> Result<ResolveArgs, Failure> {
        let namespace = global.namespace.as_deref();
        let budgets = super::budget_name::qualify(&self.target.nodes, namespace, &backends.cluster).await?;
        Ok(ResolveArgs {
            budgets,
            namespace: namespace.filter(|name| !name.is_empty()).map(str::to_owned),
            remedy,
            node: pods.node.as_deref().map(|node| strip_node_prefix(node).into()),
            pods: pods.pods,
            is_ahead: pods.ahead,
            accept: self.accept.accept.iter().cloned().collect(),
            drain: self.drain.options()?,
        })
    }

    /// Validates the flags and builds the request, listing the cluster's nodes to resolve `--all` or a
    /// selector.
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

/// Builds a request of `kind` for the named nodes.
pub(crate) fn new_request(kind: Kind, nodes: &[String], drain: DrainOptions, lock: LockChoice) -> Request {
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
    let mut drain = flags.options()?;
    let kind = Kind::try_from(target.kind)?;
    if flags.surge.is_none() && kind.rules().drains && !drain.skip {
        drain.surge = backends.settings.service.surges;
    }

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

/// Parses node names without checking them against the API server, which may be down. Fails if a name is
/// empty.
pub(crate) fn parse_node_names(input: &[String]) -> Result<Vec<NodeName>, Failure> {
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
