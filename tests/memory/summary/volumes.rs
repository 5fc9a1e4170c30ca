//! What a plan, a refusal and a result say about volumes: their sizes, kept answers, and erased data.

use super::{execute, split_command};
use pitstop::domain::Exit;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop_testkit::env::TestEnv;
use std::path::Path;
use std::time::Duration;

/// The kind, the name and the further fields of a workload.
type Workload<'a> = (&'a str, &'a str, &'a str);

const DB: Workload<'_> = (
    "Deployment",
    "db",
    "empty_dirs = { data = '/srv' }\nannotations = { 'sim.pitstop.dev/used' = 'data=14Gi' }",
);
const SMALL: Workload<'_> = (
    "Deployment",
    "small",
    "empty_dirs = { work = '/work' }\nannotations = { 'sim.pitstop.dev/used' = 'work=8Ki' }",
);
const WIDE: Workload<'_> = (
    "Deployment",
    "wide",
    "empty_dirs = { work = '/work' }\nannotations = { 'sim.pitstop.dev/used' = 'work=3Gi' }",
);
const QUEUE: Workload<'_> = ("StatefulSet", "queue", "empty_dirs = { spool = '/spool' }");
const TOOL: Workload<'_> = ("Deployment", "tool", "empty_dirs = { work = '/work' }");
const PINNED: Workload<'_> =
    ("Deployment", "pinned", "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }");

/// Starts the workloads on `worker-1`. The history would lack the confirmations of commands.
async fn cluster(workloads: &[Workload<'_>]) -> TestEnv {
    let mut scenario =
        "size = { control_planes = 1, workers = 2 }\n[[node]]\nname = 'worker-2'\ncordoned = true\n\
                        [[event]]\nat = '1ms'\naction = { do = 'uncordon', node = 'worker-2' }\n"
            .to_owned();
    for (kind, name, fields) in workloads {
        scenario +=
            &format!("[[workload]]\nkind = '{kind}'\nnamespace = 'shop'\nname = '{name}'\n{fields}\n");
    }
    let mut env = super::repeatable_cluster(&scenario);
    env.auditor = None;
    tokio::time::sleep(Duration::from_secs(1)).await;
    env
}

fn configure(env: &mut TestEnv, text: &str) {
    let answers = pitstop::config::parse(text, Path::new("config.toml")).unwrap().cluster("sim").drain.accept;
    env.backends.cluster = env.backends.cluster.clone().with_configured_answers(answers);
}

fn unwrapped(output: &str) -> String {
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn count_size_requests(env: &TestEnv) -> u64 {
    let requests = env.sim.request_counts().into_iter().filter(|entry| entry.resource == "nodes/proxy");
    requests.map(|entry| entry.count).sum()
}

#[tokio::test(start_paused = true)]
async fn plan_and_result_show_sizes_with_the_largest_first() {
    let env = cluster(&[DB, SMALL, WIDE, QUEUE, TOOL]).await;
    let files = "files of unknown content in shop/wide /work (3.0 GiB), shop/small /work (8.0 KiB), and in 2 more \
                 workloads including StatefulSet shop/queue";
    let (_, plan) = execute(&env, "drain worker-1 --dry-run").await;
    assert!(unwrapped(&plan).contains(&format!("Erases data in shop/db /srv (14.0 GiB) {files}")), "{plan}");

    let command = split_command(&plan).1;
    assert_eq!(command, "drain worker-1 --surge --accept emptydir:shop/db=REASON --accept emptydir:*=REASON");
    let (exit, output) = execute(&env, &format!("{command} --yes")).await;
    let result = "but the run erased data in shop/db /srv (14.0 GiB)";
    assert!(
        exit == Exit::Done && output.contains(result) && output.contains(&format!("erased {files}")),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn kubelet_is_not_asked_without_a_decision_and_not_awaited() {
    let env = cluster(&[("Deployment", "web", "empty_dirs = { tmp = '/tmp' }")]).await;
    assert_eq!(execute(&env, "drain worker-1 --yes").await.0, Exit::Done);
    assert_eq!(count_size_requests(&env), 0);

    for effect in [Effect::Forbid, Effect::DelayMs(30_000)] {
        let env = cluster(&[DB]).await;
        let matching = RequestFilter { resource: Some("nodes/proxy".into()), ..Default::default() };
        env.sim.faults().add(Rule::always(matching, effect));
        let started = tokio::time::Instant::now();
        let (exit, plan) = execute(&env, "drain worker-1 --dry-run").await;
        assert!(exit == Exit::Findings && plan.contains("shop/db /srv") && !plan.contains("GiB"), "{plan}");
        assert!(started.elapsed() < Duration::from_millis(1500));
    }
}

#[tokio::test(start_paused = true)]
async fn plan_of_a_roll_asks_at_most_twenty_kubelets() {
    let env = super::repeatable_cluster(
        "size = { control_planes = 1, workers = 24 }\n[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\n\
         name = 'web'\nreplicas = 24\nspread = true\nempty_dirs = { work = '/work' }",
    );
    execute(&env, "roll --all --action drain-only --dry-run").await;
    assert_eq!(count_size_requests(&env), 20);
}

#[tokio::test(start_paused = true)]
async fn result_names_erased_data_beside_other_warnings_and_after_a_stop() {
    let env = cluster(&[DB, PINNED]).await;
    let (exit, output) = execute(&env, "drain worker-1 --delete-emptydir-data --yes").await;
    let headline = output.lines().find(|line| line.contains("completed in")).unwrap_or_default();
    assert!(exit == Exit::Done && headline.contains("erased data in shop/db /srv"), "{output}");

    let env = cluster(&[DB, ("Deployment", "slow", "stop = '10m'\ngrace = 900")]).await;
    let (exit, output) = execute(&env, "drain worker-1 --delete-emptydir-data --timeout 20s --yes").await;
    assert!(exit != Exit::Done && output.contains("erased data in shop/db /srv"), "{output}");
}

#[tokio::test(start_paused = true)]
async fn refusal_prints_the_lines_that_keep_the_answers_for_unknown_files() {
    let mut env =
        cluster(&[DB, SMALL, WIDE, QUEUE, TOOL, ("Pod", "bare", "empty_dirs = { work = '/work' }")]).await;
    let (_, output) = execute(&env, "drain worker-1 --force --yes").await;
    let offered: Vec<&str> =
        output.lines().filter(|line| line.starts_with("  [") || line.starts_with("  \"")).collect();
    assert_eq!(offered.len(), 5, "{output}");

    configure(&mut env, &offered.join("\n"));
    let (_, output) = execute(&env, "drain worker-1 --force --yes").await;
    let expected =
        "drain worker-1 --force --surge --accept emptydir:shop/bare=REASON --accept emptydir:shop/db=REASON";
    assert_eq!(split_command(&output).1.replace(" --yes", ""), expected);
}

#[tokio::test(start_paused = true)]
async fn kept_answers_take_one_row_and_raise_no_warning() {
    let mut env = cluster(&[DB, SMALL, WIDE, QUEUE, TOOL]).await;
    configure(&mut env, "[cluster.sim.drain.accept]\n'emptydir:*' = 'reviewed'");
    let (exit, plan) = execute(&env, "drain worker-1 --dry-run").await;
    assert_eq!(
        (exit, split_command(&plan).1),
        (Exit::Findings, "drain worker-1 --surge --accept emptydir:shop/db=REASON".into())
    );

    configure(
        &mut env,
        "[cluster.sim.drain.accept]\n'emptydir:*' = 'reviewed'\n'emptydir:shop/db' = 'a copy'",
    );
    let (exit, plan) = execute(&env, "drain worker-1 --dry-run").await;
    assert!(
        exit == Exit::Done && !plan.to_lowercase().contains("accepted") && !plan.contains("Erases"),
        "{plan}"
    );
    assert!(
        plan.matches("\n  Kept ").count() == 1 && unwrapped(&plan).contains("StatefulSet shop/queue"),
        "{plan}"
    );

    let (exit, output) = execute(&env, "drain worker-1 --wait --yes").await;
    assert!(exit == Exit::Done && output.contains("; erased data in shop/db /srv"), "{output}");
    let mut warnings = output.lines().filter(|line| line.starts_with("! "));
    assert!(
        !warnings
            .any(|line| line.contains("emptyDir") || line.contains("accepted") || line.contains("erased")),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn command_for_the_only_node_has_the_consent_for_its_memory() {
    let mut env = super::repeatable_cluster(
        "size = { control_planes = 1, workers = 0 }\n[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\n\
         name = 'store'\ntolerate_control_plane = true\nempty_dirs = { data = '/data' }",
    );
    env.auditor = None;
    let to_memory = |it: &mut serde_json::Value| {
        it["spec"]["template"]["spec"]["volumes"][0]["emptyDir"]["medium"] = "Memory".into();
    };
    env.sim.store().modify(&pitstop::sim::store::resources::DEPLOYMENTS, "shop", "store", to_memory).unwrap();
    tokio::time::sleep(Duration::from_mins(1)).await;

    let (_, output) = execute(&env, "reboot cp-1 --dry-run").await;
    let command = split_command(&output).1;
    assert_eq!(command, "reboot cp-1 --no-drain --accept-outage --accept emptydir:shop/store=REASON");
    let (_, output) = execute(&env, &format!("{command} --yes")).await;
    assert!(
        env.reboots("cp-1") == 1 && output.contains("erased data in shop/store /data (in memory)"),
        "{output}"
    );
}
