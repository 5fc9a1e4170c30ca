//! A node leaves the load balancers before its pods stop, and returns to them however its maintenance ends.

use super::*;
use pitstop::domain::cluster::node::load_balancer::EXCLUDE_LABEL;
use pitstop::engine::{Caller, prepare};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::SERVICES;
use tokio::time::Instant;

const DELAY: Duration = Duration::from_mins(3);
/// The run measures the delay on the wall clock, which jitters against the paused one on a busy machine.
const JITTER: Duration = Duration::from_secs(1);

fn balanced() -> TestEnv {
    let mut env = cluster();
    env.backends.settings.timing.load_balancer_delay = DELAY;
    let expose = |service: &mut Value| {
        service["spec"]["type"] = json!("LoadBalancer");
        service["spec"]["externalTrafficPolicy"] = json!("Local");
    };
    env.sim.store().modify(&SERVICES, "edge", "gateway", expose).expect("the Service");
    env
}

fn label(env: &TestEnv, name: &str) -> Option<String> {
    node(env, name)["metadata"]["labels"][EXCLUDE_LABEL].as_str().map(str::to_owned)
}

/// Returns a drain that asks for the label.
fn excluding_drain(nodes: &[&str]) -> Request {
    let mut request = request(Kind::Drain, nodes);
    request.drain.exclude_from_load_balancers = true;
    request
}

fn has_waited(started: Instant) -> bool {
    started.elapsed() + JITTER >= DELAY
}

/// Drains worker-1 with a request for the label, and returns whether that took as long as the delay.
async fn drain_waits(env: &TestEnv) -> bool {
    let started = Instant::now();
    let (view, _) = follow(begin(env, &excluding_drain(&[NODE])).await, |_| false).await;
    assert_eq!(view.state, RunState::Done);
    has_waited(started)
}

#[tokio::test(start_paused = true)]
async fn reboot_waits_with_the_label_set_and_then_removes_it() {
    for (skips_drain, was_cordoned) in [(false, false), (true, false), (false, true)] {
        let env = balanced();
        set_cordon(&env, was_cordoned);

        let mut request = request(Kind::Reboot, &[NODE]);
        request.drain.skip = skips_drain;
        if skips_drain {
            env.excuse("drained/pods");
        }

        let started = Instant::now();
        let mut seen = None;
        let on_step = |kind: StepKind| {
            if kind == StepKind::Reboot {
                seen = Some((label(&env, NODE), has_waited(started)));
            }
            false
        };

        let (view, _) = follow(begin(&env, &request).await, on_step).await;
        assert_eq!(seen, Some((Some("pitstop".to_owned()), true)));
        assert_eq!((view.state, label(&env, NODE), view.left), (RunState::Done, None, Vec::new()));
        assert_eq!(is_cordoned(&env, NODE), was_cordoned);
    }
}

#[tokio::test(start_paused = true)]
async fn later_uncordon_removes_only_the_label_that_pitstop_set() {
    let env = balanced();
    assert!(drain_waits(&env).await);
    set_cordon(&env, false);
    assert!(check(&env, "cordons").await.verdict.allows_progress());
    complete(&env, Kind::Uncordon).await;
    assert_eq!(label(&env, NODE), None);

    edit_node(&env, NODE, |node| node["metadata"]["labels"][EXCLUDE_LABEL] = json!(""));
    assert!(!drain_waits(&env).await);
    complete(&env, Kind::Uncordon).await;
    assert_eq!(label(&env, NODE).as_deref(), Some(""));
}

#[tokio::test(start_paused = true)]
async fn interrupted_wait_is_resumed_or_reverted() {
    for (aborts, was_cordoned) in [(false, false), (true, false), (true, true)] {
        let env = balanced();
        set_cordon(&env, was_cordoned);

        let started = Instant::now();
        let run = begin(&env, &excluding_drain(&[NODE])).await;
        let (view, _) = follow(run, |kind| kind == StepKind::Drain).await;
        assert!(
            view.left.iter().any(|text| text.contains("excluded from load balancers")),
            "{:?}",
            view.left
        );

        let mut backends = env.backends.clone();
        backends.settings.timing.load_balancer_delay = Duration::ZERO;

        let view = take_over(&backends, &view, (!aborts).then_some(&[][..])).await;
        assert_eq!((label(&env, NODE).is_none(), started.elapsed() < DELAY), (aborts, aborts));
        assert_eq!(view.steps.iter().filter(|step| step.is_undo).count(), usize::from(aborts));
        assert_eq!(is_cordoned(&env, NODE), was_cordoned || !aborts);
    }
}

#[tokio::test(start_paused = true)]
async fn plan_and_run_keep_the_last_node_in_the_load_balancer() {
    let env = balanced();
    let mut request = excluding_drain(&[NODE, "worker-2"]);
    request.drain.parallel = 2;
    request.accept.extend(["no-node", "last-replica"].map(|name| (name.into(), "known".into())));

    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
    let text = prepared.load_balancers.unwrap_or_default();
    assert!(
        text.starts_with("worker-1 is excluded from load balancers (edge/gateway)")
            && text.contains("waits 3m"),
        "{text}"
    );
    assert!(
        prepared.warnings[0].starts_with("worker-2 stays in the load balancers"),
        "{:?}",
        prepared.warnings
    );

    let (_, warnings) = follow(begin(&env, &request).await, |_| false).await;
    assert!(warnings.contains(&prepared.warnings[0]), "{warnings:?}");
    assert_eq!((label(&env, NODE).is_some(), label(&env, "worker-2")), (true, None));
}

#[tokio::test(start_paused = true)]
async fn roll_lets_the_only_other_node_register_before_it_labels_the_next() {
    let env = balanced();
    let mut returned = None;
    let on_step = |kind: StepKind| {
        if kind == StepKind::Uncordon {
            returned = Some(Instant::now());
        }
        false
    };
    let (view, _) = follow(begin(&env, &request(Kind::Roll, &[NODE, "worker-2"])).await, on_step).await;
    assert_eq!((view.state, label(&env, "worker-2")), (RunState::Done, None));
    assert!(returned.expect("an uncordon").elapsed() + JITTER >= DELAY * 2);
}

#[tokio::test(start_paused = true)]
async fn no_label_or_wait_without_a_visible_load_balancer() {
    let mut plain = cluster();
    plain.backends.settings.timing.load_balancer_delay = DELAY;
    assert!(!drain_waits(&plain).await && label(&plain, NODE).is_none());

    let hidden = balanced();
    hidden
        .sim
        .faults()
        .forbid(RequestFilter { resource: Some("services".into()), ..RequestFilter::default() });
    let (_, warnings) = follow(begin(&hidden, &excluding_drain(&[NODE])).await, |_| false).await;
    assert_eq!(warnings.iter().filter(|text| text.contains("load balancers")).count(), 1, "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn node_that_stays_drained_is_labeled_only_on_request() {
    let mut roll = request(Kind::Roll, &[NODE]);
    roll.roll.as_mut().expect("options").action = pitstop::domain::RollAction::DrainOnly;
    for mut request in [request(Kind::Drain, &[NODE]), roll] {
        for is_requested in [false, true] {
            let env = balanced();
            request.drain.exclude_from_load_balancers = is_requested;
            let (view, _) = follow(begin(&env, &request).await, |_| false).await;
            assert_eq!((view.state, label(&env, NODE).is_some()), (RunState::Done, is_requested));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_with_a_stale_label_registers_before_the_next_is_labeled() {
    let env = balanced();
    edit_node(&env, "worker-2", |node| node["metadata"]["labels"][EXCLUDE_LABEL] = json!("pitstop"));
    let request = request(Kind::Reboot, &[NODE]);
    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
    assert!(prepared.load_balancers.is_some() && prepared.warnings.is_empty(), "{:?}", prepared.warnings);

    let started = Instant::now();
    let mut seen = None;
    let on_step = |kind: StepKind| {
        if kind == StepKind::Reboot {
            seen = Some((
                label(&env, NODE).is_some(),
                label(&env, "worker-2"),
                started.elapsed() + JITTER >= DELAY * 2,
            ));
        }
        false
    };
    follow(begin(&env, &request).await, on_step).await;
    assert_eq!(seen, Some((true, None, true)));
}

#[tokio::test(start_paused = true)]
async fn marks_of_an_unfinished_run_are_not_stale() {
    let env = balanced();
    follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, |kind| kind == StepKind::Drain).await;
    set_cordon(&env, false);
    let (view, _) = follow(begin(&env, &request(Kind::Cordon, &["worker-2"])).await, |_| false).await;
    assert_eq!((view.state, label(&env, NODE).is_some()), (RunState::Done, true));
}

#[tokio::test(start_paused = true)]
async fn marks_stay_if_the_lock_cannot_be_read() {
    use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
    let env = balanced();
    follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, |kind| kind == StepKind::Drain).await;
    set_cordon(&env, false);
    let lock = RequestFilter {
        resource: Some("leases".into()),
        name: Some("pitstop".into()),
        ..RequestFilter::default()
    };
    env.sim.faults().add(Rule::always(lock, Effect::Fail(500)));
    let (view, _) = follow(begin(&env, &request(Kind::Cordon, &["worker-2"])).await, |_| false).await;
    assert_eq!((view.state, label(&env, NODE).is_some()), (RunState::Done, true));
}
