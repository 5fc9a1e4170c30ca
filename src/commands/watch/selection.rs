//! The `--selector` of `pitstop watch` and `pitstop nodes`.

use crate::domain::base::selector::{self, Selector};
use crate::domain::{Failure, FailureKind, NodeRow, Table};

/// The nodes that the user chose to watch.
pub struct NodeSelection {
    text: String,
    pub(in crate::commands) selector: Selector,
}

impl NodeSelection {
    /// Parses the value of `--selector`. Returns `None` if it is absent or empty, which selects all nodes.
    pub fn parse(text: Option<String>) -> Result<Option<Self>, Failure> {
        let Some(text) = text.filter(|text| !text.trim().is_empty()) else { return Ok(None) };
        let selector = selector::parse(&text).map_err(|reason| {
            Failure::new(FailureKind::Local, format!("invalid --selector {text:?}: {reason}"))
        })?;
        Ok(Some(Self { text, selector }))
    }

    /// Fails if no node matches, because a mistyped selector would otherwise wait forever.
    pub(super) fn require_match(&self, nodes: &Table<NodeRow>) -> Result<(), Failure> {
        if nodes.values().any(|row| self.selector.matches(&row.labels)) {
            return Ok(());
        }
        let failure = Failure::new(FailureKind::NotFound, format!("no nodes match --selector {}", self.text));
        Err(failure
            .with_hint(format!("list the labels with {}", crate::cmd!("kubectl get nodes --show-labels"))))
    }
}
