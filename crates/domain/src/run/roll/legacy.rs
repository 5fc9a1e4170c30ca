//! Reads the exclusions in journals of earlier versions, which stored only their text. These strings must
//! never change.

use super::{ExcludedNode, Exclusion};
use crate::base::ids::NodeName;
use serde::Deserialize;

/// An exclusion as any version has stored it.
#[derive(Deserialize)]
pub(super) struct StoredExclusion {
    node: NodeName,
    why: String,
    reason: Option<Exclusion>,
}

impl From<StoredExclusion> for ExcludedNode {
    fn from(stored: StoredExclusion) -> Self {
        let reason = stored.reason.unwrap_or_else(|| parse_reason(&stored.why));
        Self { node: stored.node, why: stored.why, reason }
    }
}

/// Recognizes the reasons that leave no work undone. All others have the same effect.
fn parse_reason(why: &str) -> Exclusion {
    match why.split_once(" nodes ") {
        // The text of an unknown need quotes the platform's limit after a colon.
        Some((platform, "have no machine" | "are replaced by their provider")) if !platform.contains(':') => {
            Exclusion::Platform
        }
        _ if why == "it has the label pitstop.dev/exclude" => Exclusion::Label,
        _ => Exclusion::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn stored_reason_wins_over_the_text_of_earlier_versions() {
        let label = "it has the label pitstop.dev/exclude";
        for (why, reason, expected) in [
            (label, None, Exclusion::Label),
            ("Fargate nodes have no machine", None, Exclusion::Platform),
            ("GKE Autopilot nodes are replaced by their provider", None, Exclusion::Platform),
            ("unknown whether it needs a reboot: Fargate nodes have no machine", None, Exclusion::Other),
            ("it was not Ready before this run", None, Exclusion::Other),
            (label, Some("out_of_service"), Exclusion::OutOfService),
            (label, Some("from_a_later_version"), Exclusion::Other),
        ] {
            let stored = json!({"node": "w1", "why": why, "reason": reason});
            assert_eq!(serde_json::from_value::<ExcludedNode>(stored).unwrap().reason, expected, "{why}");
        }
    }
}
