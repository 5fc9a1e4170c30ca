//! Checks the source text for layering violations, forbidden dependencies and size limits.
//!
//! `backend` may import `domain` and the etcd protobuf types, and `engine` may also import `backend`. The console's
//! core may import only `domain`, its view may also import the core, and its shell may import every layer below it.
//! `main`, `cli` and `config` wire the layers together. The simulator is a separate crate, so the compiler already
//! keeps it independent.

#![expect(clippy::unwrap_used, reason = "a test stops where something is missing")]

mod code;
mod commands;
mod literals;
mod sentences;

use code::{code_of, is_name, tokens};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

const MAX_LINES: usize = 500;
const MAX_FUNCTION: usize = 60;

/// An architectural layer, with the layers it may import and the identifiers it must not use.
struct Room {
    name: &'static str,
    imports: &'static [&'static str],
    words: &'static [&'static str],
}

const fn room(name: &'static str, imports: &'static [&'static str], words: &'static [&'static str]) -> Room {
    Room { name, imports, words }
}

/// The layering rules. A forbidden pattern that ends in `::` names a crate and also matches `use name;`.
const ROOMS: [Room; 7] = [
    room("backend", &["domain", "proto"], &["ratatui::", "crossterm::"]),
    room("engine", &["domain", "backend"], &["ratatui::", "crossterm::"]),
    room("core", &["domain"], &["tokio::", "kube::", "russh::", "Instant::now", "SystemTime", "crossterm::"]),
    room("view", &["core", "domain"], &["tokio::", "kube::", "russh::", "Instant::now", "SystemTime"]),
    room("shell", &["core", "view", "engine", "backend", "domain"], &[]),
    room("headless", &["engine", "backend", "domain"], &["ratatui::", "crossterm::"]),
    room("root", &["domain", "proto", "backend", "engine", "core", "view", "shell", "headless", "sim"], &[]),
];

/// Returns the layer of a module path. For example, `console::view::nodes` is in `view`.
fn room_of(path: &[String]) -> &'static str {
    let first = path.first().map_or("", String::as_str);
    let second = path.get(1).map_or("", String::as_str);
    match (first, second) {
        ("console", "view") => "view",
        ("console", "shell") => "shell",
        ("console", _) => "core",
        ("domain" | "cmd", _) => "domain",
        ("proto", _) => "proto",
        ("backend", _) => "backend",
        ("engine", _) => "engine",
        ("headless", _) => "headless",
        ("sim", _) => "sim",
        _ => "root",
    }
}

/// Returns the module path of a file under `src`.
fn module_of(file: &Path) -> Vec<String> {
    let mut path: Vec<String> =
        file.with_extension("").iter().skip(1).map(|part| part.to_string_lossy().into_owned()).collect();
    if matches!(path.last().map(String::as_str), Some("mod" | "lib" | "main")) {
        path.pop();
    }
    path
}

/// Parses the `use` tree or plain path at `pos` and appends each path, resolved against `base`, to `found`.
fn paths(tokens: &[(usize, String)], at: &mut usize, base: &[String], found: &mut Vec<Vec<String>>) {
    let mut path = base.to_vec();
    while let Some((_, token)) = tokens.get(*at) {
        match token.as_str() {
            "super" => {
                path.pop();
            }
            "self" => {}
            "{" => {
                *at += 1;
                while let Some((_, token)) = tokens.get(*at) {
                    match token.as_str() {
                        "}" => break,
                        "," => *at += 1,
                        _ => paths(tokens, at, &path, found),
                    }
                }
                *at += 1;
                return;
            }
            name if name.starts_with(is_name) => path.push(name.to_owned()),
            _ => *at += 1,
        }
        if tokens.get(*at).is_some_and(|(_, token)| token.starts_with(is_name)) {
            *at += 1;
        }
        if tokens.get(*at).is_some_and(|(_, token)| token == "::") {
            *at += 1;
            continue;
        }
        // A rename with `as` also ends the path.
        while tokens.get(*at).is_some_and(|(_, token)| token == "as" || token == "_") {
            *at += 1;
        }
        break;
    }
    found.push(path);
}

/// Returns every path that starts with `crate` or `super`, with its line number.
fn imports(file: &Path, code: &str) -> Vec<(usize, Vec<String>)> {
    let tokens = tokens(code);
    let mut module = module_of(file);
    let (mut depth, mut inner) = (0_usize, Vec::new());
    let mut found = Vec::new();
    let mut at = 0;
    while let Some((line, token)) = tokens.get(at) {
        let follows = |text: &str| tokens.get(at + 1).is_some_and(|(_, token)| token == text);
        match token.as_str() {
            "mod" if tokens.get(at + 2).is_some_and(|(_, token)| token == "{") => {
                module.push(tokens[at + 1].1.clone());
                inner.push(depth);
                at += 2;
                continue;
            }
            "{" => depth += 1,
            "}" => {
                depth = depth.saturating_sub(1);
                if inner.last() == Some(&depth) {
                    inner.pop();
                    module.pop();
                }
            }
            "crate" | "super" if follows("::") => {
                let base = if token == "crate" { Vec::new() } else { module.clone() };
                at += usize::from(token == "crate") * 2;
                let mut all = Vec::new();
                paths(&tokens, &mut at, &base, &mut all);
                found.extend(all.into_iter().map(|path| (*line, path)));
                continue;
            }
            _ => {}
        }
        at += 1;
    }
    found
}

/// Returns the line number, name and length of each function that exceeds the length limit.
fn long_functions(code: &str) -> Vec<(usize, String, usize)> {
    let tokens = tokens(code);
    let mut long = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        let [(line, word), (_, name)] = pair else { continue };
        if word != "fn" || !name.starts_with(is_name) {
            continue;
        }
        let (mut round, mut depth) = (0_i32, 0_i32);
        for (end, token) in &tokens[at..] {
            match token.as_str() {
                "(" | "[" => round += 1,
                ")" | "]" => round -= 1,
                ";" if round == 0 && depth == 0 => break,
                "{" => depth += 1,
                "}" => depth -= 1,
                _ => continue,
            }
            if token == "}" && depth == 0 && round == 0 {
                let length = end - line + 1;
                if length > MAX_FUNCTION {
                    long.push((*line, name.clone(), length));
                }
                break;
            }
        }
    }
    long
}

/// Returns the number of the first line of stripped code that contains `pattern` at the start of an identifier.
fn line_with(code: &str, word: &str) -> Option<usize> {
    let krate = word.strip_suffix("::");
    code.lines()
        .position(|line| {
            let plain = krate.is_some_and(|name| line.trim() == format!("use {name};"));
            plain
                || line.match_indices(word).any(|(at, _)| {
                    let before = &line[..at];
                    !(before.ends_with(is_name) || krate.is_some() && before.ends_with("::"))
                })
        })
        .map(|at| at + 1)
}

/// Returns the lines that branch on a run's `Kind` with a `match`, a `matches!` or an explicit set of kinds.
fn kind_patterns(code: &str) -> Vec<usize> {
    let tokens = tokens(code);
    let is = |at: usize, text: &str| tokens.get(at).is_some_and(|(_, token)| token == text);
    let mut found = Vec::new();
    for at in (1..tokens.len()).filter(|at| is(*at, "Kind") && is(at + 1, "::")) {
        let is_or = |at: usize| is(at, "|") && !is(at + 1, "|") && !is(at - 1, "|");
        let mut after = at + 3;
        while is(after, ")") || is(after, "_") || is(after, ",") {
            after += 1;
        }
        let is_arm = is(after, "=") && is(after + 1, ">");
        // `== Kind::A =>` is a match guard, not a pattern.
        let is_compared = is(at - 1, "=");
        let is_listed = is(at + 3, "]") && is(at + 5, "contains");
        let is_kind = |at: usize| is(at, "Kind") && is(at - 1, "=");
        let other = (at + 5..tokens.len())
            .find(|at| !(is(*at, ".") || is(*at, "=") || tokens[*at].1.starts_with(char::is_lowercase)));
        let is_either = is_compared && is(at + 3, "|") && other.is_some_and(is_kind);
        if is_or(at - 1) || is_or(at + 3) || is_arm && !is_compared || is_listed || is_either {
            found.push(tokens[at].0);
        }
    }
    found.dedup();
    found
}

/// Returns one message for each rule that the file violates.
fn complaints(file: &Path, source: &str) -> Vec<String> {
    let name = file.display();
    let mut all = Vec::new();
    if !source.trim_start().starts_with("//!") {
        all.push(format!("{name}: does not begin with a //! that says what it is for"));
    }
    let lines = source.lines().count();
    if lines > MAX_LINES {
        all.push(format!("{name}: {lines} lines, more than {MAX_LINES}"));
    }
    let code = code_of(source);
    let generated = file == Path::new("crates/etcd-api/src/lib.rs");
    for word in ["#[allow(", "#![allow(", "#[ignore"] {
        if let Some(line) = code.lines().position(|line| line.contains(word)).filter(|_| !generated) {
            all.push(format!("{name}:{}: {word}: fix the cause, or expect it with a reason", line + 1));
        }
    }
    for (line, function, length) in long_functions(&code) {
        all.push(format!("{name}:{line}: fn {function} has {length} lines, more than {MAX_FUNCTION}"));
    }
    if file.starts_with("src") {
        all.extend(room_complaints(file, &code));
    }
    let is_of_a_kind = file.starts_with("crates/domain/src/kinds") || file.starts_with("src/engine/kinds");
    if !is_of_a_kind && (file.starts_with("src") || file.starts_with("crates/domain")) {
        let words = "chooses by the kind of a run: ask its rules (crates/domain/src/kinds)";
        all.extend(kind_patterns(&code).into_iter().map(|line| format!("{name}:{line}: {words}")));
    }
    all
}

fn room_complaints(file: &Path, code: &str) -> Vec<String> {
    let name = file.display();
    let own = room_of(&module_of(file));
    let Some(room) = ROOMS.iter().find(|room| room.name == own) else {
        return vec![format!("{name}: belongs to no room")];
    };
    let mut all = Vec::new();
    for (line, path) in imports(file, code) {
        let other = room_of(&path);
        if other != own && !room.imports.contains(&other) {
            all.push(format!("{name}:{line}: {own} must not import {other} ({})", path.join("::")));
        }
    }
    for word in room.words {
        // Key events reach the core as crossterm types, but only through the keymap.
        if *word == "crossterm::" && own == "core" && file.starts_with("src/console/keymap")
            || *word == "crossterm::" && file == Path::new("src/console/keymap.rs")
        {
            continue;
        }
        if let Some(line) = line_with(code, word) {
            all.push(format!("{name}:{line}: {own} must not contain {word}"));
        }
    }
    all
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.to_string_lossy().ends_with(".generated.rs")
        {
            found.push(path);
        }
    }
}

#[test]
fn every_file_keeps_the_rules() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    for dir in
        ["src", "tests", "benches", "crates"].map(|dir| root.join(dir)).iter().filter(|dir| dir.is_dir())
    {
        sources(dir, &mut files);
    }
    files.sort();
    assert!(files.len() > 30, "only {} files found under {}", files.len(), root.display());
    let mut report = String::new();
    for path in &files {
        let source = std::fs::read_to_string(path).unwrap();
        for complaint in complaints(path.strip_prefix(root).unwrap(), &source) {
            writeln!(report, "{complaint}").unwrap();
        }
    }
    assert!(report.is_empty(), "\n{report}");
}

fn found(file: &str, source: &str) -> String {
    complaints(Path::new(file), source).join("\n")
}

#[test]
fn a_forbidden_import_is_found_however_it_is_written() {
    let planted = [
        ("src/backend/pod.rs", "use crate::console::model::Model;"),
        ("src/backend/pod.rs", "fn f() { crate::engine::start(); }"),
        ("src/backend/pod.rs", "use super::super::engine::Run;"),
        ("src/backend/pod.rs", "mod tests { use super::super::super::sim::World; }"),
        ("src/backend/kube/node.rs", "use crate::{domain::node::NodeRow, engine::Run};"),
        ("src/console/update.rs", "use crate::console::view::theme::Theme;"),
        ("src/console/update.rs", "use crate::{console::{model::Model, shell::Shell}, domain::plan};"),
        ("src/console/view/nodes.rs", "use crate::engine::Run;"),
        ("src/headless/mod.rs", "use crate::console::model::Model;"),
        ("src/engine/mod.rs", "pub use crate::sim::Cluster;"),
        ("src/engine/mod.rs", "use crate::config::Config;"),
    ];
    for (file, line) in planted {
        let all = found(file, &format!("//! Room.\n\n{line}\n"));
        assert!(all.contains(":3:") && all.contains("must not import"), "{file}: {line}: {all:?}");
    }
}

#[test]
fn an_allowed_import_is_not_reported() {
    let fine = [
        ("src/console/view/nodes.rs", "use super::look::Look;\nuse crate::console::model::Model;"),
        ("src/console/view/dialog/mod.rs", "use super::super::text;\nmod tests { use super::super::theme; }"),
        ("src/backend/pod.rs", "mod tests { use super::super::ids::PodKey; }"),
        ("src/backend/etcd.rs", "use crate::proto::{etcdserverpb as pb, mvccpb};"),
        ("src/engine/mod.rs", "// crate::console is not for us\nconst A: &str = \"crate::sim\";"),
        ("src/main.rs", "use crate::sim::World;"),
    ];
    for (file, lines) in fine {
        assert_eq!(found(file, &format!("//! Room.\n\n{lines}\n")), "", "{file}");
    }
}

#[test]
fn forbidden_words_are_found_in_code_only() {
    for (file, line) in [
        ("src/console/pod.rs", "use tokio::time::sleep;"),
        ("src/backend/pod.rs", "fn f(c: ratatui::style::Color) {}"),
        ("src/console/update.rs", "let t = std::time::SystemTime::now();"),
        ("src/console/model.rs", "use crossterm::event::KeyEvent;"),
        ("src/console/view/mod.rs", "use kube::Client;"),
    ] {
        let all = found(file, &format!("//! Room.\n{line}\n"));
        assert!(all.contains(":2:") && all.contains("must not contain"), "{line}: {all:?}");
    }
    let harmless = "//! Room.\n// kube::Client\nconst A: &str = r#\"tokio::spawn \" x\"#; const B: char = '\"';\nfn g<'a>(_: &'a str) {} // tokio::\n";
    assert_eq!(found("src/backend/pod.rs", harmless), "");
    assert_eq!(found("src/console/keymap/mod.rs", "//! Keys.\nuse crossterm::event::KeyEvent;\n"), "");
}

#[test]
fn only_the_kinds_choose_by_kind() {
    for line in [
        "fn f() { match kind { Kind::Drain => 1, _ => 2 }; }",
        "fn f() { match (kind, 1) { (Kind::Drain, _) => 1, _ => 2 }; }",
        "fn f() -> bool { matches!(kind, Kind::Drain | Kind::Reboot) }",
        "fn f() -> bool { [Kind::Drain, Kind::Reboot].contains(&kind) }",
        "fn f() -> bool { kind == Kind::Drain || plan.kind == Kind::Reboot }",
    ] {
        let source = format!("//! X.\n{line}\n");
        assert!(found("src/engine/x.rs", &source).contains("src/engine/x.rs:2: chooses by"), "{line}");
        assert_eq!(found("crates/domain/src/kinds/x.rs", &source), "");
    }
    let fine = "//! X.\nfn f() -> bool { kind == Kind::Drain || kind.rules().reboots }\nfn g() { match a { b if b == Kind::Drain => 1, Step::Kind => 2 }; }\n";
    assert_eq!(found("src/engine/x.rs", fine), "");
}

#[test]
fn file_discipline_is_checked() {
    assert!(found("src/backend/pod.rs", "use std::fmt;\n").contains("does not begin"));
    assert!(
        found("tests/x.rs", "//! X.\n#[ignore = \"later\"]\nfn f() {}\n").contains("tests/x.rs:2: #[ignore")
    );
    assert!(found("src/engine/x.rs", "//! X.\n#[allow(dead_code)]\nfn f() {}\n").contains("#[allow("));
    assert!(found("src/engine/x.rs", &format!("//! X.\n{}", "\n".repeat(500))).contains("501 lines"));
    let long = format!("//! X.\nfn f(a: [u8; 3]) -> u8 {{\n{}}}\n", "    a();\n".repeat(59));
    assert!(found("src/engine/x.rs", &long).contains("src/engine/x.rs:2: fn f has 61 lines"));
    assert_eq!(found("src/engine/x.rs", &long.replacen("    a();\n", "", 1)), "");
}
