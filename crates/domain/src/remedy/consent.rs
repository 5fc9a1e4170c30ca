//! What the user must allow before a remedy runs. These are the options and findings that a drain has.

use super::Remedy;
use crate::base::failure::{Failure, FailureKind};
use crate::forecast::options::DrainOptions;
use crate::health::gate::GateId;
use serde::{Deserialize, Serialize};

/// A finding that the user must accept, with a reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Risk {
    pub finding: GateId,
    pub evidence: String,
}

impl Risk {
    /// Returns whether an ordinary eviction has this risk too. The others arise from overriding the PDB.
    pub fn applies_to_drain(&self) -> bool {
        !matches!(self.finding, GateId::MembersDown | GateId::OperatorBypass)
    }
}

/// What a remedy needs in addition to its confirmation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    /// It removes a pod that has no controller.
    pub force: bool,
    pub delete_emptydir_data: bool,
    pub risks: Vec<Risk>,
}

impl Consent {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the risk with this finding, if there is one.
    pub fn risk(&self, finding: &GateId) -> Option<&Risk> {
        self.risks.iter().find(|risk| risk.finding == *finding)
    }

    /// Adds a risk, unless there already is one with this finding.
    pub(super) fn add(&mut self, finding: GateId, evidence: String) {
        if self.risk(&finding).is_none() {
            self.risks.push(Risk { finding, evidence });
        }
    }

    /// Returns what is still missing, given the user's options and accepted findings.
    #[must_use]
    pub fn without(&self, options: &DrainOptions, is_accepted: impl Fn(&GateId) -> bool) -> Self {
        Self {
            force: self.force && !options.force,
            delete_emptydir_data: self.delete_emptydir_data && !options.delete_emptydir_data,
            risks: self.risks.iter().filter(|risk| !is_accepted(&risk.finding)).cloned().collect(),
        }
    }

    /// Formats the flags that give this consent, each preceded by a space.
    pub fn flags(&self) -> String {
        let mut flags = String::new();
        if self.force {
            flags += " --force";
        }
        if self.delete_emptydir_data {
            flags += " --delete-emptydir-data";
        }
        flags.extend(self.risks.iter().map(|risk| format!(" --accept {}=\"REASON\"", risk.finding)));
        flags
    }

    /// Fails if any consent is needed.
    pub fn ensure_none(&self, remedy: Remedy) -> Result<(), Failure> {
        let mut reasons: Vec<&str> = self.risks.iter().map(|risk| risk.evidence.as_str()).collect();
        reasons.extend(self.force.then_some("a pod has no controller and will not be recreated"));
        reasons.extend(self.delete_emptydir_data.then_some("a pod has local data in an emptyDir"));
        if reasons.is_empty() {
            return Ok(());
        }
        let failure =
            Failure::new(FailureKind::Denied, format!("refusing to run {remedy}: {}", reasons.join("; ")));
        Err(failure.with_hint(format!("to run it anyway, add{}", self.flags())))
    }
}
