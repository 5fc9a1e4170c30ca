//! Tests for descriptions, YAML, searching, the checklist and the node table's usage and label features.

use super::{enter, observe, press, select_node, type_keys};
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key, Preset, footer_hints};
use crate::model::{Model, Pane};
use crate::pages::fetch::{Content, FetchRequest};
use crate::record::Recorder;
use crate::samples::{self, NOW, node};
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use crate::{pages, panes};
use pitstop_domain::cluster::detail::{ObjectDetail, ObjectRef};
use pitstop_domain::cluster::scheduling::ResourceAmounts;
use pitstop_domain::cluster::usage::{NodeUsage, UsageReading};
use pitstop_domain::{
    Delta, Failure, FailureKind, Gate, GateId, Generation, NodeRow, Observation, Offender, OffenderKind,
    Verdict,
};
use std::time::Duration;

fn yaml_of(name: &str) -> FetchRequest {
    FetchRequest::Yaml(ObjectRef::Node(name.into()))
}

fn fetched(request: FetchRequest, content: Content) -> Msg {
    Msg::Fetched(Generation(1), request, Box::new(Ok(content)))
}

fn page_rows(model: &Model) -> Vec<String> {
    let Some(Dialog::Page(page)) = model.dialog() else { panic!("{:?}", model.dialogs) };
    let rows = pages::rows(model, &page.subject, pages::text_width(&page.subject, model.size.0));
    rows.iter().map(pages::row_text).collect()
}

fn scroll(model: &Model) -> usize {
    let Some(Dialog::Page(page)) = model.dialog() else { panic!("{:?}", model.dialogs) };
    page.scroll
}

fn tick(model: &mut Model, secs: u64) -> Vec<Effect> {
    update(model, Msg::Tick(model.now.plus(Duration::from_secs(secs))))
}

fn node_names(model: &Model) -> String {
    panes::visible_nodes(model).iter().map(|row| row.name.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn describe_and_yaml_keys_work_in_every_list_with_both_presets() {
    for preset in [Preset::Default, Preset::K9s] {
        for (keys, object) in
            [("1", "Node worker-2"), ("2", "Node cp-1"), ("3", "PDB team-a/api"), ("1\n", "Pod team-b/web-2")]
        {
            let mut model = samples::model();
            model.setup.preset = preset;
            type_keys(&mut model, keys.trim_end());
            if keys.ends_with('\n') {
                enter(&mut model);
            }

            for key in ["d", "y", "d"] {
                let target = type_keys(&mut model, key).into_iter().find_map(|effect| match (key, effect) {
                    ("d", Effect::Fetch(FetchRequest::Describe(target)))
                    | ("y", Effect::Fetch(FetchRequest::Yaml(target))) => Some(target.to_string()),
                    _ => None,
                });
                assert_eq!(target.as_deref(), Some(object), "{preset:?} {keys:?} {key}");
            }

            press(&mut model, Key::new(Code::Esc));
            assert!(!matches!(model.dialog(), Some(Dialog::Page(_))), "switching views does not stack pages");
        }
    }
}

#[test]
fn hints_show_keys_that_the_preset_has_not_rebound() {
    let mut model = samples::model();
    model.setup.preset = Preset::K9s;
    let hints: Vec<String> =
        footer_hints(&model).iter().map(|hint| format!("{} {}", hint.keys, hint.label)).collect();
    for expected in ["d describe", "y YAML", "o sort", "^y copy"] {
        assert!(hints.iter().any(|hint| hint == expected), "{expected} in {hints:?}");
    }
    assert_eq!(press(&mut model, Key::ctrl('y')), [Effect::Copy("worker-2".into())]);
}

#[test]
fn failed_refresh_replaces_description() {
    let mut model = samples::model();
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "d");

    let request = FetchRequest::Describe(ObjectRef::Node("cp-1".into()));
    let refresh = Effect::Fetch(request.clone());
    assert!(!tick(&mut model, 20).contains(&refresh), "the first request is still pending");

    let fields = vec![("runtime".to_owned(), vec!["containerd".to_owned()])];
    let detail = ObjectDetail { conditions: Vec::new(), events: Ok(Vec::new()), fields };
    update(&mut model, fetched(request.clone(), Content::Detail(detail)));
    assert!(page_rows(&model).concat().contains("containerd"));
    assert!(tick(&mut model, 10).contains(&refresh));

    let failure = Failure::new(FailureKind::Timeout, "timed out");
    update(&mut model, Msg::Fetched(Generation(1), request, Box::new(Err(failure))));
    let text = page_rows(&model).concat();
    assert!(text.contains("unknown: timed out") && !text.contains("containerd"), "{text}");

    let changed = NodeRow { ready_since: Some(model.now), ..node("cp-1") };
    assert!(observe(&mut model, Observation::Nodes(Delta::Upsert(changed))).contains(&refresh));
}

#[test]
fn yaml_scrolls_exactly_and_search_wraps_around() {
    let mut model = samples::model();
    select_node(&mut model, "cp-1");
    type_keys(&mut model, "y");
    update(&mut model, fetched(yaml_of("cp-2"), Content::Text("late: reply".into())));
    assert_eq!(page_rows(&model), ["Loading…"]);

    let yaml: String = (0..100)
        .map(|line| format!("key{line}: {}\n", if line % 40 == 10 { "Needle" } else { "x" }))
        .collect();
    update(&mut model, fetched(yaml_of("cp-1"), Content::Text(yaml.clone())));
    type_keys(&mut model, "Gjjk");
    assert_eq!(scroll(&model), 100 - pages::body_height(model.size.1) - 1);
    assert!(type_keys(&mut model, "/needle").is_empty(), "typed letters are not commands");
    enter(&mut model);

    let positions = ["", "n", "n", "n", "N"].map(|key| {
        type_keys(&mut model, key);
        scroll(&model)
    });
    assert_eq!(positions, [7, 47, 87, 7, 87]);
    assert_eq!(type_keys(&mut model, "c"), [Effect::Copy(yaml)]);

    press(&mut model, Key::new(Code::Esc));
    assert!(model.page.search.text.is_empty() && !model.dialogs.is_empty());
    press(&mut model, Key::new(Code::Esc));
    assert!(model.dialogs.is_empty() && model.page.fetch.is_none());
}

#[test]
fn yaml_annotations_and_searches_are_not_recorded() {
    let mut model = samples::model();
    select_node(&mut model, "cp-1");

    let mut recorder = Recorder::new(&model);
    let fields = vec![("annotations".to_owned(), vec!["note=§§§".to_owned()])];
    let detail = ObjectDetail { conditions: Vec::new(), events: Ok(Vec::new()), fields };
    let key = |ch| Msg::Key(Key::char(ch), NOW);
    for msg in [
        key('d'),
        fetched(FetchRequest::Describe(ObjectRef::Node("cp-1".into())), Content::Detail(detail)),
        key('y'),
        fetched(yaml_of("cp-1"), Content::Text("note: §§§".into())),
        key('/'),
        key('§'),
    ] {
        recorder.record(&model, &msg, NOW);
        update(&mut model, msg);
    }

    assert_eq!(model.page.search.matches, [0]);
    for recorder in [recorder, Recorder::new(&model)] {
        assert!(!recorder.recording().unwrap().to_json_lines(NOW).unwrap().contains('§'));
    }
}

#[test]
fn checklist_starts_with_failures_and_their_fixes() {
    let mut model = samples::model();
    type_keys(&mut model, ":check");
    let request = FetchRequest::Checks { hosts: false };
    assert_eq!(enter(&mut model), [Effect::Fetch(request.clone())]);

    let now = model.now;
    let gates = vec![
        Gate::new(GateId::Api, "servers are ready", Verdict::Passed, "3 of 3", now),
        Gate::new(GateId::Dns, "DNS works", Verdict::Unknown, "forbidden", now),
        Gate::failed(
            GateId::Workers,
            "all Ready",
            vec![Offender::new(OffenderKind::Node, "w", "is down").hint("reboot it")],
            now,
        ),
    ];
    update(&mut model, fetched(request, Content::Checks(gates, now)));

    let rows = page_rows(&model);
    assert_eq!(
        rows[..10],
        [
            "Checks: 1 failed, 1 unknown, 1 passed (evaluated <1s ago)",
            "for help, run pitstop explain workers dns",
            "",
            "Failed",
            "✗ workers  Node w is down",
            "           Fix: reboot it",
            "           Expected: all Ready",
            "",
            "Unknown",
            "? dns      forbidden",
        ]
    );

    model.known.unfinished.push(samples::unfinished_run("cp-1"));
    let rows = page_rows(&model);
    assert!(rows[0].contains("was interrupted") && rows[1].contains("runs resume reboot-cp-1"), "{rows:?}");
    assert_eq!(type_keys(&mut model, "h"), [Effect::Fetch(FetchRequest::Checks { hosts: true })]);
}

#[test]
fn usage_is_shown_only_while_current() {
    let mut model = samples::model();
    let amounts = |cpu_milli| ResourceAmounts { cpu_milli, memory: 1000, others: None };
    let rows = model.known.cluster.nodes.values();
    let rows = rows.map(|row| NodeRow { allocatable: Some(amounts(1000)), ..row.clone() }).collect();
    observe(&mut model, Observation::Nodes(Delta::Reset(rows)));

    let pod = samples::pod("team-a", "job", 1, "cp-3").with_spec(|spec| spec.requests = amounts(300));
    type_keys(&mut model, ":sort cpu");
    enter(&mut model);

    let column = |model: &Model| {
        let column = panes::node_columns(model).iter().find(|column| column.name() == "cpu").unwrap();
        let cells = panes::visible_nodes(model).into_iter().map(|row| (column.cell)(model, row)[0].1.clone());
        format!("{} {}", column.title, cells.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(column(&model), "CPU REQ 0% 0% 0% 0% 0%");

    observe(&mut model, Observation::Pods(vec![Delta::Upsert(pod.into())]));
    let requests = "CPU REQ 30% 0% 0% 0% 0%";
    assert_eq!(column(&model), requests);

    let measure = |model: &mut Model| {
        let samples = [("cp-1", 100), ("cp-2", 950), ("worker-2", 500)];
        let samples = samples.map(|(node, cpu_milli)| NodeUsage { node: node.into(), cpu_milli, memory: 1 });
        update(
            model,
            Msg::Usage(Generation(1), UsageReading { at: model.now, nodes: Ok(samples.to_vec().into()) }),
        );
    };

    measure(&mut model);
    assert_eq!(column(&model), "CPU USE 95% 10% ? ? ?", "worker-2 is not Ready");
    tick(&mut model, 46);
    assert_eq!(column(&model), requests);
    measure(&mut model);

    let nodes = Err(Failure::new(FailureKind::Unreachable, "unavailable"));
    let reading = UsageReading { at: model.now, nodes };
    update(&mut model, Msg::Usage(Generation(1), reading));
    assert_eq!(column(&model), requests);
}

#[test]
fn filter_combines_label_selectors_with_other_terms() {
    let mut model = samples::model();
    let labeled = |name: &str, labels: &[(&str, &str)]| NodeRow {
        labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        ..node(name)
    };
    let rows = vec![
        labeled("a", &[("tier", "db"), ("example.org/gpu", ""), ("cloud.google.com/gke-nodepool", "big")]),
        labeled("b", &[("tier", "web"), ("topology.kubernetes.io/zone", "eu-1")]),
        NodeRow { cordoned: true, ..labeled("c", &[("tier", "Web")]) },
        labeled("tier-less", &[]),
    ];
    observe(&mut model, Observation::Nodes(Delta::Reset(rows)));

    for (filter, expected) in [
        ("tier=web", "b"),
        ("tier==Web", "c"),
        ("tier != web", "c a tier-less"),
        ("tier in (db, web)", "a b"),
        ("tier notin(db,web) state:cordoned", "c"),
        ("tier in (db,web), !example.org/gpu", "b"),
        ("!example.org/gpu !cordoned", "b tier-less"),
        ("example.org/gpu", "a"),
        ("tier,tier!=db ^b$", "b"),
        ("-l !tier", "tier-less"),
        ("ready -l tier", "a b"),
        ("zone:eu-1", "b"),
        ("pool:big", "a"),
        ("^[a,b]{1,2}$", "a b"),
    ] {
        model.lists.nodes.query.filter = filter.into();
        assert_eq!(
            (node_names(&model).as_str(), panes::filter_error(&model, Pane::Nodes)),
            (expected, None),
            "{filter}"
        );
    }

    for invalid in ["tier in (db", "tier!='db'", "!tier=db"] {
        model.lists.nodes.query.filter = invalid.into();
        assert!(
            node_names(&model).is_empty() && panes::filter_error(&model, Pane::Nodes).is_some(),
            "{invalid}"
        );
    }

    model.lists.nodes.query.filter = "tier=web".into();
    assert_eq!(node_names(&model), "b");
    observe(&mut model, Observation::Nodes(Delta::Upsert(labeled("a", &[("tier", "web")]))));
    assert_eq!(node_names(&model), "a b", "a relabeled node invalidates the cached order");
}

#[test]
fn pod_list_accepts_label_selectors() {
    let mut model = samples::model();
    type_keys(&mut model, ":pods");
    enter(&mut model);
    type_keys(&mut model, "/app notin (web)");
    let Some(Dialog::PodList(browser)) = model.dialog() else { panic!("{:?}", model.dialogs) };
    assert_eq!(browser.keys.iter().map(ToString::to_string).collect::<Vec<_>>(), ["team-a/api-1"]);
}
