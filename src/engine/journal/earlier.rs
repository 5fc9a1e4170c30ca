//! Converts journals from older versions, which record changes only as text, into the current structured form.

use crate::domain::change::Change;
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::run::{RunState, RunView};
use crate::domain::undo::{self, LeftChange};

/// Parses the description of a change, falling back to a variant that keeps the text.
pub(super) fn change(words: &str) -> Change {
    known(words).unwrap_or_else(|| Change::Earlier(words.to_owned()))
}

fn known(words: &str) -> Option<Change> {
    match words {
        "take the maintenance lock" => return Some(Change::TakeLock),
        "give the maintenance lock back" => return Some(Change::ReturnLock),
        "clear the maintenance lock" => return Some(Change::ClearLock),
        _ => {}
    }
    if let Some(rest) = words.strip_prefix("remove the etcd member of ") {
        let (node, id) = rest.split_once(", ")?;
        return Some(Change::RemoveMember { node: node.into(), member: u64::from_str_radix(id, 16).ok()? });
    }
    if let Some(node) = words.strip_prefix("delete the Node object of ") {
        return Some(Change::DeleteNode(node.into()));
    }
    let (verb, object) = words.split_once(' ')?;
    let node = || NodeName::from(object);
    let pod = |rest: &str| {
        let (key, rest) = rest.split_once(" (")?;
        let (uid, why) = rest.split_once(')')?;
        let (namespace, name) = key.split_once('/')?;
        let pod = PodKey { namespace: namespace.into(), name: name.into(), uid: uid.into() };
        Some((pod, why.to_owned()))
    };
    Some(match verb {
        "cordon" => Change::Cordon(node()),
        "uncordon" => Change::Uncordon(node()),
        "mark" => Change::Mark(node()),
        "unmark" => Change::Unmark(node()),
        "reboot" => Change::Reboot(node()),
        "power-cycle" => Change::PowerCycle(node()),
        "evict" => Change::Evict { node: None, pod: pod(object)?.0 },
        "delete" => {
            let (pod, why) = pod(object)?;
            Change::Delete { node: None, pod, why }
        }
        _ => return None,
    })
}

/// Matches the leftover descriptions of an older journal to structured changes where possible.
pub(super) fn left(view: &RunView, end: RunState) -> Vec<LeftChange> {
    let known = undo::left(view, end);
    let about = |words: &String| {
        let is_lock = words.starts_with("the maintenance lock");
        let found = known.iter().find(|one| one.is_told_by(words));
        found.map_or_else(|| is_lock.then_some(Change::TakeLock), |one| one.change.clone())
    };
    view.left.iter().map(|words| LeftChange { words: words.clone(), change: about(words) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_earlier_versions_are_read_back_into_changes() {
        let pod = PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u-1".into() };
        let node = || NodeName::from("worker-1");
        let changes = [
            Change::TakeLock,
            Change::ReturnLock,
            Change::ClearLock,
            Change::Cordon(node()),
            Change::Uncordon(node()),
            Change::Mark(node()),
            Change::Unmark(node()),
            Change::Reboot(node()),
            Change::PowerCycle(node()),
            Change::Evict { node: None, pod: pod.clone() },
            Change::Delete { node: None, pod: pod.clone(), why: String::new() },
            Change::Delete { node: None, pod, why: " past its budget".into() },
            Change::RemoveMember { node: node(), member: 0x8e9e_05c5_2164_694d },
            Change::DeleteNode(node()),
            Change::Earlier("archive /etc/kubernetes of cp-1".into()),
        ];
        for known in changes {
            assert_eq!(change(&known.words()), known);
        }
    }
}
