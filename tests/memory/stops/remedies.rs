//! The block changes after its remedy was chosen.

use super::edits::{STRICT, begin_remedy};
use super::*;
use crate::resolve::fixture::{APP, Fixture, parse_key};
use pitstop::domain::remedy::{Remedy, Targets};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES};

#[tokio::test(start_paused = true)]
async fn diagnosis_refuses_a_pod_or_a_node_that_does_not_exist() {
    let fixture = Fixture::with_app(STRICT);
    for targets in [Targets::Named(vec!["other".into()]), Targets::OnNode("worker-9".into())] {
        let diagnosis = diagnose_budget(&fixture.env.backends.cluster, &parse_key(APP), &targets).await;
        assert_eq!(diagnosis.map(drop).map_err(|failure| failure.kind), Err(FailureKind::NotFound));
    }
}

#[tokio::test(start_paused = true)]
async fn workload_that_cannot_be_read_is_not_surged() {
    let fixture = Fixture::with_app(STRICT);
    fixture.cordon_node_of("shop", "app");
    let request = Request::from_resolution(fixture.choose(APP, Remedy::Surge).await);
    let prepared = User::new(&fixture.env.backends).prepare(&request).await.expect("a plan");
    inject(&fixture.env, "get", "deployments*", Effect::Fail(400));
    let run = User::new(&fixture.env.backends).begin_prepared(&prepared).await.expect("a run");
    assert!(stop_of(&run.finish().await.0).is_some());
    assert_eq!(fixture.write_requests(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn remedy_that_does_not_apply_changes_nothing() {
    for remedy in [Remedy::OutOfService, Remedy::AllowUnhealthy, Remedy::DeleteUnready] {
        let fixture = Fixture::with_app(STRICT);
        fixture.cordon_node_of("shop", "app");
        let mut resolution = fixture.choose(APP, Remedy::Relax).await;
        resolution.remedy = remedy;
        let run = User::new(&fixture.env.backends);
        let (view, _) =
            run.begin_despite_refusals(&Request::from_resolution(resolution)).await.finish().await;
        assert_stop(&view, StepKind::Diagnose, FailureKind::Denied);
        assert_eq!(fixture.write_requests(), [""; 0], "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_returns_is_not_marked_out_of_service() {
    let fixture = Fixture::with_app(
        "kind = 'StatefulSet', replicas = 2, spread = true, budget = { max_unavailable = 1 }",
    );
    let node = fixture.cordon_node_of("shop", "app");
    fixture.env.sim.act(Action::MachineOff { node: node.clone() }).await;
    sleep(Duration::from_mins(7)).await;
    let request = Request::from_resolution(fixture.choose(APP, Remedy::OutOfService).await);
    slow_down(&fixture.env, "get", "nodes");
    let mut run = User::new(&fixture.env.backends).begin(&request).await;
    run.wait_for_step(StepKind::Remedy).await;
    // The step cannot read the node until the machine has booted.
    let outage = Rule::always(requests("get", "nodes"), Effect::Fail(503));
    fixture.env.sim.faults().add(Rule { duration: Some(Duration::from_secs(45)), ..outage });
    fixture.env.sim.act(Action::MachineOn { node: node.clone() }).await;
    assert_stop(&run.finish().await.0, StepKind::Remedy, FailureKind::Denied);
    let node = fixture.env.sim.store().get(&NODES, "", &node).expect("the node");
    assert!(!node["spec"]["taints"].to_string().contains("out-of-service"));
}

#[tokio::test(start_paused = true)]
async fn typed_name_does_not_overrule_a_machine_that_responds() {
    let fixture = Fixture::with_app(
        "kind = 'StatefulSet', replicas = 2, spread = true, budget = { max_unavailable = 1 }",
    );
    let node = fixture.cordon_node_of("shop", "app");
    fixture.env.sim.act(Action::MachineOff { node: node.clone() }).await;
    sleep(Duration::from_mins(7)).await;
    let request = Request::from_resolution(fixture.choose(APP, Remedy::OutOfService).await);

    let dead_kubelet = serde_json::from_value(serde_json::json!({"component": "kubelet"})).expect("a fault");
    fixture.env.sim.host(&node).expect("a host").update_faults(|faults| faults.breaks_at_boot = dead_kubelet);
    fixture.env.sim.act(Action::MachineOn { node: node.clone() }).await;
    sleep(Duration::from_mins(1)).await;

    let user =
        User::new(&fixture.env.backends).confirming(pitstop::domain::Confirmation::Typed(node.clone()));
    assert_stop(
        &user.automatic(true).begin(&request).await.finish().await.0,
        StepKind::Remedy,
        FailureKind::Identity,
    );
    let node = fixture.env.sim.store().get(&NODES, "", &node).expect("the node");
    assert!(!node["spec"]["taints"].to_string().contains("out-of-service"));
}

#[tokio::test(start_paused = true)]
async fn eviction_that_is_rejected_reverts_the_relaxed_pdb() {
    for code in [401, 429] {
        let fixture = Fixture::with_app(STRICT);
        let spec = fixture.budget_spec(APP);
        slow_down(&fixture.env, "patch", "poddisruptionbudgets");
        let run = begin_remedy(&fixture, Remedy::Relax).await;
        inject(&fixture.env, "create", "pods/eviction", Effect::Fail(code));

        let stop = stop_of(&run.finish().await.0);
        assert!(matches!(stop, Some((StepKind::Remedy, _))), "{code}: {stop:?}");
        assert_eq!(fixture.budget_spec(APP), spec, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn relax_evicts_no_second_pod_while_the_first_is_missing() {
    let fixture = Fixture::with_app(
        "kind = 'Deployment', replicas = 8, start = '3h', budget = { max_unavailable = 0 }",
    );
    fixture.cordon_node_of("shop", "app");
    let resolution = fixture.diagnose(APP).await.choose_all(Remedy::Relax);
    assert!(resolution.targets.len() > 1);
    let run = User::new(&fixture.env.backends).begin(&Request::from_resolution(resolution)).await;
    let (view, _) = run.finish().await;
    assert_stop(&view, StepKind::Remedy, FailureKind::Timeout);
    assert_eq!(count_writes(&fixture.env, "create", "/eviction"), 1);
}

#[tokio::test(start_paused = true)]
async fn restart_that_exceeds_its_progress_deadline_is_rolled_back() {
    let fixture =
        Fixture::with_app("kind = 'Deployment', replicas = 1, start = '3h', budget = { min_available = 1 }");
    let deadline = |app: &mut Value| app["spec"]["progressDeadlineSeconds"] = json!(60);
    let before = fixture.env.sim.store().modify(&DEPLOYMENTS, "shop", "app", deadline).expect("the object");
    let stop = stop_of(&begin_remedy(&fixture, Remedy::Restart).await.finish().await.0);
    assert!(matches!(stop, Some((StepKind::Remedy, _))), "{stop:?}");
    let stamp = |app: &Value| {
        app["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"].clone()
    };
    assert_eq!(stamp(&fixture.object(&DEPLOYMENTS, APP)), stamp(&before));
}

#[tokio::test(start_paused = true)]
async fn wait_ends_once_it_cannot_help() {
    type Change = fn(&Fixture);
    let tighten: Change =
        |fixture| fixture.modify_budget(APP, |pdb| pdb["spec"]["maxUnavailable"] = json!(0));
    let forbid: Change = |fixture| inject(&fixture.env, "get", "poddisruptionbudgets", Effect::Forbid);
    for (change, kind) in [(tighten, FailureKind::Denied), (forbid, FailureKind::Forbidden)] {
        let fixture = Fixture::with_app(
            "kind = 'Deployment', replicas = 2, spread = true, start = '5m', budget = { max_unavailable = 1 }",
        );
        let name = fixture.pods("shop", "app")[1]["metadata"]["name"].as_str().expect("a name").to_owned();
        fixture.cordon_node_of("shop", "app");
        fixture.env.sim.act(Action::DeletePod { namespace: "shop".into(), name }).await;
        sleep(Duration::from_secs(10)).await;

        let request = Request::from_resolution(fixture.choose(APP, Remedy::Wait).await);
        let mut run = User::new(&fixture.env.backends).begin(&request).await;
        run.follow_for(Duration::from_secs(10)).await;
        // The test's own edit changes the setting.
        fixture.env.excuse("report/setting");
        change(&fixture);
        assert_stop(&run.finish().await.0, StepKind::Remedy, kind);
    }
}

#[tokio::test(start_paused = true)]
async fn edit_that_a_new_policy_denies_is_not_made() {
    let fixture = Fixture::with_app(STRICT);
    fixture.cordon_node_of("shop", "app");
    let request = Request::from_resolution(fixture.choose(APP, Remedy::Relax).await);
    slow_down(&fixture.env, "get", "poddisruptionbudgets");
    let mut run = User::new(&fixture.env.backends).begin(&request).await;
    run.wait_for_step(StepKind::Remedy).await;

    let matching = requests("patch", "poddisruptionbudgets");
    let policy = json!({"name": "rules.example", "message": "against the rules", "matching": matching});
    fixture.env.sim.faults().add_webhook(serde_json::from_value(policy).expect("a webhook"));
    assert_stop(&run.finish().await.0, StepKind::Remedy, FailureKind::Denied);
    assert_eq!(fixture.write_requests(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn surging_drain_evicts_nothing_if_it_cannot_read_or_scale_the_workload() {
    let cases = [
        ("get", "deployments", Effect::Fail(400)),
        ("list", "horizontalpodautoscalers", Effect::Fail(400)),
        ("list", "horizontalpodautoscalers", Effect::Forbid),
        ("patch", "deployments/scale", Effect::Forbid),
    ];
    for (verb, resource, effect) in cases {
        let fixture = Fixture::with_app(STRICT);
        let mut reboot = request(Kind::Reboot, &fixture.app_nodes()[0]);
        reboot.drain.surge = true;
        reboot.drain.timeout = Duration::from_secs(30);
        let run = begin_until(&fixture.env, &reboot, StepKind::Drain).await;
        inject(&fixture.env, verb, resource, effect);

        let stop = stop_of(&proceed(run).await);
        assert!(matches!(stop, Some((StepKind::Drain, _))), "{verb} {resource}: {stop:?}");
        assert_eq!(
            (fixture.replicas(APP), count_writes(&fixture.env, "create", "/shop/pods/")),
            (json!(1), 0)
        );
    }
}
