//! Reports an outage of the API endpoint during a control-plane node's maintenance.
//!
//! The run itself fails over to the other API servers, so it would not notice what their other clients do.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{ComponentFault, EndpointOutage, whole_seconds};
use pitstop_domain::{GateId, NodeName, Stamp, StepKind};
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the step's node, if its API server can be down during the step.
pub(crate) fn node_at_risk(ctx: &StepContext) -> Option<&NodeName> {
    use StepKind as S;

    let plan = &ctx.shared.plan;
    let is_down =
        matches!(ctx.step.kind, S::Kubeadm | S::Kubelet | S::Command | S::Down | S::Back | S::Verify);
    let is_control_plane = plan.steps.iter().any(|step| step.gates.contains(&GateId::EtcdMember));
    if is_down && is_control_plane && !plan.outage { ctx.step.node.as_ref() } else { None }
}

pub(crate) async fn watch(ctx: &StepContext, node: &NodeName) -> Infallible {
    let endpoint = ctx.cluster().configured_server();
    loop {
        let at = now();
        let Some(is_up) = ctx.cluster().is_endpoint_up().await else { return std::future::pending().await };
        let since = ctx.shared.with_impact(|impact| open_outage(&mut impact.faults).map(|fault| fault.from));

        let text = format!("the API endpoint {endpoint} did not respond");
        match since {
            None if !is_up => {
                record(ctx, node, text, at);
                ctx.warn(format!("the API endpoint {endpoint} does not respond")).await;
            }
            Some(since) if is_up => {
                record(ctx, node, text.clone(), at);
                ctx.warn(format!("{text} for about {}", whole_seconds(at.since(since)))).await;
            }
            None | Some(_) => {}
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn open_outage(faults: &mut [ComponentFault]) -> Option<&mut ComponentFault> {
    faults.iter_mut().find(|fault| fault.component == EndpointOutage::COMPONENT && fault.until.is_none())
}

/// Journals the start of an outage, or the end of the open one.
fn record(ctx: &StepContext, node: &NodeName, text: String, at: Stamp) {
    // It belongs to no step, because none proves by its success that the endpoint is back.
    let step = ctx.shared.plan.steps.len();
    let fault = ComponentFault {
        node: node.clone(),
        component: EndpointOutage::COMPONENT.to_owned(),
        text,
        step,
        from: at,
        until: None,
    };

    let saved = ctx.save(|checkpoint| match open_outage(&mut checkpoint.impact.faults) {
        Some(open) => open.until = Some(at),
        None => checkpoint.impact.faults.push(fault),
    });
    // A journal that cannot be written stops the run at its next change.
    if let Err(failure) = saved {
        tracing::warn!("could not record an outage: {}", failure.to_line());
    }
}
