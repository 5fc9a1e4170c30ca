//! Provides the two etcd samples that the checks compare.
//!
//! The later sample is always taken now. The earlier one comes from the client's history if possible, so a
//! reading waits only if etcd has not been observed under its current leader for long enough. Raft terms only
//! increase, so two samples with the same term rule out an election between them.

use crate::check::gate::input::Samples;
use crate::setup::settings::{Backends, Timing};
use pitstop_backend::Etcd;
use pitstop_backend::etcd::Sample;
use pitstop_domain::{EtcdView, Failure, NodeRow};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The shortest period of continuous sampling, whatever the configured interval.
const MIN_PERIOD: Duration = Duration::from_millis(100);

/// Returns two samples at least `etcd_sample_interval` apart, or none if the control plane is managed and has
/// no reachable etcd.
///
/// For a `worker`, one sample only confirms that it hosts no member, because no etcd check applies to it.
pub(crate) async fn sample_etcd(
    backends: &Backends,
    has_control_plane: bool,
    worker: Option<&NodeRow>,
) -> Option<Samples> {
    let etcd = backends.etcd.as_ref().filter(|etcd| has_control_plane || !etcd.is_absent())?;
    let timing = &backends.settings.timing;
    let history = etcd.recent_samples();
    let requested = Instant::now();
    let hosts_none = |view: &EtcdView| worker.is_some_and(|row| !view.has_member_on(&row.name));
    let current = match etcd.fetch_status().await.map_err(Failure::from) {
        Ok(view) if view.unseen.is_none() && !hosts_none(&view) => view,
        // If etcd is not visible now, a second sample would not help.
        result => return Some(Samples { first: result.clone(), second: result }),
    };

    let first = earlier_sample(history, &current, requested, &etcd.transferred_terms(), timing)
        .unwrap_or_else(|| Sample { taken: Instant::now(), view: Arc::new(current.clone()) });
    let due = first.taken + timing.etcd_sample_interval;
    let second = if due <= requested {
        Ok(current)
    } else {
        sleep_until(due).await;
        etcd.fetch_status().await.map_err(Failure::from)
    };
    Some(Samples { first: Ok(Arc::unwrap_or_clone(first.view)), second })
}

/// Returns the newest sample that was a full interval old at `requested`, or else the oldest one. Considers
/// only samples that are not stale and were taken since the last election.
fn earlier_sample(
    history: Vec<Sample>,
    current: &EtcdView,
    requested: Instant,
    transfers: &[(String, u64)],
    timing: &Timing,
) -> Option<Sample> {
    let is_usable = |sample: &Sample| {
        let agrees = |cluster: &EtcdView| {
            let earlier = sample.view.clusters().find(|earlier| earlier.name == cluster.name);
            earlier.is_some_and(|earlier| {
                earlier.unseen.is_none()
                    && (leadership(earlier) == leadership(cluster)
                        || is_requested_transfer(earlier, cluster, transfers))
            })
        };
        // The wall clock also counts the time during which this machine was suspended.
        let age = current.at.since(sample.view.at).max(sample.taken.elapsed());
        age <= timing.stale_after && current.clusters().all(agrees)
    };

    let mut earlier = None;
    for sample in history.into_iter().take_while(is_usable) {
        if sample.taken + timing.etcd_sample_interval <= requested {
            return Some(sample);
        }
        earlier = Some(sample);
    }
    earlier
}

pub(super) fn highest_term(view: &EtcdView) -> Option<u64> {
    view.members.iter().filter_map(|member| member.status.as_ref()).map(|status| status.term).max()
}

fn leadership(view: &EtcdView) -> (Option<u64>, Option<u64>) {
    (highest_term(view), view.leader().map(|leader| leader.id))
}

/// Returns whether the only election between two samples of a cluster was a leader transfer that this process
/// requested.
pub(super) fn is_requested_transfer(
    first: &EtcdView,
    second: &EtcdView,
    transfers: &[(String, u64)],
) -> bool {
    transfers.iter().any(|(cluster, term)| {
        *cluster == second.name
            && highest_term(first) == Some(*term)
            && highest_term(second) == term.checked_add(1)
    })
}

/// Samples etcd twice per `interval` until the future is dropped, so that the next reading of the checks does
/// not wait.
pub(crate) async fn keep_sampling(etcd: &Etcd, interval: Duration) -> Infallible {
    let period = (interval / 2).max(MIN_PERIOD);
    let mut last = etcd.recent_samples().first().map_or_else(Instant::now, |sample| sample.taken);
    loop {
        sleep_until(last + period).await;
        // A failure is reported by the next reading, which takes its own sample.
        let _ = etcd.fetch_status().await;
        last = Instant::now();
    }
}
