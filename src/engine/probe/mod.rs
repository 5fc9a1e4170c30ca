//! Runs probes alongside runs and reports when they degrade from their baseline.
//!
//! Each cluster has one `ProbeRunner`, shared by all runs of the process. A run calls `start` and holds the returned
//! `ProbeGuard`. The first caller triggers the baseline measurement and later ones reuse it. A run over many nodes
//! holds a guard throughout, so that all of its node runs share one baseline. Probing stops when the last guard is
//! dropped.

mod keep;

use crate::backend::clock::now;
use crate::backend::dial::Dialer;
use crate::backend::kube::Cluster;
use crate::backend::probe::Asker;
use crate::domain::probe::{Digest, Meter, ProbeReading, ProbeSpec, ProbeVerdict, compare, named_apart};
use crate::domain::report::Report;
use crate::domain::time::Stamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long probes may stay slow before that raises the alarm.
const LONGEST_SLOW: Duration = Duration::from_mins(10);

/// Baselines keyed by probe name.
pub type Baselines = BTreeMap<String, Digest>;

/// Runs the probes of a cluster. The default has no probes. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProbeRunner {
    room: Arc<RunningProbes>,
}

#[derive(Default)]
struct RunningProbes {
    probes: Vec<(ProbeSpec, Asker)>,
    state: Mutex<ProbeState>,
    /// Why the error budget is exhausted, if it is.
    alarm: watch::Sender<Option<String>>,
    /// Describes the probes that exceed their latency budget, if any do.
    slow: watch::Sender<Option<String>>,
    /// Number of probes whose baseline is complete.
    settled: watch::Sender<usize>,
}

#[derive(Default)]
struct ProbeState {
    meters: Vec<Meter>,
    slow_since: Option<Stamp>,
    guard: Weak<HeldProbes>,
}

struct HeldProbes {
    _stop: DropGuard,
}

/// Keeps the probes running for as long as it is held.
#[derive(Clone)]
pub struct ProbeGuard {
    _held: Arc<HeldProbes>,
}

impl fmt::Debug for ProbeRunner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.room.probes.iter().map(|(spec, _)| &spec.name)).finish()
    }
}

impl ProbeRunner {
    /// Creates a runner that probes over the network. No connection is made yet.
    pub fn new(specs: Vec<ProbeSpec>, cluster: &Cluster, dialer: &Dialer) -> Result<Self, Report> {
        let probes = specs.into_iter().map(|spec| {
            let asker = Asker::new(&spec, cluster, dialer)?;
            Ok((spec, asker))
        });
        Ok(Self::over(probes.collect::<Result<Vec<_>, Report>>()?))
    }

    /// Creates a runner from probes that already have a client.
    pub fn over(probes: Vec<(ProbeSpec, Asker)>) -> Self {
        Self { room: Arc::new(RunningProbes { probes, ..RunningProbes::default() }) }
    }

    /// Returns whether there are no probes.
    pub fn is_idle(&self) -> bool {
        self.room.probes.is_empty()
    }

    pub fn names(&self) -> Vec<String> {
        self.room.probes.iter().map(|(spec, _)| spec.name.clone()).collect()
    }

    /// Returns the addresses of the manually specified probes, except any that may contain a secret.
    pub fn by_hand(&self) -> Vec<String> {
        let given = self.room.probes.iter().filter(|(spec, _)| spec.is_by_hand);
        given.filter_map(|(spec, _)| spec.target.plain()).collect()
    }

    /// Returns the definitions of the probes.
    pub fn specs(&self) -> impl Iterator<Item = &ProbeSpec> {
        self.room.probes.iter().map(|(spec, _)| spec)
    }

    /// Returns a runner with these probes and `more`. An added probe that cannot be set up is skipped.
    #[must_use]
    pub fn with(&self, more: Vec<ProbeSpec>, cluster: &Cluster, dialer: &Dialer) -> Self {
        if more.is_empty() {
            return self.clone();
        }
        let own = self.room.probes.iter().map(|(spec, _)| spec.clone());
        let all = named_apart(own.chain(more).collect());
        let askers = self.room.probes.iter().map(|(_, asker)| Some(asker.clone()));
        let probes =
            all.into_iter().zip(askers.chain(std::iter::repeat(None))).filter_map(|(spec, asker)| {
                let asker = asker.or_else(|| Asker::new(&spec, cluster, dialer).ok())?;
                Some((spec, asker))
            });
        Self::over(probes.collect())
    }

    /// Starts probing with a baseline measurement, unless the probes are already running. Probes with an entry in
    /// `baselines`, taken earlier in the same run, are not measured again.
    pub fn start(&self, known: &Baselines) -> ProbeGuard {
        let mut state = self.room.state();
        if let Some(held) = state.guard.upgrade() {
            return ProbeGuard { _held: held };
        }
        state.meters = self.room.probes.iter().map(|(spec, _)| Meter::new(spec.clone())).collect();
        for meter in &mut state.meters {
            if let Some(baseline) = known.get(&meter.spec().name) {
                meter.based_on(baseline.clone());
            }
        }
        let settled = state.meters.iter().filter(|meter| meter.baseline().is_some()).count();
        self.room.settled.send_replace(settled);
        self.room.alarm.send_replace(None);
        self.room.slow.send_replace(None);
        state.slow_since = None;
        let stop = CancellationToken::new();
        for (at, (spec, asker)) in self.room.probes.iter().enumerate() {
            tokio::spawn(keep::keep(self.room.clone(), at, spec.clone(), asker.clone(), stop.clone()));
        }
        let held = Arc::new(HeldProbes { _stop: stop.drop_guard() });
        state.guard = Arc::downgrade(&held);
        ProbeGuard { _held: held }
    }

    /// Waits until every baseline has been measured, which takes a few seconds at most.
    pub async fn measured(&self) {
        let mut settled = self.room.settled.subscribe();
        let all = self.room.probes.len();
        // The sender lives as long as `self`, so this cannot fail.
        let _ = settled.wait_for(|count| *count >= all).await;
    }

    /// Waits until every probe has enough recent samples for a verdict, for at most the longest probe window.
    pub async fn wait_for_samples(&self) {
        let limit = self.room.probes.iter().map(|(spec, _)| spec.window()).max().unwrap_or_default();
        let sampled = async {
            while self.readings().iter().any(|reading| reading.verdict == ProbeVerdict::Early) {
                tokio::time::sleep(compare::LEAST_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(limit, sampled).await;
    }

    /// Returns the current readings, in configuration order.
    pub fn readings(&self) -> Vec<ProbeReading> {
        let now = now();
        self.room.state().meters.iter_mut().map(|meter| meter.reading(now)).collect()
    }

    /// Returns each probe's reading over the whole period since the baseline.
    pub fn account(&self) -> Vec<ProbeReading> {
        let now = now();
        self.room.state().meters.iter().map(|meter| meter.account(now)).collect()
    }

    /// Returns why the error budget is currently exhausted, if it is.
    pub fn trouble(&self) -> Option<String> {
        self.room.alarm.borrow().clone()
    }

    /// Returns a receiver that is notified when the error budget is exhausted and when it recovers.
    pub fn alarms(&self) -> watch::Receiver<Option<String>> {
        self.room.alarm.subscribe()
    }

    /// Returns a receiver that is notified when the probes become slow and when they recover.
    pub fn slow(&self) -> watch::Receiver<Option<String>> {
        self.room.slow.subscribe()
    }

    /// Describes the probes that were already failing before any change and so have no usable baseline.
    pub fn unfit(&self) -> Option<String> {
        let state = self.room.state();
        let words = state.meters.iter().filter_map(|meter| {
            let baseline = meter.baseline().filter(|baseline| compare::is_unfit(baseline))?;
            Some(format!("probe {} fails already: {}", meter.spec().name, compare::figures(baseline)))
        });
        let words: Vec<String> = words.collect();
        (!words.is_empty()).then(|| words.join("; "))
    }
}

impl RunningProbes {
    fn state(&self) -> MutexGuard<'_, ProbeState> {
        self.state.lock()
    }

    fn judge(&self) {
        let now = now();
        let (mut spent, mut slow) = (Vec::new(), Vec::new());
        let mut state = self.state();
        for reading in state.meters.iter_mut().map(|meter| meter.reading(now)) {
            match reading.verdict {
                ProbeVerdict::Spent => spent.push(reading.line()),
                ProbeVerdict::Slow => slow.push(reading.line()),
                _ => {}
            }
        }
        let since = slow.first().map(|_| state.slow_since.unwrap_or(now));
        state.slow_since = since;
        drop(state);
        // Slowness that does not recover on its own needs a user's attention.
        if !spent.is_empty() || since.is_some_and(|since| now.since(since) > LONGEST_SLOW) {
            spent.append(&mut slow);
        }
        for (told, words) in [(&self.alarm, spent), (&self.slow, slow)] {
            let why = (!words.is_empty()).then(|| words.join("; "));
            told.send_if_modified(|known| {
                let is_news = known.is_some() != why.is_some();
                *known = why;
                is_news
            });
        }
    }
}

#[cfg(test)]
mod tests;
