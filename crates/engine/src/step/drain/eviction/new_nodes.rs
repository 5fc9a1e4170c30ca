//! Follows whether a node is coming for the unschedulable pods of the applications that a drain touches.

use super::log_message::LogMessage;
use super::node_drain::NodeDrain;
use crate::check::autoscaling::READ_INTERVAL;
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_domain::PodRow;
use pitstop_domain::cluster::autoscaler::{NodeWait, NodeWaitState, Prospects};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::run::pod_holds::Memory;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The wait of one application.
struct AppWait {
    wait: NodeWait,
    state: NodeWaitState,
}

#[derive(Default)]
pub(super) struct NewNodes {
    prospects: Option<Prospects>,
    /// When the reading in flight was requested.
    requested: Option<Instant>,
    due: Option<Instant>,
    apps: BTreeMap<Application, AppWait>,
}

impl NewNodes {
    /// Returns whether the caller must read the prospects now, and pass them to [`Self::store`].
    pub(super) fn begin_reading(&mut self, now: Instant) -> bool {
        let is_due =
            !self.apps.is_empty() && self.requested.is_none() && self.due.is_none_or(|due| due <= now);
        if is_due {
            self.requested = Some(now);
        }
        is_due
    }

    pub(super) fn store(&mut self, prospects: Result<Prospects, Error>, now: Instant) {
        // On a large cluster, the readings must not keep the API server busy.
        let took = self.requested.take().map(|at| now - at).unwrap_or_default();
        self.due = Some(now + READ_INTERVAL.max(took * 3));
        self.prospects = prospects.ok();
    }

    /// Judges those of the `unschedulable` pods that belong to the applications of `drains`, or to those that
    /// `memory` follows. `counts_on_node` is whether the drain's forecast needs a new node.
    pub(super) fn update(
        &mut self,
        unschedulable: &[&PodRow],
        drains: &mut [NodeDrain],
        memory: &Memory,
        counts_on_node: bool,
    ) {
        let pending = group_by_drained_app(unschedulable, drains, memory);
        self.apps.retain(|app, _| pending.contains_key(app));
        if pending.is_empty() {
            // The next unschedulable pod must not be judged by an old reading.
            self.prospects = None;
            self.due = None;
        }

        let Some(log) = drains.first_mut().map(|drain| &mut drain.log) else { return };
        for (app, pods) in &pending {
            let known = self
                .apps
                .entry(app.clone())
                .or_insert_with(|| AppWait { wait: NodeWait::default(), state: NodeWaitState::Unread });
            let prospect = self.prospects.as_ref().and_then(|it| pods.iter().map(|pod| it.of(pod)).min());
            // If the drain counts on a new node, a refusal ends the wait as a failure does.
            let needs_node = counts_on_node
                && self
                    .prospects
                    .as_ref()
                    .is_some_and(|it| pods.iter().any(|pod| it.could_use_new_node(pod)));
            let state = match known.wait.update(prospect.as_ref(), app.path(), wall()) {
                NodeWaitState::Unaided(Some(denial)) if needs_node => NodeWaitState::InVain(denial),
                NodeWaitState::Unaided(None) if needs_node => {
                    NodeWaitState::in_vain("no autoscaler is reporting".to_owned())
                }
                state => state,
            };

            if std::mem::discriminant(&state) != std::mem::discriminant(&known.state) {
                let message = if state.is_open() { LogMessage::info } else { LogMessage::warning };
                log.extend(state.describe(app.path()).map(message));
            }
            known.state = state;
        }
    }

    /// Returns `None` if no pod of `app` is unschedulable.
    pub(super) fn state(&self, app: &Application) -> Option<&NodeWaitState> {
        self.apps.get(app).map(|known| &known.state)
    }

    pub(super) fn states(&self) -> impl Iterator<Item = (&Application, &NodeWaitState)> {
        self.apps.iter().map(|(app, known)| (app, &known.state))
    }

    /// Describes the first wait, for the drain's progress.
    pub(super) fn describe(&self) -> Option<String> {
        self.apps.values().find_map(|known| match &known.state {
            NodeWaitState::Waiting(text) => Some(text.clone()),
            NodeWaitState::Unread | NodeWaitState::InVain(_) | NodeWaitState::Unaided(_) => None,
        })
    }
}

fn group_by_drained_app<'p>(
    pods: &[&'p PodRow],
    drains: &[NodeDrain],
    memory: &Memory,
) -> BTreeMap<Application, Vec<&'p PodRow>> {
    let mut by_app: BTreeMap<Application, Vec<&PodRow>> = BTreeMap::new();
    if pods.is_empty() {
        return by_app;
    }

    let remaining = drains.iter().flat_map(NodeDrain::targets).map(|(_, entry)| &entry.row);
    let removed = drains.iter().flat_map(|drain| &drain.removed).map(|pod| &pod.row);
    let drained: BTreeSet<Application> = remaining
        .chain(removed)
        .filter(|pod| !pod.is_placeholder())
        .filter_map(Application::from_pod)
        .chain(memory.followed_apps().cloned())
        .collect();
    for pod in pods {
        if let Some(app) = Application::from_pod(pod).filter(|app| drained.contains(app)) {
            by_app.entry(app).or_default().push(pod);
        }
    }
    by_app
}
