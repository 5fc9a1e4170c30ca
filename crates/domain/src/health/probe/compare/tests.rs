//! Table and property tests for comparing probe results with a baseline.

use super::*;
use crate::health::probe::ProbeTarget;
use proptest::prelude::*;

fn spec() -> ProbeSpec {
    ProbeSpec::new(ProbeTarget::parse("http://web").expect("a target"))
}

/// Builds a digest from sample counts and a p95 in milliseconds.
fn digest(total: u64, failed: u64, slow: u64, p95_ms: u64) -> Digest {
    let us = (total > failed).then_some(p95_ms * 1000);
    let why = (failed > 0).then(|| "connection refused".to_owned());
    Digest { total, failed, slow, span_ms: 10_000, p50_us: us, p95_us: us, p99_us: us, why }
}

fn evaluate(baseline: &Digest, now: &Digest) -> (ProbeVerdict, String) {
    evaluate_recent(&spec(), baseline, now)
}

#[test]
fn evaluates_recent_window() {
    let before = digest(100, 0, 0, 38);
    for (now, verdict, message) in [
        (digest(20, 0, 0, 41), ProbeVerdict::AsBaseline, "p95 41ms, baseline 38ms: matches baseline"),
        (digest(20, 0, 0, 12), ProbeVerdict::AsBaseline, "p95 12ms, baseline 38ms: matches baseline"),
        (digest(20, 0, 0, 62), ProbeVerdict::AsBaseline, "p95 62ms, baseline 38ms: matches baseline"),
        (digest(20, 0, 2, 90), ProbeVerdict::Slower, "p95 90ms, baseline 38ms: slower than baseline"),
        (digest(5, 0, 0, 41), ProbeVerdict::Early, "5 responses so far, baseline p95 38ms"),
        (digest(5, 5, 0, 0), ProbeVerdict::Early, "5 responses so far, baseline p95 38ms"),
        (digest(20, 1, 0, 41), ProbeVerdict::Failing, "1 of 20 failed in the last 10s: connection refused"),
        (digest(20, 2, 0, 41), ProbeVerdict::Failing, "2 of 20 failed in the last 10s: connection refused"),
        (digest(20, 3, 0, 41), ProbeVerdict::Spent, "3 of 20 failed in the last 10s: connection refused"),
        (digest(20, 20, 0, 0), ProbeVerdict::Spent, "20 of 20 failed in the last 10s: connection refused"),
        (
            digest(12, 0, 0, 425),
            ProbeVerdict::Early,
            "p95 425ms, baseline 38ms: slower than baseline, but too few samples to confirm",
        ),
        (digest(20, 0, 6, 600), ProbeVerdict::Slower, "p95 600ms, baseline 38ms: slower than baseline"),
        (
            digest(20, 0, 7, 600),
            ProbeVerdict::Slow,
            "7 of 20 were slow in the last 10s (over 500ms, baseline p95 38ms)",
        ),
        (
            digest(20, 2, 5, 600),
            ProbeVerdict::Slow,
            "5 of 20 were slow in the last 10s (over 500ms, baseline p95 38ms), 2 failed (connection refused)",
        ),
    ] {
        assert_eq!(evaluate(&before, &now), (verdict, message.to_owned()));
    }
}

#[test]
fn discounts_failures_present_in_baseline() {
    let before = digest(100, 20, 0, 38);
    assert_eq!(evaluate(&before, &digest(20, 4, 0, 41)).0, ProbeVerdict::AsBaseline);
    assert_eq!(evaluate(&before, &digest(20, 5, 0, 41)).0, ProbeVerdict::Failing);
    let (verdict, message) = evaluate(&before, &digest(20, 7, 0, 41));
    assert_eq!(verdict, ProbeVerdict::Spent);
    assert_eq!(message, "7 of 20 failed in the last 10s: connection refused; 20 of 100 in the baseline");
    let dead = digest(100, 100, 0, 0);
    assert_eq!(evaluate(&dead, &digest(20, 20, 0, 0)).0, ProbeVerdict::FailedBefore);
    assert!(is_unusable(&dead) && !is_unusable(&before));
}

#[test]
fn evaluates_whole_run() {
    let before = digest(100, 0, 0, 38);
    let (verdict, message) = evaluate_run(&spec(), &before, &digest(1204, 1, 0, 41));
    assert_eq!(verdict, ProbeVerdict::AsBaseline);
    assert_eq!(
        message,
        "matches baseline: 1204 sent, 1 failed (connection refused), p50 41ms, p95 41ms, p99 41ms; \
         baseline 100 sent, 0 failed, p50 38ms, p95 38ms, p99 38ms"
    );

    for (now, verdict) in [
        (digest(0, 0, 0, 0), ProbeVerdict::Early),
        (digest(4, 4, 0, 0), ProbeVerdict::Early),
        (digest(4, 0, 1, 640), ProbeVerdict::Early),
        (digest(4, 0, 0, 41), ProbeVerdict::AsBaseline),
        (digest(1000, 11, 0, 41), ProbeVerdict::Failing),
        (digest(1000, 10, 0, 41), ProbeVerdict::AsBaseline),
        (digest(1000, 0, 0, 120), ProbeVerdict::Slower),
    ] {
        assert_eq!(evaluate_run(&spec(), &before, &now).0, verdict, "{now:?}");
    }
}

#[test]
fn slow_limit_comes_from_config_or_baseline() {
    let configured = Budget { slow_after: Some(Duration::from_millis(250)), ..Budget::default() };
    assert_eq!(slow_limit(&Budget::default(), &digest(100, 0, 0, 200)), Some(600_000));
    assert_eq!(slow_limit(&Budget::default(), &digest(100, 0, 0, 25)), Some(500_000), "80 ms are no harm");
    assert_eq!(slow_limit(&Budget::default(), &digest(100, 100, 0, 0)), None);
    assert_eq!(slow_limit(&configured, &digest(100, 0, 0, 38)), Some(250_000));
}

proptest! {
    #[test]
    fn two_failures_never_exhaust_the_error_budget(total in 0_u64..200, failed in 0_u64..=2, slow in 0_u64..=2) {
        let total = total.max(failed + slow);
        let (verdict, _) = evaluate(&digest(100, 0, 0, 38), &digest(total, failed, slow, 40));
        prop_assert_ne!(verdict, ProbeVerdict::Spent);
    }

    #[test]
    fn result_is_monotonic_in_failures(total in 10_u64..200, failed in 0_u64..199, before in 0_u64..=50) {
        let failed = failed.min(total - 1);
        let baseline = digest(100, before, 0, 38);
        let one = evaluate(&baseline, &digest(total, failed, 0, 40)).0;
        let more = evaluate(&baseline, &digest(total, failed + 1, 0, 40)).0;
        prop_assert!(one != ProbeVerdict::Spent || more == ProbeVerdict::Spent);
    }

    #[test]
    fn baseline_performance_never_exhausts_the_error_budget(failed in 0_u64..=100) {
        let baseline = digest(100, failed, 0, 38);
        prop_assert_ne!(evaluate(&baseline, &baseline).0, ProbeVerdict::Spent);
    }
}
