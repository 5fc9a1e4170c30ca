//! A reboot that breaks the pod network stops the run, and nothing else about that network does.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::domain::{Kind, Request, RollOptions, RunState, StepKind, Verdict};
use pitstop::sim::host::{Forwarding, HostFaults};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::console::with_console_sized;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

const CHECK: &str = "pod-network";
const NODES: [&str; 3] = ["cp-1", "worker-1", "worker-2"];
/// It stays on a drained node.
const AGENT: &str = "kind = 'DaemonSet'";
/// It returns to a rebooted node when the next one is drained.
const APPLICATION: &str = "kind = 'Deployment', replicas = 4";

fn cluster(workload: &str, forwarding: &str) -> TestEnv {
    TestEnv::new(&scenario(workload, forwarding))
}

fn scenario(workload: &str, forwarding: &str) -> String {
    format!(
        "size = {{ control_planes = 1, workers = 2 }}\n\
         node = [{{ name = 'worker-1', host = {{ forwarding = '{forwarding}' }} }}]\n\
         workload = [{{ namespace = 'shop', name = 'web', port = 80, {workload} }}]"
    )
}

fn roll() -> Request {
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

/// Returns whether the roll has succeeded, and how often each worker has booted.
async fn play(env: &TestEnv, request: &Request) -> (bool, [u32; 2]) {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.abandon();
    let (view, _) = driver.finish().await;
    assert!(env.host_pods().is_empty());
    (view.state == RunState::Done, ["worker-1", "worker-2"].map(|node| env.reboots(node)))
}

#[tokio::test(start_paused = true)]
async fn regression_stops_a_roll_before_the_next_reboot() {
    for workload in [AGENT, APPLICATION] {
        let env = cluster(workload, "drops-after-boot");
        assert_eq!(play(&env, &roll()).await, (false, [1, 0]), "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn regression_is_found_through_host_pods() {
    for workload in [AGENT, APPLICATION] {
        let env = cluster(workload, "drops-after-boot").via_pod();
        assert_eq!(play(&env, &roll()).await, (false, [1, 0]), "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn host_port_that_closes_at_the_boot_stops_a_roll() {
    for (is_closed, expected) in [(true, (false, [1, 0])), (false, (true, [1, 1]))] {
        let env = cluster("kind = 'DaemonSet', host_network = true", "works");
        for node in ["worker-1", "worker-2"] {
            // This closes every port but the kubelet's.
            env.sim
                .host(node)
                .expect("a host")
                .update_faults(|faults| faults.closes_api_port_at_boot = is_closed);
        }
        assert_eq!(play(&env, &roll()).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn regression_can_be_accepted() {
    let request = Request { accept: [(CHECK.to_owned(), "known".to_owned())].into(), ..roll() };
    assert_eq!(play(&cluster(AGENT, "drops-after-boot"), &request).await, (true, [1, 1]));
}

#[tokio::test(start_paused = true)]
async fn path_that_never_worked_fails_nothing() {
    for workload in [AGENT, APPLICATION] {
        assert_eq!(play(&cluster(workload, "drops"), &roll()).await, (true, [1, 1]), "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn path_that_never_worked_is_named() {
    for (forwarding, is_named) in [("drops", true), ("works", false)] {
        let env = cluster(AGENT, forwarding);
        let mut driver =
            User::new(&env.backends).begin(&Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
        driver.abandon();

        let (view, _) = driver.finish().await;
        let gate = view.steps.iter().flat_map(|step| &step.gates).find(|gate| gate.name.as_str() == CHECK);
        let evidence = &gate.expect("the check").evidence;
        assert_eq!(evidence.contains("its pods (already unreachable"), is_named, "{evidence}");
    }
}

#[tokio::test(start_paused = true)]
async fn fault_of_another_node_does_not_keep_the_rebooted_one_out() {
    let env = cluster(AGENT, "works");
    let mut driver =
        User::new(&env.backends).begin(&Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    driver.abandon();
    driver.wait_for_step(StepKind::Back).await;
    env.sim.host("worker-2").expect("a host").update_faults(|faults| faults.forwarding = Forwarding::Drops);

    let (view, _) = driver.finish().await;
    let gate = view.steps.iter().flat_map(|step| &step.gates).find(|gate| gate.name.as_str() == CHECK);
    assert_eq!((view.state, gate.map(|gate| &gate.verdict)), (RunState::Done, Some(&Verdict::Passed)));
}

#[tokio::test(start_paused = true)]
async fn node_whose_kubelet_is_cut_off_stops_a_roll() {
    let env = cluster(AGENT, "works");
    let mut driver = User::new(&env.backends).begin(&roll()).await;
    driver.abandon();
    let close_port = async {
        while env.reboots("worker-1") == 0 {
            sleep(Duration::from_secs(1)).await;
        }
        env.sim.host("worker-1").expect("a host").update_faults(|faults| faults.firewalled = true);
    };

    let ((view, _), ()) = tokio::join!(driver.finish(), close_port);
    assert_ne!(view.state, RunState::Done);
    assert_eq!(env.reboots("worker-2"), 0);
}

/// Reboots worker-1, and applies `fault` to `nodes` while it is down. Returns the verdict of the check.
async fn verdict_after(env: &TestEnv, nodes: &[&str], fault: impl Fn(&mut HostFaults)) -> Verdict {
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut driver = User::new(&env.backends).begin(&request).await;
    driver.abandon();
    driver.wait_for_step(StepKind::Back).await;
    for node in nodes {
        env.sim.host(node).expect("a host").update_faults(&fault);
    }

    let (view, _) = driver.finish().await;
    let gate = view.steps.iter().flat_map(|step| &step.gates).find(|gate| gate.name.as_str() == CHECK);
    let verdict = gate.expect("the check").verdict.clone();
    assert_eq!(view.state == RunState::Done, verdict.allows_progress());
    verdict
}

#[tokio::test(start_paused = true)]
async fn refusal_fails_only_if_the_connection_was_accepted_before() {
    let reject = |faults: &mut HostFaults| faults.forwarding = Forwarding::Rejects;
    assert_eq!(verdict_after(&cluster(AGENT, "works"), &["worker-1"], reject).await, Verdict::Failed);
    assert_eq!(verdict_after(&cluster(AGENT, "rejects"), &["worker-1"], reject).await, Verdict::Passed);
}

#[tokio::test(start_paused = true)]
async fn loss_of_every_path_fails() {
    let drop = |faults: &mut HostFaults| faults.forwarding = Forwarding::Drops;
    assert_eq!(verdict_after(&cluster(AGENT, "works"), &NODES, drop).await, Verdict::Failed);
}

#[tokio::test(start_paused = true)]
async fn loss_that_precedes_the_cordon_fails_nothing() {
    let env = cluster(AGENT, "works");
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut driver = User::new(&env.backends).automatic(false).begin(&request).await;
    driver.confirm_until(StepKind::Cordon).await;
    for node in NODES {
        env.sim.host(node).expect("a host").update_faults(|faults| faults.forwarding = Forwarding::Drops);
    }
    sleep(Duration::from_mins(2)).await;

    driver.send(pitstop::domain::RunCommand::Automatic).await;
    driver.wait_for_step(StepKind::Verify).await;
    driver.abandon();
    assert_eq!(driver.finish().await.0.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn retest_that_cannot_run_is_unknown() {
    let remove = |faults: &mut HostFaults| faults.lacks_tcp_client = true;
    assert_eq!(verdict_after(&cluster(AGENT, "works"), &["worker-1"], remove).await, Verdict::Unknown);

    let env = cluster(AGENT, "works");
    env.sim.host("worker-1").expect("a host").update_faults(remove);
    assert_eq!(verdict_after(&env, &[], remove).await, Verdict::Passed);
}

#[tokio::test(start_paused = true)]
async fn loss_of_services_fails_although_dns_is_cached_on_the_host() {
    let env = cluster(AGENT, "works");
    env.sim.host("worker-1").expect("a host").update_faults(|faults| faults.caches_dns = true);
    let stop = |faults: &mut HostFaults| faults.lacks_service_rules = true;
    assert_eq!(verdict_after(&env, &["worker-1"], stop).await, Verdict::Failed);
}

#[tokio::test(start_paused = true)]
async fn dns_that_has_left_the_node_is_not_compared() {
    // Hosts reach only their own pods.
    let env = cluster(AGENT, "drops");
    for node in NODES {
        env.sim.host(node).expect("a host").update_faults(|faults| faults.forwarding = Forwarding::Drops);
    }
    let pods = env.sim.store().list(&PODS, Some("kube-system"));
    assert!(
        pods.iter()
            .any(|it| it["metadata"]["labels"]["app"] == "coredns" && it["spec"]["nodeName"] == "worker-1")
    );

    assert_eq!(verdict_after(&env, &[], |_| {}).await, Verdict::Passed);
}

#[tokio::test(start_paused = true)]
async fn test_that_is_turned_off_stays_off_after_a_resume() {
    // It is turned off either for the start or for the resume.
    for is_off_at_start in [true, false] {
        let mut env = cluster(AGENT, "drops-after-boot");
        env.backends.settings.service.tests_network = !is_off_at_start;
        let record = crate::safety::goal::interrupt_at(
            &env,
            &Request::new(Kind::Reboot, vec!["worker-1".into()]),
            StepKind::Back,
        )
        .await;
        assert_eq!(record.checkpoint.recovery.pod_network.is_none(), is_off_at_start);

        env.backends.settings.service.tests_network = is_off_at_start;
        let mut driver = User::new(&env.backends).resume(&record).await.expect("a resume");
        driver.abandon();
        let (view, _) = driver.finish().await;
        let gate = view.steps.iter().flat_map(|step| &step.gates).find(|gate| gate.name.as_str() == CHECK);
        assert_eq!(
            (view.state, gate.map(|gate| &gate.verdict)),
            (RunState::Done, Some(&Verdict::NotApplicable))
        );
    }
}

#[test]
fn console_lists_the_regression_as_a_problem() {
    with_console_sized((80, 24), &scenario(AGENT, "drops-after-boot"), async |console, _| {
        let dialogue = [
            ("worker-1", "/worker-1\nR"),
            ("checks passed", "worker-1\n"),
            ("y cordon", "y"),
            ("y drain", "y"),
            ("R reboot now", "R"),
            ("! details", "!"),
        ];
        for (text, keys) in dialogue {
            console.wait_for(text).await;
            sleep(Duration::from_secs(1)).await;
            for key in keys.chars() {
                let code = if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) };
                console.press(code, KeyModifiers::NONE).await;
            }
        }

        let screen = console.wait_for("Next:").await;
        assert!(screen.contains("can no longer connect") && screen.contains("ip route"), "{screen}");
        console.hang_up();
    });
}

/// Rolls two of three control-plane nodes, and returns the final state and how often the cluster has booted.
async fn roll_control_planes(closes_port: bool) -> (RunState, u32) {
    let node = |name| format!("{{ name = '{name}', host = {{ closes_api_port_at_boot = {closes_port} }} }}");
    let env = TestEnv::new(&format!("size = {{ workers = 1 }}\nnode = [{}, {}]", node("cp-2"), node("cp-3")));
    let request = Request { nodes: vec!["cp-2".into(), "cp-3".into()], ..roll() };
    let mut driver = User::new(&env.backends).begin(&request).await;
    driver.abandon();
    (driver.finish().await.0.state, env.reboots("cp-2") + env.reboots("cp-3"))
}

#[tokio::test(start_paused = true)]
async fn api_server_that_other_hosts_cannot_reach_stops_a_roll() {
    assert_eq!(roll_control_planes(true).await, (RunState::Failed, 1));
    assert_eq!(roll_control_planes(false).await, (RunState::Done, 2));
}

#[tokio::test(start_paused = true)]
async fn failure_on_an_updated_node_is_no_excuse() {
    for (other, is_excused) in [("worker-1", false), ("cp-1", true)] {
        let env = cluster(AGENT, "works");
        let mut driver = User::new(&env.backends).begin(&roll()).await;
        driver.abandon();
        let lose_services = async {
            while env.reboots("worker-2") == 0 {
                sleep(Duration::from_secs(1)).await;
            }
            for node in ["worker-2", other] {
                env.sim.host(node).expect("a host").update_faults(|faults| faults.lacks_service_rules = true);
            }
        };

        let ((view, _), ()) = tokio::join!(driver.finish(), lose_services);
        assert_eq!(view.state == RunState::Done, is_excused, "{other}");
    }
}
