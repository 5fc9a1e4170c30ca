//! Detects configured commands that would exit 0, or do something else, without running what their author wrote.
//!
//! A command is a list of arguments that no shell interprets. People write it as they would in a shell all the same.

/// The placeholders of local commands.
const PLACEHOLDERS: [&str; 3] = ["node", "address", "context"];
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];
/// The programs that run their arguments as a command, after options and variables.
const WRAPPERS: [&str; 4] = ["sudo", "doas", "env", "nohup"];

/// Explains why `argv` would not run as written, and how to correct it. Returns `None` if no mistake is evident.
///
/// The explanation quotes no value, because arguments may contain secrets.
pub fn find_mistake(argv: &[String]) -> Option<String> {
    let args: Vec<&str> = argv.iter().map(String::as_str).collect();
    if args.first().is_none_or(|program| program.trim().is_empty()) {
        return Some("it is empty; specify the program and its arguments".to_owned());
    }
    find_operator(&args).or_else(|| find_placeholder(&args)).or_else(|| find_idle_program(&args))
}

fn name_of(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Finds a shell operator that would be passed to the program as an argument.
fn find_operator(args: &[&str]) -> Option<String> {
    // ssh and its relatives pass the rest of their arguments to a remote shell.
    let mut local = args.iter().take_while(|arg| !name_of(arg).contains("ssh") && **arg != "eval");
    let operator = local.find(|arg| matches!(**arg, "&&" | "||" | "|"))?;
    Some(format!("no shell interprets {operator}, so what follows would never run; use sh -c with a script"))
}

/// Finds a placeholder that would be passed on literally, because of its case or of spaces.
fn find_placeholder(args: &[&str]) -> Option<String> {
    for arg in args {
        for (start, _) in arg.match_indices('{') {
            let Some((name, _)) = arg[start + 1..].split_once('}') else { continue };
            let meant = PLACEHOLDERS.into_iter().find(|known| name.trim().eq_ignore_ascii_case(known));
            let is_shell_variable = arg[..start].ends_with('$');
            if let Some(meant) = meant.filter(|meant| *meant != name && !is_shell_variable) {
                return Some(format!("{{{name}}} is not a placeholder; use {{{meant}}}"));
            }
        }
    }
    None
}

/// Finds a shell or `env` that has nothing to run, and would succeed.
fn find_idle_program(args: &[&str]) -> Option<String> {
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
        None if program == "env" => {
            Some("env has no program to run; give each argument as a separate string".to_owned())
        }
        None => None,
    }
}

fn find_idle_shell(shell: &str, args: &[&str]) -> Option<String> {
    let is_script_flag = |arg: &&str| !arg.starts_with("--") && arg.contains('c');
    let (options, operands) = args.split_at(args.iter().take_while(|arg| arg.starts_with('-')).count());
    let Some((script, parameters)) = operands.split_first() else {
        return Some(format!("{shell} has no script to run; add -c and the script"));
    };
    // After an option with a value, such as `-o pipefail`, the position of the script is not evident.
    if options.iter().any(|arg| arg.ends_with('o')) || !options.iter().any(is_script_flag) {
        return None;
    }
    if script.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Some(format!("the script of {shell} -c has no command"));
    }
    let is_one_word = !script.contains(|ch: char| ch.is_whitespace() || ch == '$');
    if is_one_word && !parameters.is_empty() {
        return Some(format!(
            "{shell} -c would ignore all but its first word; give the script as one string"
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_mistake(line: &str) -> bool {
        find_mistake(&crate::shell::split(line).expect("a command")).is_some()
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
            "drain-osd {Node}",
            "ping '{ address }'",
        ] {
            assert!(is_mistake(line), "{line}");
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
        ] {
            assert!(!is_mistake(line), "{line}");
        }
    }
}
