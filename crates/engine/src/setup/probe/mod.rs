//! Runs probes alongside runs and reports when they degrade from their baseline.
//!
//! Each cluster has one `ProbeRunner`, shared by all runs of the process. A run calls `start` and holds the
//! returned `ProbeGuard`. The first caller triggers the baseline measurement and later ones reuse it. A run
//! over many nodes holds a guard throughout, so that all of its node runs share one baseline. Probing stops
//! when the last guard is dropped.

mod other_cluster;
mod task;

pub use other_cluster::ContextConnector;

use super::cancel::unless_cancelled;
use parking_lot::{Mutex, MutexGuard};
use pitstop_backend::clock::now;
use pitstop_backend::probe::Prober;
use pitstop_backend::{Cluster, Dialer};
use pitstop_domain::base::text::join;
use pitstop_domain::health::probe::{Digest, Meter, ProbeVerdict, compare, deduplicate_names};
use pitstop_domain::{Failure, ProbeReading, ProbeSpec, Stamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long probes may stay slow before that raises the alarm.
const MAX_SLOW_PERIOD: Duration = Duration::from_mins(10);

/// Baselines keyed by probe name.
pub type Baselines = BTreeMap<String, Digest>;

/// Runs the probes of a cluster. The default has no probes. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProbeRunner {
    inner: Arc<RunningProbes>,
    connector: Option<ContextConnector>,
}

#[derive(Default)]
struct RunningProbes {
    probes: Vec<(ProbeSpec, Prober)>,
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
    /// The clients that replace the probes' own, or none.
    redirected: Vec<Prober>,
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
        f.debug_list().entries(self.inner.probes.iter().map(|(spec, _)| &spec.name)).finish()
    }
}

impl ProbeRunner {
    /// Creates a runner that probes over the network. No connection is made yet.
    pub fn new(specs: Vec<ProbeSpec>, cluster: &Cluster, dialer: &Dialer) -> Result<Self, Failure> {
        let probes =
            specs.into_iter().map(|spec| Prober::new(&spec, cluster, dialer).map(|client| (spec, client)));
        Ok(Self::from_probes(probes.collect::<Result<_, _>>()?))
    }

    /// Creates a runner from probes that already have a client.
    pub fn from_probes(probes: Vec<(ProbeSpec, Prober)>) -> Self {
        Self { inner: Arc::new(RunningProbes { probes, ..RunningProbes::default() }), connector: None }
    }

    /// Returns whether there are no probes.
    pub fn is_empty(&self) -> bool {
        self.inner.probes.is_empty()
    }

    pub fn names(&self) -> Vec<String> {
        self.inner.probes.iter().map(|(spec, _)| spec.name.clone()).collect()
    }

    /// Returns the addresses of the manually specified probes, except any that may contain a secret.
    pub fn manual_addresses(&self) -> Vec<String> {
        let manual = self.inner.probes.iter().filter(|(spec, _)| spec.is_ad_hoc);
        manual.filter_map(|(spec, _)| spec.target.storable_address()).collect()
    }

    /// Returns the definitions of the probes.
    pub fn specs(&self) -> impl Iterator<Item = &ProbeSpec> {
        self.inner.probes.iter().map(|(spec, _)| spec)
    }

    /// Returns a runner with these probes and `more`. An added probe that cannot be set up is skipped.
    #[must_use]
    pub fn with_addresses(&self, extra: Vec<ProbeSpec>, cluster: &Cluster, dialer: &Dialer) -> Self {
        if extra.is_empty() {
            return self.clone();
        }
        let specs = deduplicate_names(self.specs().cloned().chain(extra).collect());
        let clients = self.inner.probes.iter().map(|(_, client)| Some(client.clone()));
        let probes =
            specs.into_iter().zip(clients.chain(std::iter::repeat(None))).filter_map(|(spec, client)| {
                let client = client.or_else(|| Prober::new(&spec, cluster, dialer).ok())?;
                Some((spec, client))
            });
        Self { connector: self.connector.clone(), ..Self::from_probes(probes.collect()) }
    }

    /// Starts probing with a baseline measurement, unless the probes are already running. Probes with an
    /// entry in `baselines`, taken earlier in the same run, are not measured again.
    pub fn start(&self, baselines: &Baselines) -> ProbeGuard {
        let mut state = self.inner.state();
        if let Some(held) = state.guard.upgrade() {
            return ProbeGuard { _held: held };
        }

        state.meters = self.inner.probes.iter().map(|(spec, _)| Meter::new(spec.clone())).collect();
        for meter in &mut state.meters {
            if let Some(baseline) = baselines.get(&meter.spec().name) {
                meter.set_baseline(baseline.clone());
            }
        }

        let settled = state.meters.iter().filter(|meter| meter.baseline().is_some()).count();
        self.inner.settled.send_replace(settled);
        self.inner.alarm.send_replace(None);
        self.inner.slow.send_replace(None);
        state.slow_since = None;
        state.redirected.clear();

        let stop = CancellationToken::new();
        for (index, (spec, client)) in self.inner.probes.iter().enumerate() {
            let shared = self.inner.clone();
            let spec = spec.clone();
            let client = client.clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                unless_cancelled(&stop, task::run_probe(&shared, index, &spec, &client)).await
            });
        }

        let held = Arc::new(HeldProbes { _stop: stop.drop_guard() });
        state.guard = Arc::downgrade(&held);
        ProbeGuard { _held: held }
    }

    /// Waits until every baseline has been measured, which takes a few seconds at most.
    pub async fn wait_for_baselines(&self) {
        let mut settled = self.inner.settled.subscribe();
        let total = self.inner.probes.len();
        // The sender lives as long as `self`, so this cannot fail.
        let _ = settled.wait_for(|count| *count >= total).await;
    }

    /// Waits until every probe has enough recent samples for a verdict, for at most the longest probe window.
    pub async fn wait_for_samples(&self) {
        let limit = self.inner.probes.iter().map(|(spec, _)| spec.window()).max().unwrap_or_default();
        let sampled = async {
            while self.readings().iter().any(|reading| reading.verdict == ProbeVerdict::Early) {
                tokio::time::sleep(compare::MIN_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(limit, sampled).await;
    }

    /// Returns the current readings, in configuration order.
    pub fn readings(&self) -> Vec<ProbeReading> {
        let now = now();
        self.inner.state().meters.iter_mut().map(|meter| meter.reading(now)).collect()
    }

    /// Returns each probe's reading over the whole period since the baseline.
    pub fn overall_readings(&self) -> Vec<ProbeReading> {
        let now = now();
        self.inner.state().meters.iter().map(|meter| meter.report(now)).collect()
    }

    /// Returns why the error budget is currently exhausted, if it is.
    pub fn alarm_reason(&self) -> Option<String> {
        self.inner.alarm.borrow().clone()
    }

    /// Returns a receiver that is notified when the error budget is exhausted and when it recovers.
    pub fn watch_alarm(&self) -> watch::Receiver<Option<String>> {
        self.inner.alarm.subscribe()
    }

    /// Returns a receiver that is notified when the probes become slow and when they recover.
    pub fn watch_slowdown(&self) -> watch::Receiver<Option<String>> {
        self.inner.slow.subscribe()
    }

    /// Describes the probes that were already failing before any change and so have no usable baseline.
    pub fn baseline_failures(&self) -> Option<String> {
        let state = self.inner.state();
        let lines = state.meters.iter().filter_map(|meter| {
            let baseline = meter.baseline().filter(|baseline| compare::is_unusable(baseline))?;
            Some(format!(
                "probe {} is already failing: {}",
                meter.spec().name,
                compare::summarize_baseline(baseline)
            ))
        });
        Some(join(lines, "; ")).filter(|text| !text.is_empty())
    }
}

impl RunningProbes {
    fn state(&self) -> MutexGuard<'_, ProbeState> {
        self.state.lock()
    }

    fn evaluate(&self) {
        let now = now();
        let mut exhausted = Vec::new();
        let mut slow = Vec::new();
        let mut state = self.state();
        for reading in state.meters.iter_mut().map(|meter| meter.reading(now)) {
            match reading.verdict {
                ProbeVerdict::Spent => exhausted.push(reading.line()),
                ProbeVerdict::Slow => slow.push(reading.line()),
                _ => {}
            }
        }

        let since = slow.first().map(|_| state.slow_since.unwrap_or(now));
        state.slow_since = since;
        drop(state);

        // Slowness that does not recover on its own needs a user's attention.
        if !exhausted.is_empty() || since.is_some_and(|since| now.since(since) > MAX_SLOW_PERIOD) {
            exhausted.append(&mut slow);
        }

        for (sender, lines) in [(&self.alarm, exhausted), (&self.slow, slow)] {
            let reason = (!lines.is_empty()).then(|| lines.join("; "));
            sender.send_if_modified(|current| {
                let has_changed = current.is_some() != reason.is_some();
                *current = reason;
                has_changed
            });
        }
    }
}

#[cfg(test)]
mod tests;
