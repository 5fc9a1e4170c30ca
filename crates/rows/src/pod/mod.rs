//! Converts Pods to rows.

mod crash;
mod disposable;
mod volumes;

use crate::page::{ParsedPage, parse_page};
use crate::pod_markers::{PodAnnotations, describe_readiness_gates};
use crate::quantity::{Quantities, max_amounts, parse_amounts};
use crate::rules::{AffinityWire, SpreadWire, TolerationWire, scheduling_rules};
use crate::{Meta, OwnerWire, Wire, WireCondition, nullable, sanitize_all, sanitize_labels, sanitize_owned};
use pitstop_domain::base::ids::{PodKey, Text};
use pitstop_domain::base::shared::Shared;
use pitstop_domain::base::time::Stamp;
use pitstop_domain::cluster::pod::{Owner, PodPhase, PodRow, PodSpecRow, READINESS_GATES_NOT_READY};
use pitstop_domain::cluster::scheduling::{ResourceAmounts, SchedulingRules};
use pitstop_domain::{Labels, Table};
use serde::Deserialize;
use serde::de::IgnoredAny;
use volumes::{EmptyDir, HostPath, VolumeMount, Volumes};

/// The fields of a Pod that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodWire {
    metadata: Meta<PodAnnotations>,
    #[serde(deserialize_with = "nullable")]
    spec: RunningPodSpec,
    #[serde(deserialize_with = "nullable")]
    status: PodWireStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunningPodSpec {
    node_name: Option<Text>,
    restart_policy: Option<Text>,
    termination_grace_period_seconds: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    volumes: Vec<Volume>,
    priority: Option<i32>,
    preemption_policy: Option<Text>,
    #[serde(deserialize_with = "nullable")]
    priority_class_name: Text,
    #[serde(deserialize_with = "nullable")]
    node_selector: Labels,
    #[serde(deserialize_with = "nullable")]
    tolerations: Vec<TolerationWire>,
    #[serde(deserialize_with = "nullable")]
    affinity: AffinityWire,
    #[serde(deserialize_with = "nullable")]
    topology_spread_constraints: Vec<SpreadWire>,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<ContainerSpec>,
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<ContainerSpec>,
    #[serde(deserialize_with = "nullable")]
    overhead: Quantities,
    #[serde(deserialize_with = "nullable")]
    resources: Resources,
    #[serde(deserialize_with = "nullable")]
    resource_claims: Vec<Device>,
    scheduling_group: Option<IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    eviction_responders: Vec<IgnoredAny>,
}

/// An entry of `spec.resourceClaims`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Device {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Volume {
    name: String,
    empty_dir: Option<EmptyDir>,
    persistent_volume_claim: Option<Claim>,
    ephemeral: Option<IgnoredAny>,
    host_path: Option<HostPath>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Claim {
    claim_name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerSpec {
    name: Text,
    #[serde(deserialize_with = "nullable")]
    resources: Resources,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<Port>,
    #[serde(deserialize_with = "nullable")]
    volume_mounts: Vec<VolumeMount>,
    restart_policy: Option<Text>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Resources {
    #[serde(deserialize_with = "nullable")]
    requests: Quantities,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_field_names, reason = "matches the Kubernetes field names")]
struct Port {
    host_port: Option<u16>,
    #[serde(rename = "hostIP", deserialize_with = "nullable")]
    host_ip: String,
    protocol: Option<Text>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodWireStatus {
    #[serde(deserialize_with = "nullable")]
    phase: Text,
    #[serde(deserialize_with = "nullable")]
    nominated_node_name: Text,
    #[serde(deserialize_with = "super::time")]
    start_time: Option<Stamp>,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<WireCondition>,
    #[serde(deserialize_with = "nullable")]
    init_container_statuses: Vec<ContainerStatusWire>,
    #[serde(deserialize_with = "nullable")]
    container_statuses: Vec<ContainerStatusWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerStatusWire {
    name: Text,
    /// The resources in effect, which differ from the spec during an in-place resize.
    resources: Option<Resources>,
    restart_count: u32,
    #[serde(deserialize_with = "nullable")]
    state: ContainerState,
    #[serde(deserialize_with = "nullable")]
    last_state: LastState,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LastState {
    terminated: Option<TerminatedState>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TerminatedState {
    #[serde(deserialize_with = "nullable")]
    reason: Text,
    #[serde(deserialize_with = "nullable")]
    exit_code: i32,
    #[serde(deserialize_with = "super::time")]
    started_at: Option<Stamp>,
    #[serde(deserialize_with = "super::time")]
    finished_at: Option<Stamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    waiting: Option<WaitingState>,
    running: Option<RunningState>,
    terminated: Option<TerminatedState>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunningState {
    #[serde(deserialize_with = "super::time")]
    started_at: Option<Stamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WaitingState {
    reason: String,
}

impl Wire for PodWire {
    type Row = PodRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<PodRow> {
        let Self { metadata, mut spec, status } = self;
        let requests = spec.effective_requests(&status);
        let tolerates_cordon = spec.tolerations.iter().any(TolerationWire::tolerates_cordon);

        // DaemonSet and static pods belong to their node, so their host paths are not treated as data.
        let is_node_agent =
            metadata.owner_references.iter().any(|owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node"));
        let Volumes { empty_dirs, host_paths, claim_uses } = Volumes::of(&spec, &metadata, is_node_agent);
        let base_rules = SchedulingRules { host_paths, ..spec.rules() };

        // The node affinity of a DaemonSet pod only names its node. Without it, the replicas share one spec.
        let is_bound = spec.node_name.as_ref().is_some_and(|node| !node.is_empty());
        if is_bound && metadata.owner_references.iter().any(|owner| owner.kind == "DaemonSet") {
            spec.affinity.clear_node_affinity();
        }

        let tolerations = spec.tolerations;
        let spread = spec.topology_spread_constraints;
        let rules = scheduling_rules(tolerations, spec.affinity, spread, base_rules, &metadata.labels);
        let ready = status.conditions.iter().find(|condition| condition.kind == "Ready");
        let scheduled = status.conditions.iter().find(|it| it.kind == "PodScheduled" && it.status == "True");
        let scheduled = scheduled.and_then(|condition| condition.last_transition_time);
        let unscheduled = scheduled.zip(metadata.creation_timestamp).map(|(at, created)| at.since(created));
        let unscheduled_secs = unscheduled.map(|span| u16::try_from(span.as_secs()).unwrap_or(u16::MAX));
        let started_after =
            status.start_time.zip(metadata.creation_timestamp).map(|(at, created)| at.since(created));
        let may_exit = matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure"));
        let has_lost_sandbox = status.has_lost_sandbox();
        let spec_grace = spec.termination_grace_period_seconds.unwrap_or(30);

        let owner = metadata.owner_references.into_iter().find(|owner| owner.controller == Some(true));
        Some(PodRow {
            node: spec.node_name.take().filter(|node| !node.is_empty()).map(sanitize_owned),
            phase: parse_phase(&status.phase),
            has_ready_condition: ready.is_some_and(|condition| condition.status == "True"),
            is_evicted: status.conditions.iter().any(|condition| {
                condition.kind == "DisruptionTarget"
                    && condition.status == "True"
                    && condition.reason == "EvictionByEvictionAPI"
            }),
            ready_changed: ready.and_then(|condition| condition.last_transition_time),
            deleting: metadata.deletion_timestamp,
            owner: owner.map(|wire| convert_owner(wire).into()),
            may_exit,
            has_lost_sandbox,
            is_preempted: status
                .conditions
                .iter()
                .any(|condition| condition.reason == "PreemptionByScheduler"),
            is_nominated: !is_bound && !status.nominated_node_name.is_empty(),
            do_not_disrupt: metadata.annotations.disruption_marker(started_after),
            index_failures: metadata.annotations.index_failures.and_then(|count| count.parse().ok()),
            mirror: metadata.annotations.mirror.is_some(),
            claims: sanitize_all(spec.volumes.iter().filter_map(|volume| volume.claim_name(&metadata.name))),
            restarts: status.containers().map(|container| container.restart_count).sum(),
            last_termination: status.last_termination(),
            crash: status.crash(may_exit).map(Box::new),
            started: status.containers().filter_map(|one| one.state.running.as_ref()?.started_at).min(),
            waiting: status.waiting_reason(),
            labels: sanitize_labels(metadata.labels).into(),
            created: metadata.creation_timestamp,
            unscheduled_secs: unscheduled_secs.filter(|secs| *secs > 0),
            key: PodKey {
                namespace: sanitize_owned(metadata.namespace),
                name: sanitize_owned(metadata.name),
                uid: sanitize_owned(metadata.uid),
            },
            spec: PodSpecRow {
                grace_secs: metadata.deletion_grace_period_seconds.unwrap_or(spec_grace),
                manifest: metadata.annotations.hash.map(sanitize_owned),
                tolerates_cordon,
                requests,
                rules,
                priority: spec.priority.unwrap_or(0),
                never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
                priority_class: sanitize_owned(spec.priority_class_name),
                empty_dirs,
                claim_uses,
                accepts: metadata.annotations.accepts.map(sanitize_owned),
                finalizers: sanitize_all(metadata.finalizers),
                node_selector: sanitize_labels(spec.node_selector).into(),
            }
            .into(),
        })
    }
}

/// A Pod whose row shares data with other rows, for callers that cache every pod in a cluster.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct SharedPodWire(PodWire);

impl Wire for SharedPodWire {
    type Row = Shared<PodRow>;

    fn resource_version(&self) -> &str {
        self.0.resource_version()
    }

    fn into_row(self) -> Option<Self::Row> {
        self.0.into_row().map(Shared::from)
    }

    fn share(row: &mut Self::Row, last: &Self::Row) {
        row.share_with(last);
    }

    fn reuse_unchanged(rows: &mut [Self::Row], pods: &Table<PodRow>) {
        for row in rows {
            if let Some(known) = pods.get_shared(&row.key).filter(|known| *known == row) {
                *row = known.clone();
            }
        }
    }

    // Identical to the default, but compiled in this crate because pod lists are by far the largest.
    #[inline(never)]
    fn parse_page(page: &[u8]) -> serde_json::Result<ParsedPage<Self::Row>> {
        parse_page::<Self>(page)
    }
}

impl RunningPodSpec {
    /// Computes the pod's requests as the scheduler does (`component-helpers/resource/helpers.go`).
    ///
    /// This is the sum over all containers or the peak during initialization, whichever is greater, with
    /// sidecars counted in both. Pod-level requests take precedence, and the runtime overhead is added on
    /// top.
    fn effective_requests(&self, status: &PodWireStatus) -> ResourceAmounts {
        let mut sidecars = ResourceAmounts::default();
        let mut init_peak = ResourceAmounts::default();
        for init_container in &self.init_containers {
            let mut current = status.requests_of(init_container);
            if init_container.is_sidecar() {
                sidecars.add(&current);
                current = ResourceAmounts::default();
            }
            current.add(&sidecars);
            init_peak = max_amounts(init_peak, current);
        }

        let mut total = sidecars;
        for container in &self.containers {
            total.add(&status.requests_of(container));
        }

        let mut total = max_amounts(total, init_peak);
        let pod_level = parse_amounts(&self.resources.requests);
        if self.resources.requests.contains_key("cpu") {
            total.cpu_milli = pod_level.cpu_milli;
        }
        if self.resources.requests.contains_key("memory") {
            total.memory = pod_level.memory;
        }

        let others = pod_level.others.into_iter().flat_map(|others| *others);
        for (name, amount) in others.filter(|(name, _)| name.starts_with("hugepages-")) {
            total.others.get_or_insert_default().insert(name, amount);
        }
        total.add(&parse_amounts(&self.overhead));
        total
    }

    fn rules(&self) -> SchedulingRules {
        let ephemeral = self.volumes.iter().filter(|volume| volume.ephemeral.is_some());
        SchedulingRules {
            ports: self.host_ports(),
            devices: sanitize_all(self.resource_claims.iter().map(|device| device.name.clone())),
            has_group: self.scheduling_group.is_some(),
            has_responders: !self.eviction_responders.is_empty(),
            ephemeral: sanitize_all(ephemeral.map(|volume| volume.name.clone())),
            ..SchedulingRules::default()
        }
    }

    fn host_ports(&self) -> Vec<String> {
        let sidecars = self.init_containers.iter().filter(|container| container.is_sidecar());
        let ports = sidecars.chain(&self.containers).flat_map(|container| &container.ports);
        let format_port = |port: &Port| {
            let number = port.host_port.filter(|number| *number > 0)?;
            let address = match port.host_ip.as_str() {
                "" | "0.0.0.0" => String::new(),
                address => format!("{address}:"),
            };
            Some(format!("{address}{number}/{}", port.protocol.as_deref().unwrap_or("TCP")))
        };
        sanitize_all(ports.filter_map(format_port))
    }
}

impl ContainerSpec {
    /// Returns whether an init container keeps running beside the others.
    fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

impl Volume {
    /// Returns the name of the volume's PVC. For a generic ephemeral volume, this is `POD-VOLUME`.
    fn claim_name(&self, pod: &str) -> Option<String> {
        match (&self.persistent_volume_claim, &self.ephemeral) {
            (Some(claim), _) => Some(claim.claim_name.clone()),
            (None, Some(_)) => Some(format!("{pod}-{}", self.name)),
            (None, None) => None,
        }
    }
}

impl PodWireStatus {
    fn containers(&self) -> impl Iterator<Item = &ContainerStatusWire> {
        self.init_container_statuses.iter().chain(&self.container_statuses)
    }

    /// Returns a container's requests. During a resize, the greater of the desired and the actual ones count,
    /// or only the actual ones if the resize is infeasible.
    fn requests_of(&self, container: &ContainerSpec) -> ResourceAmounts {
        let desired = &container.resources.requests;
        let status = self.containers().find(|status| status.name == container.name);
        let actual = status.and_then(|status| status.resources.as_ref()).map(|actual| &actual.requests);
        let Some(actual) = actual.filter(|actual| *actual != desired) else { return parse_amounts(desired) };
        if self.conditions.iter().any(|one| one.kind == "PodResizePending" && one.reason == "Infeasible") {
            return parse_amounts(actual);
        }
        max_amounts(parse_amounts(desired), parse_amounts(actual))
    }

    fn last_termination(&self) -> Option<Text> {
        let container = self.containers().max_by_key(|container| container.restart_count)?;
        let reason = &container.last_state.terminated.as_ref()?.reason;
        (!reason.is_empty()).then(|| sanitize_owned(reason.clone()))
    }

    fn waiting_reason(&self) -> Option<String> {
        let container_state = self.containers().find_map(|container| container.state.waiting.as_ref());
        if let Some(waiting) = container_state.filter(|waiting| !waiting.reason.is_empty()) {
            return Some(sanitize_owned(waiting.reason.clone()));
        }
        if let Some(gated) = self.conditions.iter().find(|c| c.reason == READINESS_GATES_NOT_READY) {
            return Some(describe_readiness_gates(&gated.message));
        }
        let unscheduled = self.conditions.iter().find(|c| c.kind == "PodScheduled" && c.status == "False")?;
        if unscheduled.message.is_empty() {
            return Some(sanitize_owned(unscheduled.reason.clone()));
        }
        Some(sanitize_owned(format!("{}: {}", unscheduled.reason, unscheduled.message)))
    }
}

fn convert_owner(wire: OwnerWire) -> Owner {
    Owner {
        api_version: sanitize_owned(wire.api_version),
        kind: sanitize_owned(wire.kind),
        name: sanitize_owned(wire.name),
        uid: sanitize_owned(wire.uid),
    }
}

fn parse_phase(text: &str) -> PodPhase {
    match text {
        "Running" => PodPhase::Running,
        "Succeeded" => PodPhase::Succeeded,
        "Failed" => PodPhase::Failed,
        // A pod without a status has only just been created.
        "Pending" | "" => PodPhase::Pending,
        _ => PodPhase::Unknown,
    }
}

#[cfg(test)]
mod tests;
