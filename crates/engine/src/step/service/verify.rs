//! Verifies a node after its return by running the checks until they pass twice.

use crate::check::gate::{
    CheckPurpose, DetailCache, GateInput, GatePhase, detect_data_loss, failed_gates, gate_names,
};
use crate::context::Limit;
use crate::context::run_state::StabilitySnapshot;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use crate::step::boot::return_evidence::ReturnEvidence;
use crate::step::checks::cluster_check::{discard_final_pass, wait_for_next_pass};
use crate::step::checks::gates::{
    concurrent_nodes, describe_awaited, ensure_node_exists, evaluate_checks, summarize_failing,
    summarize_passed,
};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::startup::NodeReports;
use pitstop_domain::run::progress::step_view::USUAL_RECOVERY;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Stamp, Step, StepKind, cmd};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the verification step for `node`.
pub(crate) fn plan(node: &NodeName, is_control_plane: bool, timing: &Timing) -> Step {
    let what =
        format!("verify that all checks pass twice, {} apart", format_duration(timing.verify_interval));
    let command = cmd!("kubectl get pods -n kube-system --field-selector spec.nodeName={}", node);
    Step {
        gates: gate_names(GatePhase::Return, is_control_plane),
        timeout: timing.verify_timeout + timing.verify_interval,
        unchecked: vec!["traffic through the node's load balancer backend".to_owned()],
        ..Step::for_node(StepKind::Verify, node, what, command)
    }
}

/// Runs the checks until they pass twice in a row and the node has been Ready for long enough.
pub(crate) async fn verify(ctx: &StepContext) -> StepResult {
    let interval = ctx.settings().timing.verify_interval;
    let mut passed_since: Option<Instant> = None;
    let mut steady: Option<Box<StabilitySnapshot>> = None;
    let mut last_warning: Option<String> = None;
    let mut details = DetailCache::default();
    let mut timer = ReadyTimer::new(ctx.checkpoint().boot.returned, ctx.shared.seen_ready.lock().take());
    let mut evidence: Option<ReturnEvidence> = None;
    let mut trace = crate::step::boot::boot_trace::BootTrace::new(ctx);
    let mut network = crate::step::checks::pod_network::NetworkCheck::new(ctx);
    let mut mounts = crate::step::boot::volume_mounts::MountCheck::default();
    let mut wait = ctx.wait(Limit::Step);

    // No sample from before the node's return may count.
    if let Some(etcd) = &ctx.backends().etcd {
        etcd.discard_samples();
    }

    loop {
        let checkpoint = Box::new(ctx.checkpoint());
        let purpose =
            CheckPurpose::Return { checkpoint, steady: steady.clone(), concurrent: concurrent_nodes(ctx) };
        let began = Instant::now();
        let (input, mut gates) = evaluate_checks(ctx, purpose, &mut details).await?;
        Box::pin(crate::step::boot::stranded_agents::defer(ctx, &mut gates)).await;
        ensure_node_exists(ctx, &input)?;
        timer.observe(input.target());

        if let Some(row) = input.target() {
            evidence.get_or_insert_with(|| ReturnEvidence::new(row));
            crate::step::node::node_check::ensure_same_node(ctx, row)?;
            // No earlier step records the return from a reboot that a roll's command did not declare.
            if ctx.checkpoint().boot.returned.is_none() && row.is_ready() && has_rebooted(ctx, row) {
                ctx.save(|checkpoint| checkpoint.boot.returned = row.ready_since)?;
            }
            if let Some(message) = crate::step::node::node_check::describe_external_change(ctx, row)
                .filter(|message| last_warning.as_ref() != Some(message))
            {
                ctx.warn(message.clone()).await;
                last_warning = Some(message);
            }
        }

        // Until the other checks pass, a pod may still have the address of the previous boot.
        let evaluated = Instant::now();
        if failed_gates(&gates).is_empty() {
            gates.extend(Box::pin(mounts.verify(ctx, &input)).await);
            gates.extend(Box::pin(network.verify(&input)).await);
        }

        let failing = failed_gates(&gates);
        if failing.is_empty() {
            let unproven =
                remaining_stability_wait(ctx, &input, began.saturating_duration_since(timer.since));
            let first = *passed_since.get_or_insert(evaluated);
            if steady.is_some() && began >= first + interval && unproven.is_none() {
                if let Some((evidence, row)) = evidence.as_mut().zip(input.target())
                    && depends_on_heartbeats(ctx, &input, row)
                    && timer.take_heartbeat_gap(row, ctx.settings().timing.ready_window())
                {
                    evidence.discard_heartbeat(row);
                }

                if let Some((evidence, row)) = evidence.as_mut().zip(input.target())
                    && let Some(missing) = evidence.find_missing(ctx.backends().ssh_hosts_of(row), row).await
                {
                    wait.pause(missing.describe(row)).await?;
                    continue;
                }

                let qualifier = format!(" twice, {} apart", format_duration(first.elapsed()));
                let tested = prefixed("; ", Box::pin(network.finish()).await);
                return conclude(ctx, &input, summarize_passed(&gates, &qualifier) + &tested, last_warning)
                    .await;
            }

            steady.get_or_insert_with(|| Box::new(StabilitySnapshot::capture(&input)));
            let (remaining, reason) = unproven.unwrap_or_default();
            let delay = (began + remaining).max(first + interval).saturating_duration_since(Instant::now());
            let message =
                format!("all checks passed once; second pass within {}{reason}", format_duration(delay));
            ctx.set_status(message);

            // If a reading halfway finds a restart, two new passes still fit into the time that the node must
            // be Ready.
            let delay = if delay >= interval * 2 { delay / 2 } else { delay };
            wait_for_next_pass(ctx, Instant::now() + delay).await;
        } else {
            if passed_since.is_some() {
                ctx.note(format!("restarting the verification: {}", summarize_failing(&failing))).await;
                discard_final_pass(ctx);
            }
            passed_since = None;
            steady = None;
            // Reading the host can take a while, so the status comes first.
            ctx.set_status(describe_awaited(&failing));
            ensure_member_has_data(&input)?;

            if let Some(row) = input.target()
                && wait.elapsed() >= USUAL_RECOVERY
                && trace.is_due()
            {
                let reports = NodeReports {
                    is_overdue: true,
                    is_ready: row.is_ready().into(),
                    ..NodeReports::new(&input.cluster, row)
                };
                Box::pin(trace.read(ctx, &reports)).await;
            }
            wait.pause_silently().await?;
        }
    }
}

/// Returns whether a node that has rebooted shows no other sign of life, through SSH or its etcd member.
fn depends_on_heartbeats(ctx: &StepContext, input: &GateInput, row: &NodeRow) -> bool {
    let has_member = input.etcd.is_some() && input.cluster.hosts_etcd(&row.name);
    has_rebooted(ctx, row) && !has_member && ctx.backends().ssh_hosts_of(row).is_none()
}

fn has_rebooted(ctx: &StepContext, row: &NodeRow) -> bool {
    let checkpoint = ctx.checkpoint();
    checkpoint.boot.boot_before.or(checkpoint.boot.boot_at_start).is_some_and(|before| before != row.boot_id)
}

/// Records that the node is verified and returns the step's outcome.
async fn conclude(
    ctx: &StepContext,
    input: &GateInput,
    mut message: String,
    external_change: Option<String>,
) -> StepResult {
    if let Some(row) = input.target()
        && let Some(changed) = super::command::record_node_changes(ctx, row)?
    {
        message = format!("{message}; {changed}");
    }
    // The node counts as stable from here on, so earlier transitions no longer matter.
    let since = input.target().and_then(|row| row.ready_since);
    ctx.save(|checkpoint| checkpoint.boot.returned = since)?;
    if let Some(hosts) = &ctx.backends().hosts {
        hosts.forget_boot(ctx.node()?);
    }
    ctx.shared.is_verified.store(true, Ordering::Relaxed);
    Ok(crate::step::node::node_check::outcome_after_reboot(ctx, message, external_change).await)
}

/// Measures how long a node has been Ready in its current boot. Uses the local monotonic clock, so clock skew
/// has no effect.
struct ReadyTimer {
    since: Instant,
    boot_id: Option<String>,
    transition: Option<Stamp>,
    /// The first heartbeat that was read since the timer started.
    first_heartbeat: Option<Stamp>,
    is_gap_taken: bool,
}

impl ReadyTimer {
    /// Starts the timer. `transition` is the time of the Ready condition that an earlier step saw in the new
    /// boot.
    ///
    /// If that step ran in this process, `seen` is that boot's ID and the time from which the node counts as
    /// Ready.
    fn new(transition: Option<Stamp>, seen: Option<(String, Instant)>) -> Self {
        let (boot_id, since) = seen.unzip();
        Self {
            since: since.unwrap_or_else(Instant::now),
            boot_id,
            transition,
            first_heartbeat: None,
            is_gap_taken: false,
        }
    }

    /// Restarts the timer if the node is not Ready, changed its Ready condition, or booted again.
    fn observe(&mut self, node: Option<&NodeRow>) {
        let Some(node) = node else { return };
        let has_booted = self.boot_id.replace(node.boot_id.clone()).is_some_and(|last| last != node.boot_id);
        let has_changed = std::mem::replace(&mut self.transition, node.ready_since) != node.ready_since;
        if has_booted || has_changed || !node.is_ready() {
            self.since = Instant::now();
            self.first_heartbeat = None;
            self.is_gap_taken = false;
        }
        self.first_heartbeat = self.first_heartbeat.or(node.heartbeat);
    }

    /// Returns `true`, once, if the node's heartbeats do not cover `window`. It may then have died while
    /// still Ready.
    fn take_heartbeat_gap(&mut self, node: &NodeRow, window: Duration) -> bool {
        // The Ready condition, which counts as a heartbeat, follows the first renewal of the Lease by about
        // this much.
        const TOLERANCE: Duration = Duration::from_secs(3);
        let covered = node.heartbeat.zip(self.first_heartbeat).map(|(last, first)| last.since(first));
        covered.unwrap_or_default() + TOLERANCE < window && !std::mem::replace(&mut self.is_gap_taken, true)
    }
}

/// Fails immediately if the etcd member came back without its data, since continuing would endanger the other
/// members' data.
fn ensure_member_has_data(input: &GateInput) -> Result<(), Failure> {
    let Some(evidence) = detect_data_loss(input) else { return Ok(()) };
    let hint = "leave the node cordoned; first remove the old etcd member, then add this one as a learner";
    Err(Failure::new(FailureKind::Identity, evidence).with_hint(hint))
}

/// Returns how much longer the node must stay Ready, and why, or `None` if it has been Ready for long enough.
///
/// A flapping node can pass twice by chance. It must be Ready for three check intervals, or for twelve if it
/// went NotReady after its return or was unstable before the run.
fn remaining_stability_wait(
    ctx: &StepContext,
    input: &GateInput,
    observed: Duration,
) -> Option<(Duration, String)> {
    let interval = ctx.settings().timing.verify_interval;
    let checkpoint = ctx.checkpoint();
    let row = input.target()?;
    let has_flapped =
        row.ready_since.zip(checkpoint.boot.returned).is_some_and(|(since, returned)| since > returned);
    let (required, reason) = match (has_flapped, checkpoint.baseline.unsteady.contains(&row.name)) {
        (true, _) => (interval * 12, "it became NotReady again after returning"),
        (_, true) => (interval * 12, "it was flapping before the run"),
        _ => (ctx.settings().timing.ready_window(), "it just came back"),
    };

    // A node that reboots quickly keeps the transition time of its Ready condition, so that time proves
    // nothing then.
    let reported = match row.ready_since {
        Some(since) if !has_rebooted(ctx, row) => Some(input.clock.since(since)),
        _ => None,
    };
    let ready_for = observed.max(reported.unwrap_or_default());
    let remaining = required.checked_sub(ready_for).filter(|remaining| !remaining.is_zero())?;
    let node = &row.name;

    let ready_for = format_duration(ready_for);
    let required = format_duration(required);
    Some((
        remaining,
        format!("; {node} has been Ready for {ready_for} of the required {required} ({reason})"),
    ))
}
