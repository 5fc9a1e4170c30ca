//! The schema of the configuration file.

use super::contexts::{WrittenKeys, table_selects};
use super::health::{HealthCheckConfig, MonitoringConfig};
use super::hosts::HostsConfig;
use super::notify::{NotifyConfig, WindowConfig};
use super::probe::{ComponentConfig, ProbeConfig};
use super::service::{
    BmcConfig, CommandConfig, HooksConfig, MoveConfig, RebootConfig, ReplaceConfig, UpgradeConfig,
};
use super::ssh::SshConfig;
use crate::backend::etcd::{Access, EtcdOptions};
use crate::backend::store::{Location, Recipient, S3Options};
use crate::domain::base::time::parse_duration;
use crate::domain::health::checklist::ComponentSpec;
use crate::domain::run::config::ConfirmMode;
use crate::domain::run::window::Windows;
use crate::domain::{NodeName, ProbeSpec};
use crate::engine::Timing;
use serde::{Deserialize, Deserializer, de};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The top-level configuration.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Glob patterns of contexts whose name must be typed to confirm any change.
    pub protected: Vec<String>,
    /// Glob patterns of contexts that exist although the kubeconfig may lack them, and are therefore no
    /// typos.
    pub other_contexts: Vec<String>,
    /// The steps that wait for confirmation: `actions` or `steps`.
    pub confirm: ConfirmMode,
    pub theme: ThemeName,
    /// Key preset: `pitstop` or `k9s`.
    pub keys: KeyPreset,
    pub ascii: bool,
    pub read_only: ReadOnly,
    /// Disables mouse capture.
    pub no_mouse: bool,
    /// Notification settings.
    pub notify: NotifyConfig,
    /// Settings that apply only inside a Job.
    pub runner: RunnerConfig,
    /// Probes that run throughout a run, in addition to those in the context's table.
    pub probe: Vec<ProbeConfig>,
    /// Components added to the built-in checklist, in addition to those in the context's table.
    pub component: Vec<ComponentConfig>,
    /// Checks that must pass before and after each node, in addition to those in the context's table.
    pub health_check: Vec<HealthCheckConfig>,
    /// Maintenance windows, in addition to those in the context's table.
    pub window: Vec<WindowConfig>,
    /// Settings by the name of a context or by a glob. Only the best match applies.
    pub cluster: BTreeMap<String, ClusterConfig>,
    /// The path of the file that was loaded, if any.
    #[serde(skip)]
    pub path: Option<PathBuf>,
    #[serde(skip)]
    pub written: WrittenKeys,
}

/// The contexts in which all changes are refused.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "read_only must be true, false or an array of contexts")]
pub enum ReadOnly {
    Everywhere(bool),
    /// Glob patterns of contexts.
    Contexts(Vec<String>),
}

impl Default for ReadOnly {
    fn default() -> Self {
        Self::Everywhere(false)
    }
}

impl ReadOnly {
    /// Returns `true` if every context is read-only.
    pub fn is_everywhere(&self) -> bool {
        *self == Self::Everywhere(true)
    }

    /// Returns the glob patterns of individual contexts.
    pub(super) fn globs(&self) -> &[String] {
        match self {
            Self::Everywhere(_) => &[],
            Self::Contexts(globs) => globs,
        }
    }
}

/// The `[runner]` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RunnerConfig {
    /// How long a run that has stopped waits for a command.
    pub wait: Span,
}

impl Default for RunnerConfig {
    fn default() -> Self {
        Self { wait: Span(Duration::from_hours(1)) }
    }
}

impl Config {
    /// Returns the names of the `[cluster.X]` tables that match none of `contexts`.
    pub fn unused_tables<'a>(&'a self, contexts: &'a [String]) -> impl Iterator<Item = &'a str> {
        let names = self
            .cluster
            .keys()
            .filter(|name| *name != "*" && !contexts.iter().any(|context| table_selects(name, context)));
        names.map(String::as_str)
    }

    /// Returns the global and per-context probes that apply to `context`.
    pub fn probes(&self, context: &str) -> Vec<ProbeSpec> {
        let per_context = self.cluster(context).probe;
        let matching = self.probe.iter().chain(&per_context).filter(|probe| probe.applies_to(context));
        matching.map(|probe| probe.spec.clone()).collect()
    }

    /// Returns the global and per-context components that apply to `context`.
    pub fn components(&self, context: &str) -> Vec<ComponentSpec> {
        let per_context = self.cluster(context).component;
        let matching =
            self.component.iter().chain(&per_context).filter(|component| component.applies_to(context));
        matching.map(|component| component.spec.clone()).collect()
    }
}

/// A color theme.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ThemeName {
    /// Detect from the terminal background (default: dark)
    #[default]
    Auto,
    /// Light text on a dark background
    Dark,
    /// Dark text on a light background
    Light,
    /// No colors
    Mono,
}

/// A key binding preset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum KeyPreset {
    /// The default bindings
    #[default]
    Pitstop,
    /// Bindings that match k9s
    K9s,
}

/// Settings for one context (`[cluster.X]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// The namespace of the maintenance Lease.
    pub maintenance_namespace: String,
    pub etcd: EtcdConfig,
    pub ssh: SshConfig,
    /// How hosts are reached.
    pub hosts: HostsConfig,
    pub drain: super::service::DrainConfig,
    /// How nodes are rebooted and patched.
    pub reboot: RebootConfig,
    /// How a failed machine is replaced.
    pub replace: ReplaceConfig,
    /// How the end of a migration is verified.
    #[serde(rename = "move")]
    pub migration: MoveConfig,
    /// Hooks that run before and after a run.
    pub around: HooksConfig,
    pub upgrade: UpgradeConfig,
    /// Commands that a roll can run for each node, by name.
    pub command: BTreeMap<String, CommandConfig>,
    pub bmc: BTreeMap<NodeName, BmcConfig>,
    pub snapshot: SnapshotConfig,
    pub timing: TimingConfig,
    /// Maintenance windows in which runs may make changes unattended. If empty, there is no restriction.
    pub window: Vec<WindowConfig>,
    pub probe: Vec<ProbeConfig>,
    pub component: Vec<ComponentConfig>,
    pub health_check: Vec<HealthCheckConfig>,
    pub monitoring: MonitoringConfig,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            maintenance_namespace: "kube-system".to_owned(),
            etcd: EtcdConfig::default(),
            ssh: SshConfig::default(),
            hosts: HostsConfig::default(),
            drain: super::service::DrainConfig::default(),
            reboot: RebootConfig::default(),
            replace: ReplaceConfig::default(),
            migration: MoveConfig::default(),
            around: HooksConfig::default(),
            upgrade: UpgradeConfig::default(),
            command: BTreeMap::new(),
            bmc: BTreeMap::new(),
            snapshot: SnapshotConfig::default(),
            timing: TimingConfig::default(),
            window: Vec::new(),
            probe: Vec::new(),
            component: Vec::new(),
            health_check: Vec::new(),
            monitoring: MonitoringConfig::default(),
        }
    }
}

impl ClusterConfig {
    /// Returns the configured timing, including the maintenance windows.
    pub fn timing(&self) -> Timing {
        let windows = Windows(self.window.iter().map(|config| config.window.clone()).collect());
        Timing { windows, ..Timing::from(&self.timing) }
    }

    /// Resolves relative paths against `base` and expands `~/`.
    pub(super) fn resolve_paths(&mut self, base: &Path) {
        let resolve = |path: &mut PathBuf| *path = super::paths::resolve_path(path, base);
        let etcd = &mut self.etcd;
        let s3 = &mut self.snapshot.s3;
        let files = [&mut etcd.ca, &mut etcd.cert, &mut etcd.key, &mut s3.ca, &mut s3.credentials];
        files.into_iter().flatten().chain(&mut self.snapshot.dir).for_each(resolve);
        if let Some(Location::Directory(dir)) = &mut self.snapshot.upload {
            resolve(dir);
        }
        self.ssh.paths_mut().for_each(resolve);
        self.monitoring.paths_mut().for_each(resolve);
        self.probe.iter_mut().for_each(|probe| probe.resolve_paths(base));
        self.bmc.values_mut().flat_map(BmcConfig::paths_mut).for_each(resolve);
    }
}

/// etcd connection settings (`[cluster.X.etcd]`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EtcdConfig {
    /// `auto`, `ssh`, `direct`, `port-forward`, `command` or `none`.
    pub access: Access,
    /// The CA certificate that signed the members' certificates (PEM).
    pub ca: Option<PathBuf>,
    /// The client certificate (PEM).
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// The server name in the members' certificates, if it differs from the address.
    pub server_name: Option<String>,
    pub endpoints: BTreeMap<NodeName, String>,
    /// A command whose stdin and stdout connect to a member.
    pub command: Vec<String>,
    /// Requirements for the cluster's own scheduled backups.
    pub backup: ScheduledBackupConfig,
}

/// Requirements for scheduled etcd backups (`[cluster.X.etcd.backup]`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ScheduledBackupConfig {
    /// The maximum age of the newest successful backup. Not checked if unset.
    pub max_age: Option<Span>,
}

impl EtcdConfig {
    /// Returns the options for the etcd client, or `None` if etcd access is disabled.
    pub fn options(&self) -> Option<EtcdOptions> {
        (self.access != Access::None).then(|| EtcdOptions {
            access: self.access,
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
            server_name: self.server_name.clone(),
            endpoints: self.endpoints.clone(),
            command: self.command.clone(),
        })
    }
}

/// Snapshot storage settings (`[cluster.X.snapshot]`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotConfig {
    /// The snapshot directory. Defaults to `snapshots/CONTEXT` in the state directory.
    #[serde(deserialize_with = "deserialize_directory")]
    pub dir: Option<PathBuf>,
    /// A bucket or another directory to upload copies to.
    pub upload: Option<Location>,
    /// How many snapshots per cluster and archives per node to keep in the directory. Zero keeps all.
    pub keep: usize,
    /// The age public keys to encrypt stored files for. If empty, files are not encrypted.
    pub recipients: Vec<Recipient>,
    /// S3 connection settings.
    pub s3: S3Options,
}

/// Deserializes a directory path, rejecting object storage URLs.
fn deserialize_directory<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PathBuf>, D::Error> {
    match Location::deserialize(deserializer)? {
        Location::Directory(dir) => Ok(Some(dir)),
        Location::Bucket(_) => {
            Err(de::Error::custom("must be a directory; use the upload key for object storage"))
        }
    }
}

/// A duration written as text, such as `10s` or `5m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span(pub Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_duration(&text).map(Self).map_err(de::Error::custom)
    }
}

/// Declares `TimingConfig` and its conversions from pairs of a configuration key and a field of `Timing`.
macro_rules! timing_config {
    ($($key:ident => $field:ident,)*) => {
        /// Intervals and timeouts (`[cluster.X.timing]`). See `Timing` for the meaning of each field.
        #[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct TimingConfig { $(pub $key: Span,)* }

        impl Default for TimingConfig {
            fn default() -> Self {
                let timing = Timing::default();
                Self { $($key: Span(timing.$field),)* }
            }
        }

        impl From<&TimingConfig> for Timing {
            fn from(config: &TimingConfig) -> Self {
                Self { $($field: config.$key.0,)* windows: Windows::default() }
            }
        }
    };
}

timing_config! {
    settle => settle,
    settle_control_plane => settle_control_plane,
    load_balancer => load_balancer_delay,
    verify_interval => verify_interval,
    etcd_sample_interval => etcd_sample_interval,
    poll => poll,
    fresh => stale_after,
    gone => shutdown_timeout,
    back => boot_timeout,
    ready => ready_timeout,
    verify => verify_timeout,
    lease => lease,
}
