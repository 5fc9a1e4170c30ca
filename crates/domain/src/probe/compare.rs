//! Compares probe results with a baseline.
//!
//! All thresholds are defined here, each with a minimum sample count so that a few outliers have no effect.

use super::{Budget, Digest, ProbeSpec, millis};
use crate::time::brief;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The minimum number of samples for any comparison.
pub const LEAST_ANSWERS: u64 = 10;
/// The minimum number of failures that can exhaust the error budget.
pub const LEAST_FAILED: u64 = 3;
/// The minimum number of slow or failed samples that can exhaust the latency budget.
pub const LEAST_SLOW: u64 = 5;
/// The minimum number of samples for comparing percentiles. With 20, the 95th percentile is the second slowest.
pub const LEAST_COMPARED: u64 = 20;
/// The percentage of the baseline's p95 that a p95 must exceed to count as slower.
const SLOWER: u64 = 150;
/// The margin in microseconds by which it must also exceed the baseline's p95.
const SLOWER_BY: u64 = 25_000;
/// The lower bound in microseconds for the default slow limit, which is three times the baseline's p95.
const SLOW_FROM: u64 = 500_000;

/// The result of comparing a probe with its baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeVerdict {
    /// The baseline is still being measured.
    Measuring,
    /// There are too few samples to compare.
    Early,
    AsBaseline,
    Slower,
    Failing,
    /// The probe already failed in the baseline, so its failures are inconclusive.
    FailedBefore,
    /// The latency budget is exhausted. The run waits until latency recovers.
    Slow,
    /// The error budget is exhausted. The run does not continue automatically.
    Spent,
}

impl ProbeVerdict {
    /// Returns `true` if the probe performs worse than its baseline.
    pub fn is_worse(self) -> bool {
        matches!(self, Self::Slower | Self::Failing | Self::Slow | Self::Spent)
    }

    /// Returns a rank for sorting verdicts. Higher is more urgent.
    pub fn urgency(self) -> u8 {
        match self {
            Self::AsBaseline => 0,
            Self::Early => 1,
            Self::Measuring => 2,
            Self::Slower => 3,
            Self::FailedBefore => 4,
            Self::Failing => 5,
            Self::Slow => 6,
            Self::Spent => 7,
        }
    }
}

/// Returns the latency in microseconds above which a response is slow, or `None` if none is configured and the baseline
/// has no successful response.
pub fn slow_limit(budget: &Budget, baseline: &Digest) -> Option<u64> {
    let given = budget.slow_after.map(|span| u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
    given.or_else(|| baseline.p95_us.map(|p95| (p95 * 3).max(SLOW_FROM)))
}

/// Returns `true` if `part / total` exceeds the baseline's ratio by more than `percent` percentage points.
fn exceeds(part: u64, total: u64, before: (u64, u64), percent: u8) -> bool {
    let (part_before, total_before) = (u128::from(before.0), u128::from(before.1.max(1)));
    let (part, total) = (u128::from(part), u128::from(total.max(1)));
    // part / total > part_before / total_before + percent / 100
    part * 100 * total_before > (part_before * 100 + u128::from(percent) * total_before) * total
}

/// Returns `true` if at least half of the baseline failed, which makes later failures inconclusive.
pub fn is_unfit(baseline: &Digest) -> bool {
    baseline.failed * 2 >= baseline.total
}

/// Returns a verdict and message if the error or latency budget is exhausted.
fn spent(spec: &ProbeSpec, baseline: &Digest, recent: &Digest, span: &str) -> Option<(ProbeVerdict, String)> {
    if recent.total < LEAST_ANSWERS {
        return None;
    }
    let failed_before = (baseline.failed, baseline.total);
    if recent.failed >= LEAST_FAILED
        && exceeds(recent.failed, recent.total, failed_before, spec.budget.failed)
    {
        return Some((ProbeVerdict::Spent, failing(baseline, recent, span)));
    }
    let bad = recent.failed + recent.slow;
    let bad_before = (baseline.failed + baseline.slow, baseline.total);
    if bad >= LEAST_SLOW && exceeds(bad, recent.total, bad_before, spec.budget.slow) {
        let limit = slow_limit(&spec.budget, baseline)
            .map_or_else(String::new, |us| format!("over {}, ", millis(us)));
        let p95 =
            baseline.p95_us.map_or_else(|| "no good answer".to_owned(), |us| format!("p95 {}", millis(us)));
        let also = if recent.failed > 0 { format!(", {}", recent.failures()) } else { String::new() };
        let words = format!(
            "{} of {} were slow in the last {span} ({limit}baseline {p95}){also}",
            recent.slow, recent.total
        );
        return Some((ProbeVerdict::Slow, words));
    }
    None
}

fn failing(baseline: &Digest, recent: &Digest, span: &str) -> String {
    let why = recent.why.as_deref().unwrap_or("no answer");
    let before = match baseline.failed {
        0 => String::new(),
        failed => format!("; {failed} of {} in the baseline", baseline.total),
    };
    format!("{} of {} failed in the last {span}: {why}{before}", recent.failed, recent.total)
}

/// Compares the sliding window with the baseline, and returns a verdict and message.
pub fn recent(spec: &ProbeSpec, baseline: &Digest, recent: &Digest) -> (ProbeVerdict, String) {
    let span = brief(spec.window());
    if let Some(judged) = spent(spec, baseline, recent, &span) {
        return judged;
    }
    if recent.total < LEAST_ANSWERS {
        let answers = crate::text::count(usize::try_from(recent.total).unwrap_or(usize::MAX), "answer");
        return (ProbeVerdict::Early, format!("{answers} so far, baseline {}", figures(baseline)));
    }
    if is_unfit(baseline) && recent.failed > 0 {
        return (ProbeVerdict::FailedBefore, failing(baseline, recent, &span));
    }
    if recent.failed > 0 && exceeds(recent.failed, recent.total, (baseline.failed, baseline.total), 0) {
        return (ProbeVerdict::Failing, failing(baseline, recent, &span));
    }
    latency(baseline, recent)
}

/// Compares all samples of a run with the baseline, and returns a verdict and message.
///
/// A small sample matches the baseline if all of it succeeded and none was slow. Otherwise it is inconclusive.
pub fn whole(spec: &ProbeSpec, baseline: &Digest, whole: &Digest) -> (ProbeVerdict, String) {
    let head = format!(
        "{} asked, {}, {}; baseline of {}: {}, {}",
        whole.total,
        whole.failures(),
        whole.latencies(),
        baseline.total,
        baseline.failures(),
        baseline.latencies()
    );
    let is_quick = match (whole.p99_us, slow_limit(&spec.budget, baseline)) {
        (Some(slowest), Some(limit)) => whole.failed == 0 && slowest <= limit,
        _ => false,
    };
    let (verdict, words) = match (is_unfit(baseline), whole.total) {
        (false, 1..LEAST_ANSWERS) if is_quick => {
            (ProbeVerdict::AsBaseline, "as the baseline, by few answers")
        }
        (_, ..LEAST_ANSWERS) => (ProbeVerdict::Early, "too few to compare"),
        (true, _) if whole.failed > 0 => (ProbeVerdict::FailedBefore, "it failed before already"),
        _ if whole.failed >= LEAST_FAILED
            && exceeds(whole.failed, whole.total, (baseline.failed, baseline.total), 1) =>
        {
            (ProbeVerdict::Failing, "worse than the baseline")
        }
        _ if is_slower(baseline, whole) => (ProbeVerdict::Slower, "slower than the baseline"),
        _ => (ProbeVerdict::AsBaseline, "as the baseline"),
    };
    (verdict, format!("{words}: {head}"))
}

fn is_slower(baseline: &Digest, now: &Digest) -> bool {
    match (baseline.p95_us, now.p95_us) {
        (Some(before), Some(now)) => now * 100 > before * SLOWER && now > before + SLOWER_BY,
        _ => false,
    }
}

fn latency(baseline: &Digest, recent: &Digest) -> (ProbeVerdict, String) {
    let Some(now) = recent.p95_us else { return (ProbeVerdict::Early, "no good answer yet".to_owned()) };
    let Some(before) = baseline.p95_us else {
        return (ProbeVerdict::Early, format!("p95 {}, and no good answer in the baseline", millis(now)));
    };
    let is_enough = [baseline, recent].iter().all(|one| one.total - one.failed >= LEAST_COMPARED);
    let (verdict, words) = match (is_slower(baseline, recent), is_enough) {
        (false, _) => (ProbeVerdict::AsBaseline, "as the baseline"),
        (true, true) => (ProbeVerdict::Slower, "slower than the baseline"),
        (true, false) => (ProbeVerdict::Early, "slower than the baseline, by too few answers to be sure"),
    };
    (verdict, format!("p95 {}, baseline {}: {words}", millis(now), millis(before)))
}

/// Summarizes a baseline, such as `p95 38 ms` or `20 of 20 failed: connection refused`.
pub fn figures(baseline: &Digest) -> String {
    match (baseline.p95_us, baseline.failed) {
        (Some(p95), 0) => format!("p95 {}", millis(p95)),
        (p95, failed) => {
            let why = baseline.why.as_deref().unwrap_or("no answer");
            let p95 = p95.map_or_else(String::new, |us| format!("p95 {}, ", millis(us)));
            format!("{p95}{failed} of {} failed: {why}", baseline.total)
        }
    }
}

/// Describes a baseline in full, such as `100 answers at 52.1/s, 0 failed, p50 12 ms, p95 38 ms, p99 77 ms`.
pub fn baseline(digest: &Digest) -> String {
    format!("{} answers at {}, {}, {}", digest.total, digest.rate(), digest.failures(), digest.latencies())
}

/// The shortest allowed interval between the requests of a probe.
pub const LEAST_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
#[path = "compare_tests.rs"]
mod tests;
