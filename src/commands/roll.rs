//! `pitstop roll`: reboots, drains or runs a command on nodes in sequence.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{
    ACCEPT, DETACH, DRAIN, EVICTION, Group, INTERVALS, LOAD_BALANCERS, LOCK, OUTAGE, PATCH, ROLL, SELECTOR,
};
use crate::cli::{Action, Intervals, RollFlags, RunTarget};
use crate::domain::{Failure, FailureKind, Kind, Request, RollAction};
use crate::engine::Backends;
use crate::engine::service::missing_program_error;

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[
    &["no-drain"],
    SELECTOR,
    LOCK,
    ACCEPT,
    OUTAGE,
    INTERVALS,
    EVICTION,
    DRAIN,
    PATCH,
    DETACH,
    ROLL,
    &["action", "if-needed", LOAD_BALANCERS],
];

/// Targets every node if `--all` is set or an upgrade specifies no nodes.
pub(super) async fn expand_all(
    backends: &Backends,
    target: RunTarget,
    roll: &RollFlags,
) -> Result<RunTarget, Failure> {
    let has_no_targets = target.nodes.is_empty() && target.selector.is_none();
    if !(roll.all || target.kind == Action::Upgrade && has_no_targets) {
        return Ok(target);
    }
    let rows = backends.cluster.list_node_objects().await?;
    Ok(RunTarget { nodes: rows.into_iter().map(|row| row.name.0.into()).collect(), ..target })
}

pub(super) fn apply_roll_flags(request: Request, flags: &RollFlags, intervals: Intervals) -> Request {
    if request.kind != Kind::Roll {
        return request;
    }
    Request { roll: Some(Box::new(flags.options(intervals))), ..request }
}

/// Fails if the action of a roll is a command that cannot run on this machine.
pub(super) fn check_roll_command(request: &Request, backends: &Backends) -> Result<(), Failure> {
    if let Some(RollAction::Command(name)) = request.roll.as_ref().map(|roll| &roll.action) {
        let command = backends.settings.service.commands.get(name);
        let reason = match command {
            None => Some(format!("command {name} is not configured")),
            Some(command) => missing_program_error(&command.argv),
        };
        if let Some(reason) = reason {
            return Err(Failure::new(FailureKind::Local, reason).with_hint(format!(
                "set argv and timeout under [cluster.CONTEXT.command.{name}] in the configuration"
            )));
        }
    }
    Ok(())
}
