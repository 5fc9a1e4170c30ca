//! An in-memory simulated cluster, with backends that can reach nothing else.

use crate::backend::etcd::{Access, EtcdOptions};
use crate::backend::host::SshOptions;
use crate::backend::state_file::create_private_dir;
use crate::backend::{Cluster, Dialer, Etcd, Hosts, Stream};
use crate::domain::cluster::node::platform::Platform;
use crate::domain::{Failure, FailureKind};
use crate::engine::probe::ProbeRunner;
use crate::engine::{Backends, EarlyReading, Reservations, Settings};
use crate::sim::{self, Pace, Scenario};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory that is removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new(path: PathBuf) -> std::io::Result<Self> {
        create_private_dir(&path)?;
        Ok(Self(path))
    }

    fn write(&self, name: &str, text: &str) -> std::io::Result<PathBuf> {
        let path = self.0.join(name);
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        std::io::Write::write_all(&mut file, text.as_bytes())?;
        Ok(path)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // Anything that cannot be removed stays in the state directory, where it is harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A simulated cluster and the backends connected to it.
pub(super) struct RehearsalCluster {
    pub(super) cluster: Arc<sim::Cluster>,
    pub(super) backends: Backends,
    _scratch: ScratchDir,
}

fn startup_error(error: &dyn std::error::Error) -> Failure {
    Failure::new(FailureKind::Local, format!("could not start the simulated cluster: {error}"))
}

impl RehearsalCluster {
    /// Starts the cluster on the current runtime. `dir` holds its files and is removed on drop, so it must
    /// not be shared.
    pub(super) fn new(mut scenario: Scenario, settings: &Settings, dir: &Path) -> Result<Self, Failure> {
        use_ordinary_hosts(&mut scenario);
        let cluster =
            sim::Cluster::start(scenario, Pace::default()).map_err(|error| startup_error(&error))?;
        let cluster = Arc::new(cluster);
        let scratch = ScratchDir::new(dir.to_owned()).map_err(|error| startup_error(&error))?;
        let backends =
            connect_backends(&cluster, settings, &scratch).map_err(|error| startup_error(error.as_ref()))?;
        Ok(Self { cluster, backends, _scratch: scratch })
    }
}

/// Renames the operating systems that have no shell, because a simulation reboots every node over SSH.
fn use_ordinary_hosts(scenario: &mut Scenario) {
    const OS_IMAGE: &str = "/status/nodeInfo/osImage";
    let lacks_shell = |object: &Value| {
        let os = object.pointer(OS_IMAGE).and_then(Value::as_str);
        os.and_then(Platform::from_os_image).is_some()
    };
    let Some(capture) = scenario.captured.as_mut().filter(|capture| capture.objects.iter().any(lacks_shell))
    else {
        return;
    };
    let nodes = Arc::make_mut(capture).objects.iter_mut().filter(|object| lacks_shell(object));
    nodes.filter_map(|node| node.pointer_mut(OS_IMAGE)).for_each(|os| *os = "Linux".into());
}

fn connect_backends(
    cluster: &Arc<sim::Cluster>,
    settings: &Settings,
    scratch: &ScratchDir,
) -> Result<Backends, Box<dyn std::error::Error>> {
    let connect = {
        let cluster = cluster.clone();
        move || kube::Client::new(cluster.endpoint(), "default")
    };

    let dialer = {
        let cluster = cluster.clone();
        Dialer::new(move |address| {
            let cluster = cluster.clone();
            Box::pin(async move { Ok(Box::new(cluster.dial(&address).await?) as Stream) })
        })
    };

    let credentials = cluster.credentials();
    let hosts = cluster.machines().iter().map(|machine| (machine.name(), machine.address().to_owned()));
    let ssh = SshOptions {
        user: Some("ops".into()),
        identity_files: vec![scratch.write("id_ed25519", &credentials.ssh_key)?],
        known_hosts: vec![scratch.write("known_hosts", &credentials.known_hosts(hosts)?)?],
        use_agent: false,
        accepted_keys_file: Some(scratch.0.join("recorded_hosts")),
        ..SshOptions::default()
    };

    let hosts = Hosts::new(ssh, dialer.clone());
    let etcd = EtcdOptions {
        access: Access::Direct,
        ca: Some(scratch.write("ca.crt", credentials.etcd_ca())?),
        cert: Some(scratch.write("client.crt", &credentials.etcd_client.cert)?),
        key: Some(scratch.write("client.key", &credentials.etcd_client.key)?),
        server_name: Some("127.0.0.1".into()),
        ..EtcdOptions::default()
    };

    let settings = Settings {
        snapshot_dir: scratch.0.join("snapshots"),
        state_dir: scratch.0.join("state"),
        ..settings.clone()
    };

    Ok(Backends {
        cluster: Cluster::from_client_factory(connect, &settings.context)
            .with_maintenance_namespace(&settings.lease_namespace)
            .with_configured_answers(settings.service.kept_answers.clone()),
        etcd: Some(Etcd::new(etcd, dialer, Some(hosts.clone()))),
        hosts: Some(hosts),
        reserved: Reservations::default(),
        early_reading: EarlyReading::default(),
        probes: ProbeRunner::default(),
        settings,
    })
}
