//! Keeps the time for which the process was suspended out of a step's timeouts.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const TICK: Duration = Duration::from_secs(2);

/// Runs `work`, and extends the step by each suspension before `work` can compare its deadline with the
/// clock.
pub(super) async fn excluding_suspensions<T>(ctx: &StepContext, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Only the wall clock advances while a laptop sleeps.
    let mut last_poll = now();

    std::future::poll_fn(|task| {
        while ticks.poll_tick(task).is_ready() {}
        let gap = now().since(last_poll);
        if gap > TICK * 2 {
            ctx.grant(gap);
        }
        last_poll = now();
        work.as_mut().poll(task)
    })
    .await
}
