//! Label selectors, evaluated with the API server's semantics.

pub(crate) mod index;
mod parser;

pub use parser::parse;

use super::labels::Labels;
use serde::{Deserialize, Serialize};

/// The operator of a `matchExpressions` entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Requirement {
    pub key: String,
    pub operator: SelectorOperator,
    /// The values to compare against. Empty for `Exists` and `DoesNotExist`.
    #[serde(default)]
    pub values: Vec<String>,
}

/// A Kubernetes `LabelSelector`. As in policy/v1, a missing selector matches nothing and an empty one matches
/// everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Selector {
    /// Whether the selector is missing, in which case it matches nothing.
    pub absent: bool,
    /// `matchLabels`.
    pub labels: Labels,
    /// `matchExpressions`.
    pub expressions: Vec<Requirement>,
}

impl Selector {
    /// Returns whether `labels` satisfy every requirement.
    pub fn matches(&self, labels: &Labels) -> bool {
        if self.absent {
            return false;
        }
        labels.contains_all(&self.labels)
            && self.expressions.iter().all(|requirement| requirement.matches(labels))
    }
}

impl Requirement {
    /// Returns the labels of which an object must have one, if the requirement names them.
    pub(crate) fn alternatives(&self) -> Option<Vec<(&str, &str)>> {
        let pairs = self.values.iter().map(|value| (self.key.as_str(), value.as_str()));
        (self.operator == SelectorOperator::In).then(|| pairs.collect())
    }

    /// Returns whether `labels` satisfy the requirement.
    pub fn matches(&self, labels: &Labels) -> bool {
        let actual = labels.get(&self.key);
        let number = |text: &str| text.parse::<i64>().ok();
        let operands = || actual.and_then(number).zip(self.values.first().and_then(|limit| number(limit)));
        let is_listed = |value: &str| self.values.iter().any(|listed| listed == value);
        match self.operator {
            SelectorOperator::In => actual.is_some_and(is_listed),
            SelectorOperator::NotIn => actual.is_none_or(|value| !is_listed(value)),
            SelectorOperator::Exists => actual.is_some(),
            SelectorOperator::DoesNotExist => actual.is_none(),
            SelectorOperator::Gt => operands().is_some_and(|(actual, limit)| actual > limit),
            SelectorOperator::Lt => operands().is_some_and(|(actual, limit)| actual < limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_selector_matches_nothing_and_empty_matches_all() {
        let labels = Labels::from([("app", "web")]);
        assert!(!Selector { absent: true, ..Selector::default() }.matches(&labels));
        assert!(Selector::default().matches(&labels));
        assert!(Selector::default().matches(&Labels::default()));
    }

    #[test]
    fn not_in_matches_missing_label() {
        let selector = |operator| Selector {
            expressions: vec![Requirement { key: "tier".into(), operator, values: vec!["db".into()] }],
            ..Selector::default()
        };
        assert!(selector(SelectorOperator::NotIn).matches(&Labels::default()));
        assert!(!selector(SelectorOperator::In).matches(&Labels::default()));
        assert!(!selector(SelectorOperator::Exists).matches(&Labels::default()));
        assert!(selector(SelectorOperator::DoesNotExist).matches(&Labels::default()));
    }
}
