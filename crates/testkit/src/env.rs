//! A simulated cluster in memory, and the backends that are connected to it.

use crate::auditor::Auditor;
use crate::test_case::TestCase;
use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions};
use pitstop::backend::host::{Hosts, SshOptions, Via};
use pitstop::backend::kube::Cluster;
use pitstop::engine::reservations::Reservations;
use pitstop::engine::{Backends, Settings, Timing};
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop::sim::{self, Pace, Scenario};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// The identity under which test runs hold the maintenance lock.
pub const HOLDER: &str = "ann@desk";

/// A simulated cluster and the backends connected to it.
pub struct TestEnv {
    pub sim: Arc<sim::Cluster>,
    pub backends: Backends,
    pub dir: tempfile::TempDir,
    /// `None` if the test checks the cluster's history itself.
    pub auditor: Option<Auditor>,
}

impl TestEnv {
    /// Starts a cluster from the name of a built-in scenario or from scenario TOML.
    pub fn new(scenario: &str) -> Self {
        Self::with_user(scenario, None)
    }

    /// Starts the cluster of a test case.
    pub fn for_case(case: &TestCase) -> Self {
        Self::new(&case.sim)
    }

    /// Starts a cluster whose API requests are made as `user`, if given.
    pub fn with_user(scenario: &str, user: Option<&str>) -> Self {
        Self::with_pace(scenario, user, Pace::default())
    }

    /// Starts a cluster that runs at the given pace, with API requests made as `user`, if given.
    pub fn with_pace(scenario: &str, user: Option<&str>, pace: Pace) -> Self {
        let scenario = if scenario.contains('\n') || scenario.is_empty() {
            Scenario::parse(scenario).expect("a scenario")
        } else {
            Scenario::load(scenario).expect("a built-in scenario")
        };
        // The first reading ties pitstop's clock to tokio's. After a paused sleep, it would lag behind the cluster's.
        pitstop::backend::clock::now();
        let sim = Arc::new(sim::Cluster::start(scenario, pace).expect("a cluster"));
        let dir = tempfile::tempdir().expect("a directory");
        let backends = build_backends(&sim, dir.path(), user, sim_dialer(sim.clone()));
        Self { auditor: Some(Auditor::start(&sim, dir.path())), sim, backends, dir }
    }

    /// Returns the backends of a new process on the same machine, which has read nothing yet.
    pub fn restarted(&self) -> Backends {
        build_backends(&self.sim, self.dir.path(), None, sim_dialer(self.sim.clone()))
    }

    /// Allows one class of violation of the safety invariants, because the test's user gives up that
    /// guarantee.
    pub fn excuse(&self, class: &str) {
        self.auditor.as_ref().expect("an auditor").excuse(class);
    }

    /// Switches to host pods, with SSH disabled and with no etcd certificates or direct route to etcd.
    #[must_use]
    pub fn via_pod(mut self) -> Self {
        let unreachable =
            Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));
        self.backends.hosts = None;
        self.backends.etcd = Some(Etcd::new(EtcdOptions::default(), unreachable, None));
        self.backends.settings.service.hosts.via = Via::Pod;
        self.backends.apply_host_access();
        self
    }

    /// Returns all host pods.
    pub fn host_pods(&self) -> Vec<Arc<Value>> {
        let mut pods = self.sim.store().list(&PODS, None);
        pods.retain(|pod| pod["metadata"]["labels"]["pitstop.dev/host-pod"].is_string());
        pods
    }

    /// Returns how often the machine has rebooted.
    pub fn reboots(&self, node: &str) -> u32 {
        self.sim.machine(node).expect("a machine").reboots()
    }

    /// Stops or starts the etcd member of a node, which stays Ready.
    pub fn set_member_stopped(&self, node: &str, is_stopped: bool) {
        self.sim.ensemble().update_faults(node, |faults| faults.stopped = is_stopped);
    }

    /// Returns all Node objects.
    pub fn nodes(&self) -> Vec<Arc<Value>> {
        self.sim.store().list(&NODES, None)
    }
}

pub fn sim_dialer(sim: Arc<sim::Cluster>) -> Dialer {
    Dialer::new(move |address| {
        let sim = sim.clone();
        Box::pin(async move { Ok(Box::new(sim.dial(&address).await?) as Stream) })
    })
}

/// Builds backends that keep their files in `dir`, and reach hosts and etcd through `dialer`.
pub fn build_backends(sim: &Arc<sim::Cluster>, dir: &Path, user: Option<&str>, dialer: Dialer) -> Backends {
    let connect = {
        let sim = sim.clone();
        let user = user.map(str::to_owned);
        move || {
            let endpoint = sim.endpoint();
            let endpoint = if let Some(user) = &user { endpoint.as_user(user) } else { endpoint };
            kube::Client::new(endpoint, "default")
        }
    };

    let credentials = sim.credentials();
    let write = |name: &str, text: &str| {
        let path = dir.join(name);
        std::fs::write(&path, text).expect("a file");
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, private).expect("private");
        path
    };

    let hosts = sim.machines().iter().map(|machine| (machine.name(), machine.address().to_owned()));
    let known_hosts = credentials.known_hosts(hosts).expect("host keys");
    let ssh = SshOptions {
        user: Some("ops".into()),
        identity_files: vec![write("id_ed25519", &credentials.ssh_key)],
        known_hosts: vec![write("known_hosts", &known_hosts)],
        use_agent: false,
        accepted_keys_file: Some(dir.join("state/known_hosts")),
        ..SshOptions::default()
    };

    let hosts = Hosts::new(ssh, dialer.clone());
    let etcd = EtcdOptions {
        access: Access::Direct,
        ca: Some(write("ca.crt", credentials.etcd_ca())),
        cert: Some(write("client.crt", &credentials.etcd_client.cert)),
        key: Some(write("client.key", &credentials.etcd_client.key)),
        server_name: Some("127.0.0.1".into()),
        ..EtcdOptions::default()
    };

    let settings = Settings {
        context: "sim".into(),
        holder: HOLDER.into(),
        lease_namespace: "kube-system".into(),
        snapshot_dir: dir.join("snapshots"),
        backup: pitstop::engine::settings::BackupOptions::default(),
        state_dir: dir.join("state"),
        timing: Timing::default(),
        service: pitstop::engine::service::ServiceOptions::default(),
        components: Vec::new(),
        confirm: pitstop::domain::run::config::ConfirmMode::default(),
        runner: None,
    };

    Backends {
        cluster: Cluster::from_client_factory(connect, "sim"),
        etcd: Some(Etcd::new(etcd, dialer, Some(hosts.clone()))),
        hosts: Some(hosts),
        reserved: Reservations::default(),
        early_reading: pitstop::engine::EarlyReading::default(),
        probes: pitstop::engine::probe::ProbeRunner::default(),
        settings,
    }
}
