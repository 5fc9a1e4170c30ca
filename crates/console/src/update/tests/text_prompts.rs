//! Tests for text prompts and the lock page.

use super::{emit, enter, observe, press, select_node, step, type_keys, with_run};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Command, Key, rejection_reason};
use crate::model::Model;
use crate::record::Recorder;
use crate::samples::{self, NOW};
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::{
    Failure, FailureKind, Gate, Kind, LeaseRow, LockChoice, Observation, OpId, Outcome, Plan, Roll,
    RollGroup, RollNode, RollOptions, RunChange, RunCommand, RunEvent, RunId, RunState, Stamp, StepKind,
    Verdict,
};
use std::time::Duration;

fn with_failed_gates(gates: &[&str]) -> Model {
    let mut model = with_run(&[StepKind::Preflight, StepKind::Settle]);
    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    for name in gates {
        let gate = Gate::new(*name, "is healthy", Verdict::Failed, "unhealthy", NOW);
        emit(&mut model, RunChange::GateRead { step: 0, gate });
    }
    let outcome = Outcome::Failed(Failure::new(FailureKind::Denied, "checks failed"));
    emit(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 1, caveat: None });
    emit(&mut model, RunChange::State { state: RunState::Failed, automatic: false });
    model
}

#[test]
fn accepting_gate_requires_reason() {
    let mut model = with_failed_gates(&["etcd-quorum", "workers", "api"]);
    assert!(type_keys(&mut model, "O").is_empty());
    assert!(matches!(model.dialog(), Some(Dialog::TextInput(_))));
    assert!(enter(&mut model).is_empty(), "an empty reason is rejected");
    assert!(type_keys(&mut model, "  ").is_empty() && enter(&mut model).is_empty());
    press(&mut model, Key::new(Code::Down));
    type_keys(&mut model, "known, ticket 7");
    let effects = enter(&mut model);
    let accept = RunCommand::Accept { step: 0, gate: "api".into(), reason: "known, ticket 7".into() };
    assert_eq!(effects, [Effect::Command { op: OpId(1), command: accept }]);
    assert!(model.dialogs.is_empty());
}

/// The node run has not failed yet. It is still polling the check.
#[test]
fn accepts_gate_while_roll_node_waits() {
    let mut model = samples::model();
    let roll_node = RollNode { node: "cp-1".into(), group: RollGroup::ControlPlane, zone: None };
    let roll =
        Roll { options: RollOptions::default(), nodes: vec![roll_node], left_alone: Vec::new(), place: None };
    let plan = Plan::new(Kind::Roll, vec!["cp-1".into()], vec![step(StepKind::NodeRun)]);
    emit(&mut model, RunChange::Planned { plan: Plan { roll: Some(Box::new(roll)), ..plan } });
    emit(&mut model, RunChange::State { state: RunState::Running, automatic: true });
    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    emit(&mut model, RunChange::NodeRunStarted { step: 0, run: RunId::from("r-2") });

    let mut emit_child = |change| {
        let child = RunEvent { op: OpId(1), run: RunId::from("r-2"), at: NOW, change };
        emit(&mut model, RunChange::Child { step: 0, child: Box::new(child) });
    };
    let plan = Plan::new(Kind::Reboot, vec!["cp-1".into()], vec![step(StepKind::Verify)]);
    emit_child(RunChange::Planned { plan });
    emit_child(RunChange::StepStarted { step: 0, attempt: 1 });

    let gate = Gate::new("static-pods", "is healthy", Verdict::Failed, "unhealthy", NOW);
    emit_child(RunChange::GateRead { step: 0, gate });
    type_keys(&mut model, "Oknown, ticket 7");

    let accept = RunCommand::Accept { step: 0, gate: "static-pods".into(), reason: "known, ticket 7".into() };
    let command = RunCommand::ForNode { step: 0, command: Box::new(accept) };
    assert_eq!(enter(&mut model), [Effect::Command { op: OpId(1), command }]);
}

#[test]
fn cannot_accept_quorum_gate() {
    let mut model = with_failed_gates(&["etcd-quorum"]);
    assert!(rejection_reason(&model, Command::Accept).is_some());
    assert!(type_keys(&mut model, "O").is_empty());
    assert!(model.dialogs.is_empty());
}

#[test]
fn sets_settle_time_from_prompt() {
    let mut model = with_failed_gates(&["workers"]);
    type_keys(&mut model, "I");
    type_keys(&mut model, "soon");
    assert!(enter(&mut model).is_empty());
    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, "I90s");
    let command = RunCommand::Settle(Duration::from_secs(90));
    assert_eq!(enter(&mut model), [Effect::Command { op: OpId(1), command }]);
}

#[test]
fn reason_is_not_recorded() {
    let mut model = with_failed_gates(&["workers"]);
    let mut recorder = Recorder::new(&model);
    let mut record_key = |model: &mut Model, key: Key| {
        let msg = Msg::Key(key, Stamp(model.now.0 + 400));
        recorder.record(model, &msg, model.now);
        update(model, msg);
    };
    "O".chars().chain("the-reason-of-mine".chars()).for_each(|ch| record_key(&mut model, Key::char(ch)));
    record_key(&mut model, Key::new(Code::Enter));

    let gate = "workers".into();
    let command = RunCommand::Accept { step: 0, gate, reason: "the-reason-of-mine".to_owned() };
    let change = RunChange::Decided { step: 0, command, by: "ann@desk".to_owned() };
    let event = RunEvent { op: OpId(1), run: RunId::from("r-1"), at: model.now, change };
    recorder.record(&model, &Msg::Run(event), model.now);

    let text = recorder.recording().unwrap().to_json_lines(NOW).unwrap();
    assert!(!text.contains("the-reason-of-mine"));
    let typed: String = text.lines().filter(|line| line.contains("{\"char\":\"")).collect();
    assert!(!typed.contains("{\"char\":\"r\"}"), "{typed}");
}

fn lock_observation(renewed: i64, failure_note: Option<&str>) -> Observation {
    Observation::Lock(Some(LeaseRow {
        holder: "bob@there".into(),
        run: Some("reboot-cp-2".into()),
        step: Some("drain".to_owned().into()),
        node: Some("cp-2".into()),
        since: Some(Stamp(NOW.0 - 300_000)),
        renewed: Some(Stamp(NOW.0 + renewed)),
        lasts: Duration::from_mins(1),
        failure_note: failure_note.map(str::to_owned),
        observed: Some(Stamp(NOW.0 + renewed)),
    }))
}

#[test]
fn abandoned_lock_can_be_adopted_or_cleared() {
    let mut model = samples::model();
    observe(&mut model, lock_observation(0, Some("failed at drain")));
    type_keys(&mut model, "lA");
    assert_eq!(model.lock_choice, LockChoice::Adopt);

    press(&mut model, Key::new(Code::Esc));
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "D");

    let Some(Dialog::Confirm(confirm)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert_eq!(confirm.request.lock, LockChoice::Adopt);
    assert!(
        confirm.facts.iter().any(|fact| fact.text.contains("taken over: bob@there")),
        "{:?}",
        confirm.facts
    );

    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, "lC");
    let Some(Dialog::Confirm(confirm)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert_eq!(confirm.request.kind, Kind::Unlock);
}

#[test]
fn live_lock_cannot_be_adopted_or_cleared() {
    let mut model = samples::model();
    observe(&mut model, lock_observation(0, None));
    type_keys(&mut model, "lA");
    assert_eq!(model.lock_choice, LockChoice::Take);
    type_keys(&mut model, "C");
    assert!(!matches!(model.dialog(), Some(Dialog::Confirm(_))));
}
