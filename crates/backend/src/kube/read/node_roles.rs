//! Finds the control-plane nodes of a cluster that labels none.

use crate::Result;
use crate::kube::{Cluster, PodWire, namespace_pods_scope};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use pitstop_domain::cluster::state::infer_control_plane_roles;
use pitstop_domain::{NodeRow, PodRow};
use std::sync::atomic::Ordering;

impl Cluster {
    /// Lists the nodes. If none is labeled as a control plane, infers that role.
    pub(in crate::kube) async fn list_nodes_with_roles(&self) -> Result<Vec<NodeRow>> {
        // A managed cluster needs the evidence for every list, so it is then read beside the nodes.
        let lacked_labels = &self.inner.cache.lacks_role_labels;
        let early = lacked_labels.load(Ordering::Relaxed).then(|| self.read_role_evidence().boxed());
        let (rows, early) = futures::join!(self.list_node_rows(), OptionFuture::from(early));
        let mut rows = rows?;

        let lacks_labels = !rows.iter().any(NodeRow::is_control_plane);
        lacked_labels.store(lacks_labels, Ordering::Relaxed);
        if lacks_labels {
            let (addresses, pods) = match early {
                Some(evidence) => evidence,
                None => self.read_role_evidence().boxed().await,
            };
            infer_control_plane_roles(&mut rows, &addresses, &pods);
        }
        Ok(rows)
    }

    /// Returns the API servers' addresses and the control-plane pods. The checks report a missing permission.
    pub async fn read_role_evidence(&self) -> (Vec<String>, Vec<PodRow>) {
        let scope = namespace_pods_scope("kube-system").labels("tier=control-plane");
        let (addresses, pods) = futures::join!(self.discover_endpoints(), self.inner.list::<PodWire>(&scope));
        (addresses.unwrap_or_default(), pods.map(|(pods, _)| pods).unwrap_or_default())
    }
}
