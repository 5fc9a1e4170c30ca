//! What a pod is to its node.

use crate::cluster::pod::PodRow;

impl PodRow {
    /// Returns `true` if the pod does work that ends, such as a Job or a pipeline step.
    ///
    /// The pods of some operators, such as virtual machines and Longhorn's instance managers, are never
    /// restarted either, but they are services.
    pub fn runs_to_completion(&self) -> bool {
        let is_service = || {
            matches!(self.owner_kind(), "VirtualMachineInstance" | "GameServer")
                || self.is_runner_listener()
                || self.operator().is_some()
        };
        self.owner_kind() == "Job" || self.may_exit && !is_service()
    }

    /// Returns whether an operator runs the pod for its node, as a storage system does for the node's disks.
    pub fn runs_for_node(&self) -> bool {
        let has_own_node = self.node_selector.contains_key("kubernetes.io/hostname")
            || self.owner.as_ref().is_some_and(|owner| !owner.is_builtin());
        // Rook pins its monitors too, but they form one service.
        has_own_node
            && self.labels.get("app") != Some("rook-ceph-mon")
            && crate::cluster::operators::Operator::from_labels(&self.labels)
                .is_some_and(|it| it.is_node_bound)
    }

    /// Returns whether the pod serves only its own node, so that the node's maintenance does not degrade it.
    pub fn is_node_agent(&self) -> bool {
        self.owner_kind() == "DaemonSet" || self.runs_for_node()
    }

    /// Returns `true` for a pod that only reserves capacity for an autoscaler, going by its priority and its
    /// name.
    pub fn is_placeholder(&self) -> bool {
        const USUAL_NAMES: [&str; 6] =
            ["overprovision", "placeholder", "balloon", "pause", "headroom", "capacity-res"];
        self.priority < 0
            && USUAL_NAMES
                .iter()
                .any(|word| self.key.name.contains(word) || self.priority_class.contains(word))
    }
}
