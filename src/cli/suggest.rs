//! Suggests a correction for a mistyped command, flag or value. It offers only what would work in that place.

use super::Action;
use crate::domain::base::typo::closest_matches;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, ValueEnum};
use std::ffi::OsString;
use std::fmt;

/// The shortest input that is taken for an abbreviation.
const MIN_PREFIX: usize = 3;

/// A correction of a usage error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Suggestion {
    /// The words of a command, without the program name.
    Command(Vec<String>),
    /// The long name of a flag.
    Flag(String),
    /// The flag exists, but was given before its command.
    MoveFlag,
    Value(String),
    /// The flag selects namespaces.
    NoNamespaces,
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(words) => write!(f, "did you mean {}?", crate::cmd!("pitstop {}", ..words)),
            Self::Flag(name) => write!(f, "did you mean --{name}?"),
            Self::MoveFlag => f.write_str("put it after the command"),
            Self::Value(value) => write!(f, "did you mean {value}?"),
            Self::NoNamespaces => {
                f.write_str("nodes are not namespaced; a drain evicts pods in all namespaces")
            }
        }
    }
}

/// A command line that could not be parsed.
pub(super) struct FailedLine<'a> {
    root: &'a Command,
    error: &'a clap::Error,
    /// The last command that was recognized.
    command: &'a Command,
    /// The names of the recognized commands, without the program name.
    pub(super) path: Vec<&'a str>,
    /// The kind of run, if the line specifies one.
    action: Option<Action>,
}

impl<'a> FailedLine<'a> {
    pub(super) fn new(root: &'a Command, error: &'a clap::Error, args: &[OsString]) -> Self {
        let unknown = context(error, ContextKind::InvalidSubcommand);
        let mut line = Self { root, error, command: root, path: Vec::new(), action: None };
        for arg in args.iter().skip(1).filter_map(|arg| arg.to_str()).take_while(|arg| Some(*arg) != unknown)
        {
            if let Some(found) = line.command.find_subcommand(arg) {
                line.path.push(found.get_name());
                line.command = found;
            }
            line.action = line.action.or(Action::from_str(arg, false).ok());
        }
        line
    }

    pub(super) fn suggest(&self) -> Option<Suggestion> {
        let error = self.error;
        let argument = context(self.error, ContextKind::InvalidArg);
        match (error.kind(), argument) {
            (ErrorKind::InvalidSubcommand, _) => {
                self.suggest_command(context(error, ContextKind::InvalidSubcommand)?)
            }
            (ErrorKind::InvalidValue, Some("<KIND>")) => {
                self.suggest_kind(context(error, ContextKind::InvalidValue)?)
            }
            (ErrorKind::UnknownArgument, Some("-A" | "--all-namespaces")) => Some(Suggestion::NoNamespaces),
            (ErrorKind::UnknownArgument, _) => self.suggest_flag(argument?.strip_prefix("--")?),
            _ => context(error, ContextKind::SuggestedValue).map(|value| Suggestion::Value(value.to_owned())),
        }
    }

    /// Finds the command whose last word resembles `input`, at any level.
    fn suggest_command(&self, input: &str) -> Option<Suggestion> {
        let mut commands = visible_commands(self.command, &self.path);
        commands.extend(visible_commands(self.root, &[]));
        commands.push(vec!["plan", "restore"]);
        let name = closest(input, commands.iter().filter_map(|words| words.last().copied()))?;
        let words = commands.iter().find(|words| words.last() == Some(&name))?;
        Some(Suggestion::Command(words.iter().copied().map(str::to_owned).collect()))
    }

    /// Corrects the `KIND` argument. The correction of a preview is always a preview.
    fn suggest_kind(&self, input: &str) -> Option<Suggestion> {
        let form = self.command.get_name();
        if form == "run" {
            return self.suggest_command(input);
        }
        let actions =
            Action::value_variants().iter().filter(|action| form == "plan" || action.can_be_simulated());
        let names: Vec<String> = actions.copied().map(Action::name).collect();
        let name = closest(input, names.iter().map(String::as_str))?;
        Some(Suggestion::Command(vec![form.to_owned(), name.to_owned()]))
    }

    fn suggest_flag(&self, input: &str) -> Option<Suggestion> {
        let is_form = self.command.get_arguments().any(|arg| arg.get_id() == "kind");
        let is_run = is_form || Action::from_str(self.command.get_name(), false).is_ok();
        let action = self.action.filter(|_| is_run);
        let applies = |arg: &&Arg| match (action, arg.get_long()) {
            (Some(action), Some(flag)) if !action.takes(flag) => action.accepts(flag),
            _ => !arg.is_hide_set(),
        };
        let global = self.root.get_arguments().filter(|arg| !arg.is_hide_set());
        let flags = self.command.get_arguments().filter(applies).chain(global);
        let names = flags.filter_map(Arg::get_long_and_visible_aliases).flatten();
        let name = closest(input, names.chain(["help"]))?;
        Some(if name == input { Suggestion::MoveFlag } else { Suggestion::Flag(name.to_owned()) })
    }
}

fn context(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(value) => Some(value),
        // clap lists the closest match last.
        ContextValue::Strings(values) => values.last().map(String::as_str),
        _ => None,
    }
}

/// Returns the words of every visible command and alias below `parent`, whose own words are `path`.
fn visible_commands<'a>(parent: &'a Command, path: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut commands = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        for name in command.get_name_and_visible_aliases() {
            let words = [path, &[name]].concat();
            commands.extend(visible_commands(command, &words));
            commands.push(words);
        }
    }
    commands
}

/// Returns the name that `input` misspells, or else the first one that it abbreviates.
fn closest<'a>(input: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let names: Vec<&str> = names.collect();
    let misspelled = closest_matches(input, names.iter().copied()).first().copied();
    misspelled.or_else(|| names.into_iter().find(|name| input.len() >= MIN_PREFIX && name.starts_with(input)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    fn split(line: &str) -> Vec<OsString> {
        format!("pitstop {line}").split_whitespace().map(OsString::from).collect()
    }

    fn suggest(line: &str) -> Option<Suggestion> {
        let args = split(line);
        let root = Cli::command();
        let error = Cli::parse_args(&args).expect_err(line);
        FailedLine::new(&root, &error, &args).suggest()
    }

    fn command(words: &str) -> Suggestion {
        Suggestion::Command(words.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn suggested_command_works() {
        for (line, expected, operands) in [
            ("restore", "plan restore", ""),
            ("run restor", "plan restore", ""),
            ("report", "runs report", ""),
            ("--context east reprot", "runs report", ""),
            ("run resume", "runs resume", "roll-"),
            ("runs shwo", "runs show", ""),
            ("runs reboot", "reboot", "w1"),
            ("simulat drain w1", "simulate", "drain w1"),
            ("powercycle w1", "power-cycle", "w1"),
            ("plan drian w1", "plan drain", "w1"),
            ("simulate rebot w1", "rehearse reboot", "w1"),
            ("snap", "snapshot", ""),
        ] {
            assert_eq!(suggest(line), Some(command(expected)), "{line}");
            assert!(Cli::parse_args(&split(&format!("{expected} {operands}"))).is_ok(), "{expected}");
        }
    }

    #[test]
    fn every_subcommand_is_found_without_its_parent() {
        for subcommand in Cli::command().find_subcommand("runs").unwrap().get_subcommands() {
            let name = subcommand.get_name();
            assert_eq!(suggest(name), Some(command(&format!("runs {name}"))));
        }
    }

    #[test]
    fn suggested_flag_applies() {
        let flag = |name: &str| Suggestion::Flag(name.to_owned());
        for (line, expected) in [
            ("plan drain w1 --ignore-daemonset", flag("ignore-daemonsets")),
            ("drain w1 --max-unavailble 2", flag("max-unavailable")),
            ("drain w1 --dry", flag("dry-run")),
            ("roll --all --keep-goin", flag("keep-going")),
            ("check --contxt east", flag("context")),
            ("--yes drain w1", Suggestion::MoveFlag),
            ("drain w1 -A", Suggestion::NoNamespaces),
            ("check -o jsno", Suggestion::Value("json".to_owned())),
        ] {
            assert_eq!(suggest(line), Some(expected), "{line}");
        }
    }

    #[test]
    fn nothing_is_suggested_that_would_be_refused_or_is_unrelated() {
        for line in [
            "drain w1 --keep-goin",
            "plan drain w1 --node-intervl 1m",
            "check --to x",
            "plan snapshot",
            "rehearse replce w1",
            "runer",
            "rollback",
        ] {
            assert_eq!(suggest(line), None, "{line}");
        }
    }
}
