//! Decides how many Ready pods of one application may leave now.

use super::super::node_drain::NodeDrain;
use super::super::pacing::{Allowance, Pace, Replicas, startup_timeout};
use super::super::pod_drain::{Hold, PodDrain};
use super::outlook::Outlook;
use super::{LastPods, Release, Sight, UNSCHEDULABLE_TIMEOUT};
use crate::setup::reservations::ReservationPurpose;
use crate::store::checkpoint::PlannedHarm;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::autoscaler::{Denial, NodeWaitState, is_autoscaler};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::forecast::last_pod::{Harm, Ruling};
use pitstop_domain::{BudgetKey, Forecast, GateId, Replacement};
use std::time::Duration;

/// How long the roll's other drains may take to see an eviction.
const TURN: Duration = Duration::from_secs(4);

/// What happens to the Ready pods of an application that are still to be evicted.
enum Decision {
    All,
    /// The last pod leaves, and its replacement must get a node.
    Replace,
    /// This many leave, and the others wait for a replacement.
    Pace(usize),
    AwaitForecast,
    Wait(String),
    /// Nothing is in progress, for this reason and with this advice.
    Stop(String, String),
    /// Another finding stops the drain.
    Hold(Hold),
}

impl LastPods<'_> {
    /// Returns how many of `pods` may leave, and the hold of the others.
    pub(super) fn judge(
        &mut self,
        app: &Application,
        pods: &[&PodDrain],
        replicas: &Replicas,
        sight: &Sight<'_>,
    ) -> (usize, Option<Hold>) {
        let first = pods[0];
        let was_passive = self.passive.remove(&first.row.key);
        let decision = self.decide(app, pods, replicas, sight);
        if !matches!(decision, Decision::Stop(..) | Decision::AwaitForecast) {
            self.stalled_since.remove(app);
        }

        match decision {
            Decision::All => (pods.len(), None),
            Decision::Replace => {
                let release = Release { app: app.clone(), wave: first.wave, is_last: true };
                self.released.insert(first.row.key.clone(), release);
                (1, None)
            }
            Decision::Pace(mut allowed) => {
                if allowed > 0 && !self.ctx.shared.siblings().is_empty() && !self.take_turn(app, sight) {
                    allowed = 0;
                }
                let node = prefixed("; ", replicas.node_wait.as_ref().and_then(|wait| wait.describe("it")));
                (allowed, Some(Hold::waiting(format!("waiting for a Ready replacement in {app}{node}"))))
            }
            Decision::AwaitForecast => {
                self.passive.extend(was_passive.then(|| first.row.key.clone()));
                // The reason why the pod is kept stays in force while it is checked again.
                let kept = first.hold.as_ref().filter(|hold| !hold.awaits_inspection && hold.keeps_last_pod);
                let hold = kept.map_or_else(|| self.forecast_hold(), Hold::clone);
                (0, Some(Hold { awaits_forecast: true, ..hold }))
            }
            Decision::Wait(why) => (
                0,
                Some(Hold {
                    keeps_last_pod: true,
                    ..Hold::waiting(format!("keeping the last pod of {app} {why}"))
                }),
            ),
            Decision::Stop(..) if self.is_outage_accepted(app, first) => (pods.len(), None),
            Decision::Stop(cause, advice) => {
                let hold = self.stop(app, first, &cause, advice, replicas, sight);
                (0, Some(Hold { keeps_last_pod: true, ..hold }))
            }
            Decision::Hold(hold) => (0, Some(hold)),
        }
    }

    fn decide(
        &mut self,
        app: &Application,
        pods: &[&PodDrain],
        replicas: &Replicas,
        sight: &Sight<'_>,
    ) -> Decision {
        let before = self.baseline.iter().find(|before| before.app == *app);
        let pace = self.paces.entry(app.clone()).or_insert_with(|| Pace::new(before, sight.now));
        let allowance = pace.allowance(replicas, sight.now);
        let has_several = pace.has_several();
        if allowance == Allowance::Limited(0) && replicas.is_settled() {
            self.unsized_apps.push(app.clone());
        }

        let paced = match allowance {
            Allowance::All => Decision::All,
            Allowance::Limited(count) => Decision::Pace(count),
            Allowance::Exhausted(why) => Decision::Stop(why, "fix the cause and retry".to_owned()),
            Allowance::NoNode(denial) => refusal(&denial),
        };
        if replicas.safe > 0 {
            return paced;
        }

        let is_accepted = self.is_outage_accepted(app, pods[0]);
        if has_several && is_accepted && replicas.is_hopeless() {
            return Decision::All;
        }

        // An old forecast can keep several replicas paced. Only a current one lets a last pod go.
        let Some(latest) = self.outlooks.latest() else { return Decision::AwaitForecast };
        let ends_pacing = |ruling: Ruling| ruling.strands() || (is_accepted && ruling == Ruling::Stays);
        let was_decisive = find_last(latest, pods).and_then(Forecast::ruling).is_some_and(ends_pacing);
        if has_several && !was_decisive {
            return paced;
        }

        let is_foreseen = |pod: &_| self.leaders.contains(pod);
        let Some(outlook) = self.outlooks.current(sight.now, is_foreseen) else {
            return Decision::AwaitForecast;
        };
        let Some(last) = find_last(outlook, pods) else {
            return Decision::Wait("until a forecast has found it a place".to_owned());
        };
        let last = last.clone();
        let is_node_coming = outlook.is_node_coming;
        self.follow_ruling(app, pods[0], &last, is_node_coming, replicas, sight)
    }

    fn follow_ruling(
        &mut self,
        app: &Application,
        entry: &PodDrain,
        last: &Forecast,
        is_node_coming: bool,
        replicas: &Replicas,
        sight: &Sight<'_>,
    ) -> Decision {
        if let Some(hold) = self.other_finding(last) {
            return hold.map_or(Decision::All, Decision::Hold);
        }

        let is_accepted = self.is_outage_accepted(app, entry);
        let unplanned = |what: &str| {
            Decision::Stop(format!("{what}, which the plan did not show"), "review a new plan".to_owned())
        };
        let is_surged = self.plan_of(app, entry).is_some_and(|planned| planned.surged.contains(app));
        let is_node_awaited = sight.new_nodes.has_open_wait() || self.placements.is_waiting();
        // Such a platform reports nothing while it starts that node.
        let gets_own_node =
            sight.drains.iter().any(|drain| drain.host.ends_with_pod && drain.pods.contains_key(&last.pod));
        let is_replica_starting = replicas.is_starting() && !self.has_waited_for_start(app, replicas);
        match last.ruling() {
            None | Some(Ruling::AwaitsReplica | Ruling::StrandsLater) => {
                Decision::Wait("until another replica is Ready".to_owned())
            }
            Some(Ruling::Moves | Ruling::AwaitsNode | Ruling::RequestsNode | Ruling::Strands)
                if is_surged =>
            {
                unplanned("it can no longer be surged")
            }

            Some(Ruling::Moves) if last.replacement == Replacement::Elsewhere && !gets_own_node => {
                Decision::Replace
            }
            Some(Ruling::Moves) => Decision::All,

            Some(Ruling::Strands) if self.plan_of(app, entry).is_none_or(|it| it.stranded.contains(app)) => {
                Decision::All
            }
            Some(Ruling::Strands) => unplanned("no other node can run it"),

            Some(Ruling::AwaitsNode | Ruling::RequestsNode) if is_node_awaited || is_node_coming => {
                Decision::Wait("until a new node has joined".to_owned())
            }
            Some(Ruling::AwaitsNode | Ruling::RequestsNode)
                if let Some(denial) = sight.new_nodes.first_denial() =>
            {
                refusal(denial)
            }
            Some(Ruling::AwaitsNode)
                if !self.outlooks.is_at_rest() || self.can_others_leave(entry, sight) =>
            {
                self.passive.insert(entry.row.key.clone());
                Decision::Wait("until a new node has joined".to_owned())
            }
            Some(Ruling::AwaitsNode) => {
                self.passive.insert(entry.row.key.clone());
                Decision::Stop("it needs a new node, and none is coming".to_owned(), "add a node".to_owned())
            }
            Some(Ruling::RequestsNode) => self.request_node(app, entry, sight),

            Some(Ruling::MayStay) if !is_accepted && is_replica_starting => {
                let finding = self.finding_for(app, entry);
                Decision::Wait(format!(
                    "until another replica is Ready; if that is a standby, accept {finding}"
                ))
            }
            Some(Ruling::MayStay | Ruling::Stays) if !is_accepted && !self.outlooks.is_at_rest() => {
                Decision::Wait("until the other replacements have their nodes".to_owned())
            }
            Some(Ruling::MayStay | Ruling::Stays) => {
                let harm = last.last_pod.as_ref().and_then(|last| last.harm.clone());
                let (cause, advice) =
                    harm.map(|Harm { cause, advice, .. }| (cause, advice)).unwrap_or_default();
                Decision::Stop(cause, advice)
            }
        }
    }

    /// If another finding decides about the last pod, returns its hold, or no hold if that one is accepted.
    #[expect(clippy::option_option, reason = "the inner option is the hold")]
    fn other_finding(&self, last: &Forecast) -> Option<Option<Hold>> {
        if let Some(harm) = last.host_data.as_deref() {
            let finding = GateId::HostData.for_app(&harm.app);
            if !self.is_accepted(&finding) {
                return Some(Some(Hold::blocked_with_hint(
                    harm.to_string(),
                    Some(finding),
                    harm.advice.clone(),
                )));
            }
        }

        let Replacement::CannotStart { why } = &last.replacement else { return None };
        if self.is_accepted(&GateId::CannotStart) {
            return Some(None);
        }
        Some(Some(Hold::blocked(
            format!("its replacement would not start: {why}"),
            Some(GateId::CannotStart),
        )))
    }

    /// Lets a single replica request a node, once it is certain that no other pod does.
    fn request_node(&mut self, app: &Application, entry: &PodDrain, sight: &Sight<'_>) -> Decision {
        if self.plan_of(app, entry).is_some_and(|planned| !planned.requesting.contains(app)) {
            let cause = "it needs a new node, which the plan did not show";
            return Decision::Stop(cause.to_owned(), "review a new plan".to_owned());
        }

        // The successor of a surge may request one.
        let mut targets = sight.drains.iter().flat_map(NodeDrain::targets);
        let is_surging = targets.any(|(_, other)| {
            other.hold.as_ref().is_some_and(|hold| hold.precedes_budget && hold.obstacle.is_none())
        });
        let has_rival = self.released.values().any(|release| release.is_last);
        if is_surging || has_rival || !self.outlooks.is_at_rest() {
            return Decision::Wait("until the other replacements have their nodes".to_owned());
        }

        // A resumed drain must wait for that node too.
        let is_saved = self.ctx.checkpoint().node_requesters.contains(app)
            || self.ctx.save(|checkpoint| checkpoint.node_requesters.extend([app.clone()])).is_ok();
        if is_saved {
            Decision::Replace
        } else {
            Decision::Wait("until the journal can be written".to_owned())
        }
    }

    /// Returns whether a pod that could request a node has yet to leave.
    fn can_others_leave(&self, entry: &PodDrain, sight: &Sight<'_>) -> bool {
        sight.drains.iter().flat_map(NodeDrain::targets).any(|(key, other)| {
            let is_waiting_too =
                *key == entry.row.key || self.passive.contains(key) || is_autoscaler(&other.row);
            !is_waiting_too && other.obstacle().is_none()
        })
    }

    fn has_waited_for_start(&self, app: &Application, replicas: &Replicas) -> bool {
        replicas.starting_for >= startup_timeout(self.before(app))
    }

    /// Returns the hold of the pods that nothing is in progress for.
    fn stop(
        &mut self,
        app: &Application,
        entry: &PodDrain,
        cause: &str,
        advice: String,
        replicas: &Replicas,
        sight: &Sight<'_>,
    ) -> Hold {
        // One forecast can rest on a read that has failed for a moment. Pacing has had its own timeouts.
        let since = *self.stalled_since.entry(app.clone()).or_insert(sight.now);
        let is_paced = self.paces.get(app).is_some_and(Pace::has_several);
        let is_refused = matches!(replicas.node_wait, Some(NodeWaitState::InVain(_)));
        if !is_paced && !is_refused && sight.now - since < UNSCHEDULABLE_TIMEOUT {
            return Hold::waiting(format!("keeping the last pod of {app}: {cause}"));
        }
        let reason = format!("{} would be down: {cause}", app.path());
        Hold::blocked_with_hint(reason, Some(self.finding_for(app, entry)), advice)
    }

    fn finding_for(&self, app: &Application, entry: &PodDrain) -> GateId {
        let is_single = !self.paces.get(app).is_some_and(Pace::has_several);
        if is_single && self.plan_of(app, entry).is_some_and(|planned| planned.surged.contains(app)) {
            GateId::Successor
        } else {
            GateId::LastReplica.for_app(app)
        }
    }

    fn is_outage_accepted(&self, app: &Application, entry: &PodDrain) -> bool {
        let is_surged = self.plan_of(app, entry).is_some_and(|planned| planned.surged.contains(app));
        self.is_accepted(&self.finding_for(app, entry)) || (is_surged && self.is_accepted(&GateId::Successor))
    }

    fn before(&self, app: &Application) -> Option<&AppBefore> {
        self.baseline.iter().find(|before| before.app == *app)
    }

    /// Returns what the plan has shown for the node of `entry`, unless `app` has come there since.
    fn plan_of(&self, app: &Application, entry: &PodDrain) -> Option<&PlannedHarm> {
        self.before(app)?;
        self.planned.get(entry.row.node.as_ref()?)
    }

    /// Reserves `app` among the drains of a roll. Returns `false` if another drain holds it.
    fn take_turn(&mut self, app: &Application, sight: &Sight<'_>) -> bool {
        // A PDB's name cannot contain a slash.
        let key =
            BudgetKey { namespace: app.namespace.clone(), name: format!("{}/{}", app.kind, app.name).into() };
        let held = self.turns.remove(app).map(|(turn, _)| turn);
        let turn =
            held.or_else(|| self.ctx.backends().reserved.try_reserve(&key, ReservationPurpose::Eviction));
        self.turns.extend(turn.map(|turn| (app.clone(), (turn, sight.now + TURN))));
        self.turns.contains_key(app)
    }
}

/// Returns the forecast of the one among `pods` that has a ruling.
fn find_last<'o>(outlook: &'o Outlook, pods: &[&PodDrain]) -> Option<&'o Forecast> {
    let mut forecasts = pods.iter().filter_map(|entry| outlook.pods.get(&entry.row.key));
    forecasts.find(|forecast| forecast.last_pod.is_some())
}

fn refusal(denial: &Denial) -> Decision {
    let Denial { reason, advice, command } = denial;
    Decision::Stop(format!("no node is coming ({reason})"), format!("{advice} ({command}), then retry"))
}
