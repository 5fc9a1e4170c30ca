//! Natural sort order of node names, cached until the set of names changes.

use super::ClusterState;
use crate::node::NodeRow;
use crate::table::KeySet;
use crate::text::natural;
use std::sync::{Arc, Mutex, PoisonError};

/// The row indexes of the node table in natural order, with the key set they were computed for.
#[derive(Debug, Default)]
pub(super) struct Order(Mutex<(KeySet, Arc<[usize]>)>);

impl Clone for Order {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }
}

impl ClusterState {
    /// Returns the nodes in natural name order, with `worker-2` before `worker-10`.
    pub fn nodes_in_order(&self) -> Vec<&NodeRow> {
        let rows: Vec<&NodeRow> = self.nodes.values().collect();
        let mut known = self.order.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mark = self.nodes.mark();
        if !known.0.is(mark) {
            let mut places: Vec<usize> = (0..rows.len()).collect();
            places.sort_by(|a, b| natural(&rows[*a].name.0, &rows[*b].name.0));
            *known = (mark, places.into());
        }
        known.1.iter().filter_map(|place| rows.get(*place).copied()).collect()
    }
}
