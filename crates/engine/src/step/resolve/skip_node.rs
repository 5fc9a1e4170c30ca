//! The `skip-node` remedy, which uncordons a node only if this user's pitstop cordoned it and nothing is
//! draining it.

use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::step::drain::cordon;
use crate::store::journal;
use pitstop_domain::remedy::ownership::foreign_cordon;
use pitstop_domain::remedy::{Condition, Met};
use pitstop_domain::{Analysis, ClusterState, NodeRow, Remedy};

/// Describes the run that cordoned `node`, if a process on this machine is still executing it.
fn active_run(node: &NodeRow, settings: &Settings) -> Option<String> {
    let run = node.cordon.as_ref()?.run.as_ref()?;
    let record = journal::find(&settings.state_dir, Some(run.as_str())).ok()?;
    record.is_alive.then(|| format!("run {run} is still working on {}; abort that run instead", node.name))
}

/// Marks `skip-pod` and `skip-node` as unavailable where a process that runs no drain itself cannot use them.
pub fn restrict_skips(analysis: &mut Analysis, cluster: &ClusterState, settings: &Settings) {
    let node = analysis.targets.first().and_then(|target| cluster.nodes.get(&target.node));
    analysis.restrict_skips(node, &settings.holder, false);
    let offer = analysis.offers.iter_mut().find(|offer| offer.remedy == Remedy::SkipNode);
    if let (Some(offer), Some(why)) = (offer, node.and_then(|node| active_run(node, settings))) {
        let what = "no other process is draining the node".to_owned();
        offer.conditions.push(Condition { what, met: Met::No, why });
    }
}

/// Checks the owner of the cordon once more, then uncordons the node.
pub(crate) async fn skip_node(ctx: &StepContext) -> StepResult {
    let name = ctx.node()?;
    let backends = ctx.backends();
    let node = ctx.retry("reading the node", || backends.cluster.fetch_node_object(name)).await?;
    let obstacle =
        foreign_cordon(&node, &backends.settings.holder).or_else(|| active_run(&node, &backends.settings));
    if let Some(why) = obstacle
        && node.cordoned
    {
        return Err(failure!(Denied, "cannot skip the node: {why}")
            .with_hint("stop the drain where it was started, or choose a remedy that unblocks it"));
    }
    cordon::uncordon(ctx).await
}
