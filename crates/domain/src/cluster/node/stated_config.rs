//! The configuration that a node's own agent reports in its annotations, as on OpenShift.

use crate::base::ids::Text;
use crate::base::secret::redact;
use crate::base::text::sanitize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MAX_REASON_CHARS: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatedConfig {
    pub current: Text,
    pub desired: Text,
    /// Why the agent has failed.
    pub reason: Option<String>,
}

impl StatedConfig {
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Box<Self>> {
        let prefix = annotations.keys().find_map(|key| key.strip_suffix("/currentConfig"))?;
        let read = |name: &str| {
            annotations.get(&format!("{prefix}/{name}")).filter(|it| !it.is_empty()).map(|it| sanitize(it))
        };
        Some(Box::new(Self {
            current: read("currentConfig")?.into(),
            desired: read("desiredConfig")?.into(),
            reason: read("reason").map(|reason| redact(&reason).chars().take(MAX_REASON_CHARS).collect()),
        }))
    }

    pub fn is_changing(&self) -> bool {
        self.current != self.desired
    }
}
