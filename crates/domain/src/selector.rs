//! Label selectors, evaluated with the API server's semantics.

mod typed;

pub use typed::parse;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The operator of a `matchExpressions` entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SelectorOperator {
    In,
    /// The label is absent or has none of the values.
    NotIn,
    Exists,
    DoesNotExist,
    /// The label is an integer greater than the single value. Applies to nodes only.
    Gt,
    /// The label is an integer less than the single value. Applies to nodes only.
    Lt,
}

/// One entry of `matchExpressions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requirement {
    pub key: String,
    pub operator: SelectorOperator,
    /// The values to compare against. Empty for `Exists` and `DoesNotExist`.
    #[serde(default)]
    pub values: Vec<String>,
}

/// A Kubernetes `LabelSelector`. As in policy/v1, a missing selector matches nothing and an empty one matches
/// everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// Whether the selector is missing, in which case it matches nothing.
    #[serde(default)]
    pub absent: bool,
    /// `matchLabels`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `matchExpressions`.
    #[serde(default)]
    pub expressions: Vec<Requirement>,
}

impl Selector {
    /// Returns whether `labels` satisfy every requirement.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        if self.absent {
            return false;
        }
        self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.expressions.iter().all(|need| need.holds(labels))
    }
}

impl Requirement {
    /// Returns whether `labels` satisfy the requirement.
    pub fn holds(&self, labels: &BTreeMap<String, String>) -> bool {
        let have = labels.get(&self.key);
        let number = |text: &String| text.parse::<i64>().ok();
        let both = || have.and_then(number).zip(self.values.first().and_then(number));
        match self.operator {
            SelectorOperator::In => have.is_some_and(|value| self.values.contains(value)),
            SelectorOperator::NotIn => have.is_none_or(|value| !self.values.contains(value)),
            SelectorOperator::Exists => have.is_some(),
            SelectorOperator::DoesNotExist => have.is_none(),
            SelectorOperator::Gt => both().is_some_and(|(have, limit)| have > limit),
            SelectorOperator::Lt => both().is_some_and(|(have, limit)| have < limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_matches_nothing_and_empty_everything() {
        let labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
        assert!(!Selector { absent: true, ..Selector::default() }.matches(&labels));
        assert!(Selector::default().matches(&labels));
        assert!(Selector::default().matches(&BTreeMap::new()));
    }

    #[test]
    fn not_in_accepts_a_missing_label() {
        let need = |operator| Selector {
            expressions: vec![Requirement { key: "tier".into(), operator, values: vec!["db".into()] }],
            ..Selector::default()
        };
        assert!(need(SelectorOperator::NotIn).matches(&BTreeMap::new()));
        assert!(!need(SelectorOperator::In).matches(&BTreeMap::new()));
        assert!(!need(SelectorOperator::Exists).matches(&BTreeMap::new()));
        assert!(need(SelectorOperator::DoesNotExist).matches(&BTreeMap::new()));
    }
}
