//! The hosts of the simulated cluster: an SSH server per machine, with the commands that node maintenance needs.

mod archive;
mod commands;
mod etcd_disk;
mod etcd_health;
mod files;
mod filter;
mod kubeadm;
mod packages;
mod patch;
mod server;
mod shell;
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

use super::actors::Yard;
use super::etcd::Ensemble;
use super::machine::Machine;
use super::pace::Pace;
use super::trouble::SharedFaults;
use super::wire::Dial;
use super::{Credentials, Error};
pub use files::Files;
use packages::Software;
pub use patch::PatchRun;

/// How long a machine had been up when the simulation began.
const UP_BEFORE: Duration = Duration::from_hours(41 * 24 + 7);
/// From the begin of a shutdown until sessions are cut, at speed 1.
const SESSION_END: Duration = Duration::from_secs(1);

/// What the operator may do by `sudo -n`.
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

/// What goes wrong in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeFault {
    /// An image of the new version cannot be pulled.
    ImagePull,
    /// The kubelet does not start the new API server; kubeadm puts the old one back.
    PodHash,
    /// There is no room for kubeadm's copy of etcd's data.
    DiskFull,
    /// Another package manager is at work.
    PackageLock,
    /// The repository does not offer the version.
    NoVersion,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HostFaults {
    pub sudo: Sudo,
    /// A block lock refuses the reboot.
    pub reboot_inhibited: bool,
    /// The connection breaks before the reboot command's status arrives.
    pub reboot_cuts: bool,
    /// `systemctl reboot` gives up waiting and says no, but the job is queued: the host reboots.
    pub reboot_denied_in_vain: bool,
    /// Logins are refused, not connections, while the host goes down (`pam_nologin`).
    pub no_logins_while_stopping: bool,
    /// `sshd` forwards no connections.
    pub forwarding_prohibited: bool,
    /// A kernel is loaded: a reboot would be a kexec.
    pub kexec_loaded: bool,
    /// `/run/nextroot` exists: a reboot would be a soft reboot.
    pub nextroot: bool,
    /// `/run/reboot-required` exists.
    pub reboot_required: bool,
    pub upgrading: bool,
    /// The name of a package that dpkg reports as half-configured.
    pub half_configured: Option<String>,
    /// So many seconds a service takes to stop before the host goes down.
    pub stop_job: u64,
    /// Further lines of `/etc/fstab`.
    pub fstab: String,
    /// A unit that runs and is not enabled.
    pub disabled: Option<String>,
    /// So many seconds a login takes.
    pub slow_login: u64,
    /// `/boot` has no room left.
    pub boot_full: bool,
    /// Connections are accepted and nothing is ever said.
    pub hang: bool,
    /// What makes `kubeadm upgrade` fail: `image-pull`, `pod-hash`, `disk-full`, `package-lock`, `no-version`.
    pub upgrade: Option<UpgradeFault>,
    /// `crictl` is not installed, as on hosts set up from 1.32 on.
    pub no_crictl: bool,
    /// The kernel release that runs, when it is not the one from the start.
    pub kernel: Option<String>,
}

impl HostFaults {
    /// What the provisioner sets up is as before; whatever had come about is gone with the old disk.
    pub fn reinstall(&mut self) {
        *self =
            Self { sudo: self.sudo, forwarding_prohibited: self.forwarding_prohibited, ..Self::default() };
    }
}

/// Names and versions of a host's software.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub kernel: String,
    /// Name of the operating system, as in `PRETTY_NAME`.
    pub os: String,
    /// Version of the packages of Kubernetes at the start, with its `v`.
    pub version: String,
}

/// One host; clones are the same host.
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
    yard: Option<Yard>,
    software: Software,
    /// A service has been told to stop, and the host waits for it.
    holds: AtomicBool,
}

pub struct HostParts {
    pub machine: Machine,
    pub facts: Facts,
    pub faults: SharedFaults,
    pub files: Files,
    /// The etcd whose member runs here.
    pub etcd: Option<Ensemble>,
    /// Services on its loopback interface, by port.
    pub ports: BTreeMap<u16, Dial>,
    /// What reaches the cluster from here; `None` = it has none.
    pub yard: Option<Yard>,
}

impl Host {
    /// A host that lets in the operator of `credentials`; its connections end when `stop` is cancelled.
    pub fn new(
        parts: HostParts,
        credentials: &Credentials,
        pace: Pace,
        stop: CancellationToken,
    ) -> Result<Self, Error> {
        let ssh = server::config(credentials.host_key(parts.machine.name())?);
        let inner = Inner {
            machine: parts.machine,
            pace,
            software: Software::new(&parts.facts.version),
            yard: parts.yard,
            facts: parts.facts,
            faults: parts.faults,
            files: parts.files,
            etcd: parts.etcd,
            ports: parts.ports,
            ssh: Arc::new(ssh),
            operator: credentials.operator_key()?.public_key().clone(),
            stop,
            holds: AtomicBool::new(false),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn machine(&self) -> &Machine {
        &self.inner.machine
    }

    pub fn faults(&self) -> HostFaults {
        self.inner.faults.lock().clone()
    }

    pub fn change_faults(&self, change: impl FnOnce(&mut HostFaults)) {
        change(&mut self.inner.faults.lock());
    }

    /// Release of the kernel that runs.
    fn kernel(&self) -> String {
        self.faults().kernel.unwrap_or_else(|| self.inner.facts.kernel.clone())
    }

    /// How long the kernel has been running.
    fn uptime(&self) -> Duration {
        let power = self.inner.machine.power().borrow().clone();
        let before = if power.boots == 1 { UP_BEFORE } else { Duration::ZERO };
        before + power.since.elapsed()
    }
}
