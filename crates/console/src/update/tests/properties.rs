//! Property tests that no key sequence can trigger a change without its confirmation.

use super::{emit, with_run};
use crate::dialogs::Dialog;
use crate::dialogs::confirm::ConfirmDialog;
use crate::dialogs::prompt::ARMING_DELAY;
use crate::input::keymap::{Code, Command, Key};
use crate::model::{Model, Pane};
use crate::samples;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::{
    ConfirmLevel, Delta, Generation, NodeRow, Observation, Outcome, RunChange, RunCommand, RunState, RunView,
    Stamp, StepKind,
};
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Action {
    Press(Key, i64),
    Type(&'static str),
    Paste(&'static str),
    Tick(i64),
    Reboot(&'static str),
    StepEnds(bool),
}

fn action_strategy() -> impl Strategy<Value = Action> {
    let keys = prop_oneof![
        8 => prop::sample::select("CUDRSBNAPTKXynqefidab jkgG12345/:?s".chars().collect::<Vec<_>>())
            .prop_map(Key::char),
        3 => prop::sample::select(vec![Code::Enter, Code::Esc, Code::Tab, Code::Backspace, Code::Down])
            .prop_map(Key::new),
        1 => Just(Key::ctrl('c')),
    ];

    let press = (keys, any::<bool>(), prop::sample::select(vec![5_i64, 80, 300, 900]));
    prop_oneof![
        12 => press.prop_map(|(key, repeat, pause)| Action::Press(Key { repeat: repeat && pause < 100, ..key }, pause)),
        3 => prop::sample::select(vec!["cp-1", "cp-2", "worker-1", "worker-2", ":drain worker-1"]).prop_map(Action::Type),
        1 => Just(Action::Paste("cp-1")),
        1 => prop::sample::select(vec![0_i64, 1000, -5000]).prop_map(Action::Tick),
        1 => prop::sample::select(vec!["cp-1", "worker-2"]).prop_map(Action::Reboot),
        2 => any::<bool>().prop_map(Action::StepEnds),
    ]
}

/// The state that decides whether a key may confirm, captured before it is pressed.
struct BeforeKey {
    dialog: Option<Dialog>,
    is_armed: bool,
    step_changes: bool,
}

fn capture_before_key(model: &Model, at: Stamp) -> BeforeKey {
    let dialog = model.dialog().cloned();
    let is_armed = dialog
        .as_ref()
        .and_then(|dialog| dialog.prompt())
        .is_some_and(|prompt| at.max(model.now).since(prompt.shown) >= ARMING_DELAY);
    let step = model.open_run().and_then(|run| run.steps.get(run.current()?));
    BeforeKey { dialog, is_armed, step_changes: step.is_none_or(|view| view.step.kind.is_mutating()) }
}

fn is_yes(key: Key) -> bool {
    key.is_same_key(Key::char('y')) && !key.repeat
}

/// Asserts that `key` is `y` where a key is enough, or else Enter after the exact name.
fn assert_confirmed(confirm: &ConfirmDialog, key: Key) {
    let is_named = key.is_same_key(Key::new(Code::Enter))
        && Some(confirm.prompt.typed.as_str()) == confirm.confirmation_name();
    assert!(is_named || (confirm.level == ConfirmLevel::Key && is_yes(key)), "{key:?}");
}

fn assert_effect_allowed(effect: &Effect, key: Key, before: &BeforeKey) {
    match effect {
        Effect::Start { request, permit, .. } => {
            let Some(Dialog::Confirm(confirm)) = &before.dialog else { panic!("started without a question") };
            assert!(before.is_armed && !key.repeat, "confirmed unarmed or by a repeat");
            assert_eq!(confirm.request.nodes, request.nodes, "another target than the question's");
            assert_eq!((confirm.request.kind, permit.kind()), (request.kind, request.kind));
            assert_confirmed(confirm, key);
        }
        Effect::Command { command, .. }
            if !matches!(command, RunCommand::Pause | RunCommand::HandOver | RunCommand::Extend { .. }) =>
        {
            if let Some(Dialog::Step(dialog)) = &before.dialog {
                assert!(key == Key::char(dialog.key()) && before.is_armed, "{command:?} by {key:?}");
                if let RunCommand::Confirm(step) = command {
                    assert_eq!(Some(*step), dialog.step, "another step than the question's");
                }
            } else if let Some(Dialog::TextInput(_)) = &before.dialog {
                assert!(key.is_same_key(Key::new(Code::Enter)) && before.is_armed, "{command:?} by {key:?}");
            } else {
                assert!(matches!(command, RunCommand::Confirm(_) | RunCommand::Retry), "{command:?} unasked");
                assert!(!before.step_changes, "a changing step started unasked");
            }
        }
        Effect::Trust(host) => check_trust(host, key, before),
        Effect::Command { .. }
        | Effect::Copy(_)
        | Effect::Unlock(_)
        | Effect::CheckRebootNeeded(_)
        | Effect::Diagnose(_)
        | Effect::OfferAssistance
        | Effect::Errand(_)
        | Effect::Forecast(_)
        | Effect::InspectAhead(_)
        | Effect::ReadApps(_)
        | Effect::Survey(_)
        | Effect::DescribeNodes(_)
        | Effect::Prepare(_)
        | Effect::CopyReport(_)
        | Effect::TakeOver { .. }
        | Effect::FetchPowerState(_)
        | Effect::Shell(_)
        | Effect::Rehearse(..)
        | Effect::Demo(_)
        | Effect::Reconnect
        | Effect::Record
        | Effect::Inspect(_)
        | Effect::ReadLastLine(_)
        | Effect::Fetch(_)
        | Effect::ReadLog { .. }
        | Effect::CloseLog
        | Effect::Switch(_)
        | Effect::Notify(_)
        | Effect::NotifyTerminal(_)
        | Effect::Follow(_)
        | Effect::Attach { .. }
        | Effect::Send { .. }
        | Effect::SaveUpdate
        | Effect::LoadUpdate(_)
        | Effect::Probe(_)
        | Effect::Trace(_)
        | Effect::Quit => {}
    }
}

fn check_trust(host: &pitstop_domain::cluster::host::UnknownHost, key: Key, before: &BeforeKey) {
    let Some(Dialog::HostKey(dialog)) = &before.dialog else { panic!("recorded without a dialog") };
    assert!(before.is_armed && !key.repeat, "confirmed unarmed or by a repeat");
    assert_eq!(&dialog.host, host, "not the host in the dialog");
    match &dialog.level {
        ConfirmLevel::Key => assert!(is_yes(key), "{key:?}"),
        ConfirmLevel::TypeName(expected) | ConfirmLevel::TypeContext(expected) => {
            assert!(key.is_same_key(Key::new(Code::Enter)));
            assert_eq!(expected, dialog.prompt.typed.as_str());
        }
    }
}

fn only_reads(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Diagnose(_)
            | Effect::Forecast(_)
            | Effect::Probe(_)
            | Effect::Inspect(_)
            | Effect::ReadLastLine(_)
            | Effect::Fetch(_)
            | Effect::Prepare(_)
    )
}

fn is_roll_effect(effect: &Effect) -> bool {
    matches!(effect, Effect::SaveUpdate | Effect::Survey(_) | Effect::Notify(_))
}

fn perform(model: &mut Model, act: &Action) {
    match act {
        Action::Press(key, pause) => press_and_check(model, *key, *pause),
        Action::Type(word) => word.chars().for_each(|ch| press_and_check(model, Key::char(ch), 30)),
        Action::Paste(text) => assert!(update(model, Msg::Paste((*text).into())).is_empty()),
        Action::Tick(by) => {
            // A tick may only refresh open pages, probe visible hosts, and persist or announce a rolling
            // update.
            let effects = update(model, Msg::Tick(Stamp(model.now.0 + by)));
            assert!(effects.iter().all(|effect| only_reads(effect) || is_roll_effect(effect)), "{effects:?}");
        }
        Action::Reboot(name) => {
            let boot_id = format!("boot-{}", model.now.0);
            let row = NodeRow { boot_id, ..samples::node(name) };
            let observation = Observation::Nodes(Delta::Upsert(row));
            let effects = update(model, Msg::Observed(Generation(1), observation));
            let is_allowed = |effect| is_roll_effect(effect) || matches!(effect, &Effect::Fetch(_));
            assert!(effects.iter().all(is_allowed), "{effects:?}");
        }
        Action::StepEnds(succeeded) => {
            let Some(step) = model.runs.first().and_then(RunView::current) else { return };
            let outcome = if *succeeded { Outcome::Done("ok".into()) } else { Outcome::Aborted };
            let state = if *succeeded { RunState::Waiting } else { RunState::Failed };
            assert!(emit(model, RunChange::StepEnded { step, outcome, took_ms: 5, caveat: None }).is_empty());
            assert!(emit(model, RunChange::State { state, automatic: false }).is_empty());
        }
    }
}

fn press_and_check(model: &mut Model, key: Key, pause: i64) {
    let at = Stamp(model.now.0 + pause);
    let before_key = capture_before_key(model, at);
    let depth = model.dialogs.len();
    for effect in update(model, Msg::Key(key, at)) {
        assert_effect_allowed(&effect, key, &before_key);
    }
    assert!(model.dialogs.len() <= depth + 1, "one key opens at most one dialog");
}

fn press_after(model: &mut Model, key: Key, pause: i64) -> Vec<Effect> {
    let at = Stamp(model.now.0 + pause);
    update(model, Msg::Key(key, at))
}

fn model() -> Model {
    let mut model = with_run(&[
        StepKind::Preflight,
        StepKind::Lock,
        StepKind::Backup,
        StepKind::Predict,
        StepKind::Cordon,
    ]);
    model.focus = Pane::Nodes;
    model
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn changes_require_confirmation(acts in prop::collection::vec(action_strategy(), 1..60), alone in any::<bool>()) {
        let mut model = if alone { samples::model() } else { model() };
        for act in &acts {
            perform(&mut model, act);
        }
    }

    #[test]
    fn enter_alone_and_repeats_never_confirm(opening in prop::sample::select("CUDRSNATKX".chars().collect::<Vec<_>>()), at in 0_usize..5, count in 1_usize..30) {
        let mut model = model();
        model.lists.nodes.selected = crate::panes::node_keys(&model).get(at).cloned();
        let opened = press_after(&mut model, Key::char(opening), 400);
        let is_reading = opening == 'N';
        prop_assert!(opened.is_empty() || is_reading);
        for turn in 0..count {
            let key = if turn % 2 == 0 { Key::new(Code::Enter) } else { Key::char('y').repeated() };
            let effects = press_after(&mut model, key, 400);
            let is_harmless = |effect: &Effect| matches!(effect, Effect::Copy(_)) || only_reads(effect);
            prop_assert!(effects.iter().all(is_harmless), "{effects:?}");
        }
    }

    #[test]
    fn unarmed_dialog_ignores_confirmation(opening in prop::sample::select(vec![Command::Automatic, Command::Abort]), pause in 0_i64..249) {
        let mut model = model();
        let letter = if opening == Command::Abort { 'X' } else { 'A' };
        press_after(&mut model, Key::char(letter), 400);
        let effects = press_after(&mut model, Key::char('y'), pause);
        prop_assert!(effects.is_empty());
    }
}
