//! Tests that the console never misleads about a command's target, what is being confirmed or the state of a run.

use super::tests::{confirm, enter, keys, press, seen, select, tell};
use super::update;
use crate::console::dialog::{BudgetWays, Dialog};
use crate::console::ending::ending;
use crate::console::keymap::{Code, Key, footer};
use crate::console::model::{Model, Pane, Theme};
use crate::console::msg::{Effect, Msg};
use crate::console::samples::{self, node, pod};
use crate::domain::feed::{Delta, Observation};
use crate::domain::guard::ConfirmLevel;
use crate::domain::ids::{Generation, OpId};
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::notice::{Cause, Notice};
use crate::domain::plan::{Kind, Plan, StepKind};
use crate::domain::pod::PodRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::RollAction;
use crate::domain::run::{Outcome, RunChange, RunState};
use crate::domain::time::Stamp;

/// Ticks once per second and returns the notifications that were sent.
fn wait(model: &mut Model, secs: i64) -> Vec<Notice> {
    let mut told = Vec::new();
    for _ in 0..secs {
        let at = Stamp(model.now.0 + 1000);
        let effects = update(model, Msg::Tick(at));
        told.extend(effects.into_iter().filter_map(|effect| match effect {
            Effect::Tell(notice) => Some(notice),
            _ => None,
        }));
    }
    told
}

fn healthy() -> Model {
    let mut model = samples::model();
    for name in ["worker-1", "worker-2"] {
        seen(&mut model, Observation::Nodes(Delta::Upsert(node(name))));
    }
    model
}

/// Returns a model in which a drain of worker-1 has started evicting pods.
fn draining() -> Model {
    let mut model = healthy();
    model.setup.tells = vec![Cause::NeedsYou, Cause::Ended];
    let mut step = super::tests::step(StepKind::Drain);
    step.node = Some("worker-1".into());
    let plan = Plan::new(Kind::Drain, vec!["worker-1".into()], vec![step]);
    tell(&mut model, RunChange::Planned { plan });
    let cordoned = NodeRow { cordoned: true, ..node("worker-1") };
    seen(&mut model, Observation::Nodes(Delta::Upsert(cordoned)));
    tell(&mut model, RunChange::State { state: RunState::Running, automatic: true });
    tell(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    model
}

fn gone(model: &mut Model, namespace: &str, app: &str) {
    seen(model, Observation::Pods(vec![Delta::Remove(pod(namespace, app, 1, "worker-1").into())]));
}

fn finished(model: &mut Model) -> Vec<Effect> {
    let outcome = Outcome::Warned("2 pods moved away".into());
    tell(model, RunChange::StepEnded { step: 0, outcome, took_ms: 90 });
    tell(model, RunChange::Finished { state: RunState::Done, left: Vec::new(), open: Vec::new() })
}

#[test]
fn no_key_confirms_what_is_not_drawn() {
    let mut model = healthy();
    select(&mut model, "worker-2");
    keys(&mut model, "C");
    assert_eq!(confirm(&model).level, ConfirmLevel::Key);
    update(&mut model, Msg::Resize(40, 10));
    assert!(model.dialogs.is_empty(), "a question that cannot be seen is taken back");
    assert!(keys(&mut model, "yCyDy").is_empty() && model.dialogs.is_empty());
    assert!(update(&mut model, Msg::Paste("worker-2".into())).is_empty());
    update(&mut model, Msg::Resize(100, 30));
    assert_eq!(keys(&mut model, "y"), [Effect::Copy("worker-2".into())], "it confirms nothing");
    keys(&mut model, "C");
    update(&mut model, Msg::Resize(90, 30));
    let soon = Stamp(model.now.0 + 100);
    assert!(update(&mut model, Msg::Key(Key::char('y'), soon)).is_empty(), "drawn again, read again");
    assert_eq!(keys(&mut model, "y").len(), 1);
}

#[test]
fn a_console_too_small_to_ask_ends_only_when_nothing_lives() {
    let mut model = draining();
    update(&mut model, Msg::Resize(40, 10));
    assert!(press(&mut model, Key::ctrl('c')).is_empty() && !model.is_quitting);
    let mut model = healthy();
    update(&mut model, Msg::Resize(40, 10));
    assert_eq!(press(&mut model, Key::ctrl('c')), [Effect::Quit]);
}

#[test]
fn one_mark_is_the_node_for_every_key() {
    let mut model = healthy();
    select(&mut model, "worker-1");
    keys(&mut model, " ");
    assert_eq!(model.lists.nodes.selected, Some("worker-2".into()), "the cursor has gone on");
    for (key, kind) in [("C", Kind::Cordon), ("D", Kind::Drain), ("R", Kind::Reboot)] {
        keys(&mut model, key);
        assert_eq!(
            (confirm(&model).request.kind, &confirm(&model).request.nodes[..]),
            (kind, &["worker-1".into()][..])
        );
        press(&mut model, Key::of(Code::Esc));
    }
    assert_eq!(keys(&mut model, "p"), [Effect::AskPower("worker-1".into())]);
    assert_eq!(keys(&mut model, "b"), [Effect::AskNeed(vec!["worker-1".into()])]);
}

#[test]
fn several_marks_are_drained_or_rebooted_one_after_the_other() {
    let mut model = healthy();
    select(&mut model, "worker-1");
    keys(&mut model, "  ");
    for (key, action) in [("D", RollAction::DrainOnly), ("R", RollAction::Reboot)] {
        keys(&mut model, key);
        let request = &confirm(&model).request;
        assert_eq!((request.kind, request.nodes.len()), (Kind::Roll, 2));
        assert_eq!(request.roll.as_ref().map(|roll| roll.action.clone()), Some(action));
        press(&mut model, Key::of(Code::Esc));
    }
    keys(&mut model, ":replace");
    enter(&mut model);
    assert!(model.dialogs.is_empty());
    assert!(model.flash.as_ref().is_some_and(|flash| flash.text.starts_with("2 nodes are marked")));
}

#[test]
fn a_drain_that_only_a_person_can_bring_on_calls_for_one() {
    let mut model = draining();
    assert_eq!((wait(&mut model, 5), model.held.len()), (Vec::new(), 0), "team-b/web can go");
    gone(&mut model, "team-b", "web");
    let told = wait(&mut model, 5);
    let [notice] = &told[..] else { panic!("once: {told:?}") };
    assert!(
        notice.cause == Cause::NeedsYou && notice.text.contains("1 pod blocked by a budget"),
        "{notice:?}"
    );
    for pane in [Pane::Nodes, Pane::Etcd, Pane::Log, Pane::Run] {
        model.focus = pane;
        assert!(footer(&model).iter().any(|hint| hint.keys == "B"), "{pane:?}");
        keys(&mut model, "B");
        let is_it = |ways: &BudgetWays| ways.budget.to_string() == "team-a/api";
        assert!(matches!(model.dialog(), Some(Dialog::Ways(ways)) if is_it(ways)), "{pane:?}");
        press(&mut model, Key::of(Code::Esc));
    }
    keys(&mut model, "13");
    assert_eq!(model.lists.budgets.selected.as_ref().map(ToString::to_string).as_deref(), Some("team-a/api"));
    gone(&mut model, "team-a", "api");
    wait(&mut model, 1);
    assert!(model.held.is_empty());
}

#[test]
fn a_drain_is_well_only_when_its_pods_run_elsewhere() {
    let mut model = draining();
    gone(&mut model, "team-b", "web");
    gone(&mut model, "team-a", "api");
    let effects = finished(&mut model);
    let told = effects.iter().any(|effect| {
        matches!(effect, Effect::Tell(notice) if notice.text.contains("2 pods have no Ready replacement"))
    });
    assert!(told, "{effects:?}");
    let ills = |model: &Model| ending(model, &model.runs[0]).ills;
    assert_eq!(ills(&model), ["2 pods have no Ready replacement"]);
    let lost = PodRow { node: None, ready: false, ..pod("team-a", "api", 6, "") };
    let name = lost.key.clone();
    seen(&mut model, Observation::Pods(vec![Delta::Upsert(lost.into())]));
    wait(&mut model, 1);
    assert_eq!(model.moved.values().next().map(|moved| &moved.waiting[..]), Some(&[name][..]));
    for new in [pod("team-b", "web", 7, "cp-1"), pod("team-a", "api", 7, "cp-1")] {
        seen(&mut model, Observation::Pods(vec![Delta::Upsert(new.into())]));
    }
    wait(&mut model, 1);
    assert_eq!(ills(&model), Vec::<String>::new());
    seen(&mut model, Observation::Pods(vec![Delta::Upsert(pod("team-a", "other", 1, "worker-1").into())]));
    assert_eq!(ills(&model), ["1 pod is still on it (team-a/other-1)"]);
    let away = NodeRow { readiness: Readiness::NotReady, ..node("worker-1") };
    seen(&mut model, Observation::Nodes(Delta::Upsert(away)));
    assert_eq!(ills(&model)[0], "worker-1 is NotReady");
}

#[test]
fn the_step_that_waits_is_the_one_to_be_read() {
    let mut model = super::tests::with_run(&[StepKind::Preflight, StepKind::Cordon, StepKind::Unlock]);
    keys(&mut model, "G");
    assert_eq!(model.lists.run.selected, Some(2));
    tell(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    assert_eq!(model.lists.run.selected, Some(2), "nothing jumps while somebody reads");
    tell(&mut model, RunChange::StepEnded { step: 0, outcome: Outcome::Done("ok".into()), took_ms: 9 });
    tell(&mut model, RunChange::State { state: RunState::Waiting, automatic: false });
    assert_eq!(crate::console::panes::selected(&model, Pane::Run), Some(1));
}

#[test]
fn ssh_that_is_not_set_up_is_no_dead_host() {
    let mut model = healthy();
    let report = Report::new(FailureKind::Refused, "connection refused");
    let generation = model.known.generation;
    update(&mut model, Msg::HostAway(generation, "worker-2".into(), report));
    select(&mut model, "worker-2");
    let words = |model: &mut Model| {
        keys(model, "R");
        let facts = confirm(model).facts.clone();
        press(model, Key::of(Code::Esc));
        facts.into_iter().map(|fact| fact.text).collect::<Vec<_>>().join("\n")
    };
    let text = words(&mut model);
    assert!(text.contains("SSH to worker-2 does not work") && !text.contains(":power"), "{text}");
    let away = NodeRow { readiness: Readiness::NotReady, ..node("worker-2") };
    seen(&mut model, Observation::Nodes(Delta::Upsert(away)));
    let text = words(&mut model);
    assert!(text.contains(":power-cycle worker-2") && !text.contains("does not work"), "{text}");
}

#[test]
fn colours_follow_the_terminal_unless_they_were_chosen() {
    let mut model = healthy();
    update(&mut model, Msg::Background(true));
    assert_eq!(model.setup.look.theme, Theme::Dark, "nobody asked");
    model.setup.asks_background = true;
    update(&mut model, Msg::Background(true));
    assert_eq!(model.setup.look.theme, Theme::Light);
}

#[test]
fn a_finished_run_is_closed_from_any_pane_and_leaves_one_line() {
    let mut model = draining();
    finished(&mut model);
    model.focus = Pane::Nodes;
    press(&mut model, Key::of(Code::Esc));
    assert_eq!((model.open, model.closed), (None, Some(OpId(1))));
    press(&mut model, Key::of(Code::Esc));
    assert_eq!(model.closed, None);
    keys(&mut model, "5");
    assert_eq!(model.open, Some(OpId(1)), "its steps can be looked at again");
}

#[test]
fn a_name_typed_where_a_key_is_enough_does_what_was_meant() {
    let mut model = healthy();
    select(&mut model, "worker-2");
    keys(&mut model, "D");
    assert_eq!(confirm(&model).level, ConfirmLevel::Key);
    keys(&mut model, "worker-2");
    assert!(!confirm(&model).request.drain.disable_eviction, "no letter turns an option");
    let effects = enter(&mut model);
    assert!(matches!(&effects[..], [Effect::Start { .. }]), "{effects:?}");
    let mut model = healthy();
    select(&mut model, "worker-2");
    keys(&mut model, "D");
    for ch in "node-ab".chars() {
        let at = Stamp(model.now.0 + 120);
        update(&mut model, Msg::Key(Key::char(ch), at));
    }
    assert!(
        model.dialogs.is_empty() && model.known.asked_need.is_empty(),
        "the rest of the word does nothing"
    );
}

#[test]
fn the_name_may_be_pasted_and_edited() {
    let mut model = healthy();
    select(&mut model, "cp-1");
    keys(&mut model, "R");
    keys(&mut model, "worker");
    press(&mut model, Key::ctrl('w'));
    assert_eq!(confirm(&model).prompt.typed, "");
    assert!(update(&mut model, Msg::Paste("cp-1\n".into())).is_empty(), "a paste submits nothing");
    assert!(matches!(&enter(&mut model)[..], [Effect::Start { .. }]));
}

#[test]
fn a_node_on_which_etcd_is_looked_for_is_confirmed_by_its_name() {
    let mut model = healthy();
    let hosts = Observation::EtcdHosts(["worker-2".into()].into());
    update(&mut model, Msg::Seen(Generation(1), hosts));
    select(&mut model, "worker-2");
    keys(&mut model, "D");
    assert_eq!(confirm(&model).level, ConfirmLevel::TypeName("worker-2".into()));
}
