//! Waits for a rebooted node to return: first for a new boot ID, then for that boot's kubelet to report
//! Ready.

use super::power;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use crate::step::boot::boot_id::{BootPace, fetch_boot_id_after_request, has_ssh};
use crate::step::boot::boot_trace::BootTrace;
use crate::step::node::lookup::last_known_node;
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::Error;
use pitstop_backend::clock::{ago, now};
use pitstop_domain::LoginFailure;
use pitstop_domain::base::answer::Answer;
use pitstop_domain::base::text::{prefixed, short_boot_id};
use pitstop_domain::base::time::{format_duration, format_timer};
use pitstop_domain::cluster::node::platform::Platform;
use pitstop_domain::health::startup::{NodeReports, StartupChain};
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Progress, Stamp, Step, StepKind, cmd};
use std::ops::ControlFlow;
use std::time::Duration;

/// How long a node usually takes at most from its boot to Ready.
const EARLY_PERIOD: Duration = Duration::from_secs(30);
/// How many times more often the Node is read until then. Its stability window starts when it is first seen
/// Ready.
const EARLY_POLL_FACTOR: u32 = 4;
/// How often a kubelet renews its Lease.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a host key mismatch is tolerated while the host boots.
const HOST_KEY_GRACE: Duration = Duration::from_mins(2);

/// Plans the step that waits for `node` to return.
pub(crate) fn plan(node: &NodeName, timing: &Timing) -> Step {
    let what = format!(
        "wait up to {} for {node} to report a new boot ID, then up to {} for Ready",
        format_duration(timing.boot_timeout),
        format_duration(timing.ready_timeout)
    );
    let command = cmd!("kubectl get node {} -o jsonpath='{.status.nodeInfo.bootID}' -w", node);
    Step {
        timeout: timing.boot_timeout + timing.ready_timeout,
        ..Step::for_node(StepKind::Back, node, what, command)
    }
}

/// Waits until the node has a new boot ID and is Ready.
pub(crate) async fn wait_for_return(ctx: &StepContext) -> StepResult {
    let checkpoint = ctx.checkpoint();
    let Some(before) = checkpoint.boot.boot_before.clone() else {
        bail!(Unexpected, "the previous boot ID is unknown")
    };

    let row = last_known_node(ctx).await?;
    let started = now();
    crate::step::boot::boot_trace::remember_boot(ctx);
    let boot = wait_for_new_boot(ctx, &row, &before).await?;
    let node = &row.name;
    let elapsed = format_timer(now().since(started));
    let old = short_boot_id(&before);
    let new = short_boot_id(&boot);
    ctx.note(format!("{node} responded with boot ID {new} after {elapsed}")).await;

    let current = wait_for_ready(ctx, &row, boot.clone(), &checkpoint).await?;
    *ctx.shared.seen_ready.lock() = Some((current.boot_id.clone(), tokio::time::Instant::now()));
    ctx.save(|checkpoint| {
        checkpoint.boot.returned = current.ready_since;
        checkpoint.boot.back_at = checkpoint.boot.back_at.or(local_ready_time(&current));
    })?;
    crate::step::boot::reboot_record::close(ctx, &current).await;
    Box::pin(super::command::check_after_reboot(ctx, &current)).await?;

    let new = short_boot_id(&current.boot_id);
    let message =
        format!("Ready after {} with boot ID {new} (was {old})", format_timer(now().since(started)));
    let external_change = crate::step::node::node_check::describe_external_change(ctx, &current);
    Ok(crate::step::node::node_check::outcome_after_reboot(ctx, message, external_change).await)
}

/// Returns when the node became Ready. Its last heartbeat is recent, which limits the error of its clock.
fn local_ready_time(row: &NodeRow) -> Option<Stamp> {
    let since = row.ready_since?;
    let ready_for = row.heartbeat?.since(since);
    let latest = ago(ready_for);
    Some(since.max(ago(ready_for + HEARTBEAT_INTERVAL)).min(latest))
}

/// Polls until the host reports a boot ID other than `before`, and returns it.
async fn wait_for_new_boot(ctx: &StepContext, row: &NodeRow, before: &str) -> Result<String, Failure> {
    let mut wait = ctx.wait(Limit::Within(ctx.settings().timing.boot_timeout));
    let mut pace = BootPace::new(ctx, row);
    loop {
        let reading = fetch_boot_id_after_request(ctx, row, before).await;
        let progress = match judge_boot(&row.name, reading, before, has_ssh(ctx, row), wait.elapsed())? {
            ControlFlow::Break(boot) => return Ok(boot),
            ControlFlow::Continue(progress) => progress,
        };
        if wait.is_over() {
            let timeout = format_timer(wait.timeout());
            let failure = failure!(Timeout, "{} did not report a new boot ID within {timeout}", row.name);
            return Err(add_diagnostics(ctx, row, failure.with_cause(progress.text)).await);
        }
        pace.pause(&mut wait, progress).await?;
    }
}

/// Returns the new boot ID that `reading` shows, or what is still awaited.
fn judge_boot(
    node: &NodeName,
    reading: Result<String, Error>,
    before: &str,
    has_ssh: bool,
    waited: Duration,
) -> Result<ControlFlow<String, Progress>, Failure> {
    let elapsed = format_timer(waited);
    let is_host_up = reading.as_ref().is_err_and(|error| error.no_login == Some(LoginFailure::Booting));
    let text = match reading {
        Ok(boot) if boot.is_empty() => format!("{node} is up but reports no boot ID yet, {elapsed}"),
        Ok(boot) if boot != before => return Ok(ControlFlow::Break(boot)),
        Ok(_) => format!("{node} has not rebooted yet, {elapsed}"),
        Err(error) if is_host_up => format!("{node}: {}, {elapsed}", error.message),
        Err(error) if error.kind.is_transient() && has_ssh => format!("waiting for SSH on {node}"),
        // sshd may refuse connections just after boot, and until then another machine may respond at one of the
        // host's addresses. A host key mismatch that persists is fatal.
        Err(error) if error.kind != FailureKind::Identity || waited < HOST_KEY_GRACE => {
            format!("{node}: {error}, {elapsed}")
        }
        Err(error) => return Err(error.to_failure()),
    };
    Ok(ControlFlow::Continue(Progress { is_host_up, ..text.into() }))
}

/// Adds the node's last known state and the recovery options to the failure for a node that did not return.
async fn add_diagnostics(ctx: &StepContext, row: &NodeRow, failure: Failure) -> Failure {
    let node = &row.name;
    let current = match ctx.cluster().fetch_node(node).await {
        Ok(current) => {
            let heartbeat = current.heartbeat.map(|timestamp| {
                format!("; last kubelet heartbeat {} ago", format_duration(now().since(timestamp)))
            });
            let which_boot = if current.boot_id == row.boot_id { "the old boot ID" } else { "a new boot ID" };
            format!(
                "the API server reports the node as {:?} with {which_boot}{}",
                current.readiness,
                heartbeat.unwrap_or_default()
            )
        }
        Err(error) => format!("the API request failed: {error}"),
    };

    let power = power::describe_power_state(ctx).await;
    let power = power.unwrap_or_else(|| "power state unknown: no BMC is configured for the node".to_owned());
    let mut hint =
        "Check the machine's console (BMC); the node stays cordoned. Retry to keep waiting".to_owned();
    if ctx.settings().service.bmc.contains_key(node) {
        let cycle = cmd!("pitstop power-cycle {}", node);
        hint += &format!(". Power-cycle it with {cycle} (:power-cycle {node} in the console), then retry");
    }

    let replace = cmd!("pitstop replace {}", node);
    hint += &format!(
        ". If it is permanently lost, abort and replace it with {replace} (:replace {node} in the console)"
    );

    let repair = row.auto_repair().map(|repair| repair.description.to_owned());
    failure
        .with_causes(ctx.checkpoint().describe_pending())
        .with_cause(current)
        .with_cause(power)
        .with_causes(repair)
        .with_hint(hint)
}

/// Returns what the cluster reports about a node that has not returned.
async fn fetch_reports(ctx: &StepContext, row: &NodeRow) -> NodeReports {
    let has_member = ctx.checkpoint().etcd.member_before.is_some();
    let view = match &ctx.backends().etcd {
        Some(etcd) if has_member && has_ssh(ctx, row) => Box::pin(etcd.fetch_status()).await.ok(),
        _ => None,
    };
    NodeReports { has_member, is_ready: Answer::No, ..NodeReports::of_row(row) }.with_etcd(view.as_ref())
}

/// Returns what to do about the node. A notification and the in-cluster copy have this, and not the log's
/// lines.
fn next_step(row: &NodeRow, chain: Option<&StartupChain>) -> String {
    if row.platform() == Some(Platform::Talos) {
        let address = row.address.as_deref().unwrap_or(row.name.as_str());
        return format!("run {}", cmd!("talosctl logs kubelet --nodes {}", address));
    }
    chain
        .and_then(|chain| chain.next_step(&row.name))
        .unwrap_or_else(|| "read the kubelet log on the machine's console".to_owned())
}

/// Polls until the node is Ready with boot ID `boot`, or with that of a later boot, and returns it.
async fn wait_for_ready(
    ctx: &StepContext,
    row: &NodeRow,
    mut boot: String,
    checkpoint: &Checkpoint,
) -> Result<NodeRow, Failure> {
    let timing = &ctx.settings().timing;
    // The API may be down because this node is, so its outage counts here.
    let mut wait = ctx.wait(Limit::Within(timing.ready_timeout));
    let mut trace = BootTrace::new(ctx);
    let mut latest = row.clone();
    loop {
        let reading = ctx.cluster().fetch_node(&row.name).await;
        // Without the API, nothing shows that the kubelet fails to report.
        let is_ready = reading.is_ok().then_some(false);
        let mut text = match reading {
            Ok(current) => {
                crate::step::node::node_check::ensure_same_node(ctx, &current)?;
                if current.boot_id != boot && Box::pin(has_booted_again(ctx, row, &current)).await {
                    boot.clone_from(&current.boot_id);
                    let id = short_boot_id(&boot);
                    ctx.warn(format!("{} has booted again, and now has boot ID {id}", row.name)).await;
                }
                let Some(reason) = pending_reason(&current, &boot, checkpoint) else { return Ok(current) };
                latest = NodeRow { roles: row.roles.clone(), ..current };
                reason
            }
            Err(error) if error.kind.is_transient() => {
                format!("the host is up, but the API request failed: {error}")
            }
            Err(error) => {
                return Err(crate::step::node::node_check::explain_not_found(error.into(), &row.name));
            }
        };

        let is_overdue = wait.is_over();
        if is_overdue || trace.is_due() {
            let reports =
                NodeReports { is_ready: is_ready.into(), is_overdue, ..fetch_reports(ctx, &latest).await };
            Box::pin(trace.read(ctx, &reports)).await;
        }
        let chain = trace.chain.as_ref();
        if let Some(link) = chain.and_then(StartupChain::broken) {
            text = format!("{}: {}", row.name, link.text);
        }
        let progress = Progress { is_host_up: true, host_log: trace.host_log(), ..text.clone().into() };

        // A timeout that has expired only since the test above gets another round, which reads the host. A
        // suspension during that read has extended it.
        if is_overdue && wait.is_over() {
            ctx.progress(Progress { deadline: wait.deadline(), ..progress });
            let timeout = format_timer(wait.timeout());
            let node = &row.name;
            let failure =
                failure!(Timeout, "{node} did not become Ready within {timeout} of its host responding");
            let unreadable = chain.iter().flat_map(|chain| &chain.unreadable).map(Failure::to_line);
            let hint = format!("{}; then retry or resume; the node stays cordoned", next_step(row, chain));
            let mut host = chain.map(StartupChain::describe_host).unwrap_or_default();
            let pending = checkpoint.describe_pending().filter(|line| !host.contains(line));
            host.extend(pending);
            return Err(failure.with_cause(text).with_causes(host).with_causes(unreadable).with_hint(hint));
        }
        let is_early = wait.elapsed() < EARLY_PERIOD;
        wait.set_interval(if is_early { timing.poll / EARLY_POLL_FACTOR } else { timing.poll });
        wait.pause(progress).await?;
    }
}

/// Returns whether the kubelet reports a boot after the reboot request, and the host confirms that it is the
/// current one.
async fn has_booted_again(ctx: &StepContext, row: &NodeRow, current: &NodeRow) -> bool {
    let checkpoint = ctx.checkpoint();
    let Some(before) = &checkpoint.boot.boot_before else { return false };
    checkpoint.shows_boot_after(current, before)
        && fetch_boot_id_after_request(ctx, row, before).await.is_ok_and(|boot| boot == current.boot_id)
}

/// Returns why the node does not count as returned yet, or `None` if it does.
fn pending_reason(current: &NodeRow, boot: &str, checkpoint: &Checkpoint) -> Option<String> {
    let name = &current.name;
    if current.boot_id != boot {
        return Some(format!("{name}: the kubelet has not reported boot ID {} yet", short_boot_id(boot)));
    }

    if !current.is_ready() {
        return Some(format!(
            "{name} reports the new boot ID but is not Ready yet{}",
            prefixed(": ", current.ready_message.as_ref())
        ));
    }

    match (checkpoint.boot.heartbeat_before, current.heartbeat) {
        (Some(before), Some(heartbeat)) if heartbeat <= before => {
            Some(format!("{name} is Ready but has sent no heartbeat since the reboot"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_boot_id_ends_the_wait() {
        let error = |kind| Err(Error::new(kind, "read the boot ID", "worker-1", "failed"));
        let (early, late) = (Duration::ZERO, HOST_KEY_GRACE);
        let cases = [
            (Ok("new".to_owned()), early, Ok(Some("new"))),
            (Ok("old".to_owned()), late, Ok(None)),
            (Ok(String::new()), late, Ok(None)),
            (error(FailureKind::Unreachable), late, Ok(None)),
            (error(FailureKind::Unauthorized), late, Ok(None)),
            (error(FailureKind::Identity), early, Ok(None)),
            (error(FailureKind::Identity), late, Err(FailureKind::Identity)),
        ];
        for (reading, waited, expected) in cases {
            let case = format!("{reading:?} after {waited:?}");
            let judged = judge_boot(&"worker-1".into(), reading, "old", true, waited);
            let judged = judged.map(ControlFlow::break_value).map_err(|failure| failure.kind);
            assert_eq!(judged, expected.map(|boot| boot.map(str::to_owned)), "{case}");
        }
    }
}
