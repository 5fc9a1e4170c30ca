//! Reports which host pods the etcd client needs. Only a run can create them.

use super::options::EtcdRoute;
use super::tls::TlsState;
use super::{Access, Etcd, EtcdInner};
use crate::host::HostPods;
use crate::{Cluster, Hosts, Result};
use pitstop_domain::NodeRow;
use std::sync::atomic::Ordering;

impl Etcd {
    /// Returns a new client for the same members that reaches their hosts through `hosts`.
    #[must_use]
    pub fn with_hosts(&self, hosts: Option<Hosts>, cluster: &Cluster) -> Self {
        let EtcdInner { options, dialer, is_location_stale, .. } = &*self.inner;
        let mut options = options.clone();
        if options.access == Access::Ssh && hosts.as_ref().is_some_and(|hosts| hosts.pods().is_some()) {
            options.access = Access::Auto;
        }
        let etcd = Self::new(options, dialer.clone(), hosts).with_port_forward(cluster.clone());
        if let Some(discovery) = self.discovery() {
            etcd.set_discovery(discovery);
            etcd.inner.is_location_stale.store(is_location_stale.load(Ordering::Acquire), Ordering::Release);
        }
        etcd.set_nodes(&self.member_nodes());
        etcd
    }

    pub(super) fn host_pods(&self) -> Option<&HostPods> {
        self.inner.hosts.as_ref()?.pods()
    }

    /// Returns the nodes that host a member, or through which an external member is reached.
    pub fn member_nodes(&self) -> Vec<NodeRow> {
        let mut rows: Vec<NodeRow> = self.slots().iter().filter_map(|slot| slot.row.clone()).collect();
        let mut seen = std::collections::BTreeSet::new();
        rows.retain(|row| seen.insert(row.name.clone()));
        rows
    }

    /// Returns whether the client has a route to etcd, but has to read its certificates from a host.
    pub fn uses_host_credentials(&self) -> bool {
        let options = &self.inner.options;
        options.cert_files().is_none() && !options.is_plaintext() && self.routes().is_ok()
    }

    /// Returns whether the certificates still have to be read from a host.
    pub async fn lacks_credentials(&self) -> bool {
        for cluster in self.all_clusters() {
            if cluster.uses_host_credentials() && cluster.inner.tls.lock().await.needs_loading() {
                return true;
            }
        }
        false
    }

    /// Reads the certificates from a host now. They stay in memory, so etcd remains reachable when that host
    /// is not.
    pub async fn load_credentials(&self) -> Result<()> {
        for cluster in self.all_clusters() {
            {
                // Another host may have what an earlier one lacked.
                let mut state = cluster.inner.tls.lock().await;
                if matches!(*state, TlsState::Refused(..)) {
                    *state = TlsState::NotLoaded;
                }
            }
            cluster.tls_config().await?;
        }
        Ok(())
    }

    /// Returns the nodes whose member does not run in a pod, as on k3s, so that a port-forward needs a host
    /// pod.
    pub fn nodes_without_etcd_pod(&self) -> Vec<NodeRow> {
        let slots = self.slots().into_iter().filter(|slot| {
            slot.pod.is_none()
                && slot.endpoints.iter().any(|endpoint| endpoint.route == EtcdRoute::PortForward)
        });
        slots.filter_map(|slot| slot.row.clone()).collect()
    }
}
