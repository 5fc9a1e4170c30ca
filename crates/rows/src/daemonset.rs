//! Parses DaemonSets, recording only that they exist.

use crate::{Meta, Wire, sanitize_owned};
use pitstop_domain::base::table::Row;
use serde::Deserialize;

/// The fields of a DaemonSet that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct DaemonSetWire {
    metadata: Meta,
}

/// The namespace and name of a DaemonSet.
#[derive(Debug, Clone)]
pub struct DaemonSet(pub (String, String));

impl Row for DaemonSet {
    type Key = (String, String);
    fn key(&self) -> &(String, String) {
        &self.0
    }
}

impl Wire for DaemonSetWire {
    type Row = DaemonSet;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<DaemonSet> {
        Some(DaemonSet((sanitize_owned(self.metadata.namespace), sanitize_owned(self.metadata.name))))
    }
}
