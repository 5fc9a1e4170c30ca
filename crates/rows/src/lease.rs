//! Parses Leases: kubelet heartbeats, leader election and the maintenance lock.

use crate::node::FullMeta;
use crate::{Wire, nullable, sanitize_owned, time};
use pitstop_domain::base::ids::NodeName;
use pitstop_domain::base::table::Row;
use pitstop_domain::base::time::Stamp;
use pitstop_domain::cluster::actor::Leader;
use pitstop_domain::cluster::lock::LeaseRow;
use serde::Deserialize;
use std::time::Duration;

/// Annotations on the maintenance Lease for data that its spec has no field for.
pub mod step {
    /// The ID of the run that holds the lock.
    pub const RUN: &str = "pitstop.dev/run";
    /// The run's current step.
    pub const STEP: &str = "pitstop.dev/step";
    /// The node under maintenance.
    pub const NODE: &str = "pitstop.dev/node";
    /// The client that requested a handover of the run.
    pub const WANTED_BY: &str = "pitstop.dev/wanted-by";
    /// A note about a failed run.
    pub const FAILURE_NOTE: &str = "pitstop.dev/tombstone";
}

/// The fields of a Lease that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct LeaseWire {
    pub metadata: FullMeta,
    #[serde(deserialize_with = "nullable")]
    pub spec: LeaseSpec,
}

/// The `spec` of a Lease.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LeaseSpec {
    #[serde(deserialize_with = "nullable")]
    holder_identity: String,
    lease_duration_seconds: Option<u64>,
    #[serde(deserialize_with = "time")]
    acquire_time: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    renew_time: Option<Stamp>,
    #[serde(deserialize_with = "nullable")]
    pub lease_transitions: i64,
}

impl LeaseWire {
    /// Returns the lock that this Lease represents, or `None` if it has no holder.
    pub fn lock(&self) -> Option<LeaseRow> {
        if self.spec.holder_identity.is_empty() {
            return None;
        }

        let annotation = |key: &str| -> Option<String> {
            let text: String = sanitize_owned(self.metadata.annotations.get(key)?.clone());
            (!text.is_empty()).then_some(text)
        };

        Some(LeaseRow {
            holder: sanitize_owned(self.spec.holder_identity.clone()),
            run: annotation(step::RUN).map(Into::into),
            step: annotation(step::STEP).map(Into::into),
            node: annotation(step::NODE).map(Into::into),
            since: self.spec.acquire_time,
            renewed: self.spec.renew_time,
            lasts: Duration::from_secs(self.spec.lease_duration_seconds.unwrap_or(0)),
            failure_note: annotation(step::FAILURE_NOTE),
            observed: None,
        })
    }
    /// Returns the client that requested a handover, if any.
    pub fn handover_requester(&self) -> Option<String> {
        self.metadata.annotations.get(step::WANTED_BY).cloned().map(sanitize_owned)
    }

    /// Returns the time of the last renewal. Uses the API server's clock if `managedFields` records the
    /// write, and otherwise the holder's.
    fn renewed_at(&self) -> Option<Stamp> {
        let server_time = self.metadata.spec_writers("f:renewTime").filter_map(|entry| entry.time).max();
        self.spec.renew_time.map(|holder_time| server_time.unwrap_or(holder_time))
    }

    /// Interprets this Lease as the leader election record of `component`.
    pub fn leader(&self, component: &str) -> Leader {
        Leader {
            component: component.to_owned(),
            namespace: sanitize_owned(self.metadata.namespace.clone()),
            holder: sanitize_owned(self.spec.holder_identity.clone()),
            renewed: self.renewed_at(),
            lasts: Duration::from_secs(self.spec.lease_duration_seconds.unwrap_or(15)),
        }
    }
}

/// The latest heartbeat of a kubelet.
#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub node: NodeName,
    pub at: Stamp,
}

impl Row for Heartbeat {
    type Key = NodeName;
    fn key(&self) -> &NodeName {
        &self.node
    }
}

/// A Lease in `kube-node-lease`, which has the same name as its node.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct HeartbeatWire(LeaseWire);

impl Wire for HeartbeatWire {
    type Row = Heartbeat;

    fn resource_version(&self) -> &str {
        &self.0.metadata.resource_version
    }

    fn into_row(self) -> Option<Heartbeat> {
        let at = self.0.renewed_at()?;
        Some(Heartbeat { node: sanitize_owned(self.0.metadata.name), at })
    }
}

/// The maintenance lock, as the only row of its table. Holds `None` if the lock is free.
#[derive(Debug, Clone)]
pub struct Lock(pub Option<LeaseRow>);

impl Row for Lock {
    type Key = ();
    fn key(&self) -> &() {
        &()
    }
}

/// The `pitstop` Lease, which serves as the maintenance lock.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct LockWire(LeaseWire);

impl Wire for LockWire {
    type Row = Lock;

    fn resource_version(&self) -> &str {
        &self.0.metadata.resource_version
    }

    fn into_row(self) -> Option<Lock> {
        Some(Lock(self.0.lock()))
    }
}

/// Whether someone has requested a handover through the maintenance Lease, as the only row of its table.
#[derive(Debug, Clone)]
pub struct HandoverRequest(pub bool);

impl Row for HandoverRequest {
    type Key = ();
    fn key(&self) -> &() {
        &()
    }
}

/// The `pitstop` Lease, read for its handover request.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct HandoverWire(LeaseWire);

impl Wire for HandoverWire {
    type Row = HandoverRequest;

    fn resource_version(&self) -> &str {
        &self.0.metadata.resource_version
    }

    fn into_row(self) -> Option<HandoverRequest> {
        Some(HandoverRequest(self.0.handover_requester().is_some()))
    }
}
