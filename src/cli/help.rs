//! Adds descriptions, examples and exit codes to the help of each command, and lays it out for a terminal.
//!
//! The text is in `help.txt`. `== COMMAND` starts a command's entry with an optional description, and
//! `-- TITLE` starts a section. An empty section repeats the first one with the same title.

use super::Cli;
use super::applicability::belongs_to_a_command;
use clap::{Arg, Command};

const TEXT: &str = include_str!("help.txt");

/// The headings and commands of the main help, most important first.
pub const COMMAND_GROUPS: [(&str, &[&str]); 7] = [
    ("Core tasks", &["reboot", "watch", "resolve"]),
    ("Everyday", &["check", "nodes", "plan", "cordon", "uncordon", "drain", "roll", "runs", "demo"]),
    ("Preparation", &["rehearse", "explain", "capture", "sim"]),
    ("Machines", &["upgrade", "replace", "power-cycle", "power-off"]),
    ("etcd", &["snapshot", "defrag"]),
    ("Migration", &["compare", "move"]),
    ("Setup and support", &["info", "options", "completions", "man", "replay"]),
];
/// The commands of the other groups are only named.
const DESCRIBED_GROUPS: usize = 2;

const GLOBAL_FLAGS_NOTE: &str = "For global flags such as --context and --read-only, run pitstop options.";

/// The additional help of one command.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub description: &'static str,
    /// The title and preformatted body of each section.
    pub sections: Vec<(&'static str, &'static str)>,
}

impl Entry {
    /// Returns the entry for a command such as `pitstop runs show`, which is empty if there is none.
    pub(crate) fn find(path: &str) -> Self {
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
    command.after_help(sections.join("\n\n")).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        annotate(subcommand, &path)
    })
}

/// Lays out the annotated help of `root` for `--help`. Man pages and completions use it unchanged.
pub(super) fn condense(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let template = format!(
        "{{before-help}}{{usage-heading}} {{usage}}\n\n{}{style}Options:{style:#}\n{{options}}{{after-help}}",
        list_commands(&root)
    );
    condense_command(root).help_template(template)
}

/// Lists the commands under the headings of their groups.
fn list_commands(root: &Command) -> String {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = String::new();
    let (described, named) = COMMAND_GROUPS.split_at(DESCRIBED_GROUPS);
    for (title, names) in described {
        text.push_str(&format!("{header}{title}:{header:#}\n"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let aliases: String =
                command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")).collect();
            text.push_str(&format!("  {literal}{name:width$}{literal:#}  {about}{aliases}\n"));
        }
        text.push('\n');
    }

    text.push_str(&format!("{header}More commands, each with --help:{header:#}\n"));
    for (title, names) in named {
        text.push_str(&format!("  {title:19}{literal}{}{literal:#}\n", names.join(", ")));
    }
    text + "\n"
}

/// Limits the help of `command` and its subcommands to their own flags, in one layout for `-h` and `--help`.
///
/// clap spaces out every flag if anything has a long description, so none may remain.
fn condense_command(command: Command) -> Command {
    let about = command.get_long_about().or(command.get_about()).cloned().unwrap_or_default();
    let sections = command.get_after_help().cloned().unwrap_or_default();
    let has_kind = command.get_arguments().any(|arg| arg.get_id() == "kind");
    let condense_arg = |arg: Arg| {
        let is_listed_elsewhere =
            arg.is_global_set() || has_kind && arg.get_long().is_some_and(belongs_to_a_command);
        if is_listed_elsewhere { arg.hide(true) } else { inline_values(arg) }
    };

    command
        .long_about(None::<&str>)
        .before_help(about)
        .after_help(format!("{}\n\n{GLOBAL_FLAGS_NOTE}", sections.ansi()))
        .help_template("{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}")
        .mut_args(condense_arg)
        .mut_subcommands(condense_command)
}

/// Replaces the list of an argument's values and their descriptions with their names.
fn inline_values(arg: Arg) -> Arg {
    let values = arg.get_possible_values();
    if arg.is_hide_possible_values_set() || values.iter().all(|value| value.get_help().is_none()) {
        return arg;
    }
    let names: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
    let help = format!("{} [values: {}]", arg.get_help().cloned().unwrap_or_default(), names.join(", "));
    arg.help(help).hide_possible_values(true)
}

/// Renders the output of `pitstop options`.
pub fn render_global_flags() -> String {
    let template = "Every command accepts these flags:\n\n{options}";
    let root = Cli::build_command().disable_help_flag(true).disable_version_flag(true);
    root.help_template(template).render_help().to_string()
}
