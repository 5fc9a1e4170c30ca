//! Machine-level operations that a cloud provider or physical access allows but the API server does not.

use crate::fault_injector::FaultInjector;
use crate::host::HostFaults;
use crate::machine::RebootOutcome;
use crate::store::resources::{CONFIG_MAPS, NODES};
use crate::world::World;
use crate::{Action, Ensemble, JsonExt, Machine, Store};

/// The key of the version in kubeadm's `ClusterConfiguration`.
const VERSION_KEY: &str = "kubernetesVersion:";

/// A handle for controlling the simulated machines. Clones share state.
#[derive(Clone)]
pub struct Infrastructure {
    pub machines: Vec<Machine>,
    pub ensemble: Ensemble,
    pub world: World,
    pub faults: FaultInjector,
    pub store: Store,
}

impl Infrastructure {
    pub fn now(&self) -> jiff::Timestamp {
        self.store.clock().timestamp()
    }

    pub fn machine(&self, name: &str) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.name() == name)
    }

    /// Returns the cluster version recorded in the `kubeadm-config` ConfigMap.
    pub fn configured_version(&self) -> String {
        let map = self.store.get(&CONFIG_MAPS, "kube-system", "kubeadm-config");
        let text = map.and_then(|map| map["data"]["ClusterConfiguration"].as_str().map(str::to_owned));
        let text = text.unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix(VERSION_KEY)).unwrap_or_default().trim().to_owned()
    }

    /// Sets the cluster version in the `kubeadm-config` ConfigMap.
    pub fn set_configured_version(&self, version: &str) {
        let old = format!("{VERSION_KEY} {}", self.configured_version());
        // Without this ConfigMap the cluster is not managed by kubeadm, and an upgrade fails earlier.
        let _ = self.store.modify(&CONFIG_MAPS, "kube-system", "kubeadm-config", |map| {
            let text = map["data"]["ClusterConfiguration"].text();
            map["data"]["ClusterConfiguration"] =
                text.replace(&old, &format!("{VERSION_KEY} {version}")).into();
        });
    }

    /// Performs `action` as if it were a scenario event.
    pub async fn perform(&self, action: Action) {
        if !self.faults.apply(&action) {
            self.world.act(action).await;
        }
    }

    /// Returns a machine's current boot ID, or an empty string if there is no such machine.
    pub fn boot_id(&self, name: &str) -> String {
        self.machine(name).map(Machine::boot_id).unwrap_or_default()
    }

    /// Reboots a machine, if it exists.
    pub fn reboot(&self, name: &str) {
        if let Some(machine) = self.machine(name) {
            machine.reboot();
        }
    }

    /// Shuts a machine down gracefully and permanently, and waits until it is off.
    pub async fn terminate(&self, name: &str) {
        let Some(machine) = self.machine(name) else { return };
        machine.set_reboot_outcome(RebootOutcome::NeverReturns);
        machine.reboot();
        let _ = machine.power().wait_for(|power| !power.on).await;
    }

    /// Powers on a machine, if it exists.
    pub fn launch(&self, name: &str) {
        if let Some(machine) = self.machine(name) {
            machine.power_on();
        }
    }

    /// Replaces a failed machine as a provisioner would. The new one has a fresh disk, keeps the name,
    /// address and host key, and joins the cluster automatically.
    ///
    /// # Errors
    /// Fails if the machine does not exist, or if its Node or etcd member still does, which would make
    /// `kubeadm join` fail.
    pub fn replace(&self, name: &str) -> Result<(), String> {
        let machine = self.machine(name).ok_or_else(|| format!("there is no machine {name:?}"))?;
        if self.store.get(&NODES, "", name).is_some() {
            return Err(format!(
                "a new {name} could not join: the Node {name} of the old machine still exists"
            ));
        }

        if let Some(id) = self.ensemble.member_id(name) {
            return Err(format!(
                "a new {name} could not join: etcd still has the old machine's member {id:x}"
            ));
        }

        self.faults.update_host_faults(name, HostFaults::reinstall);
        machine.replace();
        Ok(())
    }

    /// Starts or stops a node's etcd member. Does nothing if there are fewer than three members, since
    /// stopping one would lose quorum.
    pub fn set_member_running(&self, node: &str, running: bool) {
        if self.ensemble.nodes().len() > 2 {
            self.ensemble.update_faults(node, |faults| faults.stopped = !running);
        }
    }

    /// Moves the etcd member and its volume from the machine `old` to `new`.
    pub fn transfer_member(&self, old: &str, new: &str) {
        if let Some(machine) = self.machine(new) {
            self.ensemble.move_member(old, machine);
        }
    }

    /// Sets whether a host requires a reboot (`/run/reboot-required`) and, if `kernel` is given, its running
    /// kernel.
    pub fn set_host_state(&self, name: &str, reboot_required: bool, kernel: Option<&str>) {
        self.faults.update_host_faults(name, |host| {
            host.reboot_required = reboot_required;
            if let Some(kernel) = kernel {
                host.kernel = Some(kernel.to_owned());
            }
        });
    }
}
