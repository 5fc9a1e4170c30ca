//! A client of the API, a BMC or the disk refuses a request, or cannot show that it worked.

use super::commands::answer_calls;
use super::*;
use pitstop::backend::Clearance;
use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol, RedfishOptions};
use pitstop::backend::store::retention;
use pitstop::domain::TemporaryChange;
use pitstop::domain::cluster::node::CordonNote;
use pitstop_testkit::permits::permit;
use tokio_util::sync::CancellationToken;

pub(super) fn bmc(env: &TestEnv) -> Bmc {
    let password = env.dir.path().join("password");
    std::fs::write(&password, "password").expect("a file");
    std::fs::set_permissions(&password, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("a mode");
    let options = IpmiOptions { program: "true".into(), interface: "lanplus".into(), legacy_boot: false };
    Bmc {
        host: "127.0.0.1".into(),
        port: None,
        user: "ops".into(),
        password: PasswordSource::File(password),
        protocol: Protocol::Ipmi(options),
    }
}

#[tokio::test(start_paused = true)]
async fn cordon_that_was_lifted_since_it_was_read_is_not_renewed() {
    let env = TestEnv::new("minimal");
    let mut row = env.backends.cluster.fetch_node_object(&NODE.into()).await.expect("the node");
    row.cordoned = true;
    let note =
        CordonNote { run: None, holder: "ann".into(), since: None, reason: None, prior_cordoned: None };
    let result = env
        .backends
        .cluster
        .cordon(&row, &note, &permit(Kind::Cordon, &[NODE]), &CancellationToken::new())
        .await;
    assert_eq!(
        (result.err().map(|it| it.kind), is_cordoned(&env, NODE)),
        (Some(FailureKind::Conflict), false)
    );
}

#[tokio::test(start_paused = true)]
async fn dry_run_distinguishes_a_refusal_from_an_inconclusive_response() {
    let cases = [
        ("message = 'does not support dry run'", None, false),
        ("message = 'no', policy = true", None, true),
        ("message = 'no'", Some(Effect::Fail(403)), false),
        ("message = 'no'", Some(Effect::Fail(400)), false),
    ];
    for (webhook, effect, is_refused) in cases {
        let hooks = format!(
            "webhook = [{{ name = 'rules.example', {webhook} }}, {{ name = 'other.example', passes = true }}]\n"
        );
        let env = TestEnv::new(&format!("{}{hooks}", super::nodes::SLOW));
        if let Some(effect) = effect {
            inject(&env, "create", "pods/eviction", effect);
        }
        let pod = env.backends.cluster.list_pods_in_namespace("shop").await.expect("pods")[0].key.clone();
        let answers = env.backends.cluster.try_evictions(&[pod]).await.expect("answers");
        let refusals = answers.pods.values().filter(|answer| answer.refusal().is_some()).count();
        assert_eq!((refusals, answers.note.is_some()), (usize::from(is_refused), !is_refused), "{webhook}");
    }
}

#[tokio::test(start_paused = true)]
async fn marks_have_no_field_to_return() {
    let env = TestEnv::new("minimal");
    let edited =
        env.backends.cluster.fetch_edited(&TemporaryChange::NodesMarked { nodes: vec![NODE.into()] }).await;
    assert_eq!(edited.err().map(|it| it.kind), Some(FailureKind::Unexpected));
}

#[tokio::test(start_paused = true)]
async fn machine_that_stays_off_fails_its_power_cycle() {
    use std::cell::Cell;

    let env = TestEnv::new("minimal");
    let is_on = Cell::new(true);
    answer_calls(move |verb| match verb {
        "status" if is_on.get() => (0, "Chassis Power is on"),
        "status" => (0, "Chassis Power is off"),
        "cycle" => (1, "Set Chassis Power Control to Cycle failed: Invalid command"),
        "off" => {
            is_on.set(false);
            (0, "")
        }
        _ => (1, "Set Chassis Power Control to Up/On failed: Node busy"),
    });
    let cleared = std::future::ready(Ok(Clearance::issue(NODE.into())));
    let started = tokio::time::Instant::now();
    let cycled = bmc(&env).power_cycle(&NODE.into(), &permit(Kind::PowerCycle, &[NODE]), None, cleared).await;
    assert!(cycled.is_err() && started.elapsed() >= Duration::from_mins(1), "{cycled:?}");
}

#[tokio::test(start_paused = true)]
async fn power_cycle_is_not_done_until_the_power_is_on() {
    let mut env = TestEnv::new("minimal");
    env.backends.settings.service.bmc = [(NODE.into(), bmc(&env))].into();
    answer_calls(|_| (0, "Chassis Power is off"));
    let run = User::new(&env.backends).begin(&request(Kind::PowerCycle, NODE)).await;
    assert_stop(&run.finish().await.0, StepKind::Power, FailureKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn power_cut_without_a_node_list_depends_on_etcd() {
    for is_healthy in [true, false] {
        let mut env = TestEnv::new(HA);
        env.backends.settings.service.bmc = [("cp-2".into(), bmc(&env))].into();
        let calls = super::commands::fail_calls_of("none");
        let cycle = request(Kind::PowerCycle, "cp-2");
        let run = begin_altered(&env, &cycle, |_, _| {
            inject(&env, "list", "nodes", Effect::Fail(400));
            env.set_member_stopped("cp-3", !is_healthy);
        });
        run.await.finish().await;
        assert_eq!(calls.lock().expect("a lock").contains(&"cycle".to_owned()), is_healthy);
    }
}

#[tokio::test]
async fn fingerprint_that_is_no_digest_trusts_no_certificate() {
    let env = TestEnv::new("minimal");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let options =
        RedfishOptions { ca: None, fingerprint: Some("ab:cd".into()), system: None, session: false };
    let port = Some(listener.local_addr().expect("an address").port());
    let bmc = Bmc { port, protocol: Protocol::Redfish(options), ..bmc(&env) };
    assert_eq!(bmc.fetch_power_state(&NODE.into()).await.map_err(|it| it.kind), Err(FailureKind::Local));
}

#[test]
fn pruning_reports_what_it_cannot_list_or_remove() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("file");
    std::fs::write(&file, "").expect("a file");
    assert_eq!(retention::surplus_archives(&dir.path().join("missing"), NODE, 1).ok(), Some(Vec::new()));
    assert!(retention::surplus_archives(&file, NODE, 1).is_err());
    assert!(retention::remove(dir.path(), &permit(Kind::Snapshot, &[])).is_err() && file.exists());
}

#[tokio::test(start_paused = true)]
async fn field_is_not_taken_for_returned_if_the_server_keeps_its_managers() {
    use tower::ServiceExt as _;

    let fixture = crate::resolve::fixture::Fixture::with_app(super::edits::STRICT);
    let env = &fixture.env;
    super::blocks::give_replicas_to_helm(env);
    let sim = env.sim.clone();
    // Answers each patch of the Deployment itself with the unchanged object, as a mutating webhook can.
    let ignore_patch = |mut request: http::Request<kube::client::Body>| {
        if request.uri().path().ends_with("/deployments/app") {
            *request.method_mut() = http::Method::GET;
        }
        request
    };
    let mut backends = env.backends.clone();
    let connect = move || kube::Client::new(sim.endpoint().map_request(ignore_patch), "default");
    backends.cluster = pitstop::backend::kube::Cluster::from_client_factory(connect, "sim");
    env.excuse("report/setting");

    let request = super::blocks::choose(&fixture, pitstop::domain::remedy::Remedy::Surge).await;
    let admitted = pitstop::engine::session::Proposal::begin(
        &User::new(&backends).prepare(&request).await.expect("a plan"),
    );
    let admitted = admitted
        .expect("a proposal")
        .grant(&pitstop::domain::Policy::default(), pitstop_testkit::user::YES)
        .expect("a permit");
    let run = pitstop::engine::session::begin(
        backends,
        admitted,
        pitstop::engine::session::Launch::default().automatic(true),
    );
    let view = crate::resolve::fixture::run_to_end(run, |_| {}).await;
    assert!(describe_run(&view).contains("remains the field manager"), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn power_off_is_not_confirmed_on_a_machine_without_the_bmc() {
    let mut env = TestEnv::new("minimal");
    env.backends.settings.service.bmc = [(NODE.into(), bmc(&env))].into();
    // The machine is off for the step, and on again for the final comparison.
    let reads = std::cell::Cell::new(0);
    answer_calls(move |_| {
        reads.set(reads.get() + 1);
        (0, if reads.get() == 1 { "Chassis Power is off" } else { "Chassis Power is on" })
    });
    let (view, _) = User::new(&env.backends).begin(&request(Kind::PowerOff, NODE)).await.finish().await;
    assert_eq!((view.state, stop_of(&view)), (RunState::Failed, None));
    sleep(Duration::from_secs(1)).await;

    env.backends.settings.service.bmc.clear();
    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    let (view, _) = User::new(&env.backends).resume(&record).await.expect("a run").finish().await;
    assert_eq!(view.state, RunState::Failed);
}

/// Uses real time, because the Alertmanager is a real server.
#[tokio::test]
async fn silence_that_lacks_an_address_is_reported() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(async || "[]")).into_future());

    let mut env = TestEnv::new("minimal");
    let text = format!(
        "[cluster.'*'.monitoring]\nalertmanager = 'http://{address}'\nsilence = ['instance={{address}}:9100']\n"
    );
    let config = pitstop::config::parse(&text, &env.dir.path().join("config.toml")).expect("a configuration");
    env.backends.settings.service.health = config.cluster("sim").service_options().health;
    let forget = |node: &mut Value| node["status"]["addresses"] = json!([]);
    env.sim.store().modify(&pitstop::sim::store::resources::NODES, "", NODE, forget).expect("the node");

    let mut run = User::new(&env.backends).begin(&request(Kind::Drain, NODE)).await;
    while !run.warnings.iter().any(|warning| warning.contains("has no address")) {
        assert!(run.next_event().await.is_some(), "{:?}", run.warnings);
    }
    run.run.cancel.cancel();
    run.finish().await;
}
