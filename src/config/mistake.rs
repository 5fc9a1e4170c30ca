//! Turns TOML parse errors into actionable messages.

use crate::domain::decode::stray;
use crate::domain::report::{FailureKind, Report};
use crate::domain::typo::question;
use std::path::Path;

/// The names of the tables under `[cluster.X]`.
const PARTS: [&str; 13] = [
    "etcd",
    "ssh",
    "reboot",
    "replace",
    "upgrade",
    "around",
    "command",
    "bmc",
    "snapshot",
    "timing",
    "window",
    "probe",
    "component",
];

/// User-facing replacements for the Rust type names in serde's messages.
const TYPES: [(&str, &str); 5] = [
    ("expected a sequence", "expected a list: [ … ]"),
    ("expected u16", "expected a whole number"),
    ("expected u32", "expected a whole number"),
    ("expected u64", "expected a whole number"),
    ("expected struct", "expected a table:"),
];

/// Converts a TOML error to a `Failure` with the file, line, cause and a suggested fix.
pub(super) fn explain(text: &str, path: &Path, error: &toml::de::Error) -> Report {
    let start = error.span().map_or(0, |span| span.start.min(text.len()));
    let number = text.as_bytes()[..start].split(|byte| *byte == b'\n').count();
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let message =
        TYPES.iter().fold(error.message().trim_end().replace('\n', " "), |text, (type_name, words)| {
            text.replace(type_name, words)
        });
    let report =
        |message: &str| Report::new(FailureKind::Local, format!("{}:{number}: {message}", path.display()));
    if let Some(words) = stray(line) {
        return report(&words);
    }
    let is_misplaced = message.starts_with("unknown field") || message.starts_with("invalid type: map");
    if let Some(better) = dotted(line).filter(|_| is_misplaced) {
        return report(&message).hint(format!("a name with dots needs quotes: {better}"));
    }
    if let Some((typed, meant)) = misspelt(&message) {
        return report(&format!("there is no key {typed}: {meant}"));
    }
    report(&message).hint("the sample configuration lists every key: pitstop info --sample-config")
}

/// Extracts the unknown key from a serde message, along with a suggestion based on the valid keys that the message
/// lists.
fn misspelt(message: &str) -> Option<(&str, String)> {
    let mut names = message.strip_prefix("unknown field")?.split('`').skip(1).step_by(2);
    let typed = names.next()?;
    Some((typed, question(typed, names)?))
}

/// Returns `line` with its dotted context or key name quoted, or `None` if it has no unquoted dotted name.
fn dotted(line: &str) -> Option<String> {
    let line = line.trim();
    if let Some(path) = line.strip_prefix("[cluster.").and_then(|rest| rest.split(']').next()) {
        let names: Vec<&str> = path.split('.').collect();
        let end =
            names.iter().rposition(|name| PARTS.contains(name)).filter(|at| *at > 0).unwrap_or(names.len());
        let below: String = names[end..].iter().map(|name| format!(".{name}")).collect();
        let is_plain = end > 1 && !path.contains(['"', '\'']);
        return is_plain.then(|| format!("[cluster.\"{}\"{below}]", names[..end].join(".")));
    }
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    let is_plain = name.contains('.') && !name.contains(['"', '\'', '[', '#']);
    is_plain.then(|| format!("\"{name}\" = {}", value.trim()))
}

#[cfg(test)]
mod tests {
    use crate::config::parse;
    use std::path::Path;

    #[test]
    fn the_cause_of_a_mistake_is_told() {
        for (text, line, words) in [
            ("theme = “dark”\n", 1, "“ is a curly quote"),
            ("theme = ‘dark’\n", 1, "‘ is a curly quote"),
            ("[cluster.\"*\".ssh]\nuser\u{a0}= \"ops\"\n", 2, "no-break space"),
            (
                "[cluster.prod.k8s.example.org.ssh]\nuser = \"ops\"\n",
                1,
                "[cluster.\"prod.k8s.example.org\".ssh]",
            ),
            (
                "[cluster.k8s.example.org]\nmaintenance_namespace = \"x\"\n",
                1,
                "[cluster.\"k8s.example.org\"]",
            ),
            (
                "[cluster.x.ssh.addresses]\nn1.example.org = \"10.0.0.1\"\n",
                2,
                "\"n1.example.org\" = \"10.0.0.1\"",
            ),
            ("```toml\ntheme = \"dark\"\n```\n", 1, "without the lines of ```"),
            ("# “quoted”\nthemes = 1\n", 2, "there is no key themes: did you mean theme?"),
            ("colour = 1\n", 1, "--sample-config"),
        ] {
            let error = parse(text, Path::new("c.toml")).expect_err(text).line();
            assert!(
                error.starts_with(&format!("c.toml:{line}: ")) && error.contains(words),
                "{text}: {error}"
            );
        }
    }
}
