//! Decides which sources the checks of one occasion query, from the target node and its role.

use super::etcd::etcd_samples::sample_etcd;
use super::input::{CheckPurpose, GateInput, Samples};
use crate::setup::settings::Backends;
use pitstop_domain::{Failure, HostFacts, NodeRow, TableKind};

/// Where the target node is in its maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    ToService,
    ToRemove,
    Serviced,
    /// The check concerns the whole cluster.
    Unspecified,
}

/// What is known once the nodes are listed, and before any other source is queried.
pub(super) struct FetchScope {
    target: Option<NodeRow>,
    stage: Stage,
    pub needs_all_pods: bool,
    /// Whether the cluster has control-plane nodes. Assumed true if the nodes could not be listed.
    pub has_control_plane: bool,
    /// Whether the plan, the checkpoint or the etcd client places a member on the target, whatever its
    /// labels.
    pub is_known_etcd_host: bool,
}

impl FetchScope {
    pub(super) fn new(input: &GateInput, backends: &Backends, was_control_plane: bool) -> Self {
        let stage = match input.purpose {
            CheckPurpose::Before { .. } => Stage::ToService,
            CheckPurpose::Loss { .. } => Stage::ToRemove,
            CheckPurpose::Return { .. } | CheckPurpose::Settle { .. } => Stage::Serviced,
            CheckPurpose::Check | CheckPurpose::Between { .. } => Stage::Unspecified,
        };

        let had_member = input.checkpoint().is_some_and(|checkpoint| checkpoint.etcd.member_before.is_some());
        let may_have_member = match (&backends.etcd, &input.node) {
            (Some(etcd), Some(node)) => etcd.may_host(node),
            _ => false,
        };

        let cluster = &input.cluster;
        Self {
            target: input.target().cloned(),
            stage,
            needs_all_pods: matches!(input.purpose, CheckPurpose::Loss { .. } | CheckPurpose::Check),
            has_control_plane: !cluster.was_listed(TableKind::Nodes)
                || cluster.nodes.values().any(NodeRow::is_control_plane),
            is_known_etcd_host: was_control_plane || had_member || may_have_member,
        }
    }

    pub(super) fn node_to_service(&self) -> Option<&NodeRow> {
        if self.stage == Stage::ToService { self.target.as_ref() } else { None }
    }

    pub(super) fn node_to_remove(&self) -> Option<&NodeRow> {
        if self.stage == Stage::ToRemove { self.target.as_ref() } else { None }
    }

    fn worker(&self) -> Option<&NodeRow> {
        self.target.as_ref().filter(|row| !self.is_known_etcd_host && !row.is_control_plane())
    }

    /// A worker returns to service whatever the state of etcd.
    pub(super) fn skips_etcd(&self) -> bool {
        self.stage == Stage::Serviced && self.worker().is_some()
    }

    pub(super) async fn sample_etcd(&self, backends: &Backends) -> Option<Samples> {
        if self.skips_etcd() {
            return None;
        }
        sample_etcd(backends, self.has_control_plane, self.worker()).await
    }

    /// Returns `None` if the host cannot or need not be queried.
    pub(super) async fn fetch_host_facts(&self, backends: &Backends) -> Option<Result<HostFacts, Failure>> {
        let target = self.target.as_ref()?;
        if target.platform().is_some() {
            return None;
        }
        let hosts = match self.stage {
            Stage::ToRemove => return None,
            Stage::ToService => backends.hosts.as_ref()?,
            // A run deletes its host pod once the node is back, and then relies on the kubelet's boot ID.
            Stage::Serviced | Stage::Unspecified => backends.ssh_hosts()?,
        };
        Some(hosts.fetch_facts(target).await.map_err(Failure::from))
    }
}
