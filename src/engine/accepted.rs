//! Tracks the checks that the user has overridden, with a reason, for the current run.
//!
//! An override applies to one check either before or after the reboot, not both.

use crate::domain::gate::{Gate, GateId, Unacceptable, Verdict};
use crate::domain::plan::StepKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
struct AcceptedGate {
    gate: GateId,
    is_after_reboot: bool,
    reason: String,
}

/// The check overrides of a run.
#[derive(Debug, Default)]
pub struct Accepted {
    list: Mutex<Vec<AcceptedGate>>,
}

impl Accepted {
    /// Creates overrides from a map of check IDs to reasons. Each applies before and after the reboot, as far as that
    /// is allowed.
    pub fn beforehand(names: &BTreeMap<String, String>) -> Self {
        let accepted = Self::default();
        accepted.add_all(names);
        accepted
    }

    /// Accepts each named finding or gate on both sides of the reboot, as far as it can be accepted.
    pub fn add_all(&self, names: &BTreeMap<String, String>) {
        for (gate, reason) in names {
            for kind in [StepKind::Preflight, StepKind::Verify] {
                // A check that is mandatory on one side of the reboot may be overridable on the other, so ignore
                // errors.
                let _ = self.add(&gate.into(), kind, reason);
            }
        }
    }

    /// Overrides a check on the same side of the reboot as the step `kind`, replacing any earlier reason. Fails if the
    /// check cannot be overridden there.
    pub fn add(&self, gate: &GateId, kind: StepKind, reason: &str) -> Result<(), Unacceptable> {
        let is_after_reboot = kind.is_after_reboot();
        if let Some(why) = gate.unacceptable(is_after_reboot) {
            return Err(why);
        }
        let one = AcceptedGate { gate: gate.clone(), is_after_reboot, reason: reason.to_owned() };
        let mut list = self.list.lock();
        list.retain(|known| known.gate != one.gate || known.is_after_reboot != is_after_reboot);
        list.push(one);
        Ok(())
    }

    /// Returns whether the check is overridden for steps of this kind.
    pub fn has(&self, gate: &GateId, kind: StepKind) -> bool {
        let list = self.list.lock();
        list.iter().any(|one| one.gate == *gate && one.is_after_reboot == kind.is_after_reboot())
    }

    /// Marks a check that has not passed as accepted if it is overridden and its result is not final.
    #[must_use]
    pub fn weigh(&self, mut gate: Gate, kind: StepKind) -> Gate {
        let list = self.list.lock();
        let one =
            list.iter().find(|one| one.gate == gate.name && one.is_after_reboot == kind.is_after_reboot());
        if let (Some(one), false) = (one, gate.verdict.is_open() || gate.is_final()) {
            gate.verdict = Verdict::Accepted(one.reason.clone());
        }
        gate
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::time::Stamp;
    use crate::engine::gate::{GatePhase, read_at};

    fn read(name: &str, verdict: Verdict) -> Gate {
        Gate::new(name, "x", verdict, "x", Stamp(0))
    }

    #[test]
    fn an_accepted_gate_is_open_on_its_side_of_the_reboot_only() {
        let accepted = Accepted::default();
        accepted.add(&"api".into(), StepKind::Preflight, "known firewall").expect("acceptable");
        let weighed = accepted.weigh(read("api", Verdict::Failed), StepKind::Recheck);
        assert_eq!(weighed.verdict, Verdict::Accepted("known firewall".into()));
        let passed = accepted.weigh(read("api", Verdict::Passed), StepKind::Recheck);
        assert_eq!(passed.verdict, Verdict::Passed, "what passes needs nobody's word");
        let after = accepted.weigh(read("api", Verdict::Unknown), StepKind::Verify);
        assert_eq!(after.verdict, Verdict::Unknown);
        let other = accepted.weigh(read("locks", Verdict::Failed), StepKind::Recheck);
        assert_eq!(other.verdict, Verdict::Failed);
    }

    #[test]
    fn what_makes_a_reboot_unsafe_is_never_accepted() {
        let accepted = Accepted::default();
        let never = [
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
        for name in never {
            for kind in [StepKind::Preflight, StepKind::Recheck, StepKind::Reboot, StepKind::Verify] {
                assert!(accepted.add(&name.into(), kind, "because").is_err(), "{name} at {kind:?}");
            }
        }
        for name in ["control-planes", "static-pods"] {
            assert_eq!(accepted.add(&name.into(), StepKind::Recheck, "x"), Err(Unacceptable::ControlPlane));
        }
        assert_eq!(accepted.add(&"node".into(), StepKind::Verify, "x"), Err(Unacceptable::Node));
        assert_eq!(accepted.add(&"a-new-one".into(), StepKind::Preflight, "x"), Err(Unacceptable::Unlisted));
    }

    #[test]
    fn every_gate_of_a_plan_is_listed() {
        let looks = [GatePhase::Before, GatePhase::Loss, GatePhase::Return];
        let all = looks.into_iter().flat_map(|look| read_at(look, true));
        for name in all {
            let unlisted = Some(Unacceptable::Unlisted);
            assert!(name.unacceptable(false) != unlisted || name.unacceptable(true) != unlisted, "{name}");
        }
    }
}
