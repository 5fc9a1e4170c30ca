//! Finds what a node has that others lack. Nothing here knows an update tool.

use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::detail::{ANNOTATIONS, ObjectDetail, ObjectEvent};
use crate::cluster::node::{NodeRow, annotation};

const OWN_PREFIX: &str = "pitstop.dev/";
const MAX_EVENTS: usize = 2;
const MAX_ANNOTATIONS: usize = 4;
const MAX_CHARS: usize = 240;

#[derive(Clone, Copy)]
pub(crate) struct ReadNode<'a> {
    pub row: &'a NodeRow,
    pub detail: &'a ObjectDetail,
}

impl<'a> ReadNode<'a> {
    fn annotations(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let lines =
            self.detail.fields.iter().filter(|(label, _)| label == ANNOTATIONS).flat_map(|(_, lines)| lines);
        lines.filter_map(|line| line.split_once('='))
    }

    /// Returns whether pitstop has set the annotation, which then explains nothing about another tool.
    fn is_own_annotation(self, key: &str) -> bool {
        let guards = self.annotation(annotation::KEPT_FROM_AUTOSCALERS).unwrap_or_default();
        key.starts_with(OWN_PREFIX) || guards.split(',').any(|guard| guard == key)
    }

    fn annotation(self, key: &str) -> Option<&'a str> {
        self.annotations().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Returns the Events since then, except those with which Kubernetes repeats a change of the node's status.
    pub fn events(self, since: Stamp) -> impl Iterator<Item = &'a ObjectEvent> {
        const ROUTINE: [&str; 7] = [
            "NodeHas",
            "NodeReady",
            "NodeNot",
            "NodeSchedulable",
            "NodeAllocatable",
            "Starting",
            "RegisteredNode",
        ];
        let is_routine =
            |event: &ObjectEvent| !event.is_warning && ROUTINE.iter().any(|it| event.text.starts_with(it));
        self.detail
            .events
            .iter()
            .flatten()
            .filter(move |event| event.at.is_none_or(|at| at >= since) && !is_routine(event))
    }
}

/// One thing that a node reports.
pub(crate) struct Difference {
    /// Stays the same while a count or a time in the text changes.
    pub topic: String,
    pub text: String,
}

/// The nodes with which one is compared.
pub(crate) struct Peers<'a> {
    pub references: Vec<ReadNode<'a>>,
    /// What the references are, such as `finished nodes`.
    pub label: &'static str,
    pub all: &'a [ReadNode<'a>],
    pub since: Stamp,
}

impl Peers<'_> {
    /// Returns the node's taints, conditions, recent Events and annotations, as far as they set it apart.
    pub fn differences_of(&self, node: ReadNode<'_>) -> Vec<Difference> {
        let label = self.label;
        let mut found = Vec::new();
        let mut add = |topic: &str, text: String| {
            found.push(Difference { topic: topic.to_owned(), text: text.chars().take(MAX_CHARS).collect() });
        };
        let none_has = |has: &dyn Fn(&ReadNode<'_>) -> bool| {
            !self.references.is_empty() && !self.references.iter().any(has)
        };

        // These taints repeat the cordon and the conditions.
        let is_routine = |taint: &str| taint.starts_with("node.kubernetes.io/");
        for taint in
            node.row.taints.iter().filter(|taint| !is_routine(taint) && !taint.starts_with(OWN_PREFIX))
        {
            if none_has(&|other| other.row.taints.contains(taint)) {
                add(taint, format!("has a taint that {label} lack: {taint}"));
            }
        }

        // A silent kubelet makes all its conditions unknown.
        for condition in
            node.detail.conditions.iter().filter(|it| it.kind == "Ready" || it.reason != "NodeStatusUnknown")
        {
            if node.row.conditions.iter().any(|it| it.kind == condition.kind && it.is_own()) {
                continue;
            }
            if none_has(&|other| {
                other
                    .detail
                    .conditions
                    .iter()
                    .any(|it| (&it.kind, &it.status) == (&condition.kind, &condition.status))
            }) {
                let state = format!("{}={}", condition.kind, condition.status);
                let explanation =
                    [&condition.message, &condition.reason].into_iter().find(|it| !it.is_empty());
                add(&state, format!("reports {state}{}", prefixed(": ", explanation)));
            }
        }

        if let Err(error) = &node.detail.events {
            add("events", format!("has Events that cannot be read: {error}"));
        }
        for event in node.events(self.since).take(MAX_EVENTS) {
            let time = event.at.map(|at| format!("{}Z", at.time_of_day()));
            add(
                event.text.split(':').next().unwrap_or_default(),
                format!("has an Event{}: {}", prefixed(" at ", time), event.text),
            );
        }

        let mut annotations: Vec<_> = node
            .annotations()
            .filter(|(key, value)| !node.is_own_annotation(key) && self.is_telling(key, value))
            .collect();
        // A sentence explains more than a hash.
        annotations.sort_by_key(|(_, value)| !value.contains(' '));
        for (key, value) in annotations.into_iter().take(MAX_ANNOTATIONS) {
            add(key, format!("differs from {label} in the annotation {key}={value}"));
        }
        found
    }

    /// An address or an ID differs on every node, so another value counts only if nodes share the usual one.
    fn is_telling(&self, key: &str, value: &str) -> bool {
        let is_shared =
            |usual: &str| self.all.iter().filter(|it| it.annotation(key) == Some(usual)).count() > 1;
        let differs = |other: &ReadNode<'_>| match other.annotation(key) {
            None => true,
            Some(usual) => usual != value && (usual.is_empty() || is_shared(usual) || is_shared(value)),
        };
        !self.references.is_empty() && self.references.iter().all(differs)
    }
}
