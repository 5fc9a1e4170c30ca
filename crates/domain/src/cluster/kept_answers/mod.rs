//! What the annotation `pitstop.dev/accept` accepts, on a workload, on its pods or on its Namespace.

use crate::base::ids::{PodKey, Text};
use crate::base::text::sanitize;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const ACCEPT: &str = "pitstop.dev/accept";
/// The only acceptance that reaches every namespace.
pub(crate) const ALL_UNKNOWN_EMPTY_DIRS: &str = "emptydir:*";

/// The most characters of an invalid entry that a note quotes.
const MAX_QUOTED: usize = 40;

/// A finding that the annotation can list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Listed {
    #[serde(rename = "emptydir")]
    EmptyDir,
    HostData,
    LastReplica,
}

impl Listed {
    pub(crate) const ALL: [Self; 3] = [Self::EmptyDir, Self::HostData, Self::LastReplica];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::EmptyDir => "emptydir",
            Self::HostData => "host-data",
            Self::LastReplica => "last-replica",
        }
    }
}

/// The annotations that were read for the applications of a forecast.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptAnswers {
    namespaces: BTreeMap<Text, BTreeSet<Listed>>,
    #[serde(with = "pairs")]
    workloads: BTreeMap<Application, BTreeSet<Listed>>,
    /// By the UID of the pod.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pods: BTreeMap<Text, BTreeSet<Listed>>,
    /// The applications that other namespaces cannot do without, or may not.
    essential: BTreeSet<Application>,
    /// One sentence for each annotation that accepts less than its author may expect.
    pub notes: BTreeSet<String>,
}

impl KeptAnswers {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether any annotation lists a finding.
    pub fn lists_any(&self) -> bool {
        let mut all = self.namespaces.values().chain(self.workloads.values()).chain(self.pods.values());
        all.any(|listed| !listed.is_empty())
    }

    /// Adds what was read for other applications.
    pub fn merge(&mut self, other: Self) {
        self.namespaces.extend(other.namespaces);
        self.workloads.extend(other.workloads);
        self.pods.extend(other.pods);
        self.essential.extend(other.essential);
        self.notes.extend(other.notes);
    }

    /// Records the annotation `value` of a Namespace.
    pub fn add_namespace(&mut self, namespace: &str, value: &str) {
        let listed = self.parse(value, &format!("Namespace {namespace}"));
        self.namespaces.entry(namespace.into()).or_default().extend(listed);
    }

    /// Records the annotation `value` of a workload.
    pub fn add_workload(&mut self, app: &Application, value: &str) {
        let listed = self.parse(value, &app.to_string());
        self.workloads.entry(app.clone()).or_default().extend(listed);
    }

    /// Records the annotation of `pod`, if it has one.
    pub fn add_pod(&mut self, pod: &PodRow) {
        let Some(value) = &pod.accepts else { return };
        // The replicas of a template share one note.
        let listed = self.parse(value, &format!("a pod of {}", Application::owning(pod)));
        self.pods.insert(pod.key.uid.clone(), listed);
    }

    /// Returns whether an answer lists `last-replica` for `pod`.
    pub fn lists_outage_of(&self, pod: &PodRow) -> bool {
        let (check, app) = (Listed::LastReplica, Application::owning(pod));
        self.on_pod(check, &pod.key) || self.on_workload(check, &app) || self.on_namespace(check, &app)
    }

    /// Keeps every annotation from releasing the last pod of `app`. `why` completes a sentence about it.
    pub fn protect(&mut self, app: &Application, why: &str) {
        self.essential.insert(app.clone());
        self.notes.insert(format!("{ACCEPT} does not accept an outage of {}, which {why}", app.path()));
    }

    pub(crate) fn is_essential(&self, app: &Application) -> bool {
        self.essential.contains(app)
    }

    pub(crate) fn on_pod(&self, check: Listed, pod: &PodKey) -> bool {
        self.pods.get(&pod.uid).is_some_and(|listed| listed.contains(&check))
    }

    pub(crate) fn on_workload(&self, check: Listed, app: &Application) -> bool {
        self.workloads.get(app).is_some_and(|listed| listed.contains(&check))
    }

    pub(crate) fn on_namespace(&self, check: Listed, app: &Application) -> bool {
        self.namespaces.get(&app.namespace).is_some_and(|listed| listed.contains(&check))
    }

    /// Returns the listed findings. One invalid entry voids the whole list, because it may have been meant to
    /// limit the others.
    fn parse(&mut self, value: &str, object: &str) -> BTreeSet<Listed> {
        let mut listed = BTreeSet::new();
        for entry in value.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let Some(check) = Listed::ALL.into_iter().find(|check| check.name() == entry) else {
                let entry: String = sanitize(entry).chars().take(MAX_QUOTED).collect();
                let valid = Listed::ALL.map(Listed::name).join(", ");
                self.notes.insert(format!(
                    "{ACCEPT} on {object} accepts nothing, because {entry:?} is not one of {valid}"
                ));
                return BTreeSet::new();
            };
            listed.insert(check);
        }
        listed
    }
}

/// JSON has only strings as keys, so the map is stored as a list.
mod pairs {
    use super::{Application, BTreeMap, BTreeSet, Listed};
    use serde::{Deserialize, Deserializer, Serializer};

    type Map = BTreeMap<Application, BTreeSet<Listed>>;

    pub(super) fn serialize<S: Serializer>(map: &Map, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map, D::Error> {
        Ok(Vec::<(Application, BTreeSet<Listed>)>::deserialize(deserializer)?.into_iter().collect())
    }
}
