//! Tests the pod network before and after a node's maintenance. Ready agents do not show that packets arrive.
//!
//! Only a path that has worked before can fail, so an earlier NetworkPolicy or a missing program fails nothing.

mod baseline;
mod prober;
mod retest;

pub(crate) use baseline::{record, refresh};

use super::gates::{POST_CHANGE_GRACE, checks_failure};
use crate::check::gate::GateInput;
use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::pod_network::{Direction, NetworkBaseline};
use pitstop_domain::{Failure, Gate, GateId, Kind, NodeName, Table, Verdict};
use prober::Prober;
use retest::Retest;

/// The `pod-network` check of one node, over the readings of a step.
pub(in crate::step) struct NetworkCheck<'a> {
    prober: Prober<'a>,
    latest: Option<Retest>,
}

impl<'a> NetworkCheck<'a> {
    pub(in crate::step) fn new(ctx: &'a StepContext) -> Self {
        Self { prober: Prober::new(ctx, Table::default()), latest: None }
    }

    /// Evaluates and publishes the check of the step's node. Returns `None` if its machine is a new one.
    pub(in crate::step) async fn verify(&mut self, input: &GateInput) -> Option<Gate> {
        let ctx = self.prober.ctx;
        if ctx.shared.plan.kind != Kind::Reboot {
            return None;
        }
        let node = input.node.as_ref()?;
        self.prober.nodes = input.cluster.nodes.clone();
        let has_dns = matches!(input.dns, Ok(Some((1.., _))));

        let baseline = ctx.checkpoint().recovery.pod_network.unwrap_or_default();
        let gate = self.evaluate(node, &baseline, has_dns).await.with_deadline(ctx.deadline);
        ctx.emit_gates(std::slice::from_ref(&gate)).await;
        Some(gate)
    }

    async fn evaluate(&mut self, node: &NodeName, baseline: &NetworkBaseline, has_dns: bool) -> Gate {
        let ctx = self.prober.ctx;
        if !ctx.settings().service.tests_network {
            return turned_off();
        }

        let retest = Box::pin(Retest::run(&mut self.prober, node, baseline, has_dns)).await;
        ctx.shared.accepted.apply(self.latest.insert(retest).gate(), ctx.step.kind)
    }

    /// Describes a result other than success. If no pod on the node could be tested, a roll does that before its next reboot.
    pub(in crate::step) async fn finish(&mut self) -> Option<String> {
        self.prober.release().await;
        let ctx = self.prober.ctx;
        let node = ctx.step.node.as_ref()?;
        if ctx.shared.plan.kind == Kind::Reboot && !ctx.settings().service.tests_network {
            return Some(describe(&turned_off()));
        }
        let latest = self.latest.as_ref()?;
        let gate = latest.gate();

        let baseline = ctx.checkpoint().recovery.pod_network.unwrap_or_default();
        let inbound = baseline.paths(node, Direction::Inbound);
        if let Some(roll) = &ctx.shared.roll
            && gate.verdict != Verdict::Failed
            && !latest.works(Direction::Inbound)
            && (baseline.was_empty || !inbound.is_empty())
        {
            roll.defer_network_test(node, inbound);
        }
        if gate.verdict == Verdict::Passed {
            ctx.note(describe(&gate)).await;
            return None;
        }
        Some(describe(&gate))
    }
}

fn turned_off() -> Gate {
    GateId::PodNetwork.gate(Verdict::NotApplicable, "was not tested (reboot.test_network is false)", now())
}

pub(crate) fn describe(gate: &Gate) -> String {
    match gate.verdict {
        Verdict::Passed | Verdict::NotApplicable => format!("network {}", gate.evidence),
        Verdict::Failed | Verdict::Unknown | Verdict::Accepted(_) => gate.evidence.clone(),
    }
}

/// Tests the pods that have arrived on the roll's earlier nodes, which had none when they were verified.
pub(in crate::step) async fn test_earlier_nodes(ctx: &StepContext) -> Result<(), Failure> {
    let Some(roll) = &ctx.shared.roll else { return Ok(()) };
    let own =
        ctx.checkpoint().recovery.pod_network.unwrap_or_default().paths(ctx.node()?, Direction::Inbound);

    for (node, mut paths) in roll.untested_networks() {
        // This node's workloads may have moved there. Only a host that has reached that node is expected to.
        let mut moved = own.clone();
        moved.retain(|it| {
            let from = &it.path.from;
            *from != node && (paths.is_empty() || paths.iter().any(|known| known.path.from == *from))
        });
        for mut working in moved {
            working.path.to = Some(node.clone());
            if paths.iter().all(|known| known.path != working.path) {
                paths.push(working);
            }
        }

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
    let mut wait = None;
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

        // A pod without a readiness probe is Ready before it listens.
        let may_be_starting = check.latest.as_ref().is_some_and(Retest::has_refusal);
        let grace = if may_be_starting { ctx.settings().timing.verify_timeout } else { POST_CHANGE_GRACE };
        wait.get_or_insert_with(|| ctx.wait_for_cluster(grace)).hold(failure.with_cause(cause)).await?;
    }
}
