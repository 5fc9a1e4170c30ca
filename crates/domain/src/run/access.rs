//! RBAC permissions that each kind of run requires, and detection of missing ones.

use super::kinds::{Kind, LockUse};
use crate::base::failure::{Failure, FailureKind};
use crate::cluster::lock::LockChoice;
use serde::{Deserialize, Serialize};

/// Permission to perform one verb on one API resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Permission {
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

impl Permission {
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
    pub fn is_for_lease(&self) -> bool {
        self.resource == "leases"
    }

    /// Returns `true` if a drain uses this permission before it has changed anything.
    ///
    /// This covers the reads for the forecast and the cordon, which is the first change. For these, the
    /// response to the real request is as good as an access review.
    pub fn is_used_before_changes(&self) -> bool {
        self.subresource != "eviction" && !self.is_for_lease()
    }

    /// Returns the narrowest role in `rbac.yaml` that grants this permission.
    pub fn shipped_role(&self) -> &'static str {
        match (self.verb.as_str(), self.resource.as_str()) {
            ("get" | "list" | "watch", _) => "pitstop-viewer",
            ("delete", "nodes") => "pitstop-operator",
            _ => "pitstop-oncall",
        }
    }

    /// Formats the permission as an RBAC rule:
    /// `apiGroups: [""], resources: ["pods/eviction"], verbs: ["create"]`.
    pub fn to_rbac_rule(&self) -> String {
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!(
            "apiGroups: [\"{}\"], resources: [\"{}{slash}{}\"], verbs: [\"{}\"]",
            self.group, self.resource, self.subresource, self.verb
        )
    }

    /// Formats the permission as verb and resource, such as `create pods/eviction`.
    pub fn describe(&self) -> String {
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!("{} {}{slash}{}", self.verb, self.resource, self.subresource)
    }
}

/// A permission and the result of its access review: `None` if it is allowed, otherwise a description of the
/// missing rule.
pub type AccessReview = (Permission, Option<String>);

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

/// Returns the permissions that a run of `kind` requires, including those for the maintenance lock if the run
/// takes it.
pub fn required(kind: Kind, lock: LockChoice) -> Vec<Permission> {
    let rules = kind.rules();
    let is_locked = rules.lock == LockUse::Takes && lock != LockChoice::Without;
    let access_rules = rules.access_rules.iter().copied().chain(is_locked.then_some(LOCK)).flatten();
    access_rules.map(|(verb, group, resource)| Permission::new(verb, group, resource)).collect()
}

/// Returns every permission that any kind of run requires, sorted and deduplicated.
pub fn all() -> Vec<Permission> {
    let mut all: Vec<Permission> =
        Kind::ALL.iter().flat_map(|kind| required(*kind, LockChoice::Take)).collect();
    all.sort();
    all.dedup();
    all
}

/// Describes the first denied permission that `kind` requires, or returns `None` if no review denies one.
///
/// Permissions for the maintenance Lease are ignored, because the user may choose to run without the lock.
pub fn denial_reason(reviews: &[AccessReview], kind: Kind) -> Option<String> {
    first_denied(reviews, kind).map(|(_, reason)| reason.to_owned())
}

/// Returns a `Forbidden` failure with the RBAC rule to add, or `None` if no review denies a permission that
/// `kind` requires.
pub fn denial_failure(reviews: &[AccessReview], kind: Kind) -> Option<Failure> {
    let (permission, reason) = first_denied(reviews, kind)?;
    let failure =
        Failure::new(FailureKind::Forbidden, format!("missing RBAC permissions for {kind}: {reason}"));
    Some(failure.with_hint(format!(
        "add this rule to a role bound to your user: {}; or bind the {} role (rbac.yaml)",
        permission.to_rbac_rule(),
        permission.shipped_role()
    )))
}

fn first_denied(reviews: &[AccessReview], kind: Kind) -> Option<(&Permission, &str)> {
    let permissions = required(kind, LockChoice::Without);
    let mut relevant = reviews.iter().filter(|(permission, _)| permissions.contains(permission));
    relevant.find_map(|(permission, denial)| Some((permission, denial.as_deref()?)))
}

/// Describes the first denied permission for the maintenance lock, if there is one.
pub fn lock_denial_reason(reviews: &[AccessReview]) -> Option<String> {
    reviews.iter().filter(|(permission, _)| permission.is_for_lease()).find_map(|(_, denial)| denial.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_denied_permissions_separately_from_lock() {
        let reviews_denying = |denied: &str| -> Vec<AccessReview> {
            all()
                .into_iter()
                .map(|permission| {
                    let denial = (permission.describe() == denied).then(|| format!("may not {denied}"));
                    (permission, denial)
                })
                .collect()
        };

        assert_eq!(denial_reason(&[], Kind::Reboot), None, "an unchecked permission is not missing");
        let reviews = reviews_denying("create pods/eviction");
        assert_eq!(denial_reason(&reviews, Kind::Drain).as_deref(), Some("may not create pods/eviction"));
        assert!(denial_reason(&reviews, Kind::Reboot).is_some());

        let failure = denial_failure(&reviews, Kind::Drain).expect("a refusal");
        assert_eq!(failure.kind, FailureKind::Forbidden);

        let rule = "apiGroups: [\"\"], resources: [\"pods/eviction\"], verbs: [\"create\"]";
        assert!(failure.hint.is_some_and(|hint| hint.contains(rule)));
        assert_eq!((denial_reason(&reviews, Kind::Cordon), lock_denial_reason(&reviews)), (None, None));
        assert_eq!(denial_reason(&reviews, Kind::PowerCycle), None, "a cut of the power evicts nothing");

        let reviews = reviews_denying("create leases");
        assert_eq!(denial_reason(&reviews, Kind::Reboot), None);
        assert!(lock_denial_reason(&reviews).is_some());
    }
}
