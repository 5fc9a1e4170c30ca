//! Rendering tests for every screen: snapshots at four sizes, monochrome and ASCII output, and robustness at any size.

use crate::screens::{
    self, ENTER, cluster, frame, others, press, probes, rolling_update, runs, styles, text, type_text,
    with_look,
};
use pitstop::console::keymap::{Code, Key};
use pitstop::console::model::{Model, Pane, Theme};
use pitstop::console::mouse::Spot;
use pitstop::console::msg::Msg;
use pitstop::console::view::Spots;
use pitstop::domain::feed::{Delta, Observation};
use pitstop::domain::ids::{BudgetKey, Generation};
use pitstop::domain::remedy::{Analysis, Remedy};
use proptest::prelude::*;
use ratatui::style::Color;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

const SIZES: [(u16, u16); 4] = [(60, 15), (80, 24), (120, 40), (200, 60)];

fn confirm_reboot() -> Model {
    let mut model = cluster::connected();
    press(&mut model, &[Key::char('j'), Key::char('R')]);
    type_text(&mut model, "cp-");
    model
}

fn confirm_drain() -> Model {
    let mut model = cluster::connected();
    type_text(&mut model, "jjjD");
    model
}

fn confirm_step() -> Model {
    let mut model = runs::waiting();
    type_text(&mut model, "N");
    model
}

fn undo_plan() -> Model {
    let mut model = runs::draining();
    type_text(&mut model, "X");
    model
}

fn quit() -> Model {
    let mut model = runs::draining();
    type_text(&mut model, "q");
    model
}

fn keyed(mut model: Model, keys: &str) -> Model {
    type_text(&mut model, keys);
    model
}

/// Types `keys`, then presses Enter to open the detail page.
fn detail(mut model: Model, keys: &str) -> Model {
    type_text(&mut model, keys);
    press(&mut model, &[ENTER]);
    model
}

fn palette() -> Model {
    let mut model = keyed(cluster::connected(), ":dr");
    press(&mut model, &[Key::of(Code::Tab)]);
    model
}

fn denied() -> Model {
    let mut model = cluster::unreachable();
    type_text(&mut model, "jR");
    model
}

fn screens() -> Vec<(&'static str, Model)> {
    vec![
        ("connecting", cluster::connecting()),
        ("connected", cluster::connected()),
        ("unreachable", cluster::unreachable()),
        ("refused", cluster::refused()),
        ("filtering", keyed(cluster::connected(), "/worker")),
        ("etcd", keyed(cluster::connected(), "2")),
        ("budgets", keyed(cluster::connected(), "3js")),
        ("log", keyed(runs::draining(), "4k")),
        ("run_waiting", runs::waiting()),
        ("run_before_reboot", runs::before_reboot()),
        ("run_draining", runs::draining()),
        ("run_rebooting", runs::rebooting()),
        ("run_failed", runs::failed()),
        ("run_finished", runs::finished()),
        ("run_undo_waits", runs::undo_waits()),
        ("run_undone", runs::undoing()),
        ("run_several", runs::several()),
        ("rollout_idle", rolling_update::idle()),
        ("rollout_moving", rolling_update::moving()),
        ("rollout_stuck", rolling_update::stuck()),
        ("rollout_stopped", rolling_update::stopped()),
        ("rollout_announced", rolling_update::announced()),
        ("run_probes", probes::alarmed()),
        ("run_offenders", probes::offenders()),
        ("run_compared", probes::compared()),
        ("confirm_reboot", confirm_reboot()),
        ("confirm_drain", confirm_drain()),
        ("confirm_step", confirm_step()),
        ("undo_plan", undo_plan()),
        ("denied", denied()),
        ("quit", quit()),
        ("help", keyed(runs::waiting(), "?")),
        ("palette", palette()),
        ("page_node", detail(cluster::connected(), "jjjj")),
        ("page_budget", keyed(cluster::connected(), "3jjjB")),
        ("page_lock", keyed(others::locked(true), "l")),
        ("page_lock_frozen", keyed(others::locked(false), "l")),
        ("page_orphans", keyed(others::left_behind(), "5")),
        ("accept_gate", keyed(runs::acceptable(), "O")),
        ("not_allowed", others::not_allowed()),
        ("not_allowed_help", keyed(others::not_allowed(), "?")),
        ("page_step", detail(runs::failed(), "5")),
        ("page_turn", detail(rolling_update::stuck(), "")),
    ]
}

#[test]
fn screens_say_what_they_said() {
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| {
        for (name, model) in screens() {
            let mut all = String::new();
            for (width, height) in SIZES {
                writeln!(all, "{width}x{height}").unwrap();
                all.push_str(&text(&frame(&model, width, height)));
            }
            insta::assert_snapshot!(name, all);
        }
    });
}

#[test]
fn colours_are_what_they_were() {
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| {
        for (name, model) in [("connected", cluster::connected()), ("run_waiting", runs::waiting())] {
            for (theme, word) in [(Theme::Dark, "dark"), (Theme::Light, "light"), (Theme::Mono, "mono")] {
                let model = with_look(&model, theme, false);
                insta::assert_snapshot!(format!("style_{name}_{word}"), styles(&frame(&model, 80, 24)));
            }
        }
    });
}

#[test]
fn mono_says_the_same_without_any_colour() {
    for (name, model) in screens() {
        let mono = with_look(&model, Theme::Mono, false);
        for (width, height) in SIZES {
            let (colour, plain) = (frame(&model, width, height), frame(&mono, width, height));
            assert_eq!(text(&colour), text(&plain), "{name} {width}x{height}");
            assert!(
                plain.content.iter().all(|cell| (cell.fg, cell.bg) == (Color::Reset, Color::Reset)),
                "{name}"
            );
        }
    }
}

#[test]
fn ascii_is_only_ascii_and_says_the_same_words() {
    for (name, model) in screens() {
        for (width, height) in SIZES {
            let frame = frame(&with_look(&model, Theme::Mono, true), width, height);
            assert!(frame.content.iter().all(|cell| cell.symbol().is_ascii()), "{name} {width}x{height}");
        }
    }
    let ascii = text(&frame(&with_look(&cluster::connected(), Theme::Dark, true), 120, 40));
    for state in ["o Ready", "c Cordoned", "x NotReady", "x down 97s"] {
        assert!(ascii.contains(state), "{state}");
    }
}

#[test]
fn every_step_and_what_it_waits_for_can_be_read_at_80x24() {
    let screen = text(&frame(&runs::waiting(), 80, 24));
    for name in pitstop_steps() {
        assert!(screen.contains(name), "{name} in\n{screen}");
    }
    assert!(screen.contains("cp-1: next step is drain"), "{screen}");
    assert!(screen.contains("waits"), "{screen}");
}

fn pitstop_steps() -> Vec<&'static str> {
    let model = runs::waiting();
    model.runs[0].steps.iter().map(|view| view.step.kind.label()).collect()
}

#[test]
fn a_roll_of_fifty_nodes_answers_at_a_glance_at_80x24() {
    let screen = text(&frame(&rolling_update::stuck(), 80, 24));
    let line = |word: &str| {
        let found = screen.lines().find(|line| line.starts_with(&format!(" {word} ")));
        found.unwrap_or_default().to_owned()
    };
    assert!(line("done").contains("6/50") && line("done").contains("workers 3/47"), "{screen}");
    assert!(line("now").contains("worker-4 draining 3/4"), "{screen}");
    assert!(line("next").contains("(43 left)"), "{screen}");
    let stuck = line("stuck");
    assert!(stuck.contains("for 14m: worker-4 drains, blocked by shop/web (needs 3, has 3)"), "{screen}");
    assert!(line("end").contains("about 0"), "{screen}");
    let moving = text(&frame(&rolling_update::moving(), 80, 24));
    assert!(moving.contains("rolling 5/50, ends about 0"), "{moving}");
}

#[test]
fn unknown_is_never_drawn_as_good() {
    let before = text(&frame(&cluster::connecting(), 120, 40));
    assert!(!before.contains('●') && before.contains('?'), "{before}");
    let screen = text(&frame(&cluster::unreachable(), 120, 40));
    assert!(screen.contains("as of 37s ago"), "{screen}");
    assert!(screen.contains("api ✗"), "{screen}");
}

#[test]
fn too_small_a_terminal_is_told_so() {
    let screen = text(&frame(&cluster::connected(), 59, 14)).replace('\n', " ");
    assert!(screen.contains("needs 60x15") && screen.contains("has 59x14"), "{screen}");
}

#[test]
fn an_unfinished_run_is_named_beside_whoever_holds_the_lock() {
    let mut model = others::left_behind();
    model.known.cluster.lock = others::locked(true).known.cluster.lock;
    press(&mut model, &[Key::of(Code::Esc)]);
    let screen = text(&frame(&model, 80, 24));
    assert!(screen.lines().take(2).any(|line| line.contains("1 interrupted run: 5 open")), "{screen}");
}

/// Returns a model with 60 workers, which is more than fit on any screen.
fn crowded(width: u16, height: u16) -> Model {
    let mut model = cluster::connected();
    let rows = (1..=60).map(|number| cluster::node(&format!("worker-{number}")));
    let seen = Observation::Nodes(Delta::Reset(rows.collect()));
    screens::send(&mut model, Msg::Seen(cluster::FIRST, seen));
    screens::send(&mut model, Msg::Resize(width, height));
    model
}

fn drawn_nodes(model: &Model) -> BTreeSet<String> {
    let screen = text(&frame(model, model.size.0, model.size.1));
    let rows = screen.lines().filter(|line| line.contains("● Ready"));
    let words = rows.flat_map(str::split_whitespace).filter(|word| word.starts_with("worker-"));
    words.map(|word| word.trim_end_matches(|ch: char| !ch.is_ascii_digit()).to_owned()).collect()
}

#[test]
fn pages_miss_no_row_at_any_size() {
    for (width, height) in [(60, 15), (80, 24), (80, 30), (100, 27), (120, 30), (120, 40), (200, 60)] {
        let mut model = crowded(width, height);
        let mut seen = drawn_nodes(&model);
        for _ in 0..60 {
            press(&mut model, &[Key::of(Code::PageDown)]);
            seen.extend(drawn_nodes(&model));
        }
        assert_eq!(seen.len(), 60, "{width}x{height}");
        press(&mut model, &[Key::char('g')]);
        assert!(drawn_nodes(&model).contains("worker-1"), "{width}x{height}");
    }
}

#[test]
fn a_click_is_on_what_is_drawn_there() {
    for (width, height) in SIZES {
        let mut model = crowded(width, height);
        let screen = text(&frame(&model, width, height));
        let (mut rows, spots) = (0, Spots::of(&model));
        for (line, words) in screen.lines().enumerate() {
            let spot = spots.at(5, u16::try_from(line).unwrap());
            if let Some(Spot::Row(Pane::Nodes, at)) = spot {
                assert!(words.contains(&format!("worker-{}", at + 1)), "{width}x{height} {words}");
                rows += 1;
            }
        }
        assert!(rows > 2, "{width}x{height}");
        press(&mut model, &[Key::char('g'), Key::char('R')]);
        let confirms = |spot| spot == Spot::Key(Key::char('y')) || spot == Spot::Key(ENTER);
        let all = (0..height).flat_map(|line| (0..width).map(move |column| (column, line)));
        let drawn = Spots::of(&model);
        let spots: Vec<Spot> = all.filter_map(|(column, line)| drawn.at(column, line)).collect();
        assert!(!spots.iter().copied().any(confirms), "a name has to be typed");
        assert!(spots.contains(&Spot::Key(Key::of(Code::Esc))), "{width}x{height}");
    }
}

/// Writes every screen as an SVG file for manual review, if `PICTURES_DIR` is set.
#[test]
fn pictures_of_all_screens_on_demand() {
    let Some(dir) = std::env::var_os("PICTURES_DIR") else { return };
    for (name, model) in screens() {
        for (width, height) in [(80, 24), (120, 40)] {
            let picture = screens::picture::film(&[frame(&model, width, height)]);
            std::fs::write(Path::new(&dir).join(format!("{name}-{width}.svg")), picture).unwrap();
        }
    }
}

/// Returns a model that shows the remedies for the PDB blocking a drain.
fn ways_out() -> Model {
    let mut model = runs::draining();
    let budget = BudgetKey { namespace: "payments".into(), name: "ledger".into() };
    let offer = |remedy: Remedy, effect: &str, restores: &str, surge: Option<i32>| {
        let title = remedy.title();
        json!({ "remedy": remedy, "title": title, "conditions": [], "effect": effect, "commands": [], "traps": [],
            "restores": restores, "surge": surge, "relaxed": null })
    };
    let found = json!({
        "budget": budget, "at": screens::ago(0), "is_blocked": true, "healthy": 1, "notes": [],
        "summary": "the budget needs all its pods: minAvailable 1 needs 1 of 1 (D2)",
        "findings": [],
        "targets": [{
            "pod": { "namespace": "payments", "name": "ledger-6d4cf56db6-x7k2p", "uid": "u" },
            "node": "cp-1", "is_ready": true,
        }],
        "offers": [
            offer(Remedy::Surge, "none: there is one pod more for a while", "Deployment payments/ledger has 1 replica again", Some(1)),
            offer(Remedy::Relax, "drops by exactly one pod, from 1 healthy to 0", "the budget asks for minAvailable 1 again", None),
            offer(Remedy::SkipPod, "none: the pod stays, and the node is not empty", "nothing is changed", None),
        ],
    });
    type_text(&mut model, "B");
    let found: Analysis = serde_json::from_value(found).unwrap();
    screens::send(&mut model, Msg::Diagnosed(Generation(1), budget, Box::new(Ok(found))));
    model
}

/// Returns the frames of the three animations in the documentation.
fn films() -> [(&'static str, Vec<Model>); 3] {
    [
        (
            "reboot",
            vec![
                runs::before_reboot(),
                confirm_reboot(),
                runs::waiting(),
                runs::draining(),
                runs::rebooting(),
                runs::finished(),
            ],
        ),
        (
            "roll",
            vec![
                rolling_update::moving(),
                rolling_update::stuck(),
                detail(rolling_update::stuck(), ""),
                rolling_update::announced(),
            ],
        ),
        ("budget", vec![runs::draining(), ways_out(), keyed(ways_out(), "2")]),
    ]
}

#[test]
fn the_films_in_the_documents_are_of_this_version() {
    for (name, models) in films() {
        let path = format!("{}/assets/{name}.svg", env!("CARGO_MANIFEST_DIR"));
        let frames: Vec<_> = models.iter().map(|model| frame(model, 120, 32)).collect();
        let film = screens::picture::film(&frames);
        if std::env::var_os("UPDATE_PICTURE").is_some() {
            std::fs::write(&path, &film).unwrap();
        }
        let kept = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(kept == film, "{path} is stale: run this test with UPDATE_PICTURE=1");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn no_size_panics(width in 1u16..250, height in 1u16..80, ascii: bool) {
        thread_local!(static SCREENS: Vec<(&'static str, Model)> = screens());
        SCREENS.with(|screens| {
            for (_, model) in screens {
                frame(&with_look(model, Theme::Dark, ascii), width, height);
            }
        });
    }
}
