//! Names and identifiers, as distinct types so that they cannot be confused.

use serde::{Deserialize, Serialize};

/// A string that is cheap to clone, for values that many rows share.
pub type Text = ecow::EcoString;

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $text:ty) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $text);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl_display!($name, |name| "{}", name.0);

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }
    };
}

name_type! {
    NodeName, Text
}
name_type! {
    /// The ID of a run, `KIND-NODE-YYYYMMDDTHHMMSS-xxxx`. It also names the journal file and is stored in the
    /// lock.
    RunId, String
}

/// The identity of a pod. Pods with the same name but different UIDs are distinct.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PodKey {
    pub namespace: Text,
    pub name: Text,
    /// `metadata.uid`.
    pub uid: Text,
}

impl_display!(PodKey, |key| "{}/{}", key.namespace, key.name);

/// The namespace and name of a PodDisruptionBudget.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BudgetKey {
    pub namespace: Text,
    pub name: Text,
}

impl_display!(BudgetKey, |key| "{}/{}", key.namespace, key.name);

/// Identifies an operation within this process, displayed as `#7`. An operation is a run or a single action,
/// which is a run of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OpId(pub u64);

impl_display!(OpId, |id| "#{}", id.0);

/// A counter that increases with each connection and relist. Messages from an older generation are dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(pub u64);

impl From<Text> for NodeName {
    fn from(text: Text) -> Self {
        Self(text)
    }
}

impl NodeName {
    /// Joins `names` with spaces.
    pub fn list(names: &[Self]) -> String {
        names.iter().map(Self::as_str).collect::<Vec<_>>().join(" ")
    }
}
