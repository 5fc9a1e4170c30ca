//! Keeps the commands that are printed for a recorded run directed at that run's cluster.
//!
//! Recorded text was built for the context that was current at the time. Descriptions of open changes are
//! rebuilt from the run's data. Other text cannot be rebuilt, so readers check [`Record::missing_flags`]
//! before they print it.

use super::Record;
use super::legacy::subject;
use pitstop_domain::run::undo;
use pitstop_domain::{CommandTarget, Leftover, RunState, RunView};
use std::sync::Arc;

impl Record {
    /// Returns the target for commands about this run.
    pub fn command_target(&self) -> Arc<CommandTarget> {
        // A copy was read from the cluster in use; its header has the context name of another user's
        // kubeconfig.
        let current = CommandTarget::current();
        if self.copy.is_some() { current } else { current.for_context(&self.header.context) }
    }

    /// Returns the flags that commands in this run's recorded text need now, if they were recorded with
    /// different ones.
    pub fn missing_flags(&self) -> Option<String> {
        let needed = self.command_target().flags();
        let mut recorded =
            std::iter::once(&self.header).chain(&self.later_headers).map(|header| &header.command_flags);
        (!needed.is_empty() && recorded.any(|flags| *flags != needed)).then_some(needed)
    }

    /// Replaces recorded descriptions of open changes with ones that are built for the current target.
    pub(super) fn rebuild_descriptions(&self, changes: &mut [Leftover]) {
        let rebuilt = self.view.as_ref().map(|view| descriptions(view, self.state())).unwrap_or_default();
        for change in changes {
            let same = |new: &&Leftover| {
                new.change == change.change
                    && (change.change.is_some() || subject(&new.description) == subject(&change.description))
            };
            if let Some(new) = rebuilt.iter().find(same) {
                change.description.clone_from(&new.description);
            }
        }
    }
}

/// Node runs come first, because a roll repeats the recorded text of those that have ended.
fn descriptions(view: &RunView, end: RunState) -> Vec<Leftover> {
    let children = view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|node| node.child.as_deref());
    let ended = children.filter(|child| child.ended.is_some());
    ended
        .flat_map(|child| undo::collect_leftovers(child, child.state))
        .chain(undo::collect_leftovers(view, end))
        .collect()
}
