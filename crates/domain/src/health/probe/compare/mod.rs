//! Compares probe results with a baseline.
//!
//! All thresholds are defined here, each with a minimum sample count so that a few outliers have no effect.

use super::{Budget, Digest, ProbeSpec, format_latency};
use crate::base::time::format_duration;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The minimum number of samples for any comparison.
pub const MIN_SAMPLES: u64 = 10;
/// The minimum number of failures that can exhaust the error budget.
pub const MIN_FAILED: u64 = 3;
/// The minimum number of slow or failed samples that can exhaust the latency budget.
pub const MIN_SLOW: u64 = 5;
/// The minimum number of samples for comparing percentiles. With 20, the 95th percentile is the second
/// slowest.
pub const MIN_PERCENTILE_SAMPLES: u64 = 20;
/// The percentage of the baseline's p95 that a p95 must exceed to count as slower.
const SLOWER_PERCENT: u64 = 150;
/// The margin in microseconds by which it must also exceed the baseline's p95.
const SLOWER_MARGIN_US: u64 = 25_000;
/// The lower bound in microseconds for the default slow limit, which is three times the baseline's p95.
const MIN_SLOW_LIMIT_US: u64 = 500_000;

enum_table! {
    /// The result of comparing a probe with its baseline.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum ProbeVerdict {
        /// The baseline is still being measured.
        Measuring => 2,
        /// There are too few samples to compare.
        Early => 1,
        AsBaseline => 0,
        Slower => 3,
        Failing => 5,
        /// The probe already failed in the baseline, so its failures are inconclusive.
        FailedBefore => 4,
        /// The latency budget is exhausted. The run waits until latency recovers.
        Slow => 6,
        /// The error budget is exhausted. The run does not continue automatically.
        Spent => 7,
    }

    /// Returns a rank for sorting verdicts. Higher is more urgent.
    pub fn urgency(self) -> u8;
}

impl ProbeVerdict {
    /// Returns a short description of the verdict for a whole run.
    pub fn label(self) -> &'static str {
        match self {
            Self::Measuring => "no baseline was recorded",
            Self::Early => "too few samples",
            Self::AsBaseline => "matches baseline",
            Self::Slower | Self::Slow => "slower than baseline",
            Self::Failing | Self::Spent => "worse than baseline",
            Self::FailedBefore => "already failing in baseline",
        }
    }

    /// Returns `true` if the probe performs worse than its baseline.
    pub fn is_worse(self) -> bool {
        matches!(self, Self::Slower | Self::Failing | Self::Slow | Self::Spent)
    }
}

/// A verdict and the message that explains it.
pub type Evaluation = (ProbeVerdict, String);

/// Returns the latency in microseconds above which a response is slow, or `None` if none is configured and
/// the baseline has no successful response.
pub fn slow_limit(budget: &Budget, baseline: &Digest) -> Option<u64> {
    let configured = budget.slow_after.map(|span| u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
    configured.or_else(|| baseline.p95_us.map(|p95| (p95 * 3).max(MIN_SLOW_LIMIT_US)))
}

/// Returns `true` if `part / total` exceeds the baseline's ratio by more than `percent` percentage points.
fn exceeds(part: u64, total: u64, before: (u64, u64), percent: u8) -> bool {
    let part_before = u128::from(before.0);
    let total_before = u128::from(before.1.max(1));
    let part = u128::from(part);
    let total = u128::from(total.max(1));
    // part / total > part_before / total_before + percent / 100
    part * 100 * total_before > (part_before * 100 + u128::from(percent) * total_before) * total
}

/// Returns `true` if at least half of the baseline failed, which makes later failures inconclusive.
pub fn is_unusable(baseline: &Digest) -> bool {
    baseline.failed * 2 >= baseline.total
}

/// Returns a verdict and message if the error or latency budget is exhausted.
fn check_budgets(spec: &ProbeSpec, baseline: &Digest, recent: &Digest, span: &str) -> Option<Evaluation> {
    if recent.total < MIN_SAMPLES {
        return None;
    }

    let failed_before = (baseline.failed, baseline.total);
    if recent.failed >= MIN_FAILED && exceeds(recent.failed, recent.total, failed_before, spec.budget.failed)
    {
        return Some((ProbeVerdict::Spent, describe_failures(baseline, recent, span)));
    }

    let bad = recent.failed + recent.slow;
    let bad_before = (baseline.failed + baseline.slow, baseline.total);
    if bad >= MIN_SLOW && exceeds(bad, recent.total, bad_before, spec.budget.slow) {
        let limit = slow_limit(&spec.budget, baseline)
            .map_or_else(String::new, |us| format!("over {}, ", format_latency(us)));
        let p95 = baseline.p95_us.map(|us| format!("p95 {}", format_latency(us)));
        let p95 = p95.as_deref().unwrap_or("had no successful responses");
        let also = if recent.failed > 0 { format!(", {}", recent.failures()) } else { String::new() };
        let message = format!(
            "{} of {} were slow in the last {span} ({limit}baseline {p95}){also}",
            recent.slow, recent.total
        );
        return Some((ProbeVerdict::Slow, message));
    }
    None
}

fn describe_failures(baseline: &Digest, recent: &Digest, span: &str) -> String {
    let reason = recent.why.as_deref().unwrap_or("no response");
    let before = match baseline.failed {
        0 => String::new(),
        failed => format!("; {failed} of {} in the baseline", baseline.total),
    };
    format!("{} of {} failed in the last {span}: {reason}{before}", recent.failed, recent.total)
}

/// Compares the sliding window with the baseline, and returns a verdict and message.
pub fn evaluate_recent(spec: &ProbeSpec, baseline: &Digest, recent: &Digest) -> Evaluation {
    let span = format_duration(spec.window());
    if let Some(result) = check_budgets(spec, baseline, recent, &span) {
        return result;
    }

    if recent.total < MIN_SAMPLES {
        let responses =
            crate::base::text::pluralize(usize::try_from(recent.total).unwrap_or(usize::MAX), "response");
        return (
            ProbeVerdict::Early,
            format!("{responses} so far, baseline {}", summarize_baseline(baseline)),
        );
    }

    if is_unusable(baseline) && recent.failed > 0 {
        return (ProbeVerdict::FailedBefore, describe_failures(baseline, recent, &span));
    }
    if recent.failed > 0 && exceeds(recent.failed, recent.total, (baseline.failed, baseline.total), 0) {
        return (ProbeVerdict::Failing, describe_failures(baseline, recent, &span));
    }
    compare_latency(baseline, recent)
}

/// Compares all samples of a run with the baseline, and returns a verdict and message.
///
/// A small sample matches the baseline if all of it succeeded and none was slow. Otherwise it is
/// inconclusive.
pub fn evaluate_run(spec: &ProbeSpec, baseline: &Digest, whole: &Digest) -> Evaluation {
    let describe =
        |digest: &Digest| format!("{} sent, {}, {}", digest.total, digest.failures(), digest.latencies());
    let limit = slow_limit(&spec.budget, baseline);
    let is_quick = whole.failed == 0 && whole.p99_us.zip(limit).is_some_and(|(p99, limit)| p99 <= limit);
    let is_failing = whole.failed >= MIN_FAILED
        && exceeds(whole.failed, whole.total, (baseline.failed, baseline.total), 1);
    let (verdict, note) = match (is_unusable(baseline), whole.total) {
        (false, 1..MIN_SAMPLES) if is_quick => (ProbeVerdict::AsBaseline, " (few samples)"),
        (_, ..MIN_SAMPLES) => (ProbeVerdict::Early, ""),
        (true, _) if whole.failed > 0 => (ProbeVerdict::FailedBefore, ""),
        _ if is_failing => (ProbeVerdict::Failing, ""),
        _ if is_slower(baseline, whole) => (ProbeVerdict::Slower, ""),
        _ => (ProbeVerdict::AsBaseline, ""),
    };
    (verdict, format!("{}{note}: {}; baseline {}", verdict.label(), describe(whole), describe(baseline)))
}

fn is_slower(baseline: &Digest, now: &Digest) -> bool {
    let Some((before, now)) = baseline.p95_us.zip(now.p95_us) else { return false };
    now * 100 > before * SLOWER_PERCENT && now > before + SLOWER_MARGIN_US
}

fn compare_latency(baseline: &Digest, recent: &Digest) -> Evaluation {
    let Some(now) = recent.p95_us.map(format_latency) else {
        return (ProbeVerdict::Early, "no successful responses yet".to_owned());
    };
    let Some(before) = baseline.p95_us else {
        return (ProbeVerdict::Early, format!("p95 {now}, no successful responses in baseline"));
    };

    let is_enough =
        [baseline, recent].iter().all(|digest| digest.total - digest.failed >= MIN_PERCENTILE_SAMPLES);
    let (verdict, message) = match (is_slower(baseline, recent), is_enough) {
        (false, _) => (ProbeVerdict::AsBaseline, "matches baseline"),
        (true, true) => (ProbeVerdict::Slower, "slower than baseline"),
        (true, false) => (ProbeVerdict::Early, "slower than baseline, but too few samples to confirm"),
    };
    (verdict, format!("p95 {now}, baseline {}: {message}", format_latency(before)))
}

/// Summarizes a baseline, such as `p95 38ms` or `20 of 20 failed: connection refused`.
pub fn summarize_baseline(baseline: &Digest) -> String {
    match (baseline.p95_us, baseline.failed) {
        (Some(p95), 0) => format!("p95 {}", format_latency(p95)),
        (p95, failed) => {
            let reason = baseline.why.as_deref().unwrap_or("no response");
            let p95 = p95.map_or_else(String::new, |us| format!("p95 {}, ", format_latency(us)));
            format!("{p95}{failed} of {} failed: {reason}", baseline.total)
        }
    }
}

/// Describes a baseline in full, such as `100 samples at 52.1/s, 0 failed, p50 12ms, p95 38ms, p99 77ms`.
pub fn describe_baseline(digest: &Digest) -> String {
    format!("{} samples at {}, {}, {}", digest.total, digest.rate(), digest.failures(), digest.latencies())
}

/// The shortest allowed interval between the requests of a probe.
pub const MIN_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests;
