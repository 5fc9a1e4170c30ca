//! Runs probes during a watch and prints their results whenever a verdict changes and at the end.

use super::watcher::WatchLine;
use crate::backend::input_file;
use crate::domain::run::progress::text;
use crate::domain::{Failure, FailureKind, ProbeReading, ReportTrigger, Stamp};
use crate::engine::probe::{Baselines, ProbeGuard, ProbeRunner};
use crate::output::probes::ProbeFormatter;
use crate::output::text::format_time;
use crate::output::{Format, print_json, print_line};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The running probes of a watch.
pub(super) struct Probes {
    runner: ProbeRunner,
    _guard: ProbeGuard,
    formatter: ProbeFormatter,
    has_baseline: bool,
    last_poll: Stamp,
    /// The file to save the baseline to once it has been measured.
    baseline_path: Option<PathBuf>,
}

fn read_baselines(path: &Path) -> Result<Baselines, Failure> {
    let fail =
        |reason: String| Failure::new(FailureKind::Local, format!("--baseline {}: {reason}", path.display()));
    let text = input_file::read_text(path, input_file::STATE).map_err(|error| fail(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| {
        fail(format!("{error}")).with_hint("specify a file written by pitstop watch --baseline")
    })
}

#[derive(Serialize)]
struct ProbesJson<'a> {
    moment: &'a str,
    probes: &'a [ProbeReading],
}

impl Probes {
    /// Starts the probes, or returns `None` if there are none.
    ///
    /// The baseline is loaded from `baseline_path` if that file exists. Otherwise it is measured now.
    pub(super) fn start(
        probes: &ProbeRunner,
        baseline_path: Option<PathBuf>,
    ) -> Result<Option<Self>, Failure> {
        if probes.is_empty() {
            let no_probe = || Failure::new(FailureKind::Local, "--baseline requires a probe");
            return baseline_path.map_or(Ok(None), |_| Err(no_probe().with_hint("add one with --probe URL")));
        }

        let baselines =
            baseline_path.as_deref().filter(|path| path.exists()).map(read_baselines).transpose()?;
        let guard = probes.start(baselines.as_ref().unwrap_or(&Baselines::new()));
        let runner = probes.clone();
        Ok(Some(Self {
            runner,
            _guard: guard,
            formatter: ProbeFormatter::default(),
            has_baseline: false,
            last_poll: Stamp(0),
            baseline_path: baseline_path.filter(|_| baselines.is_none()),
        }))
    }

    /// Prints new readings, at most once per `POLL_INTERVAL`. Saves the baseline when it is complete.
    pub(super) fn poll(&mut self, at: Stamp, format: Format) -> Result<(), Failure> {
        if at.since(self.last_poll) < POLL_INTERVAL {
            return Ok(());
        }
        self.last_poll = at;

        let probes = self.runner.readings();
        if !self.has_baseline && probes.iter().all(|probe| probe.baseline.is_some()) {
            self.has_baseline = true;
            if let Some(path) = self.baseline_path.take() {
                let baselines =
                    probes.iter().filter_map(|one| Some((one.name.clone(), one.baseline.clone()?)));
                let text =
                    serde_json::to_string_pretty(&baselines.collect::<Baselines>()).unwrap_or_default();
                std::fs::write(&path, text).map_err(|error| {
                    Failure::new(FailureKind::Local, format!("--baseline {}: {error}", path.display()))
                })?;
            }
            return print_readings(at, format, ReportTrigger::Baseline, "baseline", &probes);
        }

        let lines = self.formatter.format_changes(at, &probes);
        match format {
            Format::Text => lines.iter().try_for_each(|text| print_line(text)),
            Format::Json if !lines.is_empty() || self.formatter.is_due(at) => {
                print_readings_json(at, "now", &probes)
            }
            Format::Json => Ok(()),
        }
    }

    /// Returns `true` if any probe is worse than its baseline.
    pub(super) fn is_degraded(&self) -> bool {
        self.has_baseline && self.runner.readings().iter().any(|reading| reading.verdict.is_worse())
    }

    /// Prints the final results.
    pub(super) fn print_summary(&self, at: Stamp, format: Format) -> Result<(), Failure> {
        print_readings(at, format, ReportTrigger::End, "end", &self.runner.overall_readings())
    }
}

fn print_readings(
    at: Stamp,
    format: Format,
    moment: ReportTrigger,
    name: &str,
    probes: &[ProbeReading],
) -> Result<(), Failure> {
    match format {
        Format::Text => {
            let print =
                |probe| print_line(&format!("{} {}", format_time(at), text::describe_probe(moment, probe)));
            probes.iter().try_for_each(print)
        }
        Format::Json => print_readings_json(at, name, probes),
    }
}

fn print_readings_json(at: Stamp, moment: &str, probes: &[ProbeReading]) -> Result<(), Failure> {
    print_json(&WatchLine { event: "probes", at, rest: &ProbesJson { moment, probes } })
}
