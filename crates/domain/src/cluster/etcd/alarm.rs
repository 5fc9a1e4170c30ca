//! Parses etcd alarms from `Status.errors`.
//!
//! `AlarmList` is not used because even a read goes through Raft, so it needs quorum and appends a log entry.

use std::fmt;

/// The type of an alarm, ordered from most to least severe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    Corrupt,
    NoSpace,
    /// An unrecognized alarm type, by name.
    Other(String),
}

/// An active alarm. It stays active until it is disarmed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// The ID of the affected member, or `None` if the alarm applies to all members.
    pub member: Option<u64>,
}

impl Alarm {
    /// Parses a line of `Status.errors`, such as `memberID:123 alarm:NOSPACE`. Protobuf omits the member ID
    /// if it is 0.
    pub fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let first = fields.next()?;
        let (member, alarm_field) = match first.strip_prefix("memberID:") {
            Some(id) => (id.parse().ok().filter(|id| *id != 0), fields.next()?),
            None => (None, first),
        };
        let alarm_kind = match alarm_field.strip_prefix("alarm:")? {
            "CORRUPT" => AlarmKind::Corrupt,
            "NOSPACE" => AlarmKind::NoSpace,
            other => AlarmKind::Other(other.to_owned()),
        };
        Some(Self { kind: alarm_kind, member })
    }

    /// Returns `true` if the alarm is for `member` or for all members.
    pub fn applies_to(&self, member: u64) -> bool {
        self.member.is_none_or(|id| id == member)
    }

    /// Explains the alarm on the named member and how to resolve it.
    pub fn describe(&self, member_name: &str) -> String {
        let kind = &self.kind;
        match kind {
            AlarmKind::Corrupt => format!(
                "alarm {kind} on {member_name}: member data is inconsistent; make no changes until you have \
                 identified which members have correct data"
            ),
            AlarmKind::NoSpace => format!(
                "alarm {kind} on {member_name} (database quota reached, etcd rejects all writes); {NO_SPACE_REMEDY}"
            ),
            AlarmKind::Other(_) => format!("alarm {kind} on {member_name}"),
        }
    }
}

const NO_SPACE_REMEDY: crate::base::command::LazyText = crate::base::command::LazyText(|| {
    format!("reclaim space and disarm the alarm: {}", crate::cmd!("pitstop defrag"))
});

impl AlarmKind {
    /// Returns the fix for this type of alarm, if there is a standard one.
    pub fn remedy(&self) -> Option<String> {
        (*self == Self::NoSpace).then(|| NO_SPACE_REMEDY.into())
    }
}

impl fmt::Display for AlarmKind {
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
    fn parses_alarms_from_status_errors() {
        let parse = |line| Alarm::parse(line).map(|alarm| (alarm.kind, alarm.member));
        assert_eq!(parse("memberID:17 alarm:NOSPACE "), Some((AlarmKind::NoSpace, Some(17))));
        assert_eq!(parse("alarm:CORRUPT"), Some((AlarmKind::Corrupt, None)));
        assert_eq!(parse("memberID:0 alarm:CORRUPT"), Some((AlarmKind::Corrupt, None)));
        assert_eq!(parse("memberID:1 alarm:NEW"), Some((AlarmKind::Other("NEW".into()), Some(1))));
        assert_eq!(parse("etcdserver: no leader"), None);
        assert_eq!(parse(""), None);
        let all = Alarm { kind: AlarmKind::Corrupt, member: None };
        assert!(all.applies_to(5) && !Alarm { member: Some(4), ..all }.applies_to(5));
    }
}
