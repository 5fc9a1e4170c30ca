//! Follows the prospect of an application's unschedulable pods while a run waits for them.

use super::{DECISION_TIME, Denial, NODE_TIMEOUT, NodeProspect};
use crate::base::offender::Offender;
use crate::base::time::{Stamp, format_duration};

/// What a run does about an unschedulable pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeWaitState {
    /// The autoscalers have not been read yet, so nothing may be given up.
    Unread,
    /// The run waits, for this reason. Its other timeouts do not advance.
    Waiting(String),
    /// The node has not come. The run keeps what still serves, and stops.
    InVain(Denial),
    /// No node was ever expected, so the run acts as on a cluster of a fixed size.
    Unaided(Option<Denial>),
}

/// One wait for a node. It ends when no pod is unschedulable.
#[derive(Debug, Clone, Default)]
pub struct NodeWait {
    began: Option<Stamp>,
    /// The first and the last time at which a node was coming.
    coming: Option<(Stamp, Stamp)>,
}

impl NodeWait {
    /// `prospect` is the best one among the pods of `subject`, or `None` if the autoscalers are unread.
    pub fn update(
        &mut self,
        prospect: Option<&NodeProspect>,
        subject: impl std::fmt::Display,
        now: Stamp,
    ) -> NodeWaitState {
        let is_overdue = now.since(*self.began.get_or_insert(now)) > NODE_TIMEOUT;
        if matches!(prospect, Some(NodeProspect::Coming(_))) {
            self.coming = Some((self.coming.map_or(now, |(first, _)| first), now));
        }

        let timeout = format_duration(NODE_TIMEOUT);
        // A scale-up for other pods looks like one for this pod until the autoscaler has decided.
        let has_waited = self.coming.is_some_and(|(first, last)| last.since(first) > DECISION_TIME);
        match prospect {
            None if is_overdue => {
                NodeWaitState::in_vain(format!("the autoscalers were unreadable for {timeout}"))
            }
            None => NodeWaitState::Unread,
            Some(NodeProspect::Coming(_) | NodeProspect::Undecided(_)) if is_overdue => {
                NodeWaitState::in_vain(format!("none has joined within {timeout}"))
            }
            Some(awaited @ (NodeProspect::Coming(_) | NodeProspect::Undecided(_))) => {
                NodeWaitState::Waiting(awaited.describe(subject).unwrap_or_default())
            }
            Some(NodeProspect::Failed(denial)) => NodeWaitState::InVain(denial.clone()),
            Some(NodeProspect::Refused(denial)) if has_waited => NodeWaitState::InVain(denial.clone()),
            Some(NodeProspect::Refused(denial)) => NodeWaitState::Unaided(Some(denial.clone())),
            Some(NodeProspect::Absent) if self.coming.is_some() => {
                NodeWaitState::in_vain("the autoscaler has stopped reporting".to_owned())
            }
            Some(NodeProspect::Absent) => NodeWaitState::Unaided(None),
        }
    }
}

impl NodeWaitState {
    /// Returns the end of a wait that the autoscaler does not explain.
    pub fn in_vain(reason: String) -> Self {
        let advice = "check the autoscaler, or add a node".to_owned();
        Self::InVain(Denial { reason, advice, command: crate::cmd!("kubectl get nodes") })
    }

    /// Returns whether it is too early to give up.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Unread | Self::Waiting(_))
    }

    pub fn denial(&self) -> Option<&Denial> {
        match self {
            Self::InVain(denial) => Some(denial),
            Self::Unaided(denial) => denial.as_ref(),
            Self::Unread | Self::Waiting(_) => None,
        }
    }

    /// Like [`NodeProspect::explain`].
    pub fn explain(&self, offender: Offender) -> Offender {
        super::prospect::explain(offender, self.describe("it"), self.denial())
    }

    /// Says whether a node is coming for `subject`, unless no autoscaler is involved.
    pub fn describe(&self, subject: impl std::fmt::Display) -> Option<String> {
        match self {
            Self::Waiting(text) => Some(text.clone()),
            other => NodeProspect::Refused(other.denial()?.clone()).describe(subject),
        }
    }
}
