//! Keeps a reboot from taking a member of a failing system, and holds a roll until the operators whose members
//! it has moved report nothing worse than before.
//!
//! A Ready pod may still be catching up, so the next drain could take the last current copy of some data.
//!
//! In a roll, a node *claims* the owners of its stateful pods before its cordon. A claimed owner is *disturbed*,
//! and other nodes with one of its members wait. The node releases its claim once the owner is no worse than
//! before. If the node ends without that, the next one with a member finishes the wait, unless a member
//! cannot start until the earlier node is uncordoned.

mod baseline;
pub(crate) mod head_start;
mod round;

use crate::check::autoscaling::{is_unschedulable, read_prospects};
use crate::check::owners::protects_members;
use crate::context::roll_context::RollState;
use crate::context::{Limit, Wait};
use crate::context::{StepContext, StepResult};
use crate::store::checkpoint::AwaitedOwner;
use pitstop_backend::clock::now;
use pitstop_domain::base::shell;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::owner_status::OwnerStatus;
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::health::record::Trend;
use pitstop_domain::{Failure, GateId, Outcome, PodRow, Verdict};
use round::{Compared, Round};
use std::time::Duration;
use tokio::time::Instant;

/// A status lags, so it can still be that from before the drain.
pub(crate) const STEADY_FOR: Duration = Duration::from_mins(1);
/// How long an owner may stay worse or unreadable. It equals the default of a configured health check.
const TIMEOUT: Duration = Duration::from_mins(10);
/// How long a node waits for another one of its roll that moves a member of the same system.
const TURN_TIMEOUT: Duration = Duration::from_hours(1);
/// A status changes slowly, so it is read only once in this many poll intervals.
const POLL_FACTOR: u32 = 3;

/// Stops for an owner that reports a failure. In a roll, also records the owners of the node's stateful pods,
/// and waits for any that the roll has disturbed.
pub(crate) async fn before_cordon(ctx: &StepContext) -> Result<(), Failure> {
    match &ctx.shared.roll {
        Some(roll) => Box::pin(check_and_claim(ctx, roll)).await,
        None => Box::pin(check_single_node(ctx)).await,
    }
}

async fn check_single_node(ctx: &StepContext) -> Result<(), Failure> {
    if !is_check_due(ctx) {
        return Ok(());
    }

    let survey = Box::pin(baseline::read(ctx)).await?;
    ensure_none_at_risk(ctx, &survey).await?;
    for system in survey.faulty() {
        ctx.warn(system.status().to_string()).await;
    }
    Ok(())
}

/// Claims the owners for this node, once no other node is moving a member of theirs.
async fn check_and_claim(ctx: &StepContext, roll: &RollState) -> Result<(), Failure> {
    let mut turn = wait_for_status(ctx, TURN_TIMEOUT);
    // During a wait, any system may fail and further members may move to this node, so all is read again.
    while let Some(other_claim) = Box::pin(try_claim(ctx, roll)).await? {
        Box::pin(wait_for_release(ctx, roll, other_claim, &mut turn)).await?;
    }
    Ok(())
}

/// Checks and claims the owners of the node's pods, or returns the claim of another node that prevents it.
async fn try_claim(ctx: &StepContext, roll: &RollState) -> Result<Option<AwaitedOwner>, Failure> {
    // Another node may make or release a claim during the reading, so the claims before and after both count.
    let mut disturbed = roll.claimed_owners();
    let survey = Box::pin(baseline::read(ctx)).await?;
    disturbed.extend(roll.claimed_owners());

    // A system that the roll has disturbed is still recovering, so it is judged later.
    let mut undisturbed = survey.clone();
    undisturbed.systems.retain(|system| disturbed.iter().all(|other| other.key != system.status().key));
    ensure_none_at_risk(ctx, &undisturbed).await?;

    // This includes every disturbed system in the survey, so an empty list leaves none unjudged.
    let awaited = Box::pin(baseline::record(ctx, &survey, &disturbed)).await?;
    if awaited.is_empty() {
        return Ok(None);
    }
    if let Err(other_claim) = roll.claim_owners(ctx.node()?, &awaited) {
        return Ok(Some(*other_claim));
    }
    ctx.save(|checkpoint| checkpoint.recovery.awaited_owners = awaited)?;

    // The waits for the disturbed systems have ended, and the claim keeps other nodes from disturbing them
    // during this check. If it fails, the claim stays, and the next node with a member finishes the wait.
    let has_unjudged_systems = undisturbed.systems.len() < survey.systems.len();
    if has_unjudged_systems && is_check_due(ctx) {
        ensure_none_at_risk(ctx, &Box::pin(baseline::read(ctx)).await?).await?;
    }
    Ok(None)
}

/// After the cordon, a failure may be the run's own doing, and stopping would only keep the node out of service.
fn is_check_due(ctx: &StepContext) -> bool {
    protects_members(&ctx.shared.plan) && !ctx.changes().has_cordon()
}

async fn ensure_none_at_risk(ctx: &StepContext, survey: &OwnerSurvey) -> Result<(), Failure> {
    if !is_check_due(ctx) {
        return Ok(());
    }

    let gates = ctx.shared.accepted.judge_owners(survey, ctx.step.kind);
    for gate in &gates {
        ctx.emit_gate(gate.clone()).await;
    }
    super::gates::checks_failure(&gates).map_or(Ok(()), Err)
}

/// Waits until another node has released `claim`. `turn` is the wait of this node for any.
async fn wait_for_release(
    ctx: &StepContext,
    roll: &RollState,
    claim: AwaitedOwner,
    turn: &mut Wait<'_>,
) -> Result<(), Failure> {
    while roll.claimed_owners().contains(&claim) {
        let has_other_node_ended = !roll.active_nodes().contains(&claim.node);
        if has_other_node_ended || is_waived(ctx, &claim.key) {
            return finish_wait_of(ctx, roll, claim).await;
        }
        if turn.is_over() {
            let failure = failure!(Timeout, "{} is still moving a member of {}", claim.node, claim.key);
            return Err(failure.with_hint("finish that node, then retry"));
        }

        turn.pause(format!("waiting for {} to recover from {}", claim.key, claim.node)).await?;
    }
    Ok(())
}

/// Takes over the wait of another node, and releases its claim. For a waived owner, this only records the waiver.
async fn finish_wait_of(ctx: &StepContext, roll: &RollState, claim: AwaitedOwner) -> Result<(), Failure> {
    // A member that still has no node cannot recover by waiting. Its node's run reports it as a missing pod,
    // and the PDB and the drain's forecast decide whether another member may go.
    let claims = [claim];
    if !needs_drained_node(ctx, &claims[0]).await? {
        wait_until_no_worse(ctx, &claims, None).await?;
    }
    roll.release_owners(&claims);
    Ok(())
}

/// Waits for the owners that this node has claimed. `outcome` is that of the preceding wait for its pods.
pub(crate) async fn after_recovery(ctx: &StepContext, outcome: Outcome) -> StepResult {
    let Some(roll) = &ctx.shared.roll else { return Ok(outcome) };

    // If the pods have not recovered, that outcome pauses the roll. The claim stays, so a later node with a
    // member does the waiting.
    let Outcome::Done(message) = &outcome else { return Ok(outcome) };

    // A member without a node may still find one and then need time to catch up, so its claim stays too.
    let mut awaited = Vec::new();
    for owner in ctx.checkpoint().recovery.awaited_owners {
        if !needs_drained_node(ctx, &owner).await? {
            awaited.push(owner);
        }
    }

    // A roll that is stopping has no later drain to protect.
    let is_roll_stopping = ctx.shared.wrap_up.is_some();
    if awaited.is_empty() || is_roll_stopping {
        return Ok(outcome);
    }

    // The pause after the node starts here, and runs beside this wait.
    if ctx
        .shared
        .events
        .with_step(ctx.index, |step| step.gates.iter().all(|gate| gate.name != GateId::Applications))
    {
        ctx.emit_gate(GateId::Applications.gate(Verdict::Passed, message, now())).await;
    }

    let evidence = wait_until_no_worse(ctx, &awaited, head_start::steady_since(ctx)).await?;
    roll.release_owners(&awaited);
    Ok(Outcome::Done(format!("{message}; {evidence}")))
}

/// Returns whether a member cannot start while its node stays cordoned, so that waiting would not help.
async fn needs_drained_node(ctx: &StepContext, owner: &AwaitedOwner) -> Result<bool, Failure> {
    if !ctx.fetch_node(&owner.node).await.is_ok_and(|row| row.cordoned) {
        return Ok(false);
    }
    let mut pending = list_members(ctx, owner).await?;
    pending.retain(is_unschedulable);
    if pending.is_empty() {
        return Ok(false);
    }

    let has_claims = pending.iter().any(|pod| !pod.claims.is_empty());
    let prospects =
        ctx.retry("reading the autoscalers", || read_prospects(ctx.cluster(), has_claims)).await?;
    Ok(pending.iter().any(|pod| !prospects.of(pod).is_awaited()))
}

/// Lists the active pods of the owner's controllers on all nodes.
async fn list_members(ctx: &StepContext, owner: &AwaitedOwner) -> Result<Vec<PodRow>, Failure> {
    let list = || ctx.cluster().list_pods_in_namespace(&owner.key.namespace);
    let mut pods = ctx.retry("listing pods", list).await?;
    pods.retain(|pod| {
        pod.is_active() && pod.owner.as_ref().is_some_and(|it| owner.controllers.contains(&it.uid))
    });
    Ok(pods)
}

/// Returns what the owners report once they have been no worse for long enough, or if that is accepted.
/// `steady_since` is the start of the readings that have shown this until now.
async fn wait_until_no_worse(
    ctx: &StepContext,
    owners: &[AwaitedOwner],
    mut steady_since: Option<Instant>,
) -> Result<String, Failure> {
    // An owner that recovers just before the timeout is confirmed after it.
    ctx.extend(STEADY_FOR);
    let mut wait = wait_for_status(ctx, TIMEOUT);
    loop {
        let began = Instant::now();
        let round = Box::pin(Round::read(ctx, owners)).await?;
        let blocker = round.awaited.iter().find(|owner| owner.trend.is_worse_or_unknown());

        let is_steady = match blocker {
            None => began >= *steady_since.get_or_insert(began) + STEADY_FOR,
            Some(_) if round.is_worse() => {
                steady_since = None;
                false
            }
            // A failed read neither ends the wait nor starts it again.
            Some(_) => false,
        };
        let is_accepted = ctx.shared.accepted.contains(&GateId::OperatorHealth, ctx.step.kind);
        if is_steady || is_accepted || round.awaited.is_empty() {
            // Submitting marks a check as accepted if the user has waived it.
            for gate in round.waived_gates().into_iter().chain([round.gate()]) {
                ctx.submit_gate(gate).await;
            }
            return Ok(round.evidence);
        }

        // Show what is still awaited, and for how long.
        ctx.emit_gate(round.gate().with_deadline(wait.deadline())).await;
        if let Some(owner) = blocker
            && wait.is_over()
        {
            return Err(timeout_failure(owner));
        }

        let steady = format_duration(STEADY_FOR);
        wait.pause(format!("waiting until the status is no worse for {steady}; {}", round.evidence)).await?;
    }
}

fn timeout_failure(Compared { status, trend }: &Compared) -> Failure {
    let ObjectKey { namespace, name, .. } = &status.key;
    let timeout = format_duration(TIMEOUT);
    let failure = if let Trend::Worse(change) = trend {
        failure!(Denied, "{namespace}/{name} did not recover within {timeout}, and {change}")
    } else {
        failure!(Denied, "the recovery of {namespace}/{name} could not be verified within {timeout}")
    };
    failure.with_cause(status.to_string()).with_hint(timeout_hint(status))
}

fn timeout_hint(status: &OwnerStatus) -> String {
    let id = GateId::for_owner(&status.key.namespace, &status.key.name);
    format!(
        "run {}; resume to wait again, or add --accept {}=\"REASON\"",
        status.command(),
        shell::quote(&id)
    )
}

/// Returns whether the user has accepted this owner, or all of them.
fn is_waived(ctx: &StepContext, key: &ObjectKey) -> bool {
    let ids = [GateId::OperatorHealth, GateId::for_owner(&key.namespace, &key.name)];
    ids.iter().any(|id| ctx.shared.accepted.contains(id, ctx.step.kind))
}

fn wait_for_status(ctx: &StepContext, timeout: Duration) -> Wait<'_> {
    ctx.wait(Limit::Extra(timeout)).every(ctx.settings().timing.poll * POLL_FACTOR)
}
