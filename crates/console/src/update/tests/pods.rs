//! Tests for browsing pods, viewing their logs and switching contexts.

use super::{enter, observe, press, select_node, type_keys};
use crate::dialogs::Dialog;
use crate::dialogs::container_log::{LogUpdate, TailState};
use crate::dialogs::palette::parse::suggestions;
use crate::dialogs::pod_list::{BrowseScope, PodBrowser};
use crate::input::keymap::{Code, Key};
use crate::model::{Model, Pane};
use crate::pages::state::{Page, Subject};
use crate::record::{RecordedEvent, Recorder};
use crate::samples::{self, NOW, pod};
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::cluster::detail::{ContainerDetails, PodDetail};
use pitstop_domain::{Delta, Generation, Observation, PodKey, PodRow};

fn pod_list(model: &Model) -> &PodBrowser {
    let Some(Dialog::PodList(browse)) = model.dialog() else { panic!("{:?}", model.dialogs) };
    browse
}

fn pod_names(model: &Model) -> Vec<String> {
    pod_list(model).keys.iter().map(ToString::to_string).collect()
}

fn detail(names: &[&str]) -> PodDetail {
    let container = |name: &&str| ContainerDetails {
        name: (*name).to_owned(),
        is_init: false,
        image: String::new(),
        ready: true,
        state: "running".to_owned(),
        since: None,
        restarts: 0,
        last: None,
    };
    PodDetail { containers: names.iter().map(container).collect(), main: names[0].to_owned() }
}

fn send_details(model: &mut Model, key: &PodKey, detail: PodDetail) -> Vec<Effect> {
    update(model, Msg::Inspected(Generation(1), key.clone(), Box::new(Ok(detail))))
}

#[test]
fn enter_on_node_lists_unhealthy_pods_first() {
    let mut model = samples::model();
    let broken = PodRow {
        has_ready_condition: false,
        waiting: Some("CrashLoopBackOff".into()),
        ..pod("team-b", "web", 1, "worker-1")
    };
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(broken.into())]));
    select_node(&mut model, "worker-1");
    enter(&mut model);
    assert_eq!(pod_names(&model), ["team-b/web-1", "team-a/api-1"]);

    type_keys(&mut model, "s");
    assert_eq!(pod_names(&model), ["team-a/api-1", "team-b/web-1"], "by name");
    type_keys(&mut model, "/state:ready");
    assert_eq!(pod_names(&model), ["team-a/api-1"]);

    press(&mut model, Key::new(Code::Esc));
    assert_eq!(pod_names(&model).len(), 2);
    press(&mut model, Key::new(Code::Esc));
    assert!(model.dialogs.is_empty() && model.focus == Pane::Nodes);
}

#[test]
fn pod_list_ignores_node_action_keys() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    enter(&mut model);
    assert!(type_keys(&mut model, "CUDRS").is_empty());
    assert!(matches!(model.dialog(), Some(Dialog::PodList(_))));
}

#[test]
fn refreshes_open_pod_details() {
    let mut model = samples::model();
    select_node(&mut model, "worker-1");
    enter(&mut model);

    let key = pod_list(&model).selected().cloned().expect("a pod");
    assert!(enter(&mut model).contains(&Effect::Inspect(key.clone())));
    assert!(
        matches!(model.dialog(), Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) if *pod == key)
    );
    send_details(&mut model, &key, detail(&["app"]));

    let tick = |model: &mut Model, secs: i64| {
        update(model, Msg::Tick(pitstop_domain::base::time::Stamp(model.now.0 + secs * 1000)))
    };
    assert!(!tick(&mut model, 1).contains(&Effect::Inspect(key.clone())));
    assert!(tick(&mut model, 6).contains(&Effect::Inspect(key)));
}

#[test]
fn log_viewer_switches_container_and_previous_instance() {
    let mut model = samples::model();
    type_keys(&mut model, ":pods team-a");
    enter(&mut model);
    assert_eq!(pod_names(&model), ["team-a/api-1"]);

    let key = pod_list(&model).selected().cloned().expect("a pod");
    assert_eq!(type_keys(&mut model, "l"), [Effect::Inspect(key.clone())], "first which containers it has");

    let read_log = |stream_id, container: &str, previous| Effect::ReadLog {
        reading: stream_id,
        pod: key.clone(),
        container: container.to_owned(),
        previous,
    };
    assert_eq!(send_details(&mut model, &key, detail(&["app", "proxy"])), [read_log(2, "app", false)]);

    update(&mut model, Msg::ContainerLog(1, LogUpdate::Lines(vec!["of an older reading".to_owned()])));
    update(&mut model, Msg::ContainerLog(2, LogUpdate::Lines(vec!["one".to_owned(), "two".to_owned()])));
    assert_eq!(model.tail.visible("").len(), 2);
    assert_eq!(type_keys(&mut model, "c"), [read_log(3, "proxy", false)]);
    assert!(model.tail.visible("").is_empty() && model.tail.state == TailState::Opening);
    assert_eq!(type_keys(&mut model, "p"), [read_log(4, "proxy", true)]);
    assert_eq!(press(&mut model, Key::new(Code::Esc)), [Effect::CloseLog]);
}

#[test]
fn container_logs_are_not_recorded() {
    let mut model = samples::model();
    let mut recorder = Recorder::new(&model);
    model.tail.restart();

    let msg = Msg::ContainerLog(1, LogUpdate::Lines(vec!["password=hunter2".to_owned()]));
    recorder.record(&model, &msg, NOW);
    update(&mut model, msg);

    let recording = recorder.recording().expect("a recording");
    assert!(
        recording
            .events
            .iter()
            .any(|event| matches!(&event.what, RecordedEvent::Msg(Msg::ContainerLog(1, _))))
    );
    assert!(!format!("{:?}", recording.events).contains("hunter2"));
    assert!(!serde_json::to_string(&model).expect("a state").contains("hunter2"));
}

#[test]
fn switches_context() {
    let mut model = samples::model();
    model.setup.contexts = ["lab", "prod-eu", "prod-us"].map(str::to_owned).to_vec();
    type_keys(&mut model, ":ctx");
    enter(&mut model);

    let completions = |model: &Model, text: &str| -> Vec<String> {
        suggestions(model, text).into_iter().map(|suggestion| suggestion.text).collect()
    };
    assert_eq!(completions(&model, "ctx us"), ["ctx prod-us"]);
    assert_eq!(completions(&model, "ctx pu"), ["ctx prod-eu", "ctx prod-us"]);

    type_keys(&mut model, "prod-us");
    assert_eq!(enter(&mut model), [Effect::Switch("prod-us".to_owned())]);
    update(&mut model, Msg::Connected(Generation(2), "prod-us".to_owned()));
    assert!(model.known.cluster.nodes.is_empty() && model.runs.is_empty());

    model.setup.demo = Some("demo: default".to_owned());
    type_keys(&mut model, ":ctx lab");
    assert!(enter(&mut model).is_empty(), "a rehearsal reaches nothing but its own cluster");

    let mut model = super::with_run(&[pitstop_domain::run::plan::StepKind::Drain]);
    model.setup.contexts = vec!["prod-us".to_owned()];
    type_keys(&mut model, ":ctx prod-us");
    assert_eq!(
        enter(&mut model),
        [Effect::Switch("prod-us".to_owned())],
        "a run in progress keeps its context"
    );
}

#[test]
fn lists_pods_by_namespace() {
    let mut model = samples::model();
    let all = model.known.cluster.pods().namespaces();
    assert_eq!(all, ["team-a", "team-b"]);
    type_keys(&mut model, ":ns team-b");
    enter(&mut model);
    assert_eq!(pod_list(&model).scope, BrowseScope::Namespace("team-b".into()));
    assert_eq!(pod_names(&model).len(), 3);
}
