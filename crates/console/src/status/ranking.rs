//! The one order of problems, which the banner, `!` and `v` share.

use super::{alarm, harm, update_problems};
use crate::model::Model;
use pitstop_domain::base::offender::OffenderKind;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Urgency};
use pitstop_domain::{NodeName, Stamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// After this time, an application's failure is only counted in the banner.
const OLD_FAILURE: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// Trouble with etcd, the API, a control-plane node or stale data. Without maintenance, every alarm.
    Cluster,
    /// What the maintenance has broken.
    Broken,
    /// What else has gone down during the maintenance.
    Down,
    /// What a run or an update waits for, or is about to do. Its own banner has that.
    Work,
    New,
    /// What is planned, or likely to pass.
    NoAlarm,
    /// An application that was broken before the maintenance, or for more than a day.
    Older,
}

#[derive(Debug, Clone)]
pub struct Ranked {
    pub rank: Rank,
    pub problem: Problem,
}

impl Ranked {
    pub fn new(rank: Rank, problem: Problem) -> Self {
        let is_calm = !problem.is_alarm() && rank != Rank::Older;
        Self { rank: if is_calm { Rank::NoAlarm } else { rank }, problem }
    }

    pub fn may_lead_banner(&self) -> bool {
        matches!(self.rank, Rank::Cluster | Rank::Broken | Rank::Down | Rank::New)
    }
}

/// Returns the problems of the cluster and those that the maintenance has caused, in their order.
pub fn problems(model: &Model) -> Vec<Ranked> {
    let mut assessed = alarm::problems(model);
    let Some(began) = maintenance_start(model) else {
        let rank =
            |problem: &Problem| if is_long_broken(model, problem) { Rank::Older } else { Rank::Cluster };
        let mut ranked: Vec<Ranked> = assessed.into_iter().map(|it| Ranked::new(rank(&it), it)).collect();
        ranked.sort_by_key(|entry| entry.rank);
        return ranked;
    };

    let harms = harm::current(model);
    let mut of_apps = Vec::new();
    let mut listed_causes = BTreeSet::new();
    for harm in &harms {
        let mut problem = harm.to_problem(model, &harms);
        // The checks report the same application later, and without its history.
        let is_same = |known: &mut Problem| application_of(model, known).as_ref() == Some(&harm.outage.app);
        for known in assessed.extract_if(.., is_same) {
            problem.next_steps = known.next_steps;
        }

        if let Some(cause) = harm.shared_cause() {
            if !listed_causes.insert(cause) {
                continue;
            }

            let others = harms
                .iter()
                .filter(|it| it.shared_cause() == Some(cause) && it.outage.app != harm.outage.app);
            let others: Vec<String> = others.map(|it| it.outage.app.path()).collect();
            if !others.is_empty() {
                problem.text += &format!("; the same for {}", abbreviate(others, 2));
            }
        }
        let rank = match (&harm.outage.node, harm.outage.is_down()) {
            (Some(_), _) => Rank::Broken,
            (None, true) if harm.is_likely_cause => Rank::Broken,
            (None, true) => Rank::Down,
            (None, false) => Rank::New,
        };
        of_apps.push(Ranked::new(rank, problem));
    }

    // The checks lose sight of an old failure while its evicted pod starts again.
    for outage in model.watch.update.applications().unrelated.iter().filter(|it| !it.is_over && it.is_down())
    {
        let is_listed = harms.iter().any(|harm| harm.outage.app == outage.app)
            || assessed.iter().any(|known| application_of(model, known).as_ref() == Some(&outage.app));
        if !is_listed && harm::was_broken_before(model, &outage.app) {
            let old = harm::Harm { outage, urgency: Urgency::Pending, is_likely_cause: false };
            of_apps.push(Ranked::new(Rank::Older, old.to_problem(model, &[])));
        }
    }

    // Within a rank, a node thus precedes the applications that it explains.
    let rank = |problem| Ranked::new(rank_of(model, &problem, began), problem);
    let mut ranked: Vec<Ranked> = assessed.into_iter().map(rank).chain(of_apps).collect();
    ranked.extend(update_problems::lasting_harm(model).into_iter().map(|it| Ranked::new(Rank::Broken, it)));
    ranked.sort_by_key(|entry| entry.rank);
    ranked
}

/// Returns whether an alarm has a pod whose log or Events may explain it.
pub fn has_failing_pod(model: &Model) -> bool {
    let ranked = problems(model);
    let mut offenders =
        ranked.iter().filter(|it| it.problem.is_alarm()).filter_map(|it| it.problem.offender.as_ref());
    offenders.any(|offender| super::targets::offending_pod(model, offender).is_some())
}

/// Returns when the maintenance began that is in progress, or whose harm lasts.
fn maintenance_start(model: &Model) -> Option<Stamp> {
    let update = &model.watch.update;
    let runs = model.live_runs().chain(super::service::colleagues_run(model));
    let of_runs = runs.filter(|run| run.kind.rules().drains).map(|run| run.started).min();

    let has_harm =
        update.has_harmed_applications() || update.applications().current_balancer_outages().next().is_some();
    let is_in_progress = update.is_rolling() && (of_runs.is_some() || !update.is_incidental());
    if is_in_progress || has_harm { of_runs.into_iter().chain(update.began()).min() } else { of_runs }
}

fn rank_of(model: &Model, problem: &Problem, began: Stamp) -> Rank {
    let cluster = &model.known.cluster;
    let is_arriving = |node| {
        cluster
            .nodes
            .get(node)
            .is_none_or(|row| row.is_starting(model.now) && !row.hosts_control_plane_or_etcd())
    };
    let is_of_worker = matches!(problem.kind, ProblemKind::Worker | ProblemKind::Other);
    if is_of_worker && !problem.nodes.is_empty() && problem.nodes.iter().all(is_arriving) {
        return Rank::New;
    }

    let is_of_control_plane = problem.nodes.iter().any(|node| cluster.hosts_control_plane_or_etcd(node))
        || problem.offender.as_ref().is_some_and(|offender| {
            offender.kind.is_etcd()
                || matches!(offender.kind, OffenderKind::ApiServer | OffenderKind::Lease)
                    && problem.nodes.is_empty()
        });
    if problem.kind < ProblemKind::Worker || problem.kind == ProblemKind::MissingData || is_of_control_plane {
        return Rank::Cluster;
    }

    let is_serviced = |node: &NodeName| {
        model.watch.update.touched_nodes().any(|track| track.name == *node && track.had_cordon)
    };
    // A cordon, or the outages of earlier reboots, explain no application's failure.
    let is_unwell = |node: &NodeName| {
        cluster.nodes.get(node).is_none_or(|row| !row.is_ready() || !row.pressure.is_empty())
            || model.known.startups.broken(node).is_some()
    };
    let is_of_node = problem.offender.as_ref().is_some_and(|offender| offender.kind == OffenderKind::Node);
    if is_of_node && problem.urgency != Urgency::Critical && !problem.nodes.iter().any(is_unwell) {
        Rank::New
    } else if problem.nodes.iter().any(is_serviced) {
        Rank::Broken
    } else if is_older(model, problem, began) {
        Rank::Older
    } else if problem.urgency == Urgency::Critical || problem.is_of_nodes() {
        Rank::Down
    } else {
        Rank::New
    }
}

fn is_older(model: &Model, problem: &Problem, began: Stamp) -> bool {
    let (Some(app), Some(offender)) = (application_of(model, problem), &problem.offender) else {
        return false;
    };

    // A crash loop renews the times of its pod, and an eviction replaces that, so the record decides if it can.
    let unrelated = &model.watch.update.applications().unrelated;
    if harm::is_broken_in_baseline(model, &app) || unrelated.iter().any(|outage| outage.app == app) {
        return harm::was_broken_before(model, &app);
    }
    let pod = super::targets::offending_pod(model, offender);
    let is_old_loop = pod.is_some_and(|pod| pod.has_crashed_repeatedly() && pod.created < Some(began));
    is_old_loop || offender.since.is_some_and(|since| since < began)
}

/// Returns whether every failing pod of the problem's application has been failing for so long that it is no news.
fn is_long_broken(model: &Model, problem: &Problem) -> bool {
    let Some(app) = application_of(model, problem) else { return false };
    let pods = model.known.cluster.pods().in_namespace(&app.namespace);
    let own = pods.filter(|pod| pod.is_active() && Application::owning(pod) == app);
    let mut failing = own.filter(|pod| !pod.is_serving(model.now)).peekable();
    failing.peek().is_some() && failing.all(|pod| pod.has_failed_for(OLD_FAILURE, model.now))
}

/// Returns the application that `problem` is about, if any.
pub fn application_of(model: &Model, problem: &Problem) -> Option<Application> {
    let offender = problem.offender.as_ref().filter(|_| problem.kind == ProblemKind::Other)?;
    match super::targets::offending_pod(model, offender) {
        Some(pod) => (!pod.mirror).then(|| Application::owning(pod)),
        None => {
            let is_workload = matches!(offender.kind, OffenderKind::Other(_)) && offender.namespace.is_some();
            is_workload.then(|| Application::of_offender(offender))
        }
    }
}
