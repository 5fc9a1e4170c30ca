//! Records what the custom resources of a node's stateful pods state before its drain.

use super::members::{self, Membership};
use super::{TIMEOUT, is_waived, list_members, pause, timeout_hint};
use crate::context::StepContext;
use crate::context::roll_context::RollState;
use crate::store::checkpoint::AwaitedOwner;
use pitstop_domain::Failure;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::owner_status::{OwnerContent, OwnerHealth, OwnerStatements};
use std::time::Duration;
use tokio::time::Instant;

/// How long a transient error is retried for a resource that the roll has never read.
const FIRST_READ_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the owners that the node must wait for after its drain.
pub(super) async fn record(ctx: &StepContext, roll: &RollState) -> Result<Vec<AwaitedOwner>, Failure> {
    // Another node may start or end its wait during the reading.
    let mut disturbed = roll.awaited_owners();
    let found = read(ctx, roll).await?;
    disturbed.extend(roll.awaited_owners());

    let mut awaited = ctx.checkpoint().awaited_owners;
    for membership in found {
        let key = membership.report.status.key.clone();
        if awaited.iter().any(|known| known.key == key) {
            continue;
        }

        // What the roll itself has caused is no earlier fault.
        let before = match disturbed.iter().find(|other| other.key == key) {
            Some(other) => other.before.clone(),
            None => match announce(ctx, &membership).await {
                Some(statements) => statements,
                None => continue,
            },
        };

        let node = ctx.node()?.clone();
        let mut owner =
            AwaitedOwner { key, node, controllers: membership.controllers, before, pods_before: None };
        if membership.may_be_work {
            owner.pods_before = Some(list_members(ctx, &owner).await?.len());
        }
        awaited.push(owner);
    }
    Ok(awaited)
}

/// Finds the owners, and retries those that should be readable.
async fn read(ctx: &StepContext, roll: &RollState) -> Result<Vec<Membership>, Failure> {
    let started = Instant::now();
    loop {
        let round = Instant::now();
        let found = members::find(ctx).await?;
        let known = roll.known_owners();

        let mut pending = None;
        for Membership { report, .. } in &found {
            let OwnerContent::Unreadable { is_transient } = report.content else { continue };
            let status = &report.status;
            if is_waived(ctx, &status.key) {
                continue;
            }

            let was_readable = known.contains(&status.key.uid);
            if was_readable && started.elapsed() >= TIMEOUT {
                let failure =
                    failure!(Denied, "{} has been unreadable for {}", status.key, format_duration(TIMEOUT));
                return Err(failure.with_cause(status.to_string()).with_hint(timeout_hint(status)));
            }
            if was_readable || is_transient && started.elapsed() < FIRST_READ_TIMEOUT {
                pending = Some(status.to_string());
            }
        }

        let Some(status) = pending else { return Ok(found) };
        ctx.set_status(format!("{status}; retrying"));
        pause(ctx, round).await;
    }
}

/// Returns the statements to compare with, if there are any. Logs an earlier fault, or that there are none.
async fn announce(ctx: &StepContext, membership: &Membership) -> Option<OwnerStatements> {
    let report = &membership.report;
    let status = &report.status;
    match &report.content {
        OwnerContent::Deleted => None,
        OwnerContent::Stated(statements) if !report.is_blank() => {
            if status.health == OwnerHealth::Unhealthy {
                ctx.warn(format!("{status}, so the roll will wait only until that is no worse")).await;
            }
            Some(statements.clone())
        }
        OwnerContent::Stated(_) | OwnerContent::Unreadable { .. } => {
            let text = format!("{status}, so it is not checked; see {}", status.command());
            // The owner of a PDB may be a mere policy, which is no reason for a warning.
            if membership.is_indirect {
                ctx.note(text).await;
            } else {
                ctx.warn(text).await;
            }
            None
        }
    }
}
