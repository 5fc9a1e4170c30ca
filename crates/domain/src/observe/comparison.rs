//! Compares the inventories of two clusters. Performs no I/O.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

enum_table! {
    /// The category of an inventory item, ordered by its importance for a migration.
    ///
    /// Categories that can prevent applications from running come first, and those that only describe their
    /// state come last.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Area {
        ControlPlane => "control plane",
        Definition => "custom resource",
        StorageClass => "storage class",
        PriorityClass => "priority class",
        Webhook => "webhook",
        Network => "network",
        Storage => "storage",
        Nodes => "nodes",
        Workload => "workload",
        Budget => "PDB",
        Probe => "probe",
    }

    /// Returns the display name of the category.
    pub fn label(self) -> &'static str;
}

/// The formatted field values of one inventory item, by field name.
pub type Fields = BTreeMap<&'static str, String>;

/// The items of one cluster, by category and name.
pub type Inventory = BTreeMap<(Area, String), Fields>;

/// A field whose value differs between the two clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Field {
    pub field: &'static str,
    /// The value in the first cluster, or `None` if the field is absent.
    pub a: Option<String>,
    /// The value in the second cluster, or `None` if the field is absent.
    pub b: Option<String>,
}

impl Field {
    /// Returns the display name. JSON output uses `field` instead.
    pub fn label(&self) -> &'static str {
        match self.field {
            "reclaims" => "reclaimPolicy",
            "binds" => "volumeBindingMode",
            "grows" => "allowVolumeExpansion",
            "when it is away" => "failurePolicy",
            "system" => "OS image",
            "answer" => "status",
            other => other,
        }
    }
}

/// An item that differs between the two clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub area: Area,
    pub name: String,
    /// Whether the item exists in the first cluster.
    pub in_a: bool,
    /// Whether the item exists in the second cluster.
    pub in_b: bool,
    /// The fields that differ. Empty if only one cluster has the item.
    pub fields: Vec<Field>,
}

/// Returns the differences between two inventories, most important first.
pub fn compare(a: &Inventory, b: &Inventory) -> Vec<Difference> {
    let keys: BTreeSet<&(Area, String)> = a.keys().chain(b.keys()).collect();
    let diff_item = |key: &(Area, String)| {
        let in_a = a.get(key);
        let in_b = b.get(key);
        let fields = in_a.zip(in_b).map(|(a, b)| diff_fields(a, b)).unwrap_or_default();
        let in_a = in_a.is_some();
        let in_b = in_b.is_some();
        let difference = Difference { area: key.0, name: key.1.clone(), in_a, in_b, fields };
        (!(in_a && in_b && difference.fields.is_empty())).then_some(difference)
    };
    keys.into_iter().filter_map(diff_item).collect()
}

fn diff_fields(a: &Fields, b: &Fields) -> Vec<Field> {
    let keys: BTreeSet<&&'static str> = a.keys().chain(b.keys()).collect();
    let differ = keys.into_iter().filter(|field| a.get(**field) != b.get(**field));
    differ.map(|field| Field { field, a: a.get(field).cloned(), b: b.get(field).cloned() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_equal_items_and_sorts_by_importance() {
        let item = |area, name: &str, size: &str| {
            ((area, name.to_owned()), Fields::from([("size", size.to_owned())]))
        };
        let a = Inventory::from([
            item(Area::Budget, "x", "1"),
            item(Area::Workload, "same", "1"),
            item(Area::Workload, "only", "1"),
        ]);

        let b = Inventory::from([item(Area::Budget, "x", "2"), item(Area::Workload, "same", "1")]);
        let differences = compare(&a, &b);
        let names: Vec<(&str, bool, usize)> = differences
            .iter()
            .map(|difference| (difference.name.as_str(), difference.in_b, difference.fields.len()))
            .collect();
        assert_eq!(names, [("only", false, 0), ("x", true, 1)]);
        assert_eq!(compare(&a, &a), []);
    }
}
