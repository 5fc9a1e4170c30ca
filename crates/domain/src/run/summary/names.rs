//! Lists applications in a few words.

use super::{Findings, Pod};
use crate::base::text::and_more;
use crate::cluster::pod::PodRow;
use crate::forecast::importance::app_path;
use std::collections::{BTreeMap, BTreeSet};

/// The characters that the names may take in an entry of two rows, and in one of three, at a width of 80.
pub(super) const SHORT: usize = 70;
pub(super) const LONG: usize = 120;

/// The applications of some pods.
pub(super) struct Names {
    /// The first of them, and a count of the rest.
    pub text: String,
    pub count: usize,
}

impl Names {
    /// Returns the word that agrees with the number of applications.
    pub fn choose(&self, one: &'static str, several: &'static str) -> &'static str {
        if self.count == 1 { one } else { several }
    }
}

impl_display!(Names, |names| "{}", names.text);

impl Findings<'_> {
    /// Names as many applications of `pods` as fit in `length` characters, and at least one. A namespace is not
    /// repeated.
    pub(super) fn name(&self, pods: &[Pod<'_>], length: usize) -> Names {
        let mut seen = BTreeSet::new();
        let rows: Vec<_> =
            pods.iter().map(|(_, row)| *row).filter(|row| seen.insert(app_path(row))).collect();

        let mut text = String::new();
        let mut named = 0;
        for (index, row) in rows.iter().enumerate() {
            let follows_neighbor = index > 0 && rows[index - 1].key.namespace == row.key.namespace;
            let mut name = if follows_neighbor { row.application().to_owned() } else { app_path(row) };
            if let Some(role) = self.input.importance.role(row) {
                name += &format!(" ({})", role.label());
            }

            if index > 0 && text.len() + name.len() > length {
                break;
            }
            if index > 0 {
                text += if index + 1 == rows.len() { " and " } else { ", " };
            }
            text += &name;
            named += 1;
        }
        Names { text: text + &and_more(rows.len() - named), count: rows.len() }
    }

    /// Returns one line for each text that `describe` returns, with the applications that share it.
    pub(super) fn group(
        &self,
        pods: &[Pod<'_>],
        describe: impl Fn(Pod<'_>) -> Option<String>,
    ) -> Vec<String> {
        let mut positions: BTreeMap<String, usize> = BTreeMap::new();
        let mut groups: Vec<(String, Vec<Pod<'_>>)> = Vec::new();
        for pod in pods {
            let Some(text) = describe(*pod) else { continue };
            let position = *positions.entry(text.clone()).or_insert(groups.len());
            match groups.get_mut(position) {
                Some((_, members)) => members.push(*pod),
                None => groups.push((text, vec![*pod])),
            }
        }
        groups.iter().map(|(text, members)| format!("{}: {text}", self.name(members, SHORT))).collect()
    }
}

/// Says when the nodes of `pods` can run them again.
pub(super) fn until_back(pods: &[Pod<'_>]) -> String {
    until_nodes_are_back(pods.iter().map(|(_, row)| *row))
}

pub(super) fn until_nodes_are_back<'a>(pods: impl Iterator<Item = &'a PodRow>) -> String {
    let nodes: BTreeSet<_> = pods.filter_map(|row| row.node.as_ref()).collect();
    match Vec::from_iter(nodes)[..] {
        [node] => format!("until {node} is back"),
        _ => "until their node is back".to_owned(),
    }
}

/// Keeps the first `limit` lines, and counts the others if that saves a line.
pub(super) fn shorten(mut lines: Vec<String>, limit: usize) -> Vec<String> {
    if lines.len() > limit + 1 {
        let more = lines.split_off(limit).len();
        lines.push(format!("and {more} more"));
    }
    lines
}

pub(super) fn first_and_count(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > 1 {
        let more = lines.split_off(1).len();
        lines[0] += &format!("; {more} more");
    }
    lines
}
