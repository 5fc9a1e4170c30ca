//! Reruns all checks just before a host is rebooted or anything is removed.

use crate::check::gate::GateInput;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use crate::step::checks::api_backends::BalancerWait;
use crate::step::checks::gates::{POST_CHANGE_GRACE, concurrent_nodes, summarize_passed, wait_until_passing};
use crate::step::node::node_check;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::host::boot::ContainerStarts;
use pitstop_domain::cluster::host::volume::merge_mounts;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Failure, Kind, NodeName, Outcome, Stamp, Step, StepKind};
use std::time::Duration;

/// Plans the recheck step for `node`.
pub(crate) fn plan(node: &NodeName, is_control_plane: bool, timing: &Timing) -> Step {
    let preflight = super::preflight::plan(node, is_control_plane, timing);
    Step { kind: StepKind::Recheck, what: format!("rerun all checks before rebooting {node}"), ..preflight }
}

/// How long check results remain valid.
const MAX_RESULT_AGE: Duration = Duration::from_secs(15);

/// How far in the future a timestamp may be before the clock is assumed to have been set back.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// Reruns the checks, verifies the node's cordon, the snapshot's age and etcd leadership, and records when
/// the checks ran.
pub(crate) async fn run_recheck(ctx: &StepContext) -> StepResult {
    Box::pin(crate::step::checks::pod_network::test_earlier_nodes(ctx)).await?;
    Box::pin(crate::step::etcd::backup::refresh_snapshot(ctx)).await?;
    ctx.set_status("rerunning checks");

    let mut wait = ctx.wait_for_cluster(POST_CHANGE_GRACE);
    let mut balancer = BalancerWait::default();
    let (started, input, gates) = loop {
        let results = wait_until_passing(ctx).await?;
        if !Box::pin(balancer.is_over(ctx, &results.1)).await? {
            continue;
        }
        match crate::step::checks::stable_peers::ensure(ctx, &results.1)
            .and_then(|()| ensure_within_quota(ctx, &results.1))
        {
            Ok(()) => break results,
            // A kubelet may have lost contact with its API server only briefly.
            Err(failure) => wait.hold(failure).await?,
        }
    };

    match input.target() {
        // A lost node was never cordoned.
        Some(row) if ctx.shared.plan.kind == Kind::Replace => node_check::ensure_same_node(ctx, row)?,
        Some(row) => node_check::ensure_unchanged(ctx, row).await?,
        None => {}
    }
    crate::step::etcd::backup::ensure_snapshot_recent(ctx)?;

    let leader_note = crate::step::etcd::leader::ensure_not_leader(ctx, input.etcd_view()).await?;
    let containers = input.target().and_then(|row| ContainerStarts::record(row, input.cluster.pods().all()));
    report_new_differences(ctx, &input).await;
    ctx.save(|checkpoint| {
        if let Some(next_boot) = input.next_boot() {
            checkpoint.boot.boot_differences =
                next_boot.differences.iter().map(|it| it.subject.clone()).collect();
            checkpoint.boot.host_before = Some(next_boot.facts.clone());
            merge_mounts(&mut checkpoint.boot.volume_mounts, &next_boot.volume_mounts);
        }
        checkpoint.rechecked = Some(started);
        checkpoint.boot.containers_before = containers;
    })?;

    let passed = summarize_passed(&gates, " again");
    Ok(Outcome::Done(leader_note.into_iter().fold(passed, |message, note| message + "; " + &note)))
}

/// Logs the differences from the next boot that have appeared since the preflight, as after a patch.
async fn report_new_differences(ctx: &StepContext, input: &GateInput) {
    let Some((node, next_boot)) = input.node.as_ref().zip(input.next_boot()) else { return };
    let shown = ctx.checkpoint().boot.host_before.and_then(|facts| facts.list_pending());
    if let Some(list) = next_boot.facts.list_pending().filter(|list| shown.as_ref() != Some(list)) {
        ctx.shared
            .events
            .note_about(ctx.index, NoteTopic::Host, format!("changed since its boot: {list}"))
            .await;
    }

    let known = ctx.checkpoint().boot.boot_differences;
    for difference in &next_boot.differences {
        if !known.contains(&difference.subject) {
            ctx.warn(format!("next boot of {node}: {}", difference.with_hint())).await;
        }
    }
}

/// In a roll, fails if workers have become NotReady since it started and servicing this node would exceed the
/// max-unavailable quota.
pub(super) fn ensure_within_quota(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    if input.is_control_plane || plan.parent.is_none() {
        return Ok(());
    }
    let Some(roll) = &plan.roll else { return Ok(()) };
    // An unreadable node list fails the other checks.
    let Ok(nodes) = input.nodes() else { return Ok(()) };
    let node = ctx.node()?;
    let concurrent = concurrent_nodes(ctx);
    let down_before = ctx.checkpoint().baseline.nodes;

    let mut newly_down = Vec::new();
    for row in nodes.values() {
        let is_expected =
            row.name == *node || concurrent.contains(&row.name) || down_before.contains(&row.name);
        if !row.is_control_plane() && !row.is_ready() && !is_expected {
            newly_down.push(&row.name);
        }
    }
    let Some(first) = newly_down.first() else { return Ok(()) };

    let workers_in_roll = ctx.shared.roll.as_ref().and_then(|roll| roll.workers.get().copied());
    let max_unavailable = roll.options.max_unavailable.resolve(workers_in_roll.unwrap_or(1));
    let unavailable_with_this_node = concurrent.len() + newly_down.len() + 1;
    if unavailable_with_this_node <= max_unavailable {
        return Ok(());
    }
    let impact = format!("servicing {node} would exceed the maximum of {max_unavailable} unavailable");
    let failure = failure!(Denied, "{first} became NotReady during the run; {impact}");
    Err(failure.with_hint(format!("recover {first}, then retry")))
}

fn is_fresh(checked_at: Option<Stamp>, now: Stamp) -> bool {
    checked_at.is_some_and(|timestamp| {
        timestamp.since(now) <= CLOCK_TOLERANCE && now.since(timestamp) <= MAX_RESULT_AGE
    })
}

/// Reruns the checks if their results have expired, for example while the user was deciding whether to
/// reboot.
pub(crate) async fn recheck_if_stale(ctx: &StepContext) -> Result<(), Failure> {
    let checked_at = ctx.checkpoint().rechecked;
    let now = now();
    if is_fresh(checked_at, now) {
        return Ok(());
    }

    let age = match checked_at {
        Some(timestamp) if timestamp <= now => {
            format!("last ran {} ago", format_duration(now.since(timestamp)))
        }
        Some(_) => "last ran before the clock was set back".to_owned(),
        None => "have not run".to_owned(),
    };
    ctx.note(format!("the checks {age}; running them now")).await;
    Box::pin(run_recheck(ctx)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_stale_when_old_or_in_the_future() {
        let now = Stamp(100_000);
        assert!(is_fresh(Some(Stamp(85_000)), now));
        assert!(!is_fresh(Some(Stamp(84_999)), now));
        assert!(is_fresh(Some(Stamp(101_000)), now), "read on a busy machine");
        assert!(!is_fresh(Some(Stamp(101_001)), now), "the clock was set back");
        assert!(!is_fresh(None, now));
    }
}
