//! The manual's commands, flags, flag values and environment variables still exist.

use crate::samples::{assert_compatible, pinned};
use clap::{Command, CommandFactory};
use pitstop::cli::Cli;
use std::collections::BTreeSet;

/// Returns what a command accepts: `--flag`, `-f`, `--flag=VALUE`, `env NAME` and `argument VALUE`.
fn accepted(command: &Command) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for arg in command.get_arguments() {
        let values = arg.get_possible_values();
        let values: Vec<&str> = values.iter().flat_map(|value| value.get_name_and_aliases()).collect();
        for long in arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default()) {
            names.insert(format!("--{long}"));
            names.extend(values.iter().map(|value| format!("--{long}={value}")));
        }
        let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
        names.extend(shorts.map(|short| format!("-{short}")));
        names.extend(arg.get_env().map(|name| format!("env {}", name.display())));
        if arg.is_positional() {
            names.extend(values.iter().map(|value| format!("argument {value}")));
        }
    }
    names
}

#[test]
fn commands_and_flags() {
    let mut root = Cli::command();
    root.build();

    let mut problems = Vec::new();
    for section in pinned("command-line") {
        let mut path = section.heading.split(' ').skip(1);
        match path.try_fold(&root, |command, name| command.find_subcommand(name)) {
            Some(command) => {
                let names = accepted(command);
                problems.extend(section.missing(|line| names.contains(line)));
            }
            None => problems.push(format!("{}: no such command", section.heading)),
        }
    }
    assert_compatible(&problems);
}
