//! Suggests corrections for mistyped names.

use super::ids::NodeName;
use super::node::NodeRow;
use super::report::{FailureKind, Report};
use super::table::Table;

const MOST: usize = 3;

/// Returns up to three names similar to `input`, closest first. Case, punctuation and a domain suffix are ignored.
pub fn nearest<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let wanted = plain(typed);
    let most = (wanted.chars().count() / 4).max(1);
    let mut near: Vec<(usize, &str)> = names
        .into_iter()
        .map(|name| {
            let is_short_for = |short: &str, long: &str| {
                !short.is_empty() && long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'))
            };
            let is_same = is_short_for(typed, name) || is_short_for(name, typed);
            (if is_same { 0 } else { strsim::damerau_levenshtein(&wanted, &plain(name)) }, name)
        })
        .filter(|(distance, _)| *distance <= most && !wanted.is_empty())
        .collect();
    near.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| super::text::natural(a.1, b.1)));
    near.dedup();
    // An exact match makes the other suggestions unnecessary.
    if near.first().is_some_and(|(distance, _)| *distance == 0) {
        near.retain(|(distance, _)| *distance == 0);
    }
    near.into_iter().map(|(_, name)| name).take(MOST).collect()
}

/// Returns whether two names differ only in case and punctuation.
pub fn is_alike(one: &str, other: &str) -> bool {
    plain(one) == plain(other)
}

fn plain(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Formats a hint such as `did you mean a, b or c?`, or returns `None` if no name is similar.
pub fn question<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let near = nearest(typed, names);
    let (last, others) = near.split_last()?;
    let others = if others.is_empty() { String::new() } else { format!("{} or ", others.join(", ")) };
    Some(format!("did you mean {others}{last}?"))
}

/// Builds the failure for an unknown node name, with a hint about the likely mistake.
pub fn unknown_node(typed: &NodeName, nodes: &Table<NodeRow>) -> Report {
    let name = typed.as_str();
    if name.trim().is_empty() {
        return Report::new(FailureKind::NotFound, "the name of a node is empty")
            .hint("is a variable not set?");
    }
    let report = Report::new(FailureKind::NotFound, format!("there is no node named {name}"));
    let hint = if name.contains([',', ' ']) {
        let names: Vec<&str> = name.split([',', ' ']).filter(|name| !name.is_empty()).collect();
        Some(format!("names are separated by spaces, without quotes around them: {}", names.join(" ")))
    } else if name.contains(['*', '?', '[']) {
        Some("names have no wildcards: several nodes are chosen by their labels, with -l SELECTOR".to_owned())
    } else if let Some((kind, _)) = name.split_once('/').filter(|(kind, _)| !kind.is_empty()) {
        Some(format!("{kind} is not a kind of node: write NAME or node/NAME"))
    } else if let Some(row) = nodes.values().find(|row| row.answers_to(name)) {
        Some(format!("{name} is an address of {}", row.name))
    } else {
        question(name, nodes.values().map(|row| row.name.as_str()))
    };
    match hint {
        Some(hint) => report.hint(hint),
        None => report,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::sample;

    #[test]
    fn what_was_nearly_typed_is_named() {
        let names = ["worker-1", "worker-2", "worker-10", "cp-1", "db.example.org"];
        let near = |typed| nearest(typed, names);
        assert_eq!(near("worker1"), ["worker-1"]);
        assert_eq!(near("Worker-1"), ["worker-1"]);
        assert_eq!(near("db"), ["db.example.org"]);
        assert_eq!(near("worker-1.example.org"), ["worker-1"]);
        assert_eq!(near("wroker-9"), Vec::<&str>::new());
        assert_eq!(near("worker-3"), ["worker-1", "worker-2"]);
        assert_eq!(near("nosuch"), Vec::<&str>::new());
        assert_eq!(question("worker-3", names).as_deref(), Some("did you mean worker-1 or worker-2?"));
        assert_eq!(nearest("lab1", ["lab-1", "lab-1"]), ["lab-1"], "named twice");
    }

    #[test]
    fn the_cause_of_a_wrong_name_is_told() {
        let row = NodeRow { address: Some("192.0.2.7".to_owned()), ..sample() };
        let nodes: Table<NodeRow> = [row].into_iter().collect();
        for (typed, hint) in [
            ("worker1", "did you mean worker-1?"),
            ("worker-1,worker-2", "around them: worker-1 worker-2"),
            ("worker-*", "-l SELECTOR"),
            ("192.0.2.7", "192.0.2.7 is an address of worker-1"),
            ("pod/web", "write NAME or node/NAME"),
            ("", "is a variable not set?"),
        ] {
            let report = unknown_node(&typed.into(), &nodes);
            assert!(report.hint.as_deref().is_some_and(|words| words.contains(hint)), "{typed}: {report}");
        }
        assert_eq!(unknown_node(&"nosuch".into(), &nodes).hint, None);
    }
}
