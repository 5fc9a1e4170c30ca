//! Compatibility tests that read files written by released versions of pitstop.

use crate::console::record::Recording;
use crate::console::update::update;
use crate::domain::{Kind, RunState, Stamp};
use crate::engine::{journal, watched_updates};
use std::path::Path;

fn fixtures_dir() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// The fixtures are journals in format 3.
#[test]
fn reads_released_journals() {
    let state_dir = tempfile::tempdir().unwrap();
    let runs = journal::directory(state_dir.path());
    std::fs::create_dir_all(&runs).unwrap();
    for name in ["drain-worker-1-20261218T153621-6554.jsonl", "roll-worker-2-20261218T153621-cea9.jsonl"] {
        std::fs::copy(fixtures_dir().join(name), runs.join(name)).unwrap();
    }
    let records: Vec<_> = journal::list(state_dir.path()).into_iter().map(Result::unwrap).collect();
    let state_of = |kind| records.iter().find(|record| record.request().kind == kind).unwrap().state();
    assert_eq!(
        (records.len(), state_of(Kind::Drain), state_of(Kind::Roll)),
        (2, RunState::Done, RunState::Done)
    );
}

/// The fixture is a recording in format 1, with some of its last messages removed.
#[test]
fn replays_released_recording() {
    let text = std::fs::read_to_string(fixtures_dir().join("recording-1.jsonl")).unwrap();
    let (header, recording) = Recording::parse(&text).unwrap();
    assert_eq!(recording.events.len(), header.messages);
    let mut model = recording.start.clone();
    for recorded in &recording.events {
        let msg = recorded.to_message(&model);
        update(&mut model, msg);
    }
    assert_eq!((model.known.cluster.nodes.len(), model.known.cluster.pods().rows().len()), (11, 5));
}

/// The fixture is a rolling update timeline in format 1.
#[test]
fn loads_released_rolling_update() {
    let state_dir = tempfile::tempdir().unwrap();
    let dir = state_dir.path().join("rollouts/pitstop-sim");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::copy(fixtures_dir().join("rollout-1.json"), dir.join("001797608267808.json")).unwrap();
    let rolling_update =
        watched_updates::load(state_dir.path(), "pitstop-sim", Stamp(1_797_608_300_000)).unwrap();
    assert!(rolling_update.began().is_some());
}

/// Step names appear in the output of `runs list -o json`.
#[test]
fn step_names_are_stable() {
    use crate::domain::run::plan::StepKind as Step;

    for (step, name) in [
        (Step::Residual, "residual check"),
        (Step::Recheck, "read gates again"),
        (Step::Down, "expect down"),
        (Step::Back, "boot id and Ready"),
        (Step::Verify, "gates twice"),
        (Step::Settle, "settle"),
        (Step::WorkloadRecovery, "look after"),
        (Step::Taint, "mark nodes"),
        (Step::Components, "look at all"),
        (Step::Untaint, "take marks away"),
    ] {
        assert_eq!(step.name(), name);
        assert_ne!(step.label(), name, "people read another word");
    }
}
