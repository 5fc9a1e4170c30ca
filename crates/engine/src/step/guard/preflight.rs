//! Runs all checks before anything is changed and records the baseline that the node's return is compared
//! with.

use crate::check::api_dependents;
use crate::check::checklist;
use crate::check::gate::{
    DetailCache, GateInput, GatePhase, build_baseline, gate_names, manifest_hashes, preexisting_problems,
};
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use crate::step::checks::gates::{
    POST_CHANGE_GRACE, checks, checks_failure, summarize_passed, wait_until_passing,
};
use crate::step::checks::stable_peers;
use crate::store::checkpoint::{LostNode, MemberBefore};
use pitstop_domain::cluster::node::baseline::NodeBaseline;
use pitstop_domain::health::checklist::summary;
use pitstop_domain::health::finding::collect_findings;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{
    EtcdView, Failure, Gate, GateId, Kind, NodeName, Outcome, RunChange, Step, StepKind, StepView, cmd,
};

/// Plans the preflight step for `node`.
pub(crate) fn plan(node: &NodeName, is_control_plane: bool, timing: &Timing) -> Step {
    let etcd = if is_control_plane { "; etcdctl endpoint status --cluster -w table" } else { "" };
    let api = cmd!("kubectl get --raw '/readyz?verbose'; kubectl get nodes");
    let command = format!("{api}{etcd}; {}", cmd!("ssh {} cat /proc/sys/kernel/random/boot_id", node));
    Step {
        gates: gate_names(GatePhase::Before, is_control_plane),
        timeout: timing.checks_timeout() + POST_CHANGE_GRACE,
        ..Step::for_node(StepKind::Preflight, node, format!("run all checks before changing {node}"), command)
    }
}

/// Runs the checks and the command guard, and saves the baseline.
pub(crate) async fn run_preflight(ctx: &StepContext) -> StepResult {
    Box::pin(crate::step::boot::earlier_reboot::await_in_preflight(ctx)).await;
    ctx.set_status("running checks");
    let (input, mut gates) = wait_for_checks(ctx).await?;

    // a resumed roll may have a node that is down for its reboot
    if ctx.checkpoint().node_uid.is_none() {
        let (later, next_boots) = checks(ctx).later_hosts(&input, Some(ctx)).await?;
        // Each node's own run logs its host's warnings.
        if ctx.shared.plan.kind != Kind::Roll {
            for warning in gates.iter().flat_map(|gate| &gate.warnings) {
                ctx.warn(warning).await;
            }
            for note in next_boots.notes() {
                ctx.shared.events.note_about(ctx.index, NoteTopic::Host, note).await;
            }
        }
        for gate in later {
            ctx.emit_gate(gate.clone()).await;
            gates.push(gate);
        }
        checks_failure(&gates).map_or(Ok(()), Err)?;
        Box::pin(ensure_no_dependents(ctx, &input)).await?;
    }

    let address = |node: &NodeName| input.cluster.nodes.get(node)?.address.clone();
    let guard_output =
        crate::step::node::local_command::run_guard(ctx.backends(), &ctx.shared.plan, address).await?;
    if ctx.checkpoint().node_uid.is_none() && ctx.shared.plan.parent.is_none() {
        Box::pin(crate::step::node::own_node::plan_departure(ctx)).await?;
        report_existing_problems(ctx, &input).await;
    }
    Box::pin(crate::step::checks::pod_network::record(ctx, &input)).await?;
    // The drain would move more pods to a node that is cut off.
    Box::pin(crate::step::checks::pod_network::test_earlier_nodes(ctx)).await?;
    save_baseline(ctx, &input)?;
    ensure_not_patched_elsewhere(ctx, &input)?;

    // Within a roll, the roll itself limits how many workers may be unavailable.
    let unready = if ctx.shared.plan.parent.is_some() { Vec::new() } else { unready_workers(&input) };
    let mut passed = format!("{}; {}", summarize_passed(&gates, ""), count_components(ctx, &input).await?);
    passed.extend(guard_output.into_iter().flat_map(|output| ["; ".to_owned(), output]));
    if unready.is_empty() {
        return Ok(Outcome::Done(passed));
    }

    let message = format!("{passed}; already NotReady: {}", unready.join(", "));
    Ok(ctx.finding_outcome(&GateId::NodesAway, message).await)
}

/// Fails if the run would take down the only API server that another node's kubelet uses.
async fn ensure_no_dependents(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    // A roll has checked all its nodes.
    if ctx.shared.plan.parent.is_some() {
        return Ok(());
    }
    let dependents = api_dependents::find(ctx.backends(), &ctx.shared.plan, &input.cluster).await;
    let Some(evidence) = dependents.evidence else { return Ok(()) };
    if ctx.is_finding_accepted(&GateId::KubeletServer, &evidence).await {
        return Ok(());
    }
    Err(failure!(Denied, "{}: {evidence}", GateId::KubeletServer).with_hint(api_dependents::hint()))
}

/// Waits until the checks pass. A member in a crash loop then stops the run before its node is drained.
async fn wait_for_checks(ctx: &StepContext) -> Result<(GateInput, Vec<Gate>), Failure> {
    let mut wait = ctx.wait_for_cluster(POST_CHANGE_GRACE);
    let mut is_announced = false;
    let mut balancer = crate::step::checks::api_backends::BalancerWait::default();
    loop {
        let (_, input, gates) = wait_until_passing(ctx).await?;
        // A resumed run may have rebooted its node already, and checks again if it has not.
        let is_fresh = ctx.checkpoint().node_uid.is_none();
        if is_fresh && !Box::pin(balancer.is_over(ctx, &input)).await? {
            continue;
        }

        // In a roll, the previous node's window can pass during this node's drain.
        let must_wait = ctx.shared.plan.parent.is_none() && stable_peers::has_recent_return(&input);
        let failure = match stable_peers::ensure(ctx, &input) {
            Err(failure) if must_wait => failure,
            _ => return Ok((input, gates)),
        };

        if !is_announced {
            is_announced = true;
            ctx.warn(format!("waiting because {}", failure.message)).await;
        }
        wait.hold(failure).await?;
    }
}

/// Fails if another process may have patched and rebooted the node for this run, which an outdated journal
/// would not show.
///
/// Without a patch, the reboot step sees the new boot ID. A patch must be followed by a reboot, which would
/// be the second.
fn ensure_not_patched_elsewhere(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let (Some(row), Some(before)) = (input.target(), ctx.checkpoint().boot.boot_at_start) else {
        return Ok(());
    };
    let is_due = |step: &StepView| step.step.not_applicable.is_none() && !step.state.is_done_or_skipped();
    let has_rebooted = ctx.checkpoint().shows_boot_after(row, &before)
        && ctx.shared.events.any_step(StepKind::Reboot, is_due);
    // A process that had serviced the node would also have uncordoned it.
    if !has_rebooted
        || !ctx.shared.events.any_step(StepKind::Patch, is_due)
        || crate::step::node::cordon_owner::owns_cordon(ctx, row)
    {
        return Ok(());
    }
    Err(super::reboot_check::serviced_elsewhere_failure(&row.name))
}

/// Logs the problems that exist before the run, which later checks ignore.
async fn report_existing_problems(ctx: &StepContext, input: &GateInput) {
    let mut gates = preexisting_problems(input);
    DetailCache::default().annotate(ctx.cluster(), &mut gates).await;
    for finding in collect_findings(&gates, input.clock) {
        ctx.warn(format!("ignoring pre-existing problem: {}", finding.line(input.clock))).await;
    }
}

/// Counts the components and returns a summary. A resumed run keeps the original counts.
async fn count_components(ctx: &StepContext, input: &GateInput) -> Result<String, Failure> {
    if let Some(saved) = ctx.checkpoint().components {
        return Ok(format!("baseline: {}", summary(&saved)));
    }
    let components = match checklist::count_from_input(input) {
        Ok(components) => components,
        Err(failure) => return Ok(format!("could not count the components: {}", failure.to_line())),
    };
    ctx.save(|checkpoint| checkpoint.components = Some(components.clone()))?;
    let message = summary(&components);
    ctx.shared.events.emit(RunChange::Counted { step: ctx.index, components }).await;
    Ok(message)
}

fn unready_workers(input: &GateInput) -> Vec<String> {
    let others = input.cluster.nodes.values().filter(|row| input.node.as_ref() != Some(&row.name));
    others.filter(|row| !row.is_control_plane() && !row.is_ready()).map(|row| row.name.to_string()).collect()
}

/// Saves the state that the node's return is compared with. A resumed run keeps the original baseline.
fn save_baseline(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let uid = input.target().map(|row| row.uid.clone());
    if ctx.checkpoint().node_uid.is_some() {
        return Ok(());
    }

    let view = input.etcd_view();
    let on_node = |view: &EtcdView| member_baseline(view, input.node.as_ref()?);
    let member = view.and_then(on_node);
    let extra_members: Vec<MemberBefore> =
        view.iter().flat_map(|view| &view.others).filter_map(on_node).collect();
    let members = member.iter().chain(&extra_members).cloned().collect();
    let row = if ctx.shared.plan.kind == Kind::Replace { input.target() } else { None };
    let lost = row.map(|row| LostNode { row: row.clone(), members, is_requested: false, is_made: false });
    let from_roll = ctx.shared.roll.as_ref().and_then(|roll| roll.baseline());
    let baseline = from_roll.unwrap_or_else(|| build_baseline(input));

    let manifests = manifest_hashes(input.cluster.pods());
    let current = input.target().map(|row| row.boot_id.clone());
    let initial = ctx.shared.roll.as_ref().and_then(|roll| roll.initial_boot(input.node.as_ref()?));
    let mut boot = initial.or(current.clone()).filter(|boot| !boot.is_empty());
    let mut stale_boot = None;
    if let Some(actual) = input.unreported_boot()
        && boot == current
    {
        stale_boot = boot.replace(actual.to_owned());
    }

    let rebooted = if ctx.shared.plan.kind == Kind::Reboot { input.target() } else { None };
    let before = rebooted.map(|row| {
        let pods = input.cluster.pods().on_node(&row.name).iter().map(|pod| &**pod);
        (row.name.clone(), NodeBaseline::record(row, pods.filter(|pod| !pod.is_unstable(input.clock))))
    });

    ctx.save(|checkpoint| {
        checkpoint.node_uid = uid;
        checkpoint.nodes_before.extend(before);
        checkpoint.lost = lost;
        checkpoint.boot.boot_at_start = boot;
        checkpoint.boot.stale_boot = stale_boot;
        checkpoint.etcd.member_before = member;
        checkpoint.etcd.other_members = extra_members;
        checkpoint.baseline = baseline;
        checkpoint.manifests = manifests;
        checkpoint.boot.host_before = input.next_boot().map(|it| it.facts.clone());
        checkpoint.boot.volume_mounts =
            input.next_boot().map(|it| it.volume_mounts.clone()).unwrap_or_default();
        checkpoint.boot.boot_differences =
            input.next_boot().iter().flat_map(|it| &it.differences).map(|it| it.subject.clone()).collect();
    })
}

/// Returns the current state of the etcd member on `node`, for comparison after the reboot.
pub(in crate::step) fn member_baseline(view: &EtcdView, node: &NodeName) -> Option<MemberBefore> {
    let row = view.member_on(node)?;
    let statuses = view.members.iter().filter_map(|member| member.status.as_ref());
    Some(MemberBefore {
        id: row.id,
        cluster_id: view.cluster_id,
        index: statuses.map(|status| status.index).max().unwrap_or(0),
        revision: row.status.as_ref().map_or(0, |status| status.revision),
        cluster: view.name.clone(),
    })
}
