//! Tests for the dialog that confirms a run.

use super::{confirm_dialog, enter, make_ready, observe, press, select_node, type_keys};
use crate::dialogs::Dialog;
use crate::dialogs::confirm::Toggle;
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::samples::{self, node};
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::{ConfirmLevel, Delta, Generation, Kind, NodeRow, Observation, OpId, Stamp};

#[test]
fn y_confirms_worker_cordon() {
    let mut model = samples::model();
    make_ready(&mut model, "worker-2");
    select_node(&mut model, "worker-2");
    assert!(type_keys(&mut model, "C").is_empty());
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::Key);
    let effects = type_keys(&mut model, "y");
    let [Effect::Start { op: OpId(1), request, permit, automatic: true }] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    assert_eq!((request.kind, permit.kind()), (Kind::Cordon, Kind::Cordon));
    assert_eq!(permit.nodes(), ["worker-2".into()]);
    assert!(model.dialogs.is_empty() && model.starting.contains_key(&OpId(1)));
}

#[test]
fn enter_cancels_simple_confirmation() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "U");
    assert!(enter(&mut model).is_empty() && model.dialogs.is_empty());
    type_keys(&mut model, "U");
    press(&mut model, Key::new(Code::Esc));
    assert!(model.dialogs.is_empty() && model.starting.is_empty());
}

#[test]
fn repeated_or_early_key_does_not_confirm() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "U");
    assert!(press(&mut model, Key::char('y').repeated()).is_empty());
    type_keys(&mut model, "n");
    type_keys(&mut model, "U");
    for _ in 0..40 {
        let at = Stamp(model.now.0 + 100);
        assert!(update(&mut model, Msg::Key(Key::char('y'), at)).is_empty(), "a held y never arms");
    }
    assert!(confirm_dialog(&model).notice.is_some());
    assert_eq!(type_keys(&mut model, "y").len(), 1);
}

#[test]
fn control_plane_reboot_requires_exact_name() {
    let mut model = samples::model();
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "R");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::TypeName("cp-1".into()));
    assert!(type_keys(&mut model, "cp-").is_empty() && enter(&mut model).is_empty());
    assert!(confirm_dialog(&model).notice.as_ref().is_some_and(|notice| notice.contains("cp-1")));
    type_keys(&mut model, "1x");
    assert!(enter(&mut model).is_empty());
    press(&mut model, Key::new(Code::Backspace));
    let effects = enter(&mut model);
    assert!(matches!(&effects[..], [Effect::Start { automatic: false, .. }]), "{effects:?}");
}

#[test]
fn denies_reboot_that_would_lose_quorum() {
    let mut model = samples::model();
    let mut view = samples::etcd();
    view.members[1].health = pitstop_domain::cluster::etcd::MemberHealth::Unstarted;
    update(&mut model, Msg::Etcd(Generation(1), view));
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "R");
    let Some(Dialog::Message(message)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert!(message.lines[0].contains("2 of 3 etcd voters are healthy; without cp-1, 1 would remain"));
    enter(&mut model);
    assert!(model.dialogs.is_empty());
}

#[test]
fn prompts_again_when_target_changed() {
    let mut model = samples::model();
    make_ready(&mut model, "worker-2");
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "C");
    let rebooted = NodeRow { boot_id: "another".into(), ..node("worker-2") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(rebooted)));
    assert!(type_keys(&mut model, "y").is_empty());
    let notice = confirm_dialog(&model).notice.clone().unwrap_or_default();
    assert!(notice.contains("has rebooted"), "{notice}");
    assert_eq!(type_keys(&mut model, "y").len(), 1, "the second y confirms the updated dialog");
}

#[test]
fn force_option_raises_confirmation_level() {
    let mut model = samples::model();
    make_ready(&mut model, "worker-2");
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::Key);

    for _ in 0..3 {
        press(&mut model, Key::new(Code::Down));
    }
    type_keys(&mut model, " ");
    assert_eq!(confirm_dialog(&model).choices[2].toggle, Toggle::Force);
    assert!(confirm_dialog(&model).request.drain.force);
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::TypeName("worker-2".into()));

    type_keys(&mut model, " ");
    assert!(!confirm_dialog(&model).request.drain.force, "the cursor stays where it was");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::Key);
}

#[test]
fn drain_requires_the_decisions_that_its_pods_need() {
    let mut model = samples::model();
    make_ready(&mut model, "worker-2");

    let mut row = samples::pod("media", "transcoder", 1, "worker-2");
    row.empty_dirs = vec!["scratch".into()];
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(row.into())]));
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    assert!(confirm_dialog(&model).choices[0].is_needed, "{:?}", confirm_dialog(&model).choices);

    type_keys(&mut model, "worker-2");
    assert!(enter(&mut model).is_empty());
    let notice = confirm_dialog(&model).notice.clone().unwrap_or_default();
    assert!(notice.contains("\"Erase files\" first"), "{notice}");

    type_keys(&mut model, " ");
    assert!(confirm_dialog(&model).missing_options_hint().is_none());
    assert!(!confirm_dialog(&model).choices[2].on, "only what is needed");
    type_keys(&mut model, "worker-2");
    assert_eq!(enter(&mut model).len(), 1);
}

#[test]
fn space_checks_one_decision_at_a_time() {
    let mut model = samples::model();
    make_ready(&mut model, "worker-2");

    let mut row = samples::pod("media", "transcoder", 1, "worker-2");
    row.empty_dirs = vec!["scratch".into()];
    row.owner = None;
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(row.into())]));
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    press(&mut model, Key::new(Code::Down));
    assert!(confirm_dialog(&model).at.is_some_and(|at| confirm_dialog(&model).choices[at].is_needed));

    press(&mut model, Key::new(Code::Up));
    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, "D");

    let needed =
        |model: &Model| confirm_dialog(model).choices.iter().filter(|choice| choice.is_needed).count();
    for count in [2, 1] {
        assert_eq!(needed(&model), count, "{:?}", confirm_dialog(&model).choices);
        type_keys(&mut model, " ");
    }
    assert_eq!(needed(&model), 0, "{:?}", confirm_dialog(&model).choices);
}

#[test]
fn blocked_drain_lists_budget_and_requires_name() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "D");
    let question = confirm_dialog(&model);
    assert_eq!(question.level, ConfirmLevel::TypeName("worker-1".into()));
    assert!(question.facts.iter().any(|fact| fact.text.contains("team-a/api")), "{:?}", question.facts);
}
