//! What a user adds to a request so that its run can start.

use crate::base::command::quote;
use crate::health::gate::GateId;
use crate::run::guard::{ACCEPT_OUTAGE_FLAG, Request};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most workloads of one namespace that a command names for one finding.
const MAX_NAMED: usize = 3;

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
        /// The finding for all of its namespace, if that covers this one.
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
        let mut members: BTreeMap<&GateId, usize> = BTreeMap::new();
        for consent in consents {
            if let Self::Accept { wildcard: Some(wildcard), .. } = consent {
                *members.entry(wildcard).or_default() += 1;
            }
        }

        let mut sorted: Vec<&Self> = consents.iter().collect();
        sorted.sort();
        let (mut flags, mut seen) = (Vec::new(), BTreeSet::new());
        for consent in sorted {
            let flag = match consent {
                Self::Surge => "--surge".to_owned(),
                Self::NoDrain => "--no-drain".to_owned(),
                Self::IgnoreDaemonSets => "--ignore-daemonsets".to_owned(),
                Self::Force => "--force".to_owned(),
                Self::Outage => ACCEPT_OUTAGE_FLAG.to_owned(),
                Self::Accept { finding, wildcard } => {
                    let name = wildcard.as_ref().filter(|it| members[it] > MAX_NAMED).unwrap_or(finding);
                    format!("--accept {}=\"REASON\"", quote(name))
                }
            };
            if seen.insert(flag.clone()) {
                flags.push(flag);
            }
        }
        flags
    }
}
