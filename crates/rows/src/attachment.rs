//! Parses VolumeAttachments, which record the node that a volume is attached to.

use crate::{Meta, Wire, nullable, sanitize_owned};
use pitstop_domain::base::ids::NodeName;
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::table::Row;
use serde::Deserialize;

/// The fields of a VolumeAttachment that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AttachmentWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    spec: AttachmentSpec,
    #[serde(deserialize_with = "nullable")]
    status: AttachmentStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentStatus {
    detach_error: Option<VolumeError>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct VolumeError {
    message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentSpec {
    #[serde(deserialize_with = "nullable")]
    node_name: String,
    #[serde(deserialize_with = "nullable")]
    source: AttachmentSource,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentSource {
    #[serde(deserialize_with = "nullable")]
    persistent_volume_name: String,
}

/// A volume attached to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    pub name: String,
    pub node: NodeName,
    /// The name of the PersistentVolume, or of the attachment if it has none.
    pub volume: String,
    /// The error of the last attempt to detach the volume.
    pub detach_error: Option<String>,
}

impl Row for Attachment {
    type Key = String;
    fn key(&self) -> &String {
        &self.name
    }
}

impl Wire for AttachmentWire {
    type Row = Attachment;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<Attachment> {
        let name: String = sanitize_owned(self.metadata.name);
        let volume: String = sanitize_owned(self.spec.source.persistent_volume_name);
        Some(Attachment {
            volume: if volume.is_empty() { name.clone() } else { volume },
            node: sanitize_owned(self.spec.node_name),
            detach_error: self.status.detach_error.map(|error| clean(&error.message)),
            name,
        })
    }
}
