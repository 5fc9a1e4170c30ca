//! Identifies the node pool that a node belongs to.

use super::NodeRow;

/// The labels in which providers and tools store the name of a node's pool, in order of preference.
const POOL_LABELS: &[&str] = &[
    "karpenter.sh/nodepool",
    "karpenter.sh/provisioner-name",
    "eks.amazonaws.com/nodegroup",
    "alpha.eksctl.io/nodegroup-name",
    "cloud.google.com/gke-nodepool",
    AKS_POOL_LABEL,
    "agentpool",
    "doks.digitalocean.com/node-pool",
    "lke.linode.com/pool-id",
    "k8s.scaleway.com/pool-name",
    "worker.gardener.cloud/pool",
    "hypershift.openshift.io/nodePool",
    "kops.k8s.io/instancegroup",
    "cluster.x-k8s.io/deployment-name",
    "cluster.x-k8s.io/pool-name",
    "node.cluster.x-k8s.io/pool",
];

/// The pool label of Azure Kubernetes Service.
pub const AKS_POOL_LABEL: &str = "kubernetes.azure.com/agentpool";

/// The labels that administrators commonly use for their own pools.
const CUSTOM_POOL_LABELS: &[&str] = &["nodepool", "node-pool", "pool"];

impl NodeRow {
    /// Returns the name of the node's pool, if a label identifies one.
    pub fn pool(&self) -> Option<&str> {
        POOL_LABELS.iter().chain(CUSTOM_POOL_LABELS).find_map(|label| self.labels.get(label))
    }
}
