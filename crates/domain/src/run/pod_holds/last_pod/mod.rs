//! Keeps an application's last Ready pod until it has somewhere to go.
//!
//! This file finds the applications, and `app` decides how many pods of each may leave. Those with no pod on
//! another node are also put first in line for capacity.

mod app;

use super::hold::{PodHold, Reading, Rule};
use super::memory::{Memory, Release};
use super::pinned::PinnedPods;
use super::reliance::{self, Reliance};
use super::view::{DrainView, Progress, Target};
use super::{Facts, Needs, Successor, hazard, other_runs, replacement};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::PodKey;
use crate::base::text::abbreviate;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::cmd;
use crate::forecast::last_pod::{is_left_to_budget, protected_app};
use crate::forecast::wave::Wave;
use crate::health::gate::GateId;
use app::DrainedApp;
use std::collections::BTreeMap;

const MAX_NAMED: usize = 3;

/// The result for all applications of a drain.
#[derive(Default)]
pub(super) struct LastPods {
    /// The pods that stay, and the hold that they share, by application.
    held: BTreeMap<Application, (Vec<PodKey>, PodHold)>,
    /// The applications whose only Ready pods are those that stay.
    kept: Vec<String>,
    /// The pods whose replacements or successors get capacity first, or may.
    pub first_in_line: BTreeMap<PodKey, (Wave, Application)>,
}

pub(super) fn keep_serving(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let (pods, hold) = facts.last_pods.held.get(&protected_app(target.row)?)?;
    pods.contains(&target.row.key).then(|| hold.clone())
}

impl LastPods {
    pub fn judge(view: &DrainView<'_>, pinned: &PinnedPods, memory: &mut Memory, needs: &mut Needs) -> Self {
        let mut result = Self::default();
        if view.is_downtime_confirmed {
            return result;
        }

        let apps = result.group_serving_pods(view, pinned, memory, needs);
        needs.namespaces =
            apps.keys().chain(memory.followed_apps()).map(|app| app.namespace.clone()).collect();
        replacement::follow(view, memory);
        for (app, pods) in apps {
            result.judge_app(view, memory, needs, app, pods);
        }
        result
    }

    /// Returns the pods whose eviction can cause an outage, unless an earlier rule answers for them.
    fn group_serving_pods<'v>(
        &mut self,
        view: &'v DrainView<'v>,
        pinned: &PinnedPods,
        memory: &Memory,
        needs: &mut Needs,
    ) -> BTreeMap<Application, Vec<&'v Target<'v>>> {
        let mut apps: BTreeMap<Application, Vec<&Target<'_>>> = BTreeMap::new();
        for target in view.targets.iter().filter(|it| it.is_unsent() && !pinned.keeps(view, it)) {
            let Some(app) = protected_app(target.row) else { continue };
            match target.successor {
                Some(Successor::Awaited(_)) => {
                    let needs_place =
                        view.replicas(&app).is_none_or(|it| it.placed == 0 && !it.is_unschedulable());
                    if needs_place {
                        self.first_in_line.insert(target.row.key.clone(), (target.wave, app));
                    }
                }
                // A pod that cannot start again has a finding of its own.
                None if hazard::has_hazard(target) || hazard::is_unstartable(memory, target) => {}
                None if target.row.has_ready_condition => apps.entry(app).or_default().push(target),
                None if target.row.is_active() => {
                    let key = &target.row.key;
                    needs.reliances.insert(key.clone(), Reliance::Unready(key.clone()));
                }
                Some(Successor::Failed(_) | Successor::AfterReplicas) | None => {}
            }
        }

        // A pod that keeps crashing leaves as one that is not Ready does, unless the application never had a better one.
        apps.retain(|app, pods| {
            let had_healthy_pod = view.before(app).is_some_and(|before| before.ready > 0);
            if had_healthy_pod || pods.iter().any(|pod| pod.row.is_spare(view.now)) {
                pods.retain(|pod| pod.row.is_spare(view.now));
            }
            !pods.is_empty()
        });
        apps
    }

    fn judge_app<'v>(
        &mut self,
        view: &'v DrainView<'v>,
        memory: &mut Memory,
        needs: &mut Needs,
        app: Application,
        mut pods: Vec<&'v Target<'v>>,
    ) {
        let keys = |pods: &[&Target<'_>]| pods.iter().map(|pod| pod.row.key.clone()).collect();
        // Nothing is evicted while the number of replicas is unknown.
        let Some(replicas) = view.replicas(&app) else {
            // That takes a moment, during which the pods can be inspected.
            let hold =
                Rule::Pacing.wait(format!("counting the replicas of {app}")).until(Reading::Inspection);
            self.first_in_line.insert(pods[0].row.key.clone(), (pods[0].wave, app.clone()));
            self.held.insert(app, (keys(&pods), hold));
            return;
        };

        // The pods leave in this order. One whose eviction is refused must not keep the others waiting.
        let lacks_capacity = |key| view.forecast.as_ref().is_some_and(|it| !it.has_capacity_for(key));
        pods.sort_by_key(|pod| (pod.refusals, lacks_capacity(&pod.row.key), pod.wave));
        let first = pods[0];

        let mut is_first_held = false;
        if is_left_to_pdb(view, first.row) {
            // The API server keeps the last pod, also against other runs.
            for pod in &pods {
                needs
                    .reliances
                    .extend(reliance::on_budget(view, pod.row).map(|it| (pod.row.key.clone(), it)));
            }
        } else if let Some(hold) = other_runs::await_turn(view, &app, &pods) {
            is_first_held = true;
            self.held.insert(app.clone(), (keys(&pods), hold));
        } else {
            let drained = DrainedApp { view, memory, needs, app: &app, pods: &pods, replicas: &replicas };
            let verdict = drained.judge();
            let released = verdict.as_ref().and_then(|(leaving, _)| pods.get(..*leaving)).unwrap_or(&pods);
            if let Some(spare) = reliance::on_replica(view, &app, released) {
                needs.reliances.extend(released.iter().map(|pod| (pod.row.key.clone(), spare.clone())));
            }

            if let Some((leaving, hold)) = verdict {
                self.kept.extend((leaving == 0 && replicas.safe == 0).then(|| app.path()));
                is_first_held = leaving == 0 && !hold.awaits_forecast();
                self.held.insert(app.clone(), (keys(pods.get(leaving..).unwrap_or_default()), hold));
            }
        }

        let is_delayed = first.refusals > 0 || first.is_bypassed || first.progress == Progress::WaitingForPdb;
        if replicas.placed == 0 && !is_delayed && !is_first_held && !lacks_capacity(&first.row.key) {
            let release = Release { pod: first.row.key.clone(), wave: first.wave, is_last: false };
            memory.app(&app).released.get_or_insert(release);
            self.first_in_line.insert(first.row.key.clone(), (first.wave, app));
        }
    }

    /// Returns the hold of the last pods of `app`, if it ends the drain.
    pub fn stop_of(&self, app: &Application) -> Option<&PodHold> {
        let (_, hold) = self.held.get(app)?;
        (hold.rule == Rule::LastPod && hold.obstacle.is_some()).then_some(hold)
    }

    /// Returns the finding that a timeout would be.
    pub fn describe_timeout(&self, view: &DrainView<'_>, memory: &Memory) -> Option<Failure> {
        let finding =
            |text: String| Failure::new(FailureKind::Denied, format!("{}: {text}", GateId::LastReplica));
        if let Some((app, _)) = memory.replacements().find(|(_, replacement)| replacement.lacks_place()) {
            let uncordon = cmd!("pitstop uncordon {}", ..view.nodes.iter().copied());
            let failure = finding(format!("{} is down, and its replacement has no node", app.path()));
            return Some(failure.with_hint(format!("an uncordon restores it ({uncordon})")));
        }
        if let Some((_, hold)) = self.held.values().find(|(_, hold)| hold.rule == Rule::Turn) {
            let list = cmd!("pitstop runs list");
            let hint =
                format!("retry once that run has finished or was stopped ({list}), or raise --timeout");
            return Some(Failure::new(FailureKind::Denied, hold.reason.clone()).with_hint(hint));
        }
        if self.kept.is_empty() {
            return None;
        }
        let failure =
            finding(format!("keeping the last Ready pods of {}", abbreviate(&self.kept, MAX_NAMED)));
        Some(failure.with_hint("to wait longer for their replacements, raise --timeout"))
    }
}

fn is_left_to_pdb(view: &DrainView<'_>, pod: &PodRow) -> bool {
    if view.cluster.budgets_covering(pod).next().is_none() {
        return false;
    }
    let neighbors = view.pods_in(&pod.key.namespace).unwrap_or_default();
    let staying = || neighbors.iter().copied().filter(|pod| !view.evicted.contains(&pod.key));
    is_left_to_budget(pod, staying, view.cluster, view.options, view.now, |node| view.is_drained(node))
}
