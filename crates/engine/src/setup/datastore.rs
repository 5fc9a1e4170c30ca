//! What stores the cluster's state. Plans, checks, the roll's scheduler and backups all take it from here.

use crate::setup::settings::Backends;
use pitstop_backend::Etcd;

/// The datastore of a cluster, as far as discovery has found it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Datastore {
    /// etcd, which is also assumed if nothing is known, so that its checks are never skipped by mistake.
    #[default]
    Etcd,
    /// SQLite, dqlite or an external database, which pitstop can neither check nor back up.
    Other {
        /// What the cluster uses instead of etcd.
        reason: String,
        /// How to back it up.
        backup_hint: String,
    },
}

impl Datastore {
    /// Returns why the cluster has no etcd, if it has none.
    pub fn other(&self) -> Option<&str> {
        match self {
            Self::Etcd => None,
            Self::Other { reason, .. } => Some(reason),
        }
    }
}

impl Backends {
    /// Returns the cluster's datastore. It is known once the nodes have been listed.
    pub fn datastore(&self) -> Datastore {
        match self.etcd.as_ref().and_then(Etcd::other_datastore) {
            Some((reason, backup_hint)) => Datastore::Other { reason, backup_hint },
            None => Datastore::Etcd,
        }
    }
}
