//! How a running host differs from what its next boot will produce, and what a boot has changed.

use super::volume::VolumeMount;
use crate::base::text::{abbreviate, and_more, join, sanitize};
use crate::base::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many changes a line names. The journal keeps no more, because its in-cluster copy is small.
const MAX_NAMED_CHANGES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// A service will start that does not run now.
    Change,
    File,
    Certificate,
    /// The API server that a kubeconfig names.
    Server,
    Manifest,
    Image,
    Unit,
    Swap,
    Mount,
    Space,
    HostName,
    Kernel,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub topic: Topic,
    /// The file, unit or setting.
    pub subject: String,
    /// The rest of a sentence that starts with the subject.
    pub text: String,
    pub hint: String,
    /// Whether it is predicted to keep the node, or one of its components, down.
    pub is_fatal: bool,
}

impl Difference {
    pub fn new(topic: Topic, subject: &str, text: &str, hint: &str) -> Self {
        Self {
            topic,
            subject: sanitize(subject),
            text: sanitize(text),
            hint: sanitize(hint),
            is_fatal: false,
        }
    }

    pub fn with_hint(&self) -> String {
        format!("{self} ({})", self.hint)
    }
}

impl_display!(Difference, |difference| "{} {}", difference.subject, difference.text);

/// The values of a host during one boot. They are journaled, so none is the content of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootFacts {
    pub boot_id: String,
    pub values: BTreeMap<String, String>,
    /// The first of what has changed since this boot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
    #[serde(default)]
    pub more_pending: usize,
}

impl BootFacts {
    pub fn set_pending(&mut self, changed: &[String]) {
        self.pending = changed.iter().take(MAX_NAMED_CHANGES).cloned().collect();
        self.more_pending = changed.len() - self.pending.len();
    }

    /// Lists in one line what has changed since this boot, if anything has.
    pub fn list_pending(&self) -> Option<String> {
        (!self.pending.is_empty()).then(|| join(&self.pending, ", ") + &and_more(self.more_pending))
    }

    pub fn describe_before_reboot(&self) -> Option<String> {
        self.list_pending().map(|list| format!("changed before the reboot: {list}"))
    }

    /// Describes each change since an earlier boot.
    pub fn changes_since(&self, before: &Self) -> Vec<String> {
        if self.boot_id == before.boot_id {
            return Vec::new();
        }

        let mut changes = Vec::new();
        for name in before.values.keys().chain(self.values.keys()).collect::<BTreeSet<_>>() {
            match (before.values.get(name), self.values.get(name)) {
                (Some(old), Some(new)) if old != new => {
                    changes.push(format!("{name} was {old}, and is {new}"));
                }
                (None, Some(new)) => changes.push(format!("{name} is now {new}")),
                (Some(old), None) => changes.push(format!("{name} is no longer {old}")),
                _ => {}
            }
        }
        changes.iter().map(|change| sanitize(change)).collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextBoot {
    /// The fatal ones come first.
    pub differences: Vec<Difference>,
    #[serde(default)]
    pub checked: Vec<String>,
    /// What was not recognized, or could not be read.
    pub unchecked: BTreeSet<String>,
    pub lacks_root: bool,
    /// What has changed since the boot, starting with what a boot depends on.
    #[serde(default)]
    pub changed: Vec<String>,
    /// The installed kubelet, if it is not the one that runs.
    #[serde(default)]
    pub next_kubelet: Option<Version>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<VolumeMount>,
    /// The mounts that nothing makes again. Only the cluster shows whether a pod uses them.
    #[serde(skip)]
    pub manual_mounts: Vec<String>,
    pub facts: BootFacts,
}

impl NextBoot {
    pub fn fatal(&self) -> impl Iterator<Item = &Difference> {
        self.differences.iter().filter(|difference| difference.is_fatal)
    }

    /// Describes each difference that stops no run.
    pub fn warnings(&self) -> Vec<String> {
        let possible = self.differences.iter().filter(|difference| !difference.is_fatal);
        possible.map(Difference::with_hint).collect()
    }

    /// States what was checked, and up to `limit` things that were not.
    pub fn scope(&self, limit: usize) -> String {
        let mut parts = Vec::new();
        if !self.checked.is_empty() {
            let other = if self.differences.is_empty() { "" } else { " other" };
            parts.push(format!("no{other} fault found in {}", join(&self.checked, ", ")));
        }

        // A component says more than one of its files.
        let mut unchecked: Vec<&String> = self.unchecked.iter().collect();
        unchecked.sort_by_key(|what| what.starts_with('/'));
        if !unchecked.is_empty() {
            let reason = if self.lacks_root { " without full sudo" } else { "" };
            parts.push(format!("not checked{reason}: {}", abbreviate(unchecked, limit)));
        }
        parts.join("; ")
    }
}
