//! One refusal names everything, and ends with a command that starts the run.

use super::{execute, split_command};
use pitstop::domain::Exit;
use pitstop_testkit::env::TestEnv;

const FAST: &str = "--no-canary --node-interval=1s";

/// The history would lack the confirmations of commands.
fn cluster(scenario: &str) -> TestEnv {
    let mut env = super::repeatable_cluster(scenario);
    env.auditor = None;
    env
}

fn with_workload(workers: u32, fields: &str) -> TestEnv {
    cluster(&format!(
        "size = {{ control_planes = 1, workers = {workers} }}\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\n{fields}\n"
    ))
}

fn count_writes(env: &TestEnv, path: &str) -> usize {
    let audit = env.sim.store().audit_log();
    audit
        .iter()
        .filter(|entry| entry.path.contains(path) && !entry.path.ends_with("/status") && entry.verb != "get")
        .count()
}

fn node_of_web(env: &TestEnv) -> String {
    let pods = env.sim.store().list(&pitstop::sim::store::resources::PODS, Some("shop"));
    pods[0]["spec"]["nodeName"].as_str().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn roll_is_refused_before_it_starts_and_its_command_finishes() {
    let env = cluster("ordinary");
    let line = format!("roll worker-2 --delete-emptydir-data {FAST} --yes");
    let (exit, output) = execute(&env, &line).await;
    assert!(exit == Exit::Findings && !output.contains("Run ID"), "{output}");
    assert_eq!(count_writes(&env, "/nodes/"), 0);

    let (_, command) = split_command(&output);
    assert!(command.contains("--node-interval=1s"), "{command}");
    let (_, output) = execute(&env, &format!("{command} --yes")).await;
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2")), (0, 1), "{output}");
}

#[tokio::test(start_paused = true)]
async fn roll_that_can_postpone_its_first_node_starts() {
    let env = with_workload(
        2,
        "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }\nbudget = { min_available = 1 }",
    );
    let (exit, output) = execute(&env, "roll worker-1 --yes").await;
    assert!(exit == Exit::Findings && !output.contains("Run ID"), "{output}");

    let (_, output) = execute(&env, &format!("roll worker-1 worker-2 {FAST} --yes")).await;
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2")), (0, 1), "{output}");
}

#[tokio::test(start_paused = true)]
async fn drain_that_stops_at_its_forecast_ends_with_its_summary() {
    let env = cluster("ordinary");
    let (exit, output) = execute(&env, "drain worker-2 --yes").await;
    assert!(exit == Exit::Findings && !output.contains("cause:"), "{output}");
    assert_eq!(output.matches("tools/old-importer").count(), 1, "{output}");

    let (exit, output) = execute(&env, &format!("{} --yes", split_command(&output).1)).await;
    assert_eq!(exit, Exit::Done, "{output}");
    assert!(output.lines().filter(|line| line.starts_with("! ")).count() <= 10, "{output}");
}

#[tokio::test(start_paused = true)]
async fn only_node_is_rebooted_without_a_drain() {
    for line in ["reboot cp-1", "roll --all"] {
        let env = with_workload(0, "tolerate_control_plane = true\nempty_dirs = { db = '/var/lib/db' }");
        let (_, output) = execute(&env, &format!("{line} --yes")).await;
        let (_, command) = split_command(&output);
        assert_eq!(command, format!("{line} --no-drain --accept-outage"));

        let (_, output) = execute(&env, &format!("{command} --yes")).await;
        assert_eq!(env.reboots("cp-1"), 1, "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn surge_is_advised_for_a_block_and_nothing_else_leads_around_a_pdb() {
    let env = with_workload(2, "port = 80\nbudget = { min_available = 1 }");
    let node = node_of_web(&env);
    let (_, output) = execute(&env, &format!("drain {node} --surge=false --dry-run")).await;
    assert_eq!(split_command(&output).1, format!("drain {node} --surge"));

    let pinned = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }";
    let env = with_workload(
        2,
        &format!("{pinned}\nempty_dirs = {{ db = '/db' }}\nbudget = {{ min_available = 1 }}"),
    );
    let (_, output) = execute(&env, "drain worker-1 --dry-run").await;
    let (before, command) = split_command(&output);
    assert_eq!(command, "drain worker-1 --accept emptydir:shop/web=REASON");
    assert!(
        before.contains("plan resolve shop/web") && before.contains("resolve what stops the run first"),
        "{before}"
    );
}

#[tokio::test(start_paused = true)]
async fn roll_that_lacks_only_the_consent_to_erase_is_refused_before_it_starts() {
    let env = with_workload(2, "replicas = 2\nspread = true\nempty_dirs = { db = '/var/lib/db' }");
    let (exit, output) = execute(&env, &format!("roll worker-1 worker-2 {FAST} --yes")).await;
    assert!(exit == Exit::Findings && !output.contains("Run ID"), "{output}");
    assert_eq!(count_writes(&env, "/nodes/"), 0);
}

#[tokio::test(start_paused = true)]
async fn stopped_drain_leaves_its_warnings_to_the_summary() {
    for (flags, expected) in [("", Exit::Findings), ("--delete-emptydir-data", Exit::Done)] {
        let env = with_workload(2, "empty_dir = true");
        let (exit, output) = execute(&env, &format!("drain {} {flags} --yes", node_of_web(&env))).await;
        assert_eq!((exit, output.contains("single replica")), (expected, expected == Exit::Done), "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn roll_of_workers_finishes_without_access_to_etcd() {
    for (nodes, finishes) in [("worker-1 worker-2", true), ("cp-1 worker-1", false)] {
        let mut env = cluster("size = { control_planes = 3, workers = 3 }\n");
        env.backends.etcd = None;
        let (exit, output) = execute(&env, &format!("roll {nodes} {FAST} --yes")).await;
        assert_eq!((exit == Exit::Done, env.reboots("cp-1")), (finishes, 0), "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn command_of_a_plan_covers_the_later_nodes_of_a_full_cluster() {
    let env = cluster("ordinary");
    let (_, output) = execute(&env, &format!("roll worker-1 worker-2 {FAST} --dry-run")).await;
    let (_, command) = split_command(&output);
    let (_, output) = execute(&env, &format!("{command} --yes")).await;
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2")), (1, 1), "{command}\n{output}");
}
