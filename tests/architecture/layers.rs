//! What each crate and each module may import. Unit tests may use any layer for their fixtures.

use crate::source::{self, Source};

/// The crates whose top-level modules are layers, lowest first.
const LAYERED: [(&str, &[&str]); 2] = [
    ("crates/domain/src", &["base", "cluster", "forecast", "health", "remedy", "observe", "run"]),
    ("crates/engine/src", &["setup", "store", "context", "check", "step", "plan", "run", "session"]),
];

/// The layers within the engine's `step`, lowest first.
const STEP_LAYERS: [&str; 10] =
    ["node", "boot", "etcd", "checks", "guard", "service", "edit", "drain", "resolve", "repair"];

/// Paths that the files under `within` must not use, unless they are under `except`.
struct Ban {
    within: &'static [&'static str],
    except: &'static [&'static str],
    paths: &'static [&'static str],
}

const BANS: [Ban; 8] = [
    // The same input must always give the same result, or a recording could not be replayed.
    Ban {
        within: &["crates/domain/src", "crates/console/src"],
        except: &[],
        paths: &["Instant::now", "Timestamp::now", "SystemTime", "std::fs", "std::process"],
    },
    Ban {
        within: &["crates/console/src"],
        except: &["crates/console/src/input/keymap"],
        paths: &["crossterm"],
    },
    // The console's state does not depend on how it is drawn.
    Ban {
        within: &[
            "crates/console/src/model",
            "crates/console/src/update",
            "crates/console/src/status",
            "crates/console/src/input",
            "crates/console/src/record",
        ],
        except: &[],
        paths: &["crate::view", "crate::widgets::style", "crate::widgets::theme", "ratatui::buffer"],
    },
    // Only the commands that open the console, or share its theme, may use it.
    Ban {
        within: &["src/commands", "src/output"],
        except: &[
            "src/commands/mod.rs",
            "src/commands/demo.rs",
            "src/commands/replay.rs",
            "src/commands/run/mod.rs",
            "src/commands/runs/detached.rs",
        ],
        paths: &["crate::tui", "crate::console"],
    },
    Ban { within: &["src/commands", "src/output"], except: &[], paths: &["ratatui", "crossterm"] },
    Ban { within: &["src/output"], except: &[], paths: &["crate::commands"] },
    Ban {
        within: &["src", "crates"],
        except: &["crates/engine/src/step/guard/clearance.rs"],
        paths: &["Clearance::issue"],
    },
    // A host's log is only for the operator's screen.
    Ban {
        within: &["src", "crates"],
        except: &[
            "crates/console/src/model/startup.rs",
            "crates/console/src/pages/step.rs",
            "src/commands/check/causes.rs",
            "src/commands/run/host_log.rs",
            "src/tui/fetch.rs",
        ],
        paths: &["HostLogLines::reveal", "HostLogLines::reveal_labeled"],
    },
];

/// Finds imports of a higher layer, and imports through `lib.rs`, which hide their layer.
fn upward_imports(source: &Source) -> Vec<String> {
    let Some((_, layers)) = LAYERED.iter().find(|(dir, _)| source.file.starts_with(dir)) else {
        return Vec::new();
    };
    let Some(own) = source.module.first().filter(|name| *name != "macros" && *name != "testing") else {
        return Vec::new();
    };
    let Some(rank) = layers.iter().position(|layer| layer == own) else {
        return vec!["1: belongs to no layer".to_owned()];
    };

    let mut violations = Vec::new();
    for path in &source.paths {
        let [root, target, ..] = path.value.as_slice() else { continue };
        // An exported macro has no other path.
        if root == "crate" && target != "cmd" && !layers[..=rank].contains(&target.as_str()) {
            violations.push(format!("{}: {own} must not import {}", path.line, path.value.join("::")));
        }
    }
    violations
}

fn upward_imports_among_steps(source: &Source) -> Vec<String> {
    if !source.file.starts_with("crates/engine/src/step") {
        return Vec::new();
    }
    let Some(own) = source.module.get(1) else { return Vec::new() };
    let Some(rank) = STEP_LAYERS.iter().position(|layer| layer == own) else {
        return vec!["1: belongs to no layer of the steps".to_owned()];
    };

    let mut violations = Vec::new();
    for path in &source.paths {
        let [root, step, target, ..] = path.value.as_slice() else { continue };
        if root == "crate" && step == "step" && !STEP_LAYERS[..=rank].contains(&target.as_str()) {
            violations.push(format!("{}: {own} must not import {}", path.line, path.value.join("::")));
        }
    }
    violations
}

fn banned_paths(source: &Source) -> Vec<String> {
    let is_under = |dirs: &[&str]| dirs.iter().any(|dir| source.file.starts_with(dir));
    let bans = BANS.iter().filter(|ban| source.is_product() && is_under(ban.within) && !is_under(ban.except));
    let mut violations = Vec::new();
    for banned in bans.flat_map(|ban| ban.paths) {
        let segments: Vec<&str> = banned.split("::").collect();
        for path in &source.paths {
            if path.value.windows(segments.len()).any(|part| part == segments) {
                violations.push(format!("{}: must not use {banned}", path.line));
            }
        }
    }
    violations
}

#[test]
fn layers_import_only_downward() {
    crate::enforce(upward_imports);
}

#[test]
fn steps_import_only_downward() {
    crate::enforce(upward_imports_among_steps);

    for (file, code, expected) in [
        ("guard/recheck.rs", "use crate::step::{checks::gates, guard::preflight};", 0),
        ("guard/recheck.rs", "fn f() { super::super::drain::cordon::plan(); }", 1),
        ("stray.rs", "", 1),
    ] {
        let source = Source::parse(format!("crates/engine/src/step/{file}"), code);
        assert_eq!(upward_imports_among_steps(&source).len(), expected, "{code}");
    }
}

#[test]
fn modules_avoid_banned_paths() {
    crate::enforce(banned_paths);
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let allowed: [(&str, &[&str], &[&str]); 6] = [
        ("domain", &[], &["tokio", "ratatui"]),
        ("rows", &["domain"], &["tokio", "ratatui"]),
        ("backend", &["domain", "etcd-api", "rows"], &["ratatui", "crossterm"]),
        ("engine", &["backend", "domain"], &["ratatui", "crossterm"]),
        ("console", &["domain"], &["tokio", "kube", "russh"]),
        // The simulator must not share the logic that it is used to test.
        ("sim", &["etcd-api"], &[]),
    ];

    for (name, internal, forbidden) in allowed {
        let path = source::root().join(format!("crates/{name}/Cargo.toml"));
        let manifest: toml::Table = std::fs::read_to_string(path).unwrap().parse().unwrap();
        let dependencies = manifest["dependencies"].as_table().unwrap();
        let found: Vec<&str> = dependencies.keys().filter_map(|key| key.strip_prefix("pitstop-")).collect();
        assert_eq!(found, internal, "{name}");
        assert!(!forbidden.iter().any(|key| dependencies.contains_key(*key)), "{name}");
    }
}

#[test]
fn upward_imports_are_detected_in_any_form() {
    for (file, code, expected) in [
        ("engine/src/step/drain.rs", "use crate::{context::StepContext, step::lock}; use super::gates;", 0),
        ("engine/src/step/drain.rs", "use crate::{plan::kinds, setup::text};", 1),
        ("engine/src/store/lock.rs", "fn f() { super::super::run::driver::start(); }", 1),
        ("engine/src/stray.rs", "", 1),
        ("domain/src/run/plan.rs", "use crate::NodeRow;", 1),
        ("domain/src/run/plan.rs", "use crate::*;", 1),
        ("domain/src/cluster/mod.rs", "mod inner { use super::super::run as other; }", 1),
        ("domain/src/cluster/pod.rs", "fn f() { vec![crate::run::f()]; table! { a => crate::run::B } }", 2),
        ("domain/src/cluster/pod.rs", "#[cfg(test)] mod tests { use crate::run::Plan; }", 0),
        ("domain/src/cluster/pod.rs", "const A: &str = \"crate::run\"; // crate::run", 0),
    ] {
        assert_eq!(upward_imports(&Source::parse(format!("crates/{file}"), code)).len(), expected, "{code}");
    }
}

#[test]
fn banned_paths_are_detected() {
    for (file, code, expected) in [
        ("crates/console/src/update/keys.rs", "use super::super::view::draw;", 1),
        ("crates/console/src/dialogs/quit.rs", "fn f() { std::time::SystemTime::now(); }", 1),
        ("crates/console/src/model/mod.rs", "use crossterm;", 1),
        ("crates/console/src/input/keymap/mod.rs", "use crossterm::event::KeyEvent;", 0),
        ("src/commands/drain.rs", "fn f(color: ratatui::style::Color) {}", 1),
        ("src/output/text.rs", "use crate::commands::run;", 1),
        ("crates/engine/src/step/reboot.rs", "fn f() { Clearance::issue(node); }", 1),
    ] {
        assert_eq!(banned_paths(&Source::parse(file, code)).len(), expected, "{code}");
    }
}
