//! Runs the probes for the duration of a run, publishing their readings and exposing the error budget alarm.

use crate::context::RunContext;
use crate::setup::cancel::unless_cancelled;
use crate::setup::probe::{Baselines, ProbeGuard, ProbeRunner};
use pitstop_domain::{ProbeReading, ReportTrigger, RunChange, RunEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, DropGuard};

const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// A run's handle on the probes. Dropping it ends the run's use of them.
pub struct RunProbes {
    probes: ProbeRunner,
    alarms: watch::Receiver<Option<String>>,
    _guard: ProbeGuard,
    _stop: DropGuard,
}

impl RunProbes {
    /// Starts probing and publishing readings. Returns `None` if no probes are configured.
    pub fn start(shared: &Arc<RunContext>, baselines: &Baselines) -> Option<Self> {
        let probes = shared.backends.probes.clone();
        if probes.is_empty() {
            return None;
        }
        let guard = probes.start(baselines);
        let stop = CancellationToken::new();
        // The parent run publishes the readings for its node runs.
        if shared.plan.parent.is_none() {
            tokio::spawn(publish_readings(shared.clone(), probes.clone(), stop.clone()));
        }
        let alarms = probes.watch_alarm();
        Some(Self { probes, alarms, _guard: guard, _stop: stop.drop_guard() })
    }

    /// Waits until the error budget is exhausted and returns the reason.
    pub async fn wait_for_alarm(&mut self) -> String {
        loop {
            if self.alarms.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            if let Some(reason) = self.alarms.borrow_and_update().clone() {
                return reason;
            }
        }
    }

    /// Returns why the error budget is currently exhausted, if it is.
    pub fn alarm_reason(&self) -> Option<String> {
        self.probes.alarm_reason()
    }

    /// Returns the readings to record at `moment`. At the end of the run they cover the whole run.
    pub fn readings_at(&self, moment: ReportTrigger) -> Vec<ProbeReading> {
        if moment == ReportTrigger::End { self.probes.overall_readings() } else { self.probes.readings() }
    }

    pub fn probes(&self) -> &ProbeRunner {
        &self.probes
    }
}

async fn publish_readings(shared: Arc<RunContext>, probes: ProbeRunner, stop: CancellationToken) {
    let mut ticks = interval(PUBLISH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut published = Vec::new();
    while unless_cancelled(&stop, ticks.tick()).await.is_some() {
        let probes = probes.readings();
        if probes != published {
            published.clone_from(&probes);
            shared.events.try_emit(RunChange::Probed { probes });
        }
    }
}

/// Recovers the probe baselines from a run's events.
pub fn baselines_from_events(events: &[RunEvent]) -> Baselines {
    let measurements = events.iter().filter_map(|event| match &event.change {
        RunChange::Measured { moment: ReportTrigger::Baseline, probes } => Some(probes),
        _ => None,
    });
    let readings = measurements.flatten();
    readings.filter_map(|reading| Some((reading.name.clone(), reading.baseline.clone()?))).collect()
}
