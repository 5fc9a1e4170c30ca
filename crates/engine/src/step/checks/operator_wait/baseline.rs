//! Reads and records what the custom resources of a node's stateful pods state before its cordon.

use super::{TIMEOUT, is_waived, list_members, timeout_hint, wait_for_status};
use crate::check::owners;
use crate::context::StepContext;
use crate::store::checkpoint::AwaitedOwner;
use futures::FutureExt;
use pitstop_domain::Failure;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::owner_status::{OwnerContent, OwnerHealth, OwnerStatements};
use pitstop_domain::health::owners::{MemberKind, OwnedSystem, OwnerSurvey};
use std::time::Duration;

/// How long a transient error is retried for a resource that the run has never read.
const FIRST_READ_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the owners that the node must wait for after its drain. Other nodes have `disturbed` some already.
pub(super) async fn record(
    ctx: &StepContext,
    survey: &OwnerSurvey,
    disturbed: &[AwaitedOwner],
) -> Result<Vec<AwaitedOwner>, Failure> {
    let mut awaited = ctx.checkpoint().recovery.awaited_owners;
    for system in &survey.systems {
        let key = system.status().key.clone();
        if awaited.iter().any(|known| known.key == key) {
            continue;
        }

        // What the roll itself has caused is no earlier fault.
        let before = match disturbed.iter().find(|other| other.key == key) {
            Some(other) => other.before.clone(),
            None => match announce(ctx, system).await {
                Some(statements) => statements,
                None => continue,
            },
        };

        let node = ctx.node()?.clone();
        let mut owner =
            AwaitedOwner { key, node, controllers: system.controllers.clone(), before, pods_before: None };
        if system.kind == MemberKind::RunsToCompletion {
            owner.pods_before = Some(list_members(ctx, &owner).await?.len());
        }
        awaited.push(owner);
    }
    Ok(awaited)
}

/// Finds the owners, and retries those that should be readable.
pub(super) async fn read(ctx: &StepContext) -> Result<OwnerSurvey, Failure> {
    let nodes = std::slice::from_ref(ctx.node()?);
    let mut wait = wait_for_status(ctx, TIMEOUT);
    loop {
        let survey = || owners::list_and_survey(ctx.cluster(), nodes).boxed();
        let survey = ctx.retry("reading the owners of the node's pods", survey).await?;
        let known = ctx.shared.roll.as_ref().map(|roll| roll.known_owners()).unwrap_or_default();

        let mut pending = None;
        for OwnedSystem { report, .. } in &survey.systems {
            let OwnerContent::Unreadable { is_transient } = report.content else { continue };
            let status = &report.status;
            if is_waived(ctx, &status.key) {
                continue;
            }

            let was_readable = known.contains(&status.key.uid);
            if was_readable && wait.is_over() {
                let failure =
                    failure!(Denied, "{} has been unreadable for {}", status.key, format_duration(TIMEOUT));
                return Err(failure.with_cause(status.to_string()).with_hint(timeout_hint(status)));
            }
            if was_readable || is_transient && wait.elapsed() < FIRST_READ_TIMEOUT {
                pending = Some(status.to_string());
            }
        }

        let Some(status) = pending else { return Ok(survey) };
        wait.pause(format!("{status}; retrying")).await?;
    }
}

/// Returns the statements to compare with, if there are any. Logs an earlier fault, or that there are none.
async fn announce(ctx: &StepContext, system: &OwnedSystem) -> Option<OwnerStatements> {
    let status = system.status();
    match &system.report.content {
        OwnerContent::Deleted => None,
        OwnerContent::Stated(statements) if system.is_comparable() => {
            if status.health == OwnerHealth::Unhealthy {
                ctx.warn(format!("{status}, so the roll will wait only until that is no worse")).await;
            }
            Some(statements.clone())
        }
        OwnerContent::Stated(_) | OwnerContent::Unreadable { .. } => {
            ctx.note(format!("{status}, so it is not checked; see {}", status.command())).await;
            None
        }
    }
}
