//! Tests that a rehearsal predicts the real run, with the same PDB blocks and a similar duration.

use crate::captured::file_of;
use crate::stage::Stage;
use pitstop::app::RunFlags;
use pitstop::cli::{Action, DrainFlags, Intervals, RollFlags, RunTarget};
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, grant};
use pitstop::domain::ids::OpId;
use pitstop::domain::lock::LockChoice;
use pitstop::domain::plan::Kind;
use pitstop::domain::rehearsal::{Listener, Rehearsal, RehearsedBlock};
use pitstop::domain::run::RunState;
use pitstop::engine::account::{RunReport, markdown};
use pitstop::engine::{PlanInput, journal, plan, rehearsals, start};
use pitstop::rehearse::{Piece, play_all};
use pitstop::sim::Scenario;
use pitstop::sim::store::resources::PODS;
use std::time::Duration;

fn wanted(kind: Action, nodes: &[String]) -> RunFlags {
    RunFlags {
        target: RunTarget { kind, nodes: nodes.to_vec(), selector: None },
        accept: pitstop::cli::AcceptFlags::default(),
        intervals: Intervals::default(),
        roll: RollFlags::default(),
        drain: DrainFlags::default(),
    }
}

/// Simulates the run `times` times on a capture of the cluster.
async fn rehearse(stage: &Stage, wanted: &RunFlags, times: usize) -> Rehearsal {
    let piece = Piece {
        scenario: Scenario::parse(&file_of(stage, false).await).expect("a copy"),
        wanted: wanted.clone(),
        settings: stage.backends.settings.clone(),
        times,
        dir: stage.dir.path().join("rehearsals"),
        keep_in: None,
        unplayed: Vec::new(),
    };
    let rehearsal = play_all(&piece).expect("it is played");
    assert!(!piece.dir.exists(), "the copy's files are gone");
    rehearsal
}

/// Performs the real run and returns its duration, final state and PDB blocks.
async fn real(stage: &Stage, wanted: &RunFlags) -> (Duration, RunState, Vec<RehearsedBlock>) {
    let request = wanted.request(&stage.backends, LockChoice::Take).await.expect("a request");
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let given = Confirmation::Flag { context: None };
    let permit =
        grant(&Policy::default(), &request, GuardInput::of(&facts.cluster), given).expect("a permit");
    let mut run = start(stage.backends.clone(), plan(&request, &facts), permit, OpId(1), true);
    let mut listener = Listener::default();
    while let Some(event) = run.events.recv().await {
        listener.hear(&event);
    }
    let (took, state) = listener.end().expect("an end");
    (took, state, listener.blocks)
}

/// Returns the node and PDB of each block that lasted at least 10s, which is longer than normal queueing.
fn long(blocks: &[RehearsedBlock]) -> Vec<(String, String)> {
    let long = blocks.iter().filter(|block| block.lasted >= Duration::from_secs(10));
    long.map(|block| (block.node.to_string(), block.budget.to_string())).collect()
}

fn is_near(told: Duration, found: Duration) -> bool {
    told.abs_diff(found) <= found.mul_f64(0.15)
}

#[tokio::test(start_paused = true)]
async fn runs_end_as_they_were_rehearsed() {
    for (kind, nodes) in [
        (Action::Run(Kind::Drain), &["worker-1", "worker-2"][..]),
        (Action::Run(Kind::Reboot), &["cp-2"]),
        (Action::Run(Kind::Roll), &["worker-1", "worker-3"]),
    ] {
        let stage = Stage::new("default:pods=60");
        let nodes: Vec<String> = nodes.iter().map(|name| (*name).to_owned()).collect();
        let wanted = wanted(kind, &nodes);
        let told = rehearse(&stage, &wanted, 1).await;
        let (took, state, blocks) = real(&stage, &wanted).await;
        assert_eq!((told.play.state, &told.play.person), (state, &Vec::new()), "{kind:?}");
        assert!(is_near(told.play.took, took), "{kind:?}: told {:?}, took {took:?}", told.play.took);
        assert_eq!(long(&told.play.blocks), long(&blocks), "{kind:?}");
    }
}

/// The PDB allows two of three pods to be unavailable and pods are slow to become Ready, so the third node has to wait
/// for the first.
const SLOW: &str = r#"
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
async fn a_block_at_the_third_node_is_foretold() {
    let stage = Stage::new(SLOW);
    let pods = stage.sim.store().list(&PODS, Some("shop"));
    let nodes: Vec<String> =
        pods.iter().map(|pod| pod["spec"]["nodeName"].as_str().expect("a node").to_owned()).collect();
    let mut wanted = wanted(Action::Run(Kind::Drain), &nodes);
    // Otherwise each node waits for the previous node's pods to become Ready, and the PDB never blocks.
    wanted.accept.accept.push(("applications".to_owned(), "they are slow".to_owned()));
    let told = rehearse(&stage, &wanted, 1).await;
    let (_, state, blocks) = real(&stage, &wanted).await;
    let expected = [(nodes[2].clone(), "shop/search".to_owned())];
    assert_eq!(long(&told.play.blocks), expected, "{told:#?}");
    assert_eq!(long(&blocks), expected);
    let found =
        |blocks: &[RehearsedBlock]| blocks.iter().max_by_key(|block| block.lasted).expect("a block").clone();
    let (said, was) = (found(&told.play.blocks), found(&blocks));
    assert!(is_near(said.at, was.at) && is_near(said.lasted, was.lasted), "{said:?}\n{was:?}");
    assert!(!said.avoid.is_empty(), "{said:?}");
    assert_eq!(state, RunState::Done);
    let lowest = told.play.budgets.iter().find(|one| one.budget == said.budget).expect("the budget");
    assert_eq!((lowest.before, lowest.healthy, lowest.desired), (3, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn the_real_run_is_held_against_its_rehearsal() {
    let stage = Stage::new("default");
    let state_dir = &stage.backends.settings.state_dir;
    let wanted = wanted(Action::Run(Kind::Roll), &["worker-1".to_owned(), "worker-2".to_owned()]);
    let told = rehearse(&stage, &wanted, 1).await;
    rehearsals::keep(state_dir, &told).expect("it is kept");
    let mut drains = told.clone();
    drains.action = "drain-only".parse().expect("an action");
    drains.play.steps.clear();
    rehearsals::keep(state_dir, &drains).expect("it is kept beside the other");
    let (_, state, _) = real(&stage, &wanted).await;
    assert_eq!(state, RunState::Done);
    let records = journal::list_all(state_dir).into_iter().map(|record| record.expect("a journal"));
    let record = records.into_iter().find(|record| record.header.kind == Kind::Roll).expect("the roll");
    let account = RunReport::new(&record);
    let of_node = &account.turns[0];
    let drain = of_node.steps.iter().find(|step| step.name == "drain").expect("a drain");
    let said = drain.rehearsed.as_ref().expect("it was rehearsed");
    assert!(is_near(said.took, Duration::from_millis(drain.took_ms)), "{said:?} {drain:?}");
    let page = markdown(&account);
    let table = page.split("## Rehearsed, and as it was").nth(1).expect("a table");
    assert!(table.contains("node worker-1"), "{table}");
}

#[tokio::test(start_paused = true)]
async fn other_timings_give_a_median_and_a_slow_tenth() {
    let stage = Stage::new(SLOW);
    let told = rehearse(
        &stage,
        &wanted(Action::Run(Kind::Drain), &["worker-1".to_owned(), "worker-2".to_owned()]),
        10,
    )
    .await;
    assert_eq!(told.times, 10);
    assert!(told.median < told.slow, "{told:#?}");
}
