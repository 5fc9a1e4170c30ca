//! A remedy cannot be diagnosed, applied, awaited or undone.

use super::edits::{STRICT, begin_remedy};
use super::*;
use crate::resolve::fixture::{APP, Fixture, parse_key};
use pitstop::domain::remedy::{Remedy, Targets};
use pitstop::engine::resolve::{diagnose_budget, fetch_budget_facts, list_blocks};
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, POD_DISRUPTION_BUDGETS, PODS};

pub(super) async fn choose(fixture: &Fixture, remedy: Remedy) -> Request {
    fixture.cordon_node_of("shop", "app");
    Request::from_resolution(fixture.choose(APP, remedy).await)
}

pub(super) fn give_replicas_to_helm(env: &TestEnv) {
    let managed = json!([{
        "manager": "helm", "operation": "Apply", "apiVersion": "apps/v1",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}},
    }]);
    let adopt = |app: &mut Value| app["metadata"]["managedFields"] = managed;
    env.sim.store().modify(&DEPLOYMENTS, "shop", "app", adopt).expect("the Deployment");
}

#[tokio::test(start_paused = true)]
async fn name_that_matches_nothing_is_not_reported_as_unblocked() {
    let fixture = Fixture::with_app(STRICT);
    let cluster = &fixture.env.backends.cluster;
    let diagnosis = diagnose_budget(cluster, &parse_key("shop/other"), &Targets::Inferred).await;
    let blocks = list_blocks(cluster, Some(&"worker-9".into())).await;
    assert_eq!(
        [diagnosis.err(), blocks.err()].map(|failure| failure.map(|it| it.kind)),
        [Some(FailureKind::NotFound); 2]
    );
}

#[tokio::test(start_paused = true)]
async fn diagnosis_records_a_failed_node_list() {
    let fixture = Fixture::with_app(STRICT);
    inject(&fixture.env, "list", "nodes", Effect::Fail(400));
    let facts = fetch_budget_facts(&fixture.env.backends.cluster, &parse_key(APP), &Targets::Inferred).await;
    assert!(facts.expect("facts").cluster.is_err());
}

#[tokio::test(start_paused = true)]
async fn remedy_without_its_diagnosis_changes_nothing_that_it_cannot() {
    type Alter = fn(&mut pitstop::domain::remedy::Resolution);
    let cases: [Alter; 2] = [|it| it.remedy = Remedy::Capacity, |it| it.targets.clear()];
    for alter in cases {
        let fixture = Fixture::with_app(STRICT);
        let request = choose(&fixture, Remedy::Relax).await;
        let run = begin_altered(&fixture.env, &request, |plan, _| {
            omit(plan, &[StepKind::Diagnose]);
            alter(plan.resolve.as_mut().expect("a remedy"));
        });
        assert_stop(&run.await.finish().await.0, StepKind::Remedy, FailureKind::Denied);
        assert_eq!(fixture.write_requests(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_stops_if_its_replacement_has_become_unschedulable() {
    let fixture =
        Fixture::with_app("kind = 'Deployment', replicas = 3, spread = true, budget = { min_available = 3 }");
    let request = choose(&fixture, Remedy::Relax).await;
    let cordon_all = |_: &mut Plan, _: &mut Backends| {
        (1..=4).for_each(|number| fixture.cordon(&format!("worker-{number}")));
    };
    slow_down(&fixture.env, "get", "poddisruptionbudgets");
    assert_stop(
        &begin_altered(&fixture.env, &request, cordon_all).await.finish().await.0,
        StepKind::Diagnose,
        FailureKind::Denied,
    );
    assert_eq!(fixture.write_requests(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn machine_that_cannot_be_checked_is_marked_only_after_a_typed_confirmation() {
    for is_typed in [false, true] {
        let mut fixture = Fixture::with_app(
            "kind = 'StatefulSet', replicas = 2, spread = true, budget = { max_unavailable = 1 }",
        );
        let node = fixture.cordon_node_of("shop", "app");
        fixture.env.sim.act(Action::MachineOff { node: node.clone() }).await;
        sleep(Duration::from_mins(7)).await;
        let request = Request::from_resolution(fixture.choose(APP, Remedy::OutOfService).await);
        fixture.env.backends.hosts = None;
        let confirmation =
            if is_typed { Confirmation::Typed(node.clone()) } else { pitstop_testkit::user::YES };
        let (view, _) = User::new(&fixture.env.backends)
            .confirming(confirmation)
            .begin_despite_refusals(&request)
            .await
            .finish()
            .await;
        let taints =
            fixture.env.sim.store().get(&NODES, "", &node).expect("the node")["spec"]["taints"].to_string();
        assert_eq!(taints.contains("out-of-service"), is_typed, "{}", describe_run(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_can_be_stopped_while_it_waits_for_another_or_for_its_pods() {
    let app = |name| {
        format!(
            "{{ namespace = 'shop', name = '{name}', kind = 'Deployment', replicas = 2, start = '2m', budget = {{ min_available = 2 }} }}"
        )
    };
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\nworkload = [{}, {}]\n",
        app("app"),
        app("other")
    );
    let fixture = Fixture { env: TestEnv::new(&scenario) };
    let request = choose(&fixture, Remedy::Relax).await;
    let mut first = User::new(&fixture.env.backends).begin(&request).await;
    first.wait_for_step(StepKind::WorkloadRecovery).await;
    first.follow_for(Duration::from_secs(1)).await;
    fixture.cordon_node_of("shop", "other");
    let request = Request::from_resolution(fixture.choose("shop/other", Remedy::Relax).await);
    let mut second = User::new(&fixture.env.backends).op(2).begin(&request).await;
    second.follow_for(Duration::from_secs(10)).await;

    for run in [second, first] {
        run.run.cancel.cancel();
        let (view, _) = run.finish().await;
        assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    }
    assert_eq!(count_writes(&fixture.env, "create", "/eviction"), 1);
}

#[tokio::test(start_paused = true)]
async fn remedy_for_a_drain_that_never_cordons_changes_nothing() {
    let mut fixture = Fixture::with_app(STRICT);
    fixture.env.backends.settings.timing.poll = Duration::from_secs(30);
    let mut request = choose(&fixture, Remedy::Surge).await;
    request.resolve.as_mut().expect("a remedy").awaits_cordon = true;
    fixture.env.sim.act(Action::Uncordon { node: request.nodes[0].to_string() }).await;
    let (view, _) = User::new(&fixture.env.backends).begin(&request).await.finish().await;
    assert_eq!(
        (stop_of(&view).map(|(_, kind)| kind), fixture.replicas(APP)),
        (Some(FailureKind::Timeout), json!(1))
    );
}

#[tokio::test(start_paused = true)]
async fn surge_ahead_of_an_update_ends_if_that_stands_still_or_cannot_be_read() {
    use pitstop::domain::remedy::PendingNodes;

    for effect in [None, Some(Effect::Fail(400))] {
        let fixture = Fixture::with_app("kind = 'Deployment', replicas = 1, budget = { min_available = 1 }");
        let cluster = &fixture.env.backends.cluster;
        let rows = cluster.list_node_objects().await.expect("nodes");
        let pending =
            PendingNodes::new(rows.iter().map(|row| (&row.name, row.version.as_str(), row.boot_id.as_str())));
        let analysis =
            pitstop::engine::resolve::diagnose_ahead(cluster, &parse_key(APP), &Targets::Inferred, pending)
                .await;
        let request = Request::from_resolution(analysis.expect("a diagnosis").choose(Remedy::Surge));
        let mut run = User::new(&fixture.env.backends).begin(&request).await;
        run.follow_for(Duration::from_mins(1)).await;
        assert_eq!(fixture.replicas(APP), 2);
        // An outage alone does not end it.
        fixture
            .env
            .sim
            .faults()
            .set_connection_for(pitstop::sim::api::faults::Connection::Down, Duration::from_secs(40));
        run.follow_for(Duration::from_mins(1)).await;
        if let Some(effect) = effect.clone() {
            inject(&fixture.env, "get", "nodes", effect);
        }

        run.abandon();
        run.wait_for_end().await;
        let outcome = run.outcome(StepKind::Remedy);
        assert!(
            matches!((outcome, effect), (Outcome::Warned(_), None) | (Outcome::Failed(_), Some(_))),
            "{outcome:?}"
        );
        assert_eq!(fixture.replicas(APP), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn restart_that_is_stuck_stays_on_record_until_it_is_rolled_back() {
    let fixture =
        Fixture::with_app("kind = 'Deployment', replicas = 1, start = '3h', budget = { min_available = 1 }");
    let mut run = begin_remedy(&fixture, Remedy::Restart).await;
    run.follow_for(Duration::from_secs(5)).await;
    let stuck = |app: &mut Value| {
        app["spec"]["paused"] = json!(true);
        app["status"]["conditions"] =
            json!([{"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}]);
        (app["status"]["replicas"], app["status"]["updatedReplicas"]) = (json!(2), json!(1));
    };
    let view = finish_despite(run, async || {
        drop(fixture.env.sim.store().modify(&DEPLOYMENTS, "shop", "app", stuck));
    })
    .await;
    assert_stop(&view, StepKind::Remedy, FailureKind::Refused);
    assert_eq!(view.temporary_changes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn pod_that_becomes_ready_is_not_deleted_as_unready() {
    let fixture =
        Fixture::with_app("kind = 'Deployment', replicas = 2, spread = true, budget = { min_available = 2 }");
    let healthy = fixture.pods("shop", "app").remove(0);
    let name = healthy["metadata"]["name"].as_str().expect("a name");
    fixture.env.sim.act(Action::Crash { namespace: "shop".into(), name: name.into() }).await;
    sleep(Duration::from_mins(5)).await;
    slow_down(&fixture.env, "get", "pods");
    let mut run = begin_remedy(&fixture, Remedy::DeleteUnready).await;
    run.follow_for(during_request(1)).await;
    let recover = |pod: &mut Value| pod["status"] = healthy["status"].clone();
    let view =
        finish_despite(run, async || drop(fixture.env.sim.store().modify(&PODS, "shop", name, recover)))
            .await;
    assert_stop(&view, StepKind::Remedy, FailureKind::Refused);
    assert_eq!(count_writes(&fixture.env, "delete", "/pods/"), 0);
}

#[tokio::test(start_paused = true)]
async fn surge_needs_only_the_scale_subresource() {
    for index in 0..2 {
        let fixture = Fixture::with_app(STRICT);
        slow_down(&fixture.env, "patch", "deployments/scale");
        let mut run = begin_remedy(&fixture, Remedy::Surge).await;
        run.follow_for(during_request(index * 4)).await;
        inject(&fixture.env, "get", "deployments", Effect::Forbid);
        let (view, _) = run.finish().await;
        assert_eq!(
            (fixture.replicas(APP), view.temporary_changes.len()),
            (json!(1), 0),
            "{}",
            describe_run(&view)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn field_that_cannot_be_returned_stays_on_record() {
    let fixture = Fixture::with_app(STRICT);
    give_replicas_to_helm(&fixture.env);
    let mut run = begin_remedy(&fixture, Remedy::Surge).await;
    run.follow_for(Duration::from_secs(5)).await;
    inject(&fixture.env, "patch", "deployments", Effect::Hang);
    let (view, _) = run.finish().await;
    assert_eq!(
        (view.state, view.temporary_changes.len(), fixture.replicas(APP)),
        (RunState::Failed, 1, json!(1))
    );
}

#[tokio::test(start_paused = true)]
async fn drain_that_fails_also_reports_the_count_that_it_cannot_restore() {
    let fixture = Fixture::with_app(STRICT);
    let mut drain = request(Kind::Drain, &fixture.app_nodes()[0]);
    drain.drain.surge = true;
    let mut run = User::new(&fixture.env.backends).begin(&drain).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(15)).await;
    inject(&fixture.env, "patch", "deployments/scale", Effect::Forbid);
    inject(&fixture.env, "create", "pods/eviction", Effect::Fail(401));
    let (view, _) = run.finish().await;
    assert_stop(&view, StepKind::Drain, FailureKind::Unauthorized);
    assert_eq!(view.temporary_changes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn surge_stays_on_record_if_its_later_managers_cannot_be_read() {
    let fixture = Fixture::with_app(STRICT);
    let mut run = begin_remedy(&fixture, Remedy::Surge).await;
    run.follow_for(Duration::from_secs(5)).await;
    inject(&fixture.env, "get", "deployments", Effect::Fail(400));
    let (view, _) = run.finish().await;
    assert_eq!((view.state, view.temporary_changes.len()), (RunState::Failed, 1));
}

#[tokio::test(start_paused = true)]
async fn pdb_that_becomes_unreadable_is_never_relaxed_without_a_record() {
    // Each case lets one more read of the PDB pass.
    for index in 0..6 {
        let fixture = Fixture::with_app(STRICT);
        slow_down(&fixture.env, "get", "poddisruptionbudgets");
        let mut run = begin_remedy(&fixture, Remedy::Relax).await;
        run.follow_for(during_request(index)).await;
        inject(&fixture.env, "get", "poddisruptionbudgets", Effect::Fail(400));
        let (view, _) = run.finish().await;
        let is_relaxed = fixture.budget_spec(APP)["minAvailable"] != 1;
        assert!(
            view.state == RunState::Failed && (!is_relaxed || view.temporary_changes.len() == 1),
            "{index}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn diagnosis_of_a_job_fails_while_jobs_cannot_be_listed() {
    let fixture = Fixture::with_app("kind = 'Job', replicas = 1, budget = { min_available = 1 }");
    fixture.cordon_node_of("shop", "app");
    inject(&fixture.env, "list", "jobs", Effect::Fail(503));
    let diagnosis = diagnose_budget(&fixture.env.backends.cluster, &parse_key(APP), &Targets::Inferred).await;
    assert!(diagnosis.is_err_and(|failure| failure.kind.is_transient()));

    // A role that may not list them still gets a diagnosis.
    fixture.env.sim.faults().clear();
    inject(&fixture.env, "list", "jobs", Effect::Forbid);
    assert!(
        diagnose_budget(&fixture.env.backends.cluster, &parse_key(APP), &Targets::Inferred).await.is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn pdb_that_cannot_allow_exactly_one_eviction_is_not_relaxed() {
    let fixture = Fixture::with_app(STRICT);
    let request = choose(&fixture, Remedy::Relax).await;
    let add_second_pdb = |plan: &mut Plan, _: &mut Backends| {
        omit(plan, &[StepKind::Diagnose]);
        let second =
            json!({"metadata": {"name": "second", "namespace": "shop"}, "spec": fixture.budget_spec(APP)});
        fixture.env.sim.store().create(&POD_DISRUPTION_BUDGETS, second).expect("a PDB");
    };
    slow_down(&fixture.env, "get", "poddisruptionbudgets");
    let run = begin_altered(&fixture.env, &request, add_second_pdb).await;
    assert_stop(&run.finish().await.0, StepKind::Remedy, FailureKind::Denied);
    assert_eq!(fixture.write_requests(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn surging_drain_stops_if_a_new_policy_denies_scaling_and_restarting() {
    let fixture = Fixture::with_app(STRICT);
    let mut reboot = request(Kind::Reboot, &fixture.app_nodes()[0]);
    reboot.drain.surge = true;
    let run = begin_until(&fixture.env, &reboot, StepKind::Drain).await;
    let policy =
        json!({"name": "rules.example", "message": "no", "matching": requests("patch", "deployments*")});
    fixture.env.sim.faults().add_webhook(serde_json::from_value(policy).expect("a webhook"));
    assert_stop(&proceed(run).await, StepKind::Drain, FailureKind::Denied);
    assert_eq!(count_writes(&fixture.env, "create", "/shop/pods/"), 0);
}

#[tokio::test(start_paused = true)]
async fn remedy_can_be_stopped_while_it_cannot_read_its_pods() {
    let fixture = Fixture::with_app(STRICT);
    slow_down(&fixture.env, "list", "pods");
    let mut run = begin_remedy(&fixture, Remedy::Relax).await;
    run.wait_for_step(StepKind::WorkloadRecovery).await;
    run.follow_for(during_request(0)).await;
    run.run.cancel.cancel();
    assert_eq!(
        (run.finish().await.0.state, &fixture.budget_spec(APP)["minAvailable"]),
        (RunState::Interrupted, &json!(1))
    );
}
