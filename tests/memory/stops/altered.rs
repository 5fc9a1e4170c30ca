//! The plan or the configuration lacks something that a step relies on.

use super::*;
use pitstop::domain::forecast::pod_wait::PodWait;
use pitstop::domain::{ClusterState, ProbeSpec, ProbeTarget, Verdict};
use pitstop::engine::health::check_cluster;
use pitstop::engine::prepare::{find_first_stop, find_later_obstacles};
use pitstop::engine::service::RebootMethod;
use pitstop::engine::setup::health_options::{Bounds, HealthCheck};
use pitstop::engine::{CommandSpec, PlanInput};
use pitstop::sim::store::resources::PODS;

const LOST: &str =
    "size = { control_planes = 1, workers = 2 }\nnode = [{ name = 'worker-1', lost = '7m' }]\n";

fn command(program: &str) -> CommandSpec {
    // Virtual time races ahead while a real process runs.
    CommandSpec { argv: vec![program.to_owned()], timeout: Duration::from_hours(1000) }
}

#[tokio::test(start_paused = true)]
async fn step_stops_without_what_an_earlier_one_records() {
    let cases = [
        (LOST, Kind::Replace, &[StepKind::Preflight][..], StepKind::DeleteNode, FailureKind::Unexpected),
        (LOST, Kind::Replace, &[StepKind::DeleteNode], StepKind::Provision, FailureKind::Conflict),
        (
            "minimal",
            Kind::Reboot,
            &[StepKind::Preflight, StepKind::Recheck, StepKind::Reboot, StepKind::Down],
            StepKind::Back,
            FailureKind::Unexpected,
        ),
    ];
    for (scenario, kind, omitted, step, failure) in cases {
        let env = TestEnv::new(scenario);
        let run = begin_altered(&env, &request(kind, NODE), |plan, _| omit(plan, omitted)).await;
        assert_stop(&run.finish().await.0, step, failure);
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_step_needs_a_target_version() {
    let env = TestEnv::new("minimal");
    let run =
        begin_altered(&env, &request(Kind::Reboot, NODE), |plan, _| plan.steps[0].kind = StepKind::Fetch)
            .await;
    assert_stop(&run.finish().await.0, StepKind::Fetch, FailureKind::Unexpected);
}

#[tokio::test(start_paused = true)]
async fn roll_without_a_baseline_ends_with_a_warning() {
    let env = TestEnv::new("minimal");
    let mut run = begin_altered(&env, &roll_of(RollAction::DrainOnly, &[NODE]), |plan, _| {
        omit(plan, &[StepKind::Preflight]);
    })
    .await;
    run.abandon();
    run.wait_for_end().await;
    assert!(matches!(run.outcome(StepKind::Components), Outcome::Warned(_)), "{}", describe_run(run.view()));
}

#[tokio::test(start_paused = true)]
async fn plan_without_a_wait_does_not_evict_marked_work() {
    let env = TestEnv::new(super::nodes::SLOW);
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        let mark =
            |pod: &mut Value| pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] = json!("true");
        env.sim
            .store()
            .modify(&PODS, "shop", pod["metadata"]["name"].as_str().expect("a name"), mark)
            .expect("the pod");
    }
    let mut drain = request(Kind::Drain, NODE);
    drain.drain.wait = Some(PodWait::auto());
    let run = begin_altered(&env, &drain, |plan, _| omit(plan, &[StepKind::WaitForPods])).await;
    assert_stop(&run.finish().await.0, StepKind::Drain, FailureKind::Denied);
    assert_eq!(count_writes(&env, "create", "/eviction"), 0);
}

#[tokio::test(start_paused = true)]
async fn hook_that_is_missing_or_cannot_start_stops_the_run_before_its_drain() {
    for hook in [None, Some(command("/nonexistent"))] {
        let mut env = TestEnv::new("minimal");
        env.backends.settings.service.health.before_node = Some(command("true"));
        let alter =
            |_: &mut Plan, backends: &mut Backends| backends.settings.service.health.before_node = hook;
        let run = begin_altered(&env, &request(Kind::Reboot, NODE), alter).await;
        assert_stop(&run.finish().await.0, StepKind::BeforeNode, FailureKind::Local);
        assert_eq!(count_writes(&env, "create", "/eviction"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn roll_whose_command_is_missing_or_cannot_start_records_no_start() {
    for replacement in [None, Some(command("/nonexistent"))] {
        let mut env = TestEnv::new("minimal");
        env.backends.settings.service.commands.insert("service".into(), command("true"));
        let alter = |_: &mut Plan, backends: &mut Backends| {
            backends.settings.service.commands =
                replacement.map(|it| ("service".into(), it)).into_iter().collect();
        };
        let run = begin_altered(&env, &roll_of(RollAction::Command("service".into()), &[NODE]), alter).await;
        assert_stop(&run.finish().await.0, StepKind::NodeRun, FailureKind::Local);
        let mut records =
            journal::History::open(&env.backends.settings.state_dir).read_all().into_iter().flatten();
        assert!(records.all(|record| record.checkpoint.command.command_started.is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn roll_needs_hosts_unless_a_command_reboots_them() {
    let mut env = TestEnv::new("minimal");
    env.backends.hosts = None;
    let mut roll = roll_of(RollAction::Reboot, &[NODE]);
    let (view, _) = User::new(&env.backends).begin_despite_refusals(&roll).await.finish().await;
    assert_stop(&view, StepKind::Preflight, FailureKind::Denied);

    roll.roll.as_mut().expect("options").if_needed = true;
    let (view, _) = User::new(&env.backends).begin_despite_refusals(&roll).await.finish().await;
    assert!(matches!(stop_of(&view), Some((StepKind::Select, _))), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn unattended_roll_is_refused_if_its_backup_would_lack_the_host_files() {
    let mut env = TestEnv::new(HA);
    env.backends.hosts = None;
    env.backends.settings.service.reboot_method = RebootMethod::Command(vec!["true".into()]);
    let prepared =
        User::new(&env.backends).prepare(&roll_of(RollAction::Reboot, &["cp-2"])).await.expect("a plan");
    for (is_unattended, expected) in [(true, Some(FailureKind::Denied)), (false, None)] {
        assert_eq!(
            find_first_stop(&env.backends, &prepared, is_unattended).await.map(|it| it.kind),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn job_is_refused_if_it_cannot_run_a_check_or_a_probe() {
    use pitstop::engine::probe::ProbeRunner;

    let mut env = TestEnv::new("minimal");
    env.backends.settings.service.commands.insert("service".into(), command("true"));
    let roll = roll_of(RollAction::Command("service".into()), &[NODE]);
    let prepared = User::new(&env.backends).prepare(&roll).await.expect("a plan");
    let probe = ProbeSpec::new(ProbeTarget::parse("service://shop/web:80/").expect("a target"));
    let dialer = pitstop_testkit::env::sim_dialer(env.sim.clone());
    env.backends.probes = ProbeRunner::new(vec![probe], &env.backends.cluster, &dialer).expect("probes");
    assert_eq!(find_later_obstacles(&env.backends, &prepared).await, []);

    env.backends.settings.service.checks.insert("service".into(), vec!["/nonexistent".into()]);
    inject(&env, "get", "services/proxy", Effect::Forbid);
    let kinds: Vec<_> =
        find_later_obstacles(&env.backends, &prepared).await.iter().map(|it| it.kind).collect();
    assert_eq!(kinds, [FailureKind::Local, FailureKind::Forbidden]);
}

#[tokio::test(start_paused = true)]
async fn health_check_that_cannot_run_is_unknown() {
    let mut env = TestEnv::new("minimal");
    let cluster = PlanInput::fetch(&env.backends).await.expect("facts").cluster;
    let check = HealthCheck {
        name: "data".into(),
        args: vec!["true".into()],
        command_timeout: Duration::from_mins(1),
        ..HealthCheck::default()
    };
    let query = HealthCheck { bounds: Some(Bounds { at_least: Some(1.0), at_most: None }), ..check.clone() };
    let cases = [
        (&check, &cluster, 0, Verdict::Passed),
        (&check, &cluster, 127, Verdict::Unknown),
        (&check, &ClusterState::default(), 0, Verdict::Unknown),
        (&query, &cluster, 0, Verdict::Unknown),
    ];
    for (index, (check, cluster, status, verdict)) in cases.into_iter().enumerate() {
        super::commands::answer_calls(move |_| (status, ""));
        env.backends.settings.service.health.checks = vec![check.clone()];
        assert_eq!(check_cluster(&env.backends, cluster).await[0].verdict, verdict, "{index}");
    }
}

#[tokio::test(start_paused = true)]
async fn move_stops_if_a_comparison_cannot_be_made() {
    let mut env = TestEnv::new("minimal");
    env.backends.settings.service.program = vec!["true".into()];
    super::commands::answer_calls(|_| (1, ""));
    let request = Request { to: Some("staging".into()), ..Request::new(Kind::Move, Vec::new()) };
    let run = User::new(&env.backends).confirming(Confirmation::Key).begin(&request).await;
    assert_stop(&run.finish().await.0, StepKind::Inspect, FailureKind::Refused);
}
