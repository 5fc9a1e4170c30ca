//! Parses label selectors and the requirements that they share with node affinity.

use crate::{nullable, sanitize_all, sanitize_labels, sanitize_owned};
use pitstop_domain::Labels;
use pitstop_domain::base::selector::{Requirement, Selector, SelectorOperator};
use serde::Deserialize;

/// A label selector.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SelectorWire {
    #[serde(deserialize_with = "nullable")]
    match_labels: Labels,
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
    /// Converts the requirement, or returns `None` for an unknown operator, which the API server cannot
    /// evaluate either.
    pub fn into_requirement(self) -> Option<Requirement> {
        let operator = match self.operator.as_str() {
            "In" => SelectorOperator::In,
            "NotIn" => SelectorOperator::NotIn,
            "Exists" => SelectorOperator::Exists,
            "DoesNotExist" => SelectorOperator::DoesNotExist,
            "Gt" => SelectorOperator::Gt,
            "Lt" => SelectorOperator::Lt,
            _ => return None,
        };
        Some(Requirement { key: sanitize_owned(self.key), operator, values: sanitize_all(self.values) })
    }
}

/// Converts a label selector. As on the API server, a missing or invalid selector matches nothing.
pub fn parse_selector(wire: Option<SelectorWire>) -> Selector {
    let convert = |wire: SelectorWire| {
        let is_label_operator = |requirement: &Requirement| {
            !matches!(requirement.operator, SelectorOperator::Gt | SelectorOperator::Lt)
        };
        let requirements = wire
            .match_expressions
            .into_iter()
            .map(|requirement| requirement.into_requirement().filter(is_label_operator));
        let expressions = requirements.collect::<Option<Vec<_>>>()?;
        Some(Selector { labels: sanitize_labels(wire.match_labels), expressions, ..Selector::default() })
    };
    wire.and_then(convert).unwrap_or_else(|| Selector { absent: true, ..Selector::default() })
}
