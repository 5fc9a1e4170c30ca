//! What a run's drain and the renewals of its notes on the nodes know of each other.

use crate::setup::since::Since;
use pitstop_domain::NodeName;
use pitstop_domain::run::pod_holds::OVERDUE_AFTER;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A series of renewals of which none was overdue.
#[derive(Clone, Copy)]
struct Streak {
    /// When the first was confirmed.
    began: Instant,
    /// When the last was sent.
    renewed: Since,
}

impl Streak {
    fn is_unbroken(&self) -> bool {
        self.renewed.age() <= OVERDUE_AFTER
    }
}

#[derive(Default)]
struct Renewals {
    /// Whether the first renewal is in progress, and nothing else shows the run to others.
    is_unannounced: bool,
    streak: Option<Streak>,
    error: Option<String>,
}

#[derive(Default)]
pub(crate) struct Presence {
    nodes: watch::Sender<BTreeMap<NodeName, Renewals>>,
    /// The nodes that the drain is working on, while one of their pods waits for another run.
    contest: watch::Sender<Option<BTreeSet<NodeName>>>,
}

impl Presence {
    pub(crate) fn begin(&self, node: &NodeName, is_unannounced: bool) {
        self.nodes.send_modify(|nodes| {
            nodes.insert(node.clone(), Renewals { is_unannounced, ..Renewals::default() });
        });
    }

    pub(crate) fn end(&self, node: &NodeName) {
        self.nodes.send_modify(|nodes| drop(nodes.remove(node)));
    }

    /// Records the result of a renewal that was `sent` then.
    pub(crate) fn record(&self, node: &NodeName, sent: Since, error: Option<String>) {
        self.nodes.send_modify(|nodes| {
            let Some(renewals) = nodes.get_mut(node) else { return };
            if error.is_none() {
                let began =
                    renewals.streak.filter(Streak::is_unbroken).map_or_else(Instant::now, |it| it.began);
                renewals.streak = Some(Streak { began, renewed: sent });
            }
            renewals.is_unannounced = false;
            renewals.error = error;
        });
    }

    /// Waits until others can see this run, or an attempt at that has failed. Only a later read of their nodes
    /// ensures that one of two runs sees the other.
    pub(crate) async fn until_announced(&self) {
        drop(self.nodes.subscribe().wait_for(|nodes| nodes.values().all(|it| !it.is_unannounced)).await);
    }

    /// Returns for how long each node's note had been current `at` that time. Omits those that are overdue now.
    pub(crate) fn renewed_for(&self, at: Instant) -> BTreeMap<NodeName, Duration> {
        let nodes = self.nodes.borrow();
        let streaks =
            nodes.iter().filter_map(|(node, it)| Some((node, it.streak.filter(Streak::is_unbroken)?)));
        streaks.map(|(node, streak)| (node.clone(), at.saturating_duration_since(streak.began))).collect()
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.nodes.borrow().values().find_map(|renewals| renewals.error.clone())
    }

    pub(crate) fn set_contest(&self, nodes: Option<BTreeSet<NodeName>>) {
        if *self.contest.borrow() != nodes {
            self.contest.send_replace(nodes);
        }
    }

    pub(crate) fn watch_contest(&self) -> watch::Receiver<Option<BTreeSet<NodeName>>> {
        self.contest.subscribe()
    }
}
