//! Turns a request into a plan, giving each step a description and an equivalent shell command.
//!
//! Planning does no I/O. Each kind of run with more than one step has its own module.

use crate::setup::plan_input::{PlanInput, etcd_client_command};
use crate::step;
use pitstop_domain::cluster::etcd::discovery::expand_etcdctl;
use pitstop_domain::run::guard::causes_outage;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::{LockChoice, NodeName, Plan, Request, Step, StepKind};

mod drain;
mod power;
mod reboot;
mod replace;
mod resolve;
mod roll;

pub(crate) use roll::{plan_node_run, roll_in_order};

/// Builds the plan for `request`, including any configured hooks.
pub fn plan(request: &Request, input: &PlanInput) -> Plan {
    let mut plan = base_plan(request, input);
    for step in &mut plan.steps {
        let is_wanted = |host: &NodeName| match step.kind {
            // Take the backup from a host other than the node that is going down.
            StepKind::Backup => {
                let source =
                    input.cluster.etcd.as_ref().and_then(|etcd| etcd.snapshot_source(step.node.as_ref()));
                source.map_or(step.node.as_ref() != Some(host), |member| member.node.as_ref() == Some(host))
            }
            StepKind::Defragment | StepKind::MoveLeader => step.node.as_ref() == Some(host),
            _ => true,
        };

        let location = input.etcd_location.as_ref();
        let etcdctl = location.and_then(|at| etcd_client_command(at, &input.cluster.nodes, is_wanted));
        step.command = expand_etcdctl(&step.command, etcdctl.as_deref());
    }

    let mut plan = crate::step::checks::health::insert_steps(plan, input);
    crate::context::host_access::adapt_commands(&mut plan, input);
    if request.lock == LockChoice::Parent { plan } else { step::checks::hooks::insert_hooks(plan, input) }
}

fn base_plan(request: &Request, input: &PlanInput) -> Plan {
    let steps = match request.kind {
        Kind::Cordon => request.nodes.iter().map(step::drain::cordon::plan).collect(),
        Kind::Uncordon => request.nodes.iter().map(step::drain::cordon::plan_uncordon).collect(),
        Kind::Drain => drain::steps(request, input),
        Kind::Reboot => request.nodes.iter().flat_map(|node| reboot::steps(node, request, input)).collect(),
        Kind::PowerCycle | Kind::PowerOff => {
            request.nodes.iter().flat_map(|node| power::steps(node, request, input)).collect()
        }
        Kind::Replace => request.nodes.iter().flat_map(|node| replace::steps(node, request, input)).collect(),
        Kind::Snapshot => vec![step::etcd::backup::plan(None, input, false)],
        Kind::Defrag => step::repair::defragment::plan_steps(request, input),
        Kind::Unlock => vec![step::node::lock::plan_clear(request.nodes.first(), &input.settings)],
        Kind::Resolve => {
            request.resolve.iter().flat_map(|resolution| resolve::steps(resolution, &request.drain)).collect()
        }
        Kind::Move => step::repair::migration::plan(&input.settings, request),
        Kind::Query => vec![crate::step::boot::needed::plan_query(&request.nodes)],
        Kind::Roll => return roll::plan(request, input),
    };

    Plan {
        resolve: request.resolve.clone(),
        next_boot: request.next_boot,
        ..with_options(request, input, steps)
    }
}

/// Builds a plan with the options that every kind of run takes from its request.
fn with_options(request: &Request, input: &PlanInput, steps: Vec<Step>) -> Plan {
    let removes_marks = request.kind.rules().removes_stale_marks();
    let marked = input.cluster.nodes.values().filter(|row| removes_marks && row.has_stale_marks);
    Plan {
        stale_marks: marked.map(|row| row.name.clone()).collect(),
        drain: request.drain.clone(),
        lock: request.lock,
        // An accepted outage counts only if one of the nodes causes it.
        outage: request.outage && request.nodes.iter().any(|node| causes_outage(node, &input.cluster)),
        accept: request.accept.clone(),
        ..Plan::new(request.kind, request.nodes.clone(), steps)
    }
}

/// Marks `step` as not applicable unless the node hosts a control plane or etcd.
fn control_plane_only(node: &NodeName, is_control_plane: bool, step: Step) -> Step {
    let reason = format!("{node} is not a control-plane or etcd node");
    Step { not_applicable: (!is_control_plane).then_some(reason), ..step }
}

/// Marks a lock step as not applicable if the run does not take the lock itself.
fn if_locking(choice: LockChoice, step: Step) -> Step {
    let reason = match choice {
        LockChoice::Without => {
            "running without the maintenance lock; another console could start maintenance concurrently"
        }
        LockChoice::Parent => "the parent roll holds the maintenance lock",
        LockChoice::Take | LockChoice::Adopt => "",
    };
    Step { not_applicable: (!reason.is_empty()).then(|| reason.to_owned()), ..step }
}

#[cfg(test)]
mod tests;
