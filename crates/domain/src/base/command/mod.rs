//! Builds every command that pitstop prints, so that it is safe to paste into a POSIX shell.
//!
//! [`cmd!`](crate::cmd) quotes each argument, keeps names that start with `-` from being parsed as options,
//! and adds the flags that select the cluster (see [`CommandTarget`]). `tests/architecture` rejects commands
//! formatted manually.

mod quote;
mod target;
#[cfg(test)]
pub(crate) mod tests;

pub use quote::quote;
pub use target::{CommandTarget, PinnedKubeconfig, TargetGuard};

use std::fmt::Display;

/// Builds a command line for the user to paste, as a `String`.
///
/// The template is trusted shell text. Each `{}` takes one argument: a `Display` value, `..list` for one word
/// per item, or `DrainOptions` for the flags of a drain. Do not quote placeholders. Other braces are literal.
/// Commands may be joined with `; `, ` | ` and ` && `, and may end with ` -- ARGS`, ` > FILE` or a comment. A
/// word that follows an option without `=` is taken as the option's value, so write operands before boolean
/// options.
///
/// ```text
/// cmd!("kubectl -n {} delete pdb {}", key.namespace, key.name)
/// cmd!("pitstop uncordon {}", ..nodes)
/// ```
#[macro_export]
macro_rules! cmd {
    (@build $template:literal [$($done:expr),*]) => {{
        const {
            let arguments: &[&str] = &[$(stringify!($done)),*];
            assert!($crate::base::command::placeholders($template) == arguments.len(), "wrong number of arguments");
        }
        $crate::base::command::render($template, &[$($done),*])
    }};
    (@build $template:literal [$($done:expr),*] ..$list:expr $(, $($rest:tt)*)?) => {
        $crate::cmd!(@build $template [$($done,)* $crate::base::command::Argument::list($list)] $($($rest)*)?)
    };
    (@build $template:literal [$($done:expr),*] $value:expr $(, $($rest:tt)*)?) => {
        $crate::cmd!(@build $template [$($done,)* $crate::base::command::Argument::from(&$value)] $($($rest)*)?)
    };
    ($template:literal $(, $($rest:tt)*)?) => {
        $crate::cmd!(@build $template [] $($($rest)*)?)
    };
}

/// The value of one placeholder in a command template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Argument {
    /// Untrusted values. Each becomes one quoted word.
    Values(Vec<String>),
    /// Options that are already quoted.
    Options(String),
}

impl Argument {
    /// Creates an argument that expands to one word per item.
    pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> Self {
        Self::Values(items.into_iter().map(|item| item.to_string()).collect())
    }
}

impl<T: Display + ?Sized> From<&T> for Argument {
    fn from(value: &T) -> Self {
        Self::list([value])
    }
}

/// A constant message that contains a command. It is built on each use, because the command depends on the
/// current target.
#[derive(Debug, Clone, Copy)]
pub struct LazyText(pub fn() -> String);

impl_display!(LazyText, |text| "{}", (text.0)());

impl From<LazyText> for String {
    fn from(text: LazyText) -> Self {
        (text.0)()
    }
}

/// Counts the `{}` placeholders in a template.
pub const fn placeholders(template: &str) -> usize {
    let bytes = template.as_bytes();
    let mut at = 1;
    let mut count = 0;
    while at < bytes.len() {
        if bytes[at - 1] == b'{' && bytes[at] == b'}' {
            count += 1;
        }
        at += 1;
    }
    count
}

/// The templates for which the console has a command, each with that command.
pub const CONSOLE_COMMANDS: [(&str, &str); 8] = [
    ("kubectl describe node {}", ":describe {}"),
    ("pitstop check", ":check"),
    ("pitstop defrag", ":defrag"),
    ("pitstop drain {}", ":drain {}"),
    ("pitstop reboot {}", ":reboot {}"),
    ("pitstop replace {}", ":replace {}"),
    ("pitstop snapshot", ":snapshot"),
    ("pitstop uncordon {}", ":uncordon {}"),
];

/// A command of the console takes at most one name, and no shell reads it.
fn console_command(template: &str, arguments: &[Argument]) -> Option<String> {
    let (_, command) = CONSOLE_COMMANDS.iter().find(|(equivalent, _)| *equivalent == template)?;
    match arguments {
        [] => Some((*command).to_owned()),
        [Argument::Values(names)] if names.len() == 1 => Some(command.replace("{}", &names[0])),
        _ => None,
    }
}

type Arguments<'a> = std::slice::Iter<'a, Argument>;

/// Fills in a template that is only known at run time, such as one from a table. Prefer [`cmd!`](crate::cmd),
/// which describes the syntax and checks the number of arguments.
pub fn render(template: &str, arguments: &[Argument]) -> String {
    let target = CommandTarget::current();
    if target.is_console
        && let Some(command) = console_command(template, arguments)
    {
        return command;
    }

    let mut arguments = arguments.iter();
    let mut line = String::new();
    let mut rest = template;
    while let Some((at, separator)) = find_first(rest, &["; ", " | ", " && "]) {
        line += &simple_command(&rest[..at], &mut arguments, &target);
        line += separator;
        rest = &rest[at + separator.len()..];
    }
    line + simple_command(rest, &mut arguments, &target).as_str()
}

/// Builds a command that runs `script` on `host`. Values in the script must already be quoted for the remote
/// shell.
pub fn ssh_script(host: impl Display, script: &str) -> String {
    format!("{} {}", cmd!("ssh {}", host), quote(script))
}

fn find_first<'a>(text: &str, patterns: &[&'a str]) -> Option<(usize, &'a str)> {
    patterns.iter().filter_map(|pattern| Some((text.find(pattern)?, *pattern))).min()
}

/// Renders one program with its arguments.
fn simple_command(template: &str, arguments: &mut Arguments<'_>, target: &CommandTarget) -> String {
    let end = find_first(template, &[" -- ", " > ", " #"]).map_or(template.len(), |(at, _)| at);
    let (head, tail) = template.split_at(template[..end].trim_end().len());
    let parts: Vec<&str> = head.split(' ').collect();
    let mut words = match parts.as_slice() {
        ["ssh", host, remote @ ..] => ssh_args(host, remote, arguments),
        _ => local_args(&parts, arguments, target),
    };
    let has_separator = words.iter().any(|word| word == "--");
    for part in tail.split(' ').skip(1).filter(|part| !(has_separator && *part == "--")) {
        words.extend(expand(part, arguments, |value| quote(value)).into_iter().map(|word| word.text));
    }
    words.join(" ")
}

/// `ssh` joins the words after the host and passes them to a second shell, so their values are quoted twice.
fn ssh_args(host: &str, remote: &[&str], arguments: &mut Arguments<'_>) -> Vec<String> {
    let mut words = vec!["ssh".to_owned()];
    for host in expand(host, arguments, |value| quote(value)) {
        words.extend(host.looks_like_option.then(|| "--".to_owned()));
        words.push(host.text);
    }
    for part in remote {
        words.extend(expand(part, arguments, |value| quote(quote(value))).into_iter().map(|word| word.text));
    }
    words
}

/// Adds the target's flags. An operand that looks like an option, and every operand after it, moves behind
/// `--`.
fn local_args(parts: &[&str], arguments: &mut Arguments<'_>, target: &CommandTarget) -> Vec<String> {
    let mut words = Vec::<String>::new();
    let mut operands = Vec::new();
    let mut expects_value = false;
    for part in parts {
        for word in expand(part, arguments, |value| quote(value)) {
            let is_value = std::mem::take(&mut expects_value) && !word.is_option;
            match words.last_mut() {
                Some(option) if is_value && word.looks_like_option && option.starts_with("--") => {
                    *option = format!("{option}={}", word.text);
                }
                _ if is_value || word.is_option => words.push(word.text),
                _ if word.looks_like_option || !operands.is_empty() => operands.push(word.text),
                _ => words.push(word.text),
            }
        }
        expects_value = part.len() > 1 && part.starts_with('-') && !part.contains('=');
    }

    let (context, files) = target.flags_for(parts);
    // The context comes first, so that a wrapped or truncated line is never a complete command for another
    // cluster. kubectl rejects flags before the name of a plugin.
    let at = if matches!(parts, ["kubectl", "cnpg", ..]) { 2 } else { words.len().min(1) };
    words.splice(at..at, context);
    words.extend(files);
    words.extend((!operands.is_empty()).then(|| "--".to_owned()));
    words.extend(operands);
    words
}

/// One word of a rendered command.
struct Word {
    text: String,
    /// The template made it an option.
    is_option: bool,
    /// It starts with a `-` that came from an untrusted value.
    looks_like_option: bool,
}

/// Expands one space-separated part of a template.
fn expand(part: &str, arguments: &mut Arguments<'_>, escape: fn(&str) -> String) -> Vec<Word> {
    if part == "{}" {
        let word = |value: &String| Word {
            text: escape(value),
            is_option: false,
            looks_like_option: value.starts_with('-'),
        };
        return match arguments.next() {
            Some(Argument::Values(values)) => values.iter().map(word).collect(),
            Some(Argument::Options(text)) if !text.is_empty() => {
                vec![Word { text: text.clone(), is_option: true, looks_like_option: false }]
            }
            Some(Argument::Options(_)) | None => Vec::new(),
        };
    }

    let mut pieces = part.split("{}");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    let mut looks_like_option = false;
    for piece in pieces {
        if let Some(Argument::Values(values)) = arguments.next() {
            let value = values.join(",");
            looks_like_option |= text.is_empty() && value.starts_with('-');
            text += &escape(&value);
        }
        text += piece;
    }
    vec![Word { text, is_option: part.starts_with('-'), looks_like_option }]
}
