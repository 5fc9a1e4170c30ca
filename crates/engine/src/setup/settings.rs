//! The backends and settings that the engine runs with.

use super::early_reading::EarlyReading;
use super::probe::ProbeRunner;
use super::reservations::Reservations;
use super::runner_identity::RunnerIdentity;
use super::service::ServiceOptions;
use pitstop_backend::local::{LocalCommand, Subject};
use pitstop_backend::store::{Recipient, Upload};
use pitstop_backend::{Cluster, Etcd, Hosts};
use pitstop_domain::health::checklist::ComponentSpec;
use pitstop_domain::run::config::ConfirmMode;
use pitstop_domain::run::window::Windows;
use pitstop_domain::{Attendance, NodeName, Permit, Plan, StepKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The clients and settings that a run uses.
#[derive(Clone)]
pub struct Backends {
    pub cluster: Cluster,
    /// The etcd client, or `None` if etcd is not configured.
    pub etcd: Option<Etcd>,
    /// The client for hosts, or `None` if they are reached over SSH and it is disabled.
    pub hosts: Option<Hosts>,
    /// PDB reservations, shared by all drains and remedies in this process.
    pub reserved: Reservations,
    pub early_reading: EarlyReading,
    pub probes: ProbeRunner,
    pub settings: Settings,
}

/// The engine's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub context: String,
    /// The identity recorded on nodes and in the lease, as `user@host`.
    pub holder: String,
    pub lease_namespace: String,
    pub snapshot_dir: PathBuf,
    pub backup: BackupOptions,
    /// The state directory. Journals are stored in its `runs/` subdirectory.
    pub state_dir: PathBuf,
    pub timing: Timing,
    pub service: ServiceOptions,
    pub components: Vec<ComponentSpec>,
    pub confirm: ConfirmMode,
    /// The pod in which this process runs. `None` outside a Job.
    pub runner: Option<RunnerIdentity>,
}

impl Settings {
    /// Returns who makes the decisions of a run that this process drives with `permit`.
    pub fn attendance(&self, permit: &Permit) -> Attendance {
        match &self.runner {
            Some(runner) => runner.attendance(),
            None => Attendance::of(permit.confirmation()),
        }
    }

    /// Returns the node on which this process runs, in a Job.
    pub fn own_node(&self) -> Option<&NodeName> {
        self.runner.as_ref().map(|runner| &runner.node)
    }

    /// Returns the directory that backups are written to, which in a Job is its volume if it has one.
    pub fn backup_dir(&self) -> &Path {
        self.runner
            .as_ref()
            .and_then(|runner| runner.snapshot_volume.as_deref())
            .unwrap_or(&self.snapshot_dir)
    }
}

/// Upload, retention and encryption settings for snapshots and archives.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupOptions {
    /// Whether the user has chosen the snapshot directory.
    pub has_chosen_dir: bool,
    /// The destination for copies, if any.
    pub upload: Option<Upload>,
    /// Number of snapshots per cluster and archives per node to retain locally. Zero retains all.
    pub keep: usize,
    /// The recipients to encrypt backups for. If empty, backups are not encrypted.
    pub recipients: Vec<Recipient>,
    /// Maximum age of the newest successful scheduled etcd backup. If `None`, the age is not checked.
    pub max_age: Option<Duration>,
}

/// Timeouts and polling intervals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// How long to wait for a worker to settle after it is serviced.
    pub settle: Duration,
    /// How long to wait for a control-plane node to settle after it is serviced.
    pub settle_control_plane: Duration,
    /// How long load balancers get to deregister a node before its pods stop.
    pub load_balancer_delay: Duration,
    /// Interval between the two rounds of checks that must both pass.
    pub verify_interval: Duration,
    /// Minimum time between the two etcd samples that a check compares.
    pub etcd_sample_interval: Duration,
    /// Polling interval for state that cannot be watched.
    pub poll: Duration,
    /// Age beyond which a heartbeat or check result is stale.
    pub stale_after: Duration,
    /// How long a host may take to go down after a reboot request.
    pub shutdown_timeout: Duration,
    /// How long a host may take to respond again after going down.
    pub boot_timeout: Duration,
    /// How long a node may take to become Ready once its host responds.
    pub ready_timeout: Duration,
    /// How long the checks may take to pass after a reboot.
    pub verify_timeout: Duration,
    /// Duration of the maintenance lease, which is renewed three times per duration.
    pub lease: Duration,
    pub windows: Windows,
}

impl Timing {
    /// Returns the settle period for a node of the given role.
    pub fn settle_period(&self, is_control_plane: bool) -> Duration {
        if is_control_plane { self.settle_control_plane } else { self.settle }
    }

    /// Returns how long a node must be Ready in its new boot before it is uncordoned.
    pub fn ready_window(&self) -> Duration {
        self.verify_interval * 3
    }

    /// Returns whether the time between the two passes of a node's verification can serve as a settle period
    /// of this length. A longer period was chosen to watch the node under load, so all of it follows the
    /// uncordon.
    pub fn is_covered_by_verification(&self, period: Duration) -> bool {
        period <= self.verify_interval
    }

    /// Returns the time allowed for one round of checks: two etcd samples plus the timeouts of the individual
    /// requests.
    pub fn checks_timeout(&self) -> Duration {
        self.etcd_sample_interval + Duration::from_mins(1)
    }

    /// Returns the settle period that `plan` was built with, or the worker setting if it has no settle step.
    pub fn planned_settle_period(&self, plan: &Plan) -> Duration {
        let settle = plan.steps.iter().find(|step| step.kind == StepKind::Settle);
        settle.map_or(self.settle, |step| step.timeout.saturating_sub(self.checks_timeout()))
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            settle: Duration::from_secs(10),
            settle_control_plane: Duration::from_secs(10),
            load_balancer_delay: Duration::from_secs(30),
            verify_interval: Duration::from_secs(10),
            etcd_sample_interval: Duration::from_secs(5),
            poll: Duration::from_secs(1),
            // A kubelet posts its status between every 10s and every 5m, but renews its lease every 10s.
            stale_after: Duration::from_secs(40),
            shutdown_timeout: Duration::from_mins(2),
            boot_timeout: Duration::from_mins(10),
            ready_timeout: Duration::from_mins(5),
            verify_timeout: Duration::from_mins(5),
            lease: Duration::from_mins(1),
            windows: Windows::default(),
        }
    }
}

impl Backends {
    /// Returns the values of the placeholders in a command or a query that concerns `node`.
    pub(crate) fn subject<'a>(&'a self, node: &'a NodeName, address: Option<&'a str>) -> Subject<'a> {
        Subject { context: &self.settings.context, node: Some(node.as_str()), address }
    }

    /// Prepares a configured command that concerns `node`.
    pub(crate) fn command(
        &self,
        template: &[String],
        node: &NodeName,
        address: Option<&str>,
    ) -> pitstop_backend::Result<LocalCommand> {
        self.cluster.local_command(template, self.subject(node, address))
    }
}
