//! Rendering tests for every screen: snapshots at four sizes, monochrome and ASCII output, and robustness at
//! any size.

use crate::screens::{
    self, ENTER, cluster, frame_styles, frame_text, others, press, probes, render_frame, rolling_update,
    runs, type_text, with_appearance,
};
use pitstop::console::input::keymap::{Code, Key};
use pitstop::console::input::mouse::MouseTarget;
use pitstop::console::model::{Model, Pane, Theme};
use pitstop::console::update::msg::Msg;
use pitstop::console::view::ClickTargets;
use pitstop::domain::cluster::feed::{Delta, Observation};
use proptest::prelude::*;
use ratatui::style::Color;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

const SIZES: [(u16, u16); 4] = [(60, 15), (80, 24), (120, 40), (200, 60)];

fn confirm_reboot() -> Model {
    let mut model = cluster::connected();
    model.lists.nodes.selected = Some("worker-3".into());
    type_text(&mut model, "R");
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

fn after_keys(mut model: Model, keys: &str) -> Model {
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
    let mut model = after_keys(cluster::connected(), ":dr");
    press(&mut model, &[Key::new(Code::Tab)]);
    model
}

fn denied() -> Model {
    let mut model = cluster::unreachable();
    model.lists.nodes.selected = Some("cp-2".into());
    type_text(&mut model, "R");
    model
}

fn all_screens() -> Vec<(&'static str, Model)> {
    vec![
        ("connecting", cluster::connecting()),
        ("connected", cluster::connected()),
        ("unreachable", cluster::unreachable()),
        ("refused", cluster::unauthorized()),
        ("filtering", after_keys(cluster::connected(), "/worker")),
        ("etcd", after_keys(cluster::connected(), "2")),
        ("budgets", after_keys(cluster::connected(), "3js")),
        ("log", after_keys(runs::draining(), "4k")),
        ("run_waiting", runs::waiting()),
        ("run_before_reboot", runs::before_reboot()),
        ("run_draining", runs::draining()),
        ("run_rebooting", runs::rebooting()),
        ("run_failed", runs::failed()),
        ("run_finished", runs::finished()),
        ("run_undo_waits", runs::awaiting_undo()),
        ("run_undone", runs::undone()),
        ("run_several", runs::draining_two_nodes()),
        ("rollout_idle", rolling_update::idle()),
        ("rollout_moving", rolling_update::in_progress()),
        ("rollout_stuck", rolling_update::stuck()),
        ("rollout_stopped", rolling_update::stopped()),
        ("rollout_announced", rolling_update::announced()),
        ("run_probes", probes::failing_probe()),
        ("run_offenders", probes::check_with_offender()),
        ("run_compared", probes::finished_with_probes()),
        ("confirm_reboot", confirm_reboot()),
        ("confirm_drain", confirm_drain()),
        ("confirm_step", confirm_step()),
        ("undo_plan", undo_plan()),
        ("denied", denied()),
        ("quit", quit()),
        ("help", after_keys(runs::waiting(), "?")),
        ("palette", palette()),
        ("page_node", detail(cluster::connected(), "jjjj")),
        ("page_budget", after_keys(cluster::connected(), "3jjjB")),
        ("page_lock", after_keys(others::locked(true), "l")),
        ("page_lock_frozen", after_keys(others::locked(false), "l")),
        ("page_orphans", after_keys(others::with_leftovers(), "5")),
        ("accept_gate", after_keys(runs::failed_overridable(), "O")),
        ("not_allowed", others::eviction_forbidden()),
        ("not_allowed_help", after_keys(others::eviction_forbidden(), "?")),
        ("page_step", detail(runs::failed(), "5")),
        ("page_turn", detail(rolling_update::stuck(), "")),
    ]
}

#[test]
fn screens_match_snapshots() {
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| {
        for (name, model) in all_screens() {
            let mut snapshot = String::new();
            for (width, height) in SIZES {
                writeln!(snapshot, "{width}x{height}").unwrap();
                snapshot.push_str(&frame_text(&render_frame(&model, width, height)));
            }
            insta::assert_snapshot!(name, snapshot);
        }
    });
}

#[test]
fn styles_match_snapshots() {
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| {
        for (name, model) in
            [("connected", Box::new(cluster::connected())), ("run_waiting", Box::new(runs::waiting()))]
        {
            for (theme, theme_name) in [(Theme::Dark, "dark"), (Theme::Light, "light"), (Theme::Mono, "mono")]
            {
                let model = with_appearance(&model, theme, false);
                insta::assert_snapshot!(
                    format!("style_{name}_{theme_name}"),
                    frame_styles(&render_frame(&model, 80, 24))
                );
            }
        }
    });
}

#[test]
fn mono_theme_has_same_text_and_no_color() {
    for (name, model) in all_screens() {
        let mono = with_appearance(&model, Theme::Mono, false);
        for (width, height) in SIZES {
            let colour = render_frame(&model, width, height);
            let plain = render_frame(&mono, width, height);
            assert_eq!(frame_text(&colour), frame_text(&plain), "{name} {width}x{height}");
            assert!(
                plain.content.iter().all(|cell| (cell.fg, cell.bg) == (Color::Reset, Color::Reset)),
                "{name}"
            );
        }
    }
}

#[test]
fn ascii_mode_uses_only_ascii_and_keeps_labels() {
    for (name, model) in all_screens() {
        for (width, height) in SIZES {
            let frame = render_frame(&with_appearance(&model, Theme::Mono, true), width, height);
            assert!(frame.content.iter().all(|cell| cell.symbol().is_ascii()), "{name} {width}x{height}");
        }
    }
    let ascii =
        frame_text(&render_frame(&with_appearance(&cluster::connected(), Theme::Dark, true), 120, 40));
    for state in ["o Ready", "c Cordoned", "x NotReady", "x down 97s"] {
        assert!(ascii.contains(state), "{state}");
    }
}

#[test]
fn fifty_node_roll_summary_fits_80x24() {
    let screen = frame_text(&render_frame(&rolling_update::stuck(), 80, 24));
    let line = |label: &str| {
        let found = screen.lines().find(|line| line.starts_with(&format!("│ {label} ")));
        found.unwrap_or_default().to_owned()
    };
    assert!(line("done").contains("6/50") && line("done").contains("workers 3/47"), "{screen}");
    assert!(line("worker-4").contains("PDB shop/web"), "{screen}");
    assert!(line("ahead").contains("worker-3, worker-20: PDB shop/web"), "{screen}");

    let stuck = line("stuck");
    assert!(stuck.contains("worker-4 is draining, blocked by shop/web (requires 3, has 3)"), "{screen}");
    assert!(screen.contains("Update stuck for 14m") && screen.contains("B resolve"), "{screen}");
    assert!(line("ETA").contains("about 0"), "{screen}");

    let moving = frame_text(&render_frame(&rolling_update::in_progress(), 80, 24));
    assert!(moving.contains("5 of 50") && moving.contains("ETA    about 0"), "{moving}");
}

#[test]
fn unknown_state_is_not_shown_as_healthy() {
    let before = frame_text(&render_frame(&cluster::connecting(), 120, 40));
    assert!(!before.contains('●') && before.contains('?'), "{before}");
    let screen = frame_text(&render_frame(&cluster::unreachable(), 120, 40));
    assert!(screen.contains("as of 37s ago"), "{screen}");
    assert!(screen.contains("api ✗"), "{screen}");
}

#[test]
fn page_of_a_failed_step_points_to_explain_once() {
    let screen = frame_text(&render_frame(&detail(runs::failed(), "5"), 120, 40));
    assert_eq!(screen.matches("pitstop explain etcd-quorum").count(), 1, "{screen}");
}

#[test]
fn reports_terminal_too_small() {
    let screen = frame_text(&render_frame(&cluster::connected(), 59, 14)).replace('\n', " ");
    assert!(screen.contains("need 60x15") && screen.contains("have 59x14"), "{screen}");
}

#[test]
fn shows_interrupted_run_while_lock_is_held() {
    let mut model = others::with_leftovers();
    model.known.cluster.lock = others::locked(true).known.cluster.lock;
    press(&mut model, &[Key::new(Code::Esc)]);
    let screen = frame_text(&render_frame(&model, 80, 24));
    assert!(screen.lines().take(2).any(|line| line.contains("1 interrupted run: 5 open")), "{screen}");
}

/// Returns a model with 60 workers, which is more than fit on any screen.
fn with_sixty_workers(width: u16, height: u16) -> Model {
    let mut model = cluster::connected();
    let rows = (1..=60).map(|number| cluster::node(&format!("worker-{number}")));
    let observation = Observation::Nodes(Delta::Reset(rows.collect()));
    screens::send(&mut model, Msg::Observed(cluster::FIRST_GENERATION, observation));
    screens::send(&mut model, Msg::Resize(width, height));
    model
}

fn visible_nodes(model: &Model) -> BTreeSet<String> {
    let screen = frame_text(&render_frame(model, model.size.0, model.size.1));
    let rows = screen.lines().filter(|line| line.contains("● Ready"));
    let names = rows.flat_map(str::split_whitespace).filter(|name| name.starts_with("worker-"));
    names.map(|name| name.trim_end_matches(|ch: char| !ch.is_ascii_digit()).to_owned()).collect()
}

#[test]
fn paging_shows_every_row_at_any_size() {
    for (width, height) in [(60, 15), (80, 24), (80, 30), (100, 27), (120, 30), (120, 40), (200, 60)] {
        let mut model = with_sixty_workers(width, height);
        let mut seen = visible_nodes(&model);
        for _ in 0..60 {
            press(&mut model, &[Key::new(Code::PageDown)]);
            seen.extend(visible_nodes(&model));
        }
        assert_eq!(seen.len(), 60, "{width}x{height}");
        press(&mut model, &[Key::char('g')]);
        assert!(visible_nodes(&model).contains("worker-1"), "{width}x{height}");
    }
}

#[test]
fn click_targets_match_rendered_content() {
    for (width, height) in SIZES {
        let mut model = with_sixty_workers(width, height);
        let screen = frame_text(&render_frame(&model, width, height));
        let mut rows = 0;
        let spots = ClickTargets::collect(&model);
        for (line, line_text) in screen.lines().enumerate() {
            let spot = spots.hit_test(5, u16::try_from(line).unwrap());
            if let Some(MouseTarget::Row(Pane::Nodes, index)) = spot {
                assert!(line_text.contains(&format!("worker-{}", index + 1)), "{width}x{height} {line_text}");
                rows += 1;
            }
        }
        assert!(rows > 2, "{width}x{height}");

        press(&mut model, &[Key::char('g'), Key::char('R')]);
        let confirms = |spot| spot == MouseTarget::Key(Key::char('y')) || spot == MouseTarget::Key(ENTER);
        let cells = (0..height).flat_map(|line| (0..width).map(move |column| (column, line)));
        let drawn = ClickTargets::collect(&model);
        let spots: Vec<MouseTarget> =
            cells.filter_map(|(column, line)| drawn.hit_test(column, line)).collect();
        assert!(!spots.iter().copied().any(confirms), "a name has to be typed");
        assert!(spots.contains(&MouseTarget::Key(Key::new(Code::Esc))), "{width}x{height}");
    }
}

/// Writes every screen as an SVG file for manual review, if `PICTURES_DIR` is set.
#[test]
fn exports_screens_as_svg_on_request() {
    let Some(dir) = std::env::var_os("PICTURES_DIR") else { return };
    for (name, model) in all_screens() {
        for (width, height) in [(80, 24), (120, 40)] {
            let picture = screens::svg::render_animation(&[render_frame(&model, width, height)]);
            std::fs::write(Path::new(&dir).join(format!("{name}-{width}.svg")), picture).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn no_size_panics(width in 1u16..250, height in 1u16..80, ascii: bool) {
        thread_local!(static SCREENS: Vec<(&'static str, Model)> = all_screens());
        SCREENS.with(|screens| {
            for (_, model) in screens {
                render_frame(&with_appearance(model, Theme::Dark, ascii), width, height);
            }
        });
    }
}

#[test]
fn banner_drops_a_cordon_that_was_removed_since() {
    let mut model = crate::screens::others::with_leftovers();
    model.known.unfinished[0].now[0].now = Some(pitstop::domain::LeftoverState::PutBack);

    let banner = model.known.unfinished[0].summary("eu-west-prod-1");
    assert!(banner.contains("was interrupted; PDB payments/ledger"), "{banner}");
}
