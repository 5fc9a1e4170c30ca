//! Renews the maintenance lease while a run holds it, and detects when it is lost.
//!
//! The lock is lost if someone else holds it, if it was deleted, if the API server forbids renewing it, or if no
//! renewal has succeeded within the lease duration, after which others may take it.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::{Cluster, LeaseHeld, LeaseRefused};
use crate::domain::guard::Permit;
use crate::domain::lock::LeaseRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::{Stamp, brief};
use crate::engine::copier::Copier;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

const AGAIN: Duration = Duration::from_secs(2);

/// The last known state of the lock.
#[derive(Debug, Clone)]
struct LockHealth {
    /// When the last successful renewal was sent, by the monotonic clock and by the wall clock, which keeps running
    /// during a suspend.
    good: (Instant, Stamp),
    /// Why the lock is no longer held or cannot be renewed.
    loss: Option<LostLock>,
}

#[derive(Debug, Clone)]
struct LostLock {
    words: String,
    /// Whether the loss is permanent, because someone else holds the lock or it was deleted.
    is_final: bool,
    /// Whether another process holds the lock for this same run and has taken it over.
    is_of_heir: bool,
}

impl LockHealth {
    fn renewed(at: (Instant, Stamp)) -> Self {
        Self { good: at, loss: None }
    }

    fn age(&self) -> Duration {
        self.good.0.elapsed().max(now().since(self.good.1))
    }
}

/// Renews the lease in the background until it is dropped or the lease is released.
pub struct LeaseRenewer {
    renewal: Arc<Renewal>,
    lasts: Duration,
    step: watch::Sender<String>,
    stop: CancellationToken,
    _guard: DropGuard,
}

impl LeaseRenewer {
    /// Starts renewing `held` at a third of its lease duration.
    pub fn start(cluster: Cluster, held: LeaseHeld, permit: Permit) -> Self {
        let lasts = held.claim.lasts;
        let (step, news) = watch::channel(held.claim.step.clone());
        let (health, _) = watch::channel(LockHealth::renewed((Instant::now(), now())));
        let token = CancellationToken::new();
        let wanted = CancellationToken::new();
        let renewal = Arc::new(Renewal { cluster, permit, held: Mutex::new(held), health, wanted });
        tokio::spawn(renewal.clone().run(lasts / 3, news, token.clone()));
        let guard = token.clone().drop_guard();
        Self { renewal, lasts, step, stop: token, _guard: guard }
    }

    /// Records the run's current step in the lease. A change triggers an immediate renewal.
    pub fn enter(&self, step: &str) {
        self.step.send_if_modified(|known| {
            let is_new = known != step;
            step.clone_into(known);
            is_new
        });
    }

    /// Returns why the lock is no longer held or reliable, or `None` if it is believed to be held.
    pub fn lost(&self) -> Option<String> {
        let health = self.renewal.health.borrow();
        let stale = || format!("it was not renewed for {}", brief(health.age()));
        let loss = health.loss.as_ref().map(|loss| loss.words.clone());
        loss.or_else(|| (health.age() > self.lasts).then(stale))
    }

    /// Returns why the lock is permanently lost: someone else holds it, or it was deleted.
    pub fn gone(&self) -> Option<String> {
        let health = self.renewal.health.borrow();
        health.loss.as_ref().filter(|loss| loss.is_final).map(|loss| loss.words.clone())
    }

    /// Describes the process that has taken over this run, if one is known.
    pub fn heir(&self) -> Option<String> {
        self.renewal.heir()
    }

    /// Cancels `run` when someone requests a handover through the lease.
    pub fn hands_over(&self, run: CancellationToken) {
        let wanted = self.renewal.wanted.clone();
        let asked = async move {
            wanted.cancelled().await;
            run.cancel();
        };
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(asked));
    }

    /// Cancels `run` when another process takes the run over. If that process has already finished the run, only the
    /// journal copy reveals it.
    pub fn ends_for_heir(&self, run: CancellationToken, copier: Arc<Copier>) {
        let renewal = self.renewal.clone();
        let watching = async move {
            let is_final = |health: &LockHealth| health.loss.as_ref().is_some_and(|loss| loss.is_final);
            let _ = renewal.health.subscribe().wait_for(is_final).await;
            if renewal.find_heir(&copier).await.is_some() {
                run.cancel();
            }
        };
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(watching));
    }

    /// Describes the process that has taken over this run, querying the cluster if the lock was not renewed in time.
    pub async fn find_heir(&self, copier: &Copier) -> Option<String> {
        if self.lost().is_some() {
            let _ = self.confirm().await;
        }
        self.renewal.find_heir(copier).await
    }

    /// Ensures that the lock is held, renewing it immediately if renewal is overdue.
    pub async fn assure(&self) -> Result<(), Error> {
        if self.lost().is_some() { self.confirm().await } else { Ok(()) }
    }

    /// Renews the lock immediately. Fails if the renewal hits a transient error or the lock is lost.
    pub async fn confirm(&self) -> Result<(), Error> {
        if self.gone().is_none() {
            let step = self.step.borrow().clone();
            let mut held = self.renewal.held.lock().await;
            if let Err(LeaseRefused::Failed(error)) = self.renewal.once(&mut held, &step).await
                && error.kind.is_passing()
            {
                return Err(error);
            }
        }
        self.lost().map_or(Ok(()), |words| Err(Error::from(lost(&words))))
    }

    /// Stops renewing and releases the lease, or marks it with `failure_note` if one is given.
    pub async fn give_back(&self, failure_note: Option<&str>) -> Result<(), Error> {
        self.stop.cancel();
        let held = self.renewal.held.lock().await;
        match self.renewal.cluster.lease_release(&held, failure_note, &self.renewal.permit).await {
            Ok(()) => Ok(()),
            Err(refused) => Err(refusal(refused)),
        }
    }
}

/// Builds the failure for a run that has lost its lock.
pub(super) fn lost(words: &str) -> Report {
    Report::new(FailureKind::Denied, format!("the maintenance lock was lost: {words}"))
        .hint("abort this run; nothing more is changed")
}

/// Builds the failure for a run that another process has taken over.
pub(super) fn taken(words: &str) -> Report {
    Report::new(FailureKind::Cancelled, format!("this run goes on elsewhere: {words}"))
        .hint("nothing is changed here any more")
}

/// Converts a refused lease operation into an error.
pub(super) fn refusal(refused: LeaseRefused) -> Error {
    match refused {
        LeaseRefused::Failed(error) => error,
        LeaseRefused::Held(row) => {
            let words = row.words(now());
            let report = Report::new(FailureKind::Denied, format!("the maintenance lock is held by {words}"));
            Error::from(report)
        }
    }
}

/// The longest time that a lease is watched before a takeover.
const WATCH_LIMIT: Duration = Duration::from_mins(1);

/// Returns how long a lease must stay unchanged before its holder counts as stopped. Holders renew after a third of the lease
/// duration, so half of a long lease is enough.
pub(super) fn watch_duration(row: &LeaseRow) -> Duration {
    row.lasts.min(WATCH_LIMIT).max(row.lasts / 2)
}

/// Watches a lease for its full duration to confirm that it is not being renewed.
///
/// This uses the monotonic clock, because wall clocks may differ between machines and a live holder renews within that
/// time. A lease that lasts longer than `WATCH_LIMIT` must also appear expired by the wall clock.
///
/// Returns the lease as last seen, or `None` if it was released in the meantime. Fails if it was renewed.
pub(super) async fn watch_idle(
    cluster: &Cluster,
    row: &LeaseRow,
    namespace: &str,
    poll: Duration,
    cancel: &CancellationToken,
) -> Result<Option<LeaseRow>, Error> {
    if row.lasts > WATCH_LIMIT && !row.is_expired(now()) {
        return Err(refusal(LeaseRefused::Held(Box::new(row.clone()))));
    }
    let end = Instant::now() + watch_duration(row);
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => {
                return Err(Report::new(FailureKind::Cancelled, "stopped before taking the lock").into());
            }
            () = tokio::time::sleep_until(end.min(Instant::now() + poll)) => {}
        }
        let seen = match cluster.lease_read(namespace).await? {
            None => return Ok(None),
            Some(seen) if seen.is_still(row) => seen,
            Some(seen) => return Err(refusal(LeaseRefused::Held(Box::new(seen)))),
        };
        if Instant::now() >= end {
            return Ok(Some(seen));
        }
    }
}

struct Renewal {
    cluster: Cluster,
    permit: Permit,
    held: Mutex<LeaseHeld>,
    health: watch::Sender<LockHealth>,
    /// Cancelled when someone requests a handover.
    wanted: CancellationToken,
}

impl Renewal {
    fn heir(&self) -> Option<String> {
        let health = self.health.borrow();
        health.loss.as_ref().filter(|loss| loss.is_of_heir).map(|loss| loss.words.clone())
    }

    async fn find_heir(&self, copier: &Copier) -> Option<String> {
        let loss = self.health.borrow().loss.clone().filter(|loss| loss.is_final)?;
        if !loss.is_of_heir {
            let loss = LostLock { words: copier.heir().await?, is_final: true, is_of_heir: true };
            self.health.send_modify(|health| health.loss = Some(loss));
        }
        self.heir()
    }

    async fn run(
        self: Arc<Self>,
        every: Duration,
        mut news: watch::Receiver<String>,
        stop: CancellationToken,
    ) {
        let mut pause = every;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = news.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
            pause = every;
            let current = news.borrow_and_update().clone();
            let mut held = self.held.lock().await;
            let renewed = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                renewed = self.once(&mut held, &current) => renewed,
            };
            match renewed {
                Ok(()) => {}
                Err(LeaseRefused::Held(row)) => {
                    tracing::error!("the maintenance lock was taken by {}", row.words(now()));
                    return;
                }
                // The API server may be down while a control-plane node reboots, so retry soon.
                Err(LeaseRefused::Failed(error)) => {
                    pause = AGAIN;
                    tracing::warn!("the maintenance lock was not renewed: {error}");
                    if error.kind == FailureKind::NotFound {
                        return;
                    }
                }
            }
        }
    }

    async fn once(&self, held: &mut LeaseHeld, step: &str) -> Result<(), LeaseRefused> {
        let sent = (Instant::now(), now());
        let renewed = self.cluster.lease_renew(held, step, &self.permit).await;
        let loss = match &renewed {
            Ok(()) => {
                if held.wanted_by.is_some() {
                    self.wanted.cancel();
                }
                self.health.send_replace(LockHealth::renewed(sent));
                return renewed;
            }
            Err(LeaseRefused::Held(row)) => {
                let is_of_heir = row.run.as_ref() == Some(&held.claim.run);
                Some(LostLock { words: row.words(now()), is_final: true, is_of_heir })
            }
            Err(LeaseRefused::Failed(error)) => match error.kind {
                FailureKind::NotFound | FailureKind::Forbidden | FailureKind::Unauthorized => {
                    Some(LostLock {
                        words: error.to_string(),
                        is_final: error.kind == FailureKind::NotFound,
                        is_of_heir: false,
                    })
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
#[path = "lock_tests.rs"]
mod tests;
