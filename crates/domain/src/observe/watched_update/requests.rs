//! What a front end reads for a watched update besides the cluster's tables, and when.

use super::delays::quotes::Quotes;
use super::{Batching, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::detail::NodeDetails;
use crate::cluster::feed::TableKind;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::health::closing::{Survey, SurveyRequest};
use crate::observe::impact::{AppQuery, AppReading};

impl WatchedUpdate {
    /// Returns the rules for how often `cluster` has to be observed.
    pub fn batching<'a>(&'a self, cluster: &'a ClusterState) -> Batching<'a> {
        Batching::new(self, cluster)
    }

    /// Remembers the pods for an update that is about to begin. A caller that observes an idle cluster only
    /// rarely calls this every second.
    pub fn remember_pods(&mut self, now: Stamp, cluster: &ClusterState) {
        if !self.is_rolling() && cluster.is_available(TableKind::Pods) {
            self.apps.remember(now, cluster);
        }
    }

    /// Returns the applications that should be read now. Pass each answer to [`Self::apply_reading`].
    pub fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        self.apps.take_queries(now)
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        self.apps.apply_reading(reading);
    }

    /// Returns the survey to read, if one is due. Pass the answer to [`Self::apply_survey`].
    pub fn take_due_survey(&mut self, now: Stamp, cluster: &ClusterState) -> Option<SurveyRequest> {
        // Without pods, no survey shows anything, but the closing one must not be awaited in vain.
        if !cluster.is_live() || !(cluster.is_available(TableKind::Pods) || self.is_rolling()) {
            return None;
        }
        self.surveys.take_due(self.began(), now)
    }

    pub fn apply_survey(&mut self, survey: Survey, cluster: &ClusterState) {
        self.surveys.apply(survey, cluster);
    }

    /// Returns the protected pods of the next nodes if it is time to inspect them. The result belongs in
    /// [`ClusterState::inspection`].
    pub fn take_due_inspection(&mut self, now: Stamp, cluster: &ClusterState) -> Option<Vec<PodRow>> {
        self.outlook.take_due_inspection(&self.fleet, &self.timings, now, cluster)
    }

    /// Returns the nodes to describe, if that is due. Pass the answer to [`Self::apply_node_details`].
    pub fn take_due_nodes(&mut self, now: Stamp, cluster: &ClusterState) -> Option<Vec<NodeName>> {
        self.with_quotes(|quotes, update| quotes.take_due_nodes(update, now, cluster))
    }

    pub fn apply_node_details(&mut self, details: &NodeDetails, cluster: &ClusterState) {
        let Some(began) = self.began() else { return };
        let since = self.coverage.missed.map_or(began, |missed| missed.from);
        for name in self.quotes.apply(details, since, cluster) {
            if let Some(track) = self.fleet.tracks.get_mut(&name) {
                track.is_held_back = true;
            }
        }
    }

    /// Lets the quotes change while they read the rest of the update.
    pub(super) fn with_quotes<T>(&mut self, change: impl FnOnce(&mut Quotes, &Self) -> T) -> T {
        let mut quotes = std::mem::take(&mut *self.quotes);
        let result = change(&mut quotes, self);
        *self.quotes = quotes;
        result
    }
}
