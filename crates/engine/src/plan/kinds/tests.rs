//! Tests for the plans of each kind of run and node.

use super::*;
use crate::setup::service::CommandSpec;
use crate::testing::{node, settings};
use pitstop_domain::cluster::etcd::discovery::Distribution;
use pitstop_domain::{ClusterState, DrainOptions};
use std::time::Duration;

fn plan_input() -> PlanInput {
    let workers = ["worker-1", "worker-2", "worker-3"].map(|name| node(name, "worker"));
    let rows = workers.into_iter().chain([node("cp-1", "control-plane")]);
    PlanInput {
        datastore: crate::setup::datastore::Datastore::Etcd,
        cluster: ClusterState::from_nodes(rows),
        has_ssh: true,
        distribution: None,
        etcd_location: None,
        has_etcd: true,
        settings: settings(),
    }
}

fn request(kind: Kind, nodes: &[&str]) -> Request {
    Request::new(kind, nodes.iter().map(|name| NodeName::from(*name)).collect())
}

#[test]
fn settle_time_depends_on_node_role() {
    let mut input = plan_input();
    input.settings.timing.settle = Duration::from_secs(20);
    input.settings.timing.settle_control_plane = Duration::from_mins(5);
    for (node, secs, prefix) in [("cp-1", 300, "wait 5m"), ("worker-1", 20, "wait 20s")] {
        let plan = plan(&request(Kind::Reboot, &[node]), &input);
        assert_eq!(input.settings.timing.planned_settle_period(&plan), Duration::from_secs(secs), "{node}");
        let settle = plan.steps.iter().find(|step| step.kind == StepKind::Settle).expect("a step");
        assert!(settle.what.starts_with(prefix), "{}", settle.what);
    }
}

#[test]
fn power_cycle_of_control_plane_takes_lock() {
    let kinds = |request: &Request| -> Vec<StepKind> {
        plan(request, &plan_input()).steps.iter().map(|step| step.kind).collect()
    };
    let locked = [StepKind::Lock, StepKind::Power, StepKind::Unlock];
    assert_eq!(kinds(&request(Kind::PowerCycle, &["cp-1"])), locked);
    assert_eq!(kinds(&request(Kind::PowerCycle, &["worker-1"])), [StepKind::Power]);
    let without = Request { lock: LockChoice::Without, ..request(Kind::PowerCycle, &["cp-1"]) };
    assert_eq!(kinds(&without), [StepKind::Power]);
}

#[test]
fn reboot_plan_has_all_steps_in_order() {
    let plan = plan(&request(Kind::Reboot, &["cp-1"]), &plan_input());
    let kinds: Vec<StepKind> = plan.steps.iter().map(|step| step.kind).collect();
    assert_eq!(kinds.len(), 18);
    assert!(kinds.is_sorted(), "{kinds:?}");
    assert!(plan.steps.iter().all(|step| step.not_applicable.is_none()));
    let preflight = &plan.steps[0];
    assert!(preflight.gates.iter().any(|gate| *gate == "etcd-quorum"), "{:?}", preflight.gates);
}

#[test]
fn replace_checks_and_backs_up_before_removal() {
    use StepKind as S;
    let plan_of = |node: &str| plan(&request(Kind::Replace, &[node]), &plan_input());
    let control_plane = plan_of("cp-1");
    let kinds: Vec<S> = control_plane.steps.iter().map(|step| step.kind).collect();
    let leading_steps =
        [S::Preflight, S::Lock, S::Backup, S::Recheck, S::RemoveMember, S::DeleteNode, S::Provision, S::Join];
    assert_eq!(kinds, [&leading_steps[..], &[S::Verify, S::Settle, S::Unlock]].concat());
    assert!(control_plane.steps.iter().all(|step| step.not_applicable.is_none() && !step.timeout.is_zero()));
    let not_applicable = plan_of("worker-1").steps.into_iter().filter(|step| step.not_applicable.is_some());
    assert_eq!(not_applicable.map(|step| step.kind).collect::<Vec<_>>(), [S::Backup, S::RemoveMember]);
}

#[test]
fn etcd_steps_do_not_apply_to_worker() {
    let plan = plan(&request(Kind::Reboot, &["worker-1"]), &plan_input());
    let not_applicable: Vec<StepKind> =
        plan.steps.iter().filter(|step| step.not_applicable.is_some()).map(|step| step.kind).collect();
    assert_eq!(not_applicable, [StepKind::Backup, StepKind::MoveLeader]);
    assert!(!plan.steps[0].gates.iter().any(|gate| gate.as_str().starts_with("etcd")));
}

#[test]
fn backup_uses_distribution_paths() {
    let backup = |distribution| {
        let plan = plan(&request(Kind::Reboot, &["cp-1"]), &PlanInput { distribution, ..plan_input() });
        plan.steps.into_iter().find(|step| step.kind == StepKind::Backup).expect("a step")
    };
    assert!(backup(None).what.contains("archive /etc/kubernetes on cp-1"));
    let k0s = backup(Some(Distribution::K0s));
    assert!(k0s.what.contains("archive /etc/k0s, /var/lib/k0s/pki on cp-1"), "{}", k0s.what);
    assert!(k0s.command.contains("-cf - etc/k0s var/lib/k0s/pki >"), "{}", k0s.command);
}

#[test]
fn treats_unknown_node_as_control_plane() {
    let plan = plan(&request(Kind::Reboot, &["new-1"]), &plan_input());
    assert!(plan.steps.iter().all(|step| step.not_applicable.is_none()));
}

#[test]
fn drains_nodes_sequentially() {
    let plan = plan(&request(Kind::Drain, &["worker-1", "cp-1"]), &plan_input());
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
            (StepKind::WaitForPods, "worker-1"),
            (StepKind::Drain, "worker-1"),
            (StepKind::WorkloadRecovery, "worker-1"),
            (StepKind::WaitForPods, "cp-1"),
            (StepKind::Drain, "cp-1"),
            (StepKind::WorkloadRecovery, "cp-1"),
            (StepKind::Unlock, "cp-1"),
        ]
    );
}

#[test]
fn parallel_drains_share_one_step() {
    let mut req = request(Kind::Drain, &["worker-1", "worker-2", "worker-3"]);
    req.drain.parallel = 2;
    let plan = plan(&req, &plan_input());
    let step =
        plan.steps.iter().find(|step| step.kind == StepKind::Drain && step.node.is_none()).expect("a step");
    assert!(step.what.contains("worker-1, worker-2, worker-3, up to 2 nodes"), "{}", step.what);
    assert_eq!(step.timeout, req.drain.timeout * 2, "two rounds");
}

#[test]
fn never_drains_control_planes_in_parallel() {
    let mut req = request(Kind::Drain, &["cp-1", "worker-1", "cp-2", "worker-2"]);
    req.drain.parallel = 4;

    let steps = plan(&req, &plan_input()).steps;
    let drains: Vec<Option<&str>> = steps
        .iter()
        .filter(|step| step.kind == StepKind::Drain)
        .map(|step| step.node.as_ref().map(NodeName::as_str))
        .collect();
    assert_eq!(drains, [Some("cp-1"), Some("cp-2"), None]);

    req.nodes.truncate(1);
    assert!(
        plan(&req, &plan_input())
            .steps
            .iter()
            .all(|step| step.kind != StepKind::Drain || step.node.is_some())
    );
}

#[test]
fn drain_command_includes_requested_flags() {
    let mut req = request(Kind::Drain, &["worker-1"]);
    req.drain = DrainOptions {
        force: true,
        grace_period: 5,
        timeout: Duration::from_mins(1),
        pod_selector: "app=web".into(),
        ..req.drain
    };
    let plan = plan(&req, &plan_input());
    assert_eq!(
        plan.steps[3].command,
        "kubectl drain worker-1 --ignore-daemonsets --force --grace-period=5 --timeout=60s --pod-selector='app=web'"
    );
}

#[test]
fn backup_notes_missing_ssh() {
    let plan = plan(&request(Kind::Reboot, &["cp-1"]), &PlanInput { has_ssh: false, ..plan_input() });
    let backup = plan.steps.iter().find(|step| step.kind == StepKind::Backup).unwrap();
    assert!(backup.unchecked.iter().any(|note| note.contains("without SSH")), "{:?}", backup.unchecked);
}

#[test]
fn every_step_has_description_command_and_timeout() {
    for kind in [Kind::Cordon, Kind::Uncordon, Kind::Drain, Kind::Reboot, Kind::Snapshot] {
        let nodes: &[&str] = if kind == Kind::Snapshot { &[] } else { &["cp-1"] };
        for step in plan(&request(kind, nodes), &plan_input()).steps {
            assert!(!step.what.is_empty() && !step.command.is_empty() && !step.timeout.is_zero(), "{step:?}");
        }
    }
}

#[test]
fn treats_configured_etcd_host_as_member_when_unreachable() {
    let mut with_etcd_host = plan_input();
    with_etcd_host.cluster.etcd_hosts = ["worker-1".into()].into();
    let gates = |input: &PlanInput| plan(&request(Kind::Reboot, &["worker-1"]), input).steps[0].gates.clone();
    assert!(!gates(&plan_input()).contains(&"etcd-quorum".into()));
    assert!(gates(&with_etcd_host).contains(&"etcd-quorum".into()));
}

#[test]
fn plans_outage_only_if_node_causes_one() {
    let outage_request = |node: &str| Request { outage: true, ..request(Kind::Reboot, &[node]) };
    assert!(plan(&outage_request("cp-1"), &plan_input()).outage, "the only control-plane node");
    assert!(!plan(&outage_request("worker-1"), &plan_input()).outage);
}

#[test]
fn hooks_run_inside_lock_and_not_in_node_runs() {
    let mut input = plan_input();
    let command = |program: &str| {
        Some(CommandSpec { argv: vec![program.to_owned(), "{node}".to_owned()], timeout: Duration::ZERO })
    };
    input.settings.service.before = command("silence");
    input.settings.service.after = command("ring");

    let kinds = |lock| {
        let req = Request { lock, ..request(Kind::Reboot, &["cp-1"]) };
        plan(&req, &input).steps.into_iter().map(|step| step.kind).collect::<Vec<_>>()
    };
    let own = kinds(LockChoice::Take);
    let position = |kind| own.iter().position(|other| *other == kind).expect("a step");
    assert_eq!(position(StepKind::Before), position(StepKind::Lock) + 1);
    assert_eq!(position(StepKind::After) + 1, position(StepKind::Unlock));
    assert!(!kinds(LockChoice::Parent).contains(&StepKind::Before));

    let roll = plan(&request(Kind::Roll, &["worker-1", "worker-2"]), &input);
    let hook_command =
        roll.steps.iter().find(|step| step.kind == StepKind::Before).map(|step| step.command.as_str());
    assert_eq!(hook_command, Some("silence worker-1"));
}

#[test]
fn roll_plan_shows_canary_pause() {
    let options = pitstop_domain::RollOptions {
        canary: true,
        canary_pause: Duration::from_secs(45),
        node_interval: Duration::from_secs(15),
        ..Default::default()
    };
    let nodes = ["worker-1", "worker-2", "worker-3"];
    let plan = plan(&Request { roll: Some(Box::new(options)), ..request(Kind::Roll, &nodes) }, &plan_input());
    let steps: Vec<&Step> = plan.steps.iter().filter(|step| step.kind == StepKind::NodeRun).collect();
    assert!(steps[0].what.ends_with("then wait for confirmation (45s with --yes)"), "{}", steps[0].what);
    assert!(steps[1].what.ends_with("then wait 15s"), "{}", steps[1].what);
}

#[test]
fn unlock_commands_keep_the_lease() {
    for kind in [Kind::Reboot, Kind::Unlock] {
        let plan = plan(&request(kind, &["cp-1"]), &plan_input());
        let command = &plan.steps.last().expect("a step").command;
        let patch = r#"patch lease pitstop --type merge -p '{"spec":{"holderIdentity":null}}'"#;
        assert!(command.ends_with(patch), "{command}");
    }
}
