//! Tests that the console never misleads about a command's target, what is being confirmed or the state of a
//! run.

use super::{confirm_dialog, emit, enter, observe, press, select_node, type_keys};
use crate::dialogs::Dialog;
use crate::dialogs::remedies::RemedyMenu;
use crate::input::keymap::{Code, Key, footer_hints};
use crate::model::{Model, Pane, Theme};
use crate::samples::{self, node, pod};
use crate::status::outcome::summarize_run;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::run::notice::Cause;
use pitstop_domain::run::progress::{EvictionStatus, PodProgress, Progress};
use pitstop_domain::{
    ConfirmLevel, Delta, Failure, FailureKind, Generation, Kind, NodeRow, Notice, Observation, OpId, Outcome,
    Plan, PodRow, Readiness, RollAction, RunChange, RunState, Stamp, StepKind,
};

/// Ticks once per second and returns the notifications that were sent.
fn advance_secs(model: &mut Model, secs: i64) -> Vec<Notice> {
    let mut notices = Vec::new();
    for _ in 0..secs {
        let at = Stamp(model.now.0 + 1000);
        let effects = update(model, Msg::Tick(at));
        notices.extend(effects.into_iter().filter_map(|effect| match effect {
            Effect::Notify(notice) => Some(notice),
            _ => None,
        }));
    }
    notices
}

fn healthy() -> Model {
    let mut model = samples::model();
    for name in ["worker-1", "worker-2"] {
        observe(&mut model, Observation::Nodes(Delta::Upsert(node(name))));
    }
    model
}

/// Returns a model in which a drain of worker-1 has started evicting pods.
fn draining() -> Model {
    let mut model = healthy();
    model.setup.notify_on = vec![Cause::NeedsYou, Cause::Ended];
    let mut step = super::step(StepKind::Drain);
    step.node = Some("worker-1".into());
    let plan = Plan::new(Kind::Drain, vec!["worker-1".into()], vec![step]);
    emit(&mut model, RunChange::Planned { plan });
    let cordoned = NodeRow { cordoned: true, ..node("worker-1") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(cordoned)));
    emit(&mut model, RunChange::State { state: RunState::Running, automatic: true });
    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    model
}

fn remove_pod(model: &mut Model, namespace: &str, app: &str) {
    observe(model, Observation::Pods(vec![Delta::Remove(pod(namespace, app, 1, "worker-1").into())]));
}

fn finish_drain(model: &mut Model) -> Vec<Effect> {
    let outcome = Outcome::Warned("2 pods evicted".into());
    emit(model, RunChange::StepEnded { step: 0, outcome, took_ms: 90, caveat: None });
    emit(
        model,
        RunChange::Finished {
            state: RunState::Done,
            left: Vec::new(),
            open: Vec::new(),
            goal: None,
            outages: None,
        },
    )
}

#[test]
fn cannot_confirm_dialog_that_is_not_drawn() {
    let mut model = healthy();
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "C");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::Key);

    update(&mut model, Msg::Resize(40, 10));
    assert!(model.dialogs.is_empty(), "a dialog that cannot be shown is dismissed");
    assert!(type_keys(&mut model, "yCyDy").is_empty() && model.dialogs.is_empty());
    assert!(update(&mut model, Msg::Paste("worker-2".into())).is_empty());

    update(&mut model, Msg::Resize(100, 30));
    assert!(matches!(type_keys(&mut model, "y")[..], [Effect::Fetch(_)]), "it confirms nothing");
    type_keys(&mut model, "q");
    type_keys(&mut model, "C");
    update(&mut model, Msg::Resize(90, 30));

    let soon = Stamp(model.now.0 + 100);
    assert!(update(&mut model, Msg::Key(Key::char('y'), soon)).is_empty(), "drawn again, read again");
    assert_eq!(type_keys(&mut model, "y").len(), 1);
}

#[test]
fn tiny_terminal_quits_only_without_active_run() {
    let mut model = draining();
    update(&mut model, Msg::Resize(40, 10));
    assert!(press(&mut model, Key::ctrl('c')).is_empty() && !model.is_quitting);
    let mut model = healthy();
    update(&mut model, Msg::Resize(40, 10));
    assert_eq!(press(&mut model, Key::ctrl('c')), [Effect::Quit]);
}

#[test]
fn commands_target_marked_node() {
    let mut model = healthy();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, " ");
    assert_eq!(model.lists.nodes.selected, Some("worker-2".into()), "the cursor has advanced");

    for (key, kind) in [("C", Kind::Cordon), ("D", Kind::Drain), ("R", Kind::Reboot)] {
        type_keys(&mut model, key);
        assert_eq!(
            (confirm_dialog(&model).request.kind, &confirm_dialog(&model).request.nodes[..]),
            (kind, &["worker-1".into()][..])
        );
        press(&mut model, Key::new(Code::Esc));
    }

    assert_eq!(type_keys(&mut model, "p"), [Effect::FetchPowerState("worker-1".into())]);
    assert_eq!(type_keys(&mut model, "b"), [Effect::CheckRebootNeeded(vec!["worker-1".into()])]);
}

#[test]
fn multiple_marks_start_roll() {
    let mut model = healthy();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "  ");

    for (key, action) in [("D", RollAction::DrainOnly), ("R", RollAction::Reboot)] {
        type_keys(&mut model, key);
        let request = &confirm_dialog(&model).request;
        assert_eq!((request.kind, request.nodes.len()), (Kind::Roll, 2));
        assert_eq!(request.roll.as_ref().map(|roll| roll.action.clone()), Some(action));
        press(&mut model, Key::new(Code::Esc));
    }

    type_keys(&mut model, ":replace");
    enter(&mut model);
    assert!(model.dialogs.is_empty());
    assert!(
        model.flash.as_ref().is_some_and(|flash| flash.text.contains("requires one node but 2 are marked"))
    );
}

/// Emits the drain's progress for the pod of team-a/api.
fn report_eviction(model: &mut Model, status: EvictionStatus) {
    let budget = Some(pitstop_domain::BudgetKey { namespace: "team-a".into(), name: "api".into() });
    let pods = vec![PodProgress {
        pod: pod("team-a", "api", 0, "worker-1").key,
        status,
        budget,
        reason: String::new(),
    }];
    emit(model, RunChange::Progressed { step: 0, progress: Progress { pods, ..Progress::default() } });
}

#[test]
fn blocked_drain_in_another_context_notifies() {
    let mut model = draining();
    update(&mut model, Msg::Connected(Generation(9), "other".into()));
    report_eviction(&mut model, EvictionStatus::Stuck);

    assert_eq!(advance_secs(&mut model, 20).len(), 1);
}

#[test]
fn blocked_drain_notifies_once() {
    let mut model = draining();
    assert_eq!(
        (advance_secs(&mut model, 5), model.stalled_drains.len()),
        (Vec::new(), 0),
        "team-b/web can be evicted"
    );
    report_eviction(&mut model, EvictionStatus::Blocked);

    let notices = advance_secs(&mut model, 5);
    let [notice] = &notices[..] else { panic!("once: {notices:?}") };
    assert!(
        notice.cause == Cause::NeedsYou && notice.text.contains("blocked by PDB team-a/api"),
        "{notice:?}"
    );

    for pane in [Pane::Nodes, Pane::Etcd, Pane::Log, Pane::Run] {
        model.focus = pane;
        assert!(footer_hints(&model).iter().any(|hint| hint.keys == "B"), "{pane:?}");
        type_keys(&mut model, "B");
        let is_blocking_budget = |page: &RemedyMenu| page.budget.to_string() == "team-a/api";
        assert!(
            matches!(model.dialog(), Some(Dialog::Remedies(page)) if is_blocking_budget(page)),
            "{pane:?}"
        );
        press(&mut model, Key::new(Code::Esc));
    }

    type_keys(&mut model, "13");
    assert_eq!(model.lists.budgets.selected.as_ref().map(ToString::to_string).as_deref(), Some("team-a/api"));
    report_eviction(&mut model, EvictionStatus::Terminating);
    advance_secs(&mut model, 1);
    assert!(model.stalled_drains.is_empty());
}

#[test]
fn drain_reports_problems_until_replacements_are_ready() {
    let mut model = draining();
    remove_pod(&mut model, "team-b", "web");
    remove_pod(&mut model, "team-a", "api");

    let effects = finish_drain(&mut model);
    let notified = effects.iter().any(|effect| {
        matches!(effect, Effect::Notify(notice) if notice.text.contains("2 pods have no Ready replacement"))
    });
    assert!(notified, "{effects:?}");

    let problems = |model: &Model| summarize_run(model, &model.runs[0]).problems;
    assert_eq!(problems(&model), ["2 pods have no Ready replacement yet"]);

    let pending = PodRow { node: None, has_ready_condition: false, ..pod("team-a", "api", 6, "") };
    let name = pending.key.clone();
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(pending.into())]));
    advance_secs(&mut model, 1);
    assert_eq!(model.evicted_pods.values().next().map(|moved| &moved.waiting[..]), Some(&[name][..]));

    for new in [pod("team-b", "web", 7, "cp-1"), pod("team-a", "api", 7, "cp-1")] {
        observe(&mut model, Observation::Pods(vec![Delta::Upsert(new.into())]));
    }
    advance_secs(&mut model, 1);
    assert_eq!(problems(&model), Vec::<String>::new());

    observe(&mut model, Observation::Pods(vec![Delta::Upsert(pod("team-a", "other", 1, "worker-1").into())]));
    assert_eq!(problems(&model), ["1 pod is still on the node (team-a/other-1)"]);
    let not_ready = NodeRow { readiness: Readiness::NotReady, ..node("worker-1") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(not_ready)));
    assert_eq!(problems(&model)[0], "worker-1 is NotReady");
}

#[test]
fn selection_returns_to_waiting_step() {
    let mut model = super::with_run(&[StepKind::Preflight, StepKind::Cordon, StepKind::Unlock]);
    type_keys(&mut model, "G");
    assert_eq!(model.lists.run.selected, Some(2));
    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    assert_eq!(model.lists.run.selected, Some(2), "nothing jumps while the user is reading");
    emit(
        &mut model,
        RunChange::StepEnded { step: 0, outcome: Outcome::Done("ok".into()), took_ms: 9, caveat: None },
    );
    emit(&mut model, RunChange::State { state: RunState::Waiting, automatic: false });
    assert_eq!(crate::panes::selected_index(&model, Pane::Run), Some(1));
}

#[test]
fn distinguishes_ssh_failure_from_dead_host() {
    let mut model = healthy();
    let failure = Failure::new(FailureKind::Refused, "connection refused");
    let generation = model.known.generation;
    update(&mut model, Msg::HostUnreachable(generation, "worker-2".into(), failure));
    select_node(&mut model, "worker-2");

    let dialog_text = |model: &mut Model| {
        type_keys(model, "R");
        let facts = confirm_dialog(model).facts.clone();
        press(model, Key::new(Code::Esc));
        facts.into_iter().map(|fact| fact.text).collect::<Vec<_>>().join("\n")
    };
    let text = dialog_text(&mut model);
    assert!(text.contains("SSH to worker-2 failed") && !text.contains(":power"), "{text}");

    let not_ready = NodeRow { readiness: Readiness::NotReady, ..node("worker-2") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(not_ready)));
    type_keys(&mut model, "R");
    assert!(matches!(model.dialog(), Some(Dialog::DeadNode(_))));
}

#[test]
fn theme_follows_background_only_if_queried() {
    let mut model = healthy();
    update(&mut model, Msg::Background(true));
    assert_eq!(model.setup.appearance.theme, Theme::Dark, "no theme change was requested");
    model.setup.auto_theme = true;
    update(&mut model, Msg::Background(true));
    assert_eq!(model.setup.appearance.theme, Theme::Light);
}

#[test]
fn escape_closes_finished_run_from_any_pane() {
    let mut model = draining();
    finish_drain(&mut model);
    model.focus = Pane::Nodes;
    press(&mut model, Key::new(Code::Esc));
    assert_eq!(model.open, None);
    type_keys(&mut model, "5");
    assert_eq!(model.open, Some(OpId(1)), "its steps can be viewed again");
}

#[test]
fn accepts_typed_name_where_key_suffices() {
    let mut model = healthy();
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::Key);

    type_keys(&mut model, "worker-2");
    assert!(!confirm_dialog(&model).request.drain.disable_eviction, "no letter turns an option");
    let effects = enter(&mut model);
    assert!(matches!(&effects[..], [Effect::Start { .. }]), "{effects:?}");

    let mut model = healthy();
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    for ch in "node-ab".chars() {
        let at = Stamp(model.now.0 + 120);
        update(&mut model, Msg::Key(Key::char(ch), at));
    }

    assert!(
        model.dialogs.is_empty() && model.known.pending_reboot_checks.is_empty(),
        "the rest of the word does nothing"
    );
}

#[test]
fn name_can_be_edited_and_pasted() {
    let mut model = healthy();
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "R");
    type_keys(&mut model, "worker");
    press(&mut model, Key::ctrl('w'));
    assert_eq!(confirm_dialog(&model).prompt.typed.as_str(), "");
    assert!(update(&mut model, Msg::Paste("cp-1\n".into())).is_empty(), "a paste submits nothing");
    assert!(matches!(&enter(&mut model)[..], [Effect::Start { .. }]));
}

#[test]
fn etcd_host_requires_typed_name() {
    let mut model = healthy();
    let hosts = Observation::EtcdHosts(["worker-2".into()].into());
    update(&mut model, Msg::Observed(Generation(1), hosts));
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "D");
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::TypeName("worker-2".into()));
}
