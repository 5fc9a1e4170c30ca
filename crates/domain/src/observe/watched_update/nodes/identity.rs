//! Tracks the node properties that an update can change.

use crate::base::ids::Text;
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};

/// The properties of a node that an update can change. An empty string means unknown.
///
/// Each tracker has three, which usually are clones and then share their text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// `metadata.uid` of the Node object.
    pub uid: Text,
    pub boot_id: Text,
    pub version: Text,
    pub kernel: Text,
    pub os_image: Text,
}

/// A property that changed, ordered from most to least significant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdentityChange {
    Version,
    Image,
    Kernel,
    Node,
    Boot,
}

impl IdentityChange {
    /// Returns whether the node runs other software, rather than being merely rebooted or replaced.
    pub(crate) fn is_software(self) -> bool {
        matches!(self, Self::Version | Self::Image | Self::Kernel)
    }
}

impl NodeIdentity {
    /// Reads the identity of a node.
    pub fn from_row(row: &NodeRow) -> Self {
        Self {
            uid: row.uid.as_str().into(),
            boot_id: row.boot_id.as_str().into(),
            version: row.version.as_str().into(),
            kernel: row.kernel.as_str().into(),
            os_image: row.os_image.as_str().into(),
        }
    }

    /// Returns whether this is the identity of `row`.
    pub(crate) fn matches(&self, row: &NodeRow) -> bool {
        self.uid == row.uid
            && self.boot_id == row.boot_id
            && self.version == row.version
            && self.kernel == row.kernel
            && self.os_image == row.os_image
    }

    /// Returns whether the kubelet version, the OS image and the kernel are the same, as far as they are
    /// known.
    pub(crate) fn has_same_software(&self, other: &Self) -> bool {
        !self.changes(other).iter().any(|change| change.is_software())
    }

    /// Returns the properties that differ in `later`, ignoring unknown values.
    pub fn changes(&self, later: &Self) -> Vec<IdentityChange> {
        let pairs = [
            (IdentityChange::Version, &self.version, &later.version),
            (IdentityChange::Image, &self.os_image, &later.os_image),
            (IdentityChange::Kernel, &self.kernel, &later.kernel),
            (IdentityChange::Node, &self.uid, &later.uid),
            (IdentityChange::Boot, &self.boot_id, &later.boot_id),
        ];
        let differs = |(change, before, after): (IdentityChange, &Text, &Text)| {
            (!before.is_empty() && !after.is_empty() && before != after).then_some(change)
        };
        pairs.into_iter().filter_map(differs).collect()
    }

    /// Returns whether any known property differs in `later`.
    pub fn differs_from(&self, later: &Self) -> bool {
        !self.changes(later).is_empty()
    }

    /// Describes the differences, such as `v1.34.2 → v1.35.1, new Node object`.
    pub fn describe_changes(&self, later: &Self) -> String {
        let mut changes = self.changes(later);
        // Any other change makes the reboot not worth mentioning.
        if changes.len() > 1 {
            changes.retain(|change| *change != IdentityChange::Boot);
        }
        let descriptions = changes.into_iter().map(|change| match change {
            IdentityChange::Version => format!("{} → {}", self.version, later.version),
            IdentityChange::Image => format!("{} → {}", self.os_image, later.os_image),
            IdentityChange::Kernel => format!("kernel {} → {}", self.kernel, later.kernel),
            IdentityChange::Node => "new Node object".to_owned(),
            IdentityChange::Boot => "new boot ID".to_owned(),
        });
        descriptions.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_are_not_changes() {
        let before = NodeIdentity {
            uid: "a".into(),
            boot_id: "1".into(),
            version: "v1".into(),
            ..NodeIdentity::default()
        };

        let after = NodeIdentity { version: Text::new(), boot_id: "2".into(), ..before.clone() };
        assert_eq!(before.changes(&after), [IdentityChange::Boot]);
        assert_eq!(before.describe_changes(&after), "new boot ID");

        let replaced = NodeIdentity { uid: "b".into(), version: "v2".into(), ..after };
        assert_eq!(
            before.changes(&replaced),
            [IdentityChange::Version, IdentityChange::Node, IdentityChange::Boot]
        );
        assert_eq!(before.describe_changes(&replaced), "v1 → v2, new Node object");
    }
}
