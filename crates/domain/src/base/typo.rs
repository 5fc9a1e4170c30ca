//! Suggests corrections for mistyped names.

const MAX_SUGGESTIONS: usize = 3;

/// Returns up to three names similar to `input`, closest first. Case, punctuation and a domain suffix are
/// ignored.
pub fn closest_matches<'a>(input: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let normalized = normalize(input);
    let max_distance = (normalized.chars().count() / 4).max(1);
    let mut candidates: Vec<(usize, &str)> = names
        .into_iter()
        .map(|name| {
            let is_short_for = |short: &str, long: &str| {
                !short.is_empty() && long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'))
            };
            let is_same = is_short_for(input, name) || is_short_for(name, input);
            (if is_same { 0 } else { strsim::damerau_levenshtein(&normalized, &normalize(name)) }, name)
        })
        .filter(|(distance, _)| *distance <= max_distance && !normalized.is_empty())
        .collect();
    candidates.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| super::text::natural_cmp(a.1, b.1)));
    candidates.dedup();

    // An exact match makes the other suggestions unnecessary.
    if candidates.first().is_some_and(|(distance, _)| *distance == 0) {
        candidates.retain(|(distance, _)| *distance == 0);
    }
    candidates.into_iter().map(|(_, name)| name).take(MAX_SUGGESTIONS).collect()
}

/// Returns whether two names differ only in case and punctuation.
pub fn is_equivalent(a: &str, b: &str) -> bool {
    normalize(a) == normalize(b)
}

fn normalize(name: &str) -> String {
    name.chars().filter(|ch| ch.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Formats a hint such as `did you mean a, b or c?`, or returns `None` if no name is similar.
pub fn did_you_mean<'a>(input: &str, names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let candidates = closest_matches(input, names);
    let (last, others) = candidates.split_last()?;
    let others = if others.is_empty() { String::new() } else { format!("{} or ", others.join(", ")) };
    Some(format!("did you mean {others}{last}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_similar_names() {
        let names = ["worker-1", "worker-2", "worker-10", "cp-1", "db.example.org"];
        let suggest = |input| closest_matches(input, names);
        assert_eq!(suggest("worker1"), ["worker-1"]);
        assert_eq!(suggest("Worker-1"), ["worker-1"]);
        assert_eq!(suggest("db"), ["db.example.org"]);
        assert_eq!(suggest("worker-1.example.org"), ["worker-1"]);
        assert_eq!(suggest("wroker-9"), Vec::<&str>::new());
        assert_eq!(suggest("worker-3"), ["worker-1", "worker-2"]);
        assert_eq!(suggest("nosuch"), Vec::<&str>::new());
        assert_eq!(did_you_mean("worker-3", names).as_deref(), Some("did you mean worker-1 or worker-2?"));
        assert_eq!(closest_matches("lab1", ["lab-1", "lab-1"]), ["lab-1"], "named twice");
    }
}
