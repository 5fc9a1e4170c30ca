//! Tests for the plans of each kind of run and node.

use super::*;
use crate::domain::cluster::ClusterState;
use crate::domain::config::DrainOptions;
use crate::domain::etcd::place::Distribution;
use crate::engine::service::Patch;
use crate::engine::testing::{node, settings};
use std::time::Duration;

fn facts() -> PlanInput {
    let workers = ["worker-1", "worker-2", "worker-3"].map(|name| node(name, "worker"));
    let rows = workers.into_iter().chain([node("cp-1", "control-plane")]);
    PlanInput {
        cluster: ClusterState::of_nodes(rows),
        has_ssh: true,
        distribution: None,
        place: None,
        has_etcd: true,
        settings: settings(),
    }
}

fn request(kind: Kind, nodes: &[&str]) -> Request {
    Request::new(kind, nodes.iter().map(|name| NodeName::from(*name)).collect())
}

#[test]
fn the_quiet_time_is_that_of_the_role() {
    let mut facts = facts();
    facts.settings.timing.settle = Duration::from_secs(20);
    facts.settings.timing.settle_control_plane = Duration::from_mins(5);
    for (node, secs, words) in [("cp-1", 300, "wait 5m"), ("worker-1", 20, "wait 20s")] {
        let plan = plan(&request(Kind::Reboot, &[node]), &facts);
        assert_eq!(facts.settings.timing.quiet_of(&plan), Duration::from_secs(secs), "{node}");
        let settle = plan.steps.iter().find(|step| step.kind == StepKind::Settle).expect("a step");
        assert!(settle.what.starts_with(words), "{}", settle.what);
    }
}

#[test]
fn a_control_plane_s_power_is_cut_under_the_lock() {
    let kinds = |request: &Request| -> Vec<StepKind> {
        plan(request, &facts()).steps.iter().map(|step| step.kind).collect()
    };
    let locked = [StepKind::Lock, StepKind::Power, StepKind::Unlock];
    assert_eq!(kinds(&request(Kind::PowerCycle, &["cp-1"])), locked);
    assert_eq!(kinds(&request(Kind::PowerCycle, &["worker-1"])), [StepKind::Power]);
    let without = Request { lock: LockChoice::Without, ..request(Kind::PowerCycle, &["cp-1"]) };
    assert_eq!(kinds(&without), [StepKind::Power]);
}

#[test]
fn a_reboot_has_every_step_in_the_order_of_their_kinds() {
    let plan = plan(&request(Kind::Reboot, &["cp-1"]), &facts());
    let kinds: Vec<StepKind> = plan.steps.iter().map(|step| step.kind).collect();
    assert_eq!(kinds.len(), 17);
    assert!(kinds.is_sorted(), "{kinds:?}");
    assert!(plan.steps.iter().all(|step| step.not_applicable.is_none()));
    let preflight = &plan.steps[0];
    assert!(preflight.gates.iter().any(|gate| *gate == "etcd-quorum"), "{:?}", preflight.gates);
}

#[test]
fn a_replacement_removes_nothing_before_everything_was_read_and_saved() {
    use StepKind as S;
    let plan_of = |node: &str| plan(&request(Kind::Replace, &[node]), &facts());
    let master = plan_of("cp-1");
    let kinds: Vec<S> = master.steps.iter().map(|step| step.kind).collect();
    let way =
        [S::Preflight, S::Lock, S::Backup, S::Recheck, S::RemoveMember, S::DeleteNode, S::Provision, S::Join];
    assert_eq!(kinds, [&way[..], &[S::Verify, S::Settle, S::Unlock]].concat());
    assert!(master.steps.iter().all(|step| step.not_applicable.is_none() && !step.timeout.is_zero()));
    let needless = plan_of("worker-1").steps.into_iter().filter(|step| step.not_applicable.is_some());
    assert_eq!(needless.map(|step| step.kind).collect::<Vec<_>>(), [S::Backup, S::RemoveMember]);
}

#[test]
fn a_worker_has_no_etcd_and_the_plan_says_so() {
    let plan = plan(&request(Kind::Reboot, &["worker-1"]), &facts());
    let passed_over: Vec<StepKind> =
        plan.steps.iter().filter(|step| step.not_applicable.is_some()).map(|step| step.kind).collect();
    assert_eq!(passed_over, [StepKind::Backup, StepKind::MoveLeader]);
    assert!(!plan.steps[0].gates.iter().any(|gate| gate.as_str().starts_with("etcd")));
}

#[test]
fn a_backup_names_the_files_of_the_distribution() {
    let backup = |distribution| {
        let plan = plan(&request(Kind::Reboot, &["cp-1"]), &PlanInput { distribution, ..facts() });
        plan.steps.into_iter().find(|step| step.kind == StepKind::Backup).expect("a step")
    };
    assert!(backup(None).what.contains("archive /etc/kubernetes of cp-1"));
    let k0s = backup(Some(Distribution::K0s));
    assert!(k0s.what.contains("archive /etc/k0s, /var/lib/k0s/pki of cp-1"), "{}", k0s.what);
    assert!(k0s.command.contains("-cf - etc/k0s var/lib/k0s/pki >"), "{}", k0s.command);
}

#[test]
fn a_node_that_nobody_knows_is_taken_for_a_master() {
    let plan = plan(&request(Kind::Reboot, &["new-1"]), &facts());
    assert!(plan.steps.iter().all(|step| step.not_applicable.is_none()));
}

#[test]
fn a_drain_goes_node_by_node() {
    let plan = plan(&request(Kind::Drain, &["worker-1", "cp-1"]), &facts());
    let steps: Vec<(StepKind, &str)> =
        plan.steps.iter().map(|step| (step.kind, step.node.as_ref().map_or("", NodeName::as_str))).collect();
    assert_eq!(
        steps,
        [
            (StepKind::Lock, "cp-1"),
            (StepKind::Predict, "worker-1"),
            (StepKind::Predict, "cp-1"),
            (StepKind::Cordon, "worker-1"),
            (StepKind::Cordon, "cp-1"),
            (StepKind::Drain, "worker-1"),
            (StepKind::Aftermath, "worker-1"),
            (StepKind::Drain, "cp-1"),
            (StepKind::Aftermath, "cp-1"),
            (StepKind::Unlock, "cp-1"),
        ]
    );
}

#[test]
fn nodes_that_are_drained_together_share_a_step() {
    let mut ask = request(Kind::Drain, &["worker-1", "worker-2", "worker-3"]);
    ask.drain.parallel = 2;
    let plan = plan(&ask, &facts());
    let step =
        plan.steps.iter().find(|step| step.kind == StepKind::Drain && step.node.is_none()).expect("a step");
    assert!(step.what.contains("worker-1, worker-2, worker-3, up to 2 nodes"), "{}", step.what);
    assert_eq!(step.timeout, ask.drain.timeout * 2, "two rounds");
}

#[test]
fn control_planes_are_drained_one_after_the_other_also_in_parallel() {
    let mut ask = request(Kind::Drain, &["cp-1", "worker-1", "cp-2", "worker-2"]);
    ask.drain.parallel = 4;
    let steps = plan(&ask, &facts()).steps;
    let drains: Vec<Option<&str>> = steps
        .iter()
        .filter(|step| step.kind == StepKind::Drain)
        .map(|step| step.node.as_ref().map(NodeName::as_str))
        .collect();
    assert_eq!(drains, [Some("cp-1"), Some("cp-2"), None]);
    ask.nodes.truncate(1);
    assert!(
        plan(&ask, &facts()).steps.iter().all(|step| step.kind != StepKind::Drain || step.node.is_some())
    );
}

#[test]
fn commands_carry_the_flags_that_were_asked_for() {
    let mut ask = request(Kind::Drain, &["worker-1"]);
    ask.drain = DrainOptions {
        force: true,
        grace_period: 5,
        timeout: Duration::from_mins(1),
        pod_selector: "app=web".into(),
        ..ask.drain
    };
    let plan = plan(&ask, &facts());
    assert_eq!(
        plan.steps[2].command,
        "kubectl drain worker-1 --ignore-daemonsets --force --grace-period=5 --timeout=60s --pod-selector='app=web'"
    );
}

#[test]
fn what_is_not_saved_is_said() {
    let plan = plan(&request(Kind::Reboot, &["cp-1"]), &PlanInput { has_ssh: false, ..facts() });
    let backup = plan.steps.iter().find(|step| step.kind == StepKind::Backup).unwrap();
    assert!(backup.unchecked.iter().any(|note| note.contains("no SSH")), "{:?}", backup.unchecked);
}

#[test]
fn every_plan_has_words_a_command_and_a_deadline() {
    for kind in [Kind::Cordon, Kind::Uncordon, Kind::Drain, Kind::Reboot, Kind::Snapshot] {
        let nodes: &[&str] = if kind == Kind::Snapshot { &[] } else { &["cp-1"] };
        for step in plan(&request(kind, nodes), &facts()).steps {
            assert!(!step.what.is_empty() && !step.command.is_empty() && !step.timeout.is_zero(), "{step:?}");
        }
    }
}

#[test]
fn a_node_on_which_etcd_is_looked_for_is_treated_as_its_host_though_nobody_answers() {
    let mut silent = facts();
    silent.cluster.etcd_hosts = ["worker-1".into()].into();
    let gates = |facts: &PlanInput| plan(&request(Kind::Reboot, &["worker-1"]), facts).steps[0].gates.clone();
    assert!(!gates(&facts()).contains(&"etcd-quorum".into()));
    assert!(gates(&silent).contains(&"etcd-quorum".into()));
}

#[test]
fn an_outage_is_accepted_only_where_there_is_one() {
    let asked = |node: &str| Request { outage: true, ..request(Kind::Reboot, &[node]) };
    assert!(plan(&asked("cp-1"), &facts()).outage, "the only control-plane node");
    assert!(!plan(&asked("worker-1"), &facts()).outage);
}

#[test]
fn commands_around_a_run_stand_within_its_lock_and_not_in_the_parts_of_a_roll() {
    let mut facts = facts();
    let command =
        |word: &str| Some(Patch { argv: vec![word.to_owned(), "{node}".to_owned()], limit: Duration::ZERO });
    (facts.settings.service.before, facts.settings.service.after) = (command("silence"), command("ring"));
    let kinds = |lock| {
        let ask = Request { lock, ..request(Kind::Reboot, &["cp-1"]) };
        plan(&ask, &facts).steps.into_iter().map(|step| step.kind).collect::<Vec<_>>()
    };
    let own = kinds(LockChoice::Take);
    let place = |kind| own.iter().position(|known| *known == kind).expect("a step");
    assert_eq!(place(StepKind::Before), place(StepKind::Lock) + 1);
    assert_eq!(place(StepKind::After) + 1, place(StepKind::Unlock));
    assert!(!kinds(LockChoice::Parent).contains(&StepKind::Before));
    let roll = plan(&request(Kind::Roll, &["worker-1", "worker-2"]), &facts);
    let typed =
        roll.steps.iter().find(|step| step.kind == StepKind::Before).map(|step| step.command.as_str());
    assert_eq!(typed, Some("silence worker-1"));
}
