//! The PDB table, with an index of its selectors.

use crate::base::ids::{BudgetKey, Text};
use crate::base::selector::index::SelectorIndex;
use crate::base::shared::Shared;
use crate::base::table::Table;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::PodRow;

#[derive(Debug, Clone, Default)]
pub(super) struct Budgets {
    rows: Table<BudgetRow>,
    by_label: Shared<SelectorIndex<BudgetKey>>,
}

impl Budgets {
    pub(super) fn rows(&self) -> &Table<BudgetRow> {
        &self.rows
    }

    /// Adds or replaces a PDB. Returns whether it may cover other pods than before.
    pub(super) fn upsert(&mut self, row: BudgetRow) -> bool {
        let has_new_selector = self.rows.get(&row.key).is_none_or(|old| old.selector != row.selector);
        if has_new_selector {
            self.remove(&row.key);
            self.by_label.insert(Some(&row.key.namespace), &row.selector, &row.key);
        }
        self.rows.insert(row);
        has_new_selector
    }

    pub(super) fn remove(&mut self, key: &BudgetKey) {
        if let Some(old) = self.rows.remove(key) {
            self.by_label.remove(Some(&key.namespace), &old.selector, key);
        }
    }

    /// Returns the PDBs that cover `pod`, sorted by name.
    pub(super) fn covering(&self, pod: &PodRow) -> Vec<&BudgetRow> {
        let keys = self.by_label.candidates(&pod.key.namespace, &pod.labels);
        keys.into_iter().filter_map(|key| self.rows.get(key)).filter(|budget| budget.covers(pod)).collect()
    }

    pub(super) fn in_namespace<'b>(
        &'b self,
        namespace: &Text,
    ) -> impl Iterator<Item = &'b BudgetRow> + use<'b> {
        let namespace = namespace.clone();
        let first = BudgetKey { namespace: namespace.clone(), name: Text::new() };
        self.rows.starting_at(&first).map(|row| &**row).take_while(move |row| row.key.namespace == namespace)
    }
}
