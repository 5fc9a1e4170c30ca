//! Reports whether an upgrade to a version has been performed before.

use crate::base::time::{Stamp, format_rounded};
use crate::base::version::Version;
use serde::{Deserialize, Serialize};

/// An upgrade that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastUpgrade {
    pub to: Version,
    pub context: String,
    pub is_done: bool,
    pub ended: Stamp,
}

/// Describes the most relevant earlier upgrade to `to`. Successful upgrades are preferred, then those of
/// other clusters. `history` must be sorted newest first.
pub fn describe_previous_upgrade(history: &[PastUpgrade], context: &str, to: Version, now: Stamp) -> String {
    let matching = history.iter().filter(|past| past.to == to);
    let Some(past) = matching.min_by_key(|past| (!past.is_done, past.context == context)) else {
        return format!("{to}: no previous upgrade from this machine");
    };
    let outcome = if past.is_done { "completed" } else { "started but not completed" };
    format!("{to}: {outcome} on {} {} ago", past.context, format_rounded(now.since(past.ended)))
}
