//! Remedies must not risk data, hide downtime, or touch another user's drain.

use crate::cluster::budget::Amount::Pods;
use crate::cluster::budget::BudgetConstraint::{MaxUnavailable, MinAvailable};
use crate::cluster::node::{CordonNote, NodeRow};
use crate::cluster::pod::PodPhase;
use crate::cluster::pod::{PodRow, sample_of};
use crate::cluster::state::ClusterState;
use crate::health::gate::GateId;
use crate::remedy::Remedy;
use crate::remedy::class::Waiting;
use crate::remedy::detect::detect;
use crate::remedy::facts::BudgetFacts;
use crate::remedy::fixtures::{analyze, crash_pod, facts, node};

const BYPASSES: [Remedy; 5] = [
    Remedy::AllowUnhealthy,
    Remedy::DeleteUnready,
    Remedy::Relax,
    Remedy::DeleteHealthy,
    Remedy::DisableEviction,
];

/// A PDB with one healthy and one crashing pod on the cordoned node, so that every bypass is offered.
fn bypasses_without_risk(change: impl Fn(&mut PodRow)) -> Vec<Remedy> {
    let mut facts = facts(MinAvailable(Pods(3)), 3);
    crash_pod(&mut facts, 1);
    facts.pods[1].is_target = true;
    facts.pods[1].row.node = Some("worker-1".into());
    for pod in &mut facts.pods {
        change(&mut pod.row);
    }
    let analysis = analyze(&facts);
    BYPASSES.into_iter().filter(|remedy| analysis.offer(*remedy).unwrap().needs.risks.is_empty()).collect()
}

#[test]
fn risk_depends_on_the_other_members_and_not_on_volumes() {
    let of_the_crashing_pod = [Remedy::AllowUnhealthy, Remedy::DeleteUnready];
    assert_eq!(bypasses_without_risk(|_| {}), of_the_crashing_pod);
    assert_eq!(bypasses_without_risk(|pod| pod.claims.push("data".into())), of_the_crashing_pod);
    assert_eq!(
        bypasses_without_risk(|pod| pod.owner.as_mut().unwrap().kind = "StatefulSet".into()),
        of_the_crashing_pod
    );
    assert_eq!(bypasses_without_risk(|pod| pod.labels.extend([("cnpg.io/cluster", "a")])), []);
}

#[test]
fn missing_or_crashing_members_count_as_down() {
    let is_risky = |facts: &BudgetFacts, remedy| {
        analyze(facts).offer(remedy).unwrap().needs.risk(&GateId::MembersDown).is_some()
    };
    let mut short = facts(MinAvailable(Pods(3)), 3);
    short.pods.pop();
    assert!(is_risky(&short, Remedy::Relax));
    short.workloads = Err("forbidden".into());
    assert!(is_risky(&short, Remedy::Relax));

    let mut crashing = facts(MinAvailable(Pods(2)), 3);
    (0..3).for_each(|index| crash_pod(&mut crashing, index));
    assert!(!is_risky(&crashing, Remedy::AllowUnhealthy));
    for pod in &mut crashing.pods {
        pod.row.owner.as_mut().unwrap().kind = "StatefulSet".into();
    }
    assert!(is_risky(&crashing, Remedy::AllowUnhealthy));
}

#[test]
fn disable_eviction_considers_every_pdb_on_the_node() {
    let offer = |allowed: i32, replicas: &[&str]| {
        let mut facts = facts(MaxUnavailable(Pods(0)), 3);
        let mut budget = facts.budget.clone();
        budget.key.name = "db".into();
        budget.allowed = allowed;
        budget.selector.labels.insert("app".into(), "db".into());

        let pod = |on: &&str| PodRow {
            node: Some((*on).into()),
            has_ready_condition: *on != "worker-3",
            ..sample_of("shop", "db", &format!("db-{on}"))
        };
        let cluster = ClusterState::from_rows(
            [node("worker-1", true), node("worker-2", false)],
            replicas.iter().map(pod),
            [budget],
        );
        facts.cluster = Ok(cluster.into());
        crate::remedy::analyze(&facts).offer(Remedy::DisableEviction).cloned().unwrap()
    };
    let violated = offer(0, &["worker-1", "worker-2", "worker-3"]);
    assert!(violated.needs.risk(&GateId::MembersDown).is_some(), "{violated:?}");

    let allowed = offer(1, &["worker-1", "worker-2"]);
    assert!(allowed.is_runnable() && !allowed.downtime, "{allowed:?}");
    assert!(offer(1, &["worker-1"]).effect.starts_with("DOWNTIME for shop/db"));
    assert!(offer(0, &["worker-2"]).is_runnable());

    let unknown = facts(MaxUnavailable(Pods(0)), 3);
    assert!(!crate::remedy::analyze(&unknown).offer(Remedy::DisableEviction).unwrap().is_runnable());
}

#[test]
fn remedies_that_leave_no_healthy_pod_report_downtime() {
    let down = |facts: &BudgetFacts| -> Vec<Remedy> {
        let offers = analyze(facts).offers;
        assert!(offers.iter().all(|offer| offer.downtime == offer.effect.starts_with("DOWNTIME")));
        offers.iter().filter(|offer| offer.downtime).map(|offer| offer.remedy).collect()
    };

    let all = [Remedy::Relax, Remedy::SkipPod, Remedy::DeleteHealthy, Remedy::DisableEviction];
    assert_eq!(down(&facts(MinAvailable(Pods(1)), 1)), all);
    let mut two = facts(MinAvailable(Pods(2)), 2);
    assert_eq!(down(&two), []);

    let mut together = two.clone();
    together.pods[1].row.node = Some("worker-1".into());
    assert_eq!(down(&together), [Remedy::SkipPod, Remedy::DisableEviction]);
    two.pods[1].row.owner.as_mut().unwrap().name = "api".into();
    assert_eq!(down(&two), all, "the other healthy pod belongs to another workload");
}

#[test]
fn waiting_helps_a_primary_only_if_it_has_a_standby() {
    let verdicts = |standby: Option<bool>| {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        facts.pods[0].row.labels.insert("cnpg.io/cluster".into(), "orders".into());
        facts.peers.extend(standby.map(|ready| {
            let mut pod = facts.pods[0].row.clone();
            pod.key.name = "web-2".into();
            pod.node = Some("worker-2".into());
            pod.has_ready_condition = ready;
            pod
        }));
        detect(&facts).iter().map(|finding| finding.waiting).collect::<Vec<_>>()
    };

    assert_eq!(verdicts(None), [Waiting::Never; 2]);
    assert_eq!(verdicts(Some(false)), [Waiting::MayHelp; 2]);
    assert_eq!(verdicts(Some(true)), [Waiting::Helps; 2]);
}

#[test]
fn skips_are_unavailable_for_a_foreign_drain() {
    let cordoned = |run: Option<&str>, holder: &str| {
        let run = run.map(Into::into);
        let holder = holder.to_owned();
        let note = CordonNote { run, holder, since: None, reason: None, prior_cordoned: None };
        NodeRow { cordon: Some(note), ..node("worker-1", true) }
    };

    let reasons = |node: &NodeRow, is_draining: bool| {
        let mut analysis = analyze(&facts(MinAvailable(Pods(1)), 1));
        analysis.restrict_skips(Some(node), "ann@desk", is_draining);
        [Remedy::SkipPod, Remedy::SkipNode]
            .map(|remedy| analysis.offer(remedy).unwrap().first_unmet().map(|one| one.why.clone()))
    };

    let both = |why: &str| [Some(why.to_owned()), Some(why.to_owned())];
    assert_eq!(reasons(&cordoned(None, "kops"), false), both("worker-1 was cordoned by kops"));
    assert_eq!(reasons(&cordoned(Some("r"), "bob@pc"), false), both("worker-1 was cordoned by bob@pc"));
    assert_eq!(reasons(&cordoned(None, "kops"), true), [None, None]);

    let mut ours = cordoned(Some("r"), "ann@desk");
    assert!(matches!(reasons(&ours, false), [Some(_), None]));
    ours.foreign_locks.push("kops: scheduled for update".into());
    assert!(matches!(reasons(&ours, false), [Some(_), Some(why)] if why.contains("kops")));
}

/// With a number as `minAvailable`, Kubernetes expects every pod that exists, even one that has failed or
/// just exited.
#[test]
fn finished_pod_does_not_hide_the_remedies() {
    let runnable = |facts: &BudgetFacts| -> Vec<Remedy> {
        analyze(facts).offers.iter().filter(|offer| offer.is_runnable()).map(|offer| offer.remedy).collect()
    };
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    let usual = runnable(&facts);
    assert!(usual.contains(&Remedy::Surge) && usual.contains(&Remedy::Relax), "{usual:?}");

    let finished =
        PodRow { phase: PodPhase::Failed, has_ready_condition: false, ..sample_of("shop", "web", "web-old") };
    facts.finished_pods.push(finished.into());
    facts.budget.expected = 2;
    assert_eq!(runnable(&facts), usual);
}
