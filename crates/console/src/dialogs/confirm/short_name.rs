//! Finds the part of a long name that is enough to confirm it, because no other object of its kind has that
//! part.

use crate::model::Model;
use pitstop_domain::ConfirmLevel;

/// A name of this length is typed in full.
const SHORT_ENOUGH: usize = 16;
const MIN_LENGTH: usize = 4;

/// A context is always typed in full, because typing it is what protects it.
pub(super) fn find(model: &Model, level: &ConfirmLevel) -> Option<String> {
    let ConfirmLevel::TypeName(name) = level else { return None };
    if name.len() <= SHORT_ENOUGH {
        return None;
    }

    let cluster = &model.known.cluster;
    unique_part(name, cluster.nodes.keys().map(|node| node.as_str()))
        .or_else(|| unique_part(name, cluster.budgets().keys().map(|budget| budget.name.as_str())))
        .or_else(|| unique_part(name, cluster.pods().rows().keys().map(|pod| pod.name.as_str())))
}

/// Returns the shortest end of the host name, or start of the name, that only one of `all` contains.
fn unique_part<'a>(name: &str, all: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    if !all.clone().any(|other| other == name) {
        return None;
    }

    let host = name.split('.').next()?;
    let ends = host.match_indices('-').map(|(at, _)| &host[at + 1..]);
    let starts = name.match_indices(['-', '.']).map(|(at, _)| &name[..at]);
    let mut parts: Vec<&str> = ends.chain(starts).filter(|part| part.len() >= MIN_LENGTH).collect();
    parts.sort_by_key(|part| part.len());

    let is_unique = |part: &&str| all.clone().filter(|other| contains_part(other, part)).count() == 1;
    parts.into_iter().find(is_unique).map(str::to_owned)
}

fn contains_part(name: &str, words: &str) -> bool {
    name.match_indices(words).any(|(at, _)| {
        !name[..at].ends_with(char::is_alphanumeric)
            && !name[at + words.len()..].starts_with(char::is_alphanumeric)
    })
}

#[cfg(test)]
mod tests {
    use super::unique_part;

    #[test]
    fn part_identifies_one_object() {
        let cases = [
            ("gke-prod-europe-west4-spot-0c5e77aa-6hm5", Some("6hm5")),
            ("gke-prod-europe-west4-spot-0c5e77aa-0gcs", Some("0c5e77aa-0gcs")),
            ("gke-prod-europe-west4-web-7f3a9c21-0gcs", Some("7f3a9c21-0gcs")),
            ("ip-10-0-12-3.eu-west-1.compute.internal", Some("12-3")),
            ("ip-10-0-12-34.eu-west-1.compute.internal", Some("12-34")),
            ("node01.fra1.example.com", Some("node01.fra1")),
            ("node01.ams2.example.com", Some("node01.ams2")),
            ("same-in-two-namespaces", None),
            ("same-in-two-namespaces", None),
        ];

        for (name, expected) in cases {
            assert_eq!(unique_part(name, cases.iter().map(|(name, _)| *name)).as_deref(), expected);
        }
    }
}
