//! Converts Kubernetes API JSON to rows, parsing only the fields that a row needs.
//!
//! Complete objects are never materialized, so 10,000 pods use only as much memory as their rows. This is a
//! separate crate so that it can be optimized for speed: a large cluster sends hundreds of megabytes.

mod attachment;
mod budget;
mod csi_node;
mod daemonset;
mod event;
mod health;
mod job;
mod lease;
mod node;
mod page;
mod pod;
mod pod_markers;
mod quantity;
mod rules;
mod selector;
mod usage;
mod volume;

pub use attachment::{Attachment, AttachmentWire};
pub use budget::BudgetWire;
pub use csi_node::CsiNodeWire;
pub use daemonset::DaemonSetWire;
pub use event::{EventRow, EventWire};
pub use health::{NodeReadinessWire, WorkloadStatusWire};
pub use job::JobWire;
pub use lease::{HandoverWire, Heartbeat, HeartbeatWire, LeaseWire, Lock, LockWire, step as lease_step};
pub use node::NodeWire;
pub use page::{PageMeta, ParsedPage};
pub use pitstop_domain::cluster::temporary_change::FIELD_MANAGER;
pub use pod::{PodWire, SharedPodWire};
pub use quantity::parse_exact_milli;
pub use rules::{AffinityWire, TolerationWire, daemon_placement};
pub use selector::{SelectorWire, parse_selector};
pub use usage::UsageWire;
pub use volume::{HostVolumeWire, VolumeWire};

use pitstop_domain::base::ids::Text;
use pitstop_domain::base::table::Row;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::base::time::Stamp;
use pitstop_domain::{Labels, PodRow, Table};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The wire format of an API object, which can be converted to a row.
pub trait Wire: DeserializeOwned + Send + 'static {
    type Row: Row<Key: Send> + Send + 'static;
    /// Returns `metadata.resourceVersion`.
    fn resource_version(&self) -> &str;
    /// Converts the object to a row, or returns `None` if it is irrelevant.
    fn into_row(self) -> Option<Self::Row>;
    /// Shares equal data with the previous row, so that it is stored only once.
    fn share(_row: &mut Self::Row, _last: &Self::Row) {}
    /// Replaces each of `rows` that is also in `pods`, unchanged, with a reference to that row.
    fn reuse_unchanged(_rows: &mut [Self::Row], _pods: &Table<PodRow>) {}
    /// Parses one page of a list response.
    fn parse_page(page: &[u8]) -> serde_json::Result<ParsedPage<Self::Row>> {
        page::parse_page::<Self>(page)
    }
}

/// The annotations of an object.
pub type Annotations = BTreeMap<String, String>;

/// Object `metadata`. Annotations and managed fields are skipped unless the type parameters request them.
#[derive(Debug, Default, Deserialize)]
#[serde(
    rename_all = "camelCase",
    default,
    bound(deserialize = "A: Deserialize<'de> + Default, M: Deserialize<'de> + Default")
)]
pub struct Meta<A = IgnoredAny, M = IgnoredAny> {
    pub name: Text,
    pub namespace: Text,
    pub uid: Text,
    pub resource_version: Text,
    pub generation: i64,
    #[serde(deserialize_with = "time")]
    pub creation_timestamp: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    pub deletion_timestamp: Option<Stamp>,
    pub deletion_grace_period_seconds: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    pub labels: Labels,
    #[serde(deserialize_with = "nullable")]
    pub annotations: A,
    #[serde(deserialize_with = "nullable")]
    pub owner_references: Vec<OwnerWire>,
    #[serde(deserialize_with = "nullable")]
    pub finalizers: Vec<String>,
    pub managed_fields: M,
}

/// An entry of `metadata.ownerReferences`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OwnerWire {
    pub api_version: Text,
    pub kind: Text,
    pub name: Text,
    pub uid: Text,
    pub controller: Option<bool>,
}

/// An entry of `status.conditions`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WireCondition {
    #[serde(rename = "type")]
    pub kind: Text,
    pub status: Text,
    pub reason: Text,
    pub message: String,
    #[serde(deserialize_with = "time")]
    pub last_heartbeat_time: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    pub last_transition_time: Option<Stamp>,
}

/// Deserializes `null` as the default value, as Go does.
pub fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// Deserializes an RFC 3339 timestamp. An invalid timestamp becomes `None`.
pub fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Stamp>, D::Error> {
    #[derive(Deserialize)]
    struct Borrowed<'a>(#[serde(borrow)] Cow<'a, str>);
    Ok(Option::<Borrowed<'de>>::deserialize(deserializer)?.and_then(|text| Stamp::parse(&text.0)))
}

/// Sanitizes text for display, without copying it if it is already printable ASCII.
pub fn sanitize_owned<T: AsRef<str> + Into<U>, U: From<String>>(text: T) -> U {
    if is_printable_ascii(text.as_ref()) { text.into() } else { sanitize(text.as_ref()).into() }
}

fn is_printable_ascii(text: &str) -> bool {
    // Avoiding an early exit lets the compiler vectorize the comparison.
    text.len() <= 4096 && text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
}

/// Sanitizes every key and value of `labels`.
pub fn sanitize_labels(labels: Labels) -> Labels {
    if labels.iter().all(|(key, value)| is_printable_ascii(key) && is_printable_ascii(value)) {
        return labels;
    }
    labels.iter().map(|(key, value)| (sanitize(key), sanitize(value))).collect()
}

/// Sanitizes each item and collects the results without spare capacity.
pub fn sanitize_all(items: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut items: Vec<String> = items.into_iter().map(sanitize_owned).collect();
    items.shrink_to_fit();
    items
}
