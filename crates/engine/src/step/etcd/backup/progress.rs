//! Reports the progress, rate and remaining time of a transfer.

use crate::context::StepContext;
use parking_lot::Mutex;
use pitstop_domain::Progress;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::base::time::{format_duration, millis};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between progress updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The rate is omitted for this long at the start, when it would fluctuate too much.
const WARMUP: Duration = Duration::from_millis(500);

/// A rate-limited progress reporter for one transfer.
pub(super) struct StreamProgress<'a> {
    ctx: &'a StepContext,
    prefix: String,
    times: Mutex<UpdateTimes>,
}

#[derive(Default)]
struct UpdateTimes {
    first: Option<Instant>,
    last: Option<Instant>,
}

impl<'a> StreamProgress<'a> {
    /// Creates a reporter whose messages start with `prefix`.
    pub(super) fn new(ctx: &'a StepContext, prefix: impl Into<String>) -> Self {
        Self { ctx, prefix: prefix.into(), times: Mutex::default() }
    }

    /// Reports that `done` of `total` bytes were transferred. Updates are throttled, except for the final
    /// one.
    pub(super) fn update(&self, done: u64, total: Option<u64>) {
        let now = Instant::now();
        let elapsed = {
            let mut times = self.times.lock();
            let is_due = times.last.is_none_or(|last| now.duration_since(last) >= UPDATE_INTERVAL);
            if !is_due && total.is_none_or(|total| done < total) {
                return;
            }
            times.last = Some(now);
            now.duration_since(*times.first.get_or_insert(now))
        };
        let text = format!("{}{}", self.prefix, format_progress(done, total, elapsed));
        self.ctx.progress(Progress { text, done: total.map(|_| done), total, ..Progress::default() });
    }
}

/// Formats progress, for example `12.0 MiB of 200.0 MiB, 95.3 MiB/s, 2s left`.
fn format_progress(done: u64, total: Option<u64>, elapsed: Duration) -> String {
    let mut text = format_bytes(done);
    if let Some(total) = total {
        text.push_str(&format!(" of {}", format_bytes(total)));
    }

    if elapsed < WARMUP || done == 0 {
        return text;
    }
    let rate = done.saturating_mul(1000) / millis(elapsed);
    text.push_str(&format!(", {}/s", format_bytes(rate)));
    let remaining = total.map_or(0, |total| total.saturating_sub(done));
    if remaining > 0 && rate > 0 {
        text.push_str(&format!(", {} left", format_duration(Duration::from_secs(remaining.div_ceil(rate)))));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_rate_and_remaining_time_once_known() {
        const MIB: u64 = 1024 * 1024;
        let render = |done, total, millis| format_progress(done * MIB, total, Duration::from_millis(millis));
        assert_eq!(render(0, Some(200 * MIB), 0), "0 B of 200.0 MiB");
        assert_eq!(render(10, Some(200 * MIB), 100), "10.0 MiB of 200.0 MiB");
        assert_eq!(render(100, Some(200 * MIB), 1000), "100.0 MiB of 200.0 MiB, 100.0 MiB/s, 1s left");
        assert_eq!(render(200, Some(200 * MIB), 2000), "200.0 MiB of 200.0 MiB, 100.0 MiB/s");
        assert_eq!(render(3, None, 2000), "3.0 MiB, 1.5 MiB/s");
    }
}
