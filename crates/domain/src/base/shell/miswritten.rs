//! Detects configured commands that would exit 0, or do something else, without running what their author
//! wrote.
//!
//! A command is a list of arguments that no shell interprets. People write it as they would in a shell all
//! the same.

use super::placeholder;

/// Why a command does not, or may not, run as written, and how to correct it. It quotes no value, which could
/// be a secret.
#[derive(Debug, PartialEq, Eq)]
pub enum Mistake {
    Certain(String),
    Possible(String),
}

/// Programs that neither have a use for a shell operator nor pass one to a shell. For any other, that is
/// unknown.
const PLAIN_PROGRAMS: [&str; 13] = [
    "true",
    "test",
    "sync",
    "sleep",
    "cat",
    "curl",
    "kubectl",
    "ceph",
    "systemctl",
    "apt",
    "apt-get",
    "dnf",
    "yum",
];
/// The placeholders of local commands.
const PLACEHOLDERS: [&str; 3] = ["node", "address", "context"];
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];
/// The programs that run their arguments as a command, after options and variables.
const WRAPPERS: [&str; 4] = ["sudo", "doas", "env", "nohup"];

/// Returns the most serious mistake in `argv`, if any.
pub fn find_mistake(argv: &[String]) -> Option<Mistake> {
    let args: Vec<&str> = argv.iter().map(String::as_str).collect();
    if args.first().is_none_or(|program| program.trim().is_empty()) {
        return Some(Mistake::Certain("it is empty; specify the program and its arguments".to_owned()));
    }
    let found = [find_idle_program(&args), find_operator(&args), find_placeholder(&args)];
    found.into_iter().flatten().min_by_key(|mistake| matches!(mistake, Mistake::Possible(_)))
}
fn name_of(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Finds a shell operator that would be passed to the program as an argument.
fn find_operator(args: &[&str]) -> Option<Mistake> {
    let position = args.iter().position(|arg| matches!(*arg, "&&" | "||" | "|" | ";"))?;
    let before = &args[..position];
    let operator = args[position];

    // ssh and its relatives pass the rest of their arguments to a remote shell.
    let is_passed_on =
        before.iter().any(|arg| name_of(arg).contains("ssh") || matches!(*arg, "eval" | "-exec"));
    let is_separator = matches!(before.last(), Some(&("-F" | "-d" | "-t")));
    if is_passed_on || is_separator || position + 1 == args.len() {
        return None;
    }

    let why = format!("no shell interprets {operator}; use sh -c with a script");
    let is_prefix = |arg: &str| WRAPPERS.contains(&name_of(arg)) || arg.starts_with('-') || arg.contains('=');
    let program = before.iter().find(|arg| !is_prefix(arg));
    let is_plain = program.is_some_and(|program| PLAIN_PROGRAMS.contains(&name_of(program)));
    Some(if is_plain && !before.contains(&"--") { Mistake::Certain(why) } else { Mistake::Possible(why) })
}
/// Finds a name in braces that resembles a placeholder. It may also belong to a script's language.
fn find_placeholder(args: &[&str]) -> Option<Mistake> {
    for (_, name) in args.iter().flat_map(|arg| placeholder::find(arg)) {
        let normalized = name.trim().to_lowercase();
        let meant = match normalized.as_str() {
            "host" | "hostname" | "nodename" | "node_name" => "node",
            "ip" | "addr" => "address",
            "cluster" => "context",
            other => other,
        };
        if PLACEHOLDERS.contains(&meant) && meant != name {
            return Some(Mistake::Possible(format!(
                "{{{name}}} is not filled in; the placeholder is {{{meant}}}"
            )));
        }
    }
    None
}
/// Finds a shell or `env` that has nothing to run, and would succeed.
fn find_idle_program(args: &[&str]) -> Option<Mistake> {
    let (program, rest) = args.split_first()?;
    let program = name_of(program);
    if SHELLS.contains(&program) {
        return find_idle_shell(program, rest);
    }

    // `env -S` splits its value into a command.
    let splits = |arg: &&str| arg.starts_with("-S") || arg.starts_with("--split-string");
    if !WRAPPERS.contains(&program) || rest.iter().any(splits) {
        return None;
    }

    match rest.iter().position(|arg| !arg.starts_with('-') && !arg.contains('=')) {
        Some(start) => find_idle_program(&rest[start..]),
        None if program == "env" => Some(Mistake::Certain(
            "env has no program to run; give each argument as a separate string".to_owned(),
        )),
        None => None,
    }
}

fn find_idle_shell(shell: &str, args: &[&str]) -> Option<Mistake> {
    let mut operands = args;
    let mut has_script = false;
    while let Some(option) = operands.first().and_then(|arg| arg.strip_prefix(['-', '+'])) {
        let is_short = !option.starts_with('-');
        has_script |= is_short && option.contains('c');
        // An option such as `-o pipefail` has a value.
        let length = if is_short && option.contains(['o', 'O']) { 2 } else { 1 };
        operands = operands.get(length..).unwrap_or_default();
    }

    let Some((script, parameters)) = operands.split_first() else {
        return Some(Mistake::Certain(format!("{shell} has no script to run; add -c and the script")));
    };
    if !has_script {
        return None;
    }
    if script.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Some(Mistake::Certain(format!("the script of {shell} -c has no command")));
    }

    // The first parameter is only the script's name.
    let name = parameters.first().filter(|_| !may_read_parameters(script))?;
    let why = format!("{shell} -c runs only its first string; give the whole script as one");
    if SHELLS.contains(name) || matches!(*name, "_" | "-" | "--") {
        return (parameters.len() > 1).then_some(Mistake::Possible(why));
    }

    let is_split_into_lines = name.contains(char::is_whitespace);
    let is_split_into_words = !script.contains(|ch: char| ch.is_whitespace() || ch == '$');
    let only_sets_options = script.starts_with("set -") && !script.contains(['\n', ';', '&']);
    Some(if is_split_into_lines || is_split_into_words || only_sets_options {
        Mistake::Certain(why)
    } else {
        Mistake::Possible(why)
    })
}

fn may_read_parameters(script: &str) -> bool {
    let is_parameter = |rest: &str| {
        rest.trim_start_matches('{').starts_with(|ch: char| ch.is_ascii_digit() || "@*#!".contains(ch))
    };
    let reads_implicitly = |word: &str| matches!(word, "." | "source" | "eval" | "for" | "getopts");
    script.split('$').skip(1).any(is_parameter) || script.split_whitespace().any(reads_implicitly)
}
#[cfg(test)]
mod tests {
    use super::*;

    fn mistake(line: &str) -> Option<Mistake> {
        find_mistake(&crate::base::shell::split(line).expect("a command"))
    }

    #[test]
    fn only_warns_about_commands_that_may_be_correct() {
        for line in [
            "drain-osd {Node}",
            "ping '{ address }'",
            "ping {hostname}",
            "check ';' other",
            "expr a | b",
            "sh -c 'a b' name",
        ] {
            assert!(matches!(mistake(line), Some(Mistake::Possible(_))), "{line}");
        }
    }
    #[test]
    fn finds_commands_that_would_succeed_without_running() {
        for line in [
            "",
            "' '",
            "sh",
            "/bin/bash -e",
            "sh -c",
            "sh -c ''",
            "sh -ec '\n  # kubectl wait\n'",
            "bash -c kubectl wait --for=condition=Ready cluster/orders",
            "env",
            "env 'A=b check'",
            "sudo -n env 'DEBIAN_FRONTEND=noninteractive apt-get upgrade'",
            "sudo -n env A=b sh -c apt-get upgrade",
            "ceph health | grep OK",
            "sync && dnf upgrade",
            "bash -c 'set -e' 'test -e /absent'",
            "bash -euo pipefail -c 'cd $HOME' 'make check'",
        ] {
            assert!(matches!(mistake(line), Some(Mistake::Certain(_))), "{line}");
        }
    }

    #[test]
    fn accepts_commands_that_run_as_written() {
        for line in [
            "true",
            "sh check.sh -c",
            "sh -c 'a && b | c'",
            "sh -c check",
            "sh -c 'test -e \"$1\"' sh {node}",
            "sh -c '$0' true",
            "bash -euo pipefail -c 'a | b'",
            "bash -co pipefail 'a | b'",
            "sh -c 'echo ${NODE}'",
            "env A=b check --for=x",
            "env -u A check",
            "env -S 'A=b check'",
            "sudo -n env DEBIAN_FRONTEND=noninteractive apt-get -y upgrade",
            "sudo -u ops check",
            "ssh {node} a && b",
            "gcloud compute ssh {node} -- a | b",
            "kubectl get node {node} -o 'jsonpath={.spec}'",
            "jq '{name}'",
            "awk -F | 'BEGIN { exit 0 }'",
            "ansible -a '{{ node }}' all",
        ] {
            assert_eq!(mistake(line), None, "{line}");
        }
    }
}
