//! The record of a raised count on the drained Node, by which any machine finds the surge of a stopped run.
//!
//! Anyone who may annotate the Node can write one, so it is untrusted input.

use super::{ObjectKey, TemporaryChange};
use crate::base::ids::{NodeName, RunId};
use crate::base::text::sanitize;
use crate::base::time::Stamp;
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::scaling::is_surge;
use serde::{Deserialize, Serialize};

/// The start of the annotation's key. Each edit has its own annotation, so that concurrent ones do not conflict.
const RECORD_PREFIX: &str = "pitstop.dev/surge-";
const MAX_RECORD_BYTES: usize = 4096;

/// Where a change is recorded, and by which run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSite {
    pub node: NodeName,
    pub run: RunId,
}

/// The value of the annotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurgeRecord {
    pub change: TemporaryChange,
    /// The user who started the run, as `user@host`.
    pub holder: String,
    /// A run that is alive keeps changing this. The time is that of its machine.
    pub renewed: Stamp,
}

impl SurgeRecord {
    /// Parses an annotation of `node`. Returns `None` unless pitstop could have written it there.
    pub fn parse(node: &str, key: &str, value: &str) -> Option<Self> {
        if !key.starts_with(RECORD_PREFIX) || value.len() > MAX_RECORD_BYTES {
            return None;
        }
        let record: Self = serde_json::from_str(value).ok()?;
        let site = record.change.site()?;

        let is_in_place = site.node.as_str() == node && record.change.record_key()? == key;
        let target = record.change.trace()?.target.as_ref();
        let has_plain_names = target.is_none_or(|(workload, _)| is_scalable(workload))
            && is_name(site.run.as_str())
            && is_scalable(record.change.raised_object()?);
        if !is_in_place || !has_plain_names {
            return None;
        }
        Some(Self { holder: sanitize(&record.holder), ..record })
    }

    pub fn is_of(&self, run: &RunId) -> bool {
        self.change.site().is_some_and(|site| site.run == *run)
    }

    /// Returns the workload that has the extra pods.
    pub fn application(&self) -> Option<Application> {
        let workload = match &self.change {
            TemporaryChange::HpaRaised { trace, .. } => &trace.target.as_ref()?.0,
            other => other.raised_object()?,
        };
        let ObjectKey { namespace, kind, name, .. } = workload.clone();
        Some(Application { namespace: namespace.into(), kind: kind.into(), name: name.into() })
    }

    /// Returns whether its undo lowers a count by at most the size of a surge, and leaves a pod.
    pub fn is_within_a_surge(&self) -> bool {
        let (before, ours) = match self.change {
            TemporaryChange::OwnerScaled { before, ours, .. } => (before, ours),
            TemporaryChange::HpaRaised { before, ours, .. } => (before.unwrap_or(1), ours),
            _ => return false,
        };
        is_surge(before, ours)
    }
}

impl TemporaryChange {
    pub fn site(&self) -> Option<&RecordSite> {
        self.trace()?.site.as_ref()
    }

    fn raised_object(&self) -> Option<&ObjectKey> {
        match self {
            Self::OwnerScaled { owner: object, .. } | Self::HpaRaised { autoscaler: object, .. } => {
                Some(object)
            }
            _ => None,
        }
    }

    /// Returns the key of the annotation that records the change, if it has one.
    pub fn record_key(&self) -> Option<String> {
        // The name in a key has at most 63 characters. The ends of both IDs are their random parts.
        let tail = |id: &str, length: usize| {
            let plain: Vec<char> = id.chars().filter(char::is_ascii_alphanumeric).collect();
            String::from_iter(&plain[plain.len().saturating_sub(length)..])
        };
        let (object, site) = (self.raised_object()?, self.site()?);
        Some(format!("{RECORD_PREFIX}{}-{}", tail(&object.uid, 32), tail(site.run.as_str(), 12)))
    }

    /// Returns the record of another run that has raised the same count to the same value since.
    pub fn later_surge<'a>(&self, records: &[&'a SurgeRecord]) -> Option<&'a SurgeRecord> {
        let is_same_edit = |record: &&SurgeRecord| {
            record.change.has_same_target(self) && record.change.applied_value() == self.applied_value()
        };
        // A run stops renewing its record before another can raise the count from the same value.
        let latest = records.iter().copied().filter(is_same_edit).max_by_key(|record| record.renewed)?;
        if latest.change.site() == self.site() { None } else { Some(latest) }
    }
}

fn is_scalable(object: &ObjectKey) -> bool {
    let mut names = [&object.kind, &object.namespace, &object.name].into_iter().map(String::as_str);
    object.kind != "StatefulSet" && names.all(is_name) && object.api_version.split('/').all(is_name)
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '.' | '_'))
}

#[cfg(test)]
mod tests {
    use super::super::EditTrace;
    use super::*;

    fn parse(edit: impl FnOnce(&mut ObjectKey), node: &str) -> Option<SurgeRecord> {
        let mut owner = ObjectKey {
            api_version: "apps/v1".into(),
            kind: "Deployment".into(),
            namespace: "shop".into(),
            name: "web".into(),
            uid: "0c9f4d0e-6f1b-4b1e-9d55-0d5a3c2f7e11".into(),
        };
        edit(&mut owner);
        let site =
            Some(RecordSite { node: "worker-1".into(), run: "drain-worker-1-20270104T102113-2109".into() });
        let trace = Box::new(EditTrace { site, ..EditTrace::default() });
        let change = TemporaryChange::OwnerScaled { owner, before: 1, ours: 2, trace };

        let key = change.record_key().unwrap();
        assert!(key.len() - "pitstop.dev/".len() <= 63);
        let record = SurgeRecord { change, holder: "ann\u{1b}[2J@desk".into(), renewed: Stamp(0) };
        SurgeRecord::parse(node, &key, &serde_json::to_string(&record).unwrap())
    }

    #[test]
    fn accepts_only_what_a_surge_on_that_node_could_have_written() {
        assert!(!parse(|_| (), "worker-1").unwrap().holder.contains('\u{1b}'));
        assert_eq!(parse(|_| (), "worker-2"), None);
        assert_eq!(parse(|object| object.kind = "StatefulSet".into(), "worker-1"), None);
        assert_eq!(parse(|object| object.name = "..".into(), "worker-1"), None);
        assert_eq!(parse(|object| object.namespace = "shop\u{1b}[2J".into(), "worker-1"), None);
    }
}
