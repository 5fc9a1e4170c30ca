//! The hosts of the simulated cluster. Each machine runs an SSH server that supports the commands used in
//! node maintenance.

mod archive;
mod commands;
mod etcd_disk;
mod etcd_health;
mod files;
mod filter;
mod kubeadm;
mod next_boot;
mod packages;
mod patch;
mod pending_reboot;
mod pod_network;
mod scripted;
mod server;
mod shell;
pub(crate) mod startup;
pub(crate) mod storage;
mod sudo;
mod systemd;
#[cfg(test)]
mod tests;
mod units;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::actors::Infrastructure;
use super::fault_injector::SharedFaults;
use super::wire::Dial;
use crate::{Credentials, Ensemble, Error, Machine, Pace};
pub(crate) use commands::Output;
pub use files::Files;
use packages::Software;
pub use patch::PatchRun;
pub use pod_network::Forwarding;
pub use scripted::Misbehavior;

/// The uptime of a machine when the simulation starts.
const INITIAL_UPTIME: Duration = Duration::from_hours(41 * 24 + 7);
/// The time from the start of a shutdown until SSH sessions are closed, at speed 1.
const SESSION_CLOSE_DELAY: Duration = Duration::from_secs(1);

/// The commands that the SSH user may run with `sudo -n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sudo {
    /// `NOPASSWD: ALL`.
    #[default]
    All,
    /// `NOPASSWD: /usr/bin/systemctl reboot` and nothing else.
    RebootOnly,
    Password,
    None,
}

/// A fault that makes an upgrade fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeFault {
    /// An image of the new version cannot be pulled.
    ImagePull,
    /// The kubelet does not start the new API server, so kubeadm rolls back.
    PodHash,
    /// There is no disk space for kubeadm's backup of the etcd data.
    DiskFull,
    /// Another package manager holds the lock.
    PackageLock,
    /// The repository does not offer the version.
    NoVersion,
}

/// The faults and special states of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HostFaults {
    pub sudo: Sudo,
    /// A blocking inhibitor lock prevents the reboot.
    pub reboot_inhibited: bool,
    /// The connection drops before the reboot command's exit status arrives.
    pub reboot_cuts: bool,
    /// The next reboot command sent through `pods/exec` is lost with its connection.
    pub reboot_lost: bool,
    /// `systemctl reboot` times out and reports failure, but the job is queued and the host reboots.
    pub reboot_denied_in_vain: bool,
    /// While the host shuts down, it accepts connections but rejects logins (`pam_nologin`).
    pub no_logins_while_stopping: bool,
    /// `sshd` rejects port forwarding.
    pub forwarding_prohibited: bool,
    pub forwarding: Forwarding,
    /// Other nodes cannot connect to the host's own address.
    pub firewalled: bool,
    /// After a reboot, a firewall refuses the connections of other nodes to the API server.
    pub closes_api_port_at_boot: bool,
    /// After a reboot, the load balancer of a served cluster no longer uses the API server.
    pub leaves_balancer_at_boot: bool,
    /// The host cannot connect to the address of any Service, as without kube-proxy.
    pub lacks_service_rules: bool,
    /// A cache on the host answers at the address of the DNS Service.
    pub caches_dns: bool,
    /// The host has neither curl nor bash to test a connection with.
    pub lacks_tcp_client: bool,
    /// A kexec kernel is loaded, so a reboot would use kexec.
    pub kexec_loaded: bool,
    /// `/run/nextroot` exists, so a reboot would be a soft reboot.
    pub nextroot: bool,
    /// `/run/reboot-required` exists until the next boot.
    pub reboot_required: bool,
    /// Amazon Linux's `/run/smart-restart/reboot-hint-marker` exists until the next boot.
    pub reboot_hint: bool,
    /// The contents of `/lib/modules`, if they are not just the running kernel. A boot does not change the
    /// kernel.
    pub installed_kernels: Option<Vec<String>>,
    /// How many seconds ago the marker files were written and the kernels installed.
    pub pending_for: u64,
    /// An unattended upgrade is running.
    pub upgrading: bool,
    /// The name of a package that dpkg reports as half-configured.
    pub half_configured: Option<String>,
    /// How many seconds a service takes to stop before the host goes down.
    pub stop_job: u64,
    /// Additional lines in `/etc/fstab`.
    pub fstab: String,
    /// The mount point of a second disk. It returns after a reboot only if `fstab` has it.
    pub disk: Option<String>,
    /// That disk fails to mount after a reboot.
    pub disk_fails: bool,
    /// A unit that is running but not enabled.
    pub disabled: Option<String>,
    /// A file that was deleted after its component started. Only the comparison with the next boot sees this.
    pub deleted_file: Option<Box<str>>,
    /// A file that was edited an hour before the simulation started.
    pub edited_file: Option<Box<str>>,
    /// The host name or address in the kubelet's kubeconfig, instead of the load balancer's.
    pub api_server: Option<Box<str>>,
    /// Whether ostree has staged an image for the next boot.
    pub staged_image: bool,
    /// How many seconds a login takes.
    pub slow_login: u64,
    /// `/boot` is full.
    pub boot_full: bool,
    /// The root file system is almost full.
    pub root_full: bool,
    /// Files that commands write differ from their input.
    pub corrupts_writes: bool,
    /// The host accepts connections but never responds.
    pub hang: bool,
    /// The fault that fails an upgrade: `image-pull`, `pod-hash`, `disk-full`, `package-lock` or
    /// `no-version`.
    pub upgrade: Option<UpgradeFault>,
    /// `crictl` is not installed, as on hosts provisioned with 1.32 or later.
    pub no_crictl: bool,
    /// A component that fails to start after the next boot.
    pub breaks_at_boot: Option<startup::BootFault>,
    /// The running kernel release, if it differs from the initial one.
    pub kernel: Option<String>,
}

impl HostFaults {
    /// Resets the faults as if the host had a new disk, keeping only the sudo and forwarding settings that
    /// the provisioner applies.
    pub fn reinstall(&mut self) {
        *self =
            Self { sudo: self.sudo, forwarding_prohibited: self.forwarding_prohibited, ..Self::default() };
    }
}

/// The kernel, operating system and Kubernetes versions that a host starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub kernel: String,
    /// The operating system's name, as in `PRETTY_NAME`.
    pub os: String,
    /// The initial version of the Kubernetes packages, with a `v` prefix.
    pub version: String,
}

/// A handle to one simulated host. Clones share the same host.
#[derive(Clone)]
pub struct Host {
    inner: Arc<Inner>,
}

struct Inner {
    machine: Machine,
    pace: Pace,
    facts: Facts,
    faults: SharedFaults,
    files: Files,
    etcd: Option<Ensemble>,
    ports: BTreeMap<u16, Dial>,
    ssh: Arc<russh::server::Config>,
    operator: russh::keys::PublicKey,
    stop: CancellationToken,
    infra: Option<Infrastructure>,
    software: Software,
    storage: storage::Storage,
    scripts: scripted::Scripts,
    /// Whether the shutdown is waiting for a service to stop.
    stop_job_running: AtomicBool,
    /// When the host was created, in seconds since the Unix epoch.
    created: i64,
}

/// The inputs for creating a `Host`.
pub struct HostParts {
    pub machine: Machine,
    pub facts: Facts,
    pub faults: SharedFaults,
    pub files: Files,
    /// The etcd cluster that has a member on this host, if any.
    pub etcd: Option<Ensemble>,
    /// The services on the host's loopback interface, by port.
    pub ports: BTreeMap<u16, Dial>,
    /// The handle through which commands affect the cluster, or `None` for a standalone host.
    pub infra: Option<Infrastructure>,
}

impl Host {
    /// Creates a host that accepts the operator's key from `credentials`. Its connections close when `stop`
    /// is cancelled.
    pub fn new(
        parts: HostParts,
        credentials: &Credentials,
        pace: Pace,
        stop: CancellationToken,
    ) -> Result<Self, Error> {
        let ssh = server::config(credentials.host_key(parts.machine.name())?);
        let faults = parts.faults.clone();
        let node = parts.machine.name().to_owned();
        let breakage = parts.machine.breakage().clone();
        // The members refer to their machines, so only a host with this fault keeps them alive.
        let etcd = parts.etcd.clone().filter(|_| faults.lock().breaks_at_boot.is_some());
        parts.machine.on_boot(move || {
            let mut faults = faults.lock();
            if let Some(fault) = faults.breaks_at_boot.take() {
                fault.begin(node.clone(), breakage.clone(), etcd.clone(), pace);
            }
            if faults.forwarding == Forwarding::DropsAfterBoot {
                faults.forwarding = Forwarding::Drops;
            }
            // `/run` is a tmpfs.
            faults.reboot_required = false;
            faults.reboot_hint = false;
        });

        let inner = Inner {
            machine: parts.machine,
            pace,
            software: Software::new(&parts.facts.version),
            storage: storage::Storage::default(),
            scripts: scripted::Scripts::default(),
            infra: parts.infra,
            facts: parts.facts,
            faults: parts.faults,
            files: parts.files,
            etcd: parts.etcd,
            ports: parts.ports,
            ssh: Arc::new(ssh),
            operator: credentials.operator_key()?.public_key().clone(),
            stop,
            stop_job_running: AtomicBool::new(false),
            created: crate::entropy::now().as_second(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn machine(&self) -> &Machine {
        &self.inner.machine
    }

    /// Returns a copy of the host's current faults.
    pub fn faults(&self) -> HostFaults {
        self.inner.faults.lock().clone()
    }

    /// Applies `change` to the host's faults.
    pub fn update_faults(&self, change: impl FnOnce(&mut HostFaults)) {
        change(&mut self.inner.faults.lock());
    }

    /// Returns the running kernel's release.
    fn kernel(&self) -> String {
        self.faults().kernel.unwrap_or_else(|| self.inner.facts.kernel.clone())
    }

    /// Returns the time since the last boot.
    fn uptime(&self) -> Duration {
        let power = self.inner.machine.power().borrow().clone();
        let initial = if power.boots == 1 { INITIAL_UPTIME } else { Duration::ZERO };
        initial + power.since.elapsed()
    }
}
