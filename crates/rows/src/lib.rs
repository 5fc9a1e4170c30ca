//! From the API's JSON to rows: only the fields that a row needs are read, everything else is skipped while parsing.
//!
//! No typed object of a whole pod ever exists, so 10,000 pods cost what their rows cost. A package of its own, because it is
//! built for speed: a large cluster sends hundreds of megabytes.

mod attachment;
mod budget;
mod daemonset;
mod event;
mod job;
mod lease;
mod node;
mod page;
mod pod;
mod quantity;
mod rules;
mod selector;
mod slots;
mod volume;

pub use attachment::AttachmentWire;
pub use budget::BudgetWire;
pub use daemonset::DaemonSetWire;
pub use event::{EventRow, EventWire};
pub use job::JobWire;
pub use lease::{Beat, BeatWire, LeaseWire, Lock, LockWire, step as lease_step};
pub use node::{MANAGER, NodeWire};
pub use page::{PageMeta, PageRead};
pub use pod::{PodWire, SharedPodWire};
pub use slots::SlotWire;
pub use volume::VolumeWire;

use pitstop_domain as domain;

use crate::domain::feed::Row;
use crate::domain::ids::Text;
use crate::domain::text::clean;
use crate::domain::time::Stamp;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// An object as it is read, and the row that it becomes.
pub trait Wire: DeserializeOwned + Send + 'static {
    type Row: Row<Key: Send> + Send + 'static;
    /// `metadata.resourceVersion`.
    fn version(&self) -> &str;
    /// The row; `None` = not of interest.
    fn row(self) -> Option<Self::Row>;
    /// Takes over what is equal in the row before it, so that it is stored once.
    fn share(_row: &mut Self::Row, _last: &Self::Row) {}
    /// The rows of one page of a list.
    fn page(page: &[u8]) -> serde_json::Result<PageRead<Self::Row>> {
        page::read::<Self>(page)
    }
}

pub type Annotations = BTreeMap<String, String>;

/// `metadata`, with annotations and managed fields only where they are asked for.
#[derive(Debug, Default, Deserialize)]
#[serde(
    rename_all = "camelCase",
    bound(deserialize = "A: Deserialize<'de> + Default, M: Deserialize<'de> + Default")
)]
pub struct Meta<A = IgnoredAny, M = IgnoredAny> {
    #[serde(default)]
    pub name: Text,
    #[serde(default)]
    pub namespace: Text,
    #[serde(default)]
    pub uid: Text,
    #[serde(default)]
    pub resource_version: Text,
    #[serde(default)]
    pub generation: i64,
    #[serde(default, deserialize_with = "time")]
    pub creation_timestamp: Option<Stamp>,
    #[serde(default, deserialize_with = "time")]
    pub deletion_timestamp: Option<Stamp>,
    #[serde(default)]
    pub deletion_grace_period_seconds: Option<i64>,
    #[serde(default, deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "nullable")]
    pub annotations: A,
    #[serde(default, deserialize_with = "nullable")]
    pub owner_references: Vec<OwnerWire>,
    #[serde(default, deserialize_with = "nullable")]
    pub finalizers: Vec<String>,
    #[serde(default)]
    pub managed_fields: M,
}

/// One of `metadata.ownerReferences`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerWire {
    #[serde(default)]
    pub api_version: Text,
    #[serde(default)]
    pub kind: Text,
    #[serde(default)]
    pub name: Text,
    #[serde(default)]
    pub uid: Text,
    #[serde(default)]
    pub controller: Option<bool>,
}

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

/// Reads `null` as the default, as Go does.
pub fn nullable<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(from)?.unwrap_or_default())
}

/// Reads an RFC 3339 time; what is not one counts as absent.
pub fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Stamp>, D::Error> {
    #[derive(Deserialize)]
    struct Borrowed<'a>(#[serde(borrow)] Cow<'a, str>);
    Ok(Option::<Borrowed<'de>>::deserialize(from)?.and_then(|text| Stamp::parse(&text.0)))
}

/// [`clean`], without a copy for the common text that is clean already.
pub fn tidy<T: AsRef<str> + Into<U>, U: From<String>>(text: T) -> U {
    if is_plain(text.as_ref()) { text.into() } else { clean(text.as_ref()).into() }
}

fn is_plain(text: &str) -> bool {
    // without an early end many bytes are compared at once
    text.len() <= 4096 && text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
}

pub fn tidy_map(map: BTreeMap<String, String>) -> BTreeMap<String, String> {
    if map.iter().all(|(key, value)| is_plain(key) && is_plain(value)) {
        return map;
    }
    map.into_iter().map(|(key, value)| (tidy(key), tidy(value))).collect()
}

pub fn tidy_all(items: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut items: Vec<String> = items.into_iter().map(tidy).collect();
    items.shrink_to_fit();
    items
}
