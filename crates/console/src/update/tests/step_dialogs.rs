//! Tests for the dialog that opens automatically before each action.

use super::{emit, with_run};
use crate::dialogs::Dialog;
use crate::dialogs::step::StepDialog;
use crate::input::keymap::{Code, Key};
use crate::model::{Model, Pane};
use crate::samples;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::base::failure::{Failure, FailureKind};
use pitstop_domain::base::ids::{Generation, OpId};
use pitstop_domain::base::time::Stamp;
use pitstop_domain::cluster::etcd::MemberHealth;
use pitstop_domain::run::plan::StepKind;
use pitstop_domain::run::progress::{Outcome, RunChange, RunCommand, RunState};

fn after(model: &mut Model, millis: i64, key: char) -> Vec<Effect> {
    let at = Stamp(model.now.0 + millis);
    update(model, Msg::Key(Key::char(key), at))
}

fn tick(model: &mut Model) {
    let at = Stamp(model.now.0 + 1);
    update(model, Msg::Tick(at));
}

fn waiting_at(kinds: &[StepKind]) -> Model {
    let mut model = with_run(kinds);
    let nodes = &mut model.known.cluster.nodes;
    *nodes = nodes.values().map(|row| pitstop_domain::NodeRow { cordoned: true, ..row.clone() }).collect();
    model.setup.confirms_actions = true;
    tick(&mut model);
    model
}

fn finish_step(model: &mut Model, step: usize, outcome: Outcome) {
    emit(model, RunChange::State { state: RunState::Running, automatic: false });
    emit(model, RunChange::StepStarted { step, attempt: 1 });
    emit(model, RunChange::StepEnded { step, outcome, took_ms: 1, caveat: None });
    emit(model, RunChange::State { state: RunState::Waiting, automatic: false });
}

fn dialog(model: &Model) -> &StepDialog {
    match model.dialog() {
        Some(Dialog::Step(dialog)) => dialog,
        other => panic!("no step dialog is open: {other:?}"),
    }
}

fn text(model: &Model) -> String {
    dialog(model).facts.iter().map(|fact| format!("{}\n", fact.text)).collect::<Vec<_>>().concat()
}

fn confirmation(step: usize) -> [Effect; 1] {
    [Effect::Command { op: OpId(1), command: RunCommand::Confirm(step) }]
}

#[test]
fn held_key_confirms_only_the_first_action() {
    let mut model = waiting_at(&[StepKind::Cordon, StepKind::Drain]);
    assert_eq!(after(&mut model, 1_000, 'y'), confirmation(0));
    finish_step(&mut model, 0, Outcome::Done("cordoned".into()));
    assert_eq!(dialog(&model).title, "Drain cp-1?");
    // Most terminals report a repeat as a new press.
    assert!(after(&mut model, 660, 'y').is_empty());
    assert!((0..200).all(|_| after(&mut model, 30, 'y').is_empty()));
    assert_eq!(after(&mut model, 1_000, 'y'), confirmation(1));
}

#[test]
fn typed_text_does_not_confirm() {
    let mut model = waiting_at(&[StepKind::Drain]);
    assert!("already".chars().all(|ch| after(&mut model, 200, ch).is_empty()));
}

#[test]
fn irreversible_actions_ignore_y() {
    for (kind, title, key) in [
        (StepKind::Reboot, "Reboot cp-1 now?", 'R'),
        (StepKind::Patch, "Execute the patch command on cp-1 now?", 'E'),
        (StepKind::RemoveMember, "Remove cp-1 from etcd now?", 'R'),
        (StepKind::DeleteNode, "Delete the Node object cp-1 now?", 'D'),
        (StepKind::Kubeadm, "Upgrade cp-1 now?", 'U'),
    ] {
        let mut model = waiting_at(&[kind]);
        assert_eq!(dialog(&model).title, title);
        assert!("yNyY".chars().all(|ch| after(&mut model, 1_000, ch).is_empty()), "{title}");
        assert_eq!(after(&mut model, 1_000, key), confirmation(0));
    }
}

#[test]
fn retry_of_a_reboot_ignores_y() {
    let mut model = waiting_at(&[StepKind::Reboot]);
    let outcome = Outcome::Failed(Failure::new(FailureKind::Timeout, "timed out"));
    emit(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 1, caveat: None });
    emit(&mut model, RunChange::State { state: RunState::Failed, automatic: false });
    assert!("Ty".chars().all(|ch| after(&mut model, 1_000, ch).is_empty()));
    assert_eq!(after(&mut model, 1_000, 'R'), [Effect::Command { op: OpId(1), command: RunCommand::Retry }]);
}

#[test]
fn opens_once_and_only_in_the_run_pane() {
    let mut model = with_run(&[StepKind::Cordon]);
    model.setup.confirms_actions = true;
    model.focus = Pane::Nodes;
    tick(&mut model);
    assert!(model.dialogs.is_empty());

    after(&mut model, 1, '5');
    tick(&mut model);
    assert_eq!(dialog(&model).title, "Cordon cp-1?");

    let now = model.now;
    update(&mut model, Msg::Key(Key::new(Code::Esc), now));
    tick(&mut model);
    assert!(model.dialogs.is_empty());

    after(&mut model, 1, 'N');
    after(&mut model, 1, 'X');
    assert_eq!((model.dialogs.len(), dialog(&model).verb.as_str()), (1, "abort"));
}

#[test]
fn reboot_dialog_follows_etcd_and_shows_earlier_warnings() {
    let mut model = waiting_at(&[StepKind::Drain, StepKind::Recheck, StepKind::Reboot]);
    finish_step(&mut model, 0, Outcome::Warned("1 pod was skipped".into()));
    finish_step(&mut model, 1, Outcome::Done("14 checks passed".into()));
    for expected in ["1 pod was skipped", "While cp-1 is down, 2 of 3 members are up"] {
        assert!(text(&model).contains(expected), "{expected}: {}", text(&model));
    }

    let mut etcd = samples::etcd();
    etcd.members[2].health = MemberHealth::Silent(Failure::new(FailureKind::Timeout, "timed out"));
    update(&mut model, Msg::Etcd(Generation(1), etcd));
    tick(&mut model);
    assert!(text(&model).contains("QUORUM IS LOST\ncp-3 is unhealthy"), "{}", text(&model));

    model.known.cluster.etcd = None;
    tick(&mut model);
    assert!(text(&model).contains("Unknown: there is no current status"), "{}", text(&model));
}

#[test]
fn keys_for_another_pane_or_a_filter_never_confirm() {
    // Each key comes after the arming delay, as from a slow typist.
    for keys in ["/yR", "1yR", "1R", "jR", "ky", "4y", "X1y", "X/y", "A2y", ":yR"] {
        for kind in [StepKind::Drain, StepKind::Reboot] {
            let mut model = waiting_at(&[kind]);
            let effects: Vec<Effect> = keys.chars().flat_map(|key| after(&mut model, 2_000, key)).collect();
            assert!(
                !effects.iter().any(|effect| matches!(effect, Effect::Command { .. })),
                "{keys} at {kind:?}"
            );
        }
    }
}

#[test]
fn click_on_another_pane_withdraws_the_question_until_the_user_returns() {
    use crate::input::mouse::{Gesture, MouseTarget};

    let mut model = waiting_at(&[StepKind::Reboot]);
    let now = model.now;
    update(&mut model, Msg::Mouse(Gesture::Click, MouseTarget::Row(Pane::Nodes, 1), now));
    tick(&mut model);
    assert!(model.step_prompt().is_none());

    after(&mut model, 1_000, '5');
    assert_eq!(after(&mut model, 1_000, 'R'), confirmation(0));
}
