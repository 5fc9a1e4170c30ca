//! Renews the maintenance lease while a run holds it, and detects when it is lost.
//!
//! The lock is lost if someone else holds it, if it was deleted, if the API server forbids renewing it, or if
//! no renewal has succeeded within the lease duration, after which others may take it.

use super::copier::Copier;
use crate::setup::backoff::backoff_delay;
use crate::setup::cancel::unless_cancelled;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::kube::{HeldLease, LeaseError};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Failure, FailureKind, LeaseRow, Permit, Stamp};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The last known state of the lock.
#[derive(Debug, Clone)]
struct LockHealth {
    /// When the last successful renewal was sent, by the monotonic clock and by the wall clock, which keeps
    /// running during a suspend.
    renewed_at: (Instant, Stamp),
    /// Why the lock is no longer held or cannot be renewed.
    loss: Option<LostLock>,
}

#[derive(Debug, Clone)]
struct LostLock {
    reason: String,
    /// Whether the loss is permanent, because someone else holds the lock or it was deleted.
    is_final: bool,
    /// Whether another process holds the lock for this same run and has taken it over.
    is_taken_over: bool,
}

impl LockHealth {
    fn age(&self) -> Duration {
        self.renewed_at.0.elapsed().max(now().since(self.renewed_at.1))
    }
}

/// Renews the lease in the background until it is dropped or the lease is released.
pub struct LeaseRenewer {
    renewal: Arc<Renewal>,
    lease_duration: Duration,
    step: watch::Sender<String>,
    stop: CancellationToken,
    _guard: DropGuard,
}

impl LeaseRenewer {
    /// Starts renewing `held` at a third of its lease duration.
    pub fn start(cluster: Cluster, held: HeldLease, permit: Permit) -> Self {
        let lease_duration = held.claim.duration;
        let (step, step_rx) = watch::channel(held.claim.step.clone());
        let (health, _) = watch::channel(LockHealth { renewed_at: (Instant::now(), now()), loss: None });
        let token = CancellationToken::new();
        let renewal = Arc::new(Renewal {
            cluster,
            permit,
            held: Mutex::new(held),
            health,
            handover_requested: CancellationToken::new(),
            handover_requester: OnceLock::new(),
        });

        tokio::spawn(renewal.clone().run(lease_duration / 3, step_rx, token.clone()));
        let guard = token.clone().drop_guard();
        Self { renewal, lease_duration, step, stop: token, _guard: guard }
    }

    /// Records the run's current step in the lease. A change triggers an immediate renewal.
    pub fn set_step(&self, step: &str) {
        self.step.send_if_modified(|current_step| {
            let is_new = current_step != step;
            step.clone_into(current_step);
            is_new
        });
    }

    /// Returns why the lock is no longer held or reliable, or `None` if it is believed to be held.
    pub fn loss_reason(&self) -> Option<String> {
        let health = self.renewal.health.borrow();
        let stale = || format!("it was not renewed for {}", format_duration(health.age()));
        let loss = health.loss.as_ref().map(|loss| loss.reason.clone());
        loss.or_else(|| (health.age() > self.lease_duration).then(stale))
    }

    /// Returns why the lock is permanently lost: someone else holds it, or it was deleted.
    pub fn permanent_loss_reason(&self) -> Option<String> {
        let health = self.renewal.health.borrow();
        health.loss.as_ref().filter(|loss| loss.is_final).map(|loss| loss.reason.clone())
    }

    /// Describes the process that has taken over this run, if one is known.
    pub fn new_owner(&self) -> Option<String> {
        self.renewal.new_owner()
    }

    /// Returns the user who has requested a handover through the lease, by their own claim.
    pub fn handover_requester(&self) -> Option<String> {
        self.renewal.handover_requester.get().cloned()
    }

    /// Cancels `run` when someone requests a handover through the lease.
    pub fn cancel_on_handover_request(&self, run: CancellationToken) {
        let handover_requested = self.renewal.handover_requested.clone();
        let forward_request = async move {
            handover_requested.cancelled().await;
            run.cancel();
        };
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(forward_request));
    }

    /// Cancels `run` when another process takes the run over. If that process has already finished the run,
    /// only the journal copy reveals it.
    pub fn cancel_on_takeover(&self, run: CancellationToken, copier: Arc<Copier>) {
        let renewal = self.renewal.clone();
        let watching = async move {
            let is_final = |health: &LockHealth| health.loss.as_ref().is_some_and(|loss| loss.is_final);
            let _ = renewal.health.subscribe().wait_for(is_final).await;
            if renewal.find_new_owner(&copier).await.is_some() {
                run.cancel();
            }
        };
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(watching));
    }

    /// Describes the process that has taken over this run, querying the cluster if the lock was not renewed
    /// in time.
    pub async fn find_new_owner(&self, copier: &Copier) -> Option<String> {
        if self.loss_reason().is_some() {
            let _ = self.renew_now().await;
        }
        self.renewal.find_new_owner(copier).await
    }

    /// Ensures that the lock is held, renewing it immediately if renewal is overdue.
    pub async fn ensure_held(&self) -> Result<(), Error> {
        if self.loss_reason().is_some() { self.renew_now().await } else { Ok(()) }
    }

    /// Renews the lock immediately. Fails if the renewal hits a transient error or the lock is lost.
    pub async fn renew_now(&self) -> Result<(), Error> {
        if self.permanent_loss_reason().is_none() {
            let step = self.step.borrow().clone();
            let mut held = self.renewal.held.lock().await;
            if let Err(LeaseError::Failed(error)) = self.renewal.renew_once(&mut held, &step).await
                && error.kind.is_transient()
            {
                return Err(error);
            }
        }
        self.loss_reason().map_or(Ok(()), |reason| Err(Error::from(lock_lost_failure(&reason))))
    }

    /// Stops renewing and releases the lease, or marks it with `failure_note` if one is given.
    pub async fn release(&self, failure_note: Option<&str>) -> Result<(), Error> {
        self.stop.cancel();
        let held = self.renewal.held.lock().await;
        self.renewal
            .cluster
            .release_lease(&held, failure_note, &self.renewal.permit)
            .await
            .map_err(refusal_to_error)
    }
}

/// Builds the failure for a run that has lost its lock.
pub(crate) fn lock_lost_failure(reason: &str) -> Failure {
    failure!(Denied, "the maintenance lock was lost: {reason}")
        .with_hint("abort this run; it will make no further changes")
}

/// Builds the failure for a run that another process has taken over.
pub(crate) fn taken_over_failure(reason: &str) -> Failure {
    failure!(Cancelled, "this run was resumed elsewhere: {reason}")
        .with_hint("this process will make no further changes")
}

/// Converts a refused lease operation into an error.
pub(crate) fn refusal_to_error(refused: LeaseError) -> Error {
    match refused {
        LeaseError::Failed(error) => error,
        LeaseError::Held(row) => {
            failure!(Denied, "the maintenance lock is held by {}", row.describe(now())).into()
        }
    }
}

/// The longest time that a lease is watched before a takeover.
const WATCH_LIMIT: Duration = Duration::from_mins(1);

/// How often a watch starts again after a failed read.
const WATCH_RETRIES: u32 = 3;

/// Returns how long a lease must stay unchanged before its holder counts as stopped. Holders renew after a
/// third of the lease duration, so half of a long lease is enough.
pub(crate) fn watch_duration(row: &LeaseRow) -> Duration {
    row.lasts.min(WATCH_LIMIT).max(row.lasts / 2)
}

/// Watches a lease for its full duration to confirm that it is not being renewed.
///
/// This uses the monotonic clock, because wall clocks may differ between machines and a live holder renews
/// within that time. A lease that lasts longer than `WATCH_LIMIT` must also appear expired by the wall clock.
///
/// Returns the lease as last seen, or `None` if it was released in the meantime. Fails if it was renewed.
pub(crate) async fn watch_idle(
    cluster: &Cluster,
    row: &LeaseRow,
    namespace: &str,
    poll: Duration,
    cancel: &CancellationToken,
) -> Result<Option<LeaseRow>, Error> {
    if row.lasts > WATCH_LIMIT && !row.is_expired(now()) {
        return Err(refusal_to_error(LeaseError::Held(Box::new(row.clone()))));
    }

    let mut deadline = Instant::now() + watch_duration(row);
    let mut delay = poll;
    let mut tries = 0;
    loop {
        let sleep = tokio::time::sleep_until(deadline.min(Instant::now() + delay));
        if unless_cancelled(cancel, sleep).await.is_none() {
            return Err(failure!(Cancelled, "stopped before acquiring the lock").into());
        }

        let current = match cluster.fetch_lease(namespace).await {
            Ok(None) => return Ok(None),
            Ok(Some(current)) if current.is_unchanged_since(row) => current,
            Ok(Some(current)) => return Err(refusal_to_error(LeaseError::Held(Box::new(current)))),
            Err(error) if error.kind.is_transient() && tries < WATCH_RETRIES => {
                tracing::warn!("watching the lock again: {error}");
                delay = backoff_delay(tries);
                tries += 1;
                // The same fault may have kept a live holder from renewing, so the time so far proves
                // nothing.
                deadline = Instant::now() + delay + watch_duration(row);
                continue;
            }
            Err(error) => return Err(error),
        };

        delay = poll;
        if Instant::now() >= deadline {
            return Ok(Some(current));
        }
    }
}

struct Renewal {
    cluster: Cluster,
    permit: Permit,
    held: Mutex<HeldLease>,
    health: watch::Sender<LockHealth>,
    /// Cancelled when someone requests a handover.
    handover_requested: CancellationToken,
    handover_requester: OnceLock<String>,
}

impl Renewal {
    fn new_owner(&self) -> Option<String> {
        let health = self.health.borrow();
        health.loss.as_ref().filter(|loss| loss.is_taken_over).map(|loss| loss.reason.clone())
    }

    async fn find_new_owner(&self, copier: &Copier) -> Option<String> {
        let loss = self.health.borrow().loss.clone().filter(|loss| loss.is_final)?;
        if !loss.is_taken_over {
            let loss =
                LostLock { reason: copier.describe_takeover().await?, is_final: true, is_taken_over: true };
            self.health.send_modify(|health| health.loss = Some(loss));
        }
        self.new_owner()
    }

    async fn run(
        self: Arc<Self>,
        period: Duration,
        mut step: watch::Receiver<String>,
        stop: CancellationToken,
    ) {
        let mut delay = period;
        let namespace = self.held.lock().await.claim.namespace.clone();
        // Only a renewal shows that the request is for this holder, so the watch merely brings one forward.
        let mut handover = Box::pin(self.cluster.await_handover_request(&namespace).fuse());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = step.changed() => if changed.is_err() { return },
                () = &mut handover => {}
                () = tokio::time::sleep(delay) => {}
            }
            delay = period;

            let current = step.borrow_and_update().clone();
            let mut held = self.held.lock().await;
            let Some(renewed) = unless_cancelled(&stop, self.renew_once(&mut held, &current)).await else {
                return;
            };

            match renewed {
                Ok(()) => {}
                Err(LeaseError::Held(row)) => {
                    tracing::error!("the maintenance lock was taken over by {}", row.describe(now()));
                    return;
                }
                // The API server may be down while a control-plane node reboots, so retry soon.
                Err(LeaseError::Failed(error)) => {
                    delay = RETRY_DELAY;
                    tracing::warn!("could not renew the maintenance lock: {error}");
                    if error.kind == FailureKind::NotFound {
                        return;
                    }
                }
            }
        }
    }

    async fn renew_once(&self, held: &mut HeldLease, step: &str) -> Result<(), LeaseError> {
        let sent = (Instant::now(), now());
        let renewed = self.cluster.renew_lease(held, step, &self.permit).await;
        let loss = match &renewed {
            Ok(()) => {
                if let Some(requester) = &held.handover_requested_by {
                    self.handover_requester.get_or_init(|| requester.clone());
                    self.handover_requested.cancel();
                }
                self.health.send_replace(LockHealth { renewed_at: sent, loss: None });
                return renewed;
            }
            Err(LeaseError::Held(row)) => {
                let is_taken_over = row.run.as_ref() == Some(&held.claim.run);
                Some(LostLock { reason: row.describe(now()), is_final: true, is_taken_over })
            }
            Err(LeaseError::Failed(error)) => match error.kind {
                FailureKind::NotFound | FailureKind::Forbidden | FailureKind::Unauthorized => {
                    let is_final = error.kind == FailureKind::NotFound;
                    Some(LostLock { reason: error.to_string(), is_final, is_taken_over: false })
                }
                _ => None,
            },
        };

        if loss.is_some() {
            self.health.send_modify(|health| health.loss = loss);
        }
        renewed
    }
}

#[cfg(test)]
mod tests;
