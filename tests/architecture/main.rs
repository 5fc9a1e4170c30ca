//! Checks the manifests and source text for layering violations, forbidden dependencies and size limits.
//!
//! Cargo enforces the boundaries between crates, so only their manifests are checked here. Within a crate, the console's
//! state must not import its view or read a clock, headless commands must not use the terminal UI, and the engine's layers
//! import only downward.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod lexer;
mod literals;
mod wording;

use lexer::{is_ident_char, strip_comments_and_literals, tokenize};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Comment lines do not count.
const MAX_FILE_LINES: usize = 500;
const MAX_FUNCTION_LINES: usize = 120;

/// The source directories of the product, without the simulator and generated code.
const PRODUCT_DIRS: [&str; 6] = [
    "src",
    "crates/backend/src",
    "crates/console/src",
    "crates/domain/src",
    "crates/engine/src",
    "crates/rows/src",
];

/// An architectural layer, with the layers it may import and the identifiers it must not use.
struct Layer {
    name: &'static str,
    imports: &'static [&'static str],
    forbidden: &'static [&'static str],
}

const fn layer(
    name: &'static str,
    imports: &'static [&'static str],
    forbidden: &'static [&'static str],
) -> Layer {
    Layer { name, imports, forbidden }
}

/// The layering rules. A forbidden pattern that ends in `::` names a crate and also matches `use name;`.
const LAYERS: [Layer; 5] = [
    layer("core", &[], &["Instant::now", "SystemTime", "crossterm::"]),
    layer("view", &["core"], &["Instant::now", "SystemTime"]),
    layer("tui", &["core", "root", "headless"], &[]),
    layer("headless", &["root"], &["ratatui::", "crossterm::"]),
    layer("root", &["core", "tui", "headless"], &[]),
];

/// The engine's top-level modules, lowest first.
const ENGINE_LAYERS: [&str; 8] = ["setup", "store", "context", "check", "step", "plan", "run", "session"];

/// Returns one message for each import of a higher layer, or of a name that does not show its layer.
fn check_engine_layering(file: &Path, code: &str) -> Vec<String> {
    let rank =
        |path: &[String]| ENGINE_LAYERS.iter().position(|layer| path.first().is_some_and(|it| it == layer));
    let (name, module) = (file.display(), module_path(file));
    let Some(own) = rank(&module) else {
        let is_root = module.first().is_none_or(|it| it == "macros" || it == "testing");
        return if is_root { Vec::new() } else { vec![format!("{name}: belongs to no layer")] };
    };
    // Unit tests may use any layer to set up their fixtures.
    if module.iter().any(|part| part.ends_with("tests")) {
        return Vec::new();
    }
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut violations = Vec::new();
    for (line, path) in find_imports(file, code) {
        if path != ["cmd"] && rank(&path).is_none_or(|other| other > own) {
            violations.push(format!(
                "{name}:{line}: {} must not import {}",
                ENGINE_LAYERS[own],
                path.join("::")
            ));
        }
    }
    violations
}

/// Returns the layer of a module path in the crate that contains `file`.
fn layer_of(file: &Path, path: &[String]) -> &'static str {
    let segment = |index: usize| path.get(index).map_or("", String::as_str);
    match (file.starts_with("crates/console"), segment(0), segment(1)) {
        (true, "view", _) => "view",
        (true, ..) | (false, "console", _) => "core",
        (false, "tui", _) => "tui",
        (false, "commands", "headless") => "headless",
        (false, ..) => "root",
    }
}

/// Returns the module path of a file within its crate.
fn module_path(file: &Path) -> Vec<String> {
    let file = file.with_extension("");
    let below_src = file.iter().skip_while(|part| *part != "src").skip(1);
    let mut path: Vec<String> = below_src.map(|part| part.to_string_lossy().into_owned()).collect();
    if matches!(path.last().map(String::as_str), Some("mod" | "lib" | "main")) {
        path.pop();
    }
    path
}

/// Parses the `use` tree or plain path at `pos` and appends each path, resolved against `base`, to `found`.
fn parse_use_tree(
    tokens: &[(usize, String)],
    pos: &mut usize,
    base: &[String],
    found: &mut Vec<Vec<String>>,
) {
    let mut path = base.to_vec();
    while let Some((_, token)) = tokens.get(*pos) {
        match token.as_str() {
            "super" => {
                path.pop();
            }
            "self" => {}
            "{" => {
                *pos += 1;
                while let Some((_, token)) = tokens.get(*pos) {
                    match token.as_str() {
                        "}" => break,
                        "," => *pos += 1,
                        _ => parse_use_tree(tokens, pos, &path, found),
                    }
                }
                *pos += 1;
                return;
            }
            name if name.starts_with(is_ident_char) => path.push(name.to_owned()),
            _ => *pos += 1,
        }
        if tokens.get(*pos).is_some_and(|(_, token)| token.starts_with(is_ident_char)) {
            *pos += 1;
        }
        if tokens.get(*pos).is_some_and(|(_, token)| token == "::") {
            *pos += 1;
            continue;
        }
        // A rename with `as` also ends the path.
        while tokens.get(*pos).is_some_and(|(_, token)| token == "as" || token == "_") {
            *pos += 1;
        }
        break;
    }
    found.push(path);
}

/// Returns every path that starts with `crate` or `super`, with its line number.
fn find_imports(file: &Path, code: &str) -> Vec<(usize, Vec<String>)> {
    let tokens = tokenize(code);
    let mut module = module_path(file);
    let (mut depth, mut inner) = (0_usize, Vec::new());
    let mut found = Vec::new();
    let mut pos = 0;
    while let Some((line, token)) = tokens.get(pos) {
        let follows = |text: &str| tokens.get(pos + 1).is_some_and(|(_, token)| token == text);
        match token.as_str() {
            "mod" if tokens.get(pos + 2).is_some_and(|(_, token)| token == "{") => {
                module.push(tokens[pos + 1].1.clone());
                inner.push(depth);
                pos += 2;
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
                pos += usize::from(token == "crate") * 2;
                let mut use_paths = Vec::new();
                parse_use_tree(&tokens, &mut pos, &base, &mut use_paths);
                found.extend(use_paths.into_iter().map(|path| (*line, path)));
                continue;
            }
            _ => {}
        }
        pos += 1;
    }
    found
}

/// Returns the line number, name and length of each function that exceeds the length limit.
fn find_long_functions(code: &str) -> Vec<(usize, String, usize)> {
    let tokens = tokenize(code);
    let mut long = Vec::new();
    for (pos, pair) in tokens.windows(2).enumerate() {
        let [(line, keyword), (_, name)] = pair else { continue };
        if keyword != "fn" || !name.starts_with(is_ident_char) {
            continue;
        }
        let (mut parens, mut depth) = (0_i32, 0_i32);
        for (end, token) in &tokens[pos..] {
            match token.as_str() {
                "(" | "[" => parens += 1,
                ")" | "]" => parens -= 1,
                ";" if parens == 0 && depth == 0 => break,
                "{" => depth += 1,
                "}" => depth -= 1,
                _ => continue,
            }
            if token == "}" && depth == 0 && parens == 0 {
                let length = end - line + 1;
                if length > MAX_FUNCTION_LINES {
                    long.push((*line, name.clone(), length));
                }
                break;
            }
        }
    }
    long
}

/// Returns the number of the first line of stripped code that contains `pattern` at the start of an identifier.
fn find_forbidden(code: &str, pattern: &str) -> Option<usize> {
    let krate = pattern.strip_suffix("::");
    code.lines()
        .position(|line| {
            let plain = krate.is_some_and(|name| line.trim() == format!("use {name};"));
            plain
                || line.match_indices(pattern).any(|(pos, _)| {
                    let before = &line[..pos];
                    !(before.ends_with(is_ident_char) || krate.is_some() && before.ends_with("::"))
                })
        })
        .map(|pos| pos + 1)
}

/// Returns the lines that branch on a run's `Kind` with a `match`, a `matches!` or an explicit set of kinds.
fn find_kind_patterns(code: &str) -> Vec<usize> {
    let tokens = tokenize(code);
    let is = |pos: usize, text: &str| tokens.get(pos).is_some_and(|(_, token)| token == text);
    let mut found = Vec::new();
    for pos in (1..tokens.len()).filter(|pos| is(*pos, "Kind") && is(pos + 1, "::")) {
        let is_or = |pos: usize| is(pos, "|") && !is(pos + 1, "|") && !is(pos - 1, "|");
        let mut after = pos + 3;
        while is(after, ")") || is(after, "_") || is(after, ",") {
            after += 1;
        }
        let is_arm = is(after, "=") && is(after + 1, ">");
        // `== Kind::A =>` is a match guard, not a pattern.
        let is_compared = is(pos - 1, "=");
        let is_listed = is(pos + 3, "]") && is(pos + 5, "contains");
        let is_kind = |pos: usize| is(pos, "Kind") && is(pos - 1, "=");
        let other = (pos + 5..tokens.len())
            .find(|pos| !(is(*pos, ".") || is(*pos, "=") || tokens[*pos].1.starts_with(char::is_lowercase)));
        let is_either = is_compared && is(pos + 3, "|") && other.is_some_and(is_kind);
        if is_or(pos - 1) || is_or(pos + 3) || is_arm && !is_compared || is_listed || is_either {
            found.push(tokens[pos].0);
        }
    }
    found.dedup();
    found
}

/// Returns one message for each rule that the file violates.
fn check_file(file: &Path, source: &str) -> Vec<String> {
    let name = file.display();
    let mut violations = Vec::new();
    if !source.trim_start().starts_with("//!") {
        violations.push(format!("{name}: does not begin with a //! that says what it is for"));
    }
    let lines = source.lines().filter(|line| !line.trim_start().starts_with("//")).count();
    if lines > MAX_FILE_LINES {
        violations.push(format!("{name}: {lines} lines, more than {MAX_FILE_LINES}"));
    }
    let code = strip_comments_and_literals(source);
    let generated = file == Path::new("crates/etcd-api/src/lib.rs");
    for pattern in ["#[allow(", "#![allow(", "#[ignore"] {
        if let Some(line) = code.lines().position(|line| line.contains(pattern)).filter(|_| !generated) {
            violations
                .push(format!("{name}:{}: {pattern}: fix the cause, or expect it with a reason", line + 1));
        }
    }
    for (line, function, length) in find_long_functions(&code) {
        violations
            .push(format!("{name}:{line}: fn {function} has {length} lines, more than {MAX_FUNCTION_LINES}"));
    }
    if file.starts_with("src") || file.starts_with("crates/console") {
        violations.extend(check_layering(file, &code));
    }
    if file.starts_with("crates/engine/src") {
        violations.extend(check_engine_layering(file, &code));
    }
    let is_gate = file == Path::new("crates/engine/src/step/clearance.rs");
    if !is_gate && PRODUCT_DIRS.iter().any(|dir| file.starts_with(dir)) && code.contains("Clearance::issue") {
        violations.push(format!("{name}: only step/clearance.rs may issue a Clearance"));
    }
    let is_kinds_module =
        file.starts_with("crates/domain/src/run/kinds") || file.starts_with("crates/engine/src/plan/kinds");
    if !is_kinds_module && PRODUCT_DIRS.iter().any(|dir| file.starts_with(dir)) {
        let message = "chooses by the kind of a run: ask its rules (crates/domain/src/run/kinds)";
        violations
            .extend(find_kind_patterns(&code).into_iter().map(|line| format!("{name}:{line}: {message}")));
    }
    violations
}

fn check_layering(file: &Path, code: &str) -> Vec<String> {
    let name = file.display();
    let layer_name = layer_of(file, &module_path(file));
    let Some(layer) = LAYERS.iter().find(|layer| layer.name == layer_name) else {
        return vec![format!("{name}: belongs to no layer")];
    };
    let mut violations = Vec::new();
    for (line, path) in find_imports(file, code) {
        let other = layer_of(file, &path);
        if other != layer_name && !layer.imports.contains(&other) {
            violations
                .push(format!("{name}:{line}: {layer_name} must not import {other} ({})", path.join("::")));
        }
    }
    for pattern in layer.forbidden {
        // Key events reach the core as crossterm types, but only through the keymap.
        if *pattern == "crossterm::" && file.starts_with("crates/console/src/input/keymap") {
            continue;
        }
        if let Some(line) = find_forbidden(code, pattern) {
            violations.push(format!("{name}:{line}: {layer_name} must not contain {pattern}"));
        }
    }
    violations
}

fn collect_sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.to_string_lossy().ends_with(".generated.rs")
        {
            found.push(path);
        }
    }
}

#[test]
fn source_files_follow_architecture_rules() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    for dir in
        ["src", "tests", "benches", "crates"].map(|dir| root.join(dir)).iter().filter(|dir| dir.is_dir())
    {
        collect_sources(dir, &mut files);
    }
    files.sort();
    assert!(files.len() > 30, "only {} files found under {}", files.len(), root.display());
    let mut report = String::new();
    for path in &files {
        let source = std::fs::read_to_string(path).unwrap();
        for violation in check_file(path.strip_prefix(root).unwrap(), &source) {
            writeln!(report, "{violation}").unwrap();
        }
    }
    assert!(report.is_empty(), "\n{report}");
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
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("crates/{name}/Cargo.toml"));
        let manifest: toml::Table = std::fs::read_to_string(path).unwrap().parse().unwrap();
        let dependencies = manifest["dependencies"].as_table().unwrap();
        let found: Vec<&str> = dependencies.keys().filter_map(|key| key.strip_prefix("pitstop-")).collect();
        assert_eq!(found, internal, "{name}");
        assert!(!forbidden.iter().any(|key| dependencies.contains_key(*key)), "{name}");
    }
}

fn violations_in(file: &str, source: &str) -> String {
    check_file(Path::new(file), source).join("\n")
}

#[test]
fn detects_forbidden_import_in_any_form() {
    let cases = [
        ("crates/console/src/update/mod.rs", "use crate::view::theme::Theme;"),
        ("crates/console/src/update/mod.rs", "fn f() { crate::view::draw(); }"),
        ("crates/console/src/update/keys.rs", "use super::super::view::Theme;"),
        ("crates/console/src/model/mod.rs", "mod tests { use super::super::view::Theme; }"),
        ("crates/console/src/model/mod.rs", "use crate::{msg::Msg, view::{text, theme}};"),
        ("src/output/mod.rs", "use crate::console::model::Model;"),
        ("src/output/mod.rs", "pub use crate::tui::Shell;"),
    ];
    for (file, line) in cases {
        let violations = violations_in(file, &format!("//! Module.\n\n{line}\n"));
        assert!(
            violations.contains(":3:") && violations.contains("must not import"),
            "{file}: {line}: {violations:?}"
        );
    }
}

#[test]
fn accepts_allowed_imports() {
    let allowed = [
        ("crates/console/src/view/nodes.rs", "use super::theme::Theme;\nuse crate::model::Model;"),
        (
            "crates/console/src/view/dialog/mod.rs",
            "use super::super::text;\nmod tests { use super::super::theme; }",
        ),
        ("crates/console/src/model/mod.rs", "// crate::view\nconst A: &str = \"crate::view\";"),
        ("src/output/mod.rs", "use crate::engine::Run;"),
        ("src/main.rs", "use crate::sim::World;"),
    ];
    for (file, lines) in allowed {
        assert_eq!(violations_in(file, &format!("//! Module.\n\n{lines}\n")), "", "{file}");
    }
}

#[test]
fn detects_forbidden_identifiers_only_in_code() {
    for (file, line) in [
        ("src/output/mod.rs", "fn f(c: ratatui::style::Color) {}"),
        ("crates/console/src/update/mod.rs", "let t = std::time::SystemTime::now();"),
        ("crates/console/src/model/mod.rs", "use crossterm::event::KeyEvent;"),
        ("crates/console/src/view/mod.rs", "let t = Instant::now();"),
    ] {
        let violations = violations_in(file, &format!("//! Module.\n{line}\n"));
        assert!(
            violations.contains(":2:") && violations.contains("must not contain"),
            "{line}: {violations:?}"
        );
    }
    let harmless = "//! Module.\n// SystemTime\nconst A: &str = r#\"Instant::now \" x\"#; const B: char = '\"';\nfn g<'a>(_: &'a str) {} // crossterm::\n";
    assert_eq!(violations_in("crates/console/src/model/mod.rs", harmless), "");
    assert_eq!(
        violations_in(
            "crates/console/src/input/keymap/mod.rs",
            "//! Keys.\nuse crossterm::event::KeyEvent;\n"
        ),
        ""
    );
}

#[test]
fn detects_branching_on_kind_outside_kinds_modules() {
    for line in [
        "fn f() { match kind { Kind::Drain => 1, _ => 2 }; }",
        "fn f() { match (kind, 1) { (Kind::Drain, _) => 1, _ => 2 }; }",
        "fn f() -> bool { matches!(kind, Kind::Drain | Kind::Reboot) }",
        "fn f() -> bool { [Kind::Drain, Kind::Reboot].contains(&kind) }",
        "fn f() -> bool { kind == Kind::Drain || plan.kind == Kind::Reboot }",
    ] {
        let source = format!("//! X.\n{line}\n");
        assert!(
            violations_in("crates/engine/src/step/x.rs", &source)
                .contains("crates/engine/src/step/x.rs:2: chooses by"),
            "{line}"
        );
        assert_eq!(violations_in("crates/domain/src/run/kinds/x.rs", &source), "");
    }
    let allowed = "//! X.\nfn f() -> bool { kind == Kind::Drain || kind.rules().reboots }\nfn g() { match a { b if b == Kind::Drain => 1, Step::Kind => 2 }; }\n";
    assert_eq!(violations_in("crates/engine/src/step/x.rs", allowed), "");
}

#[test]
fn detects_missing_docs_suppressions_and_size_violations() {
    assert!(violations_in("crates/backend/src/pod.rs", "use std::fmt;\n").contains("does not begin"));
    assert!(
        violations_in("tests/x.rs", "//! X.\n#[ignore = \"later\"]\nfn f() {}\n")
            .contains("tests/x.rs:2: #[ignore")
    );
    assert!(
        violations_in("crates/engine/src/step/x.rs", "//! X.\n#[allow(dead_code)]\nfn f() {}\n")
            .contains("#[allow(")
    );
    assert!(
        violations_in("crates/engine/src/step/x.rs", &format!("//! X.\n{}", "\n".repeat(501)))
            .contains("501 lines")
    );
    let long = format!("//! X.\nfn f(a: [u8; 3]) -> u8 {{\n{}}}\n", "    a();\n".repeat(119));
    assert!(
        violations_in("crates/engine/src/step/x.rs", &long)
            .contains("crates/engine/src/step/x.rs:2: fn f has 121 lines")
    );
    assert_eq!(violations_in("crates/engine/src/step/x.rs", &long.replacen("    a();\n", "", 1)), "");
}

#[test]
fn engine_layers_import_only_downward() {
    let count = |file: &str, code: &str| {
        check_engine_layering(&Path::new("crates/engine/src").join(file), code).len()
    };
    assert_eq!(
        count("step/drain.rs", "use crate::{context::StepContext, step::lock};\nuse super::gates;"),
        0
    );
    assert_eq!(count("step/drain.rs", "use crate::{plan::kinds, setup::text};"), 1);
    assert_eq!(count("store/lock.rs", "fn f() { super::super::run::driver::start(); }"), 1);
    assert_eq!(count("setup/text.rs", "use crate::Run;"), 1);
    assert_eq!(count("stray.rs", ""), 1);
}
