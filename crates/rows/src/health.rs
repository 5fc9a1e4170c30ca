//! Parses only the health of nodes and workloads, for watches that last as long as a run.

use crate::{Meta, NodeWire, Wire, sanitize_owned};
use pitstop_domain::Text;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::health::record::WorkloadHealth;
use pitstop_domain::observe::impact::{NodeReadiness, WorkloadStatus};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(transparent)]
pub struct NodeReadinessWire(NodeWire);

impl Wire for NodeReadinessWire {
    type Row = NodeReadiness;

    fn resource_version(&self) -> &str {
        self.0.resource_version()
    }

    fn into_row(self) -> Option<NodeReadiness> {
        self.0.into_row().as_ref().map(NodeReadiness::of)
    }
}

/// A Deployment, a StatefulSet or a DaemonSet. The items of a list have no kind, so the row has none either.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct WorkloadStatusWire {
    metadata: Meta,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    replicas: Option<usize>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    ready_replicas: Option<usize>,
    number_ready: Option<usize>,
    desired_number_scheduled: Option<usize>,
}

impl Wire for WorkloadStatusWire {
    type Row = WorkloadStatus;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<WorkloadStatus> {
        let Self { metadata, spec, status } = self;
        let is_deleted = metadata.deletion_timestamp.is_some();
        let health = WorkloadHealth {
            ready: status.number_ready.or(status.ready_replicas).unwrap_or(0),
            desired: if is_deleted { Some(0) } else { status.desired_number_scheduled.or(spec.replicas) },
            restarts: None,
            is_per_node: status.desired_number_scheduled.is_some(),
        };

        let app = Application {
            namespace: sanitize_owned(metadata.namespace),
            kind: Text::default(),
            name: sanitize_owned(metadata.name),
        };
        Some(WorkloadStatus { app, health })
    }
}
