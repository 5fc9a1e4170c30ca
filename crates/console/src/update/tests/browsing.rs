//! Tests for the read-only parts of the console: tables, the log, lists, filters and the command line.

use super::{confirm_dialog, emit, enter, observe, press, select_node, type_keys, with_run};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key};
use crate::model::{MAX_LOG_LINES, Model, Pane, Theme, UnreachableHost, history};
use crate::pages::state::Subject;
use crate::samples::{self, node};
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::{
    Delta, Failure, FailureKind, Generation, Kind, Liveness, NodeRow, Observation, OpId, Outcome, Readiness,
    RunChange, Source, Stamp, StepKind, TableKind,
};
use std::time::Duration;

#[test]
fn drops_messages_from_previous_connection() {
    let mut model = samples::model();
    update(&mut model, Msg::Connected(Generation(2), "lab".into()));
    observe(&mut model, Observation::Nodes(Delta::Reset(Vec::new())));
    assert_eq!(
        model.known.cluster.nodes.len(),
        5,
        "the same context's rows stay until the new connection reports"
    );
    update(&mut model, Msg::Connected(Generation(3), "other".into()));
    assert!(model.known.cluster.nodes.is_empty() && !model.known.cluster.was_listed(TableKind::Nodes));
    assert_eq!(model.setup.policy.context, "other");
}

#[test]
fn probes_host_once_after_reboot() {
    let mut model = samples::model();
    let tick = |model: &mut Model| -> Vec<Effect> {
        let effects = update(model, Msg::Tick(model.now));
        effects.into_iter().filter(|effect| matches!(effect, Effect::Probe(_))).collect()
    };
    assert_eq!(tick(&mut model).len(), 5, "all rows are on the screen");
    let booted = NodeRow { boot_id: "b2".into(), booted: None, ..node("cp-1") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(booted.clone())));
    assert_eq!(tick(&mut model), [Effect::Probe("cp-1".into())]);
    assert_eq!(model.known.cluster.nodes.get(&"cp-1".into()).unwrap().booted, Some(model.now));
    observe(&mut model, Observation::Nodes(Delta::Upsert(booted)));
    assert!(tick(&mut model).is_empty());
    assert_eq!(model.known.cluster.nodes.get(&"cp-1".into()).unwrap().booted, Some(model.now));
}

#[test]
fn probes_only_visible_hosts() {
    let mut model = samples::model();
    let many = (0..500).map(|i| NodeRow { name: format!("w-{i:03}").into(), ..node("cp-1") });
    observe(&mut model, Observation::Nodes(Delta::Reset(many.collect())));
    model.size = (80, 24);
    let i = model.now;
    let visible = crate::panes::layout::max_visible_nodes(&model);
    assert!((8..24).contains(&visible), "{visible}");
    let probes = |model: &mut Model| {
        let mut effects = update(model, Msg::Tick(i));
        effects.retain(|effect| matches!(effect, Effect::Probe(_)));
        effects
    };
    assert_eq!(probes(&mut model).len(), visible);
    type_keys(&mut model, "G");
    let effects = probes(&mut model);
    assert_eq!(effects.last(), Some(&Effect::Probe("w-499".into())));
    assert_eq!(effects.len(), visible);
}

#[test]
fn logs_node_change_once() {
    let mut model = samples::model();
    let before = model.log.iter().count();
    let unreachable = NodeRow { readiness: Readiness::Unknown, ..node("cp-2") };
    observe(&mut model, Observation::Nodes(Delta::Upsert(unreachable.clone())));
    observe(&mut model, Observation::Nodes(Delta::Upsert(unreachable)));
    assert_eq!(model.log.iter().count(), before + 1);
    assert!(model.log.iter().last().unwrap().1.text.contains("cp-2 stopped reporting"));
}

#[test]
fn pod_counts_follow_moved_pods() {
    let mut model = samples::model();
    let count = |model: &Model, node: &str| crate::panes::pod_count(model, &node.into()).unwrap();
    assert_eq!((count(&model, "worker-1"), count(&model, "cp-2")), (2, 0));
    let mut moved = samples::pod("team-b", "web", 1, "cp-2");
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(moved.clone().into())]));
    assert_eq!((count(&model, "worker-1"), count(&model, "cp-2")), (1, 1));
    moved.node = None;
    observe(&mut model, Observation::Pods(vec![Delta::Remove(moved.into())]));
    assert_eq!(count(&model, "cp-2"), 0);
}

#[test]
fn log_is_bounded_and_keeps_numbering() {
    let mut model = samples::model();
    for _ in 0..MAX_LOG_LINES + 10 {
        update(&mut model, Msg::Log(samples::log_line("info", "cp-1", "x")));
    }
    update(&mut model, Msg::LogDropped(7));
    assert_eq!((model.log.iter().count(), model.log.dropped), (MAX_LOG_LINES, 7));
    let first = model.log.iter().next().unwrap().0;
    let last = model.log.iter().last().unwrap().0;
    assert_eq!(usize::try_from(last - first).unwrap(), MAX_LOG_LINES - 1);
    assert!(model.log.get(first - 1).is_none() && model.log.get(last).is_some());
}

#[test]
fn escape_clears_typed_filter() {
    let mut model = samples::model();
    type_keys(&mut model, "/cp");
    assert_eq!(crate::panes::visible_nodes(&model).len(), 3);
    enter(&mut model);
    assert_eq!(model.editing, None);
    type_keys(&mut model, "j");
    assert_eq!(model.lists.nodes.selected, Some("cp-2".into()));
    press(&mut model, Key::new(Code::Esc));
    assert_eq!(crate::panes::visible_nodes(&model).len(), 5);
}

#[test]
fn command_line_takes_target_and_still_confirms() {
    let mut model = samples::model();
    type_keys(&mut model, ":drain worker-1");
    assert!(enter(&mut model).is_empty());
    assert_eq!(confirm_dialog(&model).request.nodes, ["worker-1".into()]);

    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, ":theme mono");
    enter(&mut model);
    assert_eq!(model.setup.appearance.theme, Theme::Mono);

    type_keys(&mut model, ":drian x");
    enter(&mut model);
    assert!(matches!(model.dialog(), Some(Dialog::Palette(palette)) if palette.notice.is_some()));

    press(&mut model, Key::new(Code::Esc));
    type_keys(&mut model, ":q");
    assert_eq!(enter(&mut model), [Effect::Quit]);
}

#[test]
fn tab_completes_command() {
    let mut model = samples::model();
    type_keys(&mut model, ":unc");
    press(&mut model, Key::new(Code::Tab));
    type_keys(&mut model, "worker-1");
    enter(&mut model);
    assert_eq!(confirm_dialog(&model).request.kind, Kind::Uncordon);
}

#[test]
fn enter_opens_details_without_changing_anything() {
    let mut model = samples::model();
    for pane in ["2", "3", "4"] {
        type_keys(&mut model, pane);
        assert!(enter(&mut model).iter().all(|effect| matches!(effect, Effect::Fetch(_))));
        let Some(Dialog::Page(page)) = model.dialog() else { panic!("{pane}") };
        assert!(crate::pages::facts(&model, &page.subject).len() > 1);
        enter(&mut model);
    }
    type_keys(&mut model, "3B");
    assert!(matches!(model.dialog(), Some(Dialog::Remedies(_))));
}

#[test]
fn run_pane_is_focusable_only_with_run() {
    let mut model = samples::model();
    type_keys(&mut model, "5");
    assert_eq!(model.focus, Pane::Nodes);
    press(&mut model, Key::new(Code::BackTab));
    assert_eq!(model.focus, Pane::Log);
    let mut model = with_run(&[StepKind::Preflight]);
    assert_eq!(model.focus, Pane::Run, "a reboot gets the focus because the user just requested it");
    press(&mut model, Key::new(Code::Tab));
    assert_eq!(model.focus, Pane::Nodes);
    press(&mut model, Key::new(Code::BackTab));
    assert_eq!(model.focus, Pane::Run);
}

#[test]
fn k9s_keys_require_preset() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "u");
    assert!(model.dialogs.is_empty());
    model.setup.preset = crate::input::keymap::Preset::K9s;
    type_keys(&mut model, "u");
    assert_eq!(confirm_dialog(&model).request.kind, Kind::Uncordon);
}

#[test]
fn messages_round_trip_through_json() {
    let model = with_run(&[StepKind::Cordon]);
    let msg = Msg::Observed(
        Generation(3),
        Observation::Nodes(Delta::Reset(model.known.cluster.nodes.values().cloned().collect())),
    );
    let text = serde_json::to_string(&msg).unwrap();
    assert_eq!(serde_json::from_str::<Msg>(&text).unwrap(), msg);
}

#[test]
fn tracks_forbidden_table() {
    let mut model = samples::model();
    let failure = Failure::new(FailureKind::Forbidden, "could not list pods: forbidden");
    observe(&mut model, Observation::TableFailure(TableKind::Pods, Some(failure.clone())));
    assert_eq!(model.known.cluster.failure(TableKind::Pods), Some(&failure));
    observe(&mut model, Observation::TableFailure(TableKind::Pods, None));
    assert!(model.known.cluster.is_available(TableKind::Pods));
}

#[test]
fn confirmation_warns_about_stale_data() {
    let mut model = samples::model();
    let live = Liveness::Live(model.now);
    update(&mut model, Msg::Source(Generation(1), Source::Api, live));

    let is_stale = |model: &Model| confirm_dialog(model).facts.iter().any(|fact| fact.label == "stale");
    select_node(&mut model, "worker-1");
    type_keys(&mut model, "U");
    assert!(!is_stale(&model));
    press(&mut model, Key::new(Code::Esc));

    let lost = Liveness::Failing {
        last: Some(model.now),
        report: Failure::new(FailureKind::Timeout, "no response"),
    };
    update(&mut model, Msg::Source(Generation(1), Source::Api, lost));
    type_keys(&mut model, "U");
    assert!(is_stale(&model));
}

#[test]
fn slow_step_shows_warning_and_power_cycle_hint() {
    let mut model = with_run(&[StepKind::Back]);
    let mut earlier = model.runs[0].clone();
    earlier.steps[0].state =
        pitstop_domain::StepState::Ended(Outcome::Done(String::new()), Duration::from_secs(30));
    model.known.history.typical = pitstop_domain::run::progress::TypicalDurations::learn([&earlier]);
    emit(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });

    let warning = |model: &Model| history::slow_step_warning(model, &model.runs[0], &model.runs[0].steps[0]);
    model.now = model.now.plus(Duration::from_secs(80));
    assert_eq!(warning(&model), None);
    model.now = model.now.plus(Duration::from_secs(45));
    assert_eq!(warning(&model).as_deref(), Some("4x slower than usual"));

    type_keys(&mut model, "5");
    enter(&mut model);
    let facts = crate::pages::facts(&model, &Subject::Step(OpId(1), 0));
    assert!(facts.iter().any(|fact| fact.text.contains(":power-cycle cp-1")), "{facts:?}");
}

#[test]
fn downtime_counts_from_node_condition() {
    let mut model = samples::model();
    let down = NodeRow {
        readiness: Readiness::Unknown,
        ready_since: Some(Stamp(samples::NOW.0 - 420_000)),
        ..node("worker-2")
    };
    observe(&mut model, Observation::Nodes(Delta::Upsert(down)));

    let failure = Failure::new(FailureKind::Unreachable, "no response");
    model
        .known
        .unreachable
        .insert("worker-2".into(), UnreachableHost { since: Stamp(samples::NOW.0 - 5_000), report: failure });
    select_node(&mut model, "worker-2");
    type_keys(&mut model, "R");
    assert!(matches!(model.dialog(), Some(Dialog::DeadNode(_))));

    type_keys(&mut model, "5");
    let facts = &confirm_dialog(&model).facts;
    assert!(facts.iter().any(|fact| fact.text.starts_with("host unreachable for 7m")), "{facts:?}");
}

#[test]
fn name_starting_with_y_must_be_typed_in_full() {
    let mut model = samples::model();
    observe(&mut model, Observation::Nodes(Delta::Upsert(node("yak-1"))));
    select_node(&mut model, "yak-1");
    type_keys(&mut model, "D");
    assert!(type_keys(&mut model, "yak-1").is_empty(), "no letter starts it");
    assert_eq!(enter(&mut model).len(), 1);
}
