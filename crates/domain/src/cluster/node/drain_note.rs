//! The annotation that a run renews on a node until it has drained it. It shows other runs that this one is alive.
//!
//! Anyone who may annotate the Node can write one, so it is untrusted input.

use crate::base::ids::RunId;
use crate::base::text::sanitize;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};

const MAX_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainNote {
    pub run: RunId,
    /// The user who drives the run, as `user@host`.
    pub holder: String,
    /// By the API server's clock, as far as the run knows it.
    pub renewed: Stamp,
}

impl DrainNote {
    pub fn parse(value: &str) -> Option<Self> {
        if value.len() > MAX_BYTES {
            return None;
        }
        let Self { run, holder, renewed } = serde_json::from_str(value).ok()?;
        Some(Self { run: RunId(sanitize(run.as_str())), holder: sanitize(&holder), renewed })
    }
}
