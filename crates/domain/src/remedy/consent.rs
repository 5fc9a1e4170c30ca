//! What the user must allow before a remedy runs. These are the options and findings that a drain has.

use super::Remedy;
use crate::base::failure::{Failure, FailureKind};
use crate::forecast::options::DrainOptions;
use crate::health::acceptance::DataLoss;
use crate::health::drain_findings::merge_findings;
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
    /// The volumes that its pods leave behind, including those that an annotation accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<DataLoss>,
}

impl Consent {
    pub fn is_empty(&self) -> bool {
        !self.force && !self.delete_emptydir_data && self.risks.is_empty()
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

    /// Adds what `losses` need, unless an annotation accepts them.
    pub fn add_losses(&mut self, losses: Vec<DataLoss>) {
        for loss in losses.iter().filter(|loss| loss.accepted_by.is_none()) {
            if loss.finding.general() == GateId::EmptyDir {
                self.delete_emptydir_data = true;
            } else {
                self.add(loss.finding.clone(), loss.harm.to_string());
            }
        }
        self.losses.extend(losses);
    }

    /// Returns the names with which `--accept` covers `finding`.
    pub fn accepting_names(&self, finding: &GateId) -> Vec<GateId> {
        let losses = self.losses.iter().filter(|loss| loss.finding == *finding && loss.accepted_by.is_none());
        match losses.max_by_key(|loss| loss.harm.has_data()) {
            Some(loss) => loss.as_finding().accepting_names(),
            None => vec![finding.clone()],
        }
    }

    /// Returns the `emptydir` findings that still need an acceptance.
    pub fn erasures(&self) -> impl Iterator<Item = &DataLoss> {
        self.losses
            .iter()
            .filter(|loss| loss.accepted_by.is_none() && loss.finding.general() == GateId::EmptyDir)
    }

    /// Returns what is still missing, given the user's options and the names that the user has accepted.
    #[must_use]
    pub fn without(&self, options: &DrainOptions, is_accepted: impl Fn(&GateId) -> bool) -> Self {
        let is_open = |finding: &GateId| !self.accepting_names(finding).iter().any(&is_accepted);
        let mut missing = Self {
            force: self.force && !options.force,
            delete_emptydir_data: false,
            risks: self.risks.iter().filter(|risk| is_open(&risk.finding)).cloned().collect(),
            losses: self.losses.iter().filter(|loss| is_open(&loss.finding)).cloned().collect(),
        };
        missing.delete_emptydir_data = !options.delete_emptydir_data && missing.erasures().next().is_some();
        missing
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
        let mut reasons: Vec<String> = self.risks.iter().map(|risk| risk.evidence.clone()).collect();
        reasons.extend(self.force.then(|| "a pod has no controller and will not be recreated".to_owned()));
        if self.delete_emptydir_data {
            let erasures = merge_findings(self.erasures().map(DataLoss::as_finding));
            reasons.extend(erasures.iter().map(|finding| finding.harm.to_string()));
        }
        if reasons.is_empty() {
            return Ok(());
        }
        let failure =
            Failure::new(FailureKind::Denied, format!("refusing to run {remedy}: {}", reasons.join("; ")));
        Err(failure.with_hint(format!("to run it anyway, add{}", self.flags())))
    }
}
