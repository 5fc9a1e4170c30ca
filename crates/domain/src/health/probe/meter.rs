//! Aggregates the samples of one probe into a baseline, a sliding window and a fixed-size histogram of the
//! whole run.

use super::compare::{self, ProbeVerdict};
use super::histogram::{Histogram, micros};
use super::{Bar, Digest, ProbeReading, ProbeSpec, Sample};
use crate::base::time::Stamp;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of samples in the window. Older ones are dropped.
const MAX_WINDOW_SAMPLES: usize = 4096;
const MAX_FAILURE_REASONS: usize = 32;

/// Collects the samples of one probe and evaluates them against its baseline.
#[derive(Debug, Clone)]
pub struct Meter {
    spec: ProbeSpec,
    baseline: Option<Digest>,
    baseline_tally: Tally,
    run_tally: Tally,
    window: VecDeque<Sample>,
    /// The current chart bar and the last completed one.
    bars: (Option<Bar>, Option<Bar>),
}

/// Running totals of samples that are not stored individually.
#[derive(Debug, Clone, Default)]
struct Tally {
    latencies: Histogram,
    total: u64,
    failed: u64,
    slow: u64,
    span: Option<(Stamp, Stamp)>,
    failure_counts: BTreeMap<String, u64>,
}

impl Tally {
    fn add(&mut self, sample: &Sample, slow: Option<u64>) {
        self.total += 1;
        let (from, to) = self.span.unwrap_or((sample.at, sample.at));
        self.span = Some((from.min(sample.at), to.max(sample.at)));

        match &sample.failure {
            None => {
                self.latencies.add(sample.took);
                self.slow += u64::from(is_slow(sample, slow));
            }
            Some(reason) => {
                self.failed += 1;
                if self.failure_counts.len() < MAX_FAILURE_REASONS || self.failure_counts.contains_key(reason)
                {
                    *self.failure_counts.entry(reason.clone()).or_default() += 1;
                }
            }
        }
    }

    fn digest(&self) -> Digest {
        let span = self.span.map_or(Duration::ZERO, |(from, to)| to.since(from));
        let most_frequent = self.failure_counts.iter().max_by_key(|(_, times)| **times);
        Digest {
            total: self.total,
            failed: self.failed,
            slow: self.slow,
            span_ms: u64::try_from(span.as_millis()).unwrap_or(u64::MAX),
            p50_us: self.latencies.percentile(50),
            p95_us: self.latencies.percentile(95),
            p99_us: self.latencies.percentile(99),
            why: most_frequent.map(|(reason, _)| reason.clone()),
        }
    }
}

fn is_slow(sample: &Sample, limit: Option<u64>) -> bool {
    sample.failure.is_none() && limit.is_some_and(|limit| micros(sample.took) > limit)
}

impl Meter {
    pub fn new(spec: ProbeSpec) -> Self {
        let baseline_tally = Tally::default();
        let run_tally = Tally::default();
        Self { spec, baseline: None, baseline_tally, run_tally, window: VecDeque::new(), bars: (None, None) }
    }

    pub fn spec(&self) -> &ProbeSpec {
        &self.spec
    }

    /// Returns the baseline, or `None` while it is being measured.
    pub fn baseline(&self) -> Option<&Digest> {
        self.baseline.as_ref()
    }

    /// Adopts a baseline that an earlier process measured for the same run.
    pub fn set_baseline(&mut self, baseline: Digest) {
        self.baseline = Some(baseline);
    }

    /// Turns the samples so far into the baseline, unless there already is one.
    pub fn finish_baseline(&mut self) {
        self.baseline.get_or_insert_with(|| self.baseline_tally.digest());
    }

    /// Records a sample. It counts toward the baseline until that is finished.
    pub fn add(&mut self, sample: Sample) {
        if sample.is_unknown {
            return;
        }
        self.update_bars(&sample);
        let Some(baseline) = &self.baseline else { return self.baseline_tally.add(&sample, None) };
        let limit = compare::slow_limit(&self.spec.budget, baseline);
        self.run_tally.add(&sample, limit);
        if self.window.len() >= MAX_WINDOW_SAMPLES {
            self.window.pop_front();
        }
        self.window.push_back(sample);
    }

    fn update_bars(&mut self, sample: &Sample) {
        let width = self.spec.pace.interval.max(Duration::from_secs(1));
        let width = i64::try_from(width.as_millis()).unwrap_or(1000);
        let at = Stamp(sample.at.0.div_euclid(width) * width);
        let mut bar = match self.bars.0.take() {
            Some(bar) if bar.at >= at => bar,
            before => {
                self.bars.1 = before.or(self.bars.1);
                Bar { at, ..Bar::default() }
            }
        };

        bar.total += 1;
        match sample.failure {
            Some(_) => bar.failed += 1,
            None => bar.slowest_us = bar.slowest_us.max(Some(micros(sample.took))),
        }
        self.bars.0 = Some(bar);
    }

    /// Aggregates the samples in the sliding window.
    fn recent(&self, now: Stamp) -> Digest {
        let baseline = self.baseline.as_ref();
        let limit = baseline.and_then(|baseline| compare::slow_limit(&self.spec.budget, baseline));
        let span = self.spec.window();
        let mut tally = Tally::default();
        self.window.iter().filter(|sample| now.since(sample.at) < span).for_each(|one| tally.add(one, limit));
        tally.digest()
    }

    /// Drops expired samples and evaluates the sliding window against the baseline.
    pub fn reading(&mut self, now: Stamp) -> ProbeReading {
        let span = self.spec.window();
        while self.window.front().is_some_and(|sample| now.since(sample.at) >= span) {
            self.window.pop_front();
        }
        let recent = self.recent(now);
        let (verdict, message) = if let Some(baseline) = &self.baseline {
            compare::evaluate_recent(&self.spec, baseline, &recent)
        } else {
            let message =
                format!("baseline: {} of {} samples", self.baseline_tally.total, self.spec.pace.count);
            (ProbeVerdict::Measuring, message)
        };
        self.build_reading(recent, verdict, message)
    }

    /// Evaluates the whole run against the baseline.
    pub fn report(&self, now: Stamp) -> ProbeReading {
        let (verdict, message) = match &self.baseline {
            Some(baseline) => compare::evaluate_run(&self.spec, baseline, &self.run_tally.digest()),
            None => (ProbeVerdict::Measuring, "no baseline was recorded".to_owned()),
        };
        self.build_reading(self.recent(now), verdict, message)
    }

    fn build_reading(&self, recent: Digest, verdict: ProbeVerdict, message: String) -> ProbeReading {
        ProbeReading {
            name: self.spec.name.clone(),
            target: self.spec.target.redacted(),
            baseline: self.baseline.clone(),
            recent,
            window_ms: u64::try_from(self.spec.window().as_millis()).unwrap_or(u64::MAX),
            whole: self.run_tally.digest(),
            bar: self.bars.1,
            verdict,
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::probe::ProbeTarget;

    fn meter() -> Meter {
        Meter::new(ProbeSpec::new(ProbeTarget::parse("http://web/x?token=1").expect("a target")))
    }

    fn sample(ms: i64, took_ms: u64, failure: Option<&str>) -> Sample {
        let at = Stamp(ms);
        let took = Duration::from_millis(took_ms);
        Sample { at, took, failure: failure.map(str::to_owned), is_unknown: false }
    }

    fn meter_with_baseline() -> Meter {
        let mut meter = meter();
        (0..100).for_each(|index| meter.add(sample(index * 10, 20, None)));
        meter.finish_baseline();
        meter
    }

    #[test]
    fn measures_baseline_then_slides_window() {
        let mut meter = meter();
        meter.add(sample(0, 20, None));
        assert_eq!(meter.reading(Stamp(0)).message, "baseline: 1 of 100 samples");
        let mut meter = meter_with_baseline();
        assert_eq!(meter.baseline().map(|baseline| (baseline.total, baseline.failed)), Some((100, 0)));

        for index in 0..20 {
            meter.add(sample(1_000 + index * 500, 21, (index >= 17).then_some("connection refused")));
        }

        let reading = meter.reading(Stamp(10_600));
        assert_eq!((reading.verdict, reading.target.as_str()), (ProbeVerdict::Spent, "http://web/x?…"));
        assert_eq!(reading.message, "3 of 20 failed in the last 10s: connection refused");

        // The failures have left the window.
        (0..20).for_each(|index| meter.add(sample(11_000 + index * 500, 21, None)));
        assert_eq!(meter.reading(Stamp(20_600)).verdict, ProbeVerdict::AsBaseline);
        assert_eq!(meter.report(Stamp(20_600)).whole.failed, 3);
    }

    #[test]
    fn reading_contains_last_completed_bar() {
        let mut meter = meter_with_baseline();
        meter.add(sample(5_000, 10, None));
        meter.add(sample(5_500, 30, Some("x")));
        assert_ne!(meter.reading(Stamp(5_600)).bar.map(|bar| bar.at), Some(Stamp(5_000)));
        meter.add(sample(6_100, 30, None));
        let bar = meter.reading(Stamp(6_200)).bar.expect("a bar");
        assert_eq!((bar.at, bar.total, bar.failed, bar.slowest_us), (Stamp(5_000), 2, 1, Some(10_000)));
    }

    #[test]
    fn empty_window_is_inconclusive() {
        let mut meter = meter_with_baseline();
        meter.add(sample(1_000, 20, None));
        assert_eq!(meter.reading(Stamp(60_000)).verdict, ProbeVerdict::Early);
    }
}
