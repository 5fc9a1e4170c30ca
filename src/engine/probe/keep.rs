//! Runs one probe. It measures a baseline as fast as the target responds, then samples at its interval until the last
//! guard is dropped.

use super::RunningProbes;
use crate::backend::probe::Asker;
use crate::domain::probe::{ProbeSpec, compare};
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

/// Pause between a response and the next baseline request, so that the target is not flooded.
const REST: Duration = Duration::from_millis(20);
/// Time limit for measuring a baseline. The samples collected by then are used.
const LONGEST: Duration = Duration::from_secs(15);
/// Maximum number of concurrent requests. Requests overlap so that a missing response does not delay sampling.
const MOST: usize = 64;

/// Runs the probe at `index` until `stop` is cancelled.
pub(super) async fn keep(
    room: Arc<RunningProbes>,
    at: usize,
    spec: ProbeSpec,
    asker: Asker,
    stop: CancellationToken,
) {
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = ask(&room, at, &spec, &asker) => {}
    }
}

async fn ask(room: &RunningProbes, at: usize, spec: &ProbeSpec, asker: &Asker) {
    let is_known = room.state().meters.get(at).is_some_and(|meter| meter.baseline().is_some());
    if !is_known {
        baseline(room, at, spec, asker).await;
    }
    let pace = spec.pace.interval.max(compare::LEAST_INTERVAL);
    let mut ticks = interval_at(Instant::now() + pace, pace);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut under_way = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(sample) = under_way.next() => {
                if let Some(meter) = room.state().meters.get_mut(at) {
                    meter.add(sample);
                }
                room.judge();
            }
            _ = ticks.tick() => {
                if under_way.len() < MOST {
                    under_way.push(asker.ask());
                }
                // Old samples must leave the window even if no new ones arrive.
                room.judge();
            }
        }
    }
}

async fn baseline(room: &RunningProbes, at: usize, spec: &ProbeSpec, asker: &Asker) {
    let questions = stream::iter(0..spec.pace.count).map(|_| async {
        let sample = asker.ask().await;
        if let Some(meter) = room.state().meters.get_mut(at) {
            meter.add(sample);
        }
        tokio::time::sleep(REST).await;
    });
    let all = questions.buffer_unordered(spec.pace.concurrency.clamp(1, MOST)).collect::<()>();
    // On timeout, keep the samples collected so far.
    let _ = tokio::time::timeout(LONGEST, all).await;
    if let Some(meter) = room.state().meters.get_mut(at) {
        meter.settle_baseline();
    }
    room.settled.send_modify(|count| *count += 1);
}
