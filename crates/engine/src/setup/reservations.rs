//! Coordinates access to PodDisruptionBudgets within the process.
//!
//! Each PDB can be reserved by one in-flight eviction, or by a resolution that needs its allowed disruptions.
//! The module also passes on the user's requests to skip a pod. All drains and resolutions of a process share
//! one `Reservations`.

use super::remedy_queue::RemedyQueues;
use super::webhook_turns::WebhookTurns;
use pitstop_domain::{BudgetKey, PodKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The reason that a PDB is reserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReservationPurpose {
    Eviction,
    Resolution,
}

/// The PDB reservations of a process. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct Reservations {
    held: Arc<watch::Sender<BTreeMap<BudgetKey, ReservationPurpose>>>,
    /// Pods that the user has chosen to skip and that no drain has acknowledged yet.
    skip_requests: Arc<watch::Sender<BTreeSet<PodKey>>>,
    pub(crate) remedy_queues: RemedyQueues,
    pub(crate) webhook_turns: WebhookTurns,
}

impl Reservations {
    /// Reserves `budget` until the returned guard is dropped. Returns `None` if it is already reserved.
    pub fn try_reserve(&self, budget: &BudgetKey, purpose: ReservationPurpose) -> Option<BudgetReservation> {
        let is_taken = self.held.send_if_modified(|held| {
            let is_free = !held.contains_key(budget);
            if is_free {
                held.insert(budget.clone(), purpose);
            }
            is_free
        });
        is_taken.then(|| BudgetReservation { budget: budget.clone(), reservations: self.clone() })
    }

    /// Waits until `budget` is free, then reserves it for a resolution.
    pub async fn reserve(&self, budget: &BudgetKey) -> BudgetReservation {
        let mut changes = self.subscribe();
        loop {
            changes.borrow_and_update();
            if let Some(reservation) = self.try_reserve(budget, ReservationPurpose::Resolution) {
                return reservation;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Requests that the drain waiting for `pod` skip it. Returns `false`, and withdraws the request, if no
    /// drain acknowledges it within `timeout`.
    pub async fn request_skip(&self, pod: &PodKey, timeout: Duration) -> bool {
        let mut pending = self.skip_requests.subscribe();
        self.skip_requests.send_modify(|pods| pods.extend([pod.clone()]));
        let request = SkipRequest { pod: pod.clone(), reservations: self.clone() };
        // Wake the drains that are waiting for a PDB.
        self.held.send_modify(|_| {});
        let _ = tokio::time::timeout(timeout, pending.wait_for(|pods| !pods.contains(pod))).await;
        !request.withdraw()
    }

    /// Returns whether a request to skip `pod` is pending.
    pub fn is_skip_requested(&self, pod: &PodKey) -> bool {
        self.skip_requests.borrow().contains(pod)
    }

    /// Acknowledges a skip request, removing it so that it applies to only one drain.
    pub fn acknowledge_skip(&self, pod: &PodKey) {
        self.skip_requests.send_if_modified(|pods| pods.remove(pod));
    }

    /// Returns why `budget` is reserved, or `None` if it is free.
    pub fn purpose(&self, budget: &BudgetKey) -> Option<ReservationPurpose> {
        self.held.borrow().get(budget).copied()
    }

    /// Returns a receiver that is notified when the reservations change.
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<BudgetKey, ReservationPurpose>> {
        self.held.subscribe()
    }
}

/// A pending request to skip a pod, which is withdrawn on drop.
struct SkipRequest {
    pod: PodKey,
    reservations: Reservations,
}

impl SkipRequest {
    /// Removes the request, and returns whether it was still pending.
    fn withdraw(&self) -> bool {
        self.reservations.skip_requests.send_if_modified(|pods| pods.remove(&self.pod))
    }
}

impl Drop for SkipRequest {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// A reservation of a PDB, which is released on drop.
#[derive(Debug)]
pub struct BudgetReservation {
    budget: BudgetKey,
    reservations: Reservations,
}

impl BudgetReservation {
    pub fn budget(&self) -> &BudgetKey {
        &self.budget
    }
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        self.reservations.held.send_if_modified(|held| held.remove(&self.budget).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> BudgetKey {
        BudgetKey { namespace: "shop".into(), name: name.into() }
    }

    #[tokio::test(start_paused = true)]
    async fn reservation_is_exclusive_until_dropped() {
        let reservations = Reservations::default();
        let eviction = reservations.try_reserve(&key("web"), ReservationPurpose::Eviction).expect("free");
        assert!(reservations.clone().try_reserve(&key("web"), ReservationPurpose::Eviction).is_none());
        assert!(reservations.try_reserve(&key("db"), ReservationPurpose::Eviction).is_some(), "another PDB");

        let waiting = tokio::spawn({
            let reservations = reservations.clone();
            async move { reservations.reserve(&key("web")).await }
        });

        tokio::task::yield_now().await;
        assert_eq!(reservations.purpose(&key("web")), Some(ReservationPurpose::Eviction));
        drop(eviction);

        let reservation = waiting.await.expect("the word");
        assert_eq!(
            (reservation.budget(), reservations.purpose(&key("web"))),
            (&key("web"), Some(ReservationPurpose::Resolution))
        );

        drop(reservation);
        assert_eq!(reservations.purpose(&key("web")), None);
    }
}
