//! Tests for browsing pods, viewing their logs and switching contexts.

use super::tests::{enter, keys, press, seen, select};
use super::update;
use crate::console::browse::{Browse, BrowseScope};
use crate::console::dialog::{Dialog, Page, Subject};
use crate::console::keymap::{Code, Key};
use crate::console::model::{Model, Pane};
use crate::console::msg::{Effect, Msg};
use crate::console::palette::suggestions;
use crate::console::record::{RecordedEvent, Recorder};
use crate::console::samples::{self, NOW, pod};
use crate::console::tail::{News, TailState};
use crate::domain::detail::{ContainerDetails, PodDetail};
use crate::domain::feed::{Delta, Observation};
use crate::domain::ids::{Generation, PodKey};
use crate::domain::pod::PodRow;

fn browse(model: &Model) -> &Browse {
    let Some(Dialog::Pods(browse)) = model.dialog() else { panic!("{:?}", model.dialogs) };
    browse
}

fn names(model: &Model) -> Vec<String> {
    browse(model).keys.iter().map(ToString::to_string).collect()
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
    PodDetail {
        containers: names.iter().map(container).collect(),
        main: names[0].to_owned(),
        ..PodDetail::default()
    }
}

fn told(model: &mut Model, key: &PodKey, detail: PodDetail) -> Vec<Effect> {
    update(model, Msg::Inspected(Generation(1), key.clone(), Box::new(Ok(detail))))
}

#[test]
fn enter_on_a_node_lists_its_pods_the_worst_first() {
    let mut model = samples::model();
    let broken = PodRow {
        ready: false,
        waiting: Some("CrashLoopBackOff".into()),
        ..pod("team-b", "web", 1, "worker-1")
    };
    seen(&mut model, Observation::Pods(vec![Delta::Upsert(broken.into())]));
    select(&mut model, "worker-1");
    enter(&mut model);
    assert_eq!(names(&model), ["team-b/web-1", "team-a/api-1"]);
    keys(&mut model, "s");
    assert_eq!(names(&model), ["team-a/api-1", "team-b/web-1"], "by name");
    keys(&mut model, "/state:ready");
    assert_eq!(names(&model), ["team-a/api-1"]);
    press(&mut model, Key::of(Code::Esc));
    assert_eq!(names(&model).len(), 2);
    press(&mut model, Key::of(Code::Esc));
    assert!(model.dialogs.is_empty() && model.focus == Pane::Nodes);
}

#[test]
fn letters_in_the_list_of_pods_do_not_act_on_the_node_behind_it() {
    let mut model = samples::model();
    select(&mut model, "worker-1");
    enter(&mut model);
    assert!(keys(&mut model, "CUDRS").is_empty());
    assert!(matches!(model.dialog(), Some(Dialog::Pods(_))));
}

#[test]
fn a_pod_is_looked_at_and_asked_for_again_while_it_is() {
    let mut model = samples::model();
    select(&mut model, "worker-1");
    enter(&mut model);
    let key = browse(&model).selected().cloned().expect("a pod");
    assert_eq!(enter(&mut model), [Effect::Inspect(key.clone())]);
    assert!(
        matches!(model.dialog(), Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) if *pod == key)
    );
    told(&mut model, &key, detail(&["app"]));
    let tick = |model: &mut Model, secs: i64| {
        update(model, Msg::Tick(crate::domain::time::Stamp(model.now.0 + secs * 1000)))
    };
    assert!(!tick(&mut model, 1).contains(&Effect::Inspect(key.clone())));
    assert!(tick(&mut model, 6).contains(&Effect::Inspect(key)));
}

#[test]
fn a_log_is_read_by_container_and_what_came_before_the_restart() {
    let mut model = samples::model();
    keys(&mut model, ":pods team-a");
    enter(&mut model);
    assert_eq!(names(&model), ["team-a/api-1"]);
    let key = browse(&model).selected().cloned().expect("a pod");
    assert_eq!(keys(&mut model, "l"), [Effect::Inspect(key.clone())], "first which containers it has");
    let wish = |reading, container: &str, previous| Effect::ReadLog {
        reading,
        pod: key.clone(),
        container: container.to_owned(),
        previous,
    };
    assert_eq!(told(&mut model, &key, detail(&["app", "proxy"])), [wish(2, "app", false)]);
    update(&mut model, Msg::Heard(1, News::Lines(vec!["of an older reading".to_owned()])));
    update(&mut model, Msg::Heard(2, News::Lines(vec!["one".to_owned(), "two".to_owned()])));
    assert_eq!(model.tail.visible("").len(), 2);
    assert_eq!(keys(&mut model, "c"), [wish(3, "proxy", false)]);
    assert!(model.tail.visible("").is_empty() && model.tail.state == TailState::Opening);
    assert_eq!(keys(&mut model, "p"), [wish(4, "proxy", true)]);
    assert_eq!(press(&mut model, Key::of(Code::Esc)), [Effect::CloseLog]);
}

#[test]
fn logs_do_not_get_into_a_recording() {
    let mut model = samples::model();
    let mut recorder = Recorder::new(&model);
    model.tail.begin();
    let msg = Msg::Heard(1, News::Lines(vec!["password=hunter2".to_owned()]));
    recorder.hear(&model, &msg, NOW);
    update(&mut model, msg);
    let recording = recorder.recording().expect("a recording");
    assert!(recording.heard.iter().any(|heard| matches!(&heard.what, RecordedEvent::Msg(Msg::Heard(1, _)))));
    assert!(!format!("{:?}", recording.heard).contains("hunter2"));
    assert!(!serde_json::to_string(&model).expect("a state").contains("hunter2"));
}

#[test]
fn another_cluster_takes_the_place_of_this_one() {
    let mut model = samples::model();
    model.setup.contexts = ["lab", "prod-eu", "prod-us"].map(str::to_owned).to_vec();
    keys(&mut model, ":ctx");
    enter(&mut model);
    let offers = |model: &Model, text: &str| -> Vec<String> {
        suggestions(model, text).into_iter().map(|offer| offer.text).collect()
    };
    assert_eq!(offers(&model, "ctx us"), ["ctx prod-us"]);
    assert_eq!(offers(&model, "ctx pu"), ["ctx prod-eu", "ctx prod-us"]);
    keys(&mut model, "prod-us");
    assert_eq!(enter(&mut model), [Effect::Switch("prod-us".to_owned())]);
    update(&mut model, Msg::Joined(Generation(2), "prod-us".to_owned()));
    assert!(model.known.cluster.nodes.is_empty() && model.runs.is_empty());
    model.setup.demo = Some("demo: default".to_owned());
    keys(&mut model, ":ctx lab");
    assert!(enter(&mut model).is_empty(), "a rehearsal reaches nothing but its own cluster");
    let mut model = super::tests::with_run(&[crate::domain::plan::StepKind::Drain]);
    model.setup.contexts = vec!["prod-us".to_owned()];
    keys(&mut model, ":ctx prod-us");
    assert_eq!(enter(&mut model), [Effect::Switch("prod-us".to_owned())], "a run under way keeps its own");
}

#[test]
fn a_namespace_is_chosen_by_name() {
    let mut model = samples::model();
    let all = model.known.cluster.pods().namespaces();
    assert_eq!(all, ["team-a", "team-b"]);
    keys(&mut model, ":ns team-b");
    enter(&mut model);
    assert_eq!(browse(&model).scope, BrowseScope::Namespace("team-b".into()));
    assert_eq!(names(&model).len(), 3);
}
