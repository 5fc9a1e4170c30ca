//! Tests for the read-only parts of the console: tables, the log, lists, filters and the command line.

use super::tests::{confirm, enter, keys, press, seen, select, tell, with_run};
use super::update;
use crate::console::dialog::{Dialog, Subject};
use crate::console::keymap::{Code, Key};
use crate::console::model::{HostAway, LOG_LINES, Model, Pane, Theme};
use crate::console::msg::{Effect, Msg};
use crate::console::past;
use crate::console::samples::{self, node};
use crate::domain::feed::{Delta, KeptTable, Liveness, Observation, Source};
use crate::domain::ids::{Generation, OpId};
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::plan::{Kind, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunChange};
use crate::domain::time::Stamp;
use std::time::Duration;

#[test]
fn messages_of_an_older_connection_are_dropped() {
    let mut model = samples::model();
    update(&mut model, Msg::Joined(Generation(2), "lab".into()));
    seen(&mut model, Observation::Nodes(Delta::Reset(Vec::new())));
    assert_eq!(
        model.known.cluster.nodes.len(),
        5,
        "the same context's rows stay until the new connection tells"
    );
    update(&mut model, Msg::Joined(Generation(3), "other".into()));
    assert!(model.known.cluster.nodes.is_empty() && !model.known.cluster.has(KeptTable::Nodes));
    assert_eq!(model.setup.policy.context, "other");
}

#[test]
fn a_new_boot_is_asked_about_once_it_is_seen_and_is_remembered() {
    let mut model = samples::model();
    let tick = |model: &mut Model| -> Vec<Effect> {
        let effects = update(model, Msg::Tick(model.now));
        effects.into_iter().filter(|effect| matches!(effect, Effect::Probe(_))).collect()
    };
    assert_eq!(tick(&mut model).len(), 5, "all rows are on the screen");
    let booted = NodeRow { boot_id: "b2".into(), booted: None, ..node("cp-1") };
    seen(&mut model, Observation::Nodes(Delta::Upsert(booted.clone())));
    assert_eq!(tick(&mut model), [Effect::Probe("cp-1".into())]);
    assert_eq!(model.known.cluster.nodes.get(&"cp-1".into()).unwrap().booted, Some(model.now));
    seen(&mut model, Observation::Nodes(Delta::Upsert(booted)));
    assert!(tick(&mut model).is_empty());
    assert_eq!(model.known.cluster.nodes.get(&"cp-1".into()).unwrap().booted, Some(model.now));
}

#[test]
fn hosts_that_nobody_looks_at_are_not_asked() {
    let mut model = samples::model();
    let many = (0..500).map(|at| NodeRow { name: format!("w-{at:03}").into(), ..node("cp-1") });
    seen(&mut model, Observation::Nodes(Delta::Reset(many.collect())));
    model.size = (80, 24);
    let at = model.now;
    let shown = crate::console::layout::shown_nodes(&model);
    assert!((8..24).contains(&shown), "{shown}");
    assert_eq!(update(&mut model, Msg::Tick(at)).len(), shown);
    keys(&mut model, "G");
    let asked = update(&mut model, Msg::Tick(at));
    assert_eq!(asked.last(), Some(&Effect::Probe("w-499".into())));
    assert_eq!(asked.len(), shown);
}

#[test]
fn the_log_tells_changes_of_nodes_once() {
    let mut model = samples::model();
    let before = model.log.iter().count();
    let away = NodeRow { readiness: Readiness::Unknown, ..node("cp-2") };
    seen(&mut model, Observation::Nodes(Delta::Upsert(away.clone())));
    seen(&mut model, Observation::Nodes(Delta::Upsert(away)));
    assert_eq!(model.log.iter().count(), before + 1);
    assert!(model.log.iter().last().unwrap().1.text.contains("cp-2 stopped reporting"));
}

#[test]
fn pods_are_counted_where_they_are_now() {
    let mut model = samples::model();
    let count = |model: &Model, node: &str| crate::console::panes::pods_on(model, &node.into()).unwrap();
    assert_eq!((count(&model, "worker-1"), count(&model, "cp-2")), (2, 0));
    let mut moved = samples::pod("team-b", "web", 1, "cp-2");
    seen(&mut model, Observation::Pods(vec![Delta::Upsert(moved.clone().into())]));
    assert_eq!((count(&model, "worker-1"), count(&model, "cp-2")), (1, 1));
    moved.node = None;
    seen(&mut model, Observation::Pods(vec![Delta::Remove(moved.into())]));
    assert_eq!(count(&model, "cp-2"), 0);
}

#[test]
fn the_log_is_bounded_and_numbers_go_on() {
    let mut model = samples::model();
    for _ in 0..LOG_LINES + 10 {
        update(&mut model, Msg::Log(samples::line("info", "cp-1", "x")));
    }
    update(&mut model, Msg::LogDropped(7));
    assert_eq!((model.log.iter().count(), model.log.dropped), (LOG_LINES, 7));
    let (first, last) = (model.log.iter().next().unwrap().0, model.log.iter().last().unwrap().0);
    assert_eq!(usize::try_from(last - first).unwrap(), LOG_LINES - 1);
    assert!(model.log.get(first - 1).is_none() && model.log.get(last).is_some());
}

#[test]
fn the_filter_is_typed_and_escape_clears_it() {
    let mut model = samples::model();
    keys(&mut model, "/cp");
    assert_eq!(crate::console::panes::visible_nodes(&model).len(), 3);
    enter(&mut model);
    assert_eq!(model.editing, None);
    keys(&mut model, "j");
    assert_eq!(model.lists.nodes.selected, Some("cp-2".into()));
    press(&mut model, Key::of(Code::Esc));
    assert_eq!(crate::console::panes::visible_nodes(&model).len(), 5);
}

#[test]
fn the_command_line_names_its_target_and_still_asks() {
    let mut model = samples::model();
    keys(&mut model, ":drain worker-1");
    assert!(enter(&mut model).is_empty());
    assert_eq!(confirm(&model).request.nodes, ["worker-1".into()]);
    press(&mut model, Key::of(Code::Esc));
    keys(&mut model, ":theme mono");
    enter(&mut model);
    assert_eq!(model.setup.look.theme, Theme::Mono);
    keys(&mut model, ":drian x");
    enter(&mut model);
    assert!(matches!(model.dialog(), Some(Dialog::Palette(palette)) if palette.notice.is_some()));
    press(&mut model, Key::of(Code::Esc));
    keys(&mut model, ":q");
    assert_eq!(enter(&mut model), [Effect::Quit]);
}

#[test]
fn the_command_line_completes_with_tab() {
    let mut model = samples::model();
    keys(&mut model, ":unc");
    press(&mut model, Key::of(Code::Tab));
    keys(&mut model, "worker-1");
    enter(&mut model);
    assert_eq!(confirm(&model).request.kind, Kind::Uncordon);
}

#[test]
fn enter_shows_details_and_changes_nothing() {
    let mut model = samples::model();
    for pane in ["2", "3", "4"] {
        keys(&mut model, pane);
        assert!(enter(&mut model).is_empty());
        let Some(Dialog::Page(page)) = model.dialog() else { panic!("{pane}") };
        assert!(crate::console::page::facts(&model, &page.subject).len() > 1);
        enter(&mut model);
    }
    keys(&mut model, "3B");
    assert!(matches!(model.dialog(), Some(Dialog::Ways(_))));
}

#[test]
fn the_run_pane_is_reached_only_while_there_is_a_run() {
    let mut model = samples::model();
    keys(&mut model, "5");
    assert_eq!(model.focus, Pane::Nodes);
    press(&mut model, Key::of(Code::BackTab));
    assert_eq!(model.focus, Pane::Log);
    let mut model = with_run(&[StepKind::Preflight]);
    assert_eq!(model.focus, Pane::Run, "a reboot takes the focus: the engineer has just asked for it");
    press(&mut model, Key::of(Code::Tab));
    assert_eq!(model.focus, Pane::Nodes);
    press(&mut model, Key::of(Code::BackTab));
    assert_eq!(model.focus, Pane::Run);
}

#[test]
fn k9s_letters_need_their_preset() {
    let mut model = samples::model();
    select(&mut model, "worker-1");
    keys(&mut model, "u");
    assert!(model.dialogs.is_empty());
    model.setup.preset = crate::console::keymap::Preset::K9s;
    keys(&mut model, "u");
    assert_eq!(confirm(&model).request.kind, Kind::Uncordon);
}

#[test]
fn messages_survive_serde() {
    let model = with_run(&[StepKind::Cordon]);
    let msg = Msg::Seen(
        Generation(3),
        Observation::Nodes(Delta::Reset(model.known.cluster.nodes.values().cloned().collect())),
    );
    let text = serde_json::to_string(&msg).unwrap();
    assert_eq!(serde_json::from_str::<Msg>(&text).unwrap(), msg);
}

#[test]
fn a_table_that_may_not_be_read_is_known_to_be_so() {
    let mut model = samples::model();
    let report = Report::new(FailureKind::Forbidden, "could not list pods: forbidden");
    seen(&mut model, Observation::Trouble(KeptTable::Pods, Some(report.clone())));
    assert_eq!(model.known.cluster.trouble(KeptTable::Pods), Some(&report));
    seen(&mut model, Observation::Trouble(KeptTable::Pods, None));
    assert!(model.known.cluster.knows(KeptTable::Pods));
}

#[test]
fn a_question_on_old_data_says_how_old() {
    let mut model = samples::model();
    let live = Liveness::Live(model.now);
    update(&mut model, Msg::Source(Generation(1), Source::Api, live));
    let is_old = |model: &Model| confirm(model).facts.iter().any(|fact| fact.label == "old data");
    select(&mut model, "worker-1");
    keys(&mut model, "U");
    assert!(!is_old(&model));
    press(&mut model, Key::of(Code::Esc));
    let lost =
        Liveness::Failing { last: Some(model.now), report: Report::new(FailureKind::Timeout, "no answer") };
    update(&mut model, Msg::Source(Generation(1), Source::Api, lost));
    keys(&mut model, "U");
    assert!(is_old(&model));
}

#[test]
fn a_step_that_takes_much_longer_than_usual_says_so_and_offers_help_before_its_limit() {
    let mut model = with_run(&[StepKind::Back]);
    model.known.past.usual = vec![(StepKind::Back, Duration::from_secs(30))];
    tell(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    let late = |model: &Model| past::lateness(model, &model.runs[0].steps[0]);
    model.now = model.now.plus(Duration::from_secs(80));
    assert_eq!(late(&model), None);
    assert_eq!(past::usually(&model, &model.runs[0].steps[0]).as_deref(), Some("usually 30 s"));
    model.now = model.now.plus(Duration::from_secs(45));
    assert_eq!(late(&model).as_deref(), Some("takes 4 times as long as usual"));
    keys(&mut model, "5");
    enter(&mut model);
    let facts = crate::console::page::facts(&model, &Subject::Step(OpId(1), 0));
    assert!(facts.iter().any(|fact| fact.text.contains(":power-cycle cp-1")), "{facts:?}");
}

#[test]
fn a_dead_machine_is_as_long_away_as_its_node_and_not_as_this_console() {
    let mut model = samples::model();
    let down = NodeRow {
        readiness: Readiness::Unknown,
        ready_since: Some(Stamp(samples::NOW.0 - 420_000)),
        ..node("worker-2")
    };
    seen(&mut model, Observation::Nodes(Delta::Upsert(down)));
    let report = Report::new(FailureKind::Unreachable, "no answer");
    model.known.away.insert("worker-2".into(), HostAway { since: Stamp(samples::NOW.0 - 5_000), report });
    select(&mut model, "worker-2");
    keys(&mut model, "R");
    let facts = &confirm(&model).facts;
    assert!(facts.iter().any(|fact| fact.text.starts_with("No answer for 7 min")), "{facts:?}");
}

#[test]
fn the_name_of_a_worker_that_begins_with_y_is_typed_to_its_end() {
    let mut model = samples::model();
    seen(&mut model, Observation::Nodes(Delta::Upsert(node("yak-1"))));
    select(&mut model, "yak-1");
    keys(&mut model, "D");
    assert!(keys(&mut model, "yak-1").is_empty(), "no letter starts it");
    assert_eq!(enter(&mut model).len(), 1);
}

#[test]
fn what_a_step_found_is_said_where_its_row_has_no_room() {
    let mut model = with_run(&[StepKind::Predict, StepKind::Cordon]);
    tell(&mut model, RunChange::StepStarted { step: 0, attempt: 1 });
    let outcome = Outcome::Done("will finish (5 pods)".into());
    tell(&mut model, RunChange::StepEnded { step: 0, outcome, took_ms: 20 });
    assert!(model.flash.as_ref().is_some_and(|flash| flash.text.contains("will finish (5 pods)")));
}
