//! Converts `CSINode` objects to rows that hold each node's volume attachment limits.

use crate::{Meta, Wire, nullable, sanitize_owned};
use pitstop_domain::cluster::scheduling::SlotRow;
use serde::Deserialize;

/// The fields of a `CSINode` that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CsiNodeWire {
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

impl Wire for CsiNodeWire {
    type Row = SlotRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<SlotRow> {
        let drivers = self.spec.drivers.into_iter();
        let limits =
            drivers.filter_map(|driver| Some((sanitize_owned(driver.name), driver.allocatable.count?)));
        Some(SlotRow { node: sanitize_owned(self.metadata.name), most: limits.collect() })
    }
}
