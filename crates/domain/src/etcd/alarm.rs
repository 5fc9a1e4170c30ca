//! Parses etcd alarms from `Status.errors`.
//!
//! `AlarmList` is not used because even a read goes through Raft, so it needs quorum and appends a log entry.

use std::fmt;

/// The type of an alarm, ordered from most to least severe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    Corrupt,
    NoSpace,
    /// An unrecognized alarm type, by name.
    Other(String),
}

/// An active alarm. It stays active until it is disarmed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub trouble: Trouble,
    /// The ID of the affected member, or `None` if the alarm applies to all members.
    pub member: Option<u64>,
}

impl Alarm {
    /// Parses a line of `Status.errors`, such as `memberID:123 alarm:NOSPACE`. Protobuf omits the member ID if it is 0.
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let first = words.next()?;
        let (member, kind) = match first.strip_prefix("memberID:") {
            Some(id) => (id.parse().ok().filter(|id| *id != 0), words.next()?),
            None => (None, first),
        };
        let trouble = match kind.strip_prefix("alarm:")? {
            "CORRUPT" => Trouble::Corrupt,
            "NOSPACE" => Trouble::NoSpace,
            other => Trouble::Other(other.to_owned()),
        };
        Some(Self { trouble, member })
    }

    /// Returns `true` if the alarm is for `member` or for all members.
    pub fn names(&self, member: u64) -> bool {
        self.member.is_none_or(|id| id == member)
    }

    /// Explains the alarm on the named member and how to resolve it.
    pub fn words(&self, on: &str) -> String {
        let kind = &self.trouble;
        match kind {
            Trouble::Corrupt => format!(
                "alarm {kind} on {on}: members hold different data; stop here, change nothing, and find out which of them are right"
            ),
            Trouble::NoSpace => format!(
                "alarm {kind} on {on}: a database has reached its quota, so etcd refuses every write; {NO_SPACE}"
            ),
            Trouble::Other(_) => format!("alarm {kind} on {on}"),
        }
    }
}

const NO_SPACE: crate::command::LazyText =
    crate::command::LazyText(|| format!("make room and end the alarm: {}", crate::cmd!("pitstop defrag")));

impl Trouble {
    /// Returns the fix for this type of alarm, if there is a standard one.
    pub fn cure(&self) -> Option<String> {
        (*self == Self::NoSpace).then(|| NO_SPACE.into())
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Corrupt => "CORRUPT",
            Self::NoSpace => "NOSPACE",
            Self::Other(name) => name,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_status_are_read() {
        let of = |line| Alarm::parse(line).map(|alarm| (alarm.trouble, alarm.member));
        assert_eq!(of("memberID:17 alarm:NOSPACE "), Some((Trouble::NoSpace, Some(17))));
        assert_eq!(of("alarm:CORRUPT"), Some((Trouble::Corrupt, None)));
        assert_eq!(of("memberID:0 alarm:CORRUPT"), Some((Trouble::Corrupt, None)));
        assert_eq!(of("memberID:1 alarm:NEW"), Some((Trouble::Other("NEW".into()), Some(1))));
        assert_eq!(of("etcdserver: no leader"), None);
        assert_eq!(of(""), None);
        let all = Alarm { trouble: Trouble::Corrupt, member: None };
        assert!(all.names(5) && !Alarm { member: Some(4), ..all }.names(5));
    }
}
