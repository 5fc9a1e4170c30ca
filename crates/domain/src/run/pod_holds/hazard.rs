//! Holds the pods whose eviction would destroy data, or whose replacement would not start.
//!
//! Each pod is inspected shortly before its eviction, because the plan may be minutes or hours old.

use super::Facts;
use super::hold::{PodHold, Reading, Rule};
use super::memory::Memory;
use super::view::{DrainView, Target};
use crate::base::text::prefixed;
use crate::cluster::inspection::Hazard;
use crate::cluster::webhook_cycle::describe_wait;
use crate::forecast::drain::needs_inspection;
use crate::health::gate::GateId;
use crate::remedy::class::Waiting;

/// Returns whether the pod's inspection has found more than a doubt.
pub(super) fn has_hazard(target: &Target<'_>) -> bool {
    let hazard = target.inspected.as_ref().and_then(|inspected| inspected.hazard);
    hazard.is_some_and(Hazard::is_decisive)
}

/// Returns whether the user lets the pod go although it cannot start again.
pub(super) fn is_unstartable(memory: &Memory, target: &Target<'_>) -> bool {
    target.row.owner.as_ref().is_some_and(|owner| memory.unstartable.contains(&owner.uid))
}

/// Extends an acceptance to the other pods of the same owner, which would wait in vain for a replacement.
pub(super) fn remember_accepted(view: &DrainView<'_>, memory: &mut Memory) {
    if !(view.is_accepted)(&GateId::CannotStart) {
        return;
    }
    for target in view.targets.iter().filter(|target| target.is_unsent() && has_hazard(target)) {
        if target.successor.is_none() {
            memory.unstartable.extend(target.row.owner.as_ref().map(|owner| owner.uid.clone()));
        }
    }
}

pub(super) fn cannot_start(why: &str) -> PodHold {
    let reason = format!("its replacement would not start: {why}");
    Rule::Hazard.block(reason, Some(GateId::CannotStart), "fix the cause and retry")
}

pub(super) fn stop_at_hazard(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    if !needs_inspection(target.row, target.class) {
        return None;
    }

    let inspected = target.inspected.as_ref()?;
    let is_finding_accepted = (facts.view.is_accepted)(&GateId::CannotStart);
    let is_accepted = is_finding_accepted || is_unstartable(facts.memory, target);
    // An acceptance ends only a wait for a webhook that cannot help, because it may have been meant for another pod.
    let webhook = inspected.webhook.filter(|webhook| webhook.is_returning || !is_finding_accepted);
    let uncertain = |why: &str| PodHold {
        waiting: Waiting::MayHelp,
        ..Rule::Hazard.wait(format!("waiting because {why}"))
    };

    let hold = match (inspected.hazard, webhook) {
        (Some(Hazard::DataLoss(why)), _) => {
            Rule::Hazard.block(why.clone(), None, "save or discard the data, then retry")
        }
        (Some(Hazard::CannotStart(why) | Hazard::LastBackend(why)), _) if !is_accepted => cannot_start(why),
        (_, Some(webhook)) => uncertain(&describe_wait(&webhook.name)),
        (Some(Hazard::Transient(why)), None) if !is_accepted => uncertain(why),
        (_, None) => return None,
    };
    Some(hold)
}

pub(super) fn await_inspection(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let is_recent = target.inspected.as_ref().is_some_and(|inspected| inspected.is_recent);
    if is_recent || !needs_inspection(target.row, target.class) {
        return None;
    }

    // The inspection before a retry must not hide the refusal, which a timeout has to report.
    let reason = match (facts.view.inspection_error, target.refusal) {
        (None, Some(refusal)) => refusal.to_owned(),
        (error, _) => format!("checking that its replacement can start{}", prefixed(": ", error)),
    };
    Some(Rule::Hazard.wait(reason).until(Reading::Inspection))
}
