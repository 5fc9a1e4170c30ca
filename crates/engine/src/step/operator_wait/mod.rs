//! Holds a roll until the operators whose members it has moved report health again.
//!
//! A Ready pod may still be catching up, so the next drain could take the last current copy of some data.

use crate::context::{StepContext, StepResult};
use crate::store::checkpoint::AwaitedOwner;
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::owner_status::{OwnerHealth, OwnerStatus};
use pitstop_domain::{Failure, GateId, Offender, Outcome, PodRow, Verdict};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A status lags, so it can still be that from before the drain.
const STEADY_FOR: Duration = Duration::from_mins(1);
/// The default of a configured health check.
const TIMEOUT: Duration = Duration::from_mins(10);
/// How long a node waits for another one of its roll that moves a member of the same system.
const TURN_TIMEOUT: Duration = Duration::from_hours(1);
const POLL_FACTOR: u32 = 3;

/// Records the healthy owners of the node's stateful pods. It first waits for any that the roll has disturbed.
pub(crate) async fn before_drain(ctx: &StepContext) -> Result<(), Failure> {
    let Some(roll) = &ctx.shared.siblings else { return Ok(()) };
    let node = ctx.node()?;
    let found = find_owners(ctx).await?;

    let mut awaited = ctx.checkpoint().awaited_owners;
    let disturbed = roll.awaited_owners();
    for (owner, status) in found {
        if awaited.iter().any(|known| known.key == owner.key) {
            continue;
        }
        if status.is_healthy() || disturbed.iter().any(|other| other.key == owner.key) {
            awaited.push(owner);
        } else if status.health != OwnerHealth::Gone {
            ctx.warn(format!("{status}, so the roll will not wait for it; see {}", status.command())).await;
        }
    }
    if awaited.is_empty() {
        return Ok(());
    }

    let started = Instant::now();
    while let Err(earlier) = roll.claim_owners(node, &awaited) {
        let is_accepted = ctx.shared.accepted.contains(&GateId::OperatorHealth, ctx.step.kind);
        if is_accepted || !roll.active_nodes().contains(&earlier.node) {
            // That node was skipped or postponed, or has failed, before its own wait ended.
            wait_until_healthy(ctx, std::slice::from_ref(&earlier)).await?;
            roll.release_owners(std::slice::from_ref(&earlier));
        } else if started.elapsed() > TURN_TIMEOUT {
            let failure = failure!(Timeout, "{} is still moving a member of {}", earlier.node, earlier.key);
            return Err(failure.with_hint("finish that node, then retry"));
        } else {
            ctx.set_status(format!("waiting for {} to recover from {}", earlier.key, earlier.node));
            pause(ctx, Instant::now()).await;
        }
    }
    ctx.save(|checkpoint| checkpoint.awaited_owners = awaited)
}

async fn find_owners(ctx: &StepContext) -> Result<Vec<(AwaitedOwner, OwnerStatus)>, Failure> {
    let node = ctx.node()?;
    let mut pods = ctx.retry("listing pods", || ctx.cluster().list_pods_on_node(node)).await?;
    pods.retain(|pod| pod.needs_eviction() && pod.may_hold_data());
    let controllers: BTreeSet<_> = pods
        .iter()
        .filter_map(|pod| Some((pod.key.namespace.clone(), pod.owner.as_deref()?.clone())))
        .collect();

    let mut owners: Vec<(AwaitedOwner, OwnerStatus)> = Vec::new();
    for (namespace, controller) in controllers {
        let find = || ctx.cluster().find_owner_status(&namespace, &controller).boxed();
        let Some(status) = ctx.retry("reading a pod's owner", find).await? else { continue };
        if let Some((known, _)) = owners.iter_mut().find(|(known, _)| known.key == status.key) {
            known.controllers.push(controller.uid);
        } else {
            let owner = AwaitedOwner {
                key: status.key.clone(),
                node: node.clone(),
                controllers: vec![controller.uid],
            };
            owners.push((owner, status));
        }
    }
    Ok(owners)
}

/// Follows the wait for the node's pods, which has ended with `outcome`.
pub(crate) async fn after_recovery(ctx: &StepContext, outcome: Outcome) -> StepResult {
    let Some(roll) = &ctx.shared.siblings else { return Ok(outcome) };
    let mut awaited = Vec::new();
    for owner in ctx.checkpoint().awaited_owners {
        if needs_drained_node(ctx, &owner).await? {
            roll.release_owners(&[owner]);
        } else {
            awaited.push(owner);
        }
    }

    // A warning holds the roll already, and a wrap-up starts no node. A later node with a member then waits.
    let Outcome::Done(message) = &outcome else { return Ok(outcome) };
    if awaited.is_empty() || ctx.shared.wrap_up.is_some() {
        return Ok(outcome);
    }

    let evidence = wait_until_healthy(ctx, &awaited).await?;
    roll.release_owners(&awaited);
    Ok(Outcome::Done(format!("{message}; {evidence}")))
}

async fn needs_drained_node(ctx: &StepContext, owner: &AwaitedOwner) -> Result<bool, Failure> {
    if !ctx.fetch_node(&owner.node).await.is_ok_and(|row| row.cordoned) {
        return Ok(false);
    }
    let pods =
        ctx.retry("listing pods", || ctx.cluster().list_pods_in_namespace(&owner.key.namespace)).await?;
    let is_member = |pod: &&PodRow| pod.owner.as_ref().is_some_and(|it| owner.controllers.contains(&it.uid));
    Ok(pods.iter().filter(is_member).any(|pod| pod.unschedulable_reason().is_some()))
}

/// Returns what the owners report once they have been healthy for long enough, or if the check is accepted.
async fn wait_until_healthy(ctx: &StepContext, owners: &[AwaitedOwner]) -> Result<String, Failure> {
    let started = Instant::now();
    let mut healthy_since: Option<Instant> = None;
    loop {
        let round = Instant::now();
        let mut statuses = Vec::new();
        for owner in owners {
            let fetch = || ctx.cluster().fetch_owner_status(&owner.key).boxed();
            statuses.push(ctx.retry("reading a pod's owner", fetch).await?);
        }
        let evidence = join(&statuses, "; ");
        statuses.retain(|status| status.health != OwnerHealth::Gone);

        let offenders = statuses.iter().filter(|status| !status.is_healthy()).map(offender).collect();
        let gate = GateId::OperatorHealth.result(offenders, evidence.clone(), now());
        healthy_since = (gate.verdict == Verdict::Passed).then(|| healthy_since.unwrap_or(round));
        let is_steady = statuses.is_empty() || healthy_since.is_some_and(|since| round >= since + STEADY_FOR);
        if is_steady || ctx.shared.accepted.contains(&gate.name, ctx.step.kind) {
            ctx.submit_gate(gate).await;
            return Ok(evidence);
        }

        ctx.emit_gate(
            gate.clone().with_deadline(Some(now().plus(TIMEOUT.saturating_sub(started.elapsed())))),
        )
        .await;
        if let Some(first) = gate.offenders.first().filter(|_| started.elapsed() >= TIMEOUT) {
            let failure =
                failure!(Denied, "{} did not recover within {}", first.title(), format_duration(TIMEOUT));
            return Err(failure.with_cause(evidence).with_hint(format!(
                "run {}; resume to wait again, or add --accept {}=\"REASON\"",
                first.hint.as_deref().unwrap_or_default(),
                gate.name
            )));
        }
        ctx.set_status(format!("waiting for {} of health; {evidence}", format_duration(STEADY_FOR)));
        pause(ctx, round).await;
    }
}

fn offender(status: &OwnerStatus) -> Offender {
    Offender::new("Owner", &status.key.name, &status.text)
        .in_namespace(&status.key.namespace)
        .hint(status.command())
}

/// Sleeps until the next reading. The time since `round` does not count toward the step's own timeout.
async fn pause(ctx: &StepContext, round: Instant) {
    let interval = ctx.settings().timing.poll * POLL_FACTOR;
    ctx.extend(round.elapsed() + interval);
    tokio::time::sleep(interval).await;
}
