//! Probes, which send requests to an application throughout a run to detect degradation.
//!
//! A baseline is measured before anything is changed. The probe then continues at a steady rate, recent
//! results are compared with the baseline, and an error budget determines when the run must stop continuing
//! automatically. The `meter` module aggregates samples and `compare` evaluates them. Neither performs I/O.

pub mod compare;
mod histogram;
pub mod meter;
mod suggest;
mod target;

pub use compare::ProbeVerdict;
pub use meter::Meter;
pub use suggest::{Suggestion, suggest_longer_interval};
pub use target::ProbeTarget;

use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// The request rate and timeout of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbePace {
    pub interval: Duration,
    pub timeout: Duration,
    /// The number of requests in the baseline.
    pub count: u32,
    pub concurrency: usize,
}

impl Default for ProbePace {
    fn default() -> Self {
        let quarter = Duration::from_millis(250);
        Self { interval: quarter, timeout: Duration::from_secs(2), count: 100, concurrency: 2 }
    }
}

/// The error budget of a probe, as percentages of a sliding window on top of the baseline's rates.
///
/// Once it is exceeded, the run no longer continues automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// The percentage of requests that may fail.
    pub failed: u8,
    /// The percentage of requests that may fail or be slow.
    pub slow: u8,
    /// The latency above which a response is slow. Defaults to three times the baseline's p95, and at least
    /// 500ms.
    pub slow_after: Option<Duration>,
    /// The length of the sliding window. It is extended to hold at least `MIN_WINDOW_REQUESTS` requests.
    pub window: Duration,
}

impl Default for Budget {
    fn default() -> Self {
        Self { failed: 10, slow: 30, slow_after: None, window: Duration::from_secs(10) }
    }
}

/// The minimum number of requests in a window, regardless of the interval.
pub const MIN_WINDOW_REQUESTS: u32 = 20;

/// The configuration of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeSpec {
    pub name: String,
    pub target: ProbeTarget,
    pub pace: ProbePace,
    pub budget: Budget,
    /// A PEM file with the CAs to trust for `https://` instead of the system's.
    pub ca: Option<PathBuf>,
    /// Whether the probe was given on the command line instead of in the configuration. The journal then
    /// stores its address for resumed runs.
    pub is_ad_hoc: bool,
}

impl ProbeSpec {
    /// Creates an ad hoc probe with the default pace and budget, named after its target.
    pub fn new(target: ProbeTarget) -> Self {
        let name = target.host();
        let pace = ProbePace::default();
        let budget = Budget::default();
        Self { name, target, pace, budget, ca: None, is_ad_hoc: true }
    }

    /// Returns the effective length of the sliding window.
    pub fn window(&self) -> Duration {
        self.budget.window.max(self.pace.interval * MIN_WINDOW_REQUESTS)
    }
}

/// Makes probe names unique by numbering duplicates: `web`, `web (2)`.
pub fn deduplicate_names(mut specs: Vec<ProbeSpec>) -> Vec<ProbeSpec> {
    for index in 1..specs.len() {
        let (before, rest) = specs.split_at_mut(index);
        let is_taken = |name: &str| before.iter().any(|earlier| earlier.name == name);
        if !is_taken(&rest[0].name) {
            continue;
        }
        // With `index` earlier probes, one of `index + 1` numbers must be free.
        let free =
            (2..=index + 2).map(|number| format!("{} ({number})", rest[0].name)).find(|name| !is_taken(name));
        rest[0].name = free.unwrap_or_default();
    }
    specs
}

/// The result of one probe request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub at: Stamp,
    pub took: Duration,
    /// A short failure reason that is identical for repeated failures, or `None` on success.
    pub failure: Option<String>,
    /// Whether the request never reached the application, in which case the sample is ignored.
    pub is_unknown: bool,
}

/// Aggregated statistics of probe samples. Latencies are in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub total: u64,
    pub failed: u64,
    #[serde(default)]
    pub slow: u64,
    /// The time from the first sample to the last, in milliseconds.
    pub span_ms: u64,
    /// The median latency of successful requests, or `None` if there were none.
    pub p50_us: Option<u64>,
    /// The 95th percentile latency.
    pub p95_us: Option<u64>,
    /// The 99th percentile latency.
    pub p99_us: Option<u64>,
    /// The most frequent failure reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl Digest {
    /// Formats the percentiles, such as `p50 12ms, p95 41ms, p99 80ms`.
    pub fn latencies(&self) -> String {
        let percentiles = [("p50", self.p50_us), ("p95", self.p95_us), ("p99", self.p99_us)];
        let describe = |(name, us): (&str, Option<u64>)| Some(format!("{name} {}", format_latency(us?)));
        let formatted: Vec<String> = percentiles.into_iter().filter_map(describe).collect();
        if formatted.is_empty() { "no successful responses".to_owned() } else { formatted.join(", ") }
    }

    /// Formats the failure count, such as `0 failed` or `3 failed (connection refused)`.
    pub fn failures(&self) -> String {
        match &self.why {
            Some(reason) if self.failed > 0 => format!("{} failed ({reason})", self.failed),
            _ => format!("{} failed", self.failed),
        }
    }

    /// Formats the number of samples per second, such as `2.0/s`.
    pub fn rate(&self) -> String {
        let tenths = (self.total * 10_000).checked_div(self.span_ms).unwrap_or(0);
        format!("{}.{}/s", tenths / 10, tenths % 10)
    }
}

/// Formats a latency given in microseconds, such as `0.4ms`, `41ms` or `1.3s`.
pub fn format_latency(us: u64) -> String {
    match us {
        0..10_000 => format!("{}.{}ms", us / 1000, us % 1000 / 100),
        10_000..1_000_000 => format!("{}ms", us / 1000),
        _ => format!("{}.{}s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

/// One bar of a probe's chart, covering one second or one interval, whichever is longer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bar {
    pub at: Stamp,
    pub total: u32,
    pub failed: u32,
    pub slowest_us: Option<u64>,
}

/// The state of one probe at a point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeReading {
    pub name: String,
    /// The target address, without credentials or query string.
    pub target: String,
    /// The baseline, or `None` while it is being measured.
    pub baseline: Option<Digest>,
    /// The statistics of the sliding window.
    pub recent: Digest,
    /// The length of the sliding window in milliseconds.
    pub window_ms: u64,
    /// The statistics of the whole run.
    pub whole: Digest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bar: Option<Bar>,
    pub verdict: ProbeVerdict,
    /// The verdict with its details, such as `p95 41ms, baseline 38ms: matches baseline`.
    #[serde(rename = "words")]
    pub message: String,
}

impl ProbeReading {
    /// Formats the reading as a log line.
    pub fn line(&self) -> String {
        format!("probe {}: {}", self.name, self.message)
    }

    /// Returns the verdict for a whole run without its details, such as `slower than baseline`.
    pub fn headline(&self) -> &str {
        self.verdict.label()
    }

    /// Formats the length of the sliding window.
    pub fn window(&self) -> String {
        format_duration(Duration::from_millis(self.window_ms))
    }
}

enum_table! {
    /// The occasion on which probe results were reported.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum ReportTrigger {
        Baseline => "baseline",
        Spent => "error budget exhausted",
        Recovered => "recovered",
        End => "final",
    }

    /// Returns the display text.
    pub fn label(self) -> &'static str;
}

/// The number of chart bars kept per probe.
pub const MAX_BARS: usize = 60;

/// The display state of a probe: its latest reading and recent chart bars.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeView {
    pub reading: ProbeReading,
    pub bars: Vec<Bar>,
}

/// Merges new readings into `views`, keeping at most `MAX_BARS` bars per probe.
pub fn update_views(views: &mut Vec<ProbeView>, readings: &[ProbeReading]) {
    for reading in readings {
        let index = views.iter().position(|view| view.reading.name == reading.name);
        let index = index.unwrap_or_else(|| {
            views.push(ProbeView { reading: reading.clone(), bars: Vec::new() });
            views.len() - 1
        });
        let view = &mut views[index];
        view.reading.clone_from(reading);

        let Some(bar) = reading.bar else { continue };
        if view.bars.last().is_none_or(|last| last.at < bar.at) {
            view.bars.push(bar);
        }

        let excess = view.bars.len().saturating_sub(MAX_BARS);
        view.bars.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_latencies() {
        let formatted: Vec<String> =
            [0, 450, 9_999, 41_234, 1_340_000].into_iter().map(format_latency).collect();
        assert_eq!(formatted, ["0.0ms", "0.4ms", "9.9ms", "41ms", "1.3s"]);
    }

    #[test]
    fn numbers_duplicate_probe_names() {
        let spec = |url: &str| ProbeSpec::new(ProbeTarget::parse(url).expect("a target"));
        let specs =
            vec![spec("http://web/a"), spec("http://web/b"), spec("tcp://db:1"), spec("http://web/c")];
        let names: Vec<String> = deduplicate_names(specs).into_iter().map(|spec| spec.name).collect();
        assert_eq!(names, ["web", "web (2)", "db:1", "web (3)"]);
    }

    #[test]
    fn window_grows_with_interval() {
        let mut spec = ProbeSpec::new(ProbeTarget::parse("http://web").expect("a target"));
        assert_eq!(spec.window(), Duration::from_secs(10));
        spec.pace.interval = Duration::from_secs(5);
        assert_eq!(spec.window(), Duration::from_secs(100));
    }
}
