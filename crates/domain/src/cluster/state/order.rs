//! Natural sort order of node names, cached until the set of names changes.

use super::ClusterState;
use crate::base::table::KeySetId;
use crate::base::text::natural_cmp;
use crate::cluster::node::NodeRow;
use std::sync::{Arc, Mutex, PoisonError};

/// The row indexes of the node table in natural order, with the key set they were computed for.
#[derive(Debug, Default)]
pub(super) struct OrderCache(Mutex<(KeySetId, Arc<[usize]>)>);

impl Clone for OrderCache {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }
}

impl ClusterState {
    /// Returns the nodes in natural name order, with `worker-2` before `worker-10`.
    pub fn sorted_nodes(&self) -> Vec<&NodeRow> {
        let rows: Vec<&NodeRow> = self.nodes.values().collect();
        let mut cache = self.order.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key_set = self.nodes.key_set_id();
        if cache.0 != key_set {
            let mut indexes: Vec<usize> = (0..rows.len()).collect();
            indexes.sort_by(|a, b| natural_cmp(&rows[*a].name.0, &rows[*b].name.0));
            *cache = (key_set, indexes.into());
        }
        cache.1.iter().filter_map(|index| rows.get(*index).copied()).collect()
    }
}
