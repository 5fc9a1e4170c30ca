//! Assembles a simulated cluster from its object store, controllers, machines, etcd, API servers and hosts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use tokio::io::DuplexStream;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::actors::{self, Infrastructure};
use super::api::faults::Connection;
use super::api::{Endpoint, Faults, Network, Options, Provisioner};
use super::apiserver::{ApiProcess, BalancedConnection, ProcessState};
use super::fault_injector::{FaultInjector, SharedFaults};
use super::hosts::Hosts;
use super::machine::MachineSpec;
use super::scenario;
use super::services::{ControlPlane, NodeServices};
use super::store::resources::SERVICES;
use super::wire::{self, connection_refused};
use super::world::context::Context;
use super::world::{self, World};
use crate::{
    Action, Api, Credentials, Ensemble, Error, Host, Machine, MemberFaults, NodeSpec, Pace, Scenario, Store,
    spawn_until,
};

/// The TLS port of each API server.
pub const API_PORT: u16 = 6443;
/// The TLS client port of each etcd member.
pub const ETCD_PORT: u16 = 2379;
/// The plain HTTP port for etcd health checks and metrics. It is open only on the loopback interface.
pub const HEALTH_PORT: u16 = 2381;
/// The SSH port of each host.
pub const SSH_PORT: u16 = 22;
/// A running simulated cluster. Dropping it stops all its tasks and connections.
pub struct Cluster {
    scenario: Scenario,
    pace: Pace,
    processes: Vec<ApiProcess>,
    api: Api,
    /// The number of in-memory connections so far, used to pick API servers in round-robin order.
    connections: AtomicUsize,
    infra: Infrastructure,
    services: Arc<NodeServices>,
    early_start: CancellationToken,
    stop: CancellationToken,
    _stop_guard: DropGuard,
}

impl Cluster {
    /// Builds the cluster that `scenario` describes and runs it at `pace` on the current Tokio runtime.
    pub fn start(scenario: Scenario, pace: Pace) -> Result<Self, Error> {
        Self::start_with_progress(scenario, pace, &|_| ())
    }

    /// Starts the cluster like `start`, and periodically calls `on_progress` with the number of pods created
    /// so far. Large clusters take a while to build.
    pub fn start_with_progress(
        scenario: Scenario,
        pace: Pace,
        on_progress: &dyn Fn(usize),
    ) -> Result<Self, Error> {
        let stop = CancellationToken::new();
        let specs = scenario.node_specs();
        let machine_spec = |spec: &NodeSpec| MachineSpec { boot: scenario.timings.boot.0, ..spec.machine() };
        let machines: Vec<_> =
            specs.iter().map(|spec| Machine::new(machine_spec(spec), pace, stop.clone())).collect();
        let members: Vec<(Machine, MemberFaults)> = std::iter::zip(&machines, &specs)
            .filter(|(machine, spec)| machine.is_control_plane() && !spec.is_spare())
            .map(|(machine, spec)| (machine.clone(), spec.etcd.clone()))
            .collect();

        let ensemble = Ensemble::start(scenario.etcd.clone(), &scenario.cluster.etcd, &members, pace, &stop);
        let control_planes = machines.iter().filter(|machine| machine.is_control_plane());
        let processes: Vec<ApiProcess> =
            control_planes.map(|machine| ApiProcess::start(machine, &ensemble, pace, &stop)).collect();
        let store = Store::new();
        scenario::populate(&store, &scenario, &machines, on_progress);

        let faults = Faults::new();
        scenario.webhooks.iter().cloned().for_each(|webhook| faults.add_webhook(webhook));
        let mut context = Context::new(store.clone(), &machines, &scenario, pace);
        context.faults = faults.clone();
        context.etcd = Some(ensemble.clone());

        let world = world::start(context, &machines, &scenario, ensemble.writable(), &stop);
        let hosts = specs.iter().map(|spec| (spec.name.clone(), SharedFaults::new(spec.host.clone().into())));
        let fault_injector = FaultInjector::new(ensemble.clone(), hosts.collect());
        fault_injector.schedule(&scenario.events, pace, &stop);

        let infra = Infrastructure { machines, ensemble, world, faults: fault_injector, store };
        let hosts = Hosts::new(specs, &scenario.cluster, &infra, pace, &stop);
        let machines = infra.clone();
        let provisioner = infra.clone();
        let options = Options {
            version: scenario.cluster.version.clone(),
            quorum: Some(infra.ensemble.watch_serving()),
            writable: Some(infra.ensemble.writable()),
            etcd_timeout: pace.scale(Options::default().etcd_timeout),
            network: Network::new(move |node| machines.machine(node).is_some_and(Machine::is_on), pace),
            provisioner: Provisioner::new(move |node| provisioner.replace(node)),
            metrics: scenario.cluster.metrics,
            ..Options::default()
        };

        let api = Api::new(infra.store.clone(), faults.clone(), options);
        let early_start = actors::start(&scenario, &api.endpoint(), &infra, pace, &stop);
        spawn_until(&stop, sync_connection_state(faults, infra.world.api_down(), processes.clone()));

        let services = NodeServices::start(&scenario.cluster, &infra, &processes, &api, hosts, &stop)?;
        Ok(Self {
            scenario,
            pace,
            processes,
            api,
            connections: AtomicUsize::default(),
            infra,
            services,
            early_start,
            _stop_guard: stop.clone().drop_guard(),
            stop,
        })
    }

    pub fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    pub fn store(&self) -> &Store {
        &self.infra.store
    }

    pub fn machine(&self, name: &str) -> Option<&Machine> {
        self.infra.machine(name)
    }

    pub fn machines(&self) -> &[Machine] {
        &self.infra.machines
    }

    pub fn ensemble(&self) -> &Ensemble {
        &self.infra.ensemble
    }

    /// Returns the simulated controllers, which can be used to trigger actions.
    pub fn world(&self) -> &World {
        &self.infra.world
    }

    /// Performs `action` immediately, as if it were a scenario event.
    pub async fn act(&self, action: Action) {
        self.infra.perform(action).await;
    }

    /// Starts the scenario's actors without waiting for their time.
    pub fn start_actors_now(&self) {
        self.early_start.cancel();
    }

    /// Creates the workloads of `addition`, unless they exist, and starts its actors.
    pub fn extend(&self, addition: Scenario) {
        let context = Context::new(self.store().clone(), self.machines(), &self.scenario, self.pace);
        for workload in &addition.workloads {
            scenario::create_workload(&context, workload);
        }

        let with_actors = Scenario { actors: addition.actors, ..self.scenario.clone() };
        actors::start(&with_actors, &self.api.endpoint(), &self.infra, self.pace, &self.stop);
    }

    /// Replaces the lost machine of `node` with a new one.
    ///
    /// # Errors
    /// Returns a message if the cluster still depends on the old machine.
    pub fn replace(&self, node: &str) -> Result<(), String> {
        self.infra.replace(node)
    }

    /// Returns the faults injected into the API server.
    pub fn faults(&self) -> &Faults {
        self.api.faults()
    }

    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// Returns an in-memory router for the Kubernetes API that is always available. Use `endpoint` for one
    /// that can be down.
    pub fn router(&self) -> Router {
        self.api.router()
    }

    /// Opens an in-memory client connection to the Kubernetes API. Successive connections go to the API
    /// servers in round-robin order. Requests fail while no server is listening.
    pub fn endpoint(&self) -> Endpoint {
        let first = self.connections.fetch_add(1, Ordering::Relaxed);
        self.api.endpoint().through(BalancedConnection::new(&self.processes, first))
    }

    /// Returns the number of API requests by client, verb, resource and status code.
    pub fn request_counts(&self) -> Vec<super::api::RequestCount> {
        self.api.request_counts()
    }

    /// Returns the cluster's credentials. After the first call, they can no longer be replaced.
    pub fn credentials(&self) -> &Arc<Credentials> {
        self.services.credentials()
    }

    /// Reuses the credentials of an earlier run. Returns `false` if other credentials are already in use.
    pub fn adopt_credentials(&self, credentials: Credentials) -> bool {
        self.services.adopt_credentials(credentials)
    }

    /// Sets the target port of the `kubernetes` Service to the port that the API servers listen on.
    pub(super) fn set_api_target_port(&self, port: u16) {
        // Only a scenario can remove this Service, and then there is nothing to update.
        let _ = self.store().modify(&SERVICES, "default", "kubernetes", |service| {
            service["spec"]["ports"][0]["targetPort"] = port.into();
        });
    }

    /// Returns the token that is cancelled when the cluster is dropped.
    pub(super) fn stop_token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Connects to `ADDRESS:PORT`, where the address is a machine's internal IP or name and the port is 22
    /// (SSH), 2379 (etcd over TLS) or 6443 (API over TLS).
    ///
    /// Fails with `ConnectionRefused` if nothing listens on the port, or with `HostUnreachable` if the
    /// machine is off.
    #[expect(clippy::unused_async, reason = "callers treat it as a connection attempt")]
    pub async fn dial(&self, address: &str) -> io::Result<DuplexStream> {
        let (name, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        let port: u16 = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
        let found =
            self.machines().iter().find(|machine| machine.name() == name || machine.address() == name);
        let machine =
            found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no such host: {name}")))?;
        let plane = || self.control_plane(machine).map_err(io::Error::other);

        if !machine.is_on() {
            return Err(io::ErrorKind::HostUnreachable.into());
        }

        let (client, server) = wire::pair();
        match port {
            SSH_PORT => self.host(machine.name()).map_err(io::Error::other)?.accept(server)?,
            ETCD_PORT if machine.is_control_plane() => plane()?.etcd.accept(server)?,
            API_PORT if machine.is_control_plane() => plane()?.api.accept(server)?,
            _ => return Err(connection_refused()),
        }
        Ok(client)
    }

    /// Returns the services of a control-plane node, creating them on first use.
    pub(super) fn control_plane(&self, machine: &Machine) -> Result<ControlPlane, Error> {
        self.services.control_plane(machine)
    }

    /// Returns the host of a node, creating it on first use.
    pub fn host(&self, name: &str) -> Result<Host, Error> {
        self.services.host(name)
    }

    /// Returns the registry that creates hosts on demand.
    pub(super) fn hosts(&self) -> &Hosts {
        &self.services.hosts
    }
}

/// Makes in-memory connections fail while the scenario takes the API down or no API server is running.
async fn sync_connection_state(
    faults: Faults,
    mut api_down: watch::Receiver<bool>,
    processes: Vec<ApiProcess>,
) {
    let mut servers: Vec<_> = processes.iter().map(ApiProcess::watch).collect();
    let mut was_down = false;
    loop {
        // Mark every server's state as seen, so that an old change does not wake this task again.
        let states = servers.iter_mut().map(|server| *server.borrow_and_update());
        let listening = states.filter(|state| *state != ProcessState::Down).count();
        let is_down = *api_down.borrow_and_update() || listening == 0;
        if is_down != was_down {
            faults.set_connection(if is_down { Connection::Down } else { Connection::Open });
            was_down = is_down;
        }

        let changes = servers.iter_mut().map(|server| Box::pin(server.changed()));
        tokio::select! {
            biased;
            changed = api_down.changed() => if changed.is_err() { return },
            _ = futures::future::select_all(changes) => {}
        }
    }
}
