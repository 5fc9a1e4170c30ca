//! Fills in placeholders such as `{node}` in configured commands and queries.

use std::ops::Range;

/// Finds each name in braces, with the position of the braces. A shell's `${name}` and a template's
/// `{{name}}` do not count.
pub(super) fn find(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    text.match_indices('{').filter_map(|(start, _)| {
        let length = text[start + 1..].find(['{', '}'])?;
        let (name, rest) = text[start + 1..].split_at(length);
        let before = &text[..start];
        let after = rest.strip_prefix('}')?;
        let is_foreign = before.ends_with('$') || before.ends_with('{') && after.starts_with('}');
        (!is_foreign).then_some((start..start + length + 2, name))
    })
}

/// Returns whether any argument has the placeholder `name`.
pub fn is_used(argv: &[String], name: &str) -> bool {
    argv.iter().any(|arg| find(arg).any(|(_, found)| found == name))
}

/// Replaces the placeholders that `values` names, and leaves all other text alone. Arguments are never split.
pub fn fill_all(argv: &[String], values: &[(&str, &str)]) -> Vec<String> {
    argv.iter().map(|arg| fill(arg, values)).collect()
}

fn fill(text: &str, values: &[(&str, &str)]) -> String {
    let mut filled = String::new();
    let mut copied = 0;
    for (range, name) in find(text) {
        if let Some((_, value)) = values.iter().find(|(known, _)| *known == name) {
            filled.push_str(&text[copied..range.start]);
            filled.push_str(value);
            copied = range.end;
        }
    }
    filled + &text[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_only_its_own_placeholders() {
        let values = [("node", "a"), ("context", "{node}")];
        for (text, expected) in [
            ("{node}{node}é", "aaé"),
            (r#"up{node="{node}"}"#, r#"up{node="a"}"#),
            (r#"{"name":{node}}"#, r#"{"name":a}"#),
            ("${NODE:-{node}}", "${NODE:-a}"),
            ("{context}", "{node}"),
        ] {
            assert_eq!(fill(text, &values), expected);
        }
        for text in ["${node}", "{{node}}", "{{ node }}", "{NODE}", "{node", "{}"] {
            assert_eq!(fill(text, &values), text);
        }
    }
}
