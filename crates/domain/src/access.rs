//! RBAC permissions that each kind of run requires, and detection of missing ones.

use super::kinds::{Kind, LockUse};
use super::lock::LockChoice;
use super::report::{FailureKind, Report};
use serde::{Deserialize, Serialize};

/// Permission to perform one verb on one API resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Right {
    /// The API verb, such as `get`, `list` or `patch`.
    pub verb: String,
    /// The API group. Empty for the core group.
    pub group: String,
    pub resource: String,
    /// The subresource, such as `eviction`. Empty if there is none.
    pub subresource: String,
    /// Whether the permission is needed only in the namespace of the maintenance Lease, not cluster-wide.
    pub in_namespace: bool,
}

impl Right {
    fn new(verb: &str, group: &str, resource: &str) -> Self {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Self {
            verb: verb.to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            in_namespace: resource == "leases",
        }
    }

    /// Returns `true` if the permission applies to Leases.
    pub fn is_of_lease(&self) -> bool {
        self.resource == "leases"
    }

    /// Returns `true` if a drain uses this permission before it has changed anything.
    ///
    /// This covers the reads for the forecast and the cordon, which is the first change. For these, the response to the
    /// real request is as good as an access review.
    pub fn is_tried_first(&self) -> bool {
        self.subresource != "eviction" && !self.is_of_lease()
    }

    /// Formats the permission as an RBAC rule: `apiGroups: [""], resources: ["pods/eviction"], verbs: ["create"]`.
    pub fn rule(&self) -> String {
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!(
            "apiGroups: [\"{}\"], resources: [\"{}{slash}{}\"], verbs: [\"{}\"]",
            self.group, self.resource, self.subresource, self.verb
        )
    }

    /// Formats the permission as verb and resource, such as `create pods/eviction`.
    pub fn words(&self) -> String {
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!("{} {}{slash}{}", self.verb, self.resource, self.subresource)
    }
}

/// A permission and the result of its access review: `None` if it is allowed, otherwise a description of the missing
/// rule.
pub type AccessReview = (Right, Option<String>);

/// A verb, an API group (empty for the core group) and a resource.
pub type AccessRule = (&'static str, &'static str, &'static str);

/// Rules required to read a node.
pub const NODE: &[AccessRule] = &[("get", "", "nodes")];
/// Rules required to cordon or uncordon a node.
pub const CORDON: &[AccessRule] = &[("get", "", "nodes"), ("patch", "", "nodes")];
/// Rules required to evict the pods of a node.
pub const DRAIN: &[AccessRule] = &[
    ("list", "", "pods"),
    ("watch", "", "pods"),
    ("create", "", "pods/eviction"),
    ("list", "policy", "poddisruptionbudgets"),
    ("get", "apps", "daemonsets"),
];
/// Rules required for the checks before and after a reboot.
pub const REBOOT: &[AccessRule] = &[
    ("list", "", "events"),
    ("list", "storage.k8s.io", "volumeattachments"),
    ("list", "apps", "daemonsets"),
    ("list", "discovery.k8s.io", "endpointslices"),
];
const LOCK: &[AccessRule] = &[
    ("get", "coordination.k8s.io", "leases"),
    ("create", "coordination.k8s.io", "leases"),
    ("update", "coordination.k8s.io", "leases"),
    ("patch", "coordination.k8s.io", "leases"),
];

/// Returns the permissions that a run of `kind` requires, including those for the maintenance lock if the run takes it.
pub fn needed(kind: Kind, lock: LockChoice) -> Vec<Right> {
    let rules = kind.rules();
    let is_locked = rules.lock == LockUse::Takes && lock != LockChoice::Without;
    let rights = rules.rights.iter().copied().chain(is_locked.then_some(LOCK)).flatten();
    rights.map(|(verb, group, resource)| Right::new(verb, group, resource)).collect()
}

/// Returns every permission that any kind of run requires, sorted and deduplicated.
pub fn all() -> Vec<Right> {
    let mut all: Vec<Right> = Kind::ALL.iter().flat_map(|kind| needed(*kind, LockChoice::Take)).collect();
    all.sort();
    all.dedup();
    all
}

/// Describes the first denied permission that `kind` requires, or returns `None` if no review denies one.
///
/// Permissions for the maintenance Lease are ignored, because the user may choose to run without the lock.
pub fn missing(answers: &[AccessReview], kind: Kind) -> Option<String> {
    first_missing(answers, kind).map(|(_, why)| why.to_owned())
}

/// Returns a `Forbidden` failure with the RBAC rule to add, or `None` if no review denies a permission that `kind`
/// requires.
pub fn refusal(answers: &[AccessReview], kind: Kind) -> Option<Report> {
    let (right, why) = first_missing(answers, kind)?;
    let report = Report::new(FailureKind::Forbidden, format!("{kind} is not allowed here: {why}"));
    Some(report.hint(format!(
        "a role bound to this user must allow it: {}; the role pitstop-operator (rbac.yaml) has all that is needed",
        right.rule()
    )))
}

fn first_missing(answers: &[AccessReview], kind: Kind) -> Option<(&Right, &str)> {
    let wanted = needed(kind, LockChoice::Without);
    let mut asked = answers.iter().filter(|(right, _)| wanted.contains(right));
    asked.find_map(|(right, answer)| Some((right, answer.as_deref()?)))
}

/// Describes the first denied permission for the maintenance lock, if there is one.
pub fn missing_lock(answers: &[AccessReview]) -> Option<String> {
    answers.iter().filter(|(right, _)| right.is_of_lease()).find_map(|(_, answer)| answer.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named_and_the_lock_is_a_matter_of_its_own() {
        let with = |denied: &str| -> Vec<AccessReview> {
            all()
                .into_iter()
                .map(|right| {
                    let answer = (right.words() == denied).then(|| format!("may not {denied}"));
                    (right, answer)
                })
                .collect()
        };
        assert_eq!(missing(&[], Kind::Reboot), None, "what was not asked is not missing");
        let answers = with("create pods/eviction");
        assert_eq!(missing(&answers, Kind::Drain).as_deref(), Some("may not create pods/eviction"));
        assert!(missing(&answers, Kind::Reboot).is_some());
        let report = refusal(&answers, Kind::Drain).expect("a refusal");
        assert_eq!(report.kind, FailureKind::Forbidden);
        let rule = "apiGroups: [\"\"], resources: [\"pods/eviction\"], verbs: [\"create\"]";
        assert!(report.hint.is_some_and(|hint| hint.contains(rule)));
        assert_eq!((missing(&answers, Kind::Cordon), missing_lock(&answers)), (None, None));
        assert_eq!(missing(&answers, Kind::PowerCycle), None, "a cut of the power evicts nothing");
        let answers = with("create leases");
        assert_eq!(missing(&answers, Kind::Reboot), None);
        assert!(missing_lock(&answers).is_some());
    }
}
