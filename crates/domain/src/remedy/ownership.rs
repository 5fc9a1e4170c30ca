//! Restricts `skip-pod` and `skip-node` to drains and cordons that belong to this user.

use super::{Analysis, Condition, Met, Remedy};
use crate::cluster::node::NodeRow;

/// Why `holder` (`user@host`) must not uncordon `node`. Returns `None` if that user's pitstop cordoned it and
/// no other tool uses it.
pub fn foreign_cordon(node: &NodeRow, holder: &str) -> Option<String> {
    let name = &node.name;
    if let Some(mark) = node.foreign_locks.iter().find(|mark| mark.meaning.is_in_use()) {
        return Some(format!("another tool is working on {name} ({mark})"));
    }
    match &node.cordon {
        _ if !node.cordoned => Some(format!("{name} is not cordoned")),
        Some(note) if note.run.is_none() || note.holder != holder => {
            Some(format!("{name} was cordoned by {}", note.holder))
        }
        Some(note) if note.prior_cordoned != Some(true) => None,
        _ => Some(format!("{name} was cordoned by another user or tool")),
    }
}

impl Analysis {
    /// Marks `skip-pod` and `skip-node` as unavailable, with the reason, unless the drain belongs to
    /// `holder`.
    ///
    /// `node` is the node of the first target. `is_draining` is whether a run of this process is draining it;
    /// `skip-node` then aborts that run, which reverts only its own cordon.
    pub fn restrict_skips(&mut self, node: Option<&NodeRow>, holder: &str, is_draining: bool) {
        if is_draining {
            return;
        }

        let foreign =
            node.map_or_else(|| Some("node not found".to_owned()), |node| foreign_cordon(node, holder));
        for offer in &mut self.offers {
            let why = match (offer.remedy, &foreign) {
                (Remedy::SkipNode | Remedy::SkipPod, Some(why)) => why.clone(),
                (Remedy::SkipPod, None) => "only the console running the drain can skip a pod".to_owned(),
                _ => continue,
            };
            let what = "the drain belongs to this session".to_owned();
            offer.conditions.insert(0, Condition { what, met: Met::No, why });
        }
    }
}
