//! Uses the pause between two nodes for the next one's reading checks.

use super::brakes::await_pause;
use crate::check::gate::etcd::etcd_samples::keep_sampling;
use crate::check::gate::hosts::read_ahead::read_host;
use crate::context::RunContext;
use pitstop_domain::{NodeRunView, RollAction, RollGroup, RollView, Stamp};

/// Reads ahead until the future is dropped, or completes once an annotation pauses all rolls.
pub(super) async fn rest(shared: &RunContext, until: Option<Stamp>) {
    let backends = &shared.backends;
    let first_untouched = |roll: &RollView| {
        let next = roll.node_run(*roll.queue.first()?).filter(|next| next.run.is_none())?;
        (roll.options.action != RollAction::DrainOnly).then(|| NodeRunView::clone(next))
    };
    let Some((next, until)) = shared.events.with_roll(first_untouched).zip(until) else {
        return await_pause(backends).await;
    };

    let sample_etcd = async {
        match &backends.etcd {
            Some(etcd) if next.group == RollGroup::ControlPlane => {
                match keep_sampling(etcd, backends.settings.timing.etcd_sample_interval).await {}
            }
            _ => std::future::pending::<()>().await,
        }
    };
    tokio::select! {
        biased;
        () = await_pause(backends) => {}
        _ = futures::future::join(Box::pin(read_host(backends, &next.node, until)), Box::pin(sample_etcd)) => {}
    }
}
