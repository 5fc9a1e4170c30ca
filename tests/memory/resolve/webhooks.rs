//! A forecast and a diagnosis quote the webhook that would refuse an eviction, and evict nothing.

use super::fixture::{APP, Fixture};
use pitstop::backend::kube::SentDryRuns;
use pitstop::domain::{DrainOptions, DrainVerdict, Kind, Policy, Remedy, Request};
use pitstop::engine::check::forecast::forecast;
use pitstop::engine::{Caller, prepare};
use pitstop_testkit::env::TestEnv;

const MOVING: &str = "moving the pod, please retry";
const REFUSED: &str = "the machine is not live-migratable";

fn intercepted(fields: &str, message: &str, app: &str) -> (Fixture, String) {
    let code = if message == MOVING { 429 } else { 403 };
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 3 }}\n\
         workload = [{{ kind = 'StatefulSet', namespace = 'shop', name = 'app', replicas = 2, {fields} }}]\n\
         webhook = [{{ name = 'example.net', code = {code}, message = '{message}', labels = {{ app = '{app}' }} }}]"
    ));
    let fixture = Fixture { env };
    let node = fixture.cordon_node_of("shop", "app");
    (fixture, node)
}

#[tokio::test(start_paused = true)]
async fn forecast_follows_the_dry_run_unless_it_is_read_only() {
    for (message, app) in [(MOVING, "app"), (REFUSED, "app"), (REFUSED, "another")] {
        let (fixture, node) = intercepted("port = 80", message, app);
        let pods = fixture.pods("shop", "app");
        let cluster = &fixture.env.backends.cluster;
        let nodes = [node.as_str().into()];

        let asked = forecast(cluster, &nodes, &DrainOptions::default()).await.expect("a forecast");
        match (asked.verdict(), message, app) {
            (DrainVerdict::Finishes, _, "another") => {}
            (DrainVerdict::Unclear { why }, _, "app") => assert!(why[0].contains(message), "{why:?}"),
            other => panic!("{other:?}"),
        }
        assert_eq!(asked.first_blocker(), None);
        assert_eq!(fixture.pods("shop", "app"), pods);

        let unasked =
            forecast(&cluster.read_only(), &nodes, &DrainOptions::default()).await.expect("a forecast");
        assert_eq!(unasked.verdict(), DrainVerdict::Finishes);
        assert_eq!(unasked.gaps.len(), asked.gaps.len() + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_with_another_code_is_a_wait_only_from_a_webhook_that_is_known_to_move_the_pod() {
    for (name, is_wait) in [("strimzi-drain-cleaner.strimzi.io", true), ("policy.example.net", false)] {
        let env = TestEnv::new(&format!(
            "size = {{ control_planes = 1, workers = 3 }}\n\
             workload = [{{ kind = 'StatefulSet', namespace = 'shop', name = 'app', replicas = 3 }}]\n\
             webhook = [{{ name = '{name}', code = 500, message = 'it will be rolled', labels = {{ app = 'app' }} }}]"
        ));

        let nodes = ["worker-1".into()];
        let forecast = forecast(&env.backends.cluster, &nodes, &DrainOptions::default()).await.unwrap();
        assert_eq!(matches!(forecast.verdict(), DrainVerdict::Waits { .. }), is_wait, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_is_recommended_only_if_the_operator_moves_the_pod() {
    let machine = "budget = { min_available = 2 }, labels = { 'kubevirt.io' = 'virt-launcher' }";
    for fields in ["port = 80", "budget = { min_available = 2 }", machine] {
        for message in [MOVING, REFUSED] {
            let remedy = if (fields, message) == (machine, MOVING) { Remedy::Wait } else { Remedy::HandOver };
            let (fixture, _) = intercepted(fields, message, "app");
            let analysis = fixture.diagnose(APP).await;
            assert_eq!(analysis.recommendation().map(|it| it.remedy), Some(remedy), "{fields}");
            assert!(analysis.summary.contains(message), "{}", analysis.summary);

            let blocks = pitstop::engine::resolve::list_blocks(&fixture.env.backends.cluster, None).await;
            assert!(blocks.expect("a list")[0].summary.contains(message));
        }
    }
}

#[test]
fn drain_dialog_promises_nothing_that_a_webhook_refuses() {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 2 }}\n\
         workload = [{{ kind = 'Deployment', namespace = 'shop', name = 'app', replicas = 4 }}]\n\
         webhook = [{{ name = 'example.net', message = '{REFUSED}', labels = {{ app = 'app' }} }}]"
    );
    pitstop_testkit::console::with_console(&scenario, async |console, _| {
        console.wait_for("worker-2").await;
        console.type_line(":drain worker-1").await;
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        let screen = console.wait_for("").await;
        assert!(screen.contains("example.net") && !screen.contains("will finish"), "{screen}");
        console.hang_up();
    });
}

#[tokio::test(start_paused = true)]
async fn dry_runs_cover_only_the_next_node_and_a_refresh_sends_none() {
    let env = TestEnv::new(
        "size = { control_planes = 1, workers = 3 }\n\
         workload = [{ kind = 'StatefulSet', namespace = 'shop', name = 'app', replicas = 3, spread = true }]\n\
         webhook = [{ name = 'example.net', message = 'no', labels = { app = 'app' }, times = 2 }]",
    );
    let nodes = ["worker-1", "worker-2", "worker-3"].map(Into::into).to_vec();
    let request = Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, nodes) };
    let sent = SentDryRuns::default();
    let mut backends = env.backends.clone();
    backends.cluster = backends.cluster.without_repeating(&sent);

    // The webhook refuses two requests, so its answers count them.
    let count_refusals = async || {
        let prepared = prepare(&backends, &Policy::default(), &request, &Caller::Plan).await.unwrap();
        let answers = prepared.forecast.unwrap().inspection.evictions.pods;
        answers.values().filter(|answer| answer.refusal().is_some()).count()
    };
    for _ in 0..3 {
        assert_eq!(count_refusals().await, 1);
    }
    for expected in [1, 0] {
        sent.forget();
        assert_eq!(count_refusals().await, expected);
    }
}
