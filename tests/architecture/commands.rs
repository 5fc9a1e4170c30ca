//! Printed `pitstop`, `kubectl`, `ssh` and `scp` commands must be built with `cmd!`, which quotes them and
//! adds `--context`.

use crate::source::Source;
use clap::CommandFactory as _;

const KUBECTL_VERBS: &str = "annotate apply auth cnpg config cordon create debug delete describe drain edit events exec \
    get label logs patch port-forward replace rollout run scale set taint top uncordon version wait";

/// Subcommands that use no cluster, so they may be constant text.
const OFFLINE: [&str; 7] = ["demo", "sim", "replay", "options", "completions", "man", "--help"];

/// Literals that are not printed commands, by path prefix and text.
const EXEMPT: [(&str, &str); 17] = [
    // Templates that are passed to `command::render`.
    ("crates/domain/src/base/command/mod.rs", "\"kubectl "),
    ("crates/domain/src/base/command/mod.rs", "\"pitstop "),
    ("crates/domain/src/run/kinds", "\"kubectl "),
    ("crates/domain/src/run/kinds", "\"pitstop "),
    ("src/output/closing.rs", "\"pitstop "),
    ("crates/domain/src/cluster/mark.rs", " NODE"),
    ("crates/domain/src/cluster/operators/table.rs", "\"kubectl "),
    // Prose that refers to a command by name.
    ("crates/domain/src/run/kinds/reboot.rs", "with pitstop roll NODE..."),
    ("crates/domain/src/health/upgrade/failures.rs", "(pitstop plan replace)"),
    ("crates/domain/src/health/upgrade/failures.rs", "run pitstop check to diagnose"),
    ("crates/backend/src/kube/client/api_error.rs", "pitstop runs the plugin without"),
    ("crates/backend/src/host/ssh/ssh_config.rs", "ssh -G "),
    ("src/commands/compare/mod.rs", "written by pitstop capture"),
    ("src/config/diagnostics.rs", "pitstop info --sample-config"),
    ("crates/console/src", "kubectl debug"),
    ("src/tui", "kubectl debug"),
    ("src/commands/watch/probes.rs", "written by pitstop watch --baseline"),
];

/// Literals in which a placeholder after a program name is not an argument.
const LABELS: [&str; 4] = [
    "\"pitstop {context}\"",
    "by pitstop {} (format",
    "; pitstop {program}, PID",
    "kubelet and kubectl {target}",
];

/// Returns true if the text contains a program name followed by a subcommand, an option or a placeholder.
fn contains_command(text: &str, subcommands: &[String]) -> bool {
    let separates = |ch: char| ch.is_whitespace() || "\"`(),;:".contains(ch);
    ["pitstop ", "kubectl ", "ssh ", "scp "].into_iter().any(|program| {
        text.match_indices(program).any(|(at, _)| {
            let rest = &text[at + program.len()..];
            let next = rest.split(separates).next().unwrap_or_default();
            let is_subcommand = match program {
                "pitstop " if OFFLINE.contains(&next) => return rest.contains('{'),
                "pitstop " => subcommands.iter().any(|name| name == next),
                "kubectl " => KUBECTL_VERBS.split(' ').any(|verb| verb == next),
                _ => next.contains('@'),
            };
            let starts_word = !text[..at].ends_with(|ch: char| ch.is_alphanumeric() || "-_./=".contains(ch));
            starts_word && (is_subcommand || next.starts_with(['-', '{']))
        })
    })
}

fn violations(source: &Source, subcommands: &[String]) -> Vec<String> {
    if !source.is_product() {
        return Vec::new();
    }

    let is_exempt = |text: &str| {
        EXEMPT.iter().any(|(path, fragment)| source.file.starts_with(path) && text.contains(fragment))
            || LABELS.iter().any(|label| text.contains(label))
    };
    let problems = source.literals.iter().filter_map(|literal| {
        let problem = if literal.is_template {
            has_quoted_placeholder(&literal.text).then_some("do not quote placeholders")
        } else {
            (contains_command(&literal.text, subcommands) && !is_exempt(&literal.text))
                .then_some("build this command with cmd!")
        };
        Some(format!("{}: {}: {}", literal.line, problem?, literal.text))
    });
    problems.collect()
}

/// Quotes around a placeholder would cancel the quotes of its value.
fn has_quoted_placeholder(template: &str) -> bool {
    let template = &template[1..template.len() - 1];
    ['\'', '"']
        .into_iter()
        .any(|quote| template.split(quote).skip(1).step_by(2).any(|quoted| quoted.contains("{}")))
}

fn subcommands() -> Vec<String> {
    pitstop::cli::Cli::command().get_subcommands().map(|command| command.get_name().to_owned()).collect()
}

#[test]
fn printed_commands_use_the_builder() {
    let subcommands = subcommands();
    crate::enforce(|source| violations(source, &subcommands));
}

#[test]
fn hand_formatted_commands_are_detected() {
    let subcommands = subcommands();
    let count = |source: &str| {
        violations(&Source::parse("src/new.rs", &format!("fn f() {{ {source} }}")), &subcommands).len()
    };
    for source in [
        r#"format!("undo it: pitstop uncordon {node}")"#,
        r#"hint("run pitstop defrag, then retry")"#,
        r#"format!("kubectl -n {namespace} get pods")"#,
        r#"format!("(kubectl delete node {})", node)"#,
        r#"format!("ssh {node} true")"#,
        r#"format!("pitstop replay {file}")"#,
        r#"cmd!("kubectl patch pdb {} -p '{}'", name, patch)"#,
        "format!(\"then run pitstop \\\n    upgrade\")",
    ] {
        assert_eq!(count(source), 1, "{source}");
    }

    for source in ["crate::cmd!(\n\"ssh {} true\", node)", r#""pitstop is ending; try `pitstop demo`""#] {
        assert_eq!(count(source), 0, "{source}");
    }
}
