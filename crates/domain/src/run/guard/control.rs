//! Confirms commands for a run that a Job drives.

use super::{ConfirmLevel, Confirmation, Permit};
use crate::base::failure::{Failure, FailureKind};
use crate::run::config::Policy;
use crate::run::kinds::Kind;
use crate::run::progress::RunCommand;
use std::collections::BTreeMap;

/// Returns the confirmation needed to send `command` to a detached run. Fails if the policy is read-only.
///
/// The sender did not necessarily start the run, so a protected context must be named. A pause starts nothing
/// and is exempt.
pub fn required_control_level(policy: &Policy, command: &RunCommand) -> Result<ConfirmLevel, Failure> {
    if policy.read_only {
        return Err(Failure::new(FailureKind::Denied, "cannot control the run: this console is read-only")
            .with_hint("restart pitstop without --read-only"));
    }
    let must_name_context = policy.is_protected() && *command != RunCommand::Pause;
    Ok(if must_name_context { ConfirmLevel::TypeContext(policy.context.clone()) } else { ConfirmLevel::Key })
}

/// Grants a permit to send `command`. It covers no change to a node; the Job has its own permit for those.
pub fn grant_control(policy: &Policy, command: &RunCommand, given: Confirmation) -> Result<Permit, Failure> {
    if let ConfirmLevel::TypeContext(context) = required_control_level(policy, command)?
        && !matches!(&given, Confirmation::Typed(name) | Confirmation::Flag { context: Some(name) } if *name == context)
    {
        return Err(Failure::new(FailureKind::Denied, "the command was not confirmed").with_hint(format!(
            "context {context} is protected; use --context {context} with --yes, or use the console"
        )));
    }
    Ok(Permit {
        kind: Kind::Unlock,
        nodes: Vec::new(),
        resolve: None,
        by: given,
        accept: BTreeMap::new(),
        surges: false,
    })
}
