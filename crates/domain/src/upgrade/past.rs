//! Reports whether an upgrade to a version has been performed before.

use crate::time::{Stamp, spoken};
use crate::version::Version;
use serde::{Deserialize, Serialize};

/// An upgrade that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastUpgrade {
    pub to: Version,
    pub context: String,
    pub is_done: bool,
    pub ended: Stamp,
}

/// Describes the most relevant earlier upgrade to `to`. Successful upgrades are preferred, then those of other
/// clusters. `history` must be sorted newest first.
pub fn done_before(known: &[PastUpgrade], context: &str, to: Version, now: Stamp) -> String {
    let same = known.iter().filter(|past| past.to == to);
    let Some(past) = same.min_by_key(|past| (!past.is_done, past.context == context)) else {
        return format!("{to}: never done before from this machine");
    };
    let how = if past.is_done { "done" } else { "begun, and not ended well," };
    format!("{to}: {how} on {} {} ago", past.context, spoken(now.since(past.ended)))
}
