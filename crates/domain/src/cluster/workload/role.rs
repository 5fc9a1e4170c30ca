//! What a pod is to its node. Plans, drains, checks and `watch` share this rule.

use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;

/// Each pod has exactly one role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodRole {
    /// It serves clients wherever it runs.
    Application,
    /// It serves only its own node, so the maintenance of that node does not degrade it.
    NodeAgent,
    /// It does work that ends, such as a Job or a pipeline step.
    FiniteWork,
    /// It only reserves capacity for an autoscaler.
    Placeholder,
}

impl PodRow {
    pub fn role(&self) -> PodRole {
        if self.owner_kind() == "Job" {
            PodRole::FiniteWork
        } else if self.owner_kind() == "DaemonSet" || is_operators_pod_of_node(self) {
            PodRole::NodeAgent
        } else if has_placeholder_name(self) {
            PodRole::Placeholder
        } else if self.may_exit && !is_service_without_restarts(self) {
            PodRole::FiniteWork
        } else {
            PodRole::Application
        }
    }

    pub fn runs_to_completion(&self) -> bool {
        self.role() == PodRole::FiniteWork
    }

    pub fn is_node_agent(&self) -> bool {
        self.role() == PodRole::NodeAgent
    }

    pub fn is_placeholder(&self) -> bool {
        self.role() == PodRole::Placeholder
    }
}

/// Returns whether an operator runs the pod for its node, as a storage system does for the node's disks.
fn is_operators_pod_of_node(pod: &PodRow) -> bool {
    let has_own_node = pod.node_selector.contains_key("kubernetes.io/hostname")
        || pod.owner.as_ref().is_some_and(|owner| !owner.is_builtin());
    // Rook pins its monitors too, but they form one service.
    has_own_node
        && pod.labels.get("app") != Some("rook-ceph-mon")
        && Operator::from_labels(&pod.labels).is_some_and(|operator| operator.is_node_bound)
}

fn has_placeholder_name(pod: &PodRow) -> bool {
    const USUAL_NAMES: [&str; 6] =
        ["overprovision", "placeholder", "balloon", "pause", "headroom", "capacity-res"];
    pod.priority < 0
        && USUAL_NAMES.iter().any(|word| pod.key.name.contains(word) || pod.priority_class.contains(word))
}

/// The pods of some operators, such as virtual machines, are never restarted, and are not meant to end either.
fn is_service_without_restarts(pod: &PodRow) -> bool {
    matches!(pod.owner_kind(), "VirtualMachineInstance" | "GameServer")
        || pod.is_runner_listener()
        || pod.operator().is_some()
}
