//! Decides how many Ready pods of one application may leave now.
//!
//! Several replicas follow their [`Pace`]. A last pod follows the [`Ruling`] of a fresh forecast, as far as the plan
//! has shown its harm.

use crate::base::text::prefixed;
use crate::cluster::autoscaler::{Denial, NodeWaitState, is_autoscaler};
use crate::cluster::workload::apps::Application;
use crate::forecast::drain::{Forecast, Replacement};
use crate::forecast::last_pod::{Harm, Ruling};
use crate::health::gate::GateId;
use crate::run::planned_harm::PlannedHarm;
use crate::run::pod_holds::hold::{PodHold, Reading, Rule};
use crate::run::pod_holds::memory::{Memory, Release};
use crate::run::pod_holds::pacing::{
    Allowance, FAILURE_TIMEOUT, Pace, Replicas, UNSCHEDULABLE_TIMEOUT, startup_timeout,
};
use crate::run::pod_holds::view::{DrainView, LatestForecast, Target};
use crate::run::pod_holds::{Needs, capacity, hazard};

/// An application with Ready pods that are still to be evicted.
pub(super) struct DrainedApp<'a, 'v> {
    pub view: &'v DrainView<'v>,
    pub memory: &'a mut Memory,
    pub needs: &'a mut Needs,
    pub app: &'a Application,
    /// Those pods, in the order in which they leave.
    pub pods: &'a [&'v Target<'v>],
    pub replicas: &'a Replicas,
}

/// What happens to those pods.
enum Action {
    EvictAll,
    /// The last pod leaves, and the drain follows its replacement until that has a node.
    EvictLast,
    /// This many leave, and the others wait for a replacement.
    EvictSome(usize),
    AwaitForecast,
    /// Completes "keeping the last pod".
    Keep(String),
    /// Nothing is in progress, so the drain ends unless the outage is accepted.
    Stop {
        cause: String,
        advice: String,
    },
    /// Another finding ends the drain.
    Block(PodHold),
}

fn keep(until: &str) -> Action {
    Action::Keep(until.to_owned())
}

fn stop(cause: impl Into<String>, advice: impl Into<String>) -> Action {
    Action::Stop { cause: cause.into(), advice: advice.into() }
}

fn stop_unplanned(what: &str) -> Action {
    stop(format!("{what}, which the plan did not show"), "review a new plan")
}

fn stop_without_node(Denial { reason, advice, command }: &Denial) -> Action {
    stop(format!("no node is coming ({reason})"), format!("{advice} ({command}), then retry"))
}

impl<'v> DrainedApp<'_, 'v> {
    /// Returns how many of the pods may leave, and the hold of the others. Returns `None` if all may.
    pub(super) fn judge(mut self) -> Option<(usize, PodHold)> {
        let (app, first) = (self.app, self.pods[0]);
        let awaiting_request = self.memory.app(app).awaiting_request.take();
        let action = self.choose();
        if !matches!(action, Action::Stop { .. } | Action::AwaitForecast) {
            self.memory.app(app).stalled_since = None;
        }

        match action {
            Action::EvictAll => None,
            Action::EvictLast => {
                let release = Release { pod: first.row.key.clone(), wave: first.wave, is_last: true };
                self.memory.app(app).released = Some(release);
                None
            }
            Action::EvictSome(count) => {
                let node_wait = self.replicas.node_wait.as_ref().and_then(|wait| wait.describe("it"));
                let reason = format!("waiting for a Ready replacement in {app}{}", prefixed("; ", node_wait));
                let leaving = if count > 0 && self.reserve() { count } else { 0 };
                Some((leaving, Rule::Pacing.wait(reason)))
            }
            Action::AwaitForecast => {
                // The reason why the pod is kept stays in force while it is checked again.
                self.memory.app(app).awaiting_request = awaiting_request;
                let kept = first.hold.filter(|hold| hold.rule == Rule::LastPod).cloned();
                Some((
                    0,
                    kept.unwrap_or_else(|| capacity::await_forecast(self.view)).until(Reading::Forecast),
                ))
            }
            Action::Keep(until) => {
                Some((0, Rule::LastPod.wait(format!("keeping the last pod of {app} {until}"))))
            }
            Action::Stop { .. } if self.is_outage_accepted() => None,
            Action::Stop { cause, advice } => Some((0, self.hold_stalled(&cause, advice))),
            Action::Block(hold) => Some((0, hold)),
        }
    }

    fn choose(&mut self) -> Action {
        if let Some(action) = self.pace_flapping_pods() {
            self.memory.app(self.app).has_paced_flapping_pods = true;
            return action;
        }

        let paced = self.follow_pace();
        if self.replicas.safe > 0 {
            return paced;
        }

        let is_accepted = self.is_outage_accepted();
        if self.has_several() && is_accepted && self.replicas.is_hopeless() {
            return Action::EvictAll;
        }

        // Several replicas keep their pace, unless a forecast of any age shows that no replacement is coming.
        let Some(forecast) = &self.view.forecast else { return Action::AwaitForecast };
        let last = self.find_last(forecast);
        let ends_pacing = |ruling: Ruling| ruling.strands() || (is_accepted && ruling == Ruling::Stays);
        if self.has_several() && !last.and_then(Forecast::ruling).is_some_and(ends_pacing) {
            return paced;
        }

        // A last pod needs a recent forecast, and no later eviction may have taken the capacity that it counts on.
        let is_capacity_intact = !forecast.is_tight
            || forecast.later_evictions.iter().all(|pod| self.memory.evicted_first.contains(*pod));
        if !forecast.is_recent || !is_capacity_intact {
            return Action::AwaitForecast;
        }
        let Some(last) = last else { return keep("until a forecast has found it a place") };
        self.follow_other_finding(last).unwrap_or_else(|| self.follow_ruling(last, forecast))
    }

    /// If every replica kept crashing before the run, no healthy one will come. They still leave one at a time, and
    /// the last one follows its ruling unless another has a place.
    fn pace_flapping_pods(&self) -> Option<Action> {
        let replicas = self.replicas;
        if self.pods[0].row.is_spare(self.view.now) || replicas.safe > 0 {
            return None;
        }
        if replicas.is_stopping || (replicas.is_starting() && replicas.starting_for < FAILURE_TIMEOUT) {
            return Some(Action::EvictSome(0));
        }

        let has_moved_one = self.memory.apps.get(self.app).is_some_and(|app| app.has_paced_flapping_pods);
        let has_other =
            self.pods.len() > 1 || replicas.flapping_elsewhere > 0 || (has_moved_one && replicas.placed > 0);
        has_other.then_some(Action::EvictSome(1))
    }

    fn follow_pace(&mut self) -> Action {
        let (before, now) = (self.view.before(self.app), self.view.elapsed);
        let pace = self.memory.app(self.app).pace.get_or_insert_with(|| Pace::new(before, now));
        let allowance = pace.allowance(self.replicas, now);
        if allowance == Allowance::Limited(0) && self.replicas.is_settled() {
            self.needs.sizes.push(self.app.clone());
        }

        match allowance {
            Allowance::All => Action::EvictAll,
            Allowance::Limited(count) => Action::EvictSome(count),
            Allowance::Exhausted(why) => stop(why, "fix the cause and retry"),
            Allowance::NoNode(denial) => stop_without_node(&denial),
        }
    }

    /// Returns the forecast of the pod that has a ruling.
    fn find_last(&self, forecast: &LatestForecast<'v>) -> Option<&'v Forecast> {
        let mut forecasts = self.pods.iter().filter_map(|pod| forecast.pods.get(&pod.row.key));
        forecasts.find(|forecast| forecast.last_pod.is_some())
    }

    /// Returns the action if a finding other than `last-replica` decides about the last pod.
    fn follow_other_finding(&self, last: &Forecast) -> Option<Action> {
        if let Some(harm) = last.host_data.as_deref() {
            let finding = GateId::HostData.for_app(&harm.app);
            if !(self.view.is_accepted)(&finding) {
                return Some(Action::Block(Rule::Hazard.block(
                    harm.to_string(),
                    Some(finding),
                    &harm.advice,
                )));
            }
        }

        let Replacement::CannotStart { why } = &last.replacement else { return None };
        let is_accepted = (self.view.is_accepted)(&GateId::CannotStart);
        Some(if is_accepted { Action::EvictAll } else { Action::Block(hazard::cannot_start(why)) })
    }

    fn follow_ruling(&mut self, last: &Forecast, forecast: &LatestForecast<'_>) -> Action {
        let is_stranding_planned = self.plan().is_none_or(|plan| plan.stranded.contains(self.app));
        match last.ruling() {
            None | Some(Ruling::AwaitsReplica | Ruling::StrandsLater) => {
                keep("until another replica is Ready")
            }
            Some(Ruling::MayStay | Ruling::Stays) => self.keep_without_place(last),
            Some(_) if self.is_surge_planned() => stop_unplanned("it can no longer be surged"),

            // A platform that starts a node for each pod reports nothing meanwhile.
            Some(Ruling::Moves) if self.pods[0].gets_own_node => Action::EvictAll,
            Some(Ruling::Moves) if last.replacement == Replacement::Elsewhere => Action::EvictLast,
            Some(Ruling::Moves) => Action::EvictAll,

            Some(Ruling::Strands) if is_stranding_planned => Action::EvictAll,
            Some(Ruling::Strands) => stop_unplanned("no other node can run it"),

            Some(ruling @ (Ruling::AwaitsNode | Ruling::RequestsNode)) => {
                if self.view.has_open_node_wait() || self.memory.awaits_place() || forecast.is_node_coming {
                    keep("until a new node has joined")
                } else if let Some(denial) = self.view.first_denial() {
                    stop_without_node(denial)
                } else if ruling == Ruling::RequestsNode {
                    self.request_node()
                } else {
                    self.await_request()
                }
            }
        }
    }

    /// Keeps a pod that no node takes. That is final only once nothing else is moving.
    fn keep_without_place(&self, last: &Forecast) -> Action {
        if !self.is_outage_accepted() {
            let is_replica_starting = self.replicas.is_starting()
                && self.replicas.starting_for < startup_timeout(self.view.before(self.app));
            if last.ruling() == Some(Ruling::MayStay) && is_replica_starting {
                let finding = self.finding();
                return keep(&format!(
                    "until another replica is Ready; if that is a standby, accept {finding}"
                ));
            }
            if !self.view.is_forecast_at_rest() {
                return keep("until the other replacements have their nodes");
            }
        }

        match last.last_pod.as_ref().and_then(|last| last.harm.as_ref()) {
            Some(Harm { cause, advice, .. }) => stop(cause, advice),
            None => stop("", ""),
        }
    }

    /// Keeps a single replica until the replacement of another pod has made the autoscaler add a node.
    fn await_request(&mut self) -> Action {
        self.memory.app(self.app).awaiting_request = Some(self.pods[0].row.key.clone());
        let may_request = |other: &Target<'_>| {
            let is_waiting_too =
                self.memory.apps.values().any(|app| app.awaiting_request.as_ref() == Some(&other.row.key));
            let leaves_later =
                is_autoscaler(other.row) || other.hold.is_some_and(|hold| hold.rule == Rule::Pinned);
            !is_waiting_too && !leaves_later && !other.has_obstacle
        };
        if !self.view.is_forecast_at_rest() || self.view.targets.iter().any(may_request) {
            return keep("until a new node has joined");
        }
        stop("it needs a new node, and none is coming", "add a node")
    }

    /// Evicts a single replica so that its replacement requests a node, once it is certain that no other pod does.
    fn request_node(&mut self) -> Action {
        if self.plan().is_some_and(|plan| !plan.requesting.contains(self.app)) {
            return stop_unplanned("it needs a new node");
        }

        // A successor that has no place requests a node too.
        let mut holds = self.view.targets.iter().filter_map(|other| other.hold);
        let is_surging = holds.any(|hold| hold.rule == Rule::Successor && hold.obstacle.is_none());
        let mut releases = self.memory.apps.values().filter_map(|app| app.released.as_ref());
        if is_surging || releases.any(|release| release.is_last) || !self.view.is_forecast_at_rest() {
            return keep("until the other replacements have their nodes");
        }

        // A resumed drain must wait for that node too.
        if self.view.node_requesters.contains(self.app) {
            return Action::EvictLast;
        }
        if self.needs.node_requesters.is_empty() {
            self.needs.node_requesters.push(self.app.clone());
        }
        keep("until the journal can be written")
    }

    fn hold_stalled(&mut self, cause: &str, advice: String) -> PodHold {
        let now = self.view.elapsed;
        let since = *self.memory.app(self.app).stalled_since.get_or_insert(now);

        // One forecast can rest on a read that has failed for a moment. A pace and a wait for a node have had their
        // own timeouts.
        let has_timed_out =
            self.has_several() || matches!(self.replicas.node_wait, Some(NodeWaitState::InVain(_)));
        if !has_timed_out && now.saturating_sub(since) < UNSCHEDULABLE_TIMEOUT {
            return Rule::LastPod.wait(format!("keeping the last pod of {}: {cause}", self.app));
        }
        Rule::LastPod.block(
            format!("{} would be down: {cause}", self.app.path()),
            Some(self.finding()),
            advice,
        )
    }

    /// Returns whether no other drain of the roll may evict a replica now.
    fn reserve(&mut self) -> bool {
        if self.view.siblings.is_empty() {
            return true;
        }
        self.needs.reservations.push(self.app.clone());
        self.view.reserved.contains(self.app)
    }

    fn has_several(&self) -> bool {
        self.memory.apps.get(self.app).and_then(|app| app.pace.as_ref()).is_some_and(Pace::has_several)
    }

    /// Returns what the plan has shown for the node, unless the application has come there since.
    fn plan(&self) -> Option<&PlannedHarm> {
        self.view.before(self.app)?;
        self.view.planned.get(self.pods[0].row.node.as_ref()?)
    }

    fn is_surge_planned(&self) -> bool {
        self.plan().is_some_and(|plan| plan.surged.contains(self.app))
    }

    /// Returns the finding that the application's outage would be.
    fn finding(&self) -> GateId {
        if self.is_surge_planned() && !self.has_several() {
            GateId::Successor
        } else {
            GateId::LastReplica.for_app(self.app)
        }
    }

    fn is_outage_accepted(&self) -> bool {
        let is_accepted = self.view.is_accepted;
        is_accepted(&self.finding()) || (self.is_surge_planned() && is_accepted(&GateId::Successor))
    }
}
