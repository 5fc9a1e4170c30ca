//! Interprets the labels, annotations and taints that update tools put on a node.

use crate::change::MARK;
use crate::mark::{Meaning, NodeMark};
use serde::{Deserialize, Serialize};

/// The update markers on one node, grouped by meaning.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// The marker that schedules the node for an update.
    pub to_come: Option<String>,
    /// The marker of a running update.
    pub at_work: Option<String>,
    /// The marker of a failed update.
    pub failed: Option<String>,
    /// Whether the node has the taint that a pitstop roll puts on all of its nodes at the start.
    pub is_listed: bool,
    /// Whether the node is being removed permanently by a scale-down.
    pub is_surplus: bool,
}

impl Marks {
    /// Groups a node's markers by meaning, ignoring those unrelated to updates.
    pub fn of(marks: &[NodeMark], taints: &[String]) -> Self {
        let first = |wanted: &[Meaning]| {
            marks.iter().find(|mark| wanted.contains(&mark.meaning)).map(ToString::to_string)
        };
        let is_listed = taints.iter().any(|taint| taint.starts_with(MARK));
        let ours = || is_listed.then(|| "pitstop: its turn is to come".to_owned());
        Self {
            to_come: first(&[Meaning::ToCome, Meaning::Wanted]).or_else(ours),
            at_work: first(&[Meaning::AtWork]),
            failed: first(&[Meaning::Failed]),
            is_listed,
            is_surplus: marks.iter().any(|mark| mark.meaning == Meaning::Surplus),
        }
    }

    /// Returns the name of the tool that set the markers, which is the text before the colon.
    pub fn tool(&self) -> Option<&str> {
        let word = self.at_work.as_ref().or(self.to_come.as_ref()).or(self.failed.as_ref())?;
        Some(word.split(':').next().unwrap_or(word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_sorted_by_what_they_mean() {
        let words =
            ["kops: scheduled for update", "cluster-autoscaler: to be deleted", "Cluster API: paused"];
        let marks = Marks::of(&words.map(NodeMark::from), &[]);
        assert_eq!(marks.to_come.as_deref(), Some("kops: scheduled for update"));
        assert_eq!((marks.tool(), marks.is_surplus), (Some("kops"), true));
        assert!(Marks::of(&["Karpenter: disrupted".into()], &[]).at_work.is_some());
        assert_eq!(Marks::of(&["Cluster API: paused".into()], &[]), Marks::default());
    }
}
