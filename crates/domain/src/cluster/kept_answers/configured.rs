//! The answers that a cluster's `drain` table keeps, for workloads that cannot be annotated.

use super::{ALL_UNKNOWN_EMPTY_DIRS, Listed};
use crate::base::text::{join, sanitize};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reasons, by the name that `--accept` would take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct ConfiguredAnswers(BTreeMap<String, String>);

impl ConfiguredAnswers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entry with this name, and its reason.
    pub(super) fn find(&self, name: &str) -> Option<(&str, &str)> {
        self.0.get_key_value(name).map(|(name, reason)| (name.as_str(), reason.as_str()))
    }
}

impl TryFrom<BTreeMap<String, String>> for ConfiguredAnswers {
    type Error = String;

    fn try_from(entries: BTreeMap<String, String>) -> Result<Self, String> {
        let mut answers = BTreeMap::new();
        for (name, reason) in entries {
            let (name, reason) = (sanitize(&name), sanitize(reason.trim()));
            if !can_be_kept(&name) {
                return Err(format!(
                    "cannot keep an answer for {name:?}; use {ALL_UNKNOWN_EMPTY_DIRS}, FINDING:NAMESPACE/NAME or \
                     FINDING:NAMESPACE/*, where FINDING is one of {}",
                    join(Listed::ALL.map(Listed::name), ", ")
                ));
            }
            if reason.is_empty() {
                return Err(format!("the answer for {name} needs a reason"));
            }
            answers.insert(name, reason);
        }
        Ok(Self(answers))
    }
}

/// Returns whether `name` is `emptydir:*`, or says what an annotation on a workload or a Namespace could.
fn can_be_kept(name: &str) -> bool {
    let is_object = |text: &str| {
        !text.is_empty()
            && text.chars().all(|ch| ch.is_ascii_lowercase() || ch.is_ascii_digit() || "-.".contains(ch))
    };
    let Some((finding, path)) = name.split_once(':') else { return false };
    let Some((namespace, workload)) = path.split_once('/') else { return name == ALL_UNKNOWN_EMPTY_DIRS };
    Listed::ALL.iter().any(|listed| listed.name() == finding)
        && is_object(namespace)
        && (workload == "*" || is_object(workload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_annotation_can_accept_is_kept_besides_all_unknown_empty_dirs() {
        let keep = |name: &str, reason: &str| {
            ConfiguredAnswers::try_from(BTreeMap::from([(name.into(), reason.into())]))
        };
        for name in ["emptydir:*", "emptydir:shop/db", "host-data:shop/*", "last-replica:shop/web.v2"] {
            assert!(keep(name, "known").is_ok() && keep(name, " ").is_err(), "{name}");
        }

        let others =
            ["emptydir", "host-data:*", "last-replica:*", "drain-blocked", "operator-health:shop/db"];
        let mistakes =
            ["emptydir:*/*", "emptydir:shop", "emptydir:shop/db-*", "emptyDir:shop/db", "emptydir:/db"];
        for name in others.into_iter().chain(mistakes) {
            assert!(keep(name, "known").is_err(), "{name}");
        }
    }
}
