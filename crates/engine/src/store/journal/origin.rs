//! Records where a journal header was written, which decides whether it can vouch for commands.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where a header comes from. Only a header that this machine wrote has approvals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredOrigin", into = "StoredOrigin")]
pub enum Origin {
    Local {
        /// Digests of the commands and destinations that were trusted when the run was taken over.
        approved: BTreeSet<String>,
    },
    /// The in-cluster copy, even if the journal has since been installed on this machine.
    Imported,
}

impl Origin {
    /// The origin of a run that starts on this machine.
    pub const LOCAL: Self = Self::Local { approved: BTreeSet::new() };

    /// Iterates over the digests that the header vouches for.
    pub fn approved(&self) -> impl Iterator<Item = &String> {
        match self {
            Self::Local { approved } => Some(approved),
            Self::Imported => None,
        }
        .into_iter()
        .flatten()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredOrigin {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    imported: bool,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    approved: BTreeSet<String>,
}

impl From<StoredOrigin> for Origin {
    fn from(stored: StoredOrigin) -> Self {
        if stored.imported { Self::Imported } else { Self::Local { approved: stored.approved } }
    }
}

impl From<Origin> for StoredOrigin {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Local { approved } => Self { imported: false, approved },
            Origin::Imported => Self { imported: true, ..Self::default() },
        }
    }
}
