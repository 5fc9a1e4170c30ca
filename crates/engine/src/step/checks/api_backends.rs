//! Keeps a run from taking down the last API server behind the kubeconfig's endpoint.

use super::gates::checks_failure;
use crate::check::gate::GateInput;
use crate::context::StepContext;
use crate::context::Wait;
use pitstop_domain::health::api_backends::judge_backends;
use pitstop_domain::{Failure, Kind};

/// The wait for a load balancer to use the rebooted servers again, over the readings of a step.
#[derive(Default)]
pub(in crate::step) struct BalancerWait<'a> {
    wait: Option<Wait<'a>>,
}

impl<'a> BalancerWait<'a> {
    /// Returns whether the step's node may go down. If not, it has waited for the next reading, or fails.
    pub(in crate::step) async fn is_over(
        &mut self,
        ctx: &'a StepContext,
        input: &GateInput,
    ) -> Result<bool, Failure> {
        let server = input.target().filter(|row| row.is_control_plane());
        let Some(row) = server.filter(|_| ctx.shared.plan.kind == Kind::Reboot) else { return Ok(true) };
        let of_roll = ctx.shared.roll.as_ref().and_then(|roll| roll.baseline());
        let before = of_roll.unwrap_or_else(|| ctx.shared.baseline()).api_backends;
        let now = input.api_backends.as_ref().map(|(_, nodes)| nodes);
        let Some(gate) = judge_backends(&before, now, &row.name, input.at) else { return Ok(true) };

        let gates = [ctx.shared.accepted.apply(gate, ctx.step.kind)];
        ctx.emit_gates(&gates).await;
        let Some(failure) = checks_failure(&gates) else { return Ok(true) };

        // A load balancer can need minutes of passing health checks before it uses a server.
        let timeout = ctx.settings().timing.verify_timeout;
        self.wait.get_or_insert_with(|| ctx.wait_for_cluster(timeout)).hold(failure).await?;
        Ok(false)
    }
}
