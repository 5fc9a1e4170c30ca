//! The operators that have their own way to move a pod. Any other is known by its status alone.
//!
//! The first match wins, so add a new entry before any whose labels its pods also carry.

use super::{Operator, Release, Stateless};
use crate::base::labels::Labels;

/// The known operators, in matching order.
pub(super) const OPERATORS: &[Operator] = &[
    Operator {
        name: "KubeVirt",
        labels: &[("kubevirt.io", "virt-launcher")],
        cluster_label: "vm.kubevirt.io/name",
        release: Release::OnRequest,
        when: "after the virtual machine has migrated; the rejected eviction triggers the live migration, if one is possible",
        loss: "the virtual machine is shut down instead of migrated",
        is_node_bound: false,
        commands: &[
            "kubectl get virtualmachineinstancemigrations -n {namespace}  # named kubevirt-evacuation-*",
            "virtctl evacuate-cancel vmi {cluster} -n {namespace}  # cancels the migration; uncordoning does not",
        ],
    },
    Operator {
        name: "Strimzi",
        labels: &[("strimzi.io/cluster", "")],
        cluster_label: "strimzi.io/cluster",
        release: Release::OnRequestTo("strimzi-drain-cleaner"),
        when: "by restarting the broker when that is safe; without its Drain Cleaner, annotate the pod first",
        loss: "topics at their minimum replica count are unavailable until the broker is back",
        is_node_bound: false,
        commands: &[
            "kubectl annotate pod {pod} -n {namespace} strimzi.io/manual-rolling-update=true  # after the cordon",
            "kubectl get kafka {cluster} -n {namespace} -o yaml  # the conditions show why it is waiting",
        ],
    },
    Operator {
        name: "CloudNativePG",
        labels: &[("cnpg.io/cluster", "")],
        cluster_label: "cnpg.io/cluster",
        release: Release::ToReplica {
            allow_downtime: "kubectl cnpg maintenance set -n {namespace} {cluster} --reusePVC  # for a single instance; \
                     causes downtime",
            undo: "kubectl cnpg maintenance unset -n {namespace} {cluster}  # afterward, to restore the PDB",
        },
        when: "after the cordon, once a replica on a schedulable node is promoted to primary",
        loss: "the instance stops without a switchover, and a failover can lose recent transactions",
        is_node_bound: false,
        commands: &[
            "kubectl cnpg status -n {namespace} {cluster}",
            "kubectl cnpg promote -n {namespace} {cluster} {standby}  # if it does not switch over automatically",
        ],
    },
    Operator {
        name: "Zalando's Postgres operator",
        labels: &[("application", "spilo"), ("cluster-name", "")],
        cluster_label: "cluster-name",
        release: Release::AfterCordon,
        when: "after the cordon, once the master runs on another node; it retries for 20 minutes",
        loss: "a failover instead of a switchover, so recent transactions may be lost",
        is_node_bound: false,
        commands: &[
            "kubectl get pods -n {namespace} -l cluster-name={cluster} -L spilo-role -o wide",
            "kubectl exec -it -n {namespace} {pod} -- patronictl switchover --candidate {standby}",
        ],
    },
    Operator {
        name: "ECK",
        labels: &[("elasticsearch.k8s.elastic.co/cluster-name", "")],
        cluster_label: "elasticsearch.k8s.elastic.co/cluster-name",
        release: Release::WhenDataIsSafe,
        when: "when cluster health is green; it then relaxes its PDB by one",
        loss: "indices without replicas are unavailable until the pod is back",
        is_node_bound: false,
        commands: &["kubectl get elasticsearch {cluster} -n {namespace}"],
    },
    Operator {
        name: "Rook",
        labels: &[("rook_cluster", "")],
        cluster_label: "rook_cluster",
        release: Release::WhenDataIsSafe,
        when: "when all placement groups are active+clean and this node's failure domain is the one being drained",
        loss: "if replicas in another failure domain are also down, volumes become unavailable and data may be lost",
        is_node_bound: true,
        commands: &[
            "kubectl get configmap rook-ceph-pdbstatemap -n {namespace} -o yaml  # see draining-failure-domain",
            "kubectl get cephcluster -n {namespace}",
        ],
    },
    Operator {
        name: "Longhorn",
        labels: &[("longhorn.io/component", "instance-manager")],
        cluster_label: "longhorn.io/node",
        release: Release::WhenDataIsSafe,
        when: "when the node's volumes are detached and none has its last healthy replica there; keep draining and wait",
        loss: "volumes in use lose their disks immediately, and this node may hold a volume's last healthy replica",
        is_node_bound: true,
        commands: &[
            "kubectl get volumes.longhorn.io -n {namespace} -o wide  # check for volumes attached to {node}",
            "kubectl get replicas.longhorn.io -n {namespace} -o wide",
        ],
    },
    Operator {
        name: "the Vitess operator",
        labels: &[("planetscale.com/component", "")],
        cluster_label: "planetscale.com/cluster",
        release: Release::Manual,
        when: "after a tablet drain is requested",
        loss: "an unplanned failover of the shard",
        is_node_bound: false,
        commands: &["kubectl annotate pod {pod} -n {namespace} drain.planetscale.com/started=maintenance"],
    },
    Operator {
        name: "the RabbitMQ operator",
        labels: &[("app.kubernetes.io/part-of", "rabbitmq")],
        cluster_label: "app.kubernetes.io/name",
        release: Release::WhileStopping,
        when: "immediately, but the pod terminates only when no queue depends on it, which can take hours",
        loss: "queues that lose quorum become unavailable; never shorten the grace period",
        is_node_bound: false,
        commands: &[
            "kubectl get rabbitmqcluster {cluster} -n {namespace} -o jsonpath='{.status.quorumStatus}'",
        ],
    },
];

/// Returns the local volumes in which a known operator keeps no state.
///
/// Of Rook's pods, only a monitor keeps state in an `emptyDir`; the others fill theirs at each start. An OSD on a
/// claim has only lock files on its host.
pub(super) fn stateless(labels: &Labels, has_claim: bool) -> Stateless {
    let is = |daemon: &str| {
        let app = labels.get("app").and_then(|app| app.strip_prefix("rook-ceph-"));
        labels.get("ceph_daemon_type") == Some(daemon)
            || app.and_then(|app| app.split('-').next()) == Some(daemon)
    };
    // The operator's own pod and its toolbox belong to no cluster.
    let is_rook = labels.contains_key("rook_cluster") || is("operator") || is("tools");
    if !is_rook || is("mon") {
        return Stateless::default();
    }

    // Only an OSD on a claim can be portable.
    let is_on_claim =
        has_claim || labels.contains_key("ceph.rook.io/pvc") || labels.get("portable") == Some("true");
    Stateless { empty_dirs: true, host_paths: is("osd") && is_on_claim }
}
