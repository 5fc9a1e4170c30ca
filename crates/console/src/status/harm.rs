//! The applications that are down or degraded during maintenance, and which of them are an alarm.
//!
//! The watched update follows every cordon and reboot, so this serves the console's own runs too.

use super::service;
use crate::model::Model;
use pitstop_domain::base::offender::Offender;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Service, Urgency};
use pitstop_domain::observe::impact::{AppOutage, Sign};
use pitstop_domain::observe::timing::BLIP;
use pitstop_domain::observe::verdict::{Judge, UpdateVerdict};
use pitstop_domain::{NodeName, Resolution, RunState, RunView};

/// Each frame ranks them, so the rest are left to the update's pane.
const MAX_LISTED: usize = 20;

#[derive(Debug, Clone, Copy)]
pub struct Harm<'m> {
    pub outage: &'m AppOutage,
    pub urgency: Urgency,
    /// Whether this failure of a system component may explain an outage that counts as the maintenance's.
    pub is_likely_cause: bool,
}

/// Returns what the maintenance has caused, and then what has failed meanwhile. Causes precede their symptoms.
pub fn current(model: &Model) -> Vec<Harm<'_>> {
    let update = &model.watch.update;
    let record = update.applications();
    let unexplained =
        record.current_unexplained().into_iter().filter(|it| !was_broken_before(model, &it.app));
    let caused = record.current().into_iter().filter(|it| !is_broken_in_baseline(model, &it.app));
    let outages: Vec<&AppOutage> = caused.chain(unexplained).collect();
    let mut harms = Vec::new();
    for &outage in &outages {
        let is_likely_cause =
            update.is_system(&outage.app) && outages.iter().any(|other| may_follow_from(other, outage));
        harms.push(Harm { outage, urgency: urgency(model, outage), is_likely_cause });
    }

    harms.sort_by_key(|Harm { outage, urgency, is_likely_cause }| {
        // Nothing shows what depends on what. A pod that only waits, a client and a later failure are the likelier
        // symptoms.
        let is_waiting = matches!(outage.sign, Some(Sign::Starting | Sign::LostReadiness));
        let likelihood =
            (is_waiting, !update.is_system(&outage.app), !outage.is_down(), outage.app.kind != "StatefulSet");
        let is_aside = outage.node.is_none() && !is_likely_cause;
        ((*urgency).max(Urgency::Warning), is_aside, likelihood, outage.from)
    });
    harms.truncate(MAX_LISTED);
    harms
}

/// Returns whether an application that the maintenance has moved only stopped being Ready after `cause` had failed.
fn may_follow_from(symptom: &AppOutage, cause: &AppOutage) -> bool {
    let has_failed_first = cause.is_down() && cause.sign == Some(Sign::Fault) && cause.from <= symptom.from;
    has_failed_first && symptom.node.is_some() && symptom.sign == Some(Sign::LostReadiness)
}

/// Returns whether `app` has been failing since before the maintenance.
///
/// A console that opens soon after other maintenance suspects that of every failure. That says nothing about work
/// that starts later.
pub fn was_broken_before(model: &Model, app: &Application) -> bool {
    if is_broken_in_baseline(model, app) {
        return true;
    }

    let update = &model.watch.update;
    let mut periods = update.applications().unrelated.iter().filter(|outage| outage.app == *app);
    let Some(last) = periods.clone().next_back() else { return false };

    let is_current = |run: &&RunView| run.ended.is_none() || run.ended >= update.began();
    let runs = model.runs.iter().filter(|run| run.kind.rules().drains).filter(is_current);
    let started = runs.map(|run| run.started).chain(update.began_from_rest()).min();
    last.is_earlier || periods.any(|outage| outage.is_suspected && Some(outage.from) < started)
}

/// Returns whether a current run has stored that `app` was down before it began. That outlasts a resume.
pub fn is_broken_in_baseline(model: &Model, app: &Application) -> bool {
    let began = model.watch.update.began();
    let own = model.runs.iter().filter(|run| run.ended.is_none() || run.ended >= began);
    let mut runs = own.chain(service::colleagues_run(model)).flat_map(service::with_node_runs);
    let path = app.path();
    runs.any(|run| run.broken_before.contains(&path))
}

fn urgency(model: &Model, outage: &AppOutage) -> Urgency {
    let alarm = if outage.is_down() { Urgency::Critical } else { Urgency::Warning };
    let Some(node) = &outage.node else {
        return if outage.duration() >= BLIP { alarm } else { Urgency::Pending };
    };

    let judge = Judge { update: &model.watch.update, cluster: &model.known.cluster, now: model.now };
    let mut runs = model.live_runs().chain(service::colleagues_run(model));
    // A remedy has announced only what happens in the namespace of its PDB, and only from its start.
    let has_planned = |run: &&RunView| {
        let is_of_remedy = |remedy: &Resolution| {
            remedy.budget.namespace == outage.app.namespace && outage.from >= run.started
        };
        run.nodes.contains(node) && run.resolve.as_ref().is_none_or(is_of_remedy)
    };
    let Some(run) = runs.find(has_planned) else {
        return match judge.weigh(outage) {
            Some(UpdateVerdict::Failing) => alarm,
            Some(UpdateVerdict::Slow) if outage.is_down() => Urgency::Warning,
            Some(UpdateVerdict::Slow) => Urgency::Pending,
            _ => Urgency::Expected,
        };
    };

    if outage.sign == Some(Sign::Fault) || judge.is_broken(outage) {
        alarm
    } else if outage.sign != Some(Sign::LostReadiness) && is_on_time(model, run, node) {
        // The plan has shown the pods that start elsewhere, and those that wait for their node.
        Urgency::Expected
    } else if outage.is_down() {
        alarm
    } else {
        Urgency::Pending
    }
}

fn is_on_time(model: &Model, run: &RunView, node: &NodeName) -> bool {
    let target = run.decision_target().0;
    let has_stopped = target.state == RunState::Failed || target.held.is_some();
    !has_stopped
        && !model.stalled_drains.contains_key(&run.op)
        && service::of(model, node) != Some(Service::Overdue)
}

impl<'m> Harm<'m> {
    /// Returns why no pod of the application can be created. Such a cause can affect many applications.
    pub fn shared_cause(self) -> Option<&'m str> {
        if self.has_fault() && self.outage.pod.is_none() { self.outage.why.as_deref() } else { None }
    }

    pub fn is_alarm(self) -> bool {
        self.urgency <= Urgency::Warning
    }

    pub fn has_fault(self) -> bool {
        self.outage.sign == Some(Sign::Fault)
    }

    /// Returns the last line of the log of the container that has crashed, once that is read.
    pub fn last_line(self, model: &Model) -> Option<&str> {
        model.known.last_lines.get(self.outage.pod.as_ref()?)?.text.as_deref()
    }

    /// `all` are the results of [`current`].
    pub fn to_problem(self, model: &Model, all: &[Self]) -> Problem {
        let AppOutage { app, pod, .. } = self.outage;
        let offender = Offender::new(app.kind.as_str(), app.name.as_str(), "").in_namespace(&app.namespace);
        let log = self.last_line(model).map(|line| format!("log: {line}"));
        let text = self.as_symptom(all).unwrap_or_else(|| self.outage.short_headline());
        let is_explained = all.iter().any(|it| it.is_likely_cause && may_follow_from(self.outage, it.outage));
        let start = self.outage.describe_start().filter(|_| !is_explained);
        Problem {
            details: log.into_iter().chain(start).collect(),
            offender: Some(Offender { pod: pod.as_ref().map(|pod| pod.name.to_string()), ..offender }),
            ..Problem::new(ProblemKind::Other, self.urgency, text)
        }
    }

    pub fn describe(self, all: &[Self]) -> String {
        self.as_symptom(all).unwrap_or_else(|| self.outage.headline())
    }

    /// A planned outage raises no alarm and is listed late, so an alarm that it may explain names it.
    fn as_symptom(self, all: &[Self]) -> Option<String> {
        let outage = self.outage;
        let may_explain = |other: &&Self| {
            let is_planned = other.urgency == Urgency::Expected && other.outage.sign == Some(Sign::NoNode);
            is_planned && other.outage.is_down() && other.outage.from <= outage.from
        };
        let planned = all.iter().find(may_explain)?;
        (self.is_alarm() && outage.sign == Some(Sign::LostReadiness)).then(|| {
            format!(
                "{} has {} while {} is down as planned",
                outage.app.path(),
                outage.describe_count(),
                planned.outage.app.path()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::Stamp;

    #[test]
    fn lost_readiness_follows_only_from_an_earlier_fault() {
        let outage = |sign, from| AppOutage {
            from: Stamp(from),
            desired: 2,
            node: Some("worker-1".into()),
            sign: Some(sign),
            ..AppOutage::default()
        };
        let dns = AppOutage { node: None, ..outage(Sign::Fault, 10) };
        assert!(may_follow_from(&outage(Sign::LostReadiness, 20), &dns));
        assert!(!may_follow_from(&outage(Sign::LostReadiness, 5), &dns));
        assert!(!may_follow_from(&outage(Sign::Fault, 20), &dns));
        assert!(!may_follow_from(&outage(Sign::LostReadiness, 20), &AppOutage { ready: 1, ..dns }));
    }
}
