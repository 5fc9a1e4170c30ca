//! Which pods form one replicated system, so that it may not survive the loss of a second one.

use super::apps::Application;
use crate::base::ids::Text;
use crate::cluster::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet};

/// The labels that state what a pod does in its system.
const ROLE_LABELS: [&str; 2] = ["app", "app.kubernetes.io/name"];

/// What is known about the owners above a pod's workload. By default, only that workload has members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The UIDs of the custom resources that the pod or its PDB belongs to.
    pub owners: BTreeSet<Text>,
    /// The UID of the owner of each workload in the namespace that has one.
    pub parents: BTreeMap<Application, Text>,
}

impl Membership {
    /// Returns the membership of `pod`, whose system is the resource directly above its workload.
    pub fn of(pod: &PodRow, parents: &BTreeMap<Application, Text>) -> Self {
        let mut membership = Self { owners: BTreeSet::new(), parents: parents.clone() };
        membership.owners = membership.parent_of(pod).cloned().into_iter().collect();
        membership
    }

    /// Returns whether `other`, a pod of the same namespace, is another member of the system of `pod`.
    pub fn relates(&self, pod: &PodRow, other: &PodRow, share_budget: bool) -> bool {
        if other.key == pod.key || other.is_finished() || other.owner_kind() == "Job" {
            return false;
        }
        if pod.owner.is_some() && (pod.owner_kind(), pod.workload()) == (other.owner_kind(), other.workload())
        {
            return true;
        }

        // A pooler or an exporter has the same owner, but keeps no data.
        if !other.may_hold_data() {
            return false;
        }
        if share_budget {
            return pod.may_hold_data();
        }

        let is_alike = match other.owner_kind() {
            kind if kind != pod.owner_kind() => false,
            // A storage system runs its disks and its agents as Deployments alike, each pinned to a node.
            "ReplicaSet" => has_same_role(pod, other),
            _ => pod.claims.is_empty() == other.claims.is_empty(),
        };
        match self.parent_of(other) {
            Some(parent) => is_alike && self.owners.contains(parent),
            // Not every operator sets owner references.
            None => is_alike && !self.owners.is_empty() && has_same_role(pod, other),
        }
    }

    fn parent_of<'a>(&'a self, pod: &'a PodRow) -> Option<&'a Text> {
        let owner = pod.owner.as_ref()?;
        if owner.is_builtin() { self.parents.get(&Application::from_pod(pod)?) } else { Some(&owner.uid) }
    }
}

fn has_same_role(pod: &PodRow, other: &PodRow) -> bool {
    ROLE_LABELS.iter().any(|name| pod.labels.contains_key(name))
        && ROLE_LABELS.iter().all(|name| pod.labels.get(name) == other.labels.get(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample_of;

    fn pod(kind: &str, workload: &str, role: &str, has_claim: bool) -> PodRow {
        let mut pod = sample_of("data", workload, workload);
        pod.owner.as_mut().unwrap().kind = kind.into();
        pod.labels.insert("app".into(), role.into());
        pod.claims.extend(has_claim.then(|| "data".to_owned()));
        pod.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
        pod
    }

    #[test]
    fn members_span_racks_and_disks_but_exclude_helpers() {
        let rack = pod("StatefulSet", "rack-a", "a", true);
        let disk = pod("ReplicaSet", "osd-0", "osd", false);
        for (first, other, parent, is_member) in [
            (&rack, pod("StatefulSet", "rack-b", "b", true), "main", true),
            (&rack, pod("StatefulSet", "rack-b", "a", true), "staging", false),
            (&rack, pod("StatefulSet", "proxy", "a", false), "main", false),
            (&rack, pod("ReplicaSet", "pooler", "a", false), "main", false),
            (&rack, pod("Job", "backup", "a", true), "main", false),
            (&disk, pod("ReplicaSet", "osd-1", "osd", false), "main", true),
            (&disk, pod("ReplicaSet", "exporter", "exporter", false), "main", false),
        ] {
            let parents = Application::from_pod(&other).map(|app| (app, parent.into())).into_iter().collect();
            let membership = Membership { owners: ["main".into()].into(), parents };
            assert_eq!(membership.relates(first, &other, false), is_member, "{} of {parent}", other.key);
        }
    }
}
