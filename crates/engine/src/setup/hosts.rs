//! How hosts are reached: over SSH or through pods.

use crate::setup::settings::Backends;
use pitstop_backend::Hosts;
use pitstop_backend::host::{HostPods, Via};
use pitstop_backend::kube::HostPodOptions;
use pitstop_domain::NodeRow;
use serde::{Deserialize, Serialize};

/// How runs reach hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAccess {
    pub via: Via,
    /// Whether `via` was given on the command line, in which case it also applies to a resumed run.
    #[serde(skip)]
    pub is_forced: bool,
    pub pod: HostPodOptions,
}

impl Backends {
    /// Makes the host and etcd clients use the transport in the settings.
    pub fn apply_host_access(&mut self) {
        let via = self.settings.service.hosts.via;
        if (via == Via::Pod) != self.host_pods().is_some() {
            self.hosts = Hosts::switch(self.hosts.take(), via, &self.cluster);
            self.etcd = self.etcd.as_ref().map(|etcd| etcd.with_hosts(self.hosts.clone(), &self.cluster));
        }
    }

    /// Returns the host pods, or `None` unless hosts are reached through pods.
    pub fn host_pods(&self) -> Option<&HostPods> {
        self.hosts.as_ref()?.pods()
    }

    /// Returns the host client if it uses SSH, which also reaches a host whose kubelet is down.
    pub fn ssh_hosts(&self) -> Option<&Hosts> {
        self.hosts.as_ref().filter(|hosts| hosts.pods().is_none())
    }

    /// Returns the host client, unless the node's platform offers no host to run commands on.
    pub fn hosts_of(&self, row: &NodeRow) -> Option<&Hosts> {
        self.hosts.as_ref().filter(|_| row.platform().is_none())
    }

    /// Like [`Self::hosts_of`], but only if the client uses SSH.
    pub fn ssh_hosts_of(&self, row: &NodeRow) -> Option<&Hosts> {
        self.ssh_hosts().filter(|_| row.platform().is_none())
    }
}
