//! The one rule for whether known nodes, a snapshot or a journal belong to a cluster.
//!
//! No single fact settles that. Clusters share context names, node names, the certificate authority of an
//! access proxy, and even etcd's cluster ID, which follows from the members' addresses.

use std::collections::BTreeSet;

/// What is known about which cluster something belongs to. Whatever was not recorded is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterIdentity {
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

    /// Returns whether both were reached in exactly the same way.
    pub fn has_address_of(&self, other: &Self) -> bool {
        !self.route.is_empty()
            && self.route == other.route
            && self.authority == other.authority
            && self.context == other.context
    }

    pub fn compare(&self, other: &Self) -> Kinship {
        // One cluster can have several addresses, and can have replaced its nodes, so either fact is enough.
        if self.has_address_of(other) || !self.nodes.is_disjoint(&other.nodes) {
            return Kinship::Same;
        }

        let differs = |own: &str, other: &str| !own.is_empty() && !other.is_empty() && own != other;
        if differs(&self.authority, &other.authority) || differs(&self.route, &other.route) {
            return Kinship::Different;
        }
        if !self.nodes.is_empty() && !other.nodes.is_empty() {
            return Kinship::Different;
        }

        // Releases up to 0.5.0 recorded no route.
        if !self.authority.is_empty() && self.authority == other.authority && self.context == other.context {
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
            authority: authority.into(),
            route: route.into(),
            context: context.into(),
            nodes: BTreeSet::new(),
        }
        .with_nodes([&node.to_owned()])
    }

    #[test]
    fn shared_authority_or_context_name_proves_nothing() {
        let own = identity(["ca", "url", "prod", "uid"]);
        for (other, expected) in [
            (["ca", "url", "prod", "replaced"], Kinship::Same),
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
