//! Shortens the names of nodes, pods and PDBs so that they keep their meaning and stay distinct.

mod nodes;

use super::text::{truncate, truncate_middle, width};
pub use nodes::{NodeNameCache, ShortNodeNames};
use std::sync::Arc;

const ELLIPSIS: &str = "…";
const MIN_NAME_WIDTH: usize = 14;
/// What follows one of these words is meant to be copied.
const PROGRAMS: [&str; 5] = ["pitstop", "kubectl", "ssh", "kubeadm", "etcdctl"];

/// The short names of one frame.
#[derive(Debug, Default, Clone)]
pub struct Names(pub Arc<ShortNodeNames>);

impl Names {
    /// Returns the short form of a node, or a pod's application with its random suffix. Other names have
    /// none.
    pub fn short(&self, name: &str) -> String {
        if let Some(node) = self.0.get(name) {
            return node.to_owned();
        }
        let mut words = name.rsplitn(3, '-');
        match (words.next(), words.next(), words.next()) {
            (Some(suffix), Some(hash), Some(app))
                if suffix.len() == 5 && hash.len() >= 8 && is_generated(hash) =>
            {
                format!("{app}{ELLIPSIS}{suffix}")
            }
            _ => name.to_owned(),
        }
    }

    /// Returns the name of a node without the domain that all nodes share. Other names are left as they are.
    pub fn without_domain<'n>(&self, name: &'n str) -> &'n str {
        self.0.without_domain(name)
    }

    /// Returns the shortest form that a table can show.
    pub fn shortest(&self, name: &str) -> String {
        let short = self.short(name);
        let host = self.without_domain(name);
        if width(host) < width(&short) { host.to_owned() } else { short }
    }

    /// Shortens the names in a sentence, except in commands.
    pub fn shorten_in(&self, sentence: &str) -> String {
        let is_in_name = |character: char| character.is_ascii_alphanumeric() || "-./".contains(character);
        let mut result = String::new();
        let mut is_command = false;

        for part in sentence.split_inclusive(|character| !is_in_name(character)) {
            let word = part.trim_end_matches(|character: char| !character.is_ascii_alphanumeric());
            is_command |= PROGRAMS.contains(&word) && part.ends_with(' ');
            if is_command || word.starts_with('/') {
                result.push_str(part);
                is_command &= !part.ends_with(';');
            } else {
                result.push_str(&self.short(word));
                result.push_str(&part[word.len()..]);
            }
        }
        result
    }

    /// Shortens the names in a sentence only if it is wider than `columns`.
    pub fn shorten_to(&self, sentence: &str, columns: usize) -> String {
        if width(sentence) <= columns { sentence.to_owned() } else { self.shorten_in(sentence) }
    }

    /// Fits a sentence on one line. Its names give way before its end does.
    pub fn fit_sentence(&self, sentence: &str, columns: usize) -> String {
        let mut text = self.shorten_to(sentence, columns);
        let is_namespaced = |word: &&str| word.matches('/').count() == 1 && width(word) > 32;
        let names: Vec<String> = text.split(' ').filter(is_namespaced).map(str::to_owned).collect();

        for name in names {
            let excess = width(&text).saturating_sub(columns);
            // A sentence that is too long in any case keeps at least the name itself.
            let bare = name.rsplit('/').next().map_or(0, width) + 2;
            let needed = width(&name).checked_sub(excess).filter(|left| *left >= MIN_NAME_WIDTH);
            text = text.replace(&name, &cut(&name, needed.unwrap_or(bare)));
        }
        truncate(&text, columns, ELLIPSIS).into_owned()
    }

    /// Fits the names of a table's column. Different names stay different.
    pub fn fit_column(&self, names: &[&str], columns: usize) -> Vec<String> {
        let all_fit = names.iter().all(|name| width(self.without_domain(name)) <= columns);
        let form =
            |name: &&str| if all_fit { self.without_domain(name).to_owned() } else { self.shortest(name) };
        let short: Vec<String> = names.iter().map(form).collect();
        let fitted: Vec<String> = short.iter().map(|name| cut(name, columns)).collect();

        let distinguish = |(name, own): (&&str, &String)| {
            let alike = names.iter().zip(&fitted).filter(|(other, form)| *form == own && *other != name);
            match alike.map(|(other, _)| first_difference(name, other)).max() {
                Some(position) => cut_around(name, position, columns),
                None => own.clone(),
            }
        };
        let mut distinct: Vec<String> = names.iter().zip(&fitted).map(distinguish).collect();

        // Names can differ in more places than a narrow column shows.
        for row in 0..distinct.len() {
            if (0..row).any(|earlier| distinct[earlier] == distinct[row] && names[earlier] != names[row]) {
                let number = format!(" #{}", row + 1);
                distinct[row] = cut(&short[row], columns.saturating_sub(number.len())) + &number;
            }
        }
        distinct
    }
}

/// Returns whether `word` consists of the characters of the suffixes that Kubernetes generates.
fn is_generated(word: &str) -> bool {
    word.chars().all(|character| "bcdfghjklmnpqrstvwxz2456789".contains(character))
}

fn is_hash(word: &str) -> bool {
    word.len() >= 8 && (is_generated(word) || word.chars().all(|character| character.is_ascii_hexdigit()))
}

/// Cuts the namespace first, and then the name before its suffix.
fn cut(name: &str, columns: usize) -> String {
    if width(name) <= columns {
        return name.to_owned();
    }

    if let Some((namespace, rest)) = name.split_once('/') {
        return match columns.saturating_sub(width(rest) + 1) {
            0 => cut(rest, columns),
            1..=3 => format!("{ELLIPSIS}/{rest}"),
            room => format!("{}/{rest}", truncate(namespace, room, ELLIPSIS)),
        };
    }

    match name.rsplit_once(['…', '-']) {
        Some((start, suffix)) if width(suffix) + 3 < columns => {
            format!("{}{suffix}", truncate(&format!("{start}-"), columns - width(suffix), ELLIPSIS))
        }
        _ => truncate_middle(name, columns, ELLIPSIS).into_owned(),
    }
}

fn first_difference(name: &str, other: &str) -> usize {
    name.chars().zip(other.chars()).take_while(|(first, second)| first == second).count()
}

/// Keeps the character at `position`, a little before it, and the end.
fn cut_around(name: &str, position: usize, columns: usize) -> String {
    let skipped = position.saturating_sub(columns / 8);
    let rest: String = name.chars().skip(skipped).collect();
    let mark = if skipped > 0 { ELLIPSIS } else { "" };
    truncate_middle(&format!("{mark}{rest}"), columns, ELLIPSIS).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn names(nodes: &[&str]) -> Names {
        Names(Arc::new(ShortNodeNames::new(nodes.iter().copied())))
    }

    #[test]
    fn short_node_names_are_unique() {
        let cases = [
            ("gke-prod-europe-west4-spot-e2-std-4-0c5e77aa-6hm5", "spot-e2-std-4…6hm5"),
            ("gke-prod-europe-west4-web-7f3a9c21-0gcs", "…web-7f3a9c21-0gcs"),
            ("gke-prod-europe-west4-web-11aa22bb-0gcs", "…web-11aa22bb-0gcs"),
            ("ip-10-0-12-34.eu-west-1.compute.internal", "ip-10-0-12-34"),
            ("node01.fra1.prod.example.com", "node01.fra1"),
            ("node01.ams2.prod.example.com", "node01.ams2"),
            ("cp-1.fra1.prod.example.com", "cp-1.fra1"),
            ("cp-1", "cp-1"),
        ];
        let names = names(&cases.map(|(name, _)| name));
        assert_eq!(cases.map(|(name, _)| names.short(name)), cases.map(|(_, short)| short));
    }

    #[test]
    fn table_drops_only_the_domain_that_all_nodes_share() {
        let cases: [&[(&str, &str)]; 6] = [
            &[("master-0.ocp.example.org", "master-0"), ("worker-0.ocp.example.org", "worker-0")],
            &[("a.fra1.example.com", "a.fra1"), ("a.ams1.example.com", "a.ams1"), ("i-0f2d", "i-0f2d")],
            &[("a.prod-eu.net", "a.prod-eu"), ("b.test-eu.net", "b.test-eu")],
            &[("a.example.com", "a.example.com"), ("b.example.org", "b.example.org")],
            &[("cp-1.lab", "cp-1.lab"), ("cp-1", "cp-1")],
            &[("10.0.1.5", "10.0.1.5"), ("10.0.2.5", "10.0.2.5")],
        ];
        for case in cases {
            let (full, shown): (Vec<&str>, Vec<&str>) = case.iter().copied().unzip();
            assert_eq!(names(&full).fit_column(&full, 60), shown);
        }
        assert_eq!(names(&["a.example.org"]).without_domain("pod.example.org"), "pod.example.org");
    }

    #[test]
    fn sentence_keeps_its_verdict_and_its_command() {
        let node = "ip-10-0-12-34.eu-west-1.compute.internal";
        let names = names(&[node]);
        let sentence = format!("{node}: payments-production/checkout-api-7d9f8c8chk-pkzq4 is blocked");
        assert_eq!(names.fit_sentence(&sentence, 46), "ip-10-0-12-34: …/checkout-api…pkzq4 is blocked");
        assert!(names.shorten_in(&format!("{node} is down; try ssh {node}")).ends_with(node));
    }

    #[test]
    fn fitted_rows_are_distinct() {
        let rows = [
            "payments-production/checkout-orchestrator-api",
            "payments-staging/checkout-orchestrator-api",
            "payments-production/checkout-orchestrator-internal-api",
            "data/postgres-main-cluster-0",
            "data/postgres-main-cluster-1",
        ];
        for columns in 10..60 {
            let fitted: BTreeSet<String> = Names::default().fit_column(&rows, columns).into_iter().collect();
            assert_eq!(fitted.len(), rows.len(), "{fitted:?}");
            assert!(fitted.iter().all(|name| width(name) <= columns), "{fitted:?}");
        }
    }
}
