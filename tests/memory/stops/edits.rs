//! Another client edits the object that a remedy changes. Its edit always stands.

use super::*;
use crate::resolve::fixture::{APP, Fixture};
use pitstop::domain::remedy::Remedy;
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, POD_DISRUPTION_BUDGETS};

pub(super) const STRICT: &str =
    "kind = 'Deployment', replicas = 1, start = '30s', budget = { min_available = 1 }";
const AUTOSCALED: &str = "kind = 'Deployment', replicas = 1, start = '30s', budget = { min_available = 1 }, autoscale = { min = 1, max = 9 }";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// Starts a remedy for `shop/app`, and follows it until it is about to change something.
pub(super) async fn begin_remedy(fixture: &Fixture, remedy: Remedy) -> RunDriver {
    fixture.cordon_node_of("shop", "app");
    let request = Request::from_resolution(fixture.choose(APP, remedy).await);
    let mut run = User::new(&fixture.env.backends).begin(&request).await;
    run.wait_for_step(StepKind::Remedy).await;
    run
}

/// Edits the object during each of the first slow patches: the dry runs, the change and its undo.
async fn assert_edit_stands(app: &str, remedy: Remedy, resource: &'static Resource, edit: fn(&mut Value)) {
    let mut states = Vec::new();
    for index in 0..6 {
        let fixture = Fixture::with_app(app);
        let env = &fixture.env;
        // The test's own edit changes the setting.
        env.excuse("report/setting");
        slow_down(env, "patch", &format!("{}*", resource.plural));
        let mut run = begin_remedy(&fixture, remedy).await;
        run.follow_for(during_request(index)).await;
        let edited = env.sim.store().modify(resource, "shop", "app", edit).expect("the object");

        states.push(run.finish().await.0.state);
        assert_eq!(fixture.object(resource, APP)["spec"], edited["spec"], "during request {index}");
    }
    assert!(states.contains(&RunState::Failed), "{states:?}");
}

#[tokio::test(start_paused = true)]
async fn edit_of_a_relaxed_pdb_stands() {
    let edit = |pdb: &mut Value| pdb["spec"]["minAvailable"] = json!(5);
    assert_edit_stands(STRICT, Remedy::Relax, &POD_DISRUPTION_BUDGETS, edit).await;
}

#[tokio::test(start_paused = true)]
async fn edit_of_a_surged_count_stands() {
    let edit = |app: &mut Value| app["spec"]["replicas"] = json!(4);
    assert_edit_stands(STRICT, Remedy::Surge, &DEPLOYMENTS, edit).await;
}

#[tokio::test(start_paused = true)]
async fn edit_of_a_raised_autoscaler_stands() {
    let edit = |autoscaler: &mut Value| autoscaler["spec"]["minReplicas"] = json!(4);
    assert_edit_stands(AUTOSCALED, Remedy::Surge, &HORIZONTAL_POD_AUTOSCALERS, edit).await;
}

#[tokio::test(start_paused = true)]
async fn restart_by_another_client_stands() {
    let edit = |app: &mut Value| {
        app["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = json!("2020-01-01T00:00:00Z");
    };
    assert_edit_stands(STRICT, Remedy::Restart, &DEPLOYMENTS, edit).await;
}

#[tokio::test(start_paused = true)]
async fn recreated_pdb_is_neither_relaxed_nor_reverted() {
    for index in 0..6 {
        let fixture = Fixture::with_app(STRICT);
        fixture.env.excuse("report/setting");
        slow_down(&fixture.env, "patch", "poddisruptionbudgets");
        let mut run = begin_remedy(&fixture, Remedy::Relax).await;
        run.follow_for(during_request(index)).await;
        recreate(&fixture.env, &POD_DISRUPTION_BUDGETS, "shop", "app");

        let spec = fixture.budget_spec(APP);
        run.finish().await;
        assert_eq!(fixture.budget_spec(APP), spec, "during request {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn autoscaler_that_is_already_restored_is_not_patched_again() {
    let fixture = Fixture::with_app(AUTOSCALED);
    fixture.env.excuse("report/setting");
    let mut run = begin_remedy(&fixture, Remedy::Surge).await;
    run.follow_for(Duration::from_secs(5)).await;
    let restore = |autoscaler: &mut Value| autoscaler["spec"]["minReplicas"] = json!(1);
    fixture.env.sim.store().modify(&HORIZONTAL_POD_AUTOSCALERS, "shop", "app", restore).expect("the object");

    let (view, _) = run.finish().await;
    assert_stop(&view, StepKind::Remedy, FailureKind::Refused);
    assert!(view.temporary_changes.is_empty(), "{:?}", view.temporary_changes);
    assert_eq!(fixture.write_requests(), [r#"patch horizontalpodautoscalers {"minReplicas":2}"#]);
}

#[tokio::test(start_paused = true)]
async fn undo_that_fails_fails_the_run_and_stays_on_record() {
    for effect in [Effect::Forbid, Effect::Hang] {
        let fixture = Fixture::with_app(STRICT);
        let mut run = begin_remedy(&fixture, Remedy::Surge).await;
        run.follow_for(Duration::from_secs(5)).await;
        inject(&fixture.env, "patch", "deployments/scale", effect.clone());

        let (view, _) = run.finish().await;
        assert_eq!((view.state, view.temporary_changes.len()), (RunState::Failed, 1), "{effect:?}");
        assert_eq!(fixture.replicas(APP), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn count_that_a_surging_drain_cannot_restore_fails_the_drain() {
    let fixture = Fixture::with_app(STRICT);
    let mut drain = request(Kind::Drain, &fixture.app_nodes()[0]);
    drain.drain.surge = true;
    let mut run = User::new(&fixture.env.backends).begin(&drain).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(15)).await;
    inject(&fixture.env, "patch", "deployments/scale", Effect::Forbid);

    let (view, _) = run.finish().await;
    assert_eq!((view.state, view.temporary_changes.len()), (RunState::Failed, 1));
    assert_eq!(fixture.replicas(APP), 2);
}

#[tokio::test(start_paused = true)]
async fn surging_drain_warns_of_a_pod_that_the_user_skips() {
    let workload =
        |name| format!("{{ namespace = 'shop', name = '{name}', kind = 'Deployment', start = '30s' }}");
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 2 }}\nworkload = [{}, {}, {}]\n",
        workload("app"),
        workload("b"),
        workload("c")
    );
    let env = TestEnv::new(&scenario);
    let pods = env.backends.cluster.list_pods_in_namespace("shop").await.expect("pods");
    let shares_node =
        |pod: &&pitstop::domain::PodRow| pods.iter().filter(|other| other.node == pod.node).count() > 1;
    let pod = pods.iter().find(shares_node).expect("a pod");
    let mut drain = request(Kind::Drain, pod.node.as_ref().expect("a node").as_str());
    drain.drain.surge = true;
    let mut run = User::new(&env.backends).begin(&drain).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(10)).await;
    assert!(env.backends.reserved.request_skip(&pod.key, Duration::from_secs(10)).await);
    run.abandon();
    run.wait_for_end().await;
    assert!(matches!(run.outcome(StepKind::Drain), Outcome::Warned(_)), "{}", describe_run(run.view()));
}
