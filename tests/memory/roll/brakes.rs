//! Tests for the pause annotation, the exclude label and approvals.

use super::*;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::{Brake, Failure, Outcome, StepState};
use pitstop::engine::{Caller, Prepared, prepare};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{LEASES, NAMESPACES, NODES};
use serde_json::{Value, json};

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];

fn new_env() -> TestEnv {
    TestEnv::with_user("[size]\ncontrol_planes = 3\nworkers = 3\n", Some("operator"))
}

fn set(metadata: &mut Value, field: &str, key: &str, value: Option<&str>) {
    metadata[field][key] = json!(value);
    metadata[field].as_object_mut().unwrap().retain(|_, value| !value.is_null());
}

fn pause(env: &TestEnv, reason: Option<&str>) {
    let annotate =
        |object: &mut Value| set(&mut object["metadata"], "annotations", "pitstop.dev/paused", reason);
    env.sim.store().modify(&NAMESPACES, "", "kube-system", annotate).unwrap();
}

fn annotate_lease(env: &TestEnv, key: &str, value: &str) {
    let annotate = |object: &mut Value| set(&mut object["metadata"], "annotations", key, Some(value));
    env.sim.store().modify(&LEASES, "kube-system", "pitstop", annotate).unwrap();
}

fn exclude(env: &TestEnv, node: &str, value: Option<&str>) {
    let label = |object: &mut Value| set(&mut object["metadata"], "labels", "pitstop.dev/exclude", value);
    env.sim.store().modify(&NODES, "", node, label).unwrap();
}

fn reboots<const N: usize>(env: &TestEnv, nodes: [&str; N]) -> [u32; N] {
    nodes.map(|node| env.sim.machine(node).unwrap().reboots())
}

fn upgrade_options() -> RollOptions {
    let upgrade = Upgrade { to: "v1.34.5".parse().unwrap(), reboots: false };
    RollOptions { action: RollAction::Upgrade(upgrade), ..no_canary_options() }
}

async fn admit(env: &TestEnv, kind: Kind, nodes: &[&str], options: RollOptions) -> Prepared {
    let nodes = nodes.iter().map(|node| NodeName::from(*node)).collect();
    let request =
        Request { roll: (kind == Kind::Roll).then(|| Box::new(options)), ..Request::new(kind, nodes) };
    prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan")
}

fn refusal(prepared: &Prepared) -> String {
    prepared.refusals.first().map(Failure::to_line).unwrap_or_default()
}

fn is_node_started(change: &RunChange) -> bool {
    matches!(change, RunChange::NodeRunStarted { .. })
}

impl WatchedRoll {
    /// Waits until the roll publishes `brake`, and returns its message.
    async fn wait_for_brake(&mut self, brake: Brake) -> String {
        self.wait_until(
            |change| matches!(change, RunChange::Paced { brake: Some(own), .. } if *own == brake),
        )
        .await;
        self.view().roll.as_ref().unwrap().paced.clone()
    }

    /// Asserts that no node starts within `seconds`.
    async fn assert_stays(&mut self, seconds: u64) {
        let started =
            tokio::time::timeout(Duration::from_secs(seconds), self.wait_until(is_node_started)).await;
        assert!(started.is_err(), "{}", describe_run(self.view()));
    }
}

#[tokio::test(start_paused = true)]
async fn pause_stops_after_the_current_node_and_its_removal_continues() {
    let env = new_env();
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(is_node_started).await;
    pause(&env, Some("incident 42"));
    let text = roll.wait_for_brake(Brake::Paused).await;
    assert!(text.contains("(incident 42)") && text.contains("kube-system pitstop.dev/paused-"), "{text}");
    roll.assert_stays(400).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
    assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
    pause(&env, None);
    let (view, _) = roll.finish().await;
    assert_eq!((view.state, reboots(&env, WORKERS)), (RunState::Done, [1, 1, 1]), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn pause_between_two_nodes_is_noticed_within_two_seconds() {
    let env = new_env();
    let options = RollOptions { node_interval: Duration::from_mins(10), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await;
    roll.wait_until(is_node_started).await;
    roll.assert_stays(400).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
    pause(&env, Some("incident 42"));
    let noticed = tokio::time::timeout(Duration::from_secs(2), roll.wait_for_brake(Brake::Paused)).await;
    assert!(noticed.is_ok(), "{}", describe_run(roll.view()));
}

#[tokio::test(start_paused = true)]
async fn unreadable_pause_is_not_taken_as_no_pause() {
    let env = new_env();
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(is_node_started).await;
    let filter = RequestFilter { resource: Some("namespaces".to_owned()), ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(filter, Effect::Fail(503)));
    let (view, _) = roll.finish().await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
    assert!(view.held.is_some_and(|reason| reason.contains("whether rolls are paused")));
}

#[tokio::test(start_paused = true)]
async fn pause_refuses_new_rolls_and_survives_other_runs() {
    let env = new_env();
    pause(&env, Some(""));
    for options in [no_canary_options(), upgrade_options()] {
        assert!(refusal(&admit(&env, Kind::Roll, &["cp-1"], options).await).contains("rolls are paused"));
    }
    assert_eq!(refusal(&admit(&env, Kind::Reboot, &["worker-1"], no_canary_options()).await), "");

    pause(&env, Some("false"));
    for is_paused in [false, true] {
        let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
        let (view, _) = WatchedRoll::start_request(&env, request, flag_confirmation()).await.finish().await;
        assert_eq!(view.state, RunState::Done);
        let refusal = refusal(&admit(&env, Kind::Roll, &WORKERS, no_canary_options()).await);
        assert_eq!(refusal.contains("annotate lease pitstop pitstop.dev/paused-"), is_paused, "{refusal}");
        annotate_lease(&env, "pitstop.dev/paused", "true");
    }
}

#[tokio::test(start_paused = true)]
async fn label_excludes_nodes_before_and_during_a_roll() {
    let env = new_env();
    exclude(&env, "cp-1", Some("true"));
    let nodes = ["cp-1", "worker-1", "worker-2", "worker-3"];
    let mut roll = WatchedRoll::start(&env, &nodes, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(is_node_started).await;
    exclude(&env, "worker-2", Some(""));
    roll.wait_until(
        |change| matches!(change, RunChange::Noted { text, .. } if text.starts_with("skipping worker-2")),
    )
    .await;
    let (view, watch) = roll.finish().await;
    assert_eq!((view.state, reboots(&env, nodes)), (RunState::Done, [0, 1, 0, 1]), "{}", describe_run(&view));
    let skipped = view.steps.iter().find(|it| it.step.node == Some("worker-2".into())).unwrap();
    let by_label = Outcome::not_needed("it is marked pitstop.dev/exclude");
    assert!(matches!(&skipped.state, StepState::Ended(outcome, _) if *outcome == by_label), "{skipped:?}");
    assert!(view.roll.unwrap().left_alone[0].is_labeled() && watch.unrestored_nodes().is_empty());

    let named = admit(&env, Kind::Roll, &["worker-2"], no_canary_options()).await;
    assert!(
        refusal(&named).contains("kubectl label node worker-2 pitstop.dev/exclude-"),
        "{}",
        refusal(&named)
    );
    let single = admit(&env, Kind::Reboot, &["worker-2"], no_canary_options()).await;
    assert!(single.refusals.is_empty() && single.warnings.concat().contains("pitstop.dev/exclude"));
}

#[tokio::test(start_paused = true)]
async fn upgrade_does_not_pass_an_excluded_control_plane_node() {
    let env = TestEnv::new("[size]\ncontrol_planes = 3\nworkers = 1\n");
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    exclude(&env, "cp-3", Some("true"));
    assert!(refusal(&admit(&env, Kind::Roll, &nodes, upgrade_options()).await).contains("before any worker"));

    exclude(&env, "cp-3", None);
    let mut roll = WatchedRoll::start(&env, &nodes, upgrade_options(), flag_confirmation()).await;
    roll.wait_until(is_node_started).await;
    exclude(&env, "cp-3", Some("true"));

    let (view, _) = roll.finish().await;
    assert!(
        view.held.as_ref().is_some_and(|why| why.contains("before any worker")),
        "{}",
        describe_run(&view)
    );
    assert_eq!(upgrade::component_versions(&env).0, ["v1.34.5", "v1.34.5", "v1.34.2", "v1.34.2"]);
}

#[tokio::test(start_paused = true)]
async fn each_control_plane_node_needs_its_own_approval() {
    let env = new_env();
    let options = RollOptions { approve_control_plane: true, ..no_canary_options() };
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let mut roll = WatchedRoll::start(&env, &nodes, options, flag_confirmation()).await;
    let next = |roll: &WatchedRoll| {
        let view = roll.view().roll.as_ref().unwrap();
        (view.next.unwrap(), view.node_run(view.next.unwrap()).unwrap().node.to_string())
    };
    let text = roll.wait_for_brake(Brake::Approval).await;
    let (_, first) = next(&roll);
    assert!(text.contains(&format!("annotate lease pitstop pitstop.dev/approve={first}")), "{text}");
    annotate_lease(&env, "pitstop.dev/approve", "worker-1");
    roll.assert_stays(20).await;
    annotate_lease(&env, "pitstop.dev/approve", &first);
    roll.wait_until(is_node_started).await;

    // An approval that precedes its request does not count.
    annotate_lease(&env, "pitstop.dev/approve", if first == "cp-2" { "cp-3" } else { "cp-2" });
    roll.wait_for_brake(Brake::Approval).await;
    roll.assert_stays(20).await;
    roll.send(RunCommand::Automatic).await;
    roll.wait_until(is_node_started).await;

    // An approval does not outlast a pause.
    roll.wait_for_brake(Brake::Approval).await;
    let (step, last) = next(&roll);
    pause(&env, Some("true"));
    roll.send(RunCommand::Confirm(step)).await;
    roll.wait_for_brake(Brake::Paused).await;
    pause(&env, None);
    roll.wait_for_brake(Brake::Approval).await;
    assert_eq!(reboots(&env, [last.as_str()]), [0]);
    roll.send(RunCommand::Confirm(step)).await;
    roll.wait_until(is_node_started).await;
    let (view, _) = roll.finish().await;
    assert_eq!((view.state, reboots(&env, nodes)), (RunState::Done, [1; 4]), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn approval_does_not_override_a_check_that_has_begun_to_fail() {
    let env = new_env();
    let options = RollOptions { approve_control_plane: true, ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &["cp-2"], options, flag_confirmation()).await;
    roll.wait_for_brake(Brake::Approval).await;
    roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Waiting, .. })).await;
    env.sim.machine("cp-3").unwrap().power_off();
    annotate_lease(&env, "pitstop.dev/approve", "cp-2");
    let (view, _) = roll.finish().await;
    assert_eq!(reboots(&env, ["cp-2"]), [0], "{}", describe_run(&view));
}
