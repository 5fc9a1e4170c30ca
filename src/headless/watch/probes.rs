//! Runs probes during a watch and prints their results whenever a verdict changes and at the end.

use super::WatchLine;
use crate::domain::probe::{Moment, ProbeReading};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::text;
use crate::domain::time::Stamp;
use crate::engine::probe::{Baselines, ProbeGuard, ProbeRunner};
use crate::headless::text::time;
use crate::headless::watched::ProbeStory;
use crate::headless::{Format, json, line};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LOOK: Duration = Duration::from_secs(1);

/// The running probes of a watch.
pub(super) struct Probes {
    runner: ProbeRunner,
    _guard: ProbeGuard,
    story: ProbeStory,
    has_baseline: bool,
    looked: Stamp,
    /// The file to save the baseline to once it has been measured.
    keep_in: Option<PathBuf>,
}

fn read(path: &Path) -> Result<Baselines, Report> {
    let fail = |why: String| Report::new(FailureKind::Local, format!("--baseline {}: {why}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| fail(error.to_string()))?;
    serde_json::from_str(&text)
        .map_err(|error| fail(format!("{error}")).hint("name a file that pitstop watch --baseline wrote"))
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
    pub(super) fn begin(probes: &ProbeRunner, kept: Option<PathBuf>) -> Result<Option<Self>, Report> {
        if probes.is_idle() {
            let nothing = || Report::new(FailureKind::Local, "--baseline: there is no probe");
            return kept.map_or(Ok(None), |_| Err(nothing().hint("name one: --probe URL")));
        }
        let known = kept.as_deref().filter(|path| path.exists()).map(read).transpose()?;
        let guard = probes.start(known.as_ref().unwrap_or(&Baselines::new()));
        let runner = probes.clone();
        Ok(Some(Self {
            runner,
            _guard: guard,
            story: ProbeStory::default(),
            has_baseline: false,
            looked: Stamp(0),
            keep_in: kept.filter(|_| known.is_none()),
        }))
    }

    /// Prints new readings, at most once per `POLL_INTERVAL`. Saves the baseline when it is complete.
    pub(super) fn look(&mut self, at: Stamp, format: Format) -> Result<(), Report> {
        if at.since(self.looked) < LOOK {
            return Ok(());
        }
        self.looked = at;
        let probes = self.runner.readings();
        if !self.has_baseline && probes.iter().all(|probe| probe.baseline.is_some()) {
            self.has_baseline = true;
            if let Some(path) = self.keep_in.take() {
                let all = probes.iter().filter_map(|one| Some((one.name.clone(), one.baseline.clone()?)));
                let text = serde_json::to_string_pretty(&all.collect::<Baselines>()).unwrap_or_default();
                std::fs::write(&path, text).map_err(|error| {
                    Report::new(FailureKind::Local, format!("--baseline {}: {error}", path.display()))
                })?;
            }
            return tell(at, format, Moment::Baseline, "baseline", &probes);
        }
        let lines = self.story.lines(at, &probes);
        match format {
            Format::Text => lines.iter().try_for_each(|text| line(text)),
            Format::Json if !lines.is_empty() || self.story.is_due(at) => now(at, "now", &probes),
            Format::Json => Ok(()),
        }
    }

    /// Returns `true` if any probe is worse than its baseline.
    pub(super) fn are_worse(&self) -> bool {
        self.has_baseline && self.runner.readings().iter().any(|reading| reading.verdict.is_worse())
    }

    /// Prints the final results.
    pub(super) fn end(&self, at: Stamp, format: Format) -> Result<(), Report> {
        tell(at, format, Moment::End, "end", &self.runner.account())
    }
}

fn tell(
    at: Stamp,
    format: Format,
    moment: Moment,
    name: &str,
    probes: &[ProbeReading],
) -> Result<(), Report> {
    match format {
        Format::Text => {
            let words = |probe| line(&format!("{} {}", time(at), text::probe(moment, probe)));
            probes.iter().try_for_each(words)
        }
        Format::Json => now(at, name, probes),
    }
}

fn now(at: Stamp, moment: &str, probes: &[ProbeReading]) -> Result<(), Report> {
    json(&WatchLine { event: "probes", at, rest: &ProbesJson { moment, probes } })
}
