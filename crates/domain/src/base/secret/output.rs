//! Reduces a command's output to what may be stored in the cluster.
//!
//! A command can print its environment, and the name of a variable does not reveal whether its value is
//! secret. Unlike [`redact`], this therefore removes the value of every variable.

use super::{REDACTED, is_secret_name, redact};

const MAX_EXCERPT_CHARS: usize = 300;
/// A shorter value would match ordinary words and numbers.
const MIN_VALUE_BYTES: usize = 4;
/// The length from which a line that is only a part of a value is removed.
const MIN_FRAGMENT_BYTES: usize = 16;
/// Variables that describe the session or the runner's pod. Their values occur in ordinary messages.
const PUBLIC_NAMES: [&str; 11] =
    ["HOME", "HOSTNAME", "KUBECONFIG", "LANG", "LOGNAME", "OLDPWD", "PATH", "PWD", "SHELL", "TERM", "USER"];
const PUBLIC_PREFIXES: [&str; 4] = ["KUBERNETES_", "PITSTOP_JOB_", "PITSTOP_NODE_", "PITSTOP_POD_"];
/// How shells begin a line that sets a variable.
const ASSIGNMENT_PREFIXES: [&str; 4] = ["export ", "declare -x ", "typeset -x ", "+ "];

/// Removes the values of variables from output.
#[derive(Default)]
pub struct OutputFilter {
    /// Each line of each value in the environment, longest first.
    values: Vec<String>,
}

impl OutputFilter {
    /// Creates a filter that also recognizes the values of `environment` when they are printed without their
    /// names.
    pub fn new(environment: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut values = Vec::new();
        for (name, value) in environment {
            if PUBLIC_NAMES.contains(&name.as_str())
                || PUBLIC_PREFIXES.iter().any(|start| name.starts_with(start))
            {
                continue;
            }
            // The output may already have been through `redact`.
            values.extend(value.lines().flat_map(|line| [line.trim().to_owned(), redact(line.trim())]));
        }

        values.retain(|value| value.len() >= MIN_VALUE_BYTES && !matches!(value.as_str(), "true" | "false"));
        values.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        values.dedup();
        Self { values }
    }

    /// Returns one line without secrets and without the values of variables.
    pub fn mask(&self, line: &str) -> String {
        let fragment = line.trim();
        if fragment.len() >= MIN_FRAGMENT_BYTES && self.values.iter().any(|value| value.contains(fragment)) {
            return REDACTED.to_owned();
        }
        let line = self.values.iter().fold(line.to_owned(), |line, value| remove_value(&line, value));
        match find_value(&line) {
            // A value can contain anything, so its end is unknown.
            Some(start) => format!("{}{REDACTED}", redact(&line[..start])),
            None => redact(&line),
        }
    }

    /// Joins the masked `lines` with `separator`, and shortens the result.
    pub fn excerpt(&self, lines: &[impl AsRef<str>], separator: &str) -> String {
        let lines: Vec<String> = lines.iter().map(|line| self.mask(line.as_ref())).collect();
        lines.join(separator).chars().take(MAX_EXCERPT_CHARS).collect()
    }
}

/// Replaces `value` wherever it is not part of a longer word.
fn remove_value(line: &str, value: &str) -> String {
    let mut out = String::new();
    let mut copied = 0;
    for (start, _) in line.match_indices(value) {
        let end = start + value.len();
        if !line[..start].ends_with(char::is_alphanumeric) && !line[end..].starts_with(char::is_alphanumeric)
        {
            out.push_str(&line[copied..start]);
            out.push_str(REDACTED);
            copied = end;
        }
    }
    out + &line[copied..]
}

/// Returns where the value of the first variable starts: `name=` at the start of the line, and `NAME=`,
/// `"NAME":` or `PASSWORD:` anywhere.
fn find_value(line: &str) -> Option<usize> {
    line.match_indices(['=', ':']).find_map(|(index, delimiter)| {
        let unspaced = line[..index].trim_end();
        let unquoted = unspaced.trim_end_matches(['"', '\'']);
        let before = unquoted.trim_end_matches(|ch: char| ch.is_ascii_alphanumeric() || ch == '_');
        let name = &unquoted[before.len()..];
        let is_upper =
            name.contains(|ch: char| ch.is_ascii_uppercase()) && !name.contains(char::is_lowercase);
        let is_first = before.trim().is_empty() || ASSIGNMENT_PREFIXES.contains(&before);
        let is_variable = match delimiter {
            "=" => is_upper || is_first && !name.is_empty(),
            _ => is_upper && (unquoted.len() < unspaced.len() || suggests_secret(name)),
        };
        is_variable.then_some(index + 1)
    })
}

/// Distinguishes `PGPASS: value` from `ERROR: message`.
fn suggests_secret(name: &str) -> bool {
    is_secret_name(name) || ["PASS", "DSN", "KEY", "AUTH", "URL", "URI"].iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter() -> OutputFilter {
        let environment = [("PIN", "4711"), ("NOTE", "two words\nsecond line"), ("HOME", "/root")];
        OutputFilter::new(environment.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    #[test]
    fn removes_the_value_of_any_variable() {
        for (line, expected) in [
            ("PGPASS=planted and more", "PGPASS=[removed]"),
            ("connecting with DB_DSN=postgres://u:p@h", "connecting with DB_DSN=[removed]"),
            ("http_proxy=planted", "http_proxy=[removed]"),
            ("declare -x lower=\"planted\"", "declare -x lower=[removed]"),
            ("environ({'A': 'planted', 'b': 'x'})", "environ({'A':[removed]"),
            ("  \"COLOR\" => \"planted\",", "  \"COLOR\" =[removed]"),
            ("PGPASS: planted", "PGPASS:[removed]"),
            ("login with 4711 failed", "login with [removed] failed"),
            ("second line", "[removed]"),
        ] {
            assert_eq!(filter().mask(line), expected);
        }
    }

    #[test]
    fn keeps_ordinary_messages() {
        for line in [
            "ERROR: 3 PGs are degraded",
            "HEALTH_WARN: 47110 objects misplaced",
            "timed out waiting for condition=Ready at 12:00:01",
            "E: could not open /root/lists",
            "{\"status\": \"red\"}",
        ] {
            assert_eq!(filter().mask(line), line);
        }
    }
}
