//! Removes a lost member by ID, through a healthy member.

use super::{Etcd, MemberSlot};
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::etcd::MemberRow;
use crate::domain::guard::Permit;
use crate::domain::ids::NodeName;
use crate::domain::report::FailureKind;
use crate::proto::{MemberListRequest, MemberRemoveRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REMOVE: Duration = Duration::from_secs(12);
/// Timeout and polling interval for confirming a removal.
const CONFIRM: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(200));
const OP: &str = "remove the etcd member of";

impl Etcd {
    /// Returns the client for the etcd cluster called `name`, which may be this one.
    pub fn named_so(&self, name: &str) -> Option<Self> {
        if self.name() == name {
            return Some(self.clone());
        }
        self.beside_it().into_iter().find(|(known, _)| known == name).map(|(_, etcd)| etcd)
    }

    /// Removes the member `id`, which must be on the node `lost` and must not respond. Nothing is sent until
    /// `before_send` succeeds.
    ///
    /// Returns the name of the member that confirmed the removal, or `None` if the member was already gone and no
    /// request was sent.
    pub async fn remove_member(
        &self,
        lost: &NodeName,
        id: u64,
        permit: &Permit,
        go: impl Future<Output = Result<(), Error>> + Send,
    ) -> Result<Option<String>, Error> {
        permit.check(&Change::RemoveMember { node: lost.clone(), member: id })?;
        let fail = |kind: FailureKind, why: String| Error::new(kind, OP, lost.as_str(), why);
        let view = self.look_whole(OP).await?;
        let Some(member) = view.members.iter().find(|member| member.id == id) else { return Ok(None) };
        if member.node.as_ref() != Some(lost) {
            let on = member.node.as_ref().map_or("a node that is unknown", NodeName::as_str);
            return Err(fail(FailureKind::Identity, format!("member {id:x} is on {on}")));
        }
        if member.speaks() {
            return Err(fail(FailureKind::Denied, format!("member {id:x} answers, so it is not lost")));
        }
        if view.leader().is_some_and(|leader| leader.id == id) {
            let why = format!("member {id:x} leads etcd, so it is not lost");
            return Err(fail(FailureKind::Denied, why));
        }
        let quorum = view.quorum().filter(|quorum| quorum.may_remove(member));
        if quorum.is_none() {
            let words = view.quorum().map(|quorum| quorum.words_without(member));
            let why = words.unwrap_or_else(|| "the quorum is unknown".to_owned());
            return Err(fail(FailureKind::Denied, format!("the others would have no quorum: {why}")));
        }
        let may_answer = |row: &&MemberRow| row.id != id && !row.learner && row.health.is_healthy();
        let mut others =
            view.members.iter().filter(may_answer).filter_map(|row| Some((row, self.slot_of(row)?)));
        let Some((first, slot)) = others.next() else {
            return Err(fail(FailureKind::Unreachable, "no other healthy voter can be reached".to_owned()));
        };
        // Prefer to confirm the removal with a member other than the one that handled it.
        let (witness, other) = others.next().unwrap_or_else(|| (first, Arc::clone(&slot)));
        let (link, _) = self.link(&slot).await?;
        go.await?;
        let removing = async move { link.cluster().member_remove(MemberRemoveRequest { id }).await };
        let answer = self.call_once(&slot, OP, REMOVE, removing).await;
        match (self.is_unlisted(&other, id).await, answer) {
            (true, _) => Ok(Some(witness.label())),
            (false, Err((error, _))) => Err(error),
            (false, Ok(_)) => {
                let why = format!("{} still lists member {id:x}", witness.label());
                Err(fail(FailureKind::Timeout, why))
            }
        }
    }

    /// Polls a member until its list no longer contains `id`. Returns `false` on timeout.
    async fn is_unlisted(&self, slot: &Arc<MemberSlot>, id: u64) -> bool {
        let end = Instant::now() + CONFIRM.0;
        loop {
            let asked = self.ask(slot, "list the members of", super::look::DEADLINE, |link| async move {
                let request = MemberListRequest { linearizable: false };
                Ok(link.cluster().member_list(request).await?.into_inner())
            });
            if asked.await.is_ok_and(|list| !list.members.iter().any(|member| member.id == id)) {
                return true;
            }
            if Instant::now() >= end {
                return false;
            }
            sleep(CONFIRM.1).await;
        }
    }
}
