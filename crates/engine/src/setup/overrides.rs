//! Tracks the checks that the user has overridden, with a reason, for the current run.
//!
//! An override applies to one check either before or after the reboot, not both.

use parking_lot::Mutex;
use pitstop_domain::cluster::kept_answers::KeptAnswers;
use pitstop_domain::health::acceptance::{Acceptance, Acceptances};
use pitstop_domain::health::drain_findings::AppFinding;
use pitstop_domain::health::gate::Unacceptable;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::{DrainOptions, Gate, GateId, Offender, StepKind, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// The check overrides of a run.
#[derive(Debug, Default)]
pub struct Overrides {
    /// The reasons, by check and by whether the override applies after the reboot.
    reasons: Mutex<BTreeMap<(GateId, bool), String>>,
    /// The findings of the latest forecast that are accepted. Whether a wildcard or a kept answer
    /// covers a finding depends on its harm, so only a forecast can decide that.
    granted: Mutex<BTreeMap<GateId, Acceptance>>,
}

impl Overrides {
    /// Creates overrides from a map of check IDs to reasons. Each applies before and after the reboot, as far
    /// as that is allowed.
    pub fn from_reasons(reasons: &BTreeMap<String, String>) -> Self {
        let overrides = Self::default();
        overrides.add_all(reasons);
        overrides
    }

    /// Accepts each named finding or gate on both sides of the reboot, as far as it can be accepted.
    pub fn add_all(&self, reasons: &BTreeMap<String, String>) {
        for (gate, reason) in reasons {
            for kind in [StepKind::Preflight, StepKind::Verify] {
                // A check that is mandatory on one side of the reboot may be overridable on the other, so
                // ignore errors.
                let _ = self.add(&gate.into(), kind, reason);
            }
        }
    }

    /// Overrides a check on the same side of the reboot as the step `kind`, replacing any earlier reason.
    /// Fails if the check cannot be overridden there.
    pub fn add(&self, gate: &GateId, kind: StepKind, reason: &str) -> Result<(), Unacceptable> {
        let is_after_reboot = kind.is_after_reboot();
        if let Some(error) = gate.unacceptable(is_after_reboot) {
            return Err(error);
        }
        self.reasons.lock().insert((gate.clone(), is_after_reboot), reason.to_owned());
        Ok(())
    }

    /// Returns whether the check is overridden for steps of this kind.
    pub fn contains(&self, gate: &GateId, kind: StepKind) -> bool {
        self.reason(gate, kind).is_some()
    }

    /// A check that is accepted as a whole is accepted for each object.
    fn reason(&self, gate: &GateId, kind: StepKind) -> Option<String> {
        let reasons = self.reasons.lock();
        let of = |gate: GateId| reasons.get(&(gate, kind.is_after_reboot())).cloned();
        let GateId::Scoped(_) = gate else { return of(gate.clone()) };

        // An outage can also arise between two forecasts, and a wildcard covers any.
        let wildcard = gate.wildcard().filter(|_| gate.general() == GateId::LastReplica);
        let given = of(gate.clone()).or_else(|| wildcard.and_then(of)).or_else(|| of(gate.general()));
        given.or_else(|| Some(self.granted.lock().get(gate)?.reason.clone()))
    }

    /// Returns what accepts the findings of a drain: the user's answers, the `options` and the `kept` answers.
    pub(crate) fn acceptances<'a>(&self, options: &DrainOptions, kept: &'a KeptAnswers) -> Acceptances<'a> {
        let reasons = self.reasons.lock();
        let before_reboot = reasons.iter().filter(|((_, is_after_reboot), _)| !is_after_reboot);
        let reasons = before_reboot.map(|((name, _), reason)| (name.to_string(), reason.clone())).collect();
        Acceptances::new(&reasons, options, kept)
    }

    /// Overrides those of `findings` that are `accepted`, until the next call.
    pub(crate) fn grant<'h>(
        &self,
        findings: impl IntoIterator<Item = AppFinding<'h>>,
        accepted: &Acceptances<'_>,
    ) {
        let mut granted = BTreeMap::new();
        let mut open = BTreeSet::new();
        for finding in findings {
            if let Some(acceptance) = accepted.of(&finding) {
                granted.insert(finding.id, acceptance);
            } else {
                open.insert(finding.id);
            }
        }
        // Workloads of different kinds can have one name.
        granted.retain(|name, _| !open.contains(name));
        *self.granted.lock() = granted;
    }

    /// Returns the `operator-health` check of `survey`, with the owners that the user has accepted.
    pub fn judge_owners(&self, survey: &OwnerSurvey, kind: StepKind) -> Vec<Gate> {
        let gates = survey.gates(|owner| self.contains(owner, kind), pitstop_backend::clock::now());
        gates.into_iter().map(|gate| self.apply(gate, kind)).collect()
    }

    /// Leaves the verdict of `gate` as it is. If the user has tried to accept it, its hints explain why that
    /// has no effect.
    #[must_use]
    pub fn refuse(&self, mut gate: Gate, objection: Unacceptable) -> Gate {
        if gate.verdict.allows_progress() || !self.reasons.lock().keys().any(|(name, _)| *name == gate.name) {
            return gate;
        }
        let refusal = format!("--accept {} does not apply here, because {}", gate.name, objection.message());
        match gate.offenders.first_mut() {
            Some(Offender { hint: Some(hint), .. }) => *hint = format!("{refusal}; {hint}"),
            Some(offender) => offender.hint = Some(refusal),
            None => gate.evidence = format!("{}; {refusal}", gate.evidence),
        }
        gate
    }

    /// Marks a check that has not passed as accepted if it is overridden and its result is not final.
    #[must_use]
    pub fn apply(&self, mut gate: Gate, kind: StepKind) -> Gate {
        if let Some(objection) = gate.name.unacceptable(kind.is_after_reboot()) {
            return self.refuse(gate, objection);
        }
        let reason = self.reason(&gate.name, kind);
        if let Some(reason) = reason.filter(|_| !gate.verdict.allows_progress() && !gate.is_final()) {
            let granted = self.granted.lock();
            gate.has_kept_answer =
                granted.get(&gate.name).is_some_and(|it| it.source.is_kept() && it.reason == reason);
            gate.verdict = Verdict::Accepted(reason);
        }
        gate
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::gate::{GatePhase, gate_names};
    use pitstop_domain::base::time::Stamp;

    fn gate_with(name: &str, verdict: Verdict) -> Gate {
        Gate::new(name, "x", verdict, "x", Stamp(0))
    }

    #[test]
    fn override_applies_to_one_side_of_reboot() {
        let overrides = Overrides::default();
        overrides.add(&"api".into(), StepKind::Preflight, "known firewall").expect("acceptable");
        let overridden = overrides.apply(gate_with("api", Verdict::Failed), StepKind::Recheck);
        assert_eq!(overridden.verdict, Verdict::Accepted("known firewall".into()));
        let passed = overrides.apply(gate_with("api", Verdict::Passed), StepKind::Recheck);
        assert_eq!(passed.verdict, Verdict::Passed, "a pass needs no override");
        let after = overrides.apply(gate_with("api", Verdict::Unknown), StepKind::Verify);
        assert_eq!(after.verdict, Verdict::Unknown);
        let other = overrides.apply(gate_with("locks", Verdict::Failed), StepKind::Recheck);
        assert_eq!(other.verdict, Verdict::Failed);
    }

    #[test]
    fn rejects_override_of_safety_checks() {
        let overrides = Overrides::default();
        let mandatory = [
            "etcd-quorum",
            "etcd-healthy",
            "etcd-read",
            "etcd-member",
            "etcd-hash",
            "host-identity",
            "host-ready",
            "boot-id",
            "locks",
        ];

        for name in mandatory {
            for kind in [StepKind::Preflight, StepKind::Recheck, StepKind::Reboot, StepKind::Verify] {
                assert!(overrides.add(&name.into(), kind, "because").is_err(), "{name} at {kind:?}");
            }
        }
        for name in ["control-planes", "leaders"] {
            assert_eq!(overrides.add(&name.into(), StepKind::Recheck, "x"), Err(Unacceptable::ControlPlane));
        }
        assert_eq!(overrides.add(&"node".into(), StepKind::Verify, "x"), Err(Unacceptable::Node));
        assert_eq!(overrides.add(&"a-new-one".into(), StepKind::Preflight, "x"), Err(Unacceptable::Unlisted));
    }

    #[test]
    fn every_planned_check_has_override_policy() {
        let phases = [GatePhase::Before, GatePhase::Loss, GatePhase::Return];
        let all = phases.into_iter().flat_map(|phase| gate_names(phase, true));
        for name in all {
            let unlisted = Some(Unacceptable::Unlisted);
            assert!(name.unacceptable(false) != unlisted || name.unacceptable(true) != unlisted, "{name}");
        }
    }
}
