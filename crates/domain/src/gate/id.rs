//! The ID of every check and finding, and the table of their properties.

use super::{Gate, Offender, Unacceptable, Verdict};
use crate::finding::Severity;
use crate::time::Stamp;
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
            /// A name that this version does not know. It stops a run and cannot be accepted.
            Unknown(String),
        }

        impl GateId {
            const KNOWN: &[Self] = &[$(Self::$id),*];

            /// Returns the stable name, as used in journals, in JSON output and by `--accept`.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$id => $name,)*
                    Self::Unknown(name) => name,
                }
            }

            fn row(&self) -> GateProperties {
                match self {
                    $(Self::$id => GateProperties(GateGroup::$group, Severity::$weight, $accept, Persistence::$lasts, $text),)*
                    Self::Unknown(_) => GateProperties(GateGroup::Check, Severity::Stops, Never(Unacceptable::Unlisted), Persistence::Transient, ""),
                }
            }
        }
    };
}

// Within a group, the order of the rows is the order in plans and messages.
gate_ids! {
    Api = "api", Check, StopsYes, Always, Transient: "every API server is ready (/readyz)";
    ApiEndpoints = "api-endpoints", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "the Service kubernetes has one address per control-plane node";
    Leaders = "leaders", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "controller manager and scheduler have leaders that renew their leases";
    Permissions = "permissions", Check, StopsYes, Always, Lasting: "the API server allows all that the run will do";
    Locks = "locks", Check, Stops, Never(Unacceptable::Lock), Lasting: "nobody else does maintenance on this cluster";
    Cordons = "cordons", Check, Word, Never(Unacceptable::Unlisted), Transient: "no node is cordoned";
    Node = "node", Check, StopsYes, BeforeReboot(Unacceptable::Node), Transient: "the node is Ready, with a fresh heartbeat";
    NodeLost = "node-lost", Check, Stops, Never(Unacceptable::Alive), Lasting: "the node is lost: not Ready, without a heartbeat, its host silent and without power";
    BootId = "boot-id", Check, Stops, Never(Unacceptable::Boot), Transient: "the node has rebooted: its kubelet and its host report a new boot id";
    ControlPlanes = "control-planes", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "every other control-plane node is Ready, with a fresh heartbeat";
    Provisioner = "provisioner", Check, StopsYes, Always, Lasting: "the provisioner would change nothing else";
    Workers = "workers", Check, StopsYes, Always, Transient: "every worker is Ready, except those that were not before";
    Steady = "steady", Check, StopsYes, Always, Transient: "no node is unstable, and none is under pressure";
    StaticPods = "static-pods", Check, Stops, AfterReboot(Unacceptable::ControlPlane), Transient: "every static pod of the control planes is Ready, of its manifest, and does not restart";
    CriticalPods = "critical-pods", Check, StopsYes, Always, Transient: "every system-critical pod is Ready, except those that were not before";
    Network = "network", Check, Stops, Never(Unacceptable::Node), Transient: "the pod network's agents run where they have to";
    Dns = "dns", Check, StopsYes, Always, Transient: "the cluster's name service has an address that is ready";
    Budgets = "budgets", Check, Word, Never(Unacceptable::Unlisted), Transient: "no disruption budget forbids every disruption, is broken, or shares its pods with another";
    HostIdentity = "host-identity", Check, Stops, Never(Unacceptable::Identity), Lasting: "the host that answers over SSH is this node";
    HostReady = "host-ready", Check, Stops, Never(Unacceptable::Host), Lasting: "the host may be asked to reboot, and nothing on it prevents that";
    EtcdMember = "etcd-member", Check, Stops, Never(Unacceptable::Quorum), Transient: "the node's etcd member is back, or the new one is there: healthy, caught up";
    EtcdQuorum = "etcd-quorum", Check, Stops, Never(Unacceptable::Quorum), Transient: "etcd can lose a member";
    EtcdHealthy = "etcd-healthy", Check, Stops, Never(Unacceptable::Quorum), Transient: "etcd is healthy: no errors, one stable leader, nobody far behind";
    EtcdRead = "etcd-read", Check, Stops, Never(Unacceptable::Quorum), Transient: "a read that needs a quorum works, through another member or the node's own member";
    EtcdHash = "etcd-hash", Check, Stops, Never(Unacceptable::Quorum), Transient: "all etcd members hold the same keys";
    EtcdBackup = "etcd-backup", Check, StopsYes, Always, Lasting: "a scheduled backup of etcd is fresh";
    HostAccess = "host-access", Check, StopsYes, Always, Transient: "every host is reachable over SSH, is the expected machine, and can be rebooted";
    UpgradeHosts = "upgrade-hosts", Check, StopsYes, Always, Transient: "every host gets its packages, has room for them, and can run the new kubelet";
    VersionSkew = "version-skew", Check, Word, Never(Unacceptable::Unlisted), Transient: "the versions of the components fit each other";
    ControlPlanesAlike = "control-planes-alike", Check, Word, Never(Unacceptable::Unlisted), Transient: "all control planes run the same versions with the same flags";
    EtcdQuota = "etcd-quota", Check, Stops, Never(Unacceptable::Unlisted), Transient: "every etcd member ends up below its quota";
    EtcdDisk = "etcd-disk", Check, Stops, Never(Unacceptable::Unlisted), Transient: "each member's disk has space for a second copy of its data";
    EtcdPause = "etcd-pause", Check, Stops, Never(Unacceptable::Unlisted), Transient: "no member is blocked long enough to fail its liveness probe";

    Kubeadm = "kubeadm", Upgrade, Stops, Never(Unacceptable::Version), Transient: "kubeadm manages the cluster";
    KnownMinor = "K3-known-minor", Upgrade, StopsYes, Always, Transient: "the rules of the target's minor are known";
    OneMinor = "V7-one-minor", Upgrade, Stops, Never(Unacceptable::Version), Transient: "the API servers go at most one minor up";
    NoDowngrade = "U2-no-downgrade", Upgrade, Stops, Never(Unacceptable::Version), Transient: "nothing is downgraded";
    ApiServers = "V1-api-servers", Upgrade, Stops, Never(Unacceptable::Version), Transient: "the API servers are within one minor of each other";
    Kubelets = "V2-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "each kubelet fits the API servers of now";
    ControlPlaneFirst = "V2-control-plane-first", Upgrade, Stops, Never(Unacceptable::Version), Transient: "every API server has the target's minor before a worker gets it";
    KubeProxies = "V3-kube-proxies", Upgrade, Stops, Never(Unacceptable::Version), Transient: "each kube-proxy fits the API servers of now";
    ProxiesBesideKubelets = "V4-proxies-beside-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "kube-proxy fits the kubelet of each node";
    Controllers = "V5-controllers", Upgrade, Stops, Never(Unacceptable::Version), Transient: "controller managers and schedulers are of the API servers' minor, or one behind";
    OldKubelets = "V9-old-kubelets", Upgrade, Stops, Never(Unacceptable::Version), Transient: "no kubelet is too old for the target";
    ControlPlanePods = "control-plane-pods", Upgrade, Stops, Never(Unacceptable::Version), Transient: "every control-plane pod runs";
    Webhooks = "V11-webhooks", Upgrade, StopsYes, Always, Transient: "webhooks take new versions of resources";
    RemovedApis = "removed-apis", Upgrade, StopsYes, Always, Transient: "nobody asks for API versions that the target does not have";
    EtcdUpgrade = "E2-etcd", Upgrade, StopsYes, Always, Final: "etcd is ready for the version that the target brings";

    PodsRefused = "pods-refused", Finding, Stops, Never(Unacceptable::Unlisted), Transient: "every pod may be moved with these options";
    DrainBlocked = "drain-blocked", Finding, StopsYes, Always, Transient: "every pod of the node can go";
    NoNode = "no-node", Finding, StopsYes, Always, Transient: "every pod that moves finds a node";
    JobFails = "job-fails", Finding, StopsYes, Always, Transient: "no Job fails because its pod is stopped";
    BehindAnother = "behind-another", Finding, StopsYes, Always, Transient: "the earlier pods of each StatefulSet are Ready";
    Applications = "applications", Finding, StopsYes, Always, Transient: "the applications have as many Ready pods as before";
    BackupCopy = "backup-copy", Finding, StopsYes, Always, Transient: "the backup and its copies are stored off the node";
    PodsLeft = "pods-left", Finding, StopsYes, Always, Transient: "only pods of DaemonSets and static pods are on the node";
    NodeChanged = "node-changed", Finding, StopsYes, Always, Transient: "nobody else has changed the node meanwhile";
    LastCheck = "last-check", Finding, StopsYes, Always, Transient: "everything is as it was before the node was touched";
    // a budget allows these, and the return of the node puts them right
    WaitsForNode = "waits-for-node", Finding, Word, Never(Unacceptable::Unlisted), Transient: "every pod that moves runs elsewhere meanwhile";
    // the drain finds out, within its time limit and before anything that cannot be undone
    DrainUnclear = "drain-unclear", Finding, Word, Never(Unacceptable::Unlisted), Transient: "it is clear that every pod can go";
    NodesAway = "nodes-away", Finding, Word, Never(Unacceptable::Unlisted), Transient: "every other worker is Ready";
    NoWindow = "no-window", Finding, StopsYes, Always, Transient: "it ends within the maintenance window";
}

impl GateId {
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
    /// Nothing that makes a reboot unsafe can be accepted before it. After it, checks of the other nodes can be accepted,
    /// because making this node schedulable does not harm them.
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
        for id in GateId::KNOWN.iter().cloned().chain([GateId::Unknown("from-a-newer-version".into())]) {
            let json = serde_json::to_string(&id).unwrap();
            assert_eq!(json, format!("\"{id}\""));
            assert_eq!(serde_json::from_str::<GateId>(&json).unwrap(), id);
        }
    }
}
