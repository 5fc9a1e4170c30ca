//! Each check stops a run if its evidence is missing or shows a fault.

use super::*;
use pitstop::domain::{Failure, GateId, Stamp, Verdict};
use pitstop::engine::gate::evaluate_checks;
use pitstop::engine::{CheckPurpose, Checkpoint, GateInput};
use pitstop::sim::store::resources::NODES;
use std::collections::BTreeSet;

const BEFORE: CheckPurpose =
    CheckPurpose::Before { run: None, is_locked: false, lock: LockChoice::Take, outage: false };

type Case = (GateId, fn(&mut GateInput), Verdict);

fn lost<T>() -> Result<T, Failure> {
    Err(Failure::new(FailureKind::Unreachable, "no response"))
}

fn verdict(input: &GateInput, id: &GateId) -> Option<Verdict> {
    evaluate_checks(input).into_iter().find(|gate| gate.name == *id).map(|gate| gate.verdict)
}

/// Asserts that each check allows progress on `input`, and has its verdict once the case has changed that.
#[track_caller]
fn assert_verdicts(input: &GateInput, cases: &[Case]) {
    for (index, (id, change, expected)) in cases.iter().enumerate() {
        let before = verdict(input, id);
        assert!(
            before.as_ref().is_some_and(Verdict::allows_progress),
            "{index}: {id} is {before:?} at first"
        );
        let mut changed = input.clone();
        change(&mut changed);
        assert_eq!(verdict(&changed, id), Some(expected.clone()), "{index}: {id}");
    }
}

fn after_boot() -> Box<Checkpoint> {
    let mut checkpoint = Checkpoint::default();
    checkpoint.boot.boot_before = Some("earlier".into());
    Box::new(checkpoint)
}

#[tokio::test(start_paused = true)]
async fn checks_of_the_cluster_need_their_evidence() {
    let env = TestEnv::new(HA);
    let input = GateInput::fetch_for_check(&env.backends, None).await;
    let remove_members = |input: &mut GateInput| {
        input.etcd.as_mut().expect("etcd").second.as_mut().expect("a view").members.clear();
    };
    let repeat_address = |input: &mut GateInput| {
        let addresses = input.service_addresses.as_mut().expect("addresses");
        addresses.push(addresses[0].clone());
    };
    let cases: [Case; 5] = [
        (GateId::Claims, |input| input.claims = Some(lost()), Verdict::Unknown),
        (GateId::EtcdHealthy, remove_members, Verdict::Unknown),
        (GateId::ApiEndpoints, repeat_address, Verdict::Failed),
        (
            GateId::Api,
            |input| input.dead_endpoint = lost::<()>().err().map(|it| ("lb:6443".into(), it)),
            Verdict::Failed,
        ),
        (GateId::Locks, |input| input.actors = vec![lost()], Verdict::Unknown),
    ];
    assert_verdicts(&input, &cases);
}

#[tokio::test(start_paused = true)]
async fn host_without_a_boot_id_is_not_identified() {
    let env = TestEnv::new(HA);
    let input = GateInput::fetch(&env.backends, Some(&"worker-1".into()), BEFORE).await;
    let forget = |input: &mut GateInput| {
        input.host.as_mut().expect("a host").as_mut().expect("its facts").boot_id.clear();
    };
    assert_verdicts(&input, &[(GateId::HostIdentity, forget, Verdict::Unknown)]);
}

#[tokio::test(start_paused = true)]
async fn return_of_a_node_needs_its_host_and_the_hashes() {
    let env = TestEnv::new(HA);
    let purpose =
        CheckPurpose::Return { checkpoint: after_boot(), steady: None, concurrent: BTreeSet::new() };
    let mut input = GateInput::fetch(&env.backends, Some(&"cp-2".into()), purpose).await;
    input.fetch_hashes(&env.backends).await;
    let cases: [Case; 4] = [
        (GateId::BootId, |input| input.host = Some(lost()), Verdict::Unknown),
        (GateId::BootId, |input| input.host = None, Verdict::Unknown),
        (GateId::EtcdHash, |input| input.hash = Some(lost()), Verdict::Unknown),
        (GateId::EtcdHash, |input| (input.hash, input.etcd) = (None, None), Verdict::Unknown),
    ];
    assert_verdicts(&input, &cases);
}

#[tokio::test(start_paused = true)]
async fn node_that_was_not_ready_since_its_return_has_not_settled() {
    let env = TestEnv::new(HA);
    for (returned, expected) in
        [(pitstop::backend::clock::now(), Verdict::Passed), (Stamp(0), Verdict::Failed)]
    {
        let mut checkpoint = after_boot();
        checkpoint.boot.returned = Some(returned);
        let purpose = CheckPurpose::Settle { checkpoint, concurrent: BTreeSet::new() };
        let input = GateInput::fetch(&env.backends, Some(&"worker-1".into()), purpose).await;
        assert_eq!(verdict(&input, &GateId::Node), Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn pressure_on_another_node_holds_the_run() {
    let env = TestEnv::new(HA);
    let pressure = |node: &mut Value| {
        let conditions = node["status"]["conditions"].as_array_mut().expect("conditions");
        conditions.retain(|condition| condition["type"] != "PIDPressure");
        conditions.push(json!({"type": "PIDPressure", "status": "True"}));
    };
    env.sim.store().modify(&NODES, "", "worker-2", pressure).expect("the node");
    let purpose = CheckPurpose::Settle { checkpoint: after_boot(), concurrent: BTreeSet::new() };
    let input = GateInput::fetch(&env.backends, Some(&"worker-1".into()), purpose).await;
    assert_eq!(verdict(&input, &GateId::Steady), Some(Verdict::Failed));
}

#[tokio::test(start_paused = true)]
async fn machine_is_lost_only_if_it_is_silent_while_others_respond() {
    let env = TestEnv::new("minimal");
    let row = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    let doubt =
        async || pitstop::engine::gate::verify_still_lost(&env.backends, &row).await.err().map(|it| it.kind);
    assert_eq!(doubt().await, Some(FailureKind::Identity));

    env.sim.act(Action::MachineOff { node: "worker-1".into() }).await;
    assert_eq!(doubt().await, None);

    for node in ["worker-2", "cp-1"] {
        env.sim.act(Action::MachineOff { node: node.into() }).await;
    }
    assert_eq!(doubt().await, Some(FailureKind::Unexpected));
}

#[tokio::test(start_paused = true)]
async fn node_run_needs_the_node_list_and_a_ready_control_plane() {
    use pitstop::domain::run::guard::{GuardInput, check_node_run};

    let check = async |scenario: &str| {
        let env = TestEnv::new(scenario);
        let facts = pitstop::engine::PlanInput::fetch(&env.backends).await.expect("facts");
        check_node_run(&"worker-1".into(), GuardInput::from_cluster(&facts.cluster), false).is_ok()
    };
    assert!(check(HA).await);
    assert!(!check(&format!("{HA}node = [{{ name = 'cp-2', lost = '7m' }}]\n")).await);
    assert!(check_node_run(&"worker-1".into(), GuardInput::default(), false).is_err());
}

#[tokio::test(start_paused = true)]
async fn member_of_a_cluster_that_is_no_longer_monitored_has_not_returned() {
    let env = TestEnv::new(HA);
    let mut checkpoint = after_boot();
    let member = json!({"id": 1, "index": 1, "revision": 1, "cluster": "events"});
    checkpoint.etcd.other_members = vec![serde_json::from_value(member).expect("a member")];
    let purpose = CheckPurpose::Return { checkpoint, steady: None, concurrent: BTreeSet::new() };
    let input = GateInput::fetch(&env.backends, Some(&"cp-2".into()), purpose).await;
    assert_eq!(verdict(&input, &GateId::EtcdMember), Some(Verdict::Unknown));
}

#[tokio::test(start_paused = true)]
async fn member_is_not_removed_unless_its_node_is_known() {
    let env = TestEnv::new(&format!("{HA}node = [{{ name = 'cp-2', lost = '7m' }}]\n"));
    let purpose = CheckPurpose::Loss { run: None, is_locked: false, lock: LockChoice::Take };
    let input = GateInput::fetch(&env.backends, Some(&"cp-2".into()), purpose).await;
    let forget = |input: &mut GateInput| {
        input.etcd.as_mut().expect("etcd").second.as_mut().expect("a view").members[1].node = None;
    };
    assert_verdicts(&input, &[(GateId::EtcdQuorum, forget, Verdict::Unknown)]);
}

#[tokio::test(start_paused = true)]
async fn node_that_a_tool_has_left_after_a_failure_is_not_offered_an_uncordon() {
    let node = "{ name = 'worker-2', cordoned = true, annotations = { 'machineconfiguration.openshift.io/state' = 'Degraded' } }";
    let env = TestEnv::new(&format!("{HA}node = [{node}]\n"));
    let gates = evaluate_checks(&GateInput::fetch_for_check(&env.backends, None).await);
    let gate = gates.iter().find(|gate| gate.name == GateId::Cordons).expect("the check");
    let hint = gate.offenders[0].hint.as_deref().expect("a hint");
    assert!(!hint.contains("uncordon") && hint.contains("describe node worker-2"), "{hint}");
}

#[tokio::test(start_paused = true)]
async fn node_has_not_returned_without_its_dns_cache() {
    let cache = "workload = [{ kind = 'DaemonSet', namespace = 'kube-system', name = 'node-local-dns' }]\n";
    let env = TestEnv::new(&format!("{HA}{cache}"));
    for expected in [Verdict::Passed, Verdict::Failed] {
        let purpose =
            CheckPurpose::Return { checkpoint: after_boot(), steady: None, concurrent: BTreeSet::new() };
        let input = GateInput::fetch(&env.backends, Some(&NODE.into()), purpose).await;
        assert_eq!(verdict(&input, &GateId::Dns), Some(expected));
        env.sim.act(Action::Crash { namespace: "kube-system".into(), name: "node-local-dns*".into() }).await;
        sleep(Duration::from_secs(30)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn host_checks_are_unknown_if_the_query_fails() {
    let check = async |env: &TestEnv| {
        let input = GateInput::fetch(&env.backends, Some(&NODE.into()), BEFORE).await;
        let rows = vec![env.backends.cluster.fetch_node(&NODE.into()).await.expect("the node")];
        pitstop::engine::gate::host_access(&env.backends, &input, rows, &[], Duration::from_mins(1)).await
    };
    let mut env = TestEnv::new("minimal");
    super::scripted::script(&env, NODE, "pitstop-next-boot", pitstop::sim::host::Misbehavior::Exits(1));
    assert_eq!(check(&env).await.next_boots.gate(Stamp(0)).map(|gate| gate.verdict), Some(Verdict::Unknown));
    env.backends.hosts = None;
    assert_eq!(check(&env).await.access.verdict, Verdict::Unknown);
}

#[tokio::test(start_paused = true)]
async fn check_that_lacks_an_address_does_not_show_that_a_machine_is_lost() {
    let mut env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\nnode = [{ name = 'worker-1', lost = '7m' }]\n",
    );
    let argv = vec!["true".into(), "{address}".into()];
    env.backends.settings.service.replace.check =
        Some(pitstop::engine::CommandSpec { argv, timeout: Duration::from_mins(1) });
    env.sim
        .store()
        .modify(&NODES, "", NODE, |node| node["status"]["addresses"] = json!([]))
        .expect("the node");
    let purpose = CheckPurpose::Loss { run: None, is_locked: false, lock: LockChoice::Take };
    let input = GateInput::fetch(&env.backends, Some(&NODE.into()), purpose).await;
    assert!(matches!(input.loss.expect("evidence").check, Some(Err(_))));
}
