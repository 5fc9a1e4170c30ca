//! Records which paths through the pod network work before a node is disturbed.

use super::prober::Prober;
use crate::check::gate::GateInput;
use crate::context::StepContext;
use crate::setup::backoff::backoff_delay;
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::pod_network::{Direction, NetworkBaseline, PodAddress, PodPath, Probe, Reach};
use pitstop_domain::{Failure, Kind, NodeName, StepKind};
use std::time::Duration;
use tokio::time::Instant;

/// How many of a node's DaemonSets are tested, and how many of its other workloads. Each result is journaled.
const MAX_WORKLOADS: usize = 3;
/// Each port can have a firewall rule of its own, so more of them are tested.
const MAX_HOST_PORTS: usize = 8;
/// How long a transient error of the API is retried.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// What a test with its retries adds to the timeout of its step.
const TEST_TIMEOUT: Duration = Duration::from_mins(2);
/// An older baseline is taken again before the cordon.
const MAX_AGE: Duration = Duration::from_mins(1);

fn is_tested(ctx: &StepContext) -> bool {
    ctx.shared.plan.kind == Kind::Reboot
        && ctx.settings().service.tests_network
        && ctx.backends().hosts.is_some()
}

/// Takes the baseline. This precedes the drain, which takes most pods away, and any patch.
pub(crate) async fn record(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    // A resumed run may have disturbed its node already.
    if !is_tested(ctx) || ctx.checkpoint().node_uid.is_some() {
        return Ok(());
    }
    let Some(row) = input.target() else { return Ok(()) };

    let baseline = measure(Prober::new(ctx, input.cluster.nodes.clone()), &row.name).await;
    ctx.save(|checkpoint| checkpoint.recovery.pod_network = Some(baseline))
}

/// Takes the baseline again if the run has waited since, so that a loss in between is not blamed on the node.
pub(crate) async fn refresh(ctx: &StepContext) -> Result<(), Failure> {
    let checkpoint = ctx.checkpoint();
    let Some(earlier) = checkpoint.recovery.pod_network else { return Ok(()) };
    let has_started = |kind| ctx.shared.events.any_step(kind, |step| step.attempts > 0);
    let later_steps = [StepKind::Drain, StepKind::Patch, StepKind::Recheck];
    let is_disturbed = ctx.changes().has_cordon() || later_steps.into_iter().any(has_started);
    if !is_tested(ctx) || is_disturbed || earlier.taken.is_none_or(|taken| now().since(taken) < MAX_AGE) {
        return Ok(());
    }

    let node = ctx.node()?;
    let nodes = ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await?;
    let mut baseline = measure(Prober::new(ctx, nodes.into_iter().collect()), node).await;

    // A test that could not run does not discard what is known.
    for direction in Direction::ALL {
        if !baseline.has_tested(node, direction) {
            baseline.working.extend(earlier.paths(node, direction));
        }
    }
    ctx.save(|checkpoint| checkpoint.recovery.pod_network = Some(baseline))
}

async fn measure(mut prober: Prober<'_>, node: &NodeName) -> NetworkBaseline {
    let ctx = prober.ctx;
    let cluster = ctx.cluster();
    ctx.extend(TEST_TIMEOUT);
    let (own, elsewhere, dns, api, own_server) = futures::join!(
        read(|| prober.pods_on([node.clone()].into()).boxed()),
        read(|| prober.pods_on(prober.neighbors(node)).boxed()),
        read(|| cluster.fetch_dns_service().boxed()),
        read(|| cluster.fetch_api_service().boxed()),
        read(|| prober.api_server_address(node).boxed()),
    );
    let was_empty = own.as_ref().is_some_and(|pods| pods.iter().all(|pod| pod.is_host_port));

    let mut probes = probes_of_node(&prober, node, own.unwrap_or_default(), elsewhere.unwrap_or_default());
    let mut had_own_dns = false;
    if let Some(dns) = dns.flatten() {
        had_own_dns = read(|| cluster.has_endpoint_on(&dns, node).boxed()).await.unwrap_or(true);
        probes.extend(Probe::for_each_family(&PodPath::to_dns(node), &dns.addresses));
    }
    if let Some(api) = api.flatten() {
        probes.extend(Probe::for_each_family(&PodPath::to_api(node), &api.addresses));
    }
    if let Some(address) = own_server.flatten() {
        let paths = prober.peers(node).into_iter().map(|peer| PodPath::to_api_server(&peer, node));
        probes.extend(paths.map(|path| Probe::new(path, address)));
    }
    probes.retain(|probe| prober.is_steady(&probe.path.from));
    prober.run(&mut probes).await;

    // One failed login must not turn off the test of a whole direction.
    let first = NetworkBaseline::of(node, &probes);
    let (mut probes, mut missed): (Vec<Probe>, Vec<Probe>) =
        probes.into_iter().partition(|probe| first.has_tested(node, probe.path.direction(node)));
    prober.run(&mut missed).await;
    probes.append(&mut missed);
    // Many agents listen only on the loopback address.
    probes.retain(|probe| !probe.path.is_host_port || probe.reach == Some(Reach::Accepted));
    prober.release().await;

    NetworkBaseline { was_empty, had_own_dns, taken: Some(now()), ..NetworkBaseline::of(node, &probes) }
}

/// Returns the connections from the node to pods `elsewhere`, and to its `own` pods and its kubelet.
fn probes_of_node(
    prober: &Prober<'_>,
    node: &NodeName,
    own: Vec<PodAddress>,
    mut elsewhere: Vec<PodAddress>,
) -> Vec<Probe> {
    let (on_host, own): (Vec<_>, Vec<_>) = own.into_iter().partition(|pod| pod.is_host_port);
    elsewhere.retain(|pod| !pod.is_host_port);

    let mut probes = Vec::new();
    for pods in elsewhere.chunk_by(|first, second| first.node == second.node) {
        probes.extend(pods.iter().take(2).flat_map(|pod| Probe::to_pod(node, pod)));
    }

    for peer in prober.peers(node) {
        for pods in own.chunk_by(|first, second| first.is_daemon == second.is_daemon) {
            probes.extend(pods.iter().take(MAX_WORKLOADS).flat_map(|pod| Probe::to_pod(&peer, pod)));
        }
        probes.extend(on_host.iter().take(MAX_HOST_PORTS).flat_map(|pod| Probe::to_pod(&peer, pod)));
        let kubelet = prober.kubelet_address(node);
        probes.extend(kubelet.map(|address| Probe::new(PodPath::to_kubelet(&peer, node), address)));
    }
    probes
}

/// Retries a transient error for a while. What stays unreadable is not tested, which holds nothing.
async fn read<'a, T>(attempt: impl Fn() -> BoxFuture<'a, Result<T, Error>>) -> Option<T> {
    let started = Instant::now();
    let mut tries = 0;
    loop {
        match attempt().await {
            Ok(value) => return Some(value),
            Err(error) if error.kind.is_transient() && started.elapsed() < READ_TIMEOUT => {}
            Err(_) => return None,
        }
        tokio::time::sleep(backoff_delay(tries)).await;
        tries += 1;
    }
}
