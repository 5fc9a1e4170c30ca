//! Sizes, versions and timings of a scenario.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

use crate::machine::BOOT_DURATION;

/// The number of generated nodes, pods and zones.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Size {
    /// The number of control-plane nodes, named from `cp-1`. Each runs an etcd member.
    pub control_planes: u32,
    /// The number of workers, named from `worker-1`.
    pub workers: u32,
    /// The number of generated pods, in Deployments of ten that each have a PDB with `maxUnavailable: 1`.
    pub pods: u32,
    /// The number of zones to assign to nodes round-robin. If 0, nodes have no zone.
    pub zones: u32,
}

impl Default for Size {
    fn default() -> Self {
        Self { control_planes: 3, workers: 3, pods: 0, zones: 0 }
    }
}

/// The software versions and age of the cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSpec {
    /// The version of the API servers and kubelets, with a `v` prefix.
    pub version: String,
    /// The etcd version, without a `v` prefix.
    pub etcd: String,
    pub kernel: String,
    /// The operating system's name.
    pub os: String,
    pub runtime: String,
    /// The age of the cluster at the start, which determines the age of its objects.
    pub age: Span,
    /// Whether the metrics API is installed.
    pub metrics: bool,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            version: "v1.34.2".to_owned(),
            etcd: "3.6.5".to_owned(),
            kernel: "6.8.0-87-generic".to_owned(),
            os: "Ubuntu 24.04.3 LTS".to_owned(),
            runtime: "containerd://2.1.5".to_owned(),
            age: Span(Duration::from_hours(23 * 24)),
            metrics: true,
        }
    }
}

/// The simulated delays, at speed 1.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timings {
    /// The time from binding a pod until its containers run.
    pub pod_start: Span,
    pub pod_ready: Span,
    /// The time from deleting a pod until its containers stop, capped by the grace period.
    pub pod_stop: Span,
    /// The time from a machine's power-off until its kernel runs again.
    pub boot: Span,
    /// The time from a machine's boot until its kubelet is running.
    pub kubelet_start: Span,
    /// The interval between renewals of a node's lease.
    pub lease_renew: Span,
    /// The time without a lease renewal after which a node becomes Unknown.
    pub node_grace: Span,
    /// The time that the disruption controller takes to react to a change.
    pub disruption_lag: Span,
    /// The time from a pod's termination until its volumes are detached.
    pub detach: Span,
    /// The sync period of the horizontal pod autoscaler.
    pub autoscale: Span,
    /// The time from losing a leader's machine until another instance takes over.
    pub leader_lease: Span,
}

impl Default for Timings {
    fn default() -> Self {
        let seconds = |n| Span(Duration::from_secs(n));
        Self {
            pod_start: seconds(2),
            pod_ready: seconds(3),
            pod_stop: seconds(3),
            boot: Span(BOOT_DURATION),
            kubelet_start: seconds(4),
            lease_renew: seconds(10),
            node_grace: seconds(40),
            disruption_lag: Span(Duration::from_millis(100)),
            detach: seconds(2),
            autoscale: seconds(15),
            leader_lease: seconds(15),
        }
    }
}

/// A duration, written as `"30s"`, `"100ms"`, `"2m"`, `"1h 30m"` or `"23d"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span(pub Duration);

impl Span {
    /// Parses a duration. Returns `None` if it is malformed or negative.
    pub fn parse(text: &str) -> Option<Span> {
        humantime::parse_duration(text).ok().map(Span)
    }
}

impl From<Span> for Duration {
    fn from(span: Span) -> Self {
        span.0
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Span::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("{text:?} is not a duration")))
    }
}
