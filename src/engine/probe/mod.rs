//! Keeps asking the probes beside runs, and says when they are worse than before.
//!
//! A [`ProbeRunner`] is one for a cluster, shared by all runs of this process: whoever needs it calls
//! [`start`](ProbeRunner::start) and holds the [`ProbeGuard`]; the first one has the baseline taken, the others find it. A run
//! over many nodes holds a guard for its whole length, so that its parts are judged by one baseline. When the last guard
//! is dropped, nothing is asked any more.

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

const LONGEST_SLOW: Duration = Duration::from_mins(10);

pub type Baselines = BTreeMap<String, Digest>;

/// The probes of a cluster; without any by default. Cheap to copy.
#[derive(Clone, Default)]
pub struct ProbeRunner {
    room: Arc<RunningProbes>,
}

#[derive(Default)]
struct RunningProbes {
    probes: Vec<(ProbeSpec, Asker)>,
    state: Mutex<ProbeState>,
    /// Why the error budget is spent; `None` = it is not.
    alarm: watch::Sender<Option<String>>,
    /// Which probes are slower than their budget allows; `None` = none is.
    slow: watch::Sender<Option<String>>,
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

/// As long as one of these is held, the probes are asked.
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
    /// Over the network. Nothing is contacted yet.
    pub fn new(specs: Vec<ProbeSpec>, cluster: &Cluster, dialer: &Dialer) -> Result<Self, Report> {
        let probes = specs.into_iter().map(|spec| {
            let asker = Asker::new(&spec, cluster, dialer)?;
            Ok((spec, asker))
        });
        Ok(Self::over(probes.collect::<Result<Vec<_>, Report>>()?))
    }

    pub fn over(probes: Vec<(ProbeSpec, Asker)>) -> Self {
        Self { room: Arc::new(RunningProbes { probes, ..RunningProbes::default() }) }
    }

    pub fn is_idle(&self) -> bool {
        self.room.probes.is_empty()
    }

    pub fn names(&self) -> Vec<String> {
        self.room.probes.iter().map(|(spec, _)| spec.name.clone()).collect()
    }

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

    /// Asks the probes from now on, beginning with the baseline, unless that is done already. `known` = baselines that
    /// were taken earlier for the same run: these are not taken again.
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

    /// Waits until every baseline is taken; that takes some seconds at most.
    pub async fn measured(&self) {
        let mut settled = self.room.settled.subscribe();
        let all = self.room.probes.len();
        // the sender lives as long as the room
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

    /// How the probes are doing now, in the order in which they are configured.
    pub fn readings(&self) -> Vec<ProbeReading> {
        let now = now();
        self.room.state().meters.iter_mut().map(|meter| meter.reading(now)).collect()
    }

    pub fn account(&self) -> Vec<ProbeReading> {
        let now = now();
        self.room.state().meters.iter().map(|meter| meter.account(now)).collect()
    }

    /// Why the error budget is spent now, in one sentence; `None` = it is not.
    pub fn trouble(&self) -> Option<String> {
        self.room.alarm.borrow().clone()
    }

    /// Tells when the error budget is spent, and when it is not any more.
    pub fn alarms(&self) -> watch::Receiver<Option<String>> {
        self.room.alarm.subscribe()
    }

    pub fn slow(&self) -> watch::Receiver<Option<String>> {
        self.room.slow.subscribe()
    }

    /// Probes that failed before anything was touched, in a sentence: there is nothing to hold them against.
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
        // what does not get better by itself is somebody's matter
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
