//! The state of etcd clusters and their members, and quorum calculations.

pub mod alarm;
pub mod discovery;
mod hash;
pub mod history;
pub mod peers;
mod presence;
mod quorum;
mod removal;
pub mod scheduled;
mod snapshot;
pub mod space;
pub mod stored;

pub use alarm::{Alarm, AlarmKind};
pub use hash::{HashAgreement, HashReading, KeyspaceHash};
pub use quorum::Quorum;

use super::feed::Liveness;
use crate::base::failure::{Failure, LoginFailure};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::base::version::parse_version;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The health of an etcd member at the last poll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberHealth {
    Healthy,
    /// The member responded but has these problems, such as alarms or no leader.
    Unhealthy(Vec<String>),
    /// The member did not respond, or could not be queried. It never counts as healthy.
    Silent(Failure),
    /// The member's host responded, and nothing listens on the member's port.
    Stopped(Failure),
    /// The member was added but never started. It counts as an unhealthy voter.
    Unstarted,
}

impl MemberHealth {
    pub fn is_healthy(&self) -> bool {
        *self == Self::Healthy
    }
}

/// A member's response to a `Status` request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub at: Stamp,
    pub latency: Duration,
    pub version: String,
    /// The ID of the leader according to this member, or 0 if there is none.
    pub leader: u64,
    pub term: u64,
    pub index: u64,
    pub applied: u64,
    /// The size of the database file in bytes.
    pub db_size: u64,
    /// The number of bytes of the database file that are in use.
    pub db_in_use: u64,
    /// The backend quota in bytes, if reported (since etcd 3.6).
    pub quota: Option<u64>,
    pub revision: i64,
    /// The `errors` field of the response, which lists alarms and "no leader".
    pub errors: Vec<String>,
    /// Whether a downgrade is in progress (since etcd 3.6).
    pub downgrading: bool,
}

/// An etcd member with its health and last known status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    pub id: u64,
    /// The member's name. Empty if it has never started.
    pub name: String,
    pub node: Option<NodeName>,
    pub learner: bool,
    pub health: MemberHealth,
    pub status: Option<MemberStatus>,
    /// The number of entries behind the most advanced member at the last poll (`max(index) − applied`).
    pub lag: Option<u64>,
    #[serde(default)]
    pub peer_urls: Vec<String>,
}

/// The default backend quota of etcd, 2 GiB (`--quota-backend-bytes`).
pub const DEFAULT_QUOTA: u64 = 2 * 1024 * 1024 * 1024;
/// The lag in entries at which a member counts as lagging. etcd itself throttles writers at 5,000.
pub const LAG_LIMIT: u64 = 1000;

impl MemberRow {
    /// Returns `true` if the member responded to the last poll and reported itself as leader.
    pub fn is_leader(&self) -> bool {
        self.is_responsive() && self.status.as_ref().is_some_and(|status| status.leader == self.id)
    }

    /// Returns `true` if the member responded to the last poll. An unresponsive member keeps its previous
    /// status.
    pub fn is_responsive(&self) -> bool {
        matches!(self.health, MemberHealth::Healthy | MemberHealth::Unhealthy(_))
    }

    /// Returns `true` if the member responds and has a leader, regardless of other problems.
    pub fn is_serving(&self) -> bool {
        self.is_responsive() && self.status.as_ref().is_some_and(|status| status.leader != 0)
    }

    /// Returns the member's name, or its ID in hex if it has no name yet.
    pub fn label(&self) -> String {
        if self.name.is_empty() { format!("{:x}", self.id) } else { self.name.clone() }
    }

    /// Returns `true` if the member is at least `LAG_LIMIT` entries behind.
    pub fn is_lagging(&self) -> bool {
        self.lag.is_some_and(|lag| lag >= LAG_LIMIT)
    }

    /// Returns the database size as a percentage of the quota, and whether the default quota was assumed.
    /// Servers before 3.6 do not report their quota.
    pub fn quota_usage(&self) -> Option<(u64, bool)> {
        let status = self.status.as_ref()?;
        let quota = status.quota.unwrap_or(DEFAULT_QUOTA).max(1);
        Some((status.db_size.saturating_mul(100) / quota, status.quota.is_none()))
    }

    /// Describes each problem or noteworthy condition of the member.
    pub fn concerns(&self) -> Vec<String> {
        let mut concerns = match &self.health {
            MemberHealth::Healthy => Vec::new(),
            MemberHealth::Unhealthy(reasons) => reasons.clone(),
            MemberHealth::Silent(failure) | MemberHealth::Stopped(failure) => {
                let state =
                    if self.access_failure().is_some() { "cannot be observed" } else { "is unreachable" };
                vec![format!("{state}: {}", Failure { hint: None, ..failure.clone() })]
            }
            MemberHealth::Unstarted => vec!["was added but never started; it counts as a voter".to_owned()],
        };

        if self.learner {
            concerns.push("is a learner (non-voting)".to_owned());
        }
        if let Some(lag) = self.lag.filter(|lag| *lag >= LAG_LIMIT) {
            concerns.push(format!("is {lag} entries behind"));
        }

        if let Some((percent @ 80.., false)) = self.quota_usage() {
            concerns.push(format!("database file uses {percent}% of its quota"));
        }
        if self.status.as_ref().is_some_and(|status| status.downgrading) {
            concerns.push("a downgrade is in progress".to_owned());
        }
        concerns
    }

    /// Suggests how to fix the member's most pressing problem, if a fix is known.
    pub fn remedy(&self) -> Option<String> {
        let id = self.id;
        let errors = self.status.iter().filter(|_| self.is_responsive()).flat_map(|status| &status.errors);
        let alarm = errors.filter_map(|error| Alarm::parse(error)).find_map(|alarm| alarm.kind.remedy());
        let is_fragmented = |status: &MemberStatus| status.db_in_use < status.db_size / 5 * 4;
        let needs_defrag = self.quota_usage().is_some_and(|(percent, _)| percent >= 80)
            && self.status.as_ref().is_some_and(is_fragmented);

        alarm.or_else(|| match &self.health {
            _ if needs_defrag => Some(format!("reclaim unused space with {}", crate::cmd!("pitstop defrag"))),
            MemberHealth::Unstarted => {
                let place = crate::base::text::prefixed(" at ", self.peer_urls.first());
                Some(format!("start the new member{place}, or remove it with etcdctl member remove {id:x}"))
            }
            MemberHealth::Stopped(_) => {
                Some(format!("read etcd's log on {} to see why it has stopped", self.node.as_ref()?))
            }
            MemberHealth::Silent(failure) => self.remedy_for_silence(failure),
            _ if self.status.as_ref().is_some_and(|status| status.downgrading) => {
                Some("finish the downgrade or cancel it: etcdctl downgrade cancel".to_owned())
            }
            MemberHealth::Healthy if self.learner => {
                Some(format!("promote {} after it catches up: etcdctl member promote {id:x}", self.name))
            }
            MemberHealth::Healthy if self.is_lagging() => Some(
                "wait a few minutes; if it does not catch up, its disk or network is too slow".to_owned(),
            ),
            _ => None,
        })
    }

    fn remedy_for_silence(&self, failure: &Failure) -> Option<String> {
        let Some(node) = &self.node else { return failure.hint.clone() };
        if failure.no_login == Some(LoginFailure::Refused) {
            return Some(format!("check sshd and the firewall on {node}, which refuses SSH connections"));
        }
        if !failure.kind.is_transient() || self.access_failure().is_some() {
            return failure.hint.clone().or_else(|| Some(format!("restore this machine's access to {node}")));
        }

        let replace = crate::cmd!("pitstop replace {}", node);
        Some(format!("check that {node} runs and is reachable from here; only if it is lost, run {replace}"))
    }

    /// Returns warnings about the member that do not block a run.
    pub fn advisories(&self) -> Vec<String> {
        let version = self.status.as_ref().and_then(|status| parse_version(&status.version));
        let mut advice = Vec::new();
        if matches!(version, Some((3, 5, 0..=2))) {
            advice.push("versions 3.5.0 to 3.5.2 can corrupt data on a crash; upgrade etcd".to_owned());
        }
        if let Some((percent @ 80.., true)) = self.quota_usage() {
            advice.push(format!(
                "the quota is unknown and the database file uses {percent}% of the 2 GiB default; check the \
                 etcd_server_quota_backend_bytes metric"
            ));
        }
        advice
    }
}

/// The hint shown when etcd has lost quorum.
pub const RESTORE_HINT: crate::base::command::LazyText = crate::base::command::LazyText(|| {
    let restore = crate::cmd!("pitstop plan restore");
    format!("recover the other members, or run {restore} if they are permanently lost")
});

/// The observed state of an etcd cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdView {
    pub at: Stamp,
    pub cluster_id: Option<u64>,
    /// How etcd is reached (`direct`, `ssh`), or why it cannot be.
    pub access: String,
    /// The members, sorted by ID. Empty if the membership is unknown.
    pub members: Vec<MemberRow>,
    /// A description of conflicting member lists or cluster IDs, if any.
    pub disagreement: Option<String>,
    /// The reason why the member list may be incomplete. If set, quorum cannot be determined.
    pub unseen: Option<String>,
    /// Since when each healthy member of all clusters has been so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recoveries: Vec<peers::Recovery>,
    /// Descriptions of the connection attempts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tried: Vec<String>,
    /// The name of the cluster. Empty if it is the only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Additional etcd clusters, such as one for events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<EtcdView>,
}

impl EtcdView {
    /// Iterates over this cluster and the additional ones.
    pub fn clusters(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.others)
    }

    /// Returns the first remedy for any member of this cluster.
    pub fn remedy(&self) -> Option<String> {
        self.members.iter().find_map(MemberRow::remedy)
    }

    /// Checks that `member` may be blocked for a while, as during defragmentation.
    ///
    /// Returns a quorum summary, or the reason why not. If all voters are serving but there are too few to
    /// spare one, blocking is still allowed and clients wait.
    pub fn check_can_block(&self, member: &MemberRow) -> Result<String, String> {
        if !member.is_serving() {
            return Err(format!("{} is not serving", member.label()));
        }
        if let Some(row) = self.members.iter().find(|row| row.is_lagging()) {
            return Err(format!("{} must catch up first", row.label()));
        }
        if let Some(alarm) = self.alarms().iter().find(|alarm| alarm.kind != AlarmKind::NoSpace) {
            return Err(alarm.describe(&self.member_name(alarm.member)));
        }

        let quorum = self.count_voters(MemberRow::is_serving);
        let remaining = quorum.healthy - usize::from(!member.learner);
        let summary = quorum.describe_serving();
        if quorum.healthy == quorum.voters || remaining >= quorum.needed() {
            return Ok(summary);
        }
        Err(format!("{summary}; cannot block a member until all are serving"))
    }

    /// Iterates over the members that are not learners.
    fn voters(&self) -> impl Iterator<Item = &MemberRow> {
        self.members.iter().filter(|member| !member.learner)
    }

    /// Counts the voters, treating those that satisfy `is_healthy` as healthy.
    fn count_voters(&self, is_healthy: impl Fn(&MemberRow) -> bool) -> Quorum {
        Quorum { voters: self.voters().count(), healthy: self.voters().filter(|row| is_healthy(row)).count() }
    }

    /// Returns the reason why no voter may be blocked, and the names of the voters that are not serving.
    ///
    /// Returns `None` if a voter may be blocked or the state is unknown.
    pub fn blocking_denial(&self) -> Option<(String, Vec<&str>)> {
        let quorum = self.count_voters(MemberRow::is_serving);
        let is_known = self.unseen.is_none() && quorum.healthy > 0;
        let lacks_margin = quorum.healthy < quorum.voters && quorum.healthy <= quorum.needed();
        let not_serving = self.voters().filter(|row| !row.is_serving());
        let names = not_serving.map(|row| row.node.as_ref().map_or(row.name.as_str(), NodeName::as_str));
        (is_known && lacks_margin).then(|| (quorum.describe_serving(), names.collect()))
    }

    /// Iterates over the members of all clusters.
    pub fn all_members(&self) -> impl Iterator<Item = &MemberRow> {
        self.clusters().flat_map(|cluster| &cluster.members)
    }

    /// Returns `true` if any of the clusters has a member on `node`.
    pub fn has_member_on(&self, node: &NodeName) -> bool {
        self.clusters().any(|cluster| cluster.member_on(node).is_some())
    }

    /// Returns the display name, such as `etcd` or `etcd events`.
    pub fn label(&self) -> String {
        format!("etcd {}", self.name).trim_end().to_owned()
    }

    /// Returns this cluster's member on `node`.
    pub fn member_on(&self, node: &NodeName) -> Option<&MemberRow> {
        self.members.iter().find(|member| member.node.as_ref() == Some(node))
    }

    /// Returns the leader that a majority of voters report in the newest term.
    ///
    /// A partitioned leader keeps reporting itself for up to an election timeout, but in an older term.
    pub fn leader(&self) -> Option<&MemberRow> {
        let statuses = || self.voters().filter_map(MemberRow::current_status);
        let term = statuses().map(|status| status.term).max()?;
        let needed = self.quorum()?.needed();
        self.voters().find(|member| {
            statuses().filter(|status| status.term == term && status.leader == member.id).count() >= needed
        })
    }

    /// Returns `true` if a majority reports `member` as leader, or if it reports itself while the member list
    /// is incomplete.
    pub fn is_led_by(&self, member: &MemberRow) -> bool {
        let claims_leadership = self.unseen.is_some() && member.is_leader();
        claims_leadership || self.leader().is_some_and(|leader| leader.id == member.id)
    }

    /// Describes each problem or noteworthy condition of the cluster and its members.
    pub fn concerns(&self) -> Vec<String> {
        let mut concerns: Vec<String> = self.disagreement.iter().cloned().collect();
        concerns.extend(self.alarms().iter().map(|alarm| alarm.describe(&self.member_name(alarm.member))));
        for member in &self.members {
            concerns.extend(member.concerns().into_iter().map(|text| format!("{}: {text}", member.label())));
        }
        concerns.extend(self.unseen.iter().cloned());

        match self.leader() {
            Some(leader) => {
                let divergent = self.divergent_voters(leader).into_iter();
                concerns.extend(divergent.map(|(member, text)| format!("{}: {text}", member.label())));
            }
            None if self.is_leaderless() => {
                concerns.push(self.describe_no_leader());
            }
            None => {}
        }
        concerns
    }

    /// Explains why the cluster has no leader.
    pub fn describe_no_leader(&self) -> String {
        if self.has_lost_quorum() {
            return format!("no quorum; {RESTORE_HINT}");
        }
        "no leader is recognized by a majority of voters".to_owned()
    }

    /// Returns the responsive voters whose leader or term differs from the majority's, each with a
    /// description.
    pub fn divergent_voters(&self, leader: &MemberRow) -> Vec<(&MemberRow, String)> {
        let term = leader.status.as_ref().map(|status| status.term);
        let divergent = self.voters().filter_map(|member| {
            let status = member.current_status().filter(|status| status.leader != 0)?;
            let diverges =
                status.leader != leader.id || (leader.is_responsive() && Some(status.term) != term);
            let name = self.member_name(Some(status.leader));
            diverges.then(|| (member, format!("follows {name} in term {}, unlike the majority", status.term)))
        });
        divergent.collect()
    }

    /// Returns the active alarms that responsive members report, deduplicated and most severe first.
    pub fn alarms(&self) -> Vec<Alarm> {
        let errors =
            self.members.iter().filter_map(MemberRow::current_status).flat_map(|status| &status.errors);
        let alarms: BTreeSet<Alarm> = errors.filter_map(|error| Alarm::parse(error)).collect();
        alarms.into_iter().collect()
    }

    /// Returns the name of the member with `id`. Falls back to the hex ID for an unnamed or unlisted member,
    /// and to a placeholder for `None`.
    pub fn member_name(&self, id: Option<u64>) -> String {
        let Some(id) = id else { return "an unidentified member".to_owned() };
        let row = self.members.iter().find(|member| member.id == id);
        row.map_or_else(|| format!("{id:x}"), MemberRow::label)
    }

    /// Returns `true` if there are members but none responded to the last poll, in which case quorum is
    /// unknown.
    pub fn is_unreachable(&self) -> bool {
        !self.members.is_empty() && !self.members.iter().any(MemberRow::is_responsive)
    }

    /// Describes the loss of quorum, such as `etcd has no quorum: 1 of 3 voters responds, 2 required`.
    pub fn describe_quorum_loss(&self) -> String {
        let quorum = self.count_voters(MemberRow::is_responsive);
        let responding = quorum.healthy;
        let verb = if responding == 1 { "responds" } else { "respond" };
        let label = self.label();
        let needed = quorum.needed();
        if responding >= needed {
            return format!(
                "{label} has no quorum: {responding} of {} voters {verb}, but none has a leader",
                quorum.voters
            );
        }
        format!("{label} has no quorum: {responding} of {} voters {verb}, {needed} required", quorum.voters)
    }

    /// Summarizes the quorum of every cluster. Reports `QUORUM LOST` only if at least one member responds.
    pub fn describe_clusters(&self) -> Option<String> {
        self.summary(true)
    }

    /// Describes the quorum of every cluster. Without `with_prefix`, the leading `etcd` is omitted.
    pub fn summary(&self, with_prefix: bool) -> Option<String> {
        let mut parts = Vec::new();
        for cluster in self.clusters() {
            let Some((separator, state)) = cluster.quorum_summary() else { continue };
            let label = if with_prefix || !parts.is_empty() {
                cluster.label()
            } else {
                cluster.name.trim_end().to_owned()
            };
            parts.push(if label.is_empty() { state } else { format!("{label}{separator}{state}") });
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Returns the separator that follows the cluster's label, and the state of its quorum.
    fn quorum_summary(&self) -> Option<(&'static str, String)> {
        if self.unseen.is_some() {
            let responding = self.members.iter().filter(|member| member.is_responsive()).count();
            return Some(match responding {
                0 => (" ", "quorum unknown".to_owned()),
                _ => (": ", format!("{responding} reachable, quorum unknown")),
            });
        }

        let quorum = self.quorum()?;
        if self.is_unreachable() {
            return Some((": ", "no member responds".to_owned()));
        }

        let is_unobserved = |member: &&MemberRow| matches!(member.health, MemberHealth::Silent(_));
        let unobserved = self.voters().filter(is_unobserved).count();
        let is_access_problem =
            quorum.margin().is_none() || self.voters().any(|member| member.access_failure().is_some());
        if unobserved > 0 && is_access_problem && !self.has_lost_quorum() {
            return Some((" ", format!("{}/{}, {unobserved} not observable", quorum.healthy, quorum.voters)));
        }
        if quorum.margin().is_none() && !self.has_lost_quorum() {
            // The responsive members have a leader, but too few of them are healthy.
            return Some((" ", format!("{}/{} healthy, can lose 0", quorum.healthy, quorum.voters)));
        }
        Some((" ", quorum.summary()))
    }

    /// Counts voters and healthy voters, or returns `None` if the membership is unknown or incomplete.
    pub fn quorum(&self) -> Option<Quorum> {
        let is_known = !self.members.is_empty() && self.unseen.is_none();
        is_known.then(|| self.count_voters(|member| member.health.is_healthy()))
    }
}

/// An update from the etcd monitor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EtcdUpdate {
    Hosts(BTreeSet<NodeName>),
    View(EtcdView),
    Liveness(Liveness),
}

#[cfg(test)]
mod tests;
