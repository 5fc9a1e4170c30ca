//! The ID of every check and finding, and the table of their properties.

use super::{Gate, Unacceptable, Verdict};
use crate::base::offender::Offender;
use crate::base::time::Stamp;
use crate::cluster::kept_answers::ALL_UNKNOWN_EMPTY_DIRS;
use crate::cluster::workload::apps::Application;
use crate::health::finding::Severity;
use Acceptance::{AfterReboot, Always, BeforeReboot, Never};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What evaluates a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateGroup {
    /// A rule of the engine, on the state of the cluster or its hosts.
    Check,
    /// A rule of the version skew policy, of kubeadm or of etcd, before an upgrade.
    Upgrade,
    /// A step, which reports it only when it fails.
    Finding,
}

/// When the user may accept a failure, and why not at other times.
#[derive(Clone, Copy)]
enum Acceptance {
    Always,
    BeforeReboot(Unacceptable),
    AfterReboot(Unacceptable),
    Never(Unacceptable),
}

/// How a run treats a failure over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// It may clear without intervention.
    Transient,
    /// Waiting does not clear it.
    Lasting,
    /// A definite failure cannot be accepted, although an unknown result can.
    Final,
}

/// One row of the table, without its name.
struct GateProperties(GateGroup, Severity, Acceptance, Persistence, &'static str);

macro_rules! gate_ids {
    ($($id:ident = $name:literal, $group:ident, $weight:ident, $accept:expr, $lasts:ident: $text:literal;)*) => {
        /// Identifies a check or finding. Serializes and displays as its stable name, such as `etcd-quorum`.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum GateId {
            $($id,)*
            /// A user-defined health check. Holds its full name, such as `health:ceph`.
            Health(String),
            /// One of [`SCOPED`] for one object. Holds its full name, such as `operator-health:data/db`.
            Scoped(String),
            /// A name that this version does not know. It stops a run and cannot be accepted.
            Unknown(String),
        }

        impl GateId {
            const KNOWN: &[Self] = &[$(Self::$id),*];

            /// Returns the stable name, as used in journals, in JSON output and by `--accept`.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$id => $name,)*
                    Self::Health(name) | Self::Scoped(name) | Self::Unknown(name) => name,
                }
            }

            fn row(&self) -> GateProperties {
                match self {
                    $(Self::$id => GateProperties(GateGroup::$group, Severity::$weight, $accept, Persistence::$lasts, $text),)*
                    Self::Health(_) => Self::HealthCheck.row(),
                    Self::Scoped(_) => self.general().row(),
                    Self::Unknown(_) => GateProperties(GateGroup::Check, Severity::Stops, Never(Unacceptable::Unlisted), Persistence::Transient, ""),
                }
            }
        }
    };
}

// Within a group, the order of the rows is the order in plans and messages.
gate_ids! {
    Api = "api", Check, StopsUnlessAccepted, Always, Transient: "every API server is ready (/readyz)";
    ApiEndpoints = "api-endpoints", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "the kubernetes Service has one endpoint per control-plane node";
    ApiBackends = "api-backends", Check, StopsUnlessAccepted, Always, Transient: "the node is not the last of the API endpoint's backends";
    KubeletServer = "kubelet-server", Check, StopsUnlessAccepted, Always, Lasting: "no other node's kubelet uses only this node's API server";
    Leaders = "leaders", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "the controller manager and scheduler leaders are renewing their leases";
    Permissions = "permissions", Check, StopsUnlessAccepted, Always, Lasting: "the user has all RBAC permissions required for the run";
    Safeguards = "safeguards", Check, Stops, Never(Unacceptable::Unlisted), Lasting: "every configured safeguard and command can take effect";
    Locks = "locks", Check, Stops, Never(Unacceptable::Lock), Lasting: "no other maintenance is in progress on this cluster";
    Leftovers = "leftovers", Check, Advisory, Never(Unacceptable::Unlisted), Lasting: "no stopped run has left a temporary change in effect";
    Cordons = "cordons", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "no node is cordoned";
    Node = "node", Check, StopsUnlessAccepted, BeforeReboot(Unacceptable::Node), Transient: "the node is Ready and has a recent heartbeat";
    NodeLost = "node-lost", Check, Stops, Never(Unacceptable::Alive), Lasting: "the node is lost (not Ready, no heartbeat, host unreachable and powered off)";
    BootId = "boot-id", Check, Stops, Never(Unacceptable::Boot), Transient: "the node has rebooted (kubelet and host report a new boot ID)";
    ControlPlanes = "control-planes", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "all other control-plane nodes are Ready and have a recent heartbeat";
    Provisioner = "provisioner", Check, StopsUnlessAccepted, Always, Lasting: "the provisioner would make no other changes";
    Workers = "workers", Check, StopsUnlessAccepted, Always, Transient: "all workers are Ready, ignoring pre-existing failures";
    Steady = "steady", Check, StopsUnlessAccepted, Always, Transient: "no node is flapping or under resource pressure";
    NodeConditions = "node-conditions", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "no node reports a problem condition";
    NodeRestored = "node-restored", Check, StopsUnlessAccepted, Always, Transient: "the node has the resources, conditions, taints and DaemonSet pods that it had before";
    VolumeMounts = "volume-mounts", Check, StopsUnlessAccepted, Always, Transient: "the mounts that held the node's volumes are back";
    // Except before the reboot of a control-plane node, which the engine refuses.
    StaticPods = "static-pods", Check, StopsUnlessAccepted, Always, Transient: "all control-plane static pods are Ready, match their manifests and are not restarting";
    CriticalPods = "critical-pods", Check, StopsUnlessAccepted, Always, Transient: "all system-critical pods are Ready, ignoring pre-existing failures";
    Network = "network", Check, Stops, Never(Unacceptable::Node), Transient: "pod network agents are running on all required nodes";
    PodNetwork = "pod-network", Check, StopsUnlessAccepted, Always, Transient: "connections through the pod network work as they did before the maintenance";
    Dns = "dns", Check, StopsUnlessAccepted, Always, Transient: "cluster DNS has a ready endpoint";
    Budgets = "budgets", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "no PodDisruptionBudget blocks all evictions, is broken or overlaps another";
    Claims = "claims", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "no running pod uses a claim that is being deleted or has lost its volume";
    HostIdentity = "host-identity", Check, Stops, Never(Unacceptable::Identity), Lasting: "the host reached over SSH is this node";
    HostReady = "host-ready", Check, Stops, Never(Unacceptable::Host), Lasting: "the SSH user can reboot the host and nothing blocks the reboot";
    NextBoot = "next-boot", Check, StopsUnlessAccepted, Always, Lasting: "no failure is predicted for the next boot of the host";
    EtcdMember = "etcd-member", Check, Stops, Never(Unacceptable::Quorum), Transient: "the node's etcd member or its replacement is healthy and caught up";
    EtcdQuorum = "etcd-quorum", Check, Stops, Never(Unacceptable::Quorum), Transient: "etcd can lose a member";
    EtcdHealthy = "etcd-healthy", Check, Stops, Never(Unacceptable::Quorum), Transient: "etcd is healthy (no errors, stable leader, no lagging members)";
    EtcdRead = "etcd-read", Check, Stops, Never(Unacceptable::Quorum), Transient: "a quorum read succeeds through another member or the node's own";
    EtcdHash = "etcd-hash", Check, Stops, Never(Unacceptable::Quorum), Transient: "all etcd members have the same keys";
    EtcdBackup = "etcd-backup", Check, StopsUnlessAccepted, Always, Lasting: "a recent scheduled etcd backup exists";
    HealthCheck = "health-check", Check, StopsUnlessAccepted, Always, Transient: "the configured health check passes";
    OperatorHealth = "operator-health", Check, StopsUnlessAccepted, Always, Transient: "the operators of the node's stateful pods report no failure, and afterward nothing worse than before";
    Alerts = "alerts", Check, StopsUnlessAccepted, Always, Transient: "no alert that blocks maintenance is firing";
    AlreadyDisrupted = "already-disrupted", Check, StopsUnlessAccepted, Always, Transient: "the health checks pass although the node is already down or drained";
    HostAccess = "host-access", Check, StopsUnlessAccepted, Always, Transient: "every host is reachable over SSH, is the expected machine, and can be rebooted";
    UpgradeHosts = "upgrade-hosts", Check, StopsUnlessAccepted, Always, Transient: "every host can download and store the packages and run the new kubelet";
    VersionSkew = "version-skew", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "component versions are compatible";
    ControlPlanesAlike = "control-planes-alike", Check, Advisory, Never(Unacceptable::Unlisted), Transient: "all control-plane nodes run the same versions and flags";
    EtcdQuota = "etcd-quota", Check, Stops, Never(Unacceptable::Unlisted), Transient: "every etcd member will be below its quota";
    EtcdDisk = "etcd-disk", Check, Stops, Never(Unacceptable::Unlisted), Transient: "each member's disk has space for a second copy of its data";
    EtcdPause = "etcd-pause", Check, Stops, Never(Unacceptable::Unlisted), Transient: "no member is blocked long enough to fail its liveness probe";

    Kubeadm = "kubeadm", Upgrade, Stops, Never(Unacceptable::Version), Transient: "kubeadm manages the cluster";
    KnownMinor = "K3-known-minor", Upgrade, StopsUnlessAccepted, Always, Transient: "the upgrade rules for the target minor version are known";
    OneMinor = "V7-one-minor", Upgrade, Stops, Never(Unacceptable::Version), Transient: "the API servers are upgraded by at most one minor version";
    NoDowngrade = "U2-no-downgrade", Upgrade, Stops, Never(Unacceptable::Version), Transient: "no component is downgraded";
    ApiServers = "V1-api-servers", Upgrade, Stops, Never(Unacceptable::Version), Transient: "the API servers are within one minor version of each other";
    Kubelets = "V2-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "every kubelet is compatible with the current API servers";
    ControlPlaneFirst = "V2-control-plane-first", Upgrade, Stops, Never(Unacceptable::Version), Transient: "all API servers reach the target minor version before any worker";
    KubeProxies = "V3-kube-proxies", Upgrade, Stops, Never(Unacceptable::Version), Transient: "every kube-proxy is compatible with the current API servers";
    ProxiesBesideKubelets = "V4-proxies-beside-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "kube-proxy is compatible with the kubelet on each node";
    Controllers = "V5-controllers", Upgrade, Stops, Never(Unacceptable::Version), Transient: "controller managers and schedulers match the API server minor version or are one behind";
    OldKubelets = "V9-old-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "no kubelet is too old for the target version";
    ControlPlanePods = "control-plane-pods", Upgrade, Stops, Never(Unacceptable::Version), Transient: "all control-plane pods are running";
    Webhooks = "V11-webhooks", Upgrade, StopsUnlessAccepted, Always, Transient: "webhooks accept new resource versions";
    RemovedApis = "removed-apis", Upgrade, StopsUnlessAccepted, Always, Transient: "no client requests APIs that are removed in the target version";
    EtcdUpgrade = "E2-etcd", Upgrade, StopsUnlessAccepted, Always, Final: "etcd is ready for the version bundled with the target release";

    PodsRefused = "pods-refused", Finding, Stops, Never(Unacceptable::Unlisted), Transient: "all pods can be evicted with these options";
    DrainBlocked = "drain-blocked", Finding, StopsUnlessAccepted, Always, Transient: "no eviction on the node is blocked";
    NoNode = "no-node", Finding, StopsUnlessAccepted, Always, Transient: "all evicted pods can be rescheduled";
    CannotStart = "cannot-start", Finding, StopsUnlessAccepted, Always, Transient: "the replacements of all evicted pods would be admitted and find what they reference";
    LastReplica = "last-replica", Finding, StopsUnlessAccepted, Always, Transient: "the last Ready pod of each application has somewhere to go";
    EmptyDir = "emptydir", Finding, StopsUnlessAccepted, Always, Transient: "no eviction erases an emptyDir that may hold data";
    HostData = "host-data", Finding, StopsUnlessAccepted, Always, Transient: "no pod moves away from its hostPath data";
    Successor = "successor", Finding, StopsUnlessAccepted, Always, Transient: "each workload that --surge covers gets a Ready successor before its eviction";
    MembersDown = "members-down", Finding, StopsUnlessAccepted, Always, Transient: "all other members are Ready when a remedy takes a pod past its PDB";
    OperatorBypass = "operator-bypass", Finding, StopsUnlessAccepted, Always, Transient: "no remedy bypasses an operator's own procedure";
    JobFails = "job-fails", Finding, StopsUnlessAccepted, Always, Transient: "no Job fails because its pod is evicted";
    BehindAnother = "behind-another", Finding, StopsUnlessAccepted, Always, Transient: "the earlier pods of each StatefulSet are Ready";
    Preemption = "preemption", Finding, StopsUnlessAccepted, Always, Transient:
        "no replacement preempts a pod past its PodDisruptionBudget";
    Applications = "applications", Finding, StopsUnlessAccepted, Always, Transient: "the applications have as many Ready pods as before";
    BackupCopy = "backup-copy", Finding, StopsUnlessAccepted, Always, Transient: "the backup and its copies are stored off the node";
    PodsLeft = "pods-left", Finding, StopsUnlessAccepted, Always, Transient: "only DaemonSet and static pods remain on the node";
    PodsRunning = "pods-running", Finding, StopsUnlessAccepted, Always, Transient: "the pods that a drain waits for finish in time";
    VolumesAttached = "volumes-attached", Finding, StopsUnlessAccepted, Always, Transient: "the volumes of the evicted pods are detached from the node";
    NodeChanged = "node-changed", Finding, StopsUnlessAccepted, Always, Transient: "no other user or tool has changed the node";
    LastCheck = "last-check", Finding, StopsUnlessAccepted, Always, Transient: "there are no unexpected changes since maintenance began";
    // The PDB allows these evictions, and the pods recover when the node returns.
    WaitsForNode = "waits-for-node", Finding, Advisory, Never(Unacceptable::Unlisted), Transient: "all evicted pods can run on other nodes during maintenance";
    // The drain itself settles this, within its timeout and before any irreversible step.
    DrainUnclear = "drain-unclear", Finding, Advisory, Never(Unacceptable::Unlisted), Transient: "the drain forecast is conclusive for all pods";
    NodesAway = "nodes-away", Finding, Advisory, Never(Unacceptable::Unlisted), Transient: "all other workers are Ready";
    NoWindow = "no-window", Finding, StopsUnlessAccepted, Always, Transient: "the run ends within the maintenance window";
}

const HEALTH_PREFIX: &str = "health:";
/// The checks that can be accepted for one object.
const SCOPED: [GateId; 4] = [GateId::OperatorHealth, GateId::LastReplica, GateId::EmptyDir, GateId::HostData];

impl GateId {
    /// Returns the ID of the user-defined health check with this name.
    pub fn for_health_check(name: &str) -> Self {
        Self::Health(format!("{HEALTH_PREFIX}{name}"))
    }

    /// Returns the ID that accepts `operator-health` for the custom resources with this name.
    pub fn for_owner(namespace: &str, name: &str) -> Self {
        Self::OperatorHealth.scoped_to(namespace, name)
    }

    /// Returns the ID that accepts this check for the application `app` alone.
    #[must_use]
    pub fn for_app(&self, app: &Application) -> Self {
        self.scoped_to(&app.namespace, &app.name)
    }

    /// Returns the ID that accepts this check for the applications of `namespace`.
    #[must_use]
    pub fn for_namespace(&self, namespace: &str) -> Self {
        self.scoped_to(namespace, "*")
    }

    /// Returns `emptydir:*`, which accepts the unknown volumes of all namespaces.
    pub fn all_unknown_empty_dirs() -> Self {
        Self::Scoped(ALL_UNKNOWN_EMPTY_DIRS.to_owned())
    }

    /// Returns `NAMESPACE/*` for an ID that is limited to one application.
    pub fn wildcard(&self) -> Option<Self> {
        let (namespace, _) = self.as_str().split_once(':')?.1.split_once('/')?;
        let check = self.general();
        matches!(check, Self::LastReplica | Self::EmptyDir | Self::HostData)
            .then(|| check.for_namespace(namespace))
    }

    #[must_use]
    pub fn scoped_to(&self, namespace: &str, name: &str) -> Self {
        Self::Scoped(format!("{self}:{namespace}/{name}"))
    }

    /// Returns the check that `name` limits to one object, or tries to.
    pub fn scope_of(name: &str) -> Option<Self> {
        let (check, _) = name.split_once(':')?;
        SCOPED.into_iter().find(|id| id.as_str() == check)
    }

    /// Returns the ID under which this check is documented, which for example all user-defined checks share.
    #[must_use]
    pub fn general(&self) -> Self {
        match self {
            Self::Health(_) => Self::HealthCheck,
            Self::Scoped(name) => Self::scope_of(name).unwrap_or_else(|| Self::Unknown(name.clone())),
            other => other.clone(),
        }
    }

    /// Returns the IDs of a group in table order.
    pub fn all_in(group: GateGroup) -> impl Iterator<Item = Self> {
        Self::KNOWN.iter().filter(move |id| id.group() == group).cloned()
    }

    /// Formats `ids` as a comma-separated list.
    pub fn join(ids: &[Self]) -> String {
        ids.iter().map(Self::as_str).collect::<Vec<_>>().join(", ")
    }

    /// Returns what evaluates this check.
    pub fn group(&self) -> GateGroup {
        self.row().0
    }

    /// Returns the effect of a failure on a run.
    pub fn weight(&self) -> Severity {
        self.row().1
    }

    /// Returns why a failure cannot be accepted, or `None` if it can.
    ///
    /// Nothing that makes a reboot unsafe can be accepted before it. After it, checks of the other nodes can
    /// be accepted, because making this node schedulable does not harm them.
    pub fn unacceptable(&self, is_after_reboot: bool) -> Option<Unacceptable> {
        match self.row().2 {
            Always => None,
            BeforeReboot(why) => is_after_reboot.then_some(why),
            AfterReboot(why) => (!is_after_reboot).then_some(why),
            Never(why) => Some(why),
        }
    }

    /// Returns how a run treats a failure over time.
    pub fn persistence(&self) -> Persistence {
        self.row().3
    }

    /// Returns the condition under which the check passes.
    pub fn description(&self) -> &'static str {
        self.row().4
    }

    /// Builds a result of this check with its standard description.
    pub fn gate(&self, verdict: Verdict, evidence: impl Into<String>, at: Stamp) -> Gate {
        Gate::new(self.clone(), self.description(), verdict, evidence, at)
    }

    /// Builds a failed result of this check with its standard description.
    pub fn failed(&self, offenders: Vec<Offender>, at: Stamp) -> Gate {
        Gate::failed(self.clone(), self.description(), offenders, at)
    }

    /// Builds a result that passes with `evidence` if there are no offenders, and fails otherwise.
    pub fn result(&self, offenders: Vec<Offender>, evidence: impl Into<String>, at: Stamp) -> Gate {
        if offenders.is_empty() {
            self.gate(Verdict::Passed, evidence, at)
        } else {
            self.failed(offenders, at)
        }
    }
}

impl<T: AsRef<str>> From<T> for GateId {
    fn from(name: T) -> Self {
        if let Some(check) = name.as_ref().strip_prefix(HEALTH_PREFIX).filter(|check| !check.is_empty()) {
            return Self::for_health_check(check);
        }
        if name.as_ref() == ALL_UNKNOWN_EMPTY_DIRS {
            return Self::all_unknown_empty_dirs();
        }
        if let Some(check) = Self::scope_of(name.as_ref())
            && let Some((_, path)) = name.as_ref().split_once(':')
            && let [namespace, owner] = path.split('/').collect::<Vec<_>>()[..]
            && !namespace.is_empty()
            && !owner.is_empty()
        {
            return check.scoped_to(namespace, owner);
        }

        let known = Self::KNOWN.iter().find(|id| id.as_str() == name.as_ref());
        known.cloned().unwrap_or_else(|| Self::Unknown(name.as_ref().to_owned()))
    }
}

impl From<GateId> for String {
    fn from(id: GateId) -> Self {
        id.as_str().to_owned()
    }
}

impl PartialEq<&str> for GateId {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

impl fmt::Display for GateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_including_unknown_ones() {
        let others = [
            GateId::for_owner("data", "db"),
            GateId::LastReplica.scoped_to("shop", "cart"),
            GateId::all_unknown_empty_dirs(),
            GateId::Unknown("from-a-newer-version".into()),
        ];
        for id in GateId::KNOWN.iter().cloned().chain(others) {
            let json = serde_json::to_string(&id).unwrap();
            assert_eq!(json, format!("\"{id}\""));
            assert_eq!(serde_json::from_str::<GateId>(&json).unwrap(), id);
        }
    }
}
