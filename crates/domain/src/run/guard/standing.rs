//! One confirmation for the remedies that a watch starts later.

use super::{ConfirmLevel, Confirmation, GuardInput, Permit, Request, required_level};
use crate::base::failure::{Failure, FailureKind};
use crate::run::config::Policy;
use serde::Serialize;

/// Returns the confirmation that lets a watch start successors.
pub fn required_standing_level(policy: &Policy) -> Result<ConfirmLevel, Failure> {
    if policy.read_only {
        let message = format!("cannot resolve blocks: {} is read-only", policy.context);
        return Err(Failure::new(FailureKind::Denied, message).with_hint("watch without --resolve"));
    }
    Ok(if policy.is_protected() {
        ConfirmLevel::TypeContext(policy.context.clone())
    } else {
        ConfirmLevel::Key
    })
}

/// Authorizes the remedies that start a successor first, in one context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StandingPermit {
    context: String,
    by: Confirmation,
}

impl StandingPermit {
    pub fn grant(policy: &Policy, given: Confirmation) -> Result<Self, Failure> {
        let context = policy.context.clone();
        let is_sufficient = match (required_standing_level(policy)?, &given) {
            (ConfirmLevel::Key, _) => true,
            (_, Confirmation::Typed(text)) => *text == context,
            (_, Confirmation::Flag { context: named }) => named.as_ref() == Some(&context),
            (_, Confirmation::Key) => false,
        };
        if !is_sufficient {
            let hint = format!(
                "context {context} is protected; type its name, or use --context {context} with --yes"
            );
            return Err(Failure::new(FailureKind::Denied, "--resolve was not confirmed").with_hint(hint));
        }
        Ok(Self { context, by: given })
    }

    /// Returns whether `--yes` has given the confirmation, so that no one has chosen from a list.
    pub fn is_by_flag(&self) -> bool {
        matches!(self.by, Confirmation::Flag { .. })
    }

    /// Grants the permit for one remedy, if the policy still allows it.
    pub fn permit(
        &self,
        policy: &Policy,
        request: &Request,
        input: GuardInput<'_>,
    ) -> Result<Permit, Failure> {
        let starts_successor =
            request.resolve.as_ref().is_some_and(|chosen| chosen.remedy.starts_successor());
        if !starts_successor || policy.context != self.context {
            return Err(Failure::new(
                FailureKind::Denied,
                "the confirmation of the watch does not cover this remedy",
            ));
        }
        required_level(policy, request, input)?;
        Ok(Permit {
            kind: request.kind,
            nodes: request.nodes.clone(),
            resolve: request.resolve.clone(),
            by: self.by.clone(),
            accept: std::collections::BTreeMap::new(),
            surges: false,
        })
    }
}
