//! Tests for confirmation dialogs and the effects they start, and helpers shared by the other `update` tests.

mod browsing;
mod confirmations;
mod detached;
mod forecasts;
mod hosts;
mod pages;
mod pods;
mod properties;
mod remedies;
mod safety;
mod step_dialogs;
mod step_screens;
mod text_prompts;
mod unfinished;

use super::msg::{Effect, Msg};
use super::update;
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Command, Key, footer_hints, rejection_reason};
use crate::model::{Model, Pane};
use crate::pages::state::Subject;
use crate::samples::{self, NOW, node};
use pitstop_domain::{
    Delta, Failure, FailureKind, Generation, Kind, Liveness, NodeRow, Observation, OpId, Outcome, Plan,
    RunChange, RunCommand, RunEvent, RunId, RunState, Source, Stamp, Step, StepKind,
};
use std::time::Duration;

/// Presses a key 400ms after the previous one, which is long enough for a dialog to arm.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    let at = Stamp(model.now.0 + 400);
    update(model, Msg::Key(key, at))
}

pub(super) fn type_keys(model: &mut Model, text: &str) -> Vec<Effect> {
    text.chars().flat_map(|ch| press(model, Key::char(ch))).collect()
}

pub(super) fn enter(model: &mut Model) -> Vec<Effect> {
    press(model, Key::new(Code::Enter))
}

pub(super) fn observe(model: &mut Model, observation: Observation) -> Vec<Effect> {
    update(model, Msg::Observed(Generation(1), observation))
}

pub(super) fn confirm_dialog(model: &Model) -> &crate::dialogs::confirm::ConfirmDialog {
    match model.dialog() {
        Some(Dialog::Confirm(confirm)) => confirm,
        other => panic!("no confirmation dialog is open: {other:?}"),
    }
}

pub(super) fn select_node(model: &mut Model, name: &str) {
    model.focus = Pane::Nodes;
    model.lists.nodes.selected = Some(name.into());
}

fn make_ready(model: &mut Model, name: &str) {
    observe(model, Observation::Nodes(Delta::Upsert(node(name))));
}

pub(super) fn step(kind: StepKind) -> Step {
    Step {
        node: Some("cp-1".into()),
        timeout: Duration::from_mins(1),
        may_skip: kind == StepKind::Backup,
        ..Step::new(kind, format!("{} cp-1", kind.name()), "kubectl".to_owned())
    }
}

pub(super) fn emit(model: &mut Model, change: RunChange) -> Vec<Effect> {
    let event = RunEvent { op: OpId(1), run: RunId::from("reboot-cp-1"), at: model.now, change };
    update(model, Msg::Run(event))
}

/// Returns a model with a reboot of cp-1 whose first step awaits confirmation.
pub(super) fn with_run(kinds: &[StepKind]) -> Model {
    let mut model = samples::model();
    let plan = Plan::new(Kind::Reboot, vec!["cp-1".into()], kinds.iter().map(|kind| step(*kind)).collect());
    emit(&mut model, RunChange::Planned { plan });
    emit(&mut model, RunChange::State { state: RunState::Waiting, automatic: false });
    model
}

fn run_step(model: &mut Model, step: usize, outcome: Outcome, next_state: RunState) {
    emit(model, RunChange::StepStarted { step, attempt: 1 });
    emit(model, RunChange::StepEnded { step, outcome, took_ms: 1200, caveat: None });
    emit(model, RunChange::State { state: next_state, automatic: false });
}

#[test]
fn read_only_mode_disables_keys_with_reason() {
    let mut model = samples::model();
    model.setup.policy.read_only = true;
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "R");
    assert!(model.dialogs.is_empty());
    assert!(model.flash.as_ref().is_some_and(|flash| flash.text.contains("read-only")));
    let hints = footer_hints(&model);
    let reboot = hints.iter().find(|hint| hint.label == "reboot").unwrap();
    assert!(reboot.disabled_reason.is_some(), "listed, and dimmed");
}

#[test]
fn ignores_actions_before_connecting() {
    let mut model = Model::new(crate::model::Setup::default(), (80, 24), NOW);
    assert!(type_keys(&mut model, "CUDRSyy").is_empty() && model.dialogs.is_empty());
}

#[test]
fn denies_actions_during_active_reboot() {
    let mut model = with_run(&[StepKind::Preflight]);
    select_node(&mut model, "cp-2");
    type_keys(&mut model, "R");
    let Some(Dialog::Message(message)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert!(message.lines[0].contains("reboot #1 is still running on cp-1"), "{:?}", message.lines);
    enter(&mut model);
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "U");
    assert!(matches!(model.dialog(), Some(Dialog::Message(_))), "a run is in progress on the node");
}

#[test]
fn only_mutating_steps_need_confirmation() {
    let mut model = with_run(&[StepKind::Preflight, StepKind::Cordon]);
    assert_eq!(
        type_keys(&mut model, "N"),
        [Effect::Command { op: OpId(1), command: RunCommand::Confirm(0) }]
    );

    run_step(&mut model, 0, Outcome::Done("ok".into()), RunState::Waiting);
    assert!(type_keys(&mut model, "N").is_empty());
    assert!(matches!(model.dialog(), Some(Dialog::Step(question)) if question.command == Command::Confirm));
    assert!(enter(&mut model).is_empty() && model.dialogs.is_empty(), "Enter cancels");

    type_keys(&mut model, "N");
    assert_eq!(
        type_keys(&mut model, "y"),
        [Effect::Command { op: OpId(1), command: RunCommand::Confirm(1) }]
    );
}

#[test]
fn drops_confirmation_for_finished_step() {
    let mut model = with_run(&[StepKind::Lock, StepKind::Cordon]);
    type_keys(&mut model, "N");
    run_step(&mut model, 0, Outcome::Done("ok".into()), RunState::Waiting);
    assert!(model.dialogs.is_empty());
    assert!(!type_keys(&mut model, "y").iter().any(|effect| matches!(effect, Effect::Command { .. })));
}

#[test]
fn retry_and_skip_require_applicable_step() {
    let mut model = with_run(&[StepKind::Backup, StepKind::Cordon]);
    assert!(rejection_reason(&model, Command::Retry).is_some());
    assert!(rejection_reason(&model, Command::Skip).is_none(), "this step may be skipped");
    let failed = Outcome::Failed(Failure::new(FailureKind::Timeout, "no response"));
    run_step(&mut model, 0, failed, RunState::Failed);
    assert!(type_keys(&mut model, "N").is_empty());
    type_keys(&mut model, "T");
    assert_eq!(type_keys(&mut model, "y"), [Effect::Command { op: OpId(1), command: RunCommand::Retry }]);
    run_step(&mut model, 0, Outcome::Done("ok".into()), RunState::Waiting);
    assert!(rejection_reason(&model, Command::Skip).is_some(), "cordon may not be skipped");
}

#[test]
fn abort_shows_undo_plan() {
    let mut model = with_run(&[StepKind::Cordon, StepKind::Drain]);
    run_step(&mut model, 0, Outcome::Done("ok".into()), RunState::Waiting);
    assert!(type_keys(&mut model, "X").is_empty());
    let Some(Dialog::Step(question)) = model.dialog() else { panic!() };
    assert!(question.facts.iter().any(|fact| fact.text.contains("uncordon cp-1")), "{:?}", question.facts);
    assert_eq!(type_keys(&mut model, "y"), [Effect::Command { op: OpId(1), command: RunCommand::Abort }]);
}

#[test]
fn automatic_mode_prompts_but_pause_does_not() {
    let mut model = with_run(&[StepKind::Preflight, StepKind::Cordon]);
    type_keys(&mut model, "A");
    assert_eq!(type_keys(&mut model, "y"), [Effect::Command { op: OpId(1), command: RunCommand::Automatic }]);
    emit(&mut model, RunChange::State { state: RunState::Running, automatic: true });
    assert!(rejection_reason(&model, Command::Automatic).is_some());
    assert_eq!(type_keys(&mut model, "P"), [Effect::Command { op: OpId(1), command: RunCommand::Pause }]);
}

#[test]
fn steps_through_paused_run() {
    let mut model = with_run(&[StepKind::Preflight, StepKind::Cordon]);
    emit(&mut model, RunChange::State { state: RunState::Paused, automatic: false });
    assert!(footer_hints(&model).iter().any(|hint| hint.keys == "N"), "offered");
    assert_eq!(
        type_keys(&mut model, "N"),
        [Effect::Command { op: OpId(1), command: RunCommand::Confirm(0) }]
    );
    run_step(&mut model, 0, Outcome::Done("ok".into()), RunState::Paused);
    assert!(type_keys(&mut model, "N").is_empty(), "a mutating step prompts");
    assert_eq!(
        type_keys(&mut model, "y"),
        [Effect::Command { op: OpId(1), command: RunCommand::Confirm(1) }]
    );
}

#[test]
fn unreachable_etcd_shows_last_known_quorum() {
    let mut model = samples::model();
    let mut view = samples::etcd();
    for member in &mut view.members {
        let failure = Failure::new(FailureKind::Timeout, "no response");
        member.health = pitstop_domain::cluster::etcd::MemberHealth::Silent(failure);
    }
    update(&mut model, Msg::Etcd(Generation(1), view));
    model.now = Stamp(NOW.0 + 8_000);
    let summary = crate::status::phase::describe_quorum(&model).unwrap();
    assert_eq!(summary, "etcd: no member responds (last known 3/3, 8s ago)");
    let last = model.log.iter().last().unwrap().1;
    assert!(!last.text.contains("etcd"), "the source already reports that no member responds: {}", last.text);
}

#[test]
fn node_details_include_labels() {
    let mut model = samples::model();
    let labels = [("topology.kubernetes.io/zone", "b")].into();
    observe(&mut model, Observation::Nodes(Delta::Upsert(NodeRow { labels, ..node("worker-1") })));
    let facts = crate::pages::facts(&model, &Subject::Node("worker-1".into()));
    assert!(facts.iter().any(|fact| fact.text == "topology.kubernetes.io/zone=b"), "{facts:?}");
}

#[test]
fn unfinished_run_alerts_until_viewed() {
    let unfinished = samples::unfinished_run("worker-2");
    let line = unfinished.summary(&unfinished.context);
    assert!(line == "Reboot of worker-2 was interrupted; worker-2 is cordoned", "{line}");
    let line = unfinished.summary("here");
    assert!(line.starts_with("Reboot of worker-2 in lab was interrupted"), "{line}");

    let mut model = samples::model();
    // Local unfinished runs are loaded before the console connects.
    model.known.has_kubeconfig = false;
    update(&mut model, Msg::Unfinished(vec![unfinished]));
    model.known.has_kubeconfig = true;
    update(&mut model, Msg::Tick(Stamp(NOW.0 + 60_000)));
    type_keys(&mut model, "2");
    assert!(model.shows_unfinished_banner, "neither time nor another key dismisses it");

    type_keys(&mut model, "5");
    assert!(matches!(model.dialog(), Some(Dialog::Confirm(shown)) if shown.earlier.is_some()));
    model.dialogs.pop();
    let page = Subject::Unfinished;
    assert!(matches!(model.dialog(), Some(Dialog::Page(shown)) if shown.subject == page));

    let facts = crate::pages::facts(&model, &page);
    assert!(facts.iter().any(|fact| fact.text.contains("pitstop uncordon worker-2")), "{facts:?}");
    assert!(!model.shows_unfinished_banner);

    enter(&mut model);
    model.shows_unfinished_banner = true;
    press(&mut model, Key::new(Code::Esc));
    assert!(!model.shows_unfinished_banner && model.dialogs.is_empty());

    type_keys(&mut model, ":orphans");
    enter(&mut model);
    assert!(matches!(model.dialog(), Some(Dialog::Page(_))));
}

#[test]
fn key_from_other_pane_shows_hint() {
    let mut model = samples::model();
    // With its cordon, `B` would have a PDB to open.
    make_ready(&mut model, "worker-1");

    let flash_text = |model: &Model| model.flash.as_ref().map(|flash| flash.text.clone()).unwrap_or_default();
    for (typed, expected) in [
        ("3R", "R applies to a node; press 1 first"),
        ("4 ", "Space applies to a node; press 1 first"),
        ("1B", "no blocked evictions; press 3 to list PDBs"),
    ] {
        type_keys(&mut model, typed);
        assert_eq!(flash_text(&model), expected);
    }

    type_keys(&mut model, "2jR");
    assert_eq!(confirm_dialog(&model).request.nodes, ["cp-2".into()], "the member's node");

    press(&mut model, Key::new(Code::Esc));
    make_ready(&mut model, "worker-2");
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "U");
    assert_eq!(flash_text(&model), "worker-2 is already schedulable");
}

#[test]
fn drain_prompt_shows_forecast_and_down_nodes() {
    let mut model = with_run(&[StepKind::Predict, StepKind::Drain]);
    let progress = pitstop_domain::run::progress::Progress {
        items: vec!["team-a/api: blocked".into()],
        ..Default::default()
    };

    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    emit(&mut model, RunChange::Progressed { step: 0, progress });
    let outcome = Outcome::Warned("3 move, 1 blocked".into());
    emit(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 5, caveat: None });
    emit(&mut model, RunChange::State { state: RunState::Waiting, automatic: false });

    let down = NodeRow { readiness: pitstop_domain::cluster::node::Readiness::NotReady, ..node("cp-2") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(down)));
    type_keys(&mut model, "N");

    let Some(Dialog::Step(question)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    for expected in ["3 move, 1 blocked", "team-a/api: blocked", "cp-2 down for 24h"] {
        assert!(question.facts.iter().any(|fact| fact.text == expected), "{expected}: {:?}", question.facts);
    }
}

#[test]
fn control_plane_prompt_shows_down_nodes_and_quorum() {
    let mut model = samples::model();
    let down = NodeRow { readiness: pitstop_domain::cluster::node::Readiness::Unknown, ..node("cp-2") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(down)));
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "C");

    let facts = &confirm_dialog(&model).facts;
    let position_of = |label: &str| facts.iter().position(|fact| fact.label == label);
    assert!(position_of("warning").is_some() && position_of("quorum") < position_of("command"), "{facts:?}");
    assert!(position_of("impact") < position_of("warning"), "{facts:?}");
    assert!(facts.iter().any(|fact| fact.text.contains("without cp-1: 2 of 3")), "{facts:?}");

    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, "D");
    let denied = model.dialogs.last().map(|dialog| format!("{dialog:?}")).unwrap_or_default();
    assert!(denied.contains("draining cp-1 is denied") && denied.contains("cp-2 is not Ready"), "{denied}");
    press(&mut model, Key::new(Code::Esc));
}

#[test]
fn failures_do_not_open_dialogs() {
    let mut model = with_run(&[StepKind::Cordon]);
    let failed = Outcome::Failed(Failure::new(FailureKind::Refused, "no"));
    run_step(&mut model, 0, failed, RunState::Failed);
    let down = Liveness::Failing { last: None, report: Failure::new(FailureKind::Unreachable, "refused") };
    update(&mut model, Msg::Source(Generation(1), Source::Api, down));
    assert!(model.dialogs.is_empty());
    assert_eq!(model.live_runs().map(|run| run.state).collect::<Vec<_>>(), [RunState::Failed]);
}

#[test]
fn quit_prompts_only_with_active_run() {
    let mut model = samples::model();
    assert_eq!(type_keys(&mut model, "q"), [Effect::Quit]);
    let mut model = with_run(&[StepKind::Cordon]);
    assert!(type_keys(&mut model, "q").is_empty());
    assert!(press(&mut model, Key::ctrl('c')).is_empty(), "already requested");
    assert!(enter(&mut model).is_empty() && model.dialogs.is_empty());
    type_keys(&mut model, "q");
    assert_eq!(type_keys(&mut model, "y"), [Effect::Quit]);
    assert_eq!(update(&mut model, Msg::ShutdownRequested(true)), [], "once is enough");
}

#[test]
fn lost_run_is_marked_interrupted() {
    let mut model = with_run(&[StepKind::Cordon]);
    run_step(&mut model, 0, Outcome::Done("cordoned".into()), RunState::Running);
    update(&mut model, Msg::RunLost(OpId(1), Failure::new(FailureKind::Unexpected, "its task ended")));
    assert_eq!(model.runs[0].state, RunState::Interrupted);
    assert!(model.runs[0].left[0].contains("is cordoned by this run"), "{:?}", model.runs[0].left);
    assert_eq!(model.live_runs().count(), 0);
}
