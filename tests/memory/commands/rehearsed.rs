//! Tests that a rehearsal predicts the real run, with the same PDB blocks and a similar duration.

use crate::commands::captured::capture_to_string;
use pitstop::cli::{Action, DrainFlags, Intervals, RollFlags, RunTarget};
use pitstop::commands::RunFlags;
use pitstop::commands::rehearse::{Simulation, run_trials};
use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::RunState;
use pitstop::domain::run::rehearsal::{Listener, Rehearsal, RehearsedBlock};
use pitstop::engine::report::{RunReport, render_markdown};
use pitstop::engine::{journal, simulations};
use pitstop::sim::Scenario;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

fn run_flags(kind: Action, nodes: &[String]) -> RunFlags {
    RunFlags {
        target: RunTarget { kind, nodes: nodes.to_vec(), selector: None },
        accept: pitstop::cli::AcceptFlags::default(),
        intervals: Intervals::default(),
        roll: RollFlags::default(),
        drain: DrainFlags::default(),
    }
}

/// Simulates the run `times` times on a capture of the cluster.
async fn rehearse(env: &TestEnv, flags: &RunFlags, times: usize) -> Rehearsal {
    let config = Simulation {
        real_block: None,
        scenario: Scenario::parse(&capture_to_string(env, false).await).expect("a copy"),
        flags: flags.clone(),
        settings: env.backends.settings.clone(),
        times,
        dir: env.dir.path().join("rehearsals"),
        save_dir: None,
        unsimulated: Vec::new(),
    };
    let rehearsal = run_trials(&config).expect("it is played");
    assert!(!config.dir.exists(), "the simulation's files are deleted");
    rehearsal
}

#[tokio::test(start_paused = true)]
async fn talos_node_is_rebooted_in_a_rehearsal() {
    let env = TestEnv::new("[[node]]\nname = 'worker-1'\nos = 'Talos (v1.12.6)'\n");
    let rehearsal = rehearse(&env, &run_flags(Action::Run(Kind::Reboot), &["worker-1".to_owned()]), 1).await;
    assert!(rehearsal.play.is_smooth(), "{:?}", rehearsal.play);
}

/// Performs the real run and returns its duration, final state and PDB blocks.
async fn run_for_real(env: &TestEnv, flags: &RunFlags) -> (Duration, RunState, Vec<RehearsedBlock>) {
    let request = flags.to_request(&env.backends, LockChoice::Take).await.expect("a request");
    let mut run = User::new(&env.backends).begin(&request).await.run;
    let mut listener = Listener::default();
    while let Some(event) = run.events.recv().await {
        listener.handle_event(&event);
    }
    let (elapsed, state) = listener.end().expect("an end");
    (elapsed, state, listener.blocks)
}

/// Returns the node and PDB of each block that lasted at least 10s, which is longer than normal queueing.
fn long_blocks(blocks: &[RehearsedBlock]) -> Vec<(String, String)> {
    let long = blocks.iter().filter(|block| block.lasted >= Duration::from_secs(10));
    let mut found: Vec<_> = long.map(|block| (block.node.to_string(), block.budget.to_string())).collect();
    // Blocks that end at the same time are recorded in any order.
    found.sort();
    found
}

fn is_near(predicted: Duration, actual: Duration) -> bool {
    predicted.abs_diff(actual) <= actual.mul_f64(0.15)
}

#[tokio::test(start_paused = true)]
async fn real_runs_match_their_rehearsals() {
    for (kind, nodes) in [
        (Action::Run(Kind::Drain), &["worker-1", "worker-2"][..]),
        (Action::Run(Kind::Reboot), &["cp-2"]),
        (Action::Run(Kind::Roll), &["worker-1", "worker-3"]),
    ] {
        let env = TestEnv::new("default:pods=60");
        let nodes: Vec<String> = nodes.iter().map(|name| (*name).to_owned()).collect();
        let flags = run_flags(kind, &nodes);
        let predicted = rehearse(&env, &flags, 1).await;
        let (elapsed, state, blocks) = run_for_real(&env, &flags).await;
        assert_eq!((predicted.play.state, &predicted.play.person), (state, &Vec::new()), "{kind:?}");
        assert!(
            is_near(predicted.play.took, elapsed),
            "{kind:?}: predicted {:?}, took {elapsed:?}",
            predicted.play.took
        );
        assert_eq!(long_blocks(&predicted.play.blocks), long_blocks(&blocks), "{kind:?}");
    }
}

/// The PDB allows two of three pods to be unavailable and pods are slow to become Ready, so the third node
/// has to wait for the first.
const SLOW_READINESS: &str = r#"
[size]
workers = 6
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "search"
replicas = 3
spread = true
ready = "5m"
budget = { max_unavailable = 2 }
"#;

#[tokio::test(start_paused = true)]
async fn predicts_pdb_block_at_third_node() {
    let env = TestEnv::new(SLOW_READINESS);
    let pods = env.sim.store().list(&PODS, Some("shop"));
    let nodes: Vec<String> =
        pods.iter().map(|pod| pod["spec"]["nodeName"].as_str().expect("a node").to_owned()).collect();
    let mut flags = run_flags(Action::Run(Kind::Drain), &nodes);
    // Otherwise each node waits for the previous node's pods to become Ready, and the PDB never blocks.
    flags.accept.accept.push(("applications".to_owned(), "they are slow".to_owned()));

    let predicted = rehearse(&env, &flags, 1).await;
    let (_, state, blocks) = run_for_real(&env, &flags).await;
    let expected = [(nodes[2].clone(), "shop/search".to_owned())];
    assert_eq!(long_blocks(&predicted.play.blocks), expected, "{predicted:#?}");
    assert_eq!(long_blocks(&blocks), expected);

    let longest =
        |blocks: &[RehearsedBlock]| blocks.iter().max_by_key(|block| block.lasted).expect("a block").clone();
    let predicted_block = longest(&predicted.play.blocks);
    let actual_block = longest(&blocks);
    assert!(
        is_near(predicted_block.at, actual_block.at) && is_near(predicted_block.lasted, actual_block.lasted),
        "{predicted_block:?}\n{actual_block:?}"
    );
    assert!(!predicted_block.avoid.is_empty(), "{predicted_block:?}");
    assert_eq!(state, RunState::Done);

    let lowest = predicted
        .play
        .budgets
        .iter()
        .find(|usage| usage.budget == predicted_block.budget)
        .expect("the budget");
    assert_eq!((lowest.before, lowest.healthy, lowest.desired), (3, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn report_compares_run_with_its_rehearsal() {
    let env = TestEnv::new("default");
    let state_dir = &env.backends.settings.state_dir;
    let flags = run_flags(Action::Run(Kind::Roll), &["worker-1".to_owned(), "worker-2".to_owned()]);
    let predicted = rehearse(&env, &flags, 1).await;
    simulations::save(state_dir, &predicted).expect("it is kept");

    let mut drains = predicted.clone();
    drains.action = "drain-only".parse().expect("an action");
    drains.play.steps.clear();
    simulations::save(state_dir, &drains).expect("both are kept");

    let (_, state, _) = run_for_real(&env, &flags).await;
    assert_eq!(state, RunState::Done);

    let records =
        journal::History::open(state_dir).read_all().into_iter().map(|record| record.expect("a journal"));
    let record = records.into_iter().find(|record| record.header.kind == Kind::Roll).expect("the roll");
    let report = RunReport::new(&record);
    let node_report = &report.node_runs[0];
    let drain = node_report.steps.iter().find(|step| step.name == "drain").expect("a drain");
    let rehearsed = drain.rehearsed.as_ref().expect("it was rehearsed");
    assert!(is_near(rehearsed.took, Duration::from_millis(drain.took_ms)), "{rehearsed:?} {drain:?}");

    let page = render_markdown(&report);
    let table = page.split("## Simulated and actual").nth(1).expect("a table");
    assert!(table.contains("node run worker-1"), "{table}");
}

#[tokio::test(start_paused = true)]
async fn repeated_rehearsals_give_median_and_slow_estimates() {
    let env = TestEnv::new(SLOW_READINESS);
    let predicted = rehearse(
        &env,
        &run_flags(Action::Run(Kind::Drain), &["worker-1".to_owned(), "worker-2".to_owned()]),
        10,
    )
    .await;
    assert_eq!(predicted.times, 10);
    assert!(predicted.median < predicted.slow, "{predicted:#?}");
}
