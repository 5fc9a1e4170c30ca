//! Decides whether the harm to one application is accepted, and by what.

mod forecasts;
mod losses;

pub use losses::Losses;

use super::drain_findings::{AppFinding, merge_findings};
use super::gate::GateId;
use crate::base::ids::{PodKey, Text};
use crate::base::text::{join, prefixed};
use crate::cluster::kept_answers::{ACCEPT, KeptAnswers, Listed};
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::{Harm, HarmKind};
use crate::forecast::options::DrainOptions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Where an acceptance comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// `--accept` with this name, or the same answer at a prompt.
    Flag(GateId),
    #[serde(rename = "delete_emptydir_data")]
    DeleteEmptyDirData,
    /// The annotation on this pod.
    Pod(PodKey),
    /// The annotation on this workload.
    Workload(Application),
    /// The annotation on this Namespace.
    Namespace(Text),
    /// The entry of this name in the cluster's `drain.accept`.
    Configuration(GateId),
}

impl Source {
    /// Returns whether it is a kept answer, which its author can withdraw while a run lasts.
    pub fn is_kept(&self) -> bool {
        match self {
            Self::Flag(_) | Self::DeleteEmptyDirData => false,
            Self::Pod(_) | Self::Workload(_) | Self::Namespace(_) | Self::Configuration(_) => true,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "--accept {name}"),
            Self::DeleteEmptyDirData => f.write_str("--delete-emptydir-data"),
            Self::Pod(pod) => write!(f, "{ACCEPT} on Pod {pod}"),
            Self::Workload(app) => write!(f, "{ACCEPT} on {app}"),
            Self::Namespace(namespace) => write!(f, "{ACCEPT} on Namespace {namespace}"),
            Self::Configuration(name) => write!(f, "{name} in the configuration"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acceptance {
    pub source: Source,
    /// The user's reason, or else a description of the source.
    pub reason: String,
}

impl From<Source> for Acceptance {
    fn from(source: Source) -> Self {
        Self { reason: source.to_string(), source }
    }
}

/// Everything that can accept a finding for one application.
#[derive(Debug, Clone)]
pub struct Acceptances<'a> {
    /// The user's reasons, by the name of the finding.
    reasons: BTreeMap<String, String>,
    delete_emptydir_data: bool,
    kept: &'a KeptAnswers,
}

impl<'a> Acceptances<'a> {
    pub fn new(reasons: &BTreeMap<String, String>, options: &DrainOptions, kept: &'a KeptAnswers) -> Self {
        Self { reasons: reasons.clone(), delete_emptydir_data: options.delete_emptydir_data, kept }
    }

    /// Returns the acceptance of `finding`. What the user has given for this run comes first.
    pub fn of(&self, finding: &AppFinding<'_>) -> Option<Acceptance> {
        for name in finding.accepting_names() {
            if let Some(reason) = self.reasons.get(name.as_str()) {
                return Some(Acceptance { source: Source::Flag(name), reason: reason.clone() });
            }
        }

        let check = finding.id.general();
        if check == GateId::EmptyDir && self.delete_emptydir_data {
            return Some(Source::DeleteEmptyDirData.into());
        }
        self.find_kept_answer(&check, finding.harm)
    }

    /// Returns the kept answer that accepts `harm` as the finding `check`.
    fn find_kept_answer(&self, check: &GateId, harm: &Harm) -> Option<Acceptance> {
        let (app, kept) = (&harm.app, self.kept);
        let check = Listed::ALL.into_iter().find(|listed| listed.name() == check.as_str())?;
        let may_accept = match harm.kind {
            HarmKind::Outage => false,
            HarmKind::LackOfRoom => !kept.is_essential(app),
            HarmKind::Volumes(_) => true,
        };

        if !may_accept {
            return None;
        }

        if let Some((name, reason)) = kept.find_configured(check, app, harm.has_data()) {
            return Some(Acceptance {
                source: Source::Configuration(name.into()),
                reason: reason.to_owned(),
            });
        }
        let source = if kept.on_workload(check, app) {
            Source::Workload(app.clone())
        } else if !harm.has_data() && kept.on_namespace(check, app) {
            Source::Namespace(app.namespace.clone())
        } else {
            Source::Pod(harm.pod.clone().filter(|pod| kept.on_pod(check, pod))?)
        };
        Some(source.into())
    }

    pub fn has_kept_answer(&self, finding: &AppFinding<'_>) -> bool {
        self.of(finding).is_some_and(|acceptance| acceptance.source.is_kept())
    }

    pub fn covers(&self, finding: &AppFinding<'_>) -> bool {
        self.of(finding).is_some()
    }

    /// Returns those of `findings` that are not accepted, with one of each kind for each application. They are merged
    /// last, because an acceptance can cover one pod and not its sibling.
    pub fn open<'h>(&self, findings: impl IntoIterator<Item = AppFinding<'h>>) -> Vec<AppFinding<'h>> {
        merge_findings(findings.into_iter().filter(|finding| !self.covers(finding)))
    }
}

/// The volumes that a pod loses to a run, and what accepts that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLoss {
    /// `emptydir` or `host-data`, for that application.
    pub finding: GateId,
    pub harm: Harm,
    pub accepted_by: Option<Source>,
}

impl_display!(
    DataLoss,
    |loss| "{} {}{}",
    loss.finding,
    join(loss.harm.volumes(), ", "),
    prefixed(", accepted by ", loss.accepted_by.as_ref())
);

impl DataLoss {
    pub fn new(finding: &AppFinding<'_>, acceptances: &Acceptances<'_>) -> Self {
        let accepted_by = acceptances.of(finding).map(|acceptance| acceptance.source);
        Self { finding: finding.id.clone(), harm: finding.harm.clone(), accepted_by }
    }

    pub fn as_finding(&self) -> AppFinding<'_> {
        AppFinding { id: self.finding.clone(), harm: &self.harm }
    }
}

#[cfg(test)]
mod tests;
