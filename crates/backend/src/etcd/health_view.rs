//! Builds a view of etcd from health port responses, without I/O. The view is marked as partial because it
//! has no member list.

use super::metrics::MemberMetrics;
use super::options::EtcdRoute;
use super::view::{MemberCache, MemberReply};
use crate::Error;
use pitstop_domain::{EtcdView, Failure, FailureKind, MemberHealth, MemberRow, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The response from one member's health port.
pub(super) struct HealthResponse {
    pub(super) metrics: MemberMetrics,
    pub(super) latency: Duration,
    pub(super) route: EtcdRoute,
}

impl MemberCache {
    /// Builds the view for one round of health port responses.
    ///
    /// Members that responded earlier stay in the view as unreachable, and so do members that appear only in
    /// their peers' metrics.
    pub(super) fn build_health_view(
        &mut self,
        replies: &[MemberReply<HealthResponse>],
        no_certificate: &Error,
        now: Stamp,
    ) -> EtcdView {
        let response =
            || replies.iter().filter_map(|reply| Some((&reply.node, reply.response.as_ref().ok()?)));
        let mut conflicts = Vec::new();
        let mut rows: BTreeMap<u64, MemberRow> = BTreeMap::new();
        for (node, response) in response() {
            let Some(id) = response.metrics.id else { continue };
            self.statuses.insert(id, response.metrics.to_status(now, response.latency));
            self.nodes.retain(|known_id, known_node| known_node != node || *known_id == id);
            self.nodes.insert(id, node.clone());
            let row =
                self.member_row(id, health_from_metrics(&response.metrics), response.metrics.is_learner);
            if let Some(other) = rows.insert(id, row) {
                let other = other.node.map_or_else(String::new, |node| node.0.into());
                conflicts.push(format!("{other} and {node} resolve to the same member {id:x}"));
            }
        }

        let mut tried = Vec::new();
        for reply in replies {
            let Err(error) = &reply.response else { continue };
            match self.nodes.iter().find(|(_, node)| **node == reply.node).map(|(id, _)| *id) {
                Some(id) => {
                    let row = self.member_row(id, MemberHealth::Silent(error.to_failure()), false);
                    rows.entry(id).or_insert(row);
                }
                None => tried.push(format!("{}: {error}", reply.node)),
            }
        }

        for id in response().flat_map(|(_, response)| &response.metrics.peers) {
            let failure = Failure::new(FailureKind::NotFound, "seen only in other members' metrics");
            let row = self.member_row(*id, MemberHealth::Silent(failure), false);
            rows.entry(*id).or_insert(row);
        }

        let latest_index =
            response().map(|(_, response)| response.metrics.to_status(now, response.latency).index).max();
        let mut members: Vec<MemberRow> = rows.into_values().collect();
        for row in members.iter_mut().filter(|row| row.is_responsive()) {
            let applied = row.status.as_ref().map(|status| status.applied);
            row.lag =
                latest_index.zip(applied).map(|(latest_index, applied)| latest_index.saturating_sub(applied));
        }
        members.sort_by(|a, b| (&a.node, a.id).cmp(&(&b.node, b.id)));

        let routes: BTreeSet<&str> = response().map(|(_, response)| response.route.label()).collect();
        EtcdView {
            at: now,
            access: format!("health port, {}", routes.into_iter().collect::<Vec<_>>().join(", ")),
            members,
            disagreement: (!conflicts.is_empty()).then(|| conflicts.join("; ")),
            unseen: Some(format!(
                "{}. Until then, pitstop queries only the etcd health ports",
                no_certificate.summary()
            )),
            tried,
            ..EtcdView::default()
        }
    }

    fn member_row(&self, id: u64, health: MemberHealth, learner: bool) -> MemberRow {
        let node = self.nodes.get(&id).cloned();
        MemberRow {
            id,
            name: node.as_ref().map_or_else(|| format!("{id:x}"), |node| node.0.clone().into()),
            node,
            learner,
            health,
            status: self.statuses.get(&id).cloned(),
            lag: None,
            peer_urls: Vec::new(),
        }
    }
}

fn health_from_metrics(metrics: &MemberMetrics) -> MemberHealth {
    let leaderless = (!metrics.has_leader).then(|| "has no leader".to_owned());
    let problems: Vec<String> = leaderless.into_iter().chain(metrics.problems.iter().cloned()).collect();
    if problems.is_empty() { MemberHealth::Healthy } else { MemberHealth::Unhealthy(problems) }
}
