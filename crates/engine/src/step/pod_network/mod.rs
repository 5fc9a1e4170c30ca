//! Tests the pod network before and after a node's maintenance. Ready agents do not show that packets arrive.
//!
//! Only a path that has worked before can fail, so a NetworkPolicy or a missing program fails nothing.

mod prober;
mod retest;

use super::gates::{POST_CHANGE_GRACE, checks_failure};
use super::recheck::Patience;
use crate::check::gate::GateInput;
use crate::context::StepContext;
use pitstop_domain::cluster::pod_network::{Direction, NetworkBaseline, PodPath};
use pitstop_domain::{Failure, Gate, Kind, NodeName, Table, Verdict};
use prober::{Probe, Prober};
use retest::Retest;

/// How many of a node's DaemonSets are tested, and how many of its other workloads. Each result is journaled.
const MAX_WORKLOADS: usize = 3;

/// Records which paths work. This precedes the drain, which takes most pods away, and any patch.
pub(super) async fn record(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let is_due = ctx.shared.plan.kind == Kind::Reboot && ctx.checkpoint().node_uid.is_none();
    let Some(row) = input.target().filter(|_| is_due && ctx.backends().hosts.is_some()) else {
        return Ok(());
    };
    let node = &row.name;
    let mut prober = Prober::new(ctx, input.cluster.nodes.clone());
    let (own, elsewhere, dns) = futures::join!(
        prober.pods_on([node.clone()].into()),
        prober.pods_on(prober.neighbors(node)),
        ctx.cluster().fetch_dns_address()
    );

    let mut probes =
        Vec::from_iter(dns.ok().flatten().map(|address| Probe::new(PodPath::to_dns(node), address)));
    for pods in elsewhere.unwrap_or_default().chunk_by(|first, second| first.node == second.node) {
        probes.extend(pods.iter().take(2).map(|pod| Probe::of_pod(node, pod)));
    }
    let was_empty = own.as_ref().is_some_and(Vec::is_empty);
    for pods in own.unwrap_or_default().chunk_by(|first, second| first.is_daemon == second.is_daemon) {
        for peer in prober.peers(node) {
            probes.extend(pods.iter().take(MAX_WORKLOADS).map(|pod| Probe::of_pod(&peer, pod)));
        }
    }
    if let Some(address) = prober.kubelet_address(node) {
        let peers = prober.peers(node);
        probes.extend(peers.iter().map(|peer| Probe::new(PodPath::to_kubelet(peer, node), address)));
    }

    probes.retain(|probe| prober.is_steady(&probe.path.from));
    prober.run(&mut probes).await;
    prober.release().await;

    let failed = probes.iter().filter(|it| it.is_reached == Some(false));
    let failing = failed.map(|it| it.path.direction(node)).collect();
    let working = probes.into_iter().filter(|it| it.is_reached == Some(true)).map(|it| it.path).collect();
    ctx.save(|checkpoint| checkpoint.pod_network = Some(NetworkBaseline { working, failing, was_empty }))
}

/// The `pod-network` check of one node, over the readings of a step.
pub(super) struct NetworkCheck<'a> {
    prober: Prober<'a>,
    latest: Option<Retest>,
}

impl<'a> NetworkCheck<'a> {
    pub(super) fn new(ctx: &'a StepContext) -> Self {
        Self { prober: Prober::new(ctx, Table::default()), latest: None }
    }

    /// Evaluates and publishes the check of the step's node. Returns `None` if its machine is a new one.
    pub(super) async fn verify(&mut self, input: &GateInput) -> Option<Gate> {
        let ctx = self.prober.ctx;
        let node = input.node.as_ref().filter(|_| ctx.shared.plan.kind == Kind::Reboot)?;
        self.prober.nodes = input.cluster.nodes.clone();
        let has_dns = matches!(input.dns, Ok(Some((1.., _))));

        let baseline = ctx.checkpoint().pod_network.unwrap_or_default();
        let gate = self.evaluate(node, &baseline, has_dns).await.with_deadline(ctx.deadline);
        ctx.emit_gates(std::slice::from_ref(&gate)).await;
        Some(gate)
    }

    async fn evaluate(&mut self, node: &NodeName, baseline: &NetworkBaseline, has_dns: bool) -> Gate {
        let retest = Box::pin(Retest::run(&mut self.prober, node, baseline, has_dns)).await;
        // A test that could not run does not end a failure.
        let retest =
            self.latest.take().filter(|earlier| retest.has_missed_loss_of(earlier)).unwrap_or(retest);

        let ctx = self.prober.ctx;
        ctx.shared.accepted.apply(self.latest.insert(retest).gate(), ctx.step.kind)
    }

    /// Describes the result. If no pod on the node could be tested, a roll does that before its next reboot.
    pub(super) async fn finish(&mut self) -> Option<String> {
        self.prober.release().await;
        let ctx = self.prober.ctx;
        let node = ctx.step.node.as_ref()?;
        let latest = self.latest.as_ref()?;
        let gate = latest.gate();

        let baseline = ctx.checkpoint().pod_network.unwrap_or_default();
        let inbound = baseline.paths(node, Direction::Inbound);
        if let Some(roll) = &ctx.shared.siblings
            && gate.verdict != Verdict::Failed
            && !latest.works(Direction::Inbound)
            && (baseline.was_empty || !inbound.is_empty())
        {
            roll.defer_network_test(node, inbound);
        }
        Some(describe(&gate))
    }
}

pub(crate) fn describe(gate: &Gate) -> String {
    if gate.offenders.is_empty() { format!("network {}", gate.evidence) } else { gate.evidence.clone() }
}

/// Tests the pods that have arrived on the roll's earlier nodes, which had none when they were verified.
pub(super) async fn test_earlier_nodes(ctx: &StepContext) -> Result<(), Failure> {
    let Some(roll) = &ctx.shared.siblings else { return Ok(()) };
    let own = ctx.checkpoint().pod_network.unwrap_or_default().paths(ctx.node()?, Direction::Inbound);

    for (node, mut paths) in roll.untested_networks() {
        // This node's workloads may have moved there. Only a host that has reached that node is expected to.
        let mut moved = own.clone();
        moved.retain(|it| {
            it.from != node && (paths.is_empty() || paths.iter().any(|path| path.from == it.from))
        });
        paths.extend(moved.into_iter().map(|path| PodPath { to: Some(node.clone()), ..path }));

        let mut check = NetworkCheck::new(ctx);
        let baseline = NetworkBaseline { working: paths, ..NetworkBaseline::default() };
        let result = wait_for_earlier_node(&mut check, &node, &baseline).await;
        check.prober.release().await;

        let verdict = result?;
        if verdict == Verdict::Passed {
            ctx.note(format!("the pod network works to the pods that have arrived on {node}")).await;
        }
        if verdict != Verdict::NotApplicable {
            roll.close_network_test(&node);
        }
    }
    Ok(())
}

/// Repeats a failing test for longer than a peer that has gone down can still appear Ready.
async fn wait_for_earlier_node(
    check: &mut NetworkCheck<'_>,
    node: &NodeName,
    baseline: &NetworkBaseline,
) -> Result<Verdict, Failure> {
    let ctx = check.prober.ctx;
    let mut patience = Patience::new(ctx, POST_CHANGE_GRACE);
    let mut is_published = false;
    loop {
        let nodes = ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await?;
        check.prober.nodes = nodes.into_iter().collect();
        let gates = [check.evaluate(node, baseline, false).await];

        // The step's checks are otherwise about its own node.
        is_published |= !gates[0].offenders.is_empty();
        if is_published {
            ctx.emit_gates(&gates).await;
        }
        let Some(failure) = checks_failure(&gates) else { return Ok(gates[0].verdict.clone()) };
        let cause = format!("{node} had no pod to test after its maintenance, and is schedulable again");
        patience.wait(failure.with_cause(cause)).await?;
    }
}
