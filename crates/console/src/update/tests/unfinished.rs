//! Tests for viewing, resuming and undoing runs that earlier processes left unfinished.

use super::{enter, press, type_keys};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::samples;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::{OpId, RunChange, RunEvent, RunId};

fn with_unfinished_page(change: impl Fn(&mut crate::update::msg::UnfinishedRun)) -> Model {
    let mut model = samples::model();
    let mut runs = ["worker-1", "worker-2"].map(samples::unfinished_run);
    for run in &mut runs {
        run.context.clone_from(&model.setup.policy.context);
        run.holder.clone_from(&model.setup.holder);
        change(run);
    }
    update(&mut model, Msg::Unfinished(runs.into()));
    type_keys(&mut model, ":orphans");
    enter(&mut model);
    model
}

fn planned() -> RunChange {
    let plan = pitstop_domain::run::plan::Plan::new(
        pitstop_domain::run::kinds::Kind::Reboot,
        vec!["worker-1".into()],
        vec![super::step(pitstop_domain::run::plan::StepKind::Preflight)],
    );
    RunChange::Planned { plan }
}

fn takeover(effects: &[Effect]) -> Option<(&RunId, bool)> {
    match effects {
        [Effect::TakeOver { run, aborts, .. }] => Some((run, *aborts)),
        _ => None,
    }
}

#[test]
fn resume_requires_typed_confirmation() {
    let mut model = with_unfinished_page(|_| {});
    assert!(type_keys(&mut model, "N").is_empty());
    assert!(matches!(model.dialog(), Some(Dialog::Confirm(_))));
    assert!(enter(&mut model).is_empty(), "Enter alone confirms nothing");
    type_keys(&mut model, "worker-1");

    let effects = enter(&mut model);
    let run = RunId::from("reboot-worker-1");
    assert_eq!(takeover(&effects), Some((&run, false)), "{effects:?}");
    assert!(model.dialogs.is_empty());

    // The new process reports the whole run, so it no longer counts as unfinished.
    let planned = RunEvent { op: OpId(9), run: run.clone(), at: model.now, change: planned() };
    let view = pitstop_domain::run::progress::RunView::from_first_event(&planned).expect("a plan");
    let resumed = RunChange::Resumed {
        by: "ann@desk".into(),
        confirmed: "typed".into(),
        aborts: false,
        view: Some(Box::new(view)),
    };

    let at = model.now;
    update(&mut model, Msg::Run(RunEvent { op: OpId(1), run: run.clone(), at, change: resumed }));
    assert_eq!(model.open, Some(OpId(1)));
    assert!(model.known.unfinished.iter().all(|unfinished| unfinished.run != run));
}

#[test]
fn undo_shows_plan_before_starting() {
    let mut model = with_unfinished_page(|_| {});
    assert!(type_keys(&mut model, "X").is_empty());
    let Some(Dialog::Confirm(confirm)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert!(confirm.facts.iter().any(|fact| fact.text.contains("uncordon worker-1")));
    let effects = type_keys(&mut model, "y");
    assert_eq!(takeover(&effects), Some((&RunId::from("reboot-worker-1"), true)), "{effects:?}");
}

#[test]
fn refuses_resume_in_other_context_or_after_abort() {
    type Change = fn(&mut crate::update::msg::UnfinishedRun);
    let cases: [(Change, &str); 2] = [
        (|unfinished| unfinished.context = "elsewhere".into(), "belongs to context elsewhere"),
        (|unfinished| unfinished.obstacle = Some("its abort was begun".into()), "its abort was begun"),
    ];
    for (change, expected) in cases {
        let mut model = with_unfinished_page(change);
        assert!(type_keys(&mut model, "N").is_empty());
        let Some(Dialog::Message(message)) = model.dialog() else { panic!("{:?}", model.dialog()) };
        assert!(message.lines[0].contains(expected), "{message:?}");
    }
}

#[test]
fn lists_current_context_first_and_hides_resume_for_others() {
    let mut model = samples::model();
    let mut own = samples::unfinished_run("worker-1");
    own.context.clone_from(&model.setup.policy.context);

    let other = crate::update::msg::UnfinishedRun {
        context: "elsewhere".into(),
        ..samples::unfinished_run("worker-2")
    };
    update(&mut model, Msg::Unfinished(vec![other, own]));

    let page_text = |model: &Model| -> String {
        let facts = crate::pages::facts(model, &crate::pages::state::Subject::Unfinished);
        facts.iter().map(|fact| format!("{} {}\n", fact.label, fact.text)).collect()
    };
    let first = page_text(&model);
    assert!(
        first.contains("reboot-worker-1") && first.contains("N resume; completed steps are not repeated"),
        "{first}"
    );

    model.unfinished_at = 1;
    let second = page_text(&model);
    assert!(second.contains("this run is in context elsewhere") && !second.contains("N resume"), "{second}");
}

#[test]
fn tab_cycles_through_unfinished_runs() {
    let mut model = with_unfinished_page(|_| {});
    press(&mut model, Key::new(Code::Tab));
    let facts = crate::pages::facts(&model, &crate::pages::state::Subject::Unfinished);
    assert!(facts.iter().any(|fact| fact.text.contains("reboot-worker-2")), "{facts:?}");
    press(&mut model, Key::new(Code::Tab));
    assert_eq!(model.unfinished_at, 0);
}

#[test]
fn copies_report_of_open_run() {
    let mut model = samples::model();
    assert!(type_keys(&mut model, "e").is_empty());
    let run = RunId::from("r");
    let change = planned();
    let at = model.now;
    update(&mut model, Msg::Run(RunEvent { op: OpId(1), run: run.clone(), at, change }));
    assert_eq!(type_keys(&mut model, "5e"), [Effect::CopyReport(run)]);
}

#[test]
fn run_pane_key_reopens_page_without_open_run() {
    let mut model = with_unfinished_page(|_| {});
    press(&mut model, Key::new(Code::Esc));
    assert!(model.dialogs.is_empty() && !model.shows_unfinished_banner);
    model.open = None;
    type_keys(&mut model, "5");
    assert!(matches!(model.dialog(), Some(Dialog::Page(_))));
}
