//! Builds the backends from the configuration and flags, for both the console and the command line.

use crate::backend::host::Via;
use crate::backend::kube::{KubeconfigOverrides, command_target};
use crate::backend::notifier::Notifier;
use crate::backend::store::{Location, Upload};
use crate::backend::{Cluster, Dialer, Etcd, Hosts, KubeOptions};
use crate::cli::{GlobalFlags, Intervals, PatchFlags};
use crate::config::{ClusterConfig, Config, holder_identity};
use crate::domain::health::probe::deduplicate_names;
use crate::domain::run::window::Windows;
use crate::domain::{Failure, Policy, ProbeSpec, ProbeTarget};
use crate::engine::probe::{ContextConnector, ProbeRunner};
use crate::engine::service::ServiceOptions;
use crate::engine::settings::BackupOptions;
use crate::engine::setup::health_options::HealthOptions;
use crate::engine::{Backends, CommandSpec, EarlyReading, RebootMethod, Reservations, Settings, Timing};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The connection and policy settings, resolved from the configuration and flags before any network access.
#[derive(Debug, Clone)]
pub struct Environment {
    pub config: Config,
    pub kube: KubeOptions,
    /// Whether every context is read-only.
    pub is_read_only: bool,
    pub state_dir: PathBuf,
    /// Overrides the configured snapshot destination.
    pub snapshot_to: Option<Location>,
    pub intervals: Intervals,
    pub probes: Vec<ProbeTarget>,
    pub patch: PatchFlags,
    /// Overrides the configured host transport.
    pub via: Option<Via>,
    /// The command that invokes this executable with the same configuration file and kubeconfig.
    pub program: Vec<String>,
}

fn self_command(global: &GlobalFlags) -> Vec<String> {
    let executable =
        std::env::current_exe().map_or_else(|_| "pitstop".to_owned(), |path| path.display().to_string());
    let files = [("--config", &global.config), ("--kubeconfig", &global.kubeconfig)];
    let flags = files
        .into_iter()
        .filter_map(|(flag, path)| Some([flag.to_owned(), path.as_ref()?.display().to_string()]));
    std::iter::once(executable).chain(flags.flatten()).collect()
}

/// Returns the connection settings that the flags alone determine.
pub(crate) fn kube_options(global: &GlobalFlags) -> KubeOptions {
    // Treat empty values as unset.
    let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    // A pasted command inherits `$PITSTOP_CONFIG` from the shell.
    let inherited = std::env::var_os("PITSTOP_CONFIG").unwrap_or_default();
    KubeOptions {
        config_file: global
            .config
            .clone()
            .filter(|path| !path.as_os_str().is_empty() && path.as_os_str() != inherited),
        kubeconfig: global.kubeconfig.clone().filter(|path| !path.as_os_str().is_empty()),
        context: non_empty(&global.context),
        cluster: non_empty(&global.cluster),
        user: non_empty(&global.user),
        as_user: non_empty(&global.as_user),
        overrides: global.entries.clone(),
        as_groups: global.as_group.clone(),
        request_timeout: global.request_timeout,
        maintenance_namespace: None,
        state_dir: Some(crate::config::state_dir()),
        read_only: global.read_only,
    }
}

/// Directs all commands that this process prints from now on at the cluster that `global` selects.
pub fn set_command_target(global: &GlobalFlags) {
    command_target(&kube_options(global)).set_default();
}

impl Environment {
    /// Loads the configuration and applies the global flags.
    pub fn new(global: &GlobalFlags) -> Result<Self, Failure> {
        let non_empty = global.config.as_deref().filter(|path| !path.as_os_str().is_empty());
        Ok(Self::with_config(global, crate::config::load(non_empty)?))
    }

    /// Applies the global flags to `config`.
    pub fn with_config(global: &GlobalFlags, config: Config) -> Self {
        let is_read_only = global.read_only || config.read_only.is_everywhere();
        Self {
            is_read_only,
            kube: KubeOptions { read_only: is_read_only, ..kube_options(global) },
            state_dir: crate::config::state_dir(),
            snapshot_to: None,
            intervals: Intervals::default(),
            probes: global.probe.clone(),
            patch: PatchFlags::default(),
            via: global.via,
            program: self_command(global),
            config,
        }
    }

    /// Builds the notifier. The webhook is loaded only if `with_webhook` is set.
    pub fn notifier(&self, with_webhook: bool) -> Result<Notifier, Failure> {
        let notify = &self.config.notify;
        let webhook = with_webhook.then(|| notify.webhook(&|name| std::env::var(name).ok())).transpose()?;
        Ok(Notifier {
            on: notify.on.clone(),
            after: notify.after.0,
            bell: notify.bell,
            title: notify.title,
            desktop: notify.desktop,
            webhook: webhook.flatten(),
        })
    }

    /// Returns the settings for a simulated run of `context`, with everything that has external effects
    /// disabled.
    ///
    /// Also returns a note for each configured behavior that is not simulated.
    pub fn simulation_settings(&self, context: &str) -> (Settings, Vec<String>) {
        let config = self.config.cluster(context);
        let service = self.service_options(&config);
        let mut notes = Vec::new();
        if service.patch.is_some() {
            notes.push("pre-reboot host commands are not simulated; add their duration".to_owned());
        }

        let has_checks = self.config.health_checks(context).is_ok_and(|checks| !checks.is_empty());
        let HealthOptions { monitoring, before_node, after_node, .. } = &service.health;
        if has_checks || !monitoring.block_on.is_empty() || before_node.is_some() || after_node.is_some() {
            notes.push("health checks, alerts and per-node hooks are not simulated".to_owned());
        }
        if !self.probes.is_empty() || !self.config.probes(context).is_empty() {
            notes.push("probes are not simulated".to_owned());
        }
        if service.reboot_method != RebootMethod::Ssh || service.hosts.via != Via::Ssh {
            notes.push("the simulation reboots nodes over SSH, not by the configured method".to_owned());
        }

        let settings = Settings {
            context: context.to_owned(),
            holder: holder_identity(),
            lease_namespace: config.maintenance_namespace.clone(),
            snapshot_dir: PathBuf::new(),
            backup: BackupOptions::default(),
            state_dir: PathBuf::new(),
            // A simulation ignores maintenance windows.
            timing: Timing { windows: Windows::default(), ..self.timing(&config) },
            service: ServiceOptions { kept_answers: service.kept_answers, ..ServiceOptions::default() },
            components: self.config.components(context),
            confirm: self.config.confirm,
            runner: None,
        };
        (settings, notes)
    }

    /// Returns the timeouts and intervals of `config`, as the flags override them.
    pub fn timing(&self, config: &ClusterConfig) -> Timing {
        let timing = config.timing();
        Timing {
            settle: self.intervals.node.unwrap_or(timing.settle),
            settle_control_plane: self.intervals.control_plane.unwrap_or(timing.settle_control_plane),
            ..timing
        }
    }

    /// Returns the commands and host access of `config`, as the flags override them.
    pub fn service_options(&self, config: &ClusterConfig) -> ServiceOptions {
        let mut service = ServiceOptions { program: self.program.clone(), ..config.service_options() };
        if let Some(via) = self.via {
            service.hosts.via = via;
            service.hosts.is_forced = true;
        }
        let timeout = self.patch.patch_timeout.unwrap_or(config.reboot.patch_timeout.0);
        if let Some(command) = &self.patch.patch_command {
            service.patch = (!command.0.is_empty()).then(|| CommandSpec { argv: command.0.clone(), timeout });
        } else if let Some(patch) = &mut service.patch {
            patch.timeout = timeout;
        }
        service
    }

    /// Returns the authorization policy that applies before a context is selected.
    pub fn base_policy(&self) -> Policy {
        Policy {
            read_only: self.is_read_only,
            protected: self.config.protected.clone(),
            context: String::new(),
        }
    }

    /// Returns the authorization policy for `cluster`, which is read-only if its client is.
    pub fn policy(&self, cluster: &Cluster) -> Policy {
        let base = self.base_policy();
        Policy {
            read_only: base.read_only || cluster.is_read_only(),
            context: cluster.context().to_owned(),
            ..base
        }
    }
}

/// Returns the glob in the `read_only` of `config` that applies to the context of `cluster`.
pub(crate) fn read_only_glob<'a>(config: &'a Config, cluster: &Cluster) -> Option<&'a str> {
    let target = cluster.command_target();
    config.read_only_glob(cluster.context(), target.known_contexts.as_deref().unwrap_or_default())
}

/// Loads the kubeconfig and builds all backends without contacting the cluster.
pub async fn build_backends(environment: &Environment) -> Result<Backends, Failure> {
    let mut kube = environment.kube.clone();
    let mut cluster = Cluster::connect(&kube).await?;
    let settings = environment.config.cluster(cluster.context());
    if settings.maintenance_namespace != ClusterConfig::default().maintenance_namespace {
        // The watches need the namespace, which is known only once the context is resolved.
        kube.maintenance_namespace = Some(settings.maintenance_namespace.clone());
        cluster = Cluster::connect(&kube).await?;
    }
    if read_only_glob(&environment.config, &cluster).is_some() {
        cluster = cluster.read_only();
    }
    assemble_backends(environment, cluster, &settings)
}

fn assemble_backends(
    environment: &Environment,
    cluster: Cluster,
    config: &ClusterConfig,
) -> Result<Backends, Failure> {
    let cluster = cluster.with_configured_answers(config.drain.accept.clone());
    let hosts = config.ssh.options(&environment.state_dir).map(|options| Hosts::new(options, Dialer::tcp()));
    let etcd = config.etcd.options().map(|options| Etcd::new(options, Dialer::tcp(), hosts.clone()));
    let etcd = etcd.map(|etcd| etcd.with_port_forward(cluster.clone()));
    let context = cluster.context().to_owned();
    let (dir, bucket) = match environment.snapshot_to.clone() {
        Some(Location::Directory(dir)) => (Some(dir), None),
        bucket => (None, bucket),
    };
    let chosen_dir = dir.or_else(|| config.snapshot.dir.clone());
    let has_chosen_dir = chosen_dir.is_some();
    let snapshot_dir = chosen_dir
        .unwrap_or_else(|| environment.state_dir.join("snapshots").join(context_dir_name(&context)));

    let upload = bucket.or_else(|| config.snapshot.upload.clone());
    let backup = BackupOptions {
        has_chosen_dir,
        upload: upload.map(|to| Upload { destination: to, s3: config.snapshot.s3.clone() }),
        keep: config.snapshot.keep,
        recipients: config.snapshot.recipients.clone(),
        max_age: config.etcd.backup.max_age.map(|span| span.0),
    };

    let flag_probes = environment.probes.iter().cloned().map(ProbeSpec::new);
    let probes =
        deduplicate_names(environment.config.probes(&context).into_iter().chain(flag_probes).collect());
    let mut service = environment.service_options(config);
    service.table = environment.config.table_name(&context).map(str::to_owned);
    service.health.checks = environment.config.health_checks(&context)?;

    let known_contexts = cluster.command_target().known_contexts.clone().unwrap_or_default();
    let missed = environment.config.missed_safeguards(&context, &known_contexts);
    service.defects = missed.defects;
    service.warnings = missed.warnings;
    service.elsewhere = missed.elsewhere;
    service.review_commands();

    let settings = Settings {
        holder: holder_identity(),
        lease_namespace: config.maintenance_namespace.clone(),
        snapshot_dir,
        backup,
        state_dir: environment.state_dir.clone(),
        timing: environment.timing(config),
        service,
        components: environment.config.components(&context),
        confirm: environment.config.confirm,
        runner: None,
        context,
    };

    let probes =
        ProbeRunner::new(probes, &cluster, &Dialer::tcp())?.with_connector(connector(&environment.kube));
    let reserved = Reservations::default();
    let early_reading = EarlyReading::default();
    let mut backends = Backends { cluster, etcd, hosts, reserved, early_reading, probes, settings };
    backends.apply_host_access();
    crate::engine::node_cache::seed_failover(&backends);
    Ok(backends)
}

/// Returns the options for another context. `--cluster`, `--user` and their overrides apply only to the first
/// one.
pub fn options_for_context(kube: &KubeOptions, context: &str) -> KubeOptions {
    KubeOptions {
        context: Some(context.to_owned()),
        cluster: None,
        user: None,
        overrides: KubeconfigOverrides::default(),
        ..kube.clone()
    }
}

/// Returns a function that creates read-only clients for other contexts.
fn connector(kube: &KubeOptions) -> ContextConnector {
    let kube = KubeOptions { read_only: true, ..kube.clone() };
    Arc::new(move |context: String| {
        let options = options_for_context(&kube, &context);
        Box::pin(async move { Cluster::connect(&options).await.map_err(Failure::from) })
    })
}

/// Converts a context name to a safe directory name, replacing special characters with `_`.
fn context_dir_name(context: &str) -> PathBuf {
    let safe: String = context
        .chars()
        .map(|ch| if ch.is_alphanumeric() || matches!(ch, '-' | '_' | '.' | '@') { ch } else { '_' })
        .collect();
    match safe.trim_matches('.') {
        "" => Path::new("unnamed").to_owned(),
        name => Path::new(name).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_flag_overrides_only_its_role() {
        let config = ClusterConfig::default();
        let settle_secs = |intervals: Intervals| {
            let environment = Environment {
                config: Config::default(),
                kube: KubeOptions::default(),
                is_read_only: false,
                state_dir: PathBuf::from("state"),
                snapshot_to: None,
                intervals,
                probes: Vec::new(),
                patch: PatchFlags::default(),
                via: None,
                program: Vec::new(),
            };
            let timing = environment.timing(&config);
            (timing.settle_period(true).as_secs(), timing.settle_period(false).as_secs())
        };

        let time = |secs| Some(std::time::Duration::from_secs(secs));
        assert_eq!(settle_secs(Intervals::default()), (10, 10));
        assert_eq!(settle_secs(Intervals { control_plane: time(300), node: None }), (300, 10));
        assert_eq!(settle_secs(Intervals { control_plane: None, node: time(0) }), (10, 0));
    }

    #[test]
    fn context_dir_name_prevents_path_traversal() {
        assert_eq!(context_dir_name("admin@east"), Path::new("admin@east"));
        assert_eq!(context_dir_name("arn:aws:eks/../x"), Path::new("arn_aws_eks_.._x"));
        assert_eq!(context_dir_name(".."), Path::new("unnamed"));
    }
}
