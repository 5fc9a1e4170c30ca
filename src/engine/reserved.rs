//! Coordinates access to PodDisruptionBudgets within the process.
//!
//! Each PDB can be reserved by one in-flight eviction, or by a resolution that needs its allowed disruptions. The
//! module also passes on the user's requests to skip a pod. All drains and resolutions of a process share one
//! `Reservations`.

use crate::domain::ids::{BudgetKey, PodKey};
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
#[derive(Debug, Clone)]
pub struct Reserved {
    held: Arc<watch::Sender<BTreeMap<BudgetKey, ReservationPurpose>>>,
    /// Pods that the user has chosen to skip and that no drain has acknowledged yet.
    excused: Arc<watch::Sender<BTreeSet<PodKey>>>,
}

impl Default for Reserved {
    fn default() -> Self {
        Self {
            held: Arc::new(watch::Sender::new(BTreeMap::new())),
            excused: Arc::new(watch::Sender::new(BTreeSet::new())),
        }
    }
}

impl Reserved {
    /// Reserves `budget` until the returned guard is dropped. Returns `None` if it is already reserved.
    pub fn try_hold(&self, budget: &BudgetKey, purpose: ReservationPurpose) -> Option<HeldBudget> {
        let is_taken = self.held.send_if_modified(|held| {
            let is_free = !held.contains_key(budget);
            if is_free {
                held.insert(budget.clone(), purpose);
            }
            is_free
        });
        is_taken.then(|| HeldBudget { budget: budget.clone(), reserved: self.clone() })
    }

    /// Waits until `budget` is free, then reserves it for a resolution.
    pub async fn hold(&self, budget: &BudgetKey) -> HeldBudget {
        let mut changes = self.changes();
        loop {
            changes.borrow_and_update();
            if let Some(hold) = self.try_hold(budget, ReservationPurpose::Resolution) {
                return hold;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Requests that the drain waiting for `pod` skip it. Returns `false`, and withdraws the request, if no drain
    /// acknowledges it within `timeout`.
    pub async fn excuse(&self, pod: &PodKey, patience: Duration) -> bool {
        let mut heeded = self.excused.subscribe();
        self.excused.send_modify(|pods| pods.extend([pod.clone()]));
        let plea = ReservationRequest { pod: pod.clone(), reserved: self.clone() };
        // Wake the drains that are waiting for a PDB.
        self.held.send_modify(|_| {});
        let _ = tokio::time::timeout(patience, heeded.wait_for(|pods| !pods.contains(pod))).await;
        !plea.withdraw()
    }

    /// Returns whether a request to skip `pod` is pending.
    pub fn is_excused(&self, pod: &PodKey) -> bool {
        self.excused.borrow().contains(pod)
    }

    /// Acknowledges a skip request, removing it so that it applies to only one drain.
    pub fn heed(&self, pod: &PodKey) {
        self.excused.send_if_modified(|pods| pods.remove(pod));
    }

    /// Returns why `budget` is reserved, or `None` if it is free.
    pub fn purpose(&self, budget: &BudgetKey) -> Option<ReservationPurpose> {
        self.held.borrow().get(budget).copied()
    }

    /// Returns a receiver that is notified when the reservations change.
    pub fn changes(&self) -> watch::Receiver<BTreeMap<BudgetKey, ReservationPurpose>> {
        self.held.subscribe()
    }
}

/// A pending request to skip a pod, which is withdrawn on drop.
struct ReservationRequest {
    pod: PodKey,
    reserved: Reserved,
}

impl ReservationRequest {
    /// Removes the request, and returns whether it was still pending.
    fn withdraw(&self) -> bool {
        self.reserved.excused.send_if_modified(|pods| pods.remove(&self.pod))
    }
}

impl Drop for ReservationRequest {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// A reservation of a PDB, which is released on drop.
#[derive(Debug)]
pub struct HeldBudget {
    budget: BudgetKey,
    reserved: Reserved,
}

impl HeldBudget {
    pub fn budget(&self) -> &BudgetKey {
        &self.budget
    }
}

impl Drop for HeldBudget {
    fn drop(&mut self) {
        self.reserved.held.send_if_modified(|held| held.remove(&self.budget).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> BudgetKey {
        BudgetKey { namespace: "shop".into(), name: name.into() }
    }

    #[tokio::test(start_paused = true)]
    async fn one_has_the_word_until_it_gives_it_back() {
        let reserved = Reserved::default();
        let flight = reserved.try_hold(&key("web"), ReservationPurpose::Eviction).expect("free");
        assert!(reserved.clone().try_hold(&key("web"), ReservationPurpose::Eviction).is_none());
        assert!(reserved.try_hold(&key("db"), ReservationPurpose::Eviction).is_some(), "another budget");
        let waiting = tokio::spawn({
            let reserved = reserved.clone();
            async move { reserved.hold(&key("web")).await }
        });
        tokio::task::yield_now().await;
        assert_eq!(reserved.purpose(&key("web")), Some(ReservationPurpose::Eviction));
        drop(flight);
        let hold = waiting.await.expect("the word");
        assert_eq!(
            (hold.budget(), reserved.purpose(&key("web"))),
            (&key("web"), Some(ReservationPurpose::Resolution))
        );
        drop(hold);
        assert_eq!(reserved.purpose(&key("web")), None);
    }
}
