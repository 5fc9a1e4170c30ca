//! Parses the command line, accepting kubectl's flag syntax, and formats usage errors as one line with a suggestion.

use super::{Action, Cli};
use crate::domain::version::Version;
use crate::headless::notice;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgAction, Command, CommandFactory, FromArgMatches, ValueEnum};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

impl Cli {
    /// Builds the clap command, treating empty environment variables as unset.
    pub fn definition() -> Command {
        let unset = |arg: clap::Arg| {
            let variable = arg.get_env().and_then(std::env::var_os);
            if variable.is_some_and(|value| value.is_empty()) {
                arg.env(clap::builder::Resettable::Reset)
            } else {
                arg
            }
        };
        Self::command().mut_args(unset)
    }

    /// Parses `args`, which start with the program name.
    ///
    /// # Errors
    /// Fails if the arguments are invalid or request help.
    pub fn read(words: &[OsString]) -> Result<Self, clap::Error> {
        let mut command = Self::definition();
        let program = words.first().and_then(|word| Path::new(word).file_name());
        if program.is_some_and(|name| name.to_string_lossy().starts_with("kubectl-")) {
            command = command.bin_name("kubectl pitstop");
        }
        let is_odd = |word: &&str| word.starts_with(['\u{2013}', '\u{2014}', '\u{2212}']);
        if let Some(word) =
            words.iter().take_while(|word| *word != "--").filter_map(|word| word.to_str()).find(is_odd)
        {
            let meant = word.trim_start_matches(|letter: char| !letter.is_ascii_alphanumeric());
            let text = format!("{word} begins with a long dash: type --{meant}");
            return Err(command.error(ErrorKind::UnknownArgument, text));
        }
        let mut matches = command.try_get_matches_from_mut(known(words, &command))?;
        let cli = Self::from_arg_matches_mut(&mut matches)?;
        Ok(Self { command: cli.command.map(super::CliCommand::spelled_out), ..cli })
    }
}

/// Returns the long names of all boolean flags of `command` and its subcommands.
fn switches(command: &Command) -> BTreeSet<&str> {
    let is_switch = |arg: &&clap::Arg| matches!(arg.get_action(), ArgAction::SetTrue);
    let own = command.get_arguments().filter(is_switch).filter_map(clap::Arg::get_long);
    own.chain(command.get_subcommands().flat_map(switches)).collect()
}

/// Rewrites kubectl-style arguments into a form that clap accepts.
///
/// `--flag=true` becomes `--flag`. `--flag=false` removes any earlier `--flag` and adds `--no-flag` if that exists.
/// Deprecated flags are replaced with their current names.
fn known(words: &[OsString], command: &Command) -> Vec<OsString> {
    let switches = switches(command);
    let mut out: Vec<OsString> = Vec::with_capacity(words.len());
    let mut words = words.iter();
    for word in words.by_ref() {
        if word == "--" {
            out.push(word.clone());
            break;
        }
        // Accept `upgrade v1.35.1` without `--to`, as the console does.
        let is_version = |word: &OsString| {
            word.to_str().is_some_and(|word| word.starts_with('v') && word.parse::<Version>().is_ok())
        };
        if is_version(word)
            && out.iter().any(|word| word == "upgrade")
            && out.last().is_some_and(|last| last != "--to")
        {
            out.push("--to".into());
        }
        let typed = word.to_str().and_then(|word| word.strip_prefix("--")).unwrap_or_default();
        let (name, value) = typed.split_once('=').map_or((typed, None), |(name, value)| (name, Some(value)));
        let name = match name {
            "delete-local-data" => {
                notice("--delete-local-data is called --delete-emptydir-data now");
                "delete-emptydir-data"
            }
            name => name,
        };
        let flag = OsString::from(format!("--{name}"));
        match (switches.contains(name), value.map(truth)) {
            (true, None | Some(Some(true))) => out.push(flag),
            (true, Some(Some(false))) => {
                out.retain(|earlier| *earlier != flag);
                let opposite = format!("no-{name}");
                if switches.contains(opposite.as_str()) {
                    out.push(format!("--{opposite}").into());
                }
            }
            _ => out.push(word.clone()),
        }
    }
    out.extend(words.cloned());
    out
}

/// The spellings of `true` that kubectl accepts.
pub(super) const TRUE: [&str; 6] = ["1", "t", "T", "true", "TRUE", "True"];
/// The spellings of `false` that kubectl accepts.
pub(super) const FALSE: [&str; 6] = ["0", "f", "F", "false", "FALSE", "False"];

fn truth(value: &str) -> Option<bool> {
    TRUE.contains(&value).then_some(true).or(FALSE.contains(&value).then_some(false))
}

/// Parses a boolean flag value in any spelling that kubectl accepts.
pub(super) fn boolean(value: &str) -> Result<bool, String> {
    truth(value).ok_or_else(|| "write true or false".to_owned())
}

/// Formats a clap error as one line, with a suggestion if there is one and a pointer to `--help`.
pub fn sentence(error: &clap::Error, words: &[OsString]) -> String {
    let text = error.to_string();
    let first: Vec<&str> = text.split("\n\n").next().unwrap_or_default().split_whitespace().collect();
    let mut sentence = first.join(" ");
    if let Some(words) = advice(error) {
        sentence.push_str("; ");
        sentence.push_str(&words);
    }
    format!("{sentence} ({} --help lists what may be given)", called(words, error))
}

/// Returns the program name and the recognized subcommands in `args`, such as `pitstop runs show`.
fn called(words: &[OsString], error: &clap::Error) -> String {
    let unknown = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(word)) => word.as_str(),
        _ => "",
    };
    let (definition, mut names) = (Cli::command(), vec!["pitstop"]);
    let mut command = &definition;
    for word in words.iter().skip(1).take_while(|word| *word != unknown) {
        if let Some(found) = command.find_subcommand(word) {
            names.push(found.get_name());
            command = found;
        }
    }
    names.join(" ")
}

/// Suggests a fix for a usage error.
fn advice(error: &clap::Error) -> Option<String> {
    let one = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => Some(word.clone()),
        // clap lists the closest match last.
        Some(ContextValue::Strings(words)) => words.last().cloned(),
        _ => None,
    };
    let typed = one(ContextKind::InvalidArg).unwrap_or_default();
    if error.kind() == ErrorKind::UnknownArgument && matches!(typed.as_str(), "-A" | "--all-namespaces") {
        return Some("a node is in no namespace, and a drain moves the pods of all".to_owned());
    }
    let command = one(ContextKind::InvalidSubcommand).unwrap_or_default();
    if Action::from_str(&command, true).is_ok() {
        return Some(format!("write: {}", crate::cmd!("pitstop run {}", command)));
    }
    let meant = [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand, ContextKind::SuggestedValue];
    Some(format!("did you mean {}?", meant.into_iter().find_map(one)?))
}
