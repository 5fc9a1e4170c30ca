//! Decides which of Prometheus's alerts block maintenance, given the silences in Alertmanager.

use super::{Alert, Labels, Matchers, Monitoring};
use std::collections::HashMap;

/// Finds the alerts in Alertmanager that correspond to one in Prometheus, without comparing it with all of
/// them.
pub(super) struct AlertIndex<'a>(HashMap<(&'a str, &'a str), Vec<&'a Labels>>);

impl<'a> AlertIndex<'a> {
    pub(super) fn new(alerts: &'a [Alert]) -> Self {
        let mut by_label: HashMap<_, Vec<_>> = HashMap::new();
        for alert in alerts {
            for (name, value) in &alert.labels {
                by_label.entry((name.as_str(), value.as_str())).or_default().push(&alert.labels);
            }
        }
        Self(by_label)
    }

    /// Returns whether an alert has all of `labels`. It may have more, but one with other `external` labels
    /// belongs to another cluster. An external label can be absent, because the one that names the replica is
    /// usually dropped.
    pub(super) fn contains(&self, labels: &Labels, external: &Labels) -> bool {
        let is_same = |sent: &&Labels| {
            let agrees =
                |(name, value)| labels.contains_key(name) || sent.get(name).is_none_or(|sent| sent == value);
            labels.iter().all(|(name, value)| sent.get(name) == Some(value)) && external.iter().all(agrees)
        };
        let lists = labels.iter().map(|(name, value)| self.0.get(&(name.as_str(), value.as_str())));
        let shortest = lists.min_by_key(|list| list.map_or(0, Vec::len)).flatten();
        shortest.is_some_and(|list| list.iter().any(is_same))
    }
}

/// Applies `block_on`, `ignore` and other people's silences to alerts that have not been sent to
/// Alertmanager.
pub(super) struct AlertFilter<'a> {
    pub(super) monitoring: &'a Monitoring,
    /// The labels that Prometheus adds to the alerts that it sends, or `None` if it does not report them.
    pub(super) external: Option<Labels>,
    pub(super) silences: &'a [Matchers],
    /// The alerts that Alertmanager reports as silenced. Relabeling may have given them labels that a silence
    /// needs.
    pub(super) silenced: AlertIndex<'a>,
}

impl AlertFilter<'_> {
    /// Returns whether an alert with these labels blocks maintenance once it fires.
    pub(super) fn blocks(&self, labels: &Labels) -> bool {
        let none = Labels::new();
        let external = self.external.as_ref().unwrap_or(&none);
        let mut sent = external.clone();
        sent.extend(labels.clone());
        // If the external labels are unknown, a label that is absent here may be present there.
        let covers = |silence: &Matchers| match self.external {
            Some(_) => silence.matches(&sent),
            None => silence.must_match(&sent),
        };
        self.monitoring.blocks(&sent)
            && !self.silences.iter().any(covers)
            && !self.silenced.contains(labels, external)
    }

    /// Returns whether a rule with these fixed labels can produce a blocking alert.
    pub(super) fn may_block(&self, fixed: &Labels) -> bool {
        let mut excuses = self.monitoring.ignore.iter().chain(self.silences);
        self.monitoring.block_on.iter().any(|matchers| matchers.may_match(fixed))
            && !excuses.any(|matchers| matchers.must_match(fixed))
    }
}
