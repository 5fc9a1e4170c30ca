//! How a running host differs from what its next boot will produce, and what a boot has changed.

use crate::base::text::{abbreviate, sanitize};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// Something has been edited, and nothing is known against it.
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
    /// Whether it will certainly keep the node, or one of its components, down.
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

    #[must_use]
    pub fn fatal_if(self, is_fatal: bool) -> Self {
        Self { is_fatal, ..self }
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
    /// What had been edited, and had yet to take effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
}

impl BootFacts {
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
        changes.extend(before.pending.iter().map(|subject| format!("a change to {subject} took effect")));
        changes.iter().map(|change| sanitize(change)).collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextBoot {
    /// The fatal ones come first.
    pub differences: Vec<Difference>,
    /// What could not be read.
    pub unchecked: BTreeSet<String>,
    pub lacks_root: bool,
    pub facts: BootFacts,
}

impl NextBoot {
    pub fn fatal(&self) -> impl Iterator<Item = &Difference> {
        self.differences.iter().filter(|difference| difference.is_fatal)
    }

    /// Describes each difference that stops no run and, in one line, what was not checked.
    pub fn warnings(&self) -> Vec<String> {
        let possible = self.differences.iter().filter(|difference| !difference.is_fatal);
        let mut lines: Vec<String> = possible.map(Difference::with_hint).collect();
        if !self.unchecked.is_empty() {
            let reason = if self.lacks_root { " without full sudo" } else { "" };
            lines.push(format!("not checked{reason}: {}", abbreviate(&self.unchecked, 1)));
        }
        lines
    }
}
