//! Turns a request into a plan, giving each step a description and an equivalent shell command.
//!
//! Planning does no I/O. Each kind of run with more than one step has its own module.

use crate::domain::etcd::place::with_client;
use crate::domain::guard::{Request, is_outage};
use crate::domain::ids::NodeName;
use crate::domain::kinds::Kind;
use crate::domain::lock::LockChoice;
use crate::domain::plan::{Plan, Step, StepKind};
use crate::engine::facts::{PlanInput, client};
use crate::engine::step;

mod drain;
mod power;
mod reboot;
mod replace;
mod resolve;
mod roll;

pub(crate) use roll::{child, roll_in_order};

/// Builds the plan for `request`, including any configured hooks.
pub fn plan(request: &Request, facts: &PlanInput) -> Plan {
    let mut plan = bare(request, facts);
    for step in &mut plan.steps {
        let is_wanted = |host: &NodeName| match step.kind {
            // Take the backup from a host other than the node that is going down.
            StepKind::Backup => step.node.as_ref() != Some(host),
            StepKind::Defragment | StepKind::MoveLeader => step.node.as_ref() == Some(host),
            _ => true,
        };
        let etcdctl = facts.place.as_ref().and_then(|place| client(place, &facts.cluster.nodes, is_wanted));
        step.command = with_client(&step.command, etcdctl.as_deref());
    }
    if request.lock == LockChoice::Parent { plan } else { step::hooks::put_around(plan, facts) }
}

fn bare(request: &Request, facts: &PlanInput) -> Plan {
    let steps = match request.kind {
        Kind::Cordon => request.nodes.iter().map(step::cordon::plan).collect(),
        Kind::Uncordon => request.nodes.iter().map(step::cordon::plan_uncordon).collect(),
        Kind::Drain => drain::steps(request, facts),
        Kind::Reboot => request.nodes.iter().flat_map(|node| reboot::steps(node, request, facts)).collect(),
        Kind::PowerCycle | Kind::PowerOff => {
            request.nodes.iter().flat_map(|node| power::steps(node, request, facts)).collect()
        }
        Kind::Replace => request.nodes.iter().flat_map(|node| replace::steps(node, request, facts)).collect(),
        Kind::Snapshot => vec![step::backup::plan(None, facts, false)],
        Kind::Defrag => step::defragment::steps(request, facts),
        Kind::Unlock => vec![step::lock::plan_clear(request.nodes.first(), &facts.settings)],
        Kind::Resolve => {
            request.resolve.iter().flat_map(|chosen| resolve::steps(chosen, &request.drain)).collect()
        }
        Kind::Move => step::by_hand::plan(&facts.settings.context, request),
        Kind::Roll => return roll::plan(request, facts),
    };
    Plan {
        kind: request.kind,
        nodes: request.nodes.clone(),
        steps,
        drain: request.drain.clone(),
        lock: request.lock,
        outage: takes_away(request, facts),
        accept: request.accept.clone(),
        resolve: request.resolve.clone(),
        parent: None,
        next_boot: request.next_boot,
        roll: None,
    }
}

/// Returns whether the request accepts an outage and one of its nodes actually causes one.
fn takes_away(request: &Request, facts: &PlanInput) -> bool {
    request.outage && request.nodes.iter().any(|node| is_outage(node, &facts.cluster))
}

/// Marks `step` as not applicable unless the node hosts a control plane or etcd.
fn only_master(node: &NodeName, is_master: bool, step: Step) -> Step {
    let why = format!("{node} hosts no control plane and no etcd");
    Step { not_applicable: (!is_master).then_some(why), ..step }
}

/// Marks a lock step as not applicable if the run does not take the lock itself.
fn locked(choice: LockChoice, step: Step) -> Step {
    let why = match choice {
        LockChoice::Without => {
            "runs without the maintenance lock, so another console may start maintenance too"
        }
        LockChoice::Parent => "the roll that this run is a part of holds the maintenance lock",
        LockChoice::Take | LockChoice::Adopt => "",
    };
    Step { not_applicable: (!why.is_empty()).then(|| why.to_owned()), ..step }
}

#[cfg(test)]
mod tests;
