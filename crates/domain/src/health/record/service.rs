//! The health of a Service.

use super::{Health, Trend};
use crate::base::ids::Text;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceKey {
    pub namespace: Text,
    pub name: Text,
}

impl ServiceKey {
    /// Parses `namespace/name`.
    pub fn parse(path: &str) -> Option<Self> {
        let (namespace, name) = path.split_once('/')?;
        Some(Self { namespace: namespace.into(), name: name.into() })
    }
}

impl_display!(ServiceKey, |key| "{}/{}", key.namespace, key.name);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceHealth {
    /// The number of ready endpoints.
    pub endpoints: usize,
}

impl Health for ServiceHealth {
    fn trend_since(&self, before: &Self) -> Trend {
        if self.endpoints < before.endpoints {
            return Trend::Worse(format!("has {} of {} ready endpoints", self.endpoints, before.endpoints));
        }
        Trend::NoWorse { earlier_fault: (self.endpoints == 0).then(|| "has no ready endpoint".to_owned()) }
    }
}
