//! Tests for pods that run to completion, the desired sizes of workloads, and volumes that stay attached.

use crate::interrupted::stop_reason::{follow, other_machine, resume_to_end};
use pitstop::domain::cluster::workload::apps::Application;
use pitstop::domain::forecast::pod_wait::PodWait;
use pitstop::domain::{
    DrainOptions, Kind, Outcome, PodClass, Replacement, Request, RollOptions, RunChange, RunState, RunView,
    StepKind, StepState,
};
use pitstop::engine::forecast::forecast;
use pitstop::engine::{DrainForecast, Run};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{
    JOBS, NODES, PERSISTENT_VOLUME_CLAIMS, PODS, REPLICA_SETS, RESOURCE_QUOTAS, SERVICES, VOLUME_ATTACHMENTS,
};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const NODE: &str = "worker-1";

const CLUSTER: &str = r#"
[size]
control_planes = 1
workers = 3
[[workload]]
kind = "Deployment"
namespace = "ci"
name = "web"
replicas = 3
spread = true
port = 80
[[object]]
kind = "argoproj.io/v1alpha1 Workflow"
namespace = "ci"
name = "export"
[[object]]
kind = "argoproj.io/v1alpha1 Rollout"
namespace = "ci"
name = "search"
[[object]]
kind = "example.com/v1 Proxy"
plural = "proxies"
namespace = "ci"
name = "edge"
scale = true
spec = { replicas = 4 }
[[object]]
kind = "example.com/v1 Broker"
namespace = "ci"
name = "queue"
spec = { replicas = 2 }
"#;

const SLOW_DETACH: &str = r#"
[size]
control_planes = 1
workers = 3
[timings]
detach = "DETACH"
[[workload]]
kind = "StatefulSet"
namespace = "data"
name = "ledger"
replicas = 3
claim = true
spread = true
"#;

fn owned_by(env: &TestEnv, kind: &str, name: &str) -> Value {
    let resource = env.sim.store().kinds().find_kind("argoproj.io/v1alpha1", kind).expect("a kind");
    let owner = env.sim.store().get(resource, "ci", name).expect("the owner");
    let uid = &owner["metadata"]["uid"];
    json!([{"apiVersion": "argoproj.io/v1alpha1", "kind": kind, "name": name, "uid": uid, "controller": true}])
}

/// Starts a cluster with a pipeline step on the node that runs for `runs`. The Service `web` also selects it.
async fn with_step(runs: &str, volumes: Value) -> TestEnv {
    let env = TestEnv::new(CLUSTER);
    let pod = json!({
        "metadata": {
            "name": "step", "namespace": "ci", "labels": {"app": "web", "step": "3"},
            "annotations": {"karpenter.sh/do-not-disrupt": "true", "sim.pitstop.dev/runs": runs},
            "ownerReferences": owned_by(&env, "Workflow", "export"),
        },
        "spec": {"nodeName": NODE, "restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}], "volumes": volumes},
        "status": {"phase": "Pending"},
    });
    env.sim.store().create(&PODS, pod).expect("a pod");
    sleep(Duration::from_secs(20)).await;
    env
}

fn waiting_for(selector: &str, minutes: u64) -> DrainOptions {
    let wait = PodWait { selectors: vec![selector.to_owned()], timeout: Duration::from_mins(minutes) };
    // The drain's own timeout does not include the wait.
    DrainOptions { wait: Some(wait), timeout: Duration::from_mins(2), ..DrainOptions::default() }
}

async fn begin(env: &TestEnv, kind: Kind, drain: DrainOptions) -> Run {
    let roll =
        (kind == Kind::Roll).then(|| Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let request = Request { roll, drain, ..Request::new(kind, vec![NODE.into()]) };
    User::new(&env.backends).automatic(kind == Kind::Roll).begin(&request).await.run
}

async fn run(env: &TestEnv, kind: Kind, drain: DrainOptions) -> RunView {
    follow(begin(env, kind, drain).await, |_| false).await
}

async fn predict(env: &TestEnv, drain: &DrainOptions) -> DrainForecast {
    forecast(&env.backends.cluster, &[NODE.into()], drain).await.expect("a forecast")
}

fn outcomes(view: &RunView) -> Vec<(StepKind, &Outcome)> {
    let ended = view.steps.iter().filter_map(|step| match &step.state {
        StepState::Ended(outcome, _) => Some((step.step.kind, outcome)),
        _ => None,
    });
    ended.collect()
}

#[track_caller]
fn assert_clean(view: &RunView) {
    let outcomes = outcomes(view);
    let is_clean =
        outcomes.iter().all(|(_, outcome)| matches!(outcome, Outcome::Done(_) | Outcome::Skipped(_)));
    assert!(view.state == RunState::Done && is_clean, "{:?}: {outcomes:#?}", view.state);
}

fn recovery(view: &RunView) -> Outcome {
    let step = outcomes(view).into_iter().find(|(kind, _)| *kind == StepKind::WorkloadRecovery);
    step.unwrap_or_else(|| panic!("no recovery: {:#?}", outcomes(view))).1.clone()
}

/// Reboots the node, calls `disturb` while it is down, and returns how the recovery ended.
async fn recovery_after(env: &TestEnv, disturb: impl Fn()) -> Outcome {
    let started = begin(env, Kind::Reboot, DrainOptions::default()).await;
    let observe = |change: &RunChange| {
        if matches!(change, RunChange::RequestSent { .. }) {
            disturb();
        }
        false
    };
    recovery(&follow(started, observe).await)
}

fn count_evictions(env: &TestEnv) -> usize {
    env.sim.store().audit_log().iter().filter(|entry| entry.path.ends_with("/eviction")).count()
}

#[tokio::test(start_paused = true)]
async fn pipeline_step_is_named_and_no_replacement_is_awaited() {
    let env = with_step("100h", json!([])).await;
    let options = DrainOptions::default().without_waits();
    let prediction = predict(&env, &options).await;
    let step = prediction.nodes[0].pods.iter().find(|pod| pod.pod.name == "step").expect("the step");
    assert_eq!(step.replacement, Replacement::Lost);
    for text in ["loses its work", "karpenter.sh/do-not-disrupt", "--wait-for-pods auto"] {
        assert!(
            step.warnings.iter().any(|warning| warning.to_string().contains(text)),
            "{:?}",
            step.warnings
        );
    }
    assert_eq!(env.backends.cluster.list_ready_endpoints("ci").await.expect("endpoints")["web"].len(), 4);
    assert_clean(&run(&env, Kind::Reboot, options).await);
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_run_waits_for_selected_pods() {
    for (kind, selector) in [(Kind::Drain, "auto"), (Kind::Reboot, "step=3"), (Kind::Roll, "auto")] {
        let env = with_step("4m", json!([{"name": "tmp", "emptyDir": {}}])).await;
        let observe = async {
            sleep(Duration::from_mins(3)).await;
            let node = env.sim.store().get(&NODES, "", NODE).expect("the node");
            assert_eq!((&node["spec"]["unschedulable"], count_evictions(&env)), (&json!(true), 0), "{kind}");
        };
        let (view, ()) = tokio::join!(run(&env, kind, waiting_for(selector, 30)), observe);
        assert_clean(&view);
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_evicts_nothing_until_it_is_accepted() {
    for kind in [Kind::Drain, Kind::Reboot, Kind::Roll] {
        let env = with_step("100h", json!([])).await;
        let view = run(&env, kind, waiting_for("auto", 1)).await;
        assert!(view.state != RunState::Done && count_evictions(&env) == 0, "{kind}");

        let started = Instant::now();
        let view = resume_to_end(&env.backends, &view, &[]).await;
        assert!(view.state != RunState::Done && count_evictions(&env) == 0, "{kind}");
        assert!(started.elapsed() >= Duration::from_mins(1), "{kind}: a resume waits again");

        let started = Instant::now();
        let view = resume_to_end(&env.backends, &view, &["pods-running"]).await;
        assert_eq!(view.state, RunState::Done, "{kind}: {:#?}", outcomes(&view));
        assert!(
            kind != Kind::Drain || started.elapsed() < Duration::from_mins(1),
            "it does not wait a third time"
        );
        assert!(env.sim.store().get(&PODS, "ci", "step").is_none(), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_keeps_its_deadline_when_resumed_on_another_machine() {
    let env = with_step("100h", json!([])).await;
    let started = Instant::now();
    let first = begin(&env, Kind::Reboot, waiting_for("auto", 6)).await;
    let cancel = first.cancel.clone();
    let interrupt = async {
        sleep(Duration::from_mins(4)).await;
        cancel.cancel();
    };

    let (view, ()) = tokio::join!(follow(first, |_| false), interrupt);
    let view = resume_to_end(&other_machine(&env), &view, &[]).await;
    let last = outcomes(&view).pop();
    assert!(matches!(last, Some((StepKind::WaitForPods, Outcome::Failed(_)))), "{last:?}");
    assert!((6..9).contains(&(started.elapsed().as_secs() / 60)), "{:?}", started.elapsed());
    assert_eq!(count_evictions(&env), 0);
}

#[tokio::test(start_paused = true)]
async fn job_that_would_fail_does_not_stop_a_run_that_waits_for_it() {
    let env = TestEnv::new(CLUSTER);
    let rules = json!([
        {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}},
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
    ]);

    let pod =
        json!({"nodeName": NODE, "restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}]});
    let template = json!({"metadata": {"annotations": {"sim.pitstop.dev/runs": "100h"}}, "spec": pod});
    let spec = json!({"podFailurePolicy": {"rules": rules}, "template": template});
    let job = json!({"metadata": {"name": "migrate", "namespace": "ci"}, "spec": spec});
    env.sim.store().create(&JOBS, job).expect("a Job");
    sleep(Duration::from_secs(20)).await;

    let blocker = predict(&env, &DrainOptions::default()).await.first_blocker();
    assert!(blocker.is_some_and(|text| text.contains("Job to fail")));
    let prediction = predict(&env, &waiting_for("auto", 5)).await;
    assert_eq!(prediction.first_blocker(), None);
    assert!(prediction.nodes[0].pods.iter().any(|pod| pod.class == PodClass::Awaited));

    let view = run(&env, Kind::Drain, waiting_for("auto", 1)).await;
    let view = resume_to_end(&env.backends, &view, &["pods-running"]).await;
    assert_eq!(count_evictions(&env), 0, "job-fails was not accepted: {:#?}", outcomes(&view));
}

#[tokio::test(start_paused = true)]
async fn awaited_pod_is_refused_if_its_claim_is_being_deleted() {
    let env =
        with_step("100h", json!([{"name": "data", "persistentVolumeClaim": {"claimName": "results"}}])).await;
    let metadata =
        json!({"name": "results", "namespace": "ci", "finalizers": ["kubernetes.io/pvc-protection"]});
    let claim = json!({"metadata": metadata, "spec": {"volumeName": "pv-1"}, "status": {"phase": "Bound"}});
    let store = env.sim.store();
    store.create(&PERSISTENT_VOLUME_CLAIMS, claim).expect("a claim");
    store.delete(&PERSISTENT_VOLUME_CLAIMS, "ci", "results", &DeleteOptions::default()).expect("deleted");
    let prediction = predict(&env, &waiting_for("auto", 5)).await;
    let step = prediction.nodes[0].pods.iter().find(|pod| pod.pod.name == "step").expect("the step");
    assert!(matches!(step.class, PodClass::Refuse(_)), "{step:?}");
}

#[tokio::test(start_paused = true)]
async fn run_does_not_wait_for_what_was_scaled_down_or_deleted() {
    let env = TestEnv::new(CLUSTER);
    let labels = json!({"app": "search", "rollouts-pod-template-hash": "6d5f"});
    let pod = json!({"nodeSelector": {"kubernetes.io/hostname": NODE}, "containers": [{"name": "main", "image": "i"}]});
    let set = json!({
        "metadata": {"name": "search-6d5f", "namespace": "ci", "ownerReferences": owned_by(&env, "Rollout", "search")},
        "spec": {"replicas": 4, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    });
    env.sim.store().create(&REPLICA_SETS, set).expect("a ReplicaSet");
    sleep(Duration::from_secs(30)).await;

    let started = begin(&env, Kind::Reboot, DrainOptions::default()).await;
    let shrink = |change: &RunChange| {
        if matches!(change, RunChange::RequestSent { .. }) {
            let store = env.sim.store();
            store
                .modify(&REPLICA_SETS, "ci", "search-6d5f", |set| set["spec"]["replicas"] = json!(2))
                .expect("scaled");
        }
        false
    };
    let view = follow(started, shrink).await;
    assert_clean(&view);
    let outcome = recovery(&view);
    assert!(
        matches!(&outcome, Outcome::Done(text) if text.contains("scaled down: Rollout ci/search")),
        "{outcome:?}"
    );

    let sizes = env.backends.cluster.list_app_sizes(Some("ci")).await.expect("sizes");
    let sizes: Vec<String> = sizes.iter().map(|size| format!("{} {}", size.app, size.desired)).collect();
    assert_eq!(sizes, ["Deployment ci/web 3", "Rollout ci/search 2"]);

    let started = begin(&env, Kind::Reboot, DrainOptions::default()).await;
    let delete = |change: &RunChange| {
        if matches!(change, RunChange::RequestSent { .. }) {
            env.sim.store().remove(&SERVICES, "ci", "web").expect("the Service");
        }
        false
    };
    assert_clean(&follow(started, delete).await);
}

#[tokio::test(start_paused = true)]
async fn unreadable_endpoints_are_not_reported_as_recovered() {
    let with = async |effect: Effect| {
        let env = TestEnv::new(CLUSTER);
        let slices = RequestFilter {
            resource: Some("endpointslices".into()),
            namespace: Some("ci".into()),
            ..RequestFilter::default()
        };
        recovery_after(&env, || env.sim.faults().add(Rule::always(slices.clone(), effect.clone()))).await
    };

    // They were readable before the drain.
    for effect in [Effect::Fail(500), Effect::Forbid] {
        let outcome = with(effect).await;
        assert!(matches!(outcome, Outcome::Warned(_)), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn recovery_quotes_why_a_stateful_set_cannot_create_its_pod() {
    let env = TestEnv::new(&SLOW_DETACH.replace("DETACH", "1s"));
    let outcome = recovery_after(&env, || {
        let quota =
            json!({"metadata": {"name": "team", "namespace": "data"}, "spec": {"hard": {"pods": "2"}}});
        env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
        env.sim.store().remove(&PODS, "data", "ledger-2").expect("the pod");
    })
    .await;

    assert!(matches!(&outcome, Outcome::Warned(text) if text.contains("exceeded quota")), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn reads_desired_size_of_any_owner() {
    let size = async |env: &TestEnv, api_version: Option<&str>, kind: &str, key: &str| {
        let (namespace, name) = key.split_once('/').expect("a key");
        let app = Application { namespace: namespace.into(), kind: kind.into(), name: name.into() };
        let size = env.backends.cluster.fetch_app_size(&app, api_version).await;
        size.map(|size| size.map(|size| size.desired)).ok()
    };

    let env = TestEnv::new(CLUSTER);
    let custom = Some("example.com/v1");
    assert_eq!(size(&env, None, "DaemonSet", "kube-system/kube-proxy").await, Some(Some(4)));
    assert_eq!(size(&env, None, "Deployment", "ci/web").await, Some(Some(3)));
    assert_eq!(size(&env, custom, "Broker", "ci/queue").await, Some(Some(2)));
    assert_eq!(size(&env, Some("argoproj.io/v1alpha1"), "Workflow", "ci/export").await, Some(None));

    for (api_version, kind) in
        [(None, "Deployment"), (None, "DaemonSet"), (custom, "Proxy"), (custom, "Broker")]
    {
        assert_eq!(size(&env, api_version, kind, "ci/gone").await, Some(Some(0)), "{kind}");
    }

    let viewer = TestEnv::with_user(CLUSTER, Some("viewer"));
    assert_eq!(size(&viewer, custom, "Proxy", "ci/edge").await, Some(Some(4)));
    assert_eq!(size(&viewer, custom, "Broker", "ci/queue").await, None, "forbidden is not the same as gone");
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_volumes_and_reports_those_that_stay_attached() {
    let env = TestEnv::new(&SLOW_DETACH.replace("DETACH", "5m"));
    assert_clean(&run(&env, Kind::Drain, DrainOptions::default()).await);
    assert_eq!(env.backends.cluster.list_attachments(&[NODE.into()]).await.expect("attachments"), []);

    for minutes in [1, 30] {
        let env = TestEnv::new(&SLOW_DETACH.replace("DETACH", "1h"));
        let drain = DrainOptions { timeout: Duration::from_mins(minutes), ..DrainOptions::default() };
        let view = run(&env, Kind::Drain, drain).await;
        let last = outcomes(&view).pop();
        let is_reported =
            matches!(last, Some((_, Outcome::Warned(text))) if text.contains("is still attached"));
        assert!(is_reported, "{last:?}");
        assert_eq!(view.state, RunState::Failed);
    }

    let env = TestEnv::new(&SLOW_DETACH.replace("DETACH", "1h"));
    let others = DrainOptions { pod_selector: "app!=ledger".to_owned(), ..DrainOptions::default() };
    assert_clean(&run(&env, Kind::Drain, others).await);
}

#[tokio::test(start_paused = true)]
async fn attachment_that_already_fails_to_detach_is_named_and_not_awaited() {
    for kind in [Kind::Drain, Kind::Reboot] {
        let env = TestEnv::new(CLUSTER);
        let attachment = json!({
            "metadata": {"name": "csi-0f3a"},
            "spec": {"attacher": "disk.example.com", "nodeName": NODE, "source": {"persistentVolumeName": "pv-old"}},
            "status": {"attached": true, "detachError": {"message": "no such disk"}},
        });
        env.sim.store().create(&VOLUME_ATTACHMENTS, attachment).expect("an attachment");
        let notes = predict(&env, &DrainOptions::default()).await.notes().concat();
        for text in ["pv-old", "no such disk", "describe volumeattachment csi-0f3a"] {
            assert!(notes.contains(text), "{notes}");
        }
        assert_clean(&run(&env, kind, DrainOptions::default()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn auto_waits_for_a_runner_but_not_for_its_listener() {
    for (kind, is_awaited) in [("EphemeralRunner", true), ("AutoscalingListener", false)] {
        let env = with_step("2h", json!([])).await;
        let owned = env.sim.store().modify(&PODS, "ci", "step", |pod| {
            pod["metadata"]["annotations"] = json!({});
            pod["metadata"]["ownerReferences"][0]["apiVersion"] = "actions.github.com/v1alpha1".into();
            pod["metadata"]["ownerReferences"][0]["kind"] = kind.into();
        });
        owned.expect("the pod");

        let forecast = predict(&env, &waiting_for("auto", 5)).await;
        let pod = forecast.pods().find(|pod| pod.pod.name == "step").expect("the pod");
        assert_eq!(pod.class == PodClass::Awaited, is_awaited, "{kind}");
    }
}
