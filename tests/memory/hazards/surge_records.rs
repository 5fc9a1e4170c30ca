//! Tests that a raised count is found and restored from any machine, and that no other count is lowered.

use super::surge::{app, observe, replicas, surging};
use super::surge_ownership::{WEB, apply, merge, owners, scale_manually};
use super::{cluster_as, drain};
use pitstop::commands::check::{HostDetail, check};
use pitstop::domain::cluster::temporary_change::SurgeRecord;
use pitstop::domain::{Exit, Request, RunState, RunView, StepKind};
use pitstop::engine::{Backends, journal};
use pitstop::output::Format;
use pitstop::sim::api::faults::{Connection, RequestFilter};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, NODES};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

async fn cluster(ready: &str) -> TestEnv {
    cluster_as(None, &app("web", &format!("port = 80\nready = '{ready}'"))).await
}

async fn start_surge(env: &TestEnv) -> RunDriver {
    let mut running = User::new(&env.backends).automatic(true).begin(&surging(drain())).await;
    running.wait_for_step(StepKind::Drain).await;
    running.follow_for(Duration::from_secs(20)).await;
    assert_eq!(replicas(env, "web"), 2);
    running
}

/// Ends a surge without letting it reach the cluster, and waits until its successor is Ready.
async fn kill_surge(env: &TestEnv) {
    let running = start_surge(env).await;
    env.sim.faults().set_connection(Connection::Down);
    running.run.cancel.cancel();
    running.finish().await;
    env.sim.faults().set_connection(Connection::Open);
    sleep(Duration::from_mins(2)).await;
    assert_eq!(replicas(env, "web"), 2);
}

fn other_machine(env: &TestEnv) -> Backends {
    let mut backends = env.restarted();
    backends.settings.state_dir = env.dir.path().join("other");
    backends.settings.holder = "bob@runner".to_owned();
    backends
}

async fn run_on(backends: &Backends, request: &Request) -> RunView {
    let mut running = User::new(backends).automatic(true).begin(request).await;
    running.abandon();
    running.finish().await.0
}

async fn uncordon_manually(env: &TestEnv) {
    merge(env, "/api/v1/nodes/worker-1", "kubectl", json!({"spec": {"unschedulable": null}})).await;
}

async fn check_from(backends: &Backends) -> Exit {
    Box::pin(check(backends, HostDetail::None, Format::Json)).await.unwrap()
}

async fn abort(env: &TestEnv) {
    let record = journal::find(&env.backends.settings.state_dir, None).unwrap();
    let running = User::new(&env.backends).abort(&record).await.unwrap().confirming_undo();
    assert_eq!(running.finish().await.0.state, RunState::Aborted);
}

fn records(env: &TestEnv) -> Vec<(String, Value)> {
    let node = env.sim.store().get(&NODES, "", "worker-1").unwrap();
    let annotations = node["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.into_iter().filter(|(key, _)| key.starts_with("pitstop.dev/surge")).collect()
}

#[tokio::test(start_paused = true)]
async fn any_later_drain_of_the_node_restores_the_count_without_downtime() {
    for (is_elsewhere, request) in [(true, surging(drain())), (true, drain()), (false, drain())] {
        let env = cluster("40s").await;
        assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
        let before = owners(&env, &DEPLOYMENTS);
        kill_surge(&env).await;

        let backends = if is_elsewhere { other_machine(&env) } else { env.restarted() };
        let (view, seen) = observe(&env, run_on(&backends, &request)).await;
        assert_eq!((view.state, view.left.len(), seen["web"].fewest_ready), (RunState::Done, 0, 1));
        assert_eq!((replicas(&env, "web"), owners(&env, &DEPLOYMENTS)), (json!(1), before));
        assert_eq!(records(&env), []);
        let mut caveats = view.steps.iter().filter_map(|step| step.caveat.as_ref());
        assert!(
            caveats.all(|it| !format!("{it:?}").contains("shop/web")),
            "the successor is its replacement"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn count_that_a_later_drain_cannot_restore_is_left() {
    let env = cluster("40s").await;
    kill_surge(&env).await;
    let resource = Some("deployments/scale".into());
    env.sim.faults().forbid(RequestFilter { resource, verbs: vec!["patch".into()], ..Default::default() });

    let view = run_on(&other_machine(&env), &drain()).await;
    assert_eq!((view.state, view.left.len(), records(&env).len()), (RunState::Done, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn check_finds_the_count_from_another_machine_until_it_is_restored() {
    let env = cluster("40s").await;
    kill_surge(&env).await;
    uncordon_manually(&env).await;
    let uncordon = Request::new(pitstop::domain::Kind::Uncordon, vec!["worker-1".into()]);
    run_on(&other_machine(&env), &uncordon).await;
    assert_eq!(check_from(&other_machine(&env)).await, Exit::Findings);

    scale_manually(&env, 1).await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!(check_from(&other_machine(&env)).await, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn later_decision_for_the_same_count_is_never_undone() {
    // Without an owner of the field, only the generation shows that it was set again.
    for has_owner in [true, false] {
        for is_abort in [true, false] {
            let env = cluster("40s").await;
            assert!(!has_owner || apply(&env, WEB, "helm", json!({"replicas": 1})).await);
            kill_surge(&env).await;
            scale_manually(&env, 1).await;
            scale_manually(&env, 2).await;
            sleep(Duration::from_mins(1)).await;

            if is_abort {
                abort(&env).await;
            } else {
                run_on(&other_machine(&env), &drain()).await;
            }
            assert_eq!((replicas(&env, "web"), records(&env)), (json!(2), vec![]), "{has_owner} {is_abort}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn abort_restores_the_count_despite_a_release_in_between() {
    let env = cluster("40s").await;
    kill_surge(&env).await;
    merge(&env, WEB, "release", json!({"spec": {"template": {"metadata": {"labels": {"v": "2"}}}}})).await;
    abort(&env).await;
    assert_eq!((replicas(&env, "web"), records(&env)), (json!(1), vec![]));
}

#[tokio::test(start_paused = true)]
async fn surge_of_a_live_run_is_left_alone() {
    let env = cluster("8m").await;
    let mut live = start_surge(&env).await;
    let mut impatient = drain();
    impatient.drain.pod_selector = "app=other".to_owned();

    for backends in [other_machine(&env), env.restarted()] {
        let (view, ()) = tokio::join!(run_on(&backends, &impatient), live.follow_for(Duration::from_mins(1)));
        assert_eq!((view.state, view.left.len(), replicas(&env, "web")), (RunState::Done, 0, json!(2)));
    }
    assert_eq!(live.finish().await.0.state, RunState::Done);
    assert_eq!((replicas(&env, "web"), records(&env)), (json!(1), vec![]));
}

#[tokio::test(start_paused = true)]
async fn abort_of_a_stopped_run_spares_the_same_surge_of_a_live_one() {
    let env = cluster("8m").await;
    // Otherwise the abort would end the live drain by lifting its own cordon.
    merge(&env, "/api/v1/nodes/worker-1", "kubectl", json!({"spec": {"unschedulable": true}})).await;
    assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
    kill_surge(&env).await;
    scale_manually(&env, 1).await;
    sleep(Duration::from_mins(1)).await;

    let mut live = User::new(&other_machine(&env)).automatic(true).begin(&surging(drain())).await;
    live.wait_for_step(StepKind::Drain).await;
    live.follow_for(Duration::from_secs(10)).await;
    abort(&env).await;
    assert_eq!(replicas(&env, "web"), 2);
}

#[tokio::test(start_paused = true)]
async fn edited_record_cannot_lower_a_count_by_more_than_a_surge() {
    for (before, ours, expected) in [(0, 2, 2), (1, 6, 6), (9, 2, 2), (4, 6, 4)] {
        let env = cluster("40s").await;
        kill_surge(&env).await;
        env.sim
            .store()
            .modify(&DEPLOYMENTS, "shop", "web", |it| it["spec"]["replicas"] = json!(ours))
            .unwrap();

        let (key, text) = records(&env).remove(0);
        let mut record: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
        record["change"]["before"] = json!(before);
        record["change"]["ours"] = json!(ours);
        let annotations = json!({key: record.to_string()});
        merge(&env, "/api/v1/nodes/worker-1", "kubelet", json!({"metadata": {"annotations": annotations}}))
            .await;

        assert_eq!(run_on(&other_machine(&env), &drain()).await.state, RunState::Done);
        assert_eq!(replicas(&env, "web"), expected, "{before} of {ours}");
    }
}

#[tokio::test(start_paused = true)]
async fn abort_lowers_neither_a_higher_count_nor_that_of_a_new_object() {
    let autoscaled = "autoscale = { min = 1, max = 5 }";
    for (extra, resource, field) in
        [("", &DEPLOYMENTS, "replicas"), (autoscaled, &HORIZONTAL_POD_AUTOSCALERS, "minReplicas")]
    {
        for (is_recreated, count) in [(false, 3), (true, 2)] {
            let env = cluster_as(None, &app("web", &format!("ready = '40s'\n{extra}"))).await;
            kill_surge(&env).await;

            let store = env.sim.store();
            if is_recreated {
                let spec = store.get(resource, "shop", "web").unwrap()["spec"].clone();
                store.delete(resource, "shop", "web", &DeleteOptions::default()).unwrap();
                store
                    .create(resource, json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec}))
                    .unwrap();
            } else {
                store.modify(resource, "shop", "web", |it| it["spec"][field] = json!(count)).unwrap();
            }

            abort(&env).await;
            assert_eq!(store.get(resource, "shop", "web").unwrap()["spec"][field], count, "{field}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn surge_whose_run_is_resumed_during_a_later_drain_is_left_alone() {
    let env = cluster_as(None, &app("web", "ready = '40s'\nstop = '28s'")).await;
    kill_surge(&env).await;
    let mut later = User::new(&other_machine(&env)).automatic(true).begin(&drain()).await;
    later.wait_for_step(StepKind::Drain).await;
    // By now, the record counts as that of a stopped run.
    later.follow_for(Duration::from_secs(20)).await;

    let (key, text) = records(&env).remove(0);
    let mut record: SurgeRecord = serde_json::from_str(text.as_str().unwrap()).unwrap();
    record.renewed = record.renewed.plus(Duration::from_mins(3));
    let annotations = json!({key: json!(record).to_string()});
    merge(&env, "/api/v1/nodes/worker-1", "pitstop", json!({"metadata": {"annotations": annotations}})).await;

    assert_eq!((later.finish().await.0.state, replicas(&env, "web")), (RunState::Done, json!(2)));
}
