//! The conventions for names, sizes and attributes, and the listings that show the design.

use crate::source::{self, Source};
use clap::CommandFactory as _;
use std::collections::BTreeSet;

/// Comment lines and blank lines do not count.
const MAX_FILE_LINES: usize = 500;
const MAX_FUNCTION_LINES: usize = 120;
const MAX_TOP_LEVEL_MODULES: usize = 12;

fn violations(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    if !source.text.starts_with("//!") {
        found.push("1: begin with a //! that states the file's purpose".to_owned());
    }
    if source::root().join(&source.file).with_extension("").is_dir() {
        found.push("1: a module with children is the mod.rs of its directory".to_owned());
    }
    if source.module.last().is_some_and(|name| name.ends_with("_tests")) {
        found.push("1: unit tests belong in the module's tests.rs or tests/".to_owned());
    }

    let lines =
        source.text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count();
    if lines > MAX_FILE_LINES {
        found.push(format!("1: {lines} lines, more than {MAX_FILE_LINES}"));
    }

    for length in source.function_lengths.iter().filter(|length| length.value > MAX_FUNCTION_LINES) {
        found.push(format!(
            "{}: a function of {} lines, more than {MAX_FUNCTION_LINES}",
            length.line, length.value
        ));
    }

    for attribute in &source.attributes {
        let advice = match attribute.value.as_str() {
            // One includes generated code, and the other is outside the workspace.
            _ if source.file.starts_with("crates/etcd-api/src") || source.file.starts_with("tests/fuzz") => {
                continue;
            }
            "allow" | "ignore" => "fix the cause, or expect it with a reason",
            "path" => "put the file where its module's name implies",
            _ => continue,
        };
        found.push(format!("{}: #[{}]: {advice}", attribute.line, attribute.value));
    }
    found
}

/// Returns the names of the modules at `depth` in the module paths of the files under `dir`.
fn modules(dir: &str, depth: usize) -> BTreeSet<String> {
    let sources = source::all().iter().filter(|source| source.file.starts_with(dir));
    sources.filter_map(|source| source.module.get(depth).cloned()).collect()
}

#[test]
fn files_follow_the_conventions() {
    crate::enforce(violations);
}

#[test]
fn each_command_has_one_module() {
    let cli = pitstop::cli::Cli::command();
    let commands = cli.get_subcommands().map(|command| command.get_name().replace('-', "_"));
    assert_eq!(modules("src/commands", 1), commands.collect());
}

#[test]
fn manual_lists_the_top_level_modules() {
    let page = std::fs::read_to_string(source::root().join("docs/architecture.md")).unwrap();
    for name in ["domain", "engine", "console"] {
        let mut found = modules(&format!("crates/{name}/src"), 0);
        assert!(found.len() <= MAX_TOP_LEVEL_MODULES, "{name}: {found:?}");
        found.retain(|module| !["macros", "samples", "testing"].contains(&module.as_str()));

        let (_, section) = page.split_once(&format!("## The {name}\n")).unwrap();
        let listing = section.split("```").nth(1).unwrap();
        let listed = listing.lines().filter_map(|line| Some(line.split_once("/ ")?.0.to_owned()));
        assert_eq!(found, listed.collect(), "{name}");
    }
}

#[test]
fn each_violation_is_detected() {
    let function = |lines: usize| format!("//! X.\nimpl A {{ fn f() {{\n{}}} }}", "a();\n".repeat(lines - 2));
    for (file, text, expected) in [
        ("src/x.rs", "use std::fmt;", 1),
        ("src/cli.rs", "//! X.", 1),
        ("src/x_tests.rs", "//! X.", 1),
        ("src/x.rs", "//! X.\n#[path = \"y.rs\"] mod z;", 1),
        ("src/x.rs", "//! X.\n#![allow(dead_code)]", 1),
        ("tests/x.rs", "//! X.\n#[ignore = \"later\"] fn f() {}", 1),
        ("src/x.rs", &format!("//! X.\n{}", "use a;\n".repeat(MAX_FILE_LINES + 1)), 1),
        ("src/x.rs", &function(MAX_FUNCTION_LINES + 1), 1),
        ("src/x.rs", &function(MAX_FUNCTION_LINES), 0),
    ] {
        assert_eq!(violations(&Source::parse(file, text)).len(), expected, "{file}: {text}");
    }
}
