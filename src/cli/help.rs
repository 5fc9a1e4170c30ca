//! Adds descriptions, examples and exit codes to the help of each command.
//!
//! The text is in `help.txt`. `== COMMAND` starts a command's entry with an optional description, and `-- TITLE` starts a
//! section. An empty section repeats the first one with the same title.

use clap::{Arg, Command};

const TEXT: &str = include_str!("help.txt");

/// The global flags that `-h` lists. `--help` lists all of them.
const COMMON_FLAGS: [&str; 4] = ["verbose", "read_only", "context", "kubeconfig"];

/// The additional help of one command.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub description: &'static str,
    /// The title and preformatted body of each section.
    pub sections: Vec<(&'static str, &'static str)>,
}

impl Entry {
    /// Returns the entry for a command such as `pitstop runs show`, which is empty if there is none.
    pub(super) fn find(path: &str) -> Self {
        let mut entries = TEXT.split("== ").filter_map(|entry| entry.split_once('\n'));
        let Some((_, text)) = entries.find(|(name, _)| *name == path) else { return Self::default() };
        let description = text.split("-- ").next().unwrap_or_default().trim();
        let resolve = |(title, body): (&'static str, &'static str)| {
            let first = || sections(TEXT).find(|(other, _)| *other == title).map_or(body, |(_, body)| body);
            (title, if body.is_empty() { first() } else { body })
        };
        Self { description, sections: sections(text).map(resolve).collect() }
    }
}

fn sections(text: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = text.split("== ").flat_map(|entry| entry.split("-- ").skip(1));
    sections.filter_map(|section| section.split_once('\n')).map(|(title, body)| (title, body.trim_end()))
}

/// Adds the help text to `command`, whose full name is `path`, and to its subcommands.
pub(super) fn annotate(mut command: Command, path: &str) -> Command {
    let Entry { description, sections } = Entry::find(path);
    if let Some(about) = command.get_about().filter(|_| !description.is_empty()).map(ToString::to_string) {
        command = command.long_about(format!("{about}\n\n{description}"));
    }
    let style = *command.get_styles().get_header();
    let sections: Vec<String> =
        sections.iter().map(|(title, body)| format!("{style}{title}:{style:#}\n{body}")).collect();
    let shorten = |arg: Arg| {
        let is_rare = arg.is_global_set() && !COMMON_FLAGS.contains(&arg.get_id().as_str());
        // Man pages omit the short description of a flag that is hidden from the short help.
        match arg.get_long_help().or(arg.get_help()).filter(|_| is_rare).cloned() {
            Some(help) => arg.hide_short_help(true).long_help(help),
            None => arg,
        }
    };
    command.after_help(sections.join("\n\n")).mut_args(shorten).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        annotate(subcommand, &path)
    })
}
