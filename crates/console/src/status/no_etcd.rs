//! Distinguishes a cluster that has no etcd to show from one whose etcd cannot be read.

use crate::model::Model;
use pitstop_domain::cluster::feed::Absence;
use pitstop_domain::{Liveness, Source};

/// Why the console shows no etcd members, although nothing is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoEtcd<'m> {
    /// No node runs a member, for this reason.
    NotOnNodes(&'m str),
    /// The user has turned it off, so whether a node runs a member is unknown.
    Disabled,
}

impl<'m> NoEtcd<'m> {
    pub fn of(model: &'m Model) -> Option<Self> {
        let Some(Liveness::Absent(absence)) = model.known.sources.get(&Source::Etcd) else { return None };
        let cluster = &model.known.cluster;
        // Members that were seen are missed.
        if cluster.etcd.is_some() {
            return None;
        }

        match absence {
            Absence::Disabled => Some(Self::Disabled),
            // An unlabeled control plane can become evident after the discovery.
            Absence::EtcdOutside(_) if cluster.control_planes().next().is_some() => None,
            Absence::OtherDatastore(reason) | Absence::EtcdOutside(reason) => Some(Self::NotOnNodes(reason)),
            Absence::HostPods | Absence::Other(_) => None,
        }
    }

    pub fn describe(self) -> &'m str {
        match self {
            Self::NotOnNodes(reason) => reason,
            Self::Disabled => "disabled in the configuration",
        }
    }
}

/// Returns whether it is known that no node runs an etcd member.
pub fn has_no_members(model: &Model) -> bool {
    matches!(NoEtcd::of(model), Some(NoEtcd::NotOnNodes(_)))
}
