//! How much the `emptyDir` volumes of pods hold. A size is only shown; it never grants or requires consent.

use crate::base::ids::{PodKey, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The used bytes, by the UID of the pod and the name of the volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSizes(BTreeMap<Text, BTreeMap<Text, u64>>);

impl VolumeSizes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn insert(&mut self, pod_uid: Text, volume: Text, bytes: u64) {
        self.0.entry(pod_uid).or_default().insert(volume, bytes);
    }

    pub fn get(&self, pod: &PodKey, volume: &Text) -> Option<u64> {
        self.0.get(&pod.uid)?.get(volume).copied()
    }
}
