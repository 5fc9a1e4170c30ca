//! Waits for a reboot that an earlier run has requested. A new run would otherwise take it for its own, or
//! lose the node in the middle of its drain or patch.

use crate::context::StepContext;
use crate::setup::settings::{Backends, Timing};
use crate::store::observed_state::fetch_nodes;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::{GateId, NodeName, StepKind};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Returns the longest wait. A run allows its own reboot as much.
pub(crate) fn timeout(timing: &Timing) -> Duration {
    shutdown_timeout(timing) + timing.boot_timeout + timing.ready_timeout
}

fn shutdown_timeout(timing: &Timing) -> Duration {
    timing.shutdown_timeout * 3
}

/// Waits before the first checks of a run that reboots.
pub(in crate::step) async fn await_in_preflight(ctx: &StepContext) {
    let shared = &ctx.shared;
    let is_repair = shared.accepted.contains(&GateId::Node, StepKind::Preflight);
    let is_new = shared.plan.parent.is_none() && ctx.checkpoint().node_uid.is_none();
    if !is_new || is_repair || !shared.plan.kind.rules().reboots {
        return;
    }
    // If the nodes cannot be read, the checks report that.
    let Ok(Some(node)) = find_rebooting(ctx.backends(), &shared.plan.nodes, Duration::ZERO).await else {
        return;
    };

    ctx.extend(timeout(&ctx.settings().timing));
    ctx.warn(describe(&node)).await;
    ctx.set_status(describe(&node));
    wait(ctx.backends(), &shared.plan.nodes, |_| {}).await;
}

fn describe(node: &NodeName) -> String {
    format!("waiting for {node} to finish the reboot that an earlier run has requested")
}

/// Waits until none of `nodes` is rebooting, or is overdue. The checks that follow judge a node that has not
/// returned. `notify` is called once, if there is a wait.
pub(crate) async fn wait(backends: &Backends, nodes: &[NodeName], notify: impl Fn(&str)) {
    let timing = &backends.settings.timing;
    let started = Instant::now();
    let mut has_waited = false;
    while started.elapsed() < timeout(timing) {
        let text = match find_rebooting(backends, nodes, started.elapsed()).await {
            Ok(Some(node)) => describe(&node),
            Err(error) if error.kind.is_transient() => {
                format!("{error}; retrying because a node may be rebooting")
            }
            Ok(None) | Err(_) => break,
        };
        if !has_waited {
            notify(&text);
        }
        has_waited = true;
        sleep(timing.poll).await;
    }

    // The node's pods become Ready after the node does.
    if has_waited {
        sleep(timing.ready_window()).await;
    }
}

async fn find_rebooting(
    backends: &Backends,
    nodes: &[NodeName],
    waited: Duration,
) -> Result<Option<NodeName>, Error> {
    let timing = &backends.settings.timing;
    for row in fetch_nodes(backends, nodes).await? {
        let is_rebooting = if row.is_ready() {
            // The request may have been lost, and the node then stays up.
            row.is_reboot_pending && waited < shutdown_timeout(timing)
        } else {
            let limit = timing.boot_timeout + timing.ready_timeout;
            row.ready_since.is_some_and(|since| now().since(since) < limit)
                && backends.cluster.fetch_node_annotation(&row.name, REBOOT_REQUESTED).await?.is_some()
        };
        if is_rebooting {
            return Ok(Some(row.name));
        }
    }
    Ok(None)
}
