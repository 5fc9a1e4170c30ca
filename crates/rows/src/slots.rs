//! Converts `CSINode` objects to rows that hold each node's volume attachment limits.

use super::{Meta, Wire, nullable, tidy};
use crate::domain::placement::SlotRow;
use serde::Deserialize;

/// The fields of a `CSINode` that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SlotWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    spec: CsiNodeSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CsiNodeSpec {
    #[serde(deserialize_with = "nullable")]
    drivers: Vec<CsiDriver>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CsiDriver {
    name: String,
    #[serde(deserialize_with = "nullable")]
    allocatable: Allocatable,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Allocatable {
    count: Option<usize>,
}

impl Wire for SlotWire {
    type Row = SlotRow;

    fn version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn row(self) -> Option<SlotRow> {
        let limited = self.spec.drivers.into_iter();
        let most = limited.filter_map(|driver| Some((tidy(driver.name), driver.allocatable.count?)));
        Some(SlotRow { node: tidy(self.metadata.name), most: most.collect() })
    }
}
