//! What protects etcd before a member goes down.

pub(crate) mod backup;
pub(crate) mod leader;
