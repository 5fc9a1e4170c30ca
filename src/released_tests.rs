//! Compatibility tests that read files written by released versions of pitstop.

use crate::console::record::Recording;
use crate::console::update::update;
use crate::domain::plan::Kind;
use crate::domain::run::RunState;
use crate::domain::time::Stamp;
use crate::engine::{journal, rolling_updates};
use std::path::Path;

fn released() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// The fixtures are journals in format 3.
#[test]
fn runs_are_read() {
    let state_dir = tempfile::tempdir().unwrap();
    let runs = journal::directory(state_dir.path());
    std::fs::create_dir_all(&runs).unwrap();
    for name in ["drain-worker-1-20261218T153621-6554.jsonl", "roll-worker-2-20261218T153621-cea9.jsonl"] {
        std::fs::copy(released().join(name), runs.join(name)).unwrap();
    }
    let records: Vec<_> = journal::list(state_dir.path()).into_iter().map(Result::unwrap).collect();
    let told = |kind| records.iter().find(|record| record.request().kind == kind).unwrap().state();
    assert_eq!((records.len(), told(Kind::Drain), told(Kind::Roll)), (2, RunState::Done, RunState::Done));
}

/// The fixture is a recording in format 1, with some of its last messages removed.
#[test]
fn a_recording_is_played() {
    let text = std::fs::read_to_string(released().join("recording-1.jsonl")).unwrap();
    let (header, recording) = Recording::read(&text).unwrap();
    assert_eq!(recording.heard.len(), header.messages);
    let mut model = recording.start.clone();
    for heard in &recording.heard {
        let msg = heard.message(&model);
        update(&mut model, msg);
    }
    assert_eq!((model.known.cluster.nodes.len(), model.known.cluster.pods().rows().len()), (11, 5));
}

/// The fixture is a rolling update timeline in format 1.
#[test]
fn the_story_of_a_roll_is_recalled() {
    let state_dir = tempfile::tempdir().unwrap();
    let kept = state_dir.path().join("rollouts/pitstop-sim");
    std::fs::create_dir_all(&kept).unwrap();
    std::fs::copy(released().join("rollout-1.json"), kept.join("001797608267808.json")).unwrap();
    let rolling_update =
        rolling_updates::load(state_dir.path(), "pitstop-sim", Stamp(1_797_608_300_000)).unwrap();
    assert!(rolling_update.began().is_some());
}

/// Step names appear in the output of `runs list -o json`.
#[test]
fn steps_keep_their_names() {
    use crate::domain::plan::StepKind as Step;
    for (step, name) in [
        (Step::Residual, "residual check"),
        (Step::Recheck, "read gates again"),
        (Step::Down, "expect down"),
        (Step::Back, "boot id and Ready"),
        (Step::Verify, "gates twice"),
        (Step::Settle, "settle"),
        (Step::Aftermath, "look after"),
        (Step::Taint, "mark nodes"),
        (Step::Components, "look at all"),
        (Step::Untaint, "take marks away"),
    ] {
        assert_eq!(step.name(), name);
        assert_ne!(step.label(), name, "people read another word");
    }
}
