//! Tests that a drain neither destroys data nor evicts a pod whose replacement could not start.

mod abandoned;
mod daemon_sets;
mod dead_watch;
mod idle_budgets;
mod lists;
mod local_data;
mod members;
mod obstacles;
mod pinned;
mod promises;
mod replicas;
pub mod spares;
mod surge;
mod surge_choice;
mod surge_ownership;
mod surge_records;
mod surge_successors;
mod turns;
mod webhook_cycles;
mod webhooks;

use crate::commands::captured::capture_to_string;
use crate::interrupted::repeated::with_yes;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState};
use pitstop::domain::{ClusterState, Exit, GateId};
use pitstop::engine::gate::{GateInput, evaluate_checks};
use pitstop::engine::prepare;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Caller, Prepared};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::api::writes::webhook::Webhook;
use pitstop::sim::store::resources::{
    NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, SECRETS, STATEFUL_SETS,
};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;

/// Breaks something in the simulated cluster.
type Damage = fn(&TestEnv);

/// Starts a cluster with two workers, in which all `workloads` run on `worker-1`.
async fn cluster_as(user: Option<&str>, workloads: &str) -> TestEnv {
    let nodes = "[size]\ncontrol_planes = 1\nworkers = 2\n[[node]]\nname = 'worker-2'\ncordoned = true\n\
                 [[event]]\nat = '1ms'\naction = { do = 'uncordon', node = 'worker-2' }\n";
    let env = TestEnv::with_user(&format!("{nodes}{workloads}"), user);
    tokio::time::sleep(Duration::from_secs(1)).await;
    env
}

/// A StatefulSet whose pod is not replaced when its template changes.
async fn ledger_as(user: Option<&str>) -> TestEnv {
    let env = cluster_as(
        user,
        "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'ledger'\nclaim = true",
    )
    .await;
    edit_set(&env, |set| set["updateStrategy"] = json!({ "type": "OnDelete" }));
    env
}

fn edit_set(env: &TestEnv, change: impl FnOnce(&mut Value)) {
    env.sim.store().modify(&STATEFUL_SETS, "data", "ledger", |set| change(&mut set["spec"])).unwrap();
}

fn delete_claim(env: &TestEnv) {
    let store = env.sim.store();
    let marked = store.modify(&PERSISTENT_VOLUME_CLAIMS, "data", "data-ledger-0", |claim| {
        claim["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    });
    marked.unwrap();
    let options = pitstop::sim::store::DeleteOptions::default();
    store.delete(&PERSISTENT_VOLUME_CLAIMS, "data", "data-ledger-0", &options).unwrap();
}

fn enforce_restricted(env: &TestEnv) {
    let labeled = env.sim.store().modify(&NAMESPACES, "", "data", |namespace| {
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = json!("restricted");
    });
    labeled.unwrap();
}

fn need_secret(env: &TestEnv, optional: bool) {
    let source = json!([{ "secretRef": { "name": "password", "optional": optional } }]);
    edit_set(env, |set| set["template"]["spec"]["containers"][0]["envFrom"] = source);
}

fn deny_new_pods(env: &TestEnv, message: &str) {
    let matching =
        RequestFilter { resource: Some("pods".into()), verbs: vec!["create".into()], ..Default::default() };
    let webhook =
        Webhook { name: "rules.example".into(), matching, message: message.into(), ..Webhook::default() };
    env.sim.faults().add_webhook(webhook);
}

fn drain() -> Request {
    Request::new(Kind::Drain, vec!["worker-1".into()])
}

fn accepting(finding: &str) -> Request {
    Request { accept: [(finding.to_owned(), "test".to_owned())].into(), ..drain() }
}

/// An edit of the template also gives the replacement a revision that no pod has run.
fn with_new_revision() -> Request {
    accepting("last-replica")
}

async fn plan(env: &TestEnv, caller: &Caller) -> Prepared {
    prepare(&env.backends, &Policy::default(), &drain(), caller).await.expect("a plan")
}

async fn dialog(env: &TestEnv) -> Prepared {
    let cluster = &env.backends.cluster;
    let mut state = ClusterState::from_nodes(cluster.list_nodes().await.unwrap());
    state.set_pods(cluster.list_pods().await.unwrap());
    plan(env, &Caller::Console(Box::new(state))).await
}

/// Runs `request` as `--yes` does, and calls `after_forecast` when the cordon starts. Returns what stopped
/// the run.
async fn run_with(env: &TestEnv, request: &Request, after_forecast: impl Fn()) -> Result<(), String> {
    let policy = Policy::default();
    let prepared = prepare(&env.backends, &policy, request, &Caller::Unattended).await.expect("a plan");
    let steps = prepared.plan.steps.clone();

    let mut run = User::new(&env.backends).begin_prepared(&prepared).await.expect("a run").run;
    let mut result = Ok(());
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::StepStarted { step, .. } if steps[step].kind == StepKind::Cordon => after_forecast(),
            RunChange::StepEnded { outcome: Outcome::Failed(failure), .. } => result = Err(failure.to_line()),
            RunChange::StepEnded { outcome: Outcome::Warned(text), .. } => result = Err(text),
            RunChange::State { state: RunState::Waiting | RunState::Failed, .. } => {
                run.commands = tokio::sync::mpsc::channel(1).0;
            }
            _ => {}
        }
    }
    result
}

async fn run(env: &TestEnv, request: &Request) -> Result<(), String> {
    run_with(env, request, || ()).await
}

/// Counts the pods of `namespace` that still run on `node`.
fn pods_on(env: &TestEnv, namespace: &str, node: &str) -> usize {
    let pods = env.sim.store().list(&PODS, Some(namespace));
    pods.iter()
        .filter(|pod| pod["spec"]["nodeName"] == node && pod["metadata"]["deletionTimestamp"].is_null())
        .count()
}

#[tokio::test(start_paused = true)]
async fn refuses_pod_whose_claim_is_being_deleted() {
    let env = ledger_as(Some("operator")).await;
    delete_claim(&env);
    let gates = evaluate_checks(&GateInput::fetch_for_check(&env.backends, None).await);
    let claims = gates.iter().find(|gate| gate.name == GateId::Claims).unwrap();
    assert_eq!(claims.offenders[0].name, "data-ledger-0");
    assert_eq!(plan(&env, &Caller::Plan).await.readiness(), Readiness::Refused);
    assert_eq!(dialog(&env).await.readiness(), Readiness::Refused);
    let mut request = accepting("cannot-start");
    request.drain.force = true;
    request.drain.delete_emptydir_data = true;
    assert!(run(&env, &request).await.unwrap_err().contains("would destroy the data"));
    assert_eq!(pods_on(&env, "data", "worker-1"), 1);

    let claim = env.sim.store().get(&PERSISTENT_VOLUME_CLAIMS, "data", "data-ledger-0").unwrap();
    let volume = json!({
        "metadata": { "name": claim["spec"]["volumeName"] }, "spec": { "persistentVolumeReclaimPolicy": "Retain" },
    });
    env.sim.store().create(&PERSISTENT_VOLUMES, volume).unwrap();
    assert_eq!(
        plan(&env, &Caller::Plan).await.readiness(),
        Readiness::Stops,
        "a retained volume loses no data"
    );
}

#[tokio::test(start_paused = true)]
async fn stops_if_the_replacement_would_not_start() {
    let cases: [(Damage, &str); 6] = [
        (enforce_restricted, "violates PodSecurity \"restricted:latest\""),
        (|env| need_secret(env, false), "Secret password does not exist"),
        (|env| deny_new_pods(env, "the image is not signed"), "denied by webhook rules.example"),
        (
            |env| edit_set(env, |set| set["template"]["spec"]["serviceAccountName"] = json!("a")),
            "ServiceAccount a does",
        ),
        (
            |env| edit_set(env, |set| set["template"]["spec"]["priorityClassName"] = json!("b")),
            "PriorityClass b does",
        ),
        (
            |env| edit_set(env, |set| set["template"]["spec"]["runtimeClassName"] = json!("c")),
            "RuntimeClass c does",
        ),
    ];

    for (damage, expected) in cases {
        let env = ledger_as(None).await;
        damage(&env);
        for prepared in [plan(&env, &Caller::Plan).await, dialog(&env).await] {
            assert!(
                prepared.stops.iter().any(|stop| stop.message.contains(expected)),
                "{expected}: {:?}",
                prepared.stops
            );
        }

        let message = run(&env, &drain()).await.unwrap_err();
        assert!(message.contains(expected), "{message}");
        assert_eq!(pods_on(&env, "data", "worker-1"), 1);
        assert_eq!(run(&env, &accepting("cannot-start")).await, Ok(()));
        assert_eq!(pods_on(&env, "data", "worker-1"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn checks_again_before_the_eviction() {
    let cases: [(Damage, &str); 2] =
        [(delete_claim, "destroy the data"), (enforce_restricted, "PodSecurity")];
    for (damage, expected) in cases {
        let env = ledger_as(None).await;
        let cordon = RequestFilter { verbs: vec!["patch".into()], ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(cordon, Effect::DelayMs(100)));
        let message = run_with(&env, &drain(), || damage(&env)).await.unwrap_err();
        assert!(message.contains("could not evict data/ledger-0") && message.contains(expected), "{message}");
        assert_eq!(pods_on(&env, "data", "worker-1"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_and_roll_stop_before_the_cordon() {
    for roll in [None, Some(Box::default())] {
        let env = ledger_as(None).await;
        enforce_restricted(&env);
        let kind = if roll.is_some() { Kind::Roll } else { Kind::Reboot };
        assert!(run(&env, &Request { kind, roll, ..drain() }).await.is_err());
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
        assert_eq!(pods_on(&env, "data", "worker-1"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn raises_no_false_alarms() {
    let cases: [fn(&TestEnv); 5] = [
        |env| need_secret(env, true),
        |env| {
            need_secret(env, false);
            let secret = json!({ "metadata": { "name": "password", "namespace": "data" } });
            env.sim.store().create(&SECRETS, secret).unwrap();
        },
        |env| edit_set(env, |set| set["template"]["spec"]["imagePullSecrets"] = json!([{ "name": "gone" }])),
        |env| deny_new_pods(env, "only controllers may create pods"),
        |env| deny_new_pods(env, "this webhook does not support dry run"),
    ];

    for (index, change) in cases.into_iter().enumerate() {
        let env = ledger_as(None).await;
        change(&env);
        assert_eq!(run(&env, &with_new_revision()).await, Ok(()), "case {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn warns_about_a_missing_image_pull_secret() {
    let env = ledger_as(None).await;
    edit_set(&env, |set| set["template"]["spec"]["imagePullSecrets"] = json!([{ "name": "gone" }]));
    let forecast = plan(&env, &Caller::Plan).await.forecast.unwrap();
    let mut warnings = forecast
        .nodes
        .iter()
        .flat_map(|node| &node.pods)
        .flat_map(|pod| &pod.warnings)
        .map(|warning| &warning.text);
    assert!(warnings.any(|warning| warning.ends_with("image pull Secret gone does not exist")));
}

#[tokio::test(start_paused = true)]
async fn reports_missing_permissions_in_one_line() {
    let env = ledger_as(Some("operator")).await;
    need_secret(&env, false);
    let notes = plan(&env, &Caller::Plan).await.forecast.unwrap().notes();
    assert!(
        matches!(&notes[..], [note] if note.contains("admission, secrets (no RBAC permission")),
        "{notes:?}"
    );
    assert_eq!(run(&env, &with_new_revision()).await, Ok(()));
    assert!(env.sim.request_counts().iter().all(|count| count.resource != "secrets"));
}

#[tokio::test(start_paused = true)]
async fn sends_one_dry_run_per_owner() {
    let env = cluster_as(
        None,
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 20",
    )
    .await;
    assert_eq!(plan(&env, &Caller::Plan).await.forecast.unwrap().notes(), [""; 0]);
    let counts = env.sim.request_counts();
    let dry_runs = counts.iter().filter(|count| count.verb == "create" && count.resource == "pods");
    assert!((1..=2).contains(&dry_runs.map(|count| count.count).sum::<u64>()), "web and CoreDNS: {counts:?}");
    assert_eq!(env.sim.store().list(&PODS, Some("shop")).len(), 20);
}

#[tokio::test(start_paused = true)]
async fn capture_raises_no_alarm_for_what_it_omits() {
    let env = ledger_as(None).await;
    enforce_restricted(&env);
    need_secret(&env, false);
    let capture = capture_to_string(&env, false).await;
    let copy = TestEnv::new(&capture);
    assert_eq!(run(&copy, &with_new_revision()).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn parallel_stateful_set_does_not_wait_for_lower_ordinals() {
    for (parallel, expected) in [(false, Readiness::Stops), (true, Readiness::Ready)] {
        let workload =
            "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'ledger'\nreplicas = 2";
        let env = cluster_as(None, &format!("{workload}\nparallel = {parallel}")).await;
        let moved = env.sim.store().modify(&PODS, "data", "ledger-0", |pod| {
            pod["spec"]["nodeName"] = json!("worker-2");
            pod["metadata"]["annotations"]["sim.pitstop.dev/crash"] = json!("true");
        });
        moved.unwrap();
        tokio::time::sleep(Duration::from_mins(2)).await;
        let request = accepting("last-replica");
        let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.unwrap();
        assert_eq!(prepared.readiness(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn forbidden_namespace_holds_only_its_own_pods() {
    let env = TestEnv::new(
        "[size]\nworkers = 3\n\
         [[workload]]\nkind = 'StatefulSet'\nnamespace = 'audit'\nname = 'collector'\nreplicas = 3\nspread = true\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'cart'\nreplicas = 6\nspread = true",
    );
    let resource = Some("pods/eviction".into());
    let namespace = Some("audit".into());
    env.sim.faults().forbid(RequestFilter { resource, namespace, ..RequestFilter::default() });
    let request = Request::new(Kind::Drain, vec!["worker-1".into(), "worker-2".into()]);
    let message = run(&env, &request).await.unwrap_err();
    assert_eq!(message.split(':').next().unwrap().matches("audit/collector-").count(), 2, "{message}");
    assert_eq!([pods_on(&env, "shop", "worker-1"), pods_on(&env, "shop", "worker-2")], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn refuses_completed_pod_whose_claim_is_being_deleted() {
    let env = ledger_as(None).await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "export", "namespace": "data"},
        "spec": {
            "nodeName": "worker-2", "restartPolicy": "Never",
            "containers": [{"name": "export", "image": "export"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-ledger-0"}}],
        },
    });

    env.sim.store().create(&PODS, pod).unwrap();
    env.sim
        .store()
        .modify(&PODS, "data", "export", |pod| pod["status"]["phase"] = json!("Succeeded"))
        .unwrap();

    let request = Request::new(Kind::Drain, vec!["worker-2".into()]);
    // The claim's deletion may also begin after the forecast.
    let cordon = RequestFilter { verbs: vec!["patch".into()], ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(cordon, Effect::DelayMs(100)));
    assert!(run_with(&env, &request, || delete_claim(&env)).await.is_err());

    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.unwrap();
    assert_eq!((prepared.readiness(), pods_on(&env, "data", "worker-2")), (Readiness::Refused, 1));
}

#[tokio::test(start_paused = true)]
async fn accepted_failure_to_start_does_not_cover_a_later_loss_of_data() {
    let env = ledger_as(None).await;
    let cordon = RequestFilter { verbs: vec!["patch".into()], ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(cordon, Effect::DelayMs(100)));
    assert!(run_with(&env, &accepting("cannot-start"), || delete_claim(&env)).await.is_err());
    assert_eq!(pods_on(&env, "data", "worker-1"), 1);
}

#[tokio::test(start_paused = true)]
async fn last_pod_of_the_only_working_revision_stays_unless_that_is_accepted() {
    let env = TestEnv { auditor: None, ..ledger_as(None).await };
    let uids = || -> Vec<Value> {
        env.sim.store().list(&PODS, Some("data")).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
    };
    let original = uids();
    edit_set(&env, |set| set["template"]["spec"]["containers"][0]["image"] = json!("ledger:2"));
    tokio::time::sleep(Duration::from_secs(5)).await;

    assert_eq!((with_yes(&env.backends, drain()).await, uids()), (Exit::Findings, original.clone()));
    assert_eq!(with_yes(&env.backends, accepting("last-replica:data/ledger")).await, Exit::Done);
    assert_ne!(uids(), original);
}
