//! Records the outages that other failures cause during a roll.
//!
//! A node run follows only its own node's applications, while it lasts. The report joins the records.

use super::impact::{TICK, save_if_notable};
use crate::context::RunContext;
use futures::{FutureExt as _, StreamExt as _};
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::{AppOutage, Impact, RunImpactTracker};
use std::sync::Arc;

pub(super) async fn follow(shared: Arc<RunContext>) {
    let cluster = &shared.backends.cluster;
    let mut seen = Impact::default();
    seen.apps.unrelated = shared.with_impact(|impact| impact.apps.unrelated.clone());
    let mut tracker = RunImpactTracker::new(shared.plan.nodes.clone(), false, &mut seen);

    let mut events = cluster.observe_pods(None);
    let mut readings = futures::stream::FuturesUnordered::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut is_listed = false;
    let mut journaled = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(reading) = readings.next() => tracker.apply_reading(&reading),
            _ = tick.tick() => {
                let mut queries = tracker.take_queries(now());
                queries.retain(|query| other_outages(&seen).any(|it| !it.is_over && it.app == query.app));
                readings.extend(queries.into_iter().map(|query| cluster.read_app(query).boxed()));
                save_if_notable(&shared, &mut journaled);
            }
            event = events.next() => match event {
                Some(Ok(delta)) => {
                    is_listed = true;
                    tracker.apply(None, delta, &mut seen);
                }
                Some(Err(_)) => shared.with_impact(|impact| impact.has_gap = true),
                None => return,
            },
        }

        if is_listed {
            tracker.evaluate(now(), &mut seen);
            shared.with_impact(|impact| impact.apps.unrelated = other_outages(&seen).cloned().collect());
        }
    }
}

/// Omits what the node runs record: the effects of their evictions, and what was broken before.
fn other_outages(seen: &Impact) -> impl Iterator<Item = &AppOutage> {
    seen.apps.unrelated.iter().filter(|outage| outage.is_down() && !outage.is_earlier)
}
