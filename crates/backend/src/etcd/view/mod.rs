//! Merges the responses of individual members into one view of the cluster, without I/O.

use crate::host::split_address;
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::etcd::Alarm;
use pitstop_domain::{
    EtcdView, Failure, FailureKind, MemberHealth, MemberRow, MemberStatus, NodeName, NodeRow, Stamp,
};
use pitstop_etcd_api::Member;
use std::collections::{BTreeMap, BTreeSet};

/// One member's response to the status and member list requests.
pub(super) struct MemberResponse {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    pub(super) learner: bool,
    pub(super) status: MemberStatus,
    /// The member list, if the member provided one.
    pub(super) members: Option<Vec<Member>>,
}

/// The result of querying the member that is expected on one node.
pub(super) struct MemberReply<A = MemberResponse> {
    pub(super) node: NodeName,
    pub(super) row: Option<NodeRow>,
    pub(super) address: String,
    pub(super) response: Result<A>,
}

/// State kept between polls so that an unreachable member stays in the view.
#[derive(Default)]
pub(super) struct MemberCache {
    pub(super) cluster_id: Option<u64>,
    members: Vec<Member>,
    pub(super) statuses: BTreeMap<u64, MemberStatus>,
    pub(super) nodes: BTreeMap<u64, NodeName>,
}

impl MemberCache {
    /// Builds the view for one round of replies. Fails if no member list is known, from this round or an
    /// earlier one.
    pub(super) fn build_view(
        &mut self,
        replies: &[MemberReply],
        access: &str,
        now: Stamp,
    ) -> Result<EtcdView> {
        let disagreement = self.reconcile(replies);
        if self.members.is_empty() {
            return Err(no_members_error(replies));
        }

        let responses = replies.iter().filter_map(|reply| reply.response.as_ref().ok());
        let responses = responses.filter(|response| Some(response.cluster_id) == self.cluster_id);
        let responses: BTreeMap<_, _> = responses.map(|response| (response.member_id, response)).collect();
        let latest_index = responses.values().map(|response| response.status.index).max();
        let known: BTreeSet<u64> = self.members.iter().map(|member| member.id).collect();
        self.statuses.retain(|id, _| known.contains(id));
        self.nodes.retain(|id, _| known.contains(id));
        self.locate_unreachable_members(replies);

        let to_row = |member: &Member| {
            let response = responses.get(&member.id).copied();
            let node = self.nodes.get(&member.id).cloned();
            let health = member_health(member, response, node.as_ref(), replies);
            MemberRow {
                id: member.id,
                name: sanitize(&member.name),
                node,
                learner: response.map_or(member.is_learner, |response| response.learner),
                health,
                status: self.statuses.get(&member.id).cloned(),
                lag: response
                    .and_then(|response| Some(latest_index?.saturating_sub(response.status.applied))),
                peer_urls: member.peer_ur_ls.iter().map(|url| sanitize(url)).collect(),
            }
        };
        let mut rows: Vec<MemberRow> = self.members.iter().map(to_row).collect();
        rows.sort_by(|a, b| (&a.node, &a.name, a.id).cmp(&(&b.node, &b.name, b.id)));

        Ok(EtcdView {
            at: now,
            cluster_id: self.cluster_id,
            access: access.to_owned(),
            members: rows,
            disagreement,
            ..EtcdView::default()
        })
    }

    /// Updates the cache with what the replies agree on, and returns a description of any disagreement.
    fn reconcile(&mut self, replies: &[MemberReply]) -> Option<String> {
        let responses: Vec<(&NodeName, &MemberResponse)> =
            replies.iter().filter_map(|reply| Some((&reply.node, reply.response.as_ref().ok()?))).collect();
        let mut conflicts = Vec::new();
        let clusters = group_nodes_by(&responses, |response| Some(response.cluster_id));
        if clusters.len() > 1 {
            let parts = clusters.iter().map(|(id, nodes)| format!("{} in {id:x}", nodes.join(", ")));
            let parts: Vec<_> = parts.collect();
            conflicts.push(format!("members belong to different clusters: {}", parts.join("; ")));
        }

        let (majority_id, count) = clusters.first().map(|(id, nodes)| (*id, nodes.len()))?;
        let cluster_id = match self.cluster_id {
            Some(known) if clusters.iter().any(|(id, _)| *id == known) => known,
            // A single stray response does not indicate a new cluster. A majority does, as after a restore
            // from a snapshot.
            Some(known) if majority_id != known && count * 2 <= self.members.len() => {
                conflicts.push(format!("the cluster ID changed from {known:x} to {majority_id:x}"));
                known
            }
            Some(known) if majority_id != known => {
                *self = Self::default();
                majority_id
            }
            _ => majority_id,
        };
        self.cluster_id = Some(cluster_id);

        let in_cluster: Vec<_> =
            responses.into_iter().filter(|(_, response)| response.cluster_id == cluster_id).collect();
        let lists = group_nodes_by(&in_cluster, |response| response.members.as_deref().map(membership_key));
        if lists.len() > 1 {
            let parts = lists
                .iter()
                .map(|(list, nodes)| format!("member count on {} is {}", nodes.join(", "), list.len()));
            conflicts.push(format!("member lists differ: {}", parts.collect::<Vec<_>>().join("; ")));
        }

        if let Some((chosen, _)) = lists.first() {
            let list = in_cluster.iter().filter_map(|(_, response)| response.members.as_ref());
            if let Some(list) = list.into_iter().find(|list| membership_key(list) == *chosen) {
                self.members.clone_from(list);
            }
        }

        let mut member_nodes: BTreeMap<u64, &NodeName> = BTreeMap::new();
        for (node, response) in &in_cluster {
            if let Some(other) = member_nodes.insert(response.member_id, node) {
                conflicts
                    .push(format!("{other} and {node} resolve to the same member {:x}", response.member_id));
            }
            self.statuses.insert(response.member_id, response.status.clone());
            self.nodes.insert(response.member_id, (*node).clone());
        }
        (!conflicts.is_empty()).then(|| conflicts.join("; "))
    }

    /// Finds the nodes of members that have never responded, by name or else by advertised URL.
    ///
    /// A URL that matches several nodes is ignored, because k0s advertises the loopback address for every
    /// member.
    fn locate_unreachable_members(&mut self, replies: &[MemberReply]) {
        for member in &self.members {
            if self.nodes.contains_key(&member.id) {
                continue;
            }

            let is_unassigned = |reply: &&MemberReply| {
                reply.response.is_err() && !self.nodes.values().any(|node| *node == reply.node)
            };
            let unassigned = || replies.iter().filter(is_unassigned);
            let by_name = unassigned().find(|reply| is_named_after(member, reply.node.as_str()));
            let by_address: Vec<_> = unassigned().filter(|reply| advertises_address(member, reply)).collect();
            let only = if let [only] = by_address[..] { Some(only) } else { None };
            if let Some(reply) = by_name.or(only) {
                self.nodes.insert(member.id, reply.node.clone());
            }
        }
    }
}

/// Returns whether `member` is named after `node`. k3s names its members `NODE-xxxxxxxx`.
fn is_named_after(member: &Member, node: &str) -> bool {
    let rest = member.name.strip_prefix(node).and_then(|rest| rest.strip_prefix('-'));
    member.name == node
        || rest.is_some_and(|rest| rest.len() == 8 && rest.chars().all(|c| c.is_ascii_hexdigit()))
}

fn advertises_address(member: &Member, reply: &MemberReply) -> bool {
    let urls = member.peer_ur_ls.iter().chain(&member.client_ur_ls);
    let mut authorities =
        urls.filter_map(|url| url.split_once("://").map(|(_, rest)| rest.trim_end_matches('/')));
    authorities.any(|authority| {
        let (host, _) = split_address(authority, 0);
        reply.row.as_ref().is_some_and(|row| row.matches_host(&host)) || authority == reply.address
    })
}

fn member_health(
    member: &Member,
    response: Option<&MemberResponse>,
    node: Option<&NodeName>,
    replies: &[MemberReply],
) -> MemberHealth {
    if let Some(response) = response {
        let problems = member_problems(response);
        return if problems.is_empty() { MemberHealth::Healthy } else { MemberHealth::Unhealthy(problems) };
    }
    if member.name.is_empty() {
        return MemberHealth::Unstarted;
    }

    let reply = node.and_then(|node| replies.iter().find(|reply| reply.node == *node));
    MemberHealth::Silent(match reply.map(|reply| &reply.response) {
        Some(Err(error)) if error.is_port_closed => return MemberHealth::Stopped(error.to_failure()),
        Some(Err(error)) => error.to_failure(),
        Some(Ok(other)) => Failure::new(
            FailureKind::Identity,
            format!("its node responds as a different member ({:x})", other.member_id),
        )
        .with_hint(format!(
            "it has started with other data; rebuild it as {} describes",
            crate::cmd!("pitstop explain etcd-member")
        )),
        None => {
            Failure::new(FailureKind::NotFound, "not on a known node").with_hint("add it to etcd.endpoints")
        }
    })
}

/// Returns the problems of a member that responded. An alarm applies to the member that it names, or to all
/// if it names none.
fn member_problems(response: &MemberResponse) -> Vec<String> {
    let mut problems = Vec::new();
    if response.status.leader == 0 {
        problems.push("has no leader".to_owned());
    }

    for error in &response.status.errors {
        match Alarm::parse(error) {
            Some(alarm) if alarm.applies_to(response.member_id) => {
                problems.push(format!("alarm {}", alarm.kind));
            }
            Some(_) => {}
            None if error.ends_with("no leader") && response.status.leader == 0 => {}
            None => problems.push(error.clone()),
        }
    }
    problems
}

/// Returns the parts of a member list on which all members must agree.
fn membership_key(members: &[Member]) -> Vec<(u64, bool, bool)> {
    let mut entries: Vec<_> =
        members.iter().map(|member| (member.id, member.is_learner, member.name.is_empty())).collect();
    entries.sort_unstable();
    entries
}

/// Groups the nodes by `key`, largest group first, with ties broken by the highest Raft index.
fn group_nodes_by<K: Ord>(
    responses: &[(&NodeName, &MemberResponse)],
    key: impl Fn(&MemberResponse) -> Option<K>,
) -> Vec<(K, Vec<String>)> {
    let mut groups: BTreeMap<K, (Vec<String>, u64)> = BTreeMap::new();
    for (node, response) in responses {
        if let Some(key) = key(response) {
            let group = groups.entry(key).or_default();
            group.0.push(node.0.clone().into());
            group.1 = group.1.max(response.status.index);
        }
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, (nodes, index))| std::cmp::Reverse((nodes.len(), *index)));
    groups.into_iter().map(|(key, (nodes, _))| (key, nodes)).collect()
}

fn no_members_error(replies: &[MemberReply]) -> Error {
    let errors = || replies.iter().filter_map(|reply| reply.response.as_ref().err());
    let kind = errors().next().map_or(FailureKind::Unreachable, |error| error.kind);
    let mut error = Error::new(kind, "list the members of", "etcd", "no member responded");
    error.causes = errors().map(ToString::to_string).collect();
    error.hint = errors().find_map(|error| error.hint.clone());
    error
}

#[cfg(test)]
pub(super) mod tests;
