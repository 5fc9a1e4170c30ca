//! Records for how long PDBs have blocked drains, for reports and for the ranking in the history.

use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration, seconds};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Shorter blocks are normal during a drain, and are not recorded.
pub const MIN_BLOCK: Duration = Duration::from_secs(10);
/// A pod does not count as waiting while its eviction is being tried again, but it is the same block.
const RETRY_GAP: Duration = Duration::from_secs(5);
const CAPACITY: usize = 1_000;

/// A period in which a PDB refused the evictions from one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PdbBlock {
    pub budget: BudgetKey,
    pub node: NodeName,
    pub since: Stamp,
    pub until: Stamp,
}

/// The blocks of a run or an update, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BlockLog(Vec<PdbBlock>);

impl BlockLog {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn blocks(&self) -> &[PdbBlock] {
        &self.0
    }

    /// Adds `block`, or merges it with an overlapping one of the same PDB and node.
    pub fn record(&mut self, block: PdbBlock) {
        let overlaps = |other: &&mut PdbBlock| {
            (&other.budget, &other.node) == (&block.budget, &block.node)
                && other.since <= block.until.plus(RETRY_GAP)
                && block.since <= other.until.plus(RETRY_GAP)
        };
        if let Some(known) = self.0.iter_mut().rfind(overlaps) {
            (known.since, known.until) = (known.since.min(block.since), known.until.max(block.until));
        } else if block.until.since(block.since) >= MIN_BLOCK && self.0.len() < CAPACITY {
            self.0.push(block);
        }
    }

    /// Adds the blocks of `other`. One that both a run and a watcher have recorded counts once.
    pub fn merge(&mut self, other: &Self) {
        for block in &other.0 {
            self.record(block.clone());
        }
    }

    /// Sums up the blocks of each PDB, longest total first.
    pub fn totals(&self) -> Vec<BlockTotal> {
        let mut totals: BTreeMap<&BudgetKey, BlockTotal> = BTreeMap::new();
        for block in &self.0 {
            let budget = block.budget.clone();
            let span = block.until.since(block.since);
            let empty = BlockTotal {
                budget,
                count: 0,
                total: Duration::ZERO,
                longest: Duration::ZERO,
                last: block.until,
            };

            let total = totals.entry(&block.budget).or_insert(empty);
            total.count += 1;
            total.total += span;
            (total.longest, total.last) = (total.longest.max(span), total.last.max(block.until));
        }

        let mut totals: Vec<BlockTotal> = totals.into_values().collect();
        totals.sort_by_key(|total| std::cmp::Reverse(total.total));
        totals
    }
}

/// How often and for how long one PDB has blocked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockTotal {
    pub budget: BudgetKey,
    pub count: usize,
    #[serde(rename = "total_seconds", with = "seconds")]
    pub total: Duration,
    #[serde(rename = "longest_seconds", with = "seconds")]
    pub longest: Duration,
    /// When its last block ended.
    pub last: Stamp,
}

impl BlockTotal {
    /// Describes the total, such as `shop/web 9m12s (2 blocks)`.
    pub fn describe(&self) -> String {
        format!("{} {} ({})", self.budget, format_duration(self.total), pluralize(self.count, "block"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(name: &str, node: &str, since: i64, until: i64) -> PdbBlock {
        let budget = BudgetKey { namespace: "shop".into(), name: name.into() };
        PdbBlock { budget, node: node.into(), since: Stamp(since * 1000), until: Stamp(until * 1000) }
    }

    #[test]
    fn retries_of_one_eviction_are_one_block() {
        let mut log = BlockLog::default();
        for attempt in 0..6 {
            log.record(block("web", "a", attempt * 15, attempt * 15 + 14));
        }
        assert_eq!(log.totals()[0].count, 1);
    }

    #[test]
    fn counts_overlapping_records_once_and_ignores_brief_blocks() {
        let mut log = BlockLog::default();
        for (name, node, since, until) in [
            ("web", "a", 0, 30),
            ("web", "a", 2, 60),
            ("web", "b", 0, 20),
            ("db", "a", 0, 100),
            ("api", "a", 0, 9),
        ] {
            log.record(block(name, node, since, until));
        }

        let totals = log.totals();
        let figures: Vec<_> = totals
            .iter()
            .map(|it| (it.budget.name.as_str(), it.count, it.total.as_secs(), it.longest.as_secs()))
            .collect();
        assert_eq!(figures, [("db", 1, 100, 100), ("web", 2, 80, 60)]);
    }
}
