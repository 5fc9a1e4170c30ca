//! Parses label selectors and the requirements that they share with node affinity.

use super::{nullable, tidy, tidy_all, tidy_map};
use crate::domain::selector::{Requirement, Selector, SelectorOperator};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A label selector.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SelectorWire {
    #[serde(deserialize_with = "nullable")]
    match_labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    match_expressions: Vec<RequirementWire>,
}

/// An entry of `matchExpressions` or `matchFields`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RequirementWire {
    key: String,
    operator: String,
    #[serde(deserialize_with = "nullable")]
    values: Vec<String>,
}

impl RequirementWire {
    /// Converts the requirement, or returns `None` for an unknown operator, which the API server cannot evaluate
    /// either.
    pub fn read(self) -> Option<Requirement> {
        let operator = match self.operator.as_str() {
            "In" => SelectorOperator::In,
            "NotIn" => SelectorOperator::NotIn,
            "Exists" => SelectorOperator::Exists,
            "DoesNotExist" => SelectorOperator::DoesNotExist,
            "Gt" => SelectorOperator::Gt,
            "Lt" => SelectorOperator::Lt,
            _ => return None,
        };
        Some(Requirement { key: tidy(self.key), operator, values: tidy_all(self.values) })
    }
}

/// Converts a label selector. As on the API server, a missing or invalid selector matches nothing.
pub fn selector(wire: Option<SelectorWire>) -> Selector {
    let read = |wire: SelectorWire| {
        let is_of_labels =
            |need: &Requirement| !matches!(need.operator, SelectorOperator::Gt | SelectorOperator::Lt);
        let needs = wire.match_expressions.into_iter().map(|need| need.read().filter(is_of_labels));
        let expressions = needs.collect::<Option<Vec<_>>>()?;
        Some(Selector { labels: tidy_map(wire.match_labels), expressions, ..Selector::default() })
    };
    wire.and_then(read).unwrap_or_else(|| Selector { absent: true, ..Selector::default() })
}
