//! Defragments etcd one member at a time, and clears a NOSPACE alarm.
//!
//! The steps depend only on the request and the member list. Sizes, alarms and leadership change while a run
//! is in progress or interrupted, so each step decides at run time whether it has anything to do.

mod alarm;
mod member;

pub(crate) use crate::step::checks::defrag::checks::checks;
pub(crate) use alarm::{compact, disarm};
pub(crate) use member::defragment;

use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::step::checks::defrag::checks::{DefragTarget, NAMES};
use crate::step::checks::defrag::{blocks_api_writes, control_plane, read, require};
use crate::step::checks::gates::summarize_passed;
use futures::FutureExt as _;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{EtcdView, Failure, GateId, LockChoice, NodeName, Outcome, Request, Step, StepKind};
use std::collections::BTreeSet;
use std::time::Duration;

const MEMBER_TIMEOUT: Duration = Duration::from_mins(20);

/// Returns the steps for the requested nodes, or for all voting members if the request names none.
pub(crate) fn plan_steps(request: &Request, input: &PlanInput) -> Vec<Step> {
    let members = input.cluster.etcd.iter().flat_map(EtcdView::all_members);
    let mut nodes: BTreeSet<&NodeName> =
        members.filter(|member| !member.learner).filter_map(|member| member.node.as_ref()).collect();
    if nodes.is_empty() {
        nodes.extend(&input.cluster.etcd_hosts);
    }
    nodes.retain(|node| request.nodes.is_empty() || request.nodes.contains(node));

    let what = "check quorum, and each member's quota and free disk space";
    let preflight = Step {
        gates: NAMES.to_vec(),
        timeout: SHORT_TIMEOUT,
        ..Step::new(StepKind::Preflight, what, "etcdctl endpoint status --cluster -w table")
    };
    let Some(first) = nodes.first() else { return vec![preflight] };

    let without_lock = (request.lock == LockChoice::Without).then(|| "running without the lock".to_owned());
    let lock = |step: Step| Step { not_applicable: without_lock.clone(), ..step };
    let what = "if etcd is full, compact its key history";
    let compact =
        Step { timeout: MEMBER_TIMEOUT, ..Step::new(StepKind::Compact, what, "etcdctl compact REVISION") };

    let disarm = Step {
        timeout: nodes.iter().map(|_| MEMBER_TIMEOUT).sum(),
        ..Step::new(
            StepKind::Disarm,
            "if etcd is full, verify that every member is below its quota, disarm the NOSPACE alarm and test a write",
            "etcdctl alarm disarm",
        )
    };

    let mut steps = vec![
        preflight,
        lock(crate::step::node::lock::plan(first, &input.settings)),
        crate::step::etcd::backup::plan(None, input, false),
        compact,
    ];

    steps.extend(nodes.iter().copied().map(member_step));
    steps.extend([disarm, lock(crate::step::node::lock::plan_release(first, &input.settings))]);
    steps
}

fn member_step(node: &NodeName) -> Step {
    let what = format!(
        "defragment etcd on {node}, then wait for the API servers; a leader transfers leadership first"
    );
    let command = "etcdctl defrag --command-timeout=10m  # on that member";
    Step {
        gates: vec![GateId::EtcdQuorum, GateId::EtcdDisk, GateId::Api, GateId::Leaders],
        timeout: MEMBER_TIMEOUT,
        may_skip: true,
        ..Step::for_node(StepKind::Defragment, node, what, command)
    }
}

/// Refuses the run unless [`checks()`] pass.
pub(crate) async fn preflight(ctx: &StepContext) -> StepResult {
    let gates = checks(ctx.backends(), &ctx.shared.plan.nodes).boxed().await;
    require(ctx, &gates).await?;
    ensure_all_planned(ctx).await?;
    control_plane::baseline(ctx).await?;
    Ok(Outcome::Done(summarize_passed(&gates, "")))
}

/// Fails if the plan lacks a requested member, because etcd could not be read at the time or has changed
/// since.
async fn ensure_all_planned(ctx: &StepContext) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    let clusters = ctx.retry("querying etcd status", || read(ctx.backends())).await?;
    let members = DefragTarget::on(&clusters, &plan.nodes);
    let has_step = |node: &&NodeName| {
        plan.steps.iter().any(|step| step.kind == StepKind::Defragment && step.node.as_ref() == Some(*node))
    };
    let requested = members.iter().filter_map(|target| target.member.node.as_ref()).chain(&plan.nodes);
    let missing: BTreeSet<&NodeName> = requested.filter(|node| !has_step(node)).collect();
    if missing.is_empty() {
        return Ok(());
    }

    let nodes = pitstop_domain::base::text::join(missing, ", ");
    Err(failure!(Denied, "no etcd member was known on {nodes} when this run was planned")
        .with_hint("abort this run, and start a new one"))
}

/// Takes the maintenance lock, unless etcd is full and cannot store it.
pub(crate) async fn lock(ctx: &StepContext) -> StepResult {
    let is_full = || async { read(ctx.backends()).await.is_ok_and(|clusters| blocks_api_writes(&clusters)) };
    if !is_full().await {
        let taken = crate::step::node::lock::acquire(ctx).await;
        if taken.is_ok() || !is_full().await {
            return taken;
        }
    }
    Ok(Outcome::not_needed("etcd is full and cannot store the lock"))
}
