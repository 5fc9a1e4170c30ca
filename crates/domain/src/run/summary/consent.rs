//! What a user adds to a request so that its run can start.

use crate::health::drain_findings::{AppFinding, accept_flags};
use crate::health::gate::GateId;
use crate::run::guard::{ACCEPT_OUTAGE_FLAG, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One flag or acceptance. Those that do no harm come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consent {
    Surge,
    NoDrain,
    IgnoreDaemonSets,
    Force,
    Outage,
    Accept {
        finding: GateId,
        /// What a command uses instead of listing many such findings, if that covers this one.
        wildcard: Option<GateId>,
    },
}

impl Consent {
    /// Accepts exactly `finding`.
    pub fn accept(finding: GateId) -> Self {
        Self::Accept { finding, wildcard: None }
    }

    pub fn is_given_in(&self, request: &Request) -> bool {
        match self {
            Self::Surge => request.drain.surge,
            Self::NoDrain => request.drain.skip,
            Self::IgnoreDaemonSets => request.drain.ignore_daemonsets,
            Self::Force => request.drain.force,
            Self::Outage => request.outage,
            Self::Accept { finding, .. } => request.accept.contains_key(finding.as_str()),
        }
    }

    /// Adds the consent to `request` with a `reason`, or withdraws it without one.
    pub fn set_in(&self, request: &mut Request, reason: Option<&str>) {
        let is_given = reason.is_some();
        match (self, reason) {
            (Self::Surge, _) => request.drain.surge = is_given,
            (Self::NoDrain, _) => request.drain.skip = is_given,
            (Self::IgnoreDaemonSets, _) => request.drain.ignore_daemonsets = is_given,
            (Self::Force, _) => request.drain.force = is_given,
            (Self::Outage, _) => request.outage = is_given,
            (Self::Accept { finding, .. }, Some(reason)) => {
                request.accept.insert(finding.to_string(), reason.to_owned());
            }
            (Self::Accept { finding, .. }, None) => drop(request.accept.remove(finding.as_str())),
        }
    }

    /// Returns the flags that give `consents`, quoted for a shell.
    pub fn flags(consents: &[Self]) -> Vec<String> {
        let mut flags = Vec::new();
        let mut names = Vec::new();
        for consent in BTreeSet::from_iter(consents) {
            match consent {
                Self::Surge => flags.push("--surge".to_owned()),
                Self::NoDrain => flags.push("--no-drain".to_owned()),
                Self::IgnoreDaemonSets => flags.push("--ignore-daemonsets".to_owned()),
                Self::Force => flags.push("--force".to_owned()),
                Self::Outage => flags.push(ACCEPT_OUTAGE_FLAG.to_owned()),
                Self::Accept { finding, wildcard } => names.push((finding.clone(), wildcard.clone())),
            }
        }
        [flags, accept_flags(&names)].concat()
    }
}

impl From<&AppFinding<'_>> for Consent {
    fn from(finding: &AppFinding<'_>) -> Self {
        let (finding, wildcard) = finding.names_to_print();
        Self::Accept { finding, wildcard }
    }
}
