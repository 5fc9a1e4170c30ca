//! What stands in the way of a node's maintenance: the forecast of its drain, and etcd's quorum.

use super::no_etcd::has_no_members;
use super::phase::source_state;
use crate::model::Model;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::health::drain_obstacles::DrainObstacles;
use pitstop_domain::run::guard::is_outage_unavoidable;
use pitstop_domain::{NodeName, NodeRow, Source, TableKind};

/// What a reboot of a node would do to etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdEffect {
    /// The node has no member, or the others keep the quorum.
    Harmless,
    /// All members are healthy, but there are too few to lose one.
    PlannedOutage,
    LosesQuorum,
    Unknown,
}

impl EtcdEffect {
    pub fn of(model: &Model, row: &NodeRow) -> Self {
        let is_current = match source_state(model, Source::Etcd) {
            SourceState::Live(_) | SourceState::Delayed(_) => true,
            SourceState::Absent | SourceState::Connecting | SourceState::Lost(_) => false,
        };

        let mut effect = None;
        for cluster in model.known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters()) {
            let Some(member) = cluster.member_on(&row.name) else { continue };
            match cluster.quorum() {
                Some(quorum) if is_current && !cluster.is_unreachable() => {
                    if quorum.can_lose(member) {
                        effect = Some(Self::Harmless);
                    } else if is_outage_unavoidable(quorum) {
                        return Self::PlannedOutage;
                    } else {
                        return Self::LosesQuorum;
                    }
                }
                _ => return Self::Unknown,
            }
        }

        // With an external etcd, a control-plane node has no member.
        let may_have_member = !is_current && row.hosts_control_plane_or_etcd() && !has_no_members(model);
        effect.unwrap_or(if may_have_member { Self::Unknown } else { Self::Harmless })
    }

    /// Describes an effect that stands in the way of a reboot.
    pub fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::PlannedOutage => Some("reboot stops etcd"),
            Self::LosesQuorum => Some("reboot loses quorum"),
            Self::Harmless | Self::Unknown => None,
        }
    }
}

/// Returns whether the console has current nodes, pods and PDBs.
pub fn can_forecast(model: &Model) -> bool {
    let cluster = &model.known.cluster;
    cluster.is_live()
        && cluster.is_available(TableKind::Nodes)
        && cluster.has_pods_and_budgets()
        && !source_state(model, Source::Api).is_lost()
}

/// Returns the forecast for a drain of `node`, unless it is stale or unfinished.
pub fn of_drain<'m>(model: &'m Model, node: &NodeName) -> Option<&'m DrainObstacles> {
    if can_forecast(model) { model.known.forecasts.current(node, model.now) } else { None }
}

/// How many nodes are known to be blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockedNodes {
    pub count: usize,
    /// The number of nodes without a current forecast. In a large cluster, that is those off the screen.
    pub unknown: usize,
}

impl BlockedNodes {
    pub fn of(model: &Model) -> Self {
        let nodes = &model.known.cluster.nodes;
        let mut found = Self { count: 0, unknown: nodes.len() };
        if !can_forecast(model) {
            return found;
        }

        for (node, drain) in model.known.forecasts.all_current(model.now) {
            if nodes.contains_key(node) {
                found.count += usize::from(drain.is_blocked());
                found.unknown -= 1;
            }
        }
        found
    }
}
