//! Runs the probes for the duration of a run, publishing their readings and exposing the error budget alarm.

use crate::domain::probe::{Moment, ProbeReading};
use crate::domain::run::{RunChange, RunEvent};
use crate::engine::job::RunContext;
use crate::engine::probe::{Baselines, ProbeGuard, ProbeRunner};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, DropGuard};

const PACE: Duration = Duration::from_secs(1);

/// A run's handle on the probes. Dropping it ends the run's use of them.
pub struct RunProbes {
    probes: ProbeRunner,
    alarms: watch::Receiver<Option<String>>,
    _guard: ProbeGuard,
    _stop: DropGuard,
}

impl RunProbes {
    /// Starts probing and publishing readings. Returns `None` if no probes are configured.
    pub fn begin(shared: &Arc<RunContext>, known: &Baselines) -> Option<Self> {
        let probes = shared.backends.probes.clone();
        if probes.is_idle() {
            return None;
        }
        let guard = probes.start(known);
        let stop = CancellationToken::new();
        // The parent run publishes the readings for its node runs.
        if shared.plan.parent.is_none() {
            tokio::spawn(tell(shared.clone(), probes.clone(), stop.clone()));
        }
        let alarms = probes.alarms();
        Some(Self { probes, alarms, _guard: guard, _stop: stop.drop_guard() })
    }

    /// Waits until the error budget is exhausted and returns the reason.
    pub async fn alarm(&mut self) -> String {
        loop {
            if self.alarms.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            if let Some(why) = self.alarms.borrow_and_update().clone() {
                return why;
            }
        }
    }

    /// Returns why the error budget is currently exhausted, if it is.
    pub fn trouble(&self) -> Option<String> {
        self.probes.trouble()
    }

    /// Returns the readings to record at `moment`. At the end of the run they cover the whole run.
    pub fn account(&self, moment: Moment) -> Vec<ProbeReading> {
        match moment {
            Moment::End => self.probes.account(),
            Moment::Baseline | Moment::Spent | Moment::Recovered => self.probes.readings(),
        }
    }

    pub fn probes(&self) -> &ProbeRunner {
        &self.probes
    }
}

async fn tell(shared: Arc<RunContext>, probes: ProbeRunner, stop: CancellationToken) {
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let probes = probes.readings();
        if probes != told {
            told.clone_from(&probes);
            shared.events.pass(RunChange::Probed { probes });
        }
    }
}

/// Recovers the probe baselines from a run's events.
pub fn baselines(events: &[RunEvent]) -> Baselines {
    let taken = events.iter().filter_map(|event| match &event.change {
        RunChange::Measured { moment: Moment::Baseline, probes } => Some(probes),
        _ => None,
    });
    let readings = taken.flatten();
    readings.filter_map(|reading| Some((reading.name.clone(), reading.baseline.clone()?))).collect()
}
