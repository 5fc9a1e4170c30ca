//! The API server rejects or ignores one kind of request. A run stops if it needs the answer, and warns if not.

use super::nodes::SLOW;
use super::*;
use pitstop::sim::store::resources::PODS;

const VOLUMES: &str = "size = { control_planes = 1, workers = 3 }\n\
    workload = [{ kind = 'StatefulSet', namespace = 'shop', name = 'db', replicas = 3, spread = true, claim = true }]\n";

fn inject_for(env: &TestEnv, matching: RequestFilter, effect: Effect, seconds: u64) {
    env.sim
        .faults()
        .add(Rule { duration: Some(Duration::from_secs(seconds)), ..Rule::always(matching, effect) });
}

#[tokio::test(start_paused = true)]
async fn run_is_not_done_if_its_result_cannot_be_read() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Unlock).await;
    inject(&env, "*", "nodes", Effect::Fail(400));
    assert_eq!(proceed(run).await.state, RunState::Failed);
}

#[tokio::test(start_paused = true)]
async fn components_are_not_taken_for_recovered_if_pods_cannot_be_listed() {
    let env = TestEnv::new("minimal");
    let before = pitstop::engine::checklist::count(&env.backends).await.expect("components");
    inject(&env, "list", "pods", Effect::Fail(400));
    assert!(pitstop::engine::checklist::recount(&env.restarted(), &before).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn drain_stops_if_what_its_safeguards_read_is_rejected() {
    let cases = [
        (SLOW, requests("list", "*webhookconfigurations"), StepKind::Drain),
        (VOLUMES, requests("list", "persistentvolume*"), StepKind::Predict),
    ];
    for (scenario, matching, step) in cases {
        let env = TestEnv::new(scenario);
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), step).await;
        // Outlasts the client's caches.
        run.follow_for(Duration::from_mins(1)).await;
        env.sim.faults().add(Rule::always(matching.clone(), Effect::Fail(400)));
        let view = proceed(run).await;
        assert_eq!(stop_of(&view).map(|(step, _)| step), Some(step), "{matching:?}: {}", describe_run(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn drain_warns_if_it_may_not_read_the_webhooks() {
    let env = TestEnv::new(SLOW);
    inject(&env, "list", "*webhookconfigurations", Effect::Forbid);
    let (view, warnings) = User::new(&env.backends).begin(&request(Kind::Drain, NODE)).await.finish().await;
    assert!(view.state == RunState::Done && warnings.iter().any(|it| it.contains("webhook")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn forced_drain_warns_if_it_cannot_save_a_manifest() {
    for is_readable in [true, false] {
        let env = TestEnv::new("minimal");
        let pod = json!({
            "metadata": {"name": "debug", "namespace": "default"},
            "spec": {"nodeName": NODE, "containers": [{"name": "main", "image": "i"}]},
        });
        env.sim.store().create(&PODS, pod).expect("a pod");
        sleep(Duration::from_secs(10)).await;
        if is_readable {
            std::fs::create_dir_all(&env.backends.settings.state_dir).expect("a directory");
            std::fs::write(env.backends.settings.state_dir.join("manifests"), "")
                .expect("a file in the directory's place");
        } else {
            inject(&env, "get", "pods", Effect::Forbid);
        }
        let mut drain = request(Kind::Drain, NODE);
        drain.drain.force = true;
        let (_, warnings) = User::new(&env.backends).begin(&drain).await.finish().await;
        assert!(
            warnings.iter().any(|it| it.contains("default/debug") && it.contains("manifest")),
            "{warnings:?}"
        );
        assert!(env.sim.store().get(&PODS, "default", "debug").is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn record_of_a_rejected_reboot_that_cannot_be_removed_is_reported() {
    let env = TestEnv::new("minimal");
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    env.sim.host(NODE).expect("a host").update_faults(|host| host.reboot_inhibited = true);
    slow_down(&env, "patch", "nodes");
    run.send(RunCommand::Automatic).await;
    run.follow_for(during_request(1)).await;
    inject(&env, "patch", "nodes", Effect::Hang);
    let (_, warnings) = run.finish().await;
    assert!(warnings.iter().any(|it| it.contains("may still be marked as rebooting")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn stale_marks_that_cannot_be_removed_are_reported() {
    let env = TestEnv::new("minimal");
    let plant =
        |plan: &mut Plan, _: &mut Backends| plan.stale_marks = vec!["deleted".into(), "worker-2".into()];
    let other = RequestFilter { name: Some("worker-2".into()), ..requests("get", "nodes") };
    env.sim.faults().add(Rule::always(other, Effect::Fail(400)));
    let (view, warnings) = begin_altered(&env, &request(Kind::Cordon, NODE), plant).await.finish().await;
    assert!(
        view.state == RunState::Done && warnings.len() == 1 && warnings[0].contains("worker-2"),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn worker_is_not_taken_for_a_control_plane_node_while_nodes_cannot_be_listed() {
    for (has_etcd, seconds) in [(true, 20), (false, 20), (true, 3600)] {
        let mut env = TestEnv::new("minimal");
        env.backends.etcd.take_if(|_| !has_etcd);
        env.backends.settings.timing.poll = Duration::from_secs(10);
        let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Recheck).await;
        let code = if seconds == 20 { 503 } else { 400 };
        inject_for(&env, requests("list", "nodes"), Effect::Fail(code), seconds);

        // A short failure is waited out, and a lasting one is named as the cause.
        let view = proceed(run).await;
        let text = describe_run(&view);
        assert_eq!(
            (view.state == RunState::Done, env.reboots(NODE) == 1),
            (seconds == 20, seconds == 20),
            "{text}"
        );
        assert!(
            !text.contains("hosts a control plane") && text.contains("list nodes") == (seconds != 20),
            "{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn handover_outlasts_an_outage_but_not_a_refusal() {
    for (effect, expected) in [(Effect::Fail(503), None), (Effect::Forbid, Some(FailureKind::Forbidden))] {
        let env = TestEnv::new(SLOW);
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await;
        run.send(RunCommand::Automatic).await;
        run.follow_for(Duration::from_secs(2)).await;
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        let permit = pitstop_testkit::permits::permit(Kind::Reboot, &[NODE]);
        let is_first = std::cell::Cell::new(true);
        let begin_fault = |_| {
            if is_first.take() {
                inject_for(&env, requests("get", "leases"), effect.clone(), 15);
            }
        };
        let handover = pitstop::engine::handover::hand_over(&env.backends, &record, &permit, begin_fault);
        let (result, _) = tokio::join!(handover, run.finish());
        assert_eq!(result.err().map(|it| it.kind), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_plan_is_not_ready_if_its_forecast_fails() {
    use pitstop::domain::Policy;
    use pitstop::engine::{Caller, prepare};

    let env = TestEnv::new(VOLUMES);
    let policy = Policy { read_only: true, ..Policy::default() };
    let refusals = async || {
        prepare(&env.restarted(), &policy, &request(Kind::Drain, NODE), &Caller::Plan)
            .await
            .expect("a plan")
            .refusals
            .len()
    };
    let limits = refusals().await;
    inject(&env, "list", "persistentvolume*", Effect::Fail(400));
    assert_eq!(refusals().await, limits + 1);
    assert!(
        prepare(&env.restarted(), &Policy::default(), &request(Kind::Drain, NODE), &Caller::Plan)
            .await
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn baseline_of_the_pod_network_survives_a_failed_read() {
    for code in [503, 400] {
        let env = TestEnv::new("minimal");
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Cordon).await;
        // The baseline is taken again after such a wait.
        run.follow_for(Duration::from_secs(61)).await;
        inject_for(&env, requests("*", "services"), Effect::Fail(code), 5);
        assert_eq!(proceed(run).await.state, RunState::Done);
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        assert!(record.checkpoint.recovery.pod_network.is_some_and(|baseline| !baseline.working.is_empty()));
    }
}
