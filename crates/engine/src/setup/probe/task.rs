//! Runs one probe. It measures a baseline as fast as the target responds, then samples at its interval until
//! the last guard is dropped.

use super::RunningProbes;
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use pitstop_backend::probe::Prober;
use pitstop_domain::ProbeSpec;
use pitstop_domain::health::probe::compare;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// Pause between a response and the next baseline request, so that the target is not flooded.
const BASELINE_PAUSE: Duration = Duration::from_millis(20);
/// Time limit for measuring a baseline. The samples collected by then are used.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of concurrent requests. Requests overlap so that a missing response does not delay
/// sampling.
const MAX_IN_FLIGHT: usize = 64;

/// Runs the probe at `index`. Never completes.
pub(super) async fn run_probe(shared: &RunningProbes, index: usize, spec: &ProbeSpec, client: &Prober) {
    let has_baseline = shared.state().meters.get(index).is_some_and(|meter| meter.baseline().is_some());
    if !has_baseline {
        measure_baseline(shared, index, spec, client).await;
    }

    let period = spec.pace.interval.max(compare::MIN_INTERVAL);
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(sample) = in_flight.next() => {
                if let Some(meter) = shared.state().meters.get_mut(index) {
                    meter.add(sample);
                }
                shared.evaluate();
            }
            _ = ticks.tick() => {
                if in_flight.len() < MAX_IN_FLIGHT {
                    let client = shared.client(index, client);
                    in_flight.push(async move { client.probe().await });
                }
                // Old samples must leave the window even if no new ones arrive.
                shared.evaluate();
            }
        }
    }
}

async fn measure_baseline(shared: &RunningProbes, index: usize, spec: &ProbeSpec, client: &Prober) {
    let requests = stream::iter(0..spec.pace.count).map(|_| async {
        let sample = client.probe().await;
        if let Some(meter) = shared.state().meters.get_mut(index) {
            meter.add(sample);
        }
        tokio::time::sleep(BASELINE_PAUSE).await;
    });

    let all = requests.buffer_unordered(spec.pace.concurrency.clamp(1, MAX_IN_FLIGHT)).collect::<()>();
    // On timeout, keep the samples collected so far.
    let _ = tokio::time::timeout(BASELINE_TIMEOUT, all).await;
    if let Some(meter) = shared.state().meters.get_mut(index) {
        meter.finish_baseline();
    }
    shared.settled.send_modify(|count| *count += 1);
}
