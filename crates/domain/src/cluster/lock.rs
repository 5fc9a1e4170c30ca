//! The maintenance lock: its holder, its run and whether it is still being renewed.

use crate::base::ids::{NodeName, RunId};
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_age};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How a run acquires the maintenance lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockChoice {
    #[default]
    Take,
    /// Also take over a lock that another user's failed run left or that is no longer renewed. Requires the
    /// user's explicit choice.
    Adopt,
    /// Run without the lock because it is unavailable. Requires the user's explicit choice.
    Without,
    /// Rely on the lock of the parent run.
    Parent,
}

/// What the holder of the lock is doing. Its text form is the value of the Lease's step annotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum LockStep {
    /// A roll reads approvals of this node from the Lease.
    AwaitingApproval(NodeName),
    /// A label that is only displayed.
    Other(String),
}

impl LockStep {
    /// Part of the annotation's format, which released versions read and write. It must never change.
    const APPROVAL_PREFIX: &str = "awaiting approval of ";
}

impl From<String> for LockStep {
    fn from(annotation: String) -> Self {
        match annotation.strip_prefix(Self::APPROVAL_PREFIX) {
            Some(node) => Self::AwaitingApproval(node.into()),
            None => Self::Other(annotation),
        }
    }
}

impl From<LockStep> for String {
    fn from(step: LockStep) -> Self {
        step.to_string()
    }
}

impl fmt::Display for LockStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AwaitingApproval(node) => write!(f, "{}{node}", Self::APPROVAL_PREFIX),
            Self::Other(label) => f.write_str(label),
        }
    }
}

/// The contents of the `pitstop` Lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRow {
    /// The holder, as `user@host`.
    pub holder: String,
    pub run: Option<RunId>,
    pub step: Option<LockStep>,
    pub node: Option<NodeName>,
    pub since: Option<Stamp>,
    pub renewed: Option<Stamp>,
    /// How long the lease stays valid after a renewal.
    pub lasts: Duration,
    /// The note that a failed run left on the lock, if any.
    #[serde(rename = "tombstone")]
    pub failure_note: Option<String>,
    /// When a watch first saw this renewal, by the local clock. `None` if the lease was only read once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed: Option<Stamp>,
}

impl LeaseRow {
    /// Returns whether a watch has seen no renewal for the lease's duration. Does not depend on the holder's
    /// clock.
    pub fn is_stale(&self, now: Stamp) -> bool {
        self.observed.is_some_and(|observed| now.since(observed) > self.lasts)
    }

    /// Returns whether the renewal time written by the holder has expired at `now`. Clock skew makes this
    /// unreliable, so it is never evidence that a holder has stopped; use [`is_stale`](Self::is_stale) or
    /// watch the lease.
    pub fn is_expired(&self, now: Stamp) -> bool {
        self.renewed.is_none_or(|renewed| now.since(renewed) > self.lasts)
    }

    /// Describes the lock if it prevents `holder` from starting a run, or returns `None` if the run may
    /// start.
    ///
    /// A failed run's lock stays until someone handles it. Its own holder may take it again, but others must
    /// adopt it explicitly. An expired lock may belong to a process that is only frozen, so it must be
    /// adopted too, and the lock step first verifies that it stays unchanged.
    pub fn conflict(&self, holder: &str, choice: LockChoice, now: Stamp) -> Option<String> {
        let may_begin = match choice {
            LockChoice::Take => self.failure_note.is_some() && self.holder == holder,
            LockChoice::Adopt => true,
            LockChoice::Without | LockChoice::Parent => false,
        };
        (!may_begin).then(|| self.describe(now))
    }

    /// Returns `true` if `holder` holds the lock for a run on `node`.
    pub fn is_held_for(&self, holder: &str, node: Option<&NodeName>) -> bool {
        self.holder == holder && self.run.is_some() && node.is_some() && self.node.as_ref() == node
    }

    /// Returns `true` if the lock has not been renewed, marked as failed or taken over since `earlier` was
    /// read.
    pub fn is_unchanged_since(&self, earlier: &Self) -> bool {
        self.holder == earlier.holder
            && self.run == earlier.run
            && self.renewed == earlier.renewed
            && self.failure_note == earlier.failure_note
    }

    /// Describes the holder, run, node, step and age of the lock, and whether it is abandoned.
    pub fn describe(&self, now: Stamp) -> String {
        let mut text = self.holder.clone();
        text += &prefixed(", run ", self.run.as_ref());
        text += &prefixed(" on ", self.node.as_ref());
        text += &prefixed(", step ", self.step.as_ref());
        text += &prefixed(", held for ", self.since.map(|since| format_age(now.since(since))));
        if let Some(note) = &self.failure_note {
            text.push_str(&format!(", abandoned: {note}"));
        } else if self.is_stale(now) {
            text.push_str(", no longer renewed");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_keeps_its_released_form() {
        for (step, stored) in [
            (LockStep::AwaitingApproval("cp-1".into()), "awaiting approval of cp-1"),
            (LockStep::Other("drain".into()), "drain"),
        ] {
            assert_eq!(LockStep::from(stored.to_owned()), step);
            assert_eq!(String::from(step), stored);
        }
    }

    #[test]
    fn taking_over_foreign_lock_requires_adopt() {
        use LockChoice::{Adopt, Take, Without};

        let alive = LeaseRow {
            holder: "ann@desk".into(),
            run: None,
            step: None,
            node: None,
            since: None,
            renewed: Some(Stamp(0)),
            lasts: Duration::from_secs(30),
            failure_note: None,
            observed: Some(Stamp(60_000)),
        };

        let frozen = Stamp(60_000);
        for now in [Stamp(0), frozen] {
            assert!(
                alive.conflict("ann@desk", Take, now).is_some(),
                "a second run of the same engineer waits"
            );
            assert!(alive.conflict("bob@desk", Take, now).is_some());
            assert!(alive.conflict("bob@desk", Without, now).is_some());
        }
        assert!(alive.conflict("bob@desk", Adopt, frozen).is_none());

        let abandoned = LeaseRow { failure_note: Some("drain failed".into()), ..alive };
        let conflict = abandoned.conflict("bob@desk", Take, frozen);
        assert!(conflict.is_some_and(|conflict| conflict.contains("drain failed")));
        assert!(abandoned.conflict("bob@desk", Adopt, frozen).is_none());
        assert!(abandoned.conflict("ann@desk", Take, frozen).is_none());
        assert!(abandoned.conflict("ann@desk", Without, frozen).is_some());
    }

    #[test]
    fn description_mentions_expiry() {
        let row = LeaseRow {
            holder: "ann@desk".into(),
            run: Some("reboot-cp-1".into()),
            step: Some("drain".to_owned().into()),
            node: Some("cp-1".into()),
            since: Some(Stamp(0)),
            renewed: Some(Stamp(60_000)),
            lasts: Duration::from_secs(30),
            failure_note: None,
            observed: Some(Stamp(60_000)),
        };

        assert!(!row.is_expired(Stamp(90_000)) && row.is_expired(Stamp(90_001)));
        assert_eq!(
            row.describe(Stamp(90_000)),
            "ann@desk, run reboot-cp-1 on cp-1, step drain, held for 90s"
        );
        assert!(row.describe(Stamp(100_000)).ends_with("no longer renewed"));

        let skewed = LeaseRow { renewed: Some(Stamp(-3_600_000)), ..row };
        assert!(!skewed.is_stale(Stamp(90_000)) && skewed.is_stale(Stamp(90_001)));
        assert!(!LeaseRow { observed: None, ..skewed }.is_stale(Stamp(900_000)));
    }

    #[test]
    fn locks_differ_if_any_one_part_does() {
        let node = NodeName::from("cp-1");
        let lock = LeaseRow {
            holder: "ann@desk".into(),
            run: Some("r".into()),
            step: None,
            node: Some(node.clone()),
            since: None,
            renewed: Some(Stamp(0)),
            lasts: Duration::from_secs(30),
            failure_note: None,
            observed: None,
        };

        // The lock now, whether it is unchanged, and whether ann holds it for cp-1.
        for (now, is_unchanged, is_held) in [
            (LeaseRow { observed: Some(Stamp(1)), ..lock.clone() }, true, true),
            (LeaseRow { holder: "bob@desk".into(), ..lock.clone() }, false, false),
            (LeaseRow { run: None, ..lock.clone() }, false, false),
            (LeaseRow { node: Some("cp-2".into()), ..lock.clone() }, true, false),
            (LeaseRow { renewed: Some(Stamp(1)), ..lock.clone() }, false, true),
            (LeaseRow { failure_note: Some("failed".into()), ..lock.clone() }, false, true),
        ] {
            let found = (now.is_unchanged_since(&lock), now.is_held_for("ann@desk", Some(&node)));
            assert_eq!(found, (is_unchanged, is_held), "{now:?}");
        }
        assert!(!LeaseRow { node: None, ..lock }.is_held_for("ann@desk", None));
    }
}
