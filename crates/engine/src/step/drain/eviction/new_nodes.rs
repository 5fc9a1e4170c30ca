//! Follows whether a node is coming for the unschedulable pods of the applications that a drain touches.

use super::last_pods::LastPods;
use super::log_message::LogMessage;
use super::node_drain::NodeDrain;
use super::pod_drain::Hold;
use crate::check::autoscaling::{READ_INTERVAL, is_unschedulable};
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_domain::cluster::autoscaler::{Denial, NodeWait, NodeWaitState, Prospects};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::{BudgetRow, ClusterState, PodKey, PodRow, Text};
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
    /// Returns whether it is too early to give up on some node.
    pub(super) fn has_open_wait(&self) -> bool {
        self.apps.values().any(|known| known.state.is_open())
    }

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
    /// `last_pods` follows.
    pub(super) fn update(
        &mut self,
        unschedulable: &[&PodRow],
        drains: &mut [NodeDrain],
        last_pods: &LastPods<'_>,
    ) {
        let pending = group_by_drained_app(unschedulable, drains, last_pods);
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
            let needs_node = last_pods.needs_node()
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

    /// Describes the first wait, for the drain's progress.
    pub(super) fn describe(&self) -> Option<String> {
        self.apps.values().find_map(|known| match &known.state {
            NodeWaitState::Waiting(text) => Some(text.clone()),
            NodeWaitState::Unread | NodeWaitState::InVain(_) | NodeWaitState::Unaided(_) => None,
        })
    }

    /// Returns the holds of the Ready pods whose PDB waits only for pods whose node has not come. `pods_in`
    /// returns a namespace's pods, if they are known.
    pub(super) fn budget_holds<'p>(
        &self,
        drains: &[NodeDrain],
        cluster: &ClusterState,
        pods_in: impl Fn(&Text) -> Option<Vec<&'p PodRow>>,
    ) -> Vec<(PodKey, Hold)> {
        if self.first_denial().is_none() {
            return Vec::new();
        }

        let evicted: BTreeSet<&PodKey> = drains.iter().flat_map(NodeDrain::evicted_pods).collect();
        let hold = |pod: &PodRow| {
            let pods = pods_in(&pod.key.namespace)?;
            cluster.budgets_covering(pod).find_map(|budget| self.budget_hold(budget, &pods, &evicted))
        };
        let targets = drains.iter().flat_map(NodeDrain::targets);
        let unsent = targets.filter(|(_, entry)| entry.row.ready && entry.wait().is_some());
        unsent.filter_map(|(key, entry)| Some((key.clone(), hold(&entry.row)?))).collect()
    }

    /// Returns why the node of some application has not come.
    pub(super) fn first_denial(&self) -> Option<&Denial> {
        self.apps.values().find_map(|known| match &known.state {
            NodeWaitState::InVain(denial) => Some(denial),
            NodeWaitState::Unread | NodeWaitState::Waiting(_) | NodeWaitState::Unaided(_) => None,
        })
    }

    fn budget_hold(&self, budget: &BudgetRow, pods: &[&PodRow], evicted: &BTreeSet<&PodKey>) -> Option<Hold> {
        let mut ready = 0;
        let mut cause = None;
        for pod in
            pods.iter().filter(|pod| budget.covers(pod) && pod.is_active() && !evicted.contains(&pod.key))
        {
            if pod.ready {
                ready += 1;
                continue;
            }
            match self.state(&Application::from_pod(pod)?) {
                Some(NodeWaitState::InVain(denial)) if is_unschedulable(pod) => cause = Some(denial),
                _ => return None,
            }
        }

        // The PDB's own count can lag behind a pod that has just become Ready.
        let Denial { reason, advice, command } = cause.filter(|_| ready <= budget.desired)?;
        let reason = format!("PDB {} lacks a pod, and no node is coming ({reason})", budget.key);
        let hold = Hold::blocked_with_hint(reason, None, format!("{advice} ({command}), then retry"));
        Some(Hold { precedes_budget: true, ..hold })
    }
}

fn group_by_drained_app<'p>(
    pods: &[&'p PodRow],
    drains: &[NodeDrain],
    last_pods: &LastPods<'_>,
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
        .chain(last_pods.followed_apps().cloned())
        .collect();
    for pod in pods {
        if let Some(app) = Application::from_pod(pod).filter(|app| drained.contains(app)) {
            by_app.entry(app).or_default().push(pod);
        }
    }
    by_app
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::Stamp;
    use pitstop_domain::cluster::budget::{self, Amount, BudgetConstraint};
    use pitstop_domain::cluster::pod::sample_of;

    #[test]
    fn pdb_ends_the_drain_only_if_it_waits_for_nothing_but_a_missing_node() {
        let web = |name: &str| sample_of("shop", "web", name);
        let starting = || PodRow { ready: false, ..web("c") };
        let homeless = PodRow { node: None, ready: false, waiting: Some("Unschedulable".into()), ..web("b") };
        let budget = budget::sample(BudgetConstraint::MinAvailable(Amount::Pods(1)), 1, 1, 2);
        let in_vain = || NodeWaitState::in_vain(String::new());

        let cases = [
            (in_vain(), None, true),
            (in_vain(), Some(PodRow { deleting: Some(Stamp(0)), ..web("c") }), true),
            (in_vain(), Some(sample_of("shop", "other", "c")), true),
            (in_vain(), Some(web("c")), false),
            (in_vain(), Some(starting()), false),
            (NodeWaitState::Waiting(String::new()), None, false),
            (NodeWaitState::Unaided(None), None, false),
        ];
        let serving = web("a");
        for (index, (state, third, is_held)) in cases.into_iter().enumerate() {
            let wait = AppWait { wait: NodeWait::default(), state };
            let nodes = NewNodes {
                apps: [(Application::from_pod(&serving).unwrap(), wait)].into(),
                ..NewNodes::default()
            };
            let pods: Vec<&PodRow> = [&serving, &homeless].into_iter().chain(&third).collect();
            assert_eq!(nodes.budget_hold(&budget, &pods, &BTreeSet::new()).is_some(), is_held, "{index}");
        }
    }
}
