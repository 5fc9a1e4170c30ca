//! Interprets the labels, annotations and taints that update tools put on a node.

use crate::cluster::mark::{Meaning, NodeMark};
use crate::cluster::node::NodeRow;
use crate::cluster::temporary_change::SCHEDULED_TAINT;
use crate::cluster::update_tool::UpdateTool;
use serde::{Deserialize, Serialize};

/// The taint with which EKS keeps new pods off the outdated nodes of a node group.
const EKS_OUTDATED_TAINT: &str = "eks.amazonaws.com/nodegroup=unschedulable:";

/// The taints of a machine that its provider is about to take away.
const INTERRUPTION_TAINTS: [&str; 4] = [
    "aws-node-termination-handler/spot-itn",
    "aws-node-termination-handler/rebalance-recommendation",
    "aws-node-termination-handler/scheduled-maintenance",
    "cloud.google.com/impending-node-termination",
];

/// The update markers on one node, grouped by meaning.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateMarkers {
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
    /// Whether the provider is taking the machine away, which is no part of any update.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interrupted: bool,
    /// Whether Karpenter has tainted the node, which it drains without a cordon.
    #[serde(default, rename = "is_disrupted", skip_serializing_if = "std::ops::Not::not")]
    pub has_karpenter_taint: bool,
    /// Whether a tool's taint takes the place of a cordon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_scheduling: bool,
    /// The tool that set the markers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tool: Option<String>,
}

impl UpdateMarkers {
    pub(crate) fn of(row: &NodeRow) -> Self {
        Self { failed: row.tool_failure(), ..Self::classify(&row.foreign_locks, &row.taints) }
    }

    /// Groups a node's markers by meaning, ignoring those unrelated to updates.
    pub fn classify(marks: &[NodeMark], taints: &[String]) -> Self {
        if taints.iter().any(|taint| INTERRUPTION_TAINTS.iter().any(|key| taint.starts_with(key))) {
            return Self { is_surplus: true, is_interrupted: true, ..Self::default() };
        }

        let first = |meanings: &[Meaning]| marks.iter().find(|mark| meanings.contains(&mark.meaning));
        let is_listed = taints.iter().any(|taint| taint.starts_with(SCHEDULED_TAINT));
        let own_mark = is_listed.then(NodeMark::scheduled_by_pitstop);
        let to_come = first(&[Meaning::ToCome, Meaning::Wanted]).or(own_mark.as_ref());
        let at_work = first(&[Meaning::AtWork]);
        let failed = first(&[Meaning::Failed]);
        let tool = |mark: &NodeMark| if mark.tool.is_empty() { &mark.what } else { &mark.tool }.clone();
        let has_karpenter_taint = marks.iter().any(|mark| {
            UpdateTool::from_id(&mark.tool) == Some(UpdateTool::Karpenter) && mark.meaning == Meaning::AtWork
        });

        let is_outdated = taints.iter().any(|taint| taint.starts_with(EKS_OUTDATED_TAINT));
        let if_outdated = |text: &str| is_outdated.then(|| text.to_owned());
        Self {
            tool: at_work.or(to_come).or(failed).map(tool).or_else(|| if_outdated("EKS")),
            to_come: to_come.map(ToString::to_string).or_else(|| if_outdated("EKS: scheduled for update")),
            has_karpenter_taint,
            blocks_scheduling: has_karpenter_taint || is_outdated,
            at_work: at_work.map(ToString::to_string),
            failed: failed.map(ToString::to_string),
            is_listed,
            is_interrupted: false,
            is_surplus: marks.iter().any(|mark| mark.meaning == Meaning::Surplus),
        }
    }

    /// Returns the name of the tool that set the markers.
    pub fn tool(&self) -> Option<&str> {
        self.tool.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_markers_by_meaning() {
        let texts =
            ["kops: scheduled for update", "cluster-autoscaler: to be deleted", "Cluster API: paused"];
        let marks = UpdateMarkers::classify(&texts.map(NodeMark::from), &[]);
        assert_eq!(marks.to_come.as_deref(), Some("kops: scheduled for update"));
        assert_eq!((marks.tool(), marks.is_surplus), (Some("kops"), true));
        assert!(UpdateMarkers::classify(&["Karpenter: disrupted".into()], &[]).at_work.is_some());
        assert_eq!(UpdateMarkers::classify(&["Cluster API: paused".into()], &[]), UpdateMarkers::default());
    }
}
