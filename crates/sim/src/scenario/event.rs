//! The timed events of a scenario.

use serde::Deserialize;

use super::settings::Span;
use crate::MemberFaults;
use crate::api::faults::{Effect, RequestFilter};
use crate::api::writes::webhook::Webhook;
use crate::host::HostFaults;

/// An action scheduled for a fixed time after the start.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// The time since the start, at speed 1.
    pub at: Span,
    pub action: Action,
}

/// A change or fault to apply to the simulated cluster.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Action {
    /// Takes all API servers down, temporarily or permanently.
    ApiDown {
        #[serde(rename = "for")]
        length: Option<Span>,
    },
    /// Cuts a machine's power.
    MachineOff {
        node: String,
    },
    MachineOn {
        node: String,
    },
    /// Reboots a machine gracefully, without a client requesting it.
    Reboot {
        node: String,
    },
    /// Cuts and restores a machine's power repeatedly.
    Flap {
        node: String,
        times: u32,
        /// The length of one cycle. The power is off for half of it.
        every: Span,
    },
    /// Makes a node alternate between Ready and NotReady, restarting its containers each time.
    Unsteady {
        node: String,
        /// The length of one cycle. The node is NotReady for half of it.
        every: Span,
        /// The number of cycles. Unlimited by default.
        times: Option<u32>,
    },
    /// Changes a node's software versions, effective from the kubelet's next start.
    Software {
        node: String,
        version: Option<String>,
        kernel: Option<String>,
        /// The operating system's name, if it changes.
        os: Option<String>,
        /// Whether to restart the kubelet immediately. Its containers keep running.
        #[serde(default)]
        restart: bool,
    },
    /// Changes the version of a control-plane node's static pods, as `kubeadm upgrade` does. etcd is
    /// unchanged.
    ControlPlane {
        node: String,
        /// The Kubernetes version, with a `v` prefix.
        version: String,
    },
    /// Adds latency or failures to requests to a Service through the API server's proxy. With neither set,
    /// the Service recovers.
    Service {
        namespace: String,
        name: String,
        /// The latency added to each response.
        latency: Option<Span>,
        /// The percentage of requests that fail.
        #[serde(default)]
        failing: u32,
        /// The HTTP status code of a failed request. Defaults to 500.
        code: Option<u16>,
        #[serde(rename = "for")]
        length: Option<Span>,
    },
    Cordon {
        node: String,
    },
    Uncordon {
        node: String,
    },
    DeleteNode {
        node: String,
    },
    /// Stalls the disruption controller, temporarily or permanently.
    StallDisruptionController {
        #[serde(rename = "for")]
        length: Option<Span>,
    },
    /// Hangs a component's leader, so that its lease is no longer renewed and no other instance takes over.
    StallLeader {
        /// `kube-controller-manager` or `kube-scheduler`.
        component: String,
    },
    /// Sets the disruption controller's reaction time.
    DisruptionLag {
        lag: Span,
    },
    /// Deletes the pods that match a name.
    DeletePod {
        namespace: String,
        /// A pod name, or a prefix followed by `*`.
        name: String,
    },
    /// Scales a Deployment or StatefulSet.
    Scale {
        namespace: String,
        name: String,
        replicas: u32,
    },
    /// Restarts a Deployment or StatefulSet, like `kubectl rollout restart`.
    Restart {
        namespace: String,
        name: String,
    },
    /// Sets an etcd member's faults. Omitted faults are cleared.
    EtcdMember {
        node: String,
        #[serde(default)]
        faults: MemberFaults,
    },
    /// Sets a host's faults. Omitted faults are cleared.
    Host {
        node: String,
        #[serde(default)]
        faults: HostFaults,
    },
    /// Injects a fault into matching API requests.
    ApiFault {
        /// The requests to affect. Defaults to all.
        #[serde(default)]
        matching: RequestFilter,
        effect: Effect,
        /// The number of requests to affect. Unlimited by default.
        times: Option<u32>,
        #[serde(rename = "for")]
        length: Option<Span>,
    },
    /// Adds an admission webhook, which denies evictions by default.
    Webhook(Webhook),
    /// Removes all API server faults and webhooks.
    ClearFaults,
    /// Makes the pods that match a name start crashing.
    Crash {
        namespace: String,
        /// A pod name, or a prefix followed by `*`.
        name: String,
    },
}

impl Action {
    /// Returns the node that the action targets, if any.
    pub fn node(&self) -> Option<&str> {
        match self {
            Action::MachineOff { node }
            | Action::MachineOn { node }
            | Action::Reboot { node }
            | Action::Flap { node, .. }
            | Action::Unsteady { node, .. }
            | Action::Software { node, .. }
            | Action::ControlPlane { node, .. }
            | Action::Cordon { node }
            | Action::Uncordon { node }
            | Action::EtcdMember { node, .. }
            | Action::Host { node, .. }
            | Action::DeleteNode { node } => Some(node),
            _ => None,
        }
    }
}

/// Returns `true` if `name` equals `pattern`, or starts with the prefix before its trailing `*`.
pub fn is_match(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}
