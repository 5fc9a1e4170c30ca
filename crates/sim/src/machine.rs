//! The simulated machine under each node: its power state, boots and reboot failures.
//!
//! Everything that runs on a node (kubelet, etcd member, API server and SSH server) follows `Machine::power`.

use crate::host::startup::Breakage;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::store::meta::format_uuid;
use crate::{Pace, spawn_until};

/// The time from a reboot request until the machine is off, at speed 1.
pub const SHUTDOWN_DURATION: Duration = Duration::from_secs(6);
/// The default time from power-off until the kernel runs again, at speed 1.
pub const BOOT_DURATION: Duration = Duration::from_secs(20);

/// A machine's power state and current boot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Power {
    /// Whether the kernel is running. Remains `true` during a shutdown.
    pub on: bool,
    /// Whether a shutdown is in progress and services are stopping.
    pub stopping: bool,
    /// The current boot ID (`/proc/sys/kernel/random/boot_id`), or the last one while the machine is off.
    pub boot_id: String,
    /// When `on` last changed.
    pub since: Instant,
    /// The number of boots, starting at 1.
    pub boots: u32,
    /// Counts the machines that have had this name, starting at 1. Each replacement has a fresh disk.
    pub generation: u32,
}

impl Power {
    /// Returns `true` if the machine is on and not shutting down.
    pub fn is_serving(&self) -> bool {
        self.on && !self.stopping
    }
}

/// How a machine reacts to a reboot request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebootOutcome {
    /// The machine goes down and comes back with a new boot ID.
    #[default]
    Normal,
    /// Services stop and restart, but the kernel keeps running (a soft reboot).
    KeepsBootId,
    /// The machine goes down and stays off until `Machine::power_on` is called.
    NeverReturns,
    /// The request is accepted but has no effect.
    Ignored,
}

/// A request that a host or its etcd member has accepted, and that interrupts what runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    Reboot,
    KubeletRestart,
    /// The patch command, which can restart the runtime and the kubelet.
    Patch,
    /// `kubeadm upgrade`, which restarts the control plane and the etcd member of the node.
    Kubeadm,
    /// Blocks the etcd member of the node.
    Defragment,
}

type DisruptionHook = Box<dyn Fn(Disruption) + Send>;

/// The initial configuration of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineSpec {
    pub name: String,
    pub address: String,
    /// Whether the machine runs an API server and an etcd member.
    pub control_plane: bool,
    pub off: bool,
    pub reboot: RebootOutcome,
    /// The time from power-off until the kernel runs again, at speed 1.
    pub boot: Duration,
}

/// A handle to one simulated machine. Clones share the same machine.
#[derive(Clone)]
pub struct Machine {
    inner: Arc<Inner>,
}

struct Inner {
    spec: MachineSpec,
    /// Makes the IDs differ from those of a machine with the same name in another cluster.
    seed: u64,
    pace: Pace,
    power: watch::Sender<Power>,
    outcome: Mutex<RebootOutcome>,
    breakage: Breakage,
    on_boot: Mutex<Option<Box<dyn Fn() + Send>>>,
    on_disruption: Mutex<Option<DisruptionHook>>,
    stop: CancellationToken,
}

impl Machine {
    /// Creates a machine that runs at `pace`. Cancelling `stop` abandons any reboot in progress.
    pub fn new(spec: MachineSpec, pace: Pace, stop: CancellationToken) -> Self {
        let seed = crate::entropy::random();
        let power = Power {
            on: !spec.off,
            stopping: false,
            boot_id: derive_boot_id(seed, 1),
            since: Instant::now(),
            boots: 1,
            generation: 1,
        };

        let outcome = Mutex::new(spec.reboot);
        let inner = Inner {
            spec,
            seed,
            pace,
            power: watch::Sender::new(power),
            outcome,
            breakage: Breakage::default(),
            on_boot: Mutex::default(),
            on_disruption: Mutex::default(),
            stop,
        };
        Self { inner: Arc::new(inner) }
    }

    pub(crate) fn breakage(&self) -> &Breakage {
        &self.inner.breakage
    }

    pub fn name(&self) -> &str {
        &self.inner.spec.name
    }

    /// Returns the machine's internal IP address.
    pub fn address(&self) -> &str {
        &self.inner.spec.address
    }

    /// Returns `true` if the machine runs an API server and an etcd member.
    pub fn is_control_plane(&self) -> bool {
        self.inner.spec.control_plane
    }

    /// Returns the content of `/etc/machine-id`: 32 hexadecimal digits that change only when the machine is
    /// replaced.
    pub fn machine_id(&self) -> String {
        let generation = self.inner.power.borrow().generation;
        let suffix = (generation > 1).then(|| generation.to_string());
        let seed = self.inner.seed.to_string();
        let parts: Vec<&str> = ["machine", &seed].into_iter().chain(suffix.as_deref()).collect();
        format!("{:032x}", u128::from_be_bytes(digest(&parts)))
    }

    /// Subscribes to the machine's power state.
    pub fn power(&self) -> watch::Receiver<Power> {
        self.inner.power.subscribe()
    }

    pub fn is_on(&self) -> bool {
        self.inner.power.borrow().on
    }

    /// Returns the current boot ID, or the last one while the machine is off.
    pub fn boot_id(&self) -> String {
        self.inner.power.borrow().boot_id.clone()
    }

    /// Returns the number of boots since the simulation started, excluding the initial one.
    pub fn reboots(&self) -> u32 {
        self.inner.power.borrow().boots - 1
    }

    /// Sets how the machine reacts to future reboot requests.
    pub fn set_reboot_outcome(&self, outcome: RebootOutcome) {
        *self.inner.outcome.lock() = outcome;
    }

    /// Sets a function to call whenever a new kernel has started.
    pub fn on_boot(&self, hook: impl Fn() + Send + 'static) {
        *self.inner.on_boot.lock() = Some(Box::new(hook));
    }

    /// Sets a function to call whenever the host accepts a disruptive command, before the command takes
    /// effect.
    pub fn on_disruption(&self, hook: impl Fn(Disruption) + Send + 'static) {
        *self.inner.on_disruption.lock() = Some(Box::new(hook));
    }

    pub(crate) fn report(&self, disruption: Disruption) {
        if let Some(hook) = self.inner.on_disruption.lock().as_ref() {
            hook(disruption);
        }
    }

    /// Starts a graceful reboot and returns immediately. Does nothing while the machine is off or shutting
    /// down.
    pub fn reboot(&self) {
        let outcome = *self.inner.outcome.lock();
        if outcome == RebootOutcome::Ignored || !self.begin_shutdown() {
            return;
        }
        spawn_until(&self.inner.stop, self.clone().run_reboot(outcome));
    }

    /// Cuts the power immediately, without a shutdown.
    pub fn power_off(&self) {
        self.inner.power.send_if_modified(|power| {
            let was_on = power.on;
            if was_on {
                *power = Power { on: false, stopping: false, since: Instant::now(), ..power.clone() };
            }
            was_on
        });
    }

    /// Boots the machine immediately with a new boot ID. Does nothing if it is already on.
    pub fn power_on(&self) {
        self.boot(None, true);
    }

    /// Replaces the machine with one that has a fresh disk and the same name and address. Returns immediately
    /// while the new machine boots.
    pub fn replace(&self) {
        self.set_reboot_outcome(RebootOutcome::Normal);
        self.power_off();
        self.inner.power.send_modify(|power| power.generation += 1);
        let machine = self.clone();
        let off_since = self.inner.power.borrow().since;
        spawn_until(&self.inner.stop, async move {
            tokio::time::sleep(machine.inner.pace.scale(machine.inner.spec.boot)).await;
            machine.boot(Some(off_since), true);
        });
    }

    fn begin_shutdown(&self) -> bool {
        self.inner.power.send_if_modified(|power| {
            let can_stop = power.is_serving();
            power.stopping |= can_stop;
            can_stop
        })
    }

    async fn run_reboot(self, outcome: RebootOutcome) {
        let boots_before = self.inner.power.borrow().boots;
        tokio::time::sleep(self.inner.pace.scale(SHUTDOWN_DURATION)).await;
        if self.inner.power.borrow().boots != boots_before || !self.is_on() {
            return; // The power was cut during the shutdown.
        }
        self.power_off();
        if outcome == RebootOutcome::NeverReturns {
            return;
        }
        let off_since = self.inner.power.borrow().since;
        tokio::time::sleep(self.inner.pace.scale(self.inner.spec.boot)).await;
        self.boot(Some(off_since), outcome != RebootOutcome::KeepsBootId);
    }

    /// Turns the machine on. If `off_since` is given, does nothing if the machine was power-cycled after that
    /// time.
    fn boot(&self, off_since: Option<Instant>, new_kernel: bool) {
        let has_booted = self.inner.power.send_if_modified(|power| {
            if power.on || off_since.is_some_and(|since| since != power.since) {
                return false;
            }
            let boots = if new_kernel { power.boots + 1 } else { power.boots };
            let since = Instant::now();
            let boot_id = derive_boot_id(self.inner.seed, boots);
            *power = Power { on: true, stopping: false, boot_id, since, boots, generation: power.generation };
            true
        });
        if let Some(hook) = self.inner.on_boot.lock().as_ref().filter(|_| has_booted && new_kernel) {
            hook();
        }
    }
}

/// Derives a boot ID in UUID version 4 format from the machine's seed and boot count.
fn derive_boot_id(seed: u64, boots: u32) -> String {
    format_uuid(digest(&["boot", &seed.to_string(), &boots.to_string()]))
}

fn digest(parts: &[&str]) -> [u8; 16] {
    let digest = Sha256::digest(parts.join("/"));
    std::array::from_fn(|index| digest[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(reboot: RebootOutcome) -> Machine {
        let spec = MachineSpec {
            name: "cp-1".into(),
            address: "127.10.0.11".into(),
            control_plane: true,
            off: false,
            reboot,
            boot: BOOT_DURATION,
        };
        Machine::new(spec, Pace::new(1.0), CancellationToken::new())
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_reboot_requests_boot_once() {
        let machine = machine(RebootOutcome::Normal);
        let mut power = machine.power();
        let before = machine.boot_id();
        machine.reboot();
        machine.reboot();
        let down = power.wait_for(|p| !p.on).await.unwrap().since;
        machine.reboot();
        let up = power.wait_for(|p| p.on).await.unwrap().clone();
        assert_eq!(up.since - down, BOOT_DURATION);
        assert_ne!(up.boot_id, before);
        assert_eq!((up.boots, machine.reboots()), (2, 1));
        tokio::time::sleep(SHUTDOWN_DURATION + BOOT_DURATION).await;
        assert_eq!(machine.reboots(), 1);
    }

    #[tokio::test]
    async fn same_name_machines_have_distinct_ids() {
        let first = machine(RebootOutcome::Normal);
        let second = machine(RebootOutcome::Normal);
        assert!(first.boot_id() != second.boot_id() && first.machine_id() != second.machine_id());
    }

    #[tokio::test(start_paused = true)]
    async fn soft_reboot_keeps_boot_id() {
        let machine = machine(RebootOutcome::KeepsBootId);
        let before = machine.boot_id();
        machine.reboot();
        tokio::time::sleep(SHUTDOWN_DURATION + BOOT_DURATION + Duration::from_secs(1)).await;
        assert!(machine.is_on());
        assert_eq!(machine.boot_id(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn power_on_recovers_machine_that_never_returns() {
        let machine = machine(RebootOutcome::NeverReturns);
        machine.reboot();
        tokio::time::sleep(10 * BOOT_DURATION).await;
        assert!(!machine.is_on());
        machine.power_on();
        assert!(machine.is_on());
        assert_eq!(machine.reboots(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn power_off_during_shutdown_cancels_reboot() {
        let machine = machine(RebootOutcome::Normal);
        machine.reboot();
        tokio::time::sleep(SHUTDOWN_DURATION / 2).await;
        machine.power_off();
        tokio::time::sleep(10 * BOOT_DURATION).await;
        assert!(!machine.is_on());
    }
}
