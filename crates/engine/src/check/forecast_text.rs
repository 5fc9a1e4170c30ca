//! Describes the forecast of a pod in words.

use pitstop_domain::forecast::last_pod::Ruling;
use pitstop_domain::forecast::surge::Surge;
use pitstop_domain::{Expectation, Forecast, PodClass, Replacement};

/// Formats a pod's name and predicted outcome.
pub fn format_pod_line(pod: &Forecast) -> String {
    format!("{}: {}", pod.pod, describe_pod(pod))
}

/// Describes a pod's predicted outcome.
pub fn describe_pod(pod: &Forecast) -> String {
    let budget_clause = |budget: &Option<_>, connector: &str| match budget {
        Some(budget) => format!("{connector} PDB {budget}: "),
        None => ": ".to_owned(),
    };

    match (&pod.class, &pod.expectation) {
        (PodClass::Skip(reason), _) => format!("stays: {}", reason.join("; ")),
        (PodClass::Refuse(reason), _) => format!("refused: {}", reason.join("; ")),
        (_, Expectation::Waits { budget, why: reason }) => {
            format!("waits{}{reason}", budget_clause(budget, " for"))
        }
        (_, Expectation::Blocked { budget, why: reason, helps }) => {
            let wait = match helps {
                None => "waiting will not help".to_owned(),
                Some(when) => format!("waiting helps only if {when}"),
            };
            format!("blocked{}{reason}; {wait}", budget_clause(budget, " by"))
        }
        (_, Expectation::Unclear { budget, why: reason }) => {
            format!("unknown{}{reason}", budget_clause(budget, ":"))
        }
        (_, Expectation::Stays) => "stays".to_owned(),
        (PodClass::Terminating, Expectation::Moves) => "already terminating".to_owned(),
        (PodClass::Finished, Expectation::Moves) => "finished, will be removed".to_owned(),
        (PodClass::Awaited, Expectation::Moves) => "finishes before the evictions".to_owned(),
        (PodClass::Evict, Expectation::Moves) if pod.surge.as_ref().is_some_and(Surge::protects_pod) => {
            "evictable once its successor is Ready".to_owned()
        }
        (PodClass::Evict, Expectation::Moves) if pod.ruling() == Some(Ruling::AwaitsNode) => {
            "evictable once a new node has joined".to_owned()
        }
        (PodClass::Evict, Expectation::Moves) if pod.replacement == Replacement::NewNode => {
            "evictable; its replacement needs a new node".to_owned()
        }
        (PodClass::Evict, Expectation::Moves) => "evictable now".to_owned(),
    }
}

/// Summarizes the pods that must leave a node by predicted outcome, such as `4 pods: 3 can go now, 1 blocked`.
pub fn summarize_pods<'a>(pods: impl IntoIterator<Item = &'a Forecast>) -> String {
    let mut counts =
        ["evictable", "waiting", "blocked", "unknown", "finishing first"].map(|label| (0, label));
    for pod in pods {
        let index = match pod.expectation {
            Expectation::Moves if pod.class == PodClass::Awaited => 4,
            Expectation::Moves => 0,
            Expectation::Waits { .. } => 1,
            Expectation::Blocked { .. } => 2,
            Expectation::Unclear { .. } => 3,
            Expectation::Stays => continue,
        };
        counts[index].0 += 1;
    }

    let present = counts.iter().filter(|(count, _)| *count > 0);
    let labels: Vec<String> = present.map(|(count, label)| format!("{count} {label}")).collect();
    let total =
        pitstop_domain::base::text::pluralize(counts.iter().map(|(count, _)| count).sum::<usize>(), "pod");
    if labels.is_empty() { total } else { format!("{total}: {}", labels.join(", ")) }
}
