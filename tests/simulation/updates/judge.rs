//! The invariant "One judge": a failure gives a roll and a watched update the same answer to whether the
//! maintenance has caused it.

use crate::harness::dice::Dice;
use crate::harness::front_end::{options, policy};
use crate::harness::play::in_virtual_time;
use crate::updates::Terminal;
use pitstop::commands::run;
use pitstop::commands::watch::{Detail, watch};
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::domain::{Exit, Kind, Request, RollOptions};
use pitstop::output::embedding::embed;
use pitstop::sim::Action;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tower::ServiceExt as _;

/// What happens between the updates of worker-1 and worker-2. Nothing updates worker-3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    MovedPodCrashes,
    /// A field manager restarts the moved application, whose new pod then crashes.
    CrashAfterRestartBy(&'static str),
    ReleaseCrashes,
    /// Someone deletes the moved pod, and its successor crashes.
    SuccessorCrashes,
    AgentCrashesOn(&'static str),
    UntouchedPodCrashes,
}

impl Mishap {
    /// Each with whether the maintenance answers for it.
    pub const ALL: [(Self, bool); 8] = [
        (Self::MovedPodCrashes, true),
        (Self::CrashAfterRestartBy("pitstop"), true),
        (Self::CrashAfterRestartBy("kubectl-rollout"), false),
        (Self::ReleaseCrashes, false),
        (Self::SuccessorCrashes, true),
        (Self::AgentCrashesOn("worker-1"), true),
        (Self::AgentCrashesOn("worker-3"), false),
        (Self::UntouchedPodCrashes, false),
    ];

    async fn happen(self, env: &TestEnv) {
        match self {
            Self::MovedPodCrashes => crash(env, "orders", None).await,
            Self::CrashAfterRestartBy(manager) => {
                annotate_template(env, manager, "kubectl.kubernetes.io/restartedAt", "2027-01-01T00:00:00Z")
                    .await;
                sleep(Duration::from_secs(20)).await;
                crash(env, "orders", None).await;
            }
            Self::ReleaseCrashes => annotate_template(env, "helm", "sim.pitstop.dev/crash", "true").await,
            Self::SuccessorCrashes => {
                let name = pod_of(env, "orders", None);
                env.sim.act(Action::DeletePod { namespace: "shop".into(), name }).await;
                sleep(Duration::from_secs(20)).await;
                crash(env, "orders", None).await;
            }
            Self::AgentCrashesOn(node) => crash(env, "agent", Some(node)).await,
            Self::UntouchedPodCrashes => crash(env, "other", None).await,
        }
    }
}

fn pod_of(env: &TestEnv, app: &str, node: Option<&str>) -> String {
    let is_wanted = |pod: &Value| {
        pod["metadata"]["labels"]["app"] == app
            && pod["metadata"]["deletionTimestamp"].is_null()
            && node.is_none_or(|node| pod["spec"]["nodeName"] == node)
    };
    let pods = env.sim.store().list(&PODS, Some("shop"));
    let pod = pods.iter().find(|pod| is_wanted(pod)).expect("a pod");
    pod["metadata"]["name"].as_str().expect("a name").to_owned()
}

async fn crash(env: &TestEnv, app: &str, node: Option<&str>) {
    env.sim.act(Action::Crash { namespace: "shop".into(), name: pod_of(env, app, node) }).await;
}

/// Goes through the API, which records the field manager.
async fn annotate_template(env: &TestEnv, manager: &str, key: &str, value: &str) {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {key: value}}}}});
    let path = format!("/apis/apps/v1/namespaces/shop/deployments/orders?fieldManager={manager}");
    let request = http::Request::patch(path).header("content-type", "application/merge-patch+json");
    let request = request.body(axum::body::Body::from(patch.to_string())).expect("a request");
    assert!(env.sim.router().oneshot(request).await.expect("a response").status().is_success());
}

fn scenario(dice: &mut Dice) -> String {
    let pool = |node: &str, pool: &str| {
        format!("{{ name = '{node}', labels = {{ 'cloud.google.com/gke-nodepool' = '{pool}' }} }}")
    };
    // worker-3 opens only once the pods are placed, so that `orders` moves there from worker-1.
    let side = pool("worker-3", "side").replace("labels", "cordoned = true, labels");
    let (replicas, ready) = (dice.pick(&[1, 2]), dice.pick(&[1, 4]));
    format!(
        "size = {{ control_planes = 1, workers = 4 }}\nnode = [{}, {}, {side}, {}]\n\
         event = [{{ at = '1s', action = {{ do = 'uncordon', node = 'worker-3' }} }}]\n\
         workload = [{{ kind = 'DaemonSet', namespace = 'shop', name = 'agent' }},\n\
         {{ kind = 'Deployment', namespace = 'shop', name = 'other', node_selector = {{ 'kubernetes.io/hostname' = 'worker-4' }} }},\n\
         {{ kind = 'Deployment', namespace = 'shop', name = 'orders', replicas = {replicas}, ready = '{ready}s', \
            affinity = {{ 'kubernetes.io/hostname' = ['worker-1', 'worker-3'] }} }}]\n",
        pool("worker-1", "main"),
        pool("worker-2", "main"),
        pool("worker-4", "side"),
    )
}

/// Lets the mishap happen `delay` after worker-1 is back in service.
async fn meanwhile(env: &TestEnv, mishap: Mishap, delay: Duration) -> Exit {
    let has_cordon = || env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true);
    while env.reboots("worker-1") == 0 || has_cordon() {
        sleep(Duration::from_secs(1)).await;
    }
    sleep(delay).await;
    mishap.happen(env).await;
    std::future::pending().await
}

/// Plays the mishap of a seed in both ways, and describes a disagreement.
pub fn play(seed: u64) -> Option<String> {
    let mut dice = Dice::new(seed);
    let (mishap, is_caused) =
        Mishap::ALL[usize::try_from(seed % Mishap::ALL.len() as u64).expect("an index")];
    let scenario = scenario(&mut dice);
    // This is within the roll's pause after its first node.
    let delay = Duration::from_secs(15 + dice.up_to(10));

    let exit_of = |is_roll: bool| {
        let played = in_virtual_time(seed, || async {
            let actor = "actor = [{ kind = 'hand', work = 'reboot', at = '60s', interval = '120s', nodes = ['worker-1', 'worker-2'] }]";
            let scenario = scenario.clone() + if is_roll { "" } else { actor };
            // The history would lack the confirmation of a command line.
            let env = TestEnv { auditor: None, ..TestEnv::new(&scenario) };
            sleep(Duration::from_secs(45)).await;

            let command = async {
                if !is_roll {
                    return Box::pin(watch(
                        &env.backends,
                        WatchArgs::default(),
                        None,
                        None,
                        Detail::Json,
                        None,
                    ))
                    .await;
                }
                let nodes = vec!["worker-1".into(), "worker-2".into()];
                let request = Request {
                    roll: Some(Box::new(RollOptions::default())),
                    ..Request::new(Kind::Roll, nodes)
                };
                Box::pin(run::run(env.backends.clone(), &policy(), request, &options())).await
            };
            let terminal = Arc::new(Terminal::default());
            let exit = tokio::select! {
                biased;
                exit = meanwhile(&env, mishap, delay) => Some(exit),
                exit = embed(terminal.clone(), Box::pin(command)) => exit.ok(),
                () = sleep(Duration::from_hours(1)) => None,
            };
            (exit, terminal.last_line.lock().clone())
        });
        played.unwrap_or_default()
    };

    let exits = [true, false].map(exit_of);
    let is_right =
        |(exit, _): &(Option<Exit>, String)| exit.is_some_and(|exit| (exit == Exit::Findings) == is_caused);
    (!exits.iter().all(is_right))
        .then(|| format!("seed {seed} ({mishap:?}): watch/judge: roll and watch exit {exits:?}"))
}
