//! The one rule for whether known nodes, a snapshot or a journal belong to a cluster.
//!
//! The cluster's own objects decide. An address counts only if they cannot be compared: clusters share context
//! names, URLs and certificate authorities, and one cluster can have several of each.

use std::collections::BTreeSet;

/// What is known about which cluster something belongs to. Whatever was not recorded is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// The UID of the namespace `kube-system`. A cluster that was restored from a snapshot of this one has it too.
    pub uid: String,
    /// A digest of the certificate authority, or the server's address if the kubeconfig has none.
    pub authority: String,
    /// A digest of the server's whole URL, and of whatever else selects a cluster behind it.
    pub route: String,
    pub context: String,
    /// The UIDs of some of its nodes.
    pub nodes: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kinship {
    Same,
    Different,
    Unknown,
}

impl ClusterIdentity {
    #[must_use]
    pub fn with_nodes<'a>(mut self, uids: impl IntoIterator<Item = &'a String>) -> Self {
        self.nodes.extend(uids.into_iter().filter(|uid| !uid.is_empty()).cloned());
        self
    }

    /// Compares the UIDs, or else presumes from the addresses.
    pub fn compare(&self, other: &Self) -> Kinship {
        match self.compare_uids(other) {
            Kinship::Unknown => self.compare_addresses(other),
            proven => proven,
        }
    }

    /// Compares only what the clusters have reported: the UID of `kube-system`, or else those of the nodes.
    pub fn compare_uids(&self, other: &Self) -> Kinship {
        if self.uid.is_empty() || other.uid.is_empty() {
            self.compare_nodes(other)
        } else if self.uid == other.uid {
            Kinship::Same
        } else {
            Kinship::Different
        }
    }

    pub fn compare_nodes(&self, other: &Self) -> Kinship {
        if self.nodes.is_empty() || other.nodes.is_empty() {
            Kinship::Unknown
        } else if self.nodes.is_disjoint(&other.nodes) {
            Kinship::Different
        } else {
            Kinship::Same
        }
    }

    /// Returns whether nothing but the nodes speaks against one cluster, which can replace all of them.
    pub fn may_differ_only_in_nodes(&self, other: &Self) -> bool {
        let lacks_uid = self.uid.is_empty() || other.uid.is_empty();
        lacks_uid && self.compare_addresses(other) != Kinship::Different
    }

    fn compare_addresses(&self, other: &Self) -> Kinship {
        let differs = |own: &str, other: &str| !own.is_empty() && !other.is_empty() && own != other;
        if differs(&self.authority, &other.authority) || differs(&self.route, &other.route) {
            return Kinship::Different;
        }

        // Releases up to 0.5.0 recorded no route.
        let has_address = !self.authority.is_empty() || !self.route.is_empty() && self.route == other.route;
        if has_address && self.authority == other.authority && self.context == other.context {
            Kinship::Same
        } else {
            Kinship::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity([authority, route, context, node]: [&str; 4]) -> ClusterIdentity {
        ClusterIdentity {
            uid: String::new(),
            authority: authority.into(),
            route: route.into(),
            context: context.into(),
            nodes: BTreeSet::new(),
        }
        .with_nodes([&node.to_owned()])
    }

    #[test]
    fn uid_outranks_nodes_and_address() {
        let own = ClusterIdentity { uid: "first".into(), ..identity(["ca", "url", "prod", "node"]) };
        let rebuilt = ClusterIdentity { uid: "second".into(), ..own.clone() };
        let moved = ClusterIdentity { uid: "first".into(), ..identity(["proxy", "tunnel", "admin", "new"]) };

        assert_eq!(own.compare(&rebuilt), Kinship::Different);
        assert_eq!(own.compare(&moved), Kinship::Same);
    }

    #[test]
    fn shared_authority_or_context_name_proves_nothing() {
        let own = identity(["ca", "url", "prod", "uid"]);
        for (other, expected) in [
            (["ca", "url", "prod", "rebuilt"], Kinship::Different),
            (["ca", "url", "prod", ""], Kinship::Same),
            (["proxy", "tunnel", "admin", "uid"], Kinship::Same),
            (["ca", "", "prod", ""], Kinship::Same),
            (["ca", "url/staging", "prod", ""], Kinship::Different),
            (["other", "", "prod", ""], Kinship::Different),
            (["ca", "url", "staging", "other"], Kinship::Different),
            (["ca", "", "staging", ""], Kinship::Unknown),
            (["", "", "prod", ""], Kinship::Unknown),
        ] {
            assert_eq!(own.compare(&identity(other)), expected, "{other:?}");
        }
    }
}
