//! The acceptances that outlast a run: the annotation `pitstop.dev/accept` on a pod, its workload or its Namespace,
//! and the answers in the configuration.

mod configured;

pub use configured::ConfiguredAnswers;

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

/// The answers that were read for the applications of a forecast.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptAnswers {
    namespaces: BTreeMap<Text, BTreeSet<Listed>>,
    #[serde(with = "pairs")]
    workloads: BTreeMap<Application, BTreeSet<Listed>>,
    /// By the UID of the pod.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pods: BTreeMap<Text, BTreeSet<Listed>>,
    #[serde(skip_serializing_if = "ConfiguredAnswers::is_empty")]
    configured: ConfiguredAnswers,
    /// The name of the CronJob, by the path of its Job.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    cron_jobs: BTreeMap<String, Text>,
    /// The applications that other namespaces cannot do without, or may not.
    essential: BTreeSet<Application>,
    /// One sentence for each annotation that accepts less than its author may expect.
    pub notes: BTreeSet<String>,
}

impl KeptAnswers {
    /// Starts with the answers of the configuration. They accept an outage of any application until
    /// [`Self::protect`] has been called.
    pub fn new(configured: ConfiguredAnswers) -> Self {
        Self { configured, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether any answer lists a finding.
    pub fn lists_any(&self) -> bool {
        let mut all = self.namespaces.values().chain(self.workloads.values()).chain(self.pods.values());
        !self.configured.is_empty() || all.any(|listed| !listed.is_empty())
    }

    /// Adds what was read for other applications.
    pub fn merge(&mut self, other: Self) {
        self.namespaces.extend(other.namespaces);
        self.workloads.extend(other.workloads);
        self.pods.extend(other.pods);
        self.configured = other.configured;
        self.cron_jobs.extend(other.cron_jobs);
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

    /// Records that the answers for the CronJob `name` apply to its `job`.
    pub fn add_cron_job(&mut self, job: &Application, name: &Text) {
        self.cron_jobs.insert(job.path(), name.clone());
    }

    /// Returns whether an answer lists `last-replica` for `pod`.
    pub fn lists_outage_of(&self, pod: &PodRow) -> bool {
        let (check, app) = (Listed::LastReplica, Application::owning(pod));
        self.on_pod(check, &pod.key)
            || self.on_workload(check, &app)
            || self.on_namespace(check, &app)
            || self.find_configured(check, &app, false).is_some()
    }

    /// Keeps every answer from releasing the last pod of `app`. `why` completes a sentence about it.
    pub fn protect(&mut self, app: &Application, why: &str) {
        self.essential.insert(app.clone());
        self.notes.insert(format!("a kept answer does not accept an outage of {}, which {why}", app.path()));
    }

    pub(crate) fn is_essential(&self, app: &Application) -> bool {
        self.essential.contains(app)
    }

    /// Returns the narrowest entry of the configuration that covers `app`, with its reason. As with annotations, data
    /// needs one for its workload.
    pub(crate) fn find_configured(
        &self,
        check: Listed,
        app: &Application,
        has_data: bool,
    ) -> Option<(&str, &str)> {
        if self.configured.is_empty() {
            return None;
        }

        let scoped = |name: &str| format!("{}:{}/{name}", check.name(), app.namespace);
        let mut names = vec![scoped(&app.name)];
        if app.kind == "Job" {
            names.extend(self.cron_jobs.get(&app.path()).map(|name| scoped(name)));
        }
        if !has_data {
            names.push(scoped("*"));
            names.extend((check == Listed::EmptyDir).then(|| ALL_UNKNOWN_EMPTY_DIRS.to_owned()));
        }
        names.iter().find_map(|name| self.configured.find(name))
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
