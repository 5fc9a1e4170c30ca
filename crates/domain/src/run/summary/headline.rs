//! The verdict on a run before it starts, which is the worst of its rows.
//!
//! Every source of news adds a row, and none removes one. A promise therefore cannot outlive the news against it.

use super::RunSummary;
use crate::base::text::{capitalize, pluralize};
use crate::forecast::drain::{CommonCause, DrainVerdict, Expectation, NodeForecast};
use crate::health::drain_findings::findings;
use crate::health::finding::Severity;
use crate::health::gate::GateId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Weight {
    Good,
    /// The answer has not arrived yet.
    Pending,
    Caution,
    Stop,
}

/// How a row bears on whether the drain finishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stance {
    Promise,
    Doubt,
    Neutral,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headline {
    pub weight: Weight,
    pub text: String,
    stance: Stance,
}

/// The drain that would start, once each decision has been made.
pub struct DecidedDrain<'a> {
    pub drains: &'a [NodeForecast],
    pub summary: &'a RunSummary,
    pub cause: Option<CommonCause>,
}

impl Headline {
    /// A row without which no promise may be shown: the run may not start, or its drain may not finish.
    pub fn doubt(weight: Weight, text: impl Into<String>) -> Self {
        Self { weight, text: text.into(), stance: Stance::Doubt }
    }

    /// A risk that does not keep the drain from finishing.
    pub fn warning(text: impl Into<String>) -> Self {
        Self { weight: Weight::Caution, text: text.into(), stance: Stance::Neutral }
    }

    fn promise(weight: Weight, text: &str) -> Self {
        Self { weight, text: text.to_owned(), stance: Stance::Promise }
    }

    pub fn is_promise(&self) -> bool {
        self.stance == Stance::Promise
    }

    /// Returns the row of the forecast, or `None` if the preflight states its cause.
    pub fn of_drain(DecidedDrain { drains, summary, cause }: DecidedDrain<'_>) -> Option<Self> {
        if let Some(cause) = cause {
            return (!cause.holds_every_pod)
                .then(|| Self::doubt(Weight::Stop, capitalize(&cause.headline())));
        }

        let has_no_checkbox = |id: &GateId| !matches!(id, GateId::Scoped(_) | GateId::JobFails);
        let is_unsafe =
            findings(drains).iter().any(|(id, _)| id.weight() > Severity::Advisory && has_no_checkbox(id));
        let does_harm = summary.entries().iter().any(|entry| entry.has_acceptance());

        Some(match DrainVerdict::combine(drains.iter().map(|drain| &drain.verdict)) {
            DrainVerdict::Blocked { .. } => Self::doubt(Weight::Stop, describe_blocks(drains)),
            DrainVerdict::Unclear { .. } => Self::doubt(Weight::Caution, "This drain may not finish"),
            DrainVerdict::Waits { .. } | DrainVerdict::Finishes if is_unsafe => {
                Self::promise(Weight::Caution, "This drain would finish, but is not safe")
            }
            DrainVerdict::Waits { new_node: true, .. } => {
                Self::doubt(Weight::Caution, "This drain needs a new node")
            }
            DrainVerdict::Waits { .. } => {
                Self::promise(Weight::Caution, "This drain will finish after a delay")
            }
            DrainVerdict::Finishes if does_harm => {
                Self::promise(Weight::Caution, "This drain will finish, but does harm")
            }
            DrainVerdict::Finishes => {
                Self::promise(Weight::Good, "This drain will finish: no pods are blocked")
            }
        })
    }

    /// Returns the rows to show, worst first. The first is the verdict.
    pub fn rank(rows: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut rows: Vec<Self> = rows.into_iter().collect();
        if rows.iter().any(|row| row.stance == Stance::Doubt) {
            rows.retain(|row| !row.is_promise());
        }
        rows.sort_by_key(|row| Reverse(row.weight));
        rows
    }
}

fn describe_blocks(drains: &[NodeForecast]) -> String {
    let (mut blocked, mut is_lasting) = (0, false);
    for pod in drains.iter().flat_map(|drain| &drain.pods) {
        if let Expectation::Blocked { helps, .. } = &pod.expectation {
            blocked += 1;
            is_lasting |= helps.is_none();
        }
    }

    let verb = if blocked == 1 { "is" } else { "are" };
    let outlook = if is_lasting { ". Waiting will not help" } else { "" };
    format!("This drain will not finish: {} {verb} blocked{outlook}", pluralize(blocked, "pod"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_doubt_withholds_a_promise_and_the_worst_row_leads() {
        let promise = || Headline::promise(Weight::Good, "finishes");
        let shown = |other: Headline| {
            Headline::rank([promise(), other]).into_iter().map(|row| row.text).collect::<Vec<_>>()
        };

        assert_eq!(shown(Headline::warning("risk")), ["risk", "finishes"]);
        for weight in [Weight::Pending, Weight::Caution, Weight::Stop] {
            assert_eq!(shown(Headline::doubt(weight, "doubt")), ["doubt"]);
        }
    }
}
