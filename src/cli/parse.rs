//! Parses the command line, accepting kubectl's flag syntax, and formats usage errors as one line with a
//! suggestion.

use super::Cli;
use super::applicability::{RunLine, SYNONYMS};
use super::suggest::FailedLine;
use crate::domain::Version;
use clap::error::ErrorKind;
use clap::{ArgAction, Command, CommandFactory, FromArgMatches};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

impl Cli {
    /// Builds the clap command with its full help, treating empty environment variables as unset.
    pub fn build_command() -> Command {
        let ignore_empty_env = |arg: clap::Arg| {
            let variable = arg.get_env().and_then(std::env::var_os);
            if variable.is_some_and(|value| value.is_empty()) {
                arg.env(clap::builder::Resettable::Reset)
            } else {
                arg
            }
        };
        super::help::annotate(Self::command().mut_args(ignore_empty_env), "pitstop")
    }

    /// Parses `args`, which start with the program name.
    ///
    /// # Errors
    /// Fails if the arguments are invalid, limit the run in a way that does not apply to it, or request help.
    pub fn parse_args(args: &[OsString]) -> Result<Self, clap::Error> {
        let mut command = super::help::condense(Self::build_command());
        let program = args.first().and_then(|arg| Path::new(arg).file_name());
        if program.is_some_and(|name| name.to_string_lossy().starts_with("kubectl-")) {
            command = command.bin_name("kubectl pitstop");
        }

        let has_unicode_dash = |arg: &&str| arg.starts_with(['\u{2013}', '\u{2014}', '\u{2212}']);
        if let Some(arg) =
            args.iter().take_while(|arg| *arg != "--").filter_map(|arg| arg.to_str()).find(has_unicode_dash)
        {
            let flag = arg.trim_start_matches(|ch: char| !ch.is_ascii_alphanumeric());
            let text = format!("{arg} starts with a Unicode dash; use --{flag}");
            return Err(command.error(ErrorKind::UnknownArgument, text));
        }

        let args = rename_synonym(normalize_args(args, &command), &command);
        let mut matches = command.try_get_matches_from_mut(args)?;
        let checked = RunLine::find(&command, &matches).map(|line| line.check()).transpose();
        let unused =
            checked.map_err(|text| command.error(ErrorKind::ArgumentConflict, text))?.unwrap_or_default();
        let job_args = super::detach::job_args(&command, &matches, &unused);

        let cli = Self::from_arg_matches_mut(&mut matches)?;
        let mut command = cli.command.map(super::CliCommand::expand_shorthand);
        match &mut command {
            Some(super::CliCommand::Run(args)) => args.detach.job_args = job_args,
            // Its first argument is `plan` itself.
            Some(super::CliCommand::Plan(args)) => args.run_args = job_args.into_iter().skip(1).collect(),
            _ => {}
        }
        Ok(Self { command, unused, ..cli })
    }
}

/// Returns the long names of all boolean flags of `command` and its subcommands.
fn boolean_flags(command: &Command) -> BTreeSet<&str> {
    let is_switch = |arg: &&clap::Arg| matches!(arg.get_action(), ArgAction::SetTrue);
    let flags = command.get_arguments().filter(is_switch).filter_map(clap::Arg::get_long);
    flags.chain(command.get_subcommands().flat_map(boolean_flags)).collect()
}

/// Rewrites kubectl-style arguments into a form that clap accepts.
///
/// `--flag=true` becomes `--flag`. `--flag=false` removes any earlier `--flag` and adds `--no-flag` if that
/// exists. `-v` with a number is kubectl's log level, not `--verbose`.
fn normalize_args(args: &[OsString], command: &Command) -> Vec<OsString> {
    let booleans = boolean_flags(command);
    let mut out: Vec<OsString> = Vec::with_capacity(args.len());
    let mut args = args.iter().peekable();
    while let Some(arg) = args.next() {
        if arg == "--" {
            out.push(arg.clone());
            break;
        }

        let is_level = |text: &str| text.parse::<u8>().is_ok();
        let level = match arg.to_str().and_then(|arg| arg.strip_prefix("-v")) {
            Some("") => {
                args.next_if(|next| next.to_str().is_some_and(is_level)).and_then(|next| next.to_str())
            }
            rest => rest.map(|rest| rest.trim_start_matches('=')).filter(|rest| is_level(rest)),
        };

        if let Some(level) = level {
            out.push(format!("--v={level}").into());
            continue;
        }

        // Accept `upgrade v1.35.1` without `--to`, as the console does.
        let is_version = |arg: &OsString| {
            arg.to_str().is_some_and(|arg| arg.starts_with('v') && arg.parse::<Version>().is_ok())
        };
        if is_version(arg)
            && out.iter().any(|arg| arg == "upgrade")
            && out.last().is_some_and(|last| last != "--to" && last != "--to-version")
        {
            out.push("--to".into());
        }

        let long = arg.to_str().and_then(|arg| arg.strip_prefix("--")).unwrap_or_default();
        let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
        let flag = OsString::from(format!("--{name}"));
        match (booleans.contains(name), value.map(match_bool)) {
            (true, None | Some(Some(true))) => out.push(flag),
            (true, Some(Some(false))) => {
                out.retain(|earlier| *earlier != flag);
                let opposite = format!("no-{name}");
                if booleans.contains(opposite.as_str()) {
                    out.push(format!("--{opposite}").into());
                }
            }
            _ => out.push(arg.clone()),
        }
    }

    out.extend(args.cloned());
    out
}

/// Gives `--parallel` or `--max-unavailable` the name that the kind of run declares, unless both were given.
///
/// They cannot be aliases, because `run` and `plan` parse both, and only one of them takes a percentage.
fn rename_synonym(args: Vec<OsString>, command: &Command) -> Vec<OsString> {
    let end = args.iter().position(|arg| arg == "--").unwrap_or(args.len());
    let find = |name: &str| -> Vec<usize> {
        let is_named = |arg: &str| arg.strip_prefix("--").and_then(|arg| arg.split('=').next()) == Some(name);
        (0..end).filter(|index| args[*index].to_str().is_some_and(is_named)).collect()
    };

    let [first, second] = SYNONYMS;
    let (given, other) = match (find(first).is_empty(), find(second).is_empty()) {
        (false, true) => (first, second),
        (true, false) => (second, first),
        _ => return args,
    };

    let mut renamed = args.clone();
    let mut without = args.clone();
    for index in find(given).into_iter().rev() {
        let arg = args[index].to_string_lossy();
        renamed[index] = arg.replacen(given, other, 1).into();
        let length = if arg.contains('=') { 1 } else { 2 };
        without.drain(index..without.len().min(index + length));
    }

    let mut command = command.clone();
    let Ok(matches) = command.try_get_matches_from_mut(without) else { return args };
    let takes_other = RunLine::find(&command, &matches).is_some_and(|line| line.action.takes(other));
    if takes_other { renamed } else { args }
}

/// The spellings of `true` that kubectl accepts.
pub(super) const TRUE: [&str; 6] = ["1", "t", "T", "true", "TRUE", "True"];
/// The spellings of `false` that kubectl accepts.
pub(super) const FALSE: [&str; 6] = ["0", "f", "F", "false", "FALSE", "False"];

fn match_bool(value: &str) -> Option<bool> {
    TRUE.contains(&value).then_some(true).or(FALSE.contains(&value).then_some(false))
}

/// Parses a boolean flag value in any spelling that kubectl accepts.
pub(super) fn parse_bool(value: &str) -> Result<bool, String> {
    match_bool(value).ok_or_else(|| "must be true or false".to_owned())
}

/// Formats a clap error as one line, with a suggestion if there is one and a pointer to `--help`.
pub fn format_usage_error(error: &clap::Error, args: &[OsString]) -> String {
    let text = error.to_string();
    let first: Vec<&str> = text.split("\n\n").next().unwrap_or_default().split_whitespace().collect();
    let mut message = first.join(" ");
    let root = Cli::command();
    let line = FailedLine::new(&root, error, args);
    if let Some(suggestion) = line.suggest() {
        message.push_str(&format!("; {suggestion}"));
    }
    format!("{message} (see {} --help)", [&["pitstop"][..], line.path.as_slice()].concat().join(" "))
}

/// Returns whether `args` select JSON output, even if they cannot be parsed.
pub fn requests_json(args: &[OsString]) -> bool {
    let args: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).take_while(|arg| *arg != "--").collect();
    args.iter().any(|arg| matches!(*arg, "-ojson" | "-o=json" | "--output=json"))
        || args.windows(2).any(|pair| matches!(pair, ["-o" | "--output", "json"]))
}
