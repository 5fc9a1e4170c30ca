//! Turns TOML parse errors into actionable messages.

use crate::domain::base::decode::diagnose_paste_artifact;
use crate::domain::base::typo::did_you_mean;
use crate::domain::{Failure, FailureKind};
use std::path::Path;

/// The names of the tables under `[cluster.X]`.
const CLUSTER_SUBTABLES: &[&str] = &[
    "etcd",
    "ssh",
    "hosts",
    "reboot",
    "replace",
    "move",
    "upgrade",
    "around",
    "command",
    "bmc",
    "snapshot",
    "timing",
    "window",
    "health_check",
    "monitoring",
    "probe",
    "component",
];

/// User-facing replacements for the Rust type names in serde's messages.
const TYPE_DESCRIPTIONS: [(&str, &str); 5] = [
    ("expected a sequence", "expected an array"),
    ("expected u16", "expected a non-negative integer"),
    ("expected u32", "expected a non-negative integer"),
    ("expected u64", "expected a non-negative integer"),
    ("expected struct", "expected a table:"),
];

/// Converts a TOML error to a `Failure` with the file, line, cause and a suggested fix.
pub(super) fn explain_error(text: &str, path: &Path, error: &toml::de::Error) -> Failure {
    let start = error.span().map_or(0, |span| span.start.min(text.len()));
    let line_number = text.as_bytes()[..start].split(|byte| *byte == b'\n').count();
    let line = text.lines().nth(line_number - 1).unwrap_or_default();
    let message = TYPE_DESCRIPTIONS
        .iter()
        .fold(error.message().trim_end().replace('\n', " "), |text, (type_name, description)| {
            text.replace(type_name, description)
        });

    let failure = |message: &str| {
        Failure::new(FailureKind::Local, format!("{}:{line_number}: {message}", path.display()))
    };
    if let Some(description) = diagnose_paste_artifact(line) {
        return failure(&description);
    }

    let is_misplaced = message.starts_with("unknown field") || message.starts_with("invalid type: map");
    let is_malformed = toml::from_str::<toml::Table>(line).is_err() && line.trim_start().starts_with('[');
    if let Some(quoted) = quote_names(line).filter(|_| is_misplaced || is_malformed) {
        let hint = "quote names that contain anything but letters, digits, - and _";
        return failure(&message).with_hint(format!("{hint}: {quoted}"));
    }
    if let Some((key, suggestion)) = misspelled_key(&message) {
        return failure(&format!("unknown key {key}; {suggestion}"));
    }
    failure(&message).with_hint("run pitstop info --sample-config to list all keys")
}

/// Extracts the unknown key from a serde message, along with a suggestion based on the valid keys that the
/// message lists.
fn misspelled_key(message: &str) -> Option<(&str, String)> {
    let mut names = message.strip_prefix("unknown field")?.split('`').skip(1).step_by(2);
    let key = names.next()?;
    Some((key, did_you_mean(key, names)?))
}

/// Returns a `[cluster.X]` header with the context, node or command name quoted, or `None` if none needs
/// quotes.
fn quote_header(line: &str) -> Option<String> {
    let (open, close) = if line.starts_with("[[") { ("[[", "]]") } else { ("[", "]") };
    let path = line.strip_prefix(open)?.trim_start().strip_prefix("cluster.")?.split(']').next()?.trim_end();
    let parts: Vec<&str> = path.split('.').collect();
    let has_named_tables = |part: &str| matches!(part, "bmc" | "command");
    // A context may contain a table's name, as in `etcd.example.org`, so prefer the last one.
    let table = (1..parts.len()).find(|index| has_named_tables(parts[*index]));
    let table = table.or_else(|| (1..parts.len()).rfind(|index| CLUSTER_SUBTABLES.contains(&parts[*index])));
    let (context, tables) = parts.split_at(table.unwrap_or(parts.len()));

    let quote = |parts: &[&str]| {
        let name = parts.join(".");
        let is_bare = name.chars().all(|ch| ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_'));
        if is_bare || name.contains(['"', '\'']) { name } else { format!("{name:?}") }
    };
    let mut quoted = vec![quote(context)];
    match tables {
        [table, name @ ..] if has_named_tables(table) && !name.is_empty() => {
            quoted.extend([(*table).to_owned(), quote(name)]);
        }
        _ => quoted.extend(tables.iter().map(|table| (*table).to_owned())),
    }

    let quoted = quoted.join(".");
    (quoted != path).then(|| format!("{open}cluster.{quoted}{close}"))
}

/// Returns `line` with its context or key name quoted, or `None` if it has no name that needs quotes.
fn quote_names(line: &str) -> Option<String> {
    let line = line.trim();
    if line.starts_with('[') {
        return quote_header(line);
    }
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    let needs_quotes = name.contains('.') && !name.contains(['"', '\'', '[', '#']);
    needs_quotes.then(|| format!("\"{name}\" = {}", value.trim()))
}

#[cfg(test)]
mod tests {
    use crate::config::parse;
    use std::path::Path;

    #[test]
    fn errors_explain_the_cause() {
        for (text, line, expected) in [
            ("theme = “dark”\n", 1, "“ is a curly quote"),
            ("theme = ‘dark’\n", 1, "‘ is a curly quote"),
            ("[cluster.\"*\".ssh]\nuser\u{a0}= \"ops\"\n", 2, "non-breaking space"),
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
            ("[cluster.kubernetes-admin@kubernetes]\n", 1, ": [cluster.\"kubernetes-admin@kubernetes\"]"),
            ("[cluster.a@b.ssh.addresses] # lab\n", 1, ": [cluster.\"a@b\".ssh.addresses]"),
            (
                "[[cluster.arn:aws:eks:x:1:cluster/p.window]]\n",
                1,
                ": [[cluster.\"arn:aws:eks:x:1:cluster/p\".window]]",
            ),
            ("[cluster.my context]\n", 1, ": [cluster.\"my context\"]"),
            ("[cluster.*.command.replace]\n", 1, ": [cluster.\"*\".command.replace]"),
            ("[cluster.\"a@b\".bmc.n1.example.org]\n", 1, ": [cluster.\"a@b\".bmc.\"n1.example.org\"]"),
            ("```toml\ntheme = \"dark\"\n```\n", 1, "remove the ``` lines"),
            ("# “quoted”\nthemes = 1\n", 2, "unknown key themes; did you mean theme?"),
            ("colour = 1\n", 1, "--sample-config"),
        ] {
            let error = parse(text, Path::new("c.toml")).expect_err(text).to_line();
            assert!(
                error.starts_with(&format!("c.toml:{line}: ")) && error.contains(expected),
                "{text}: {error}"
            );
        }
    }
}
