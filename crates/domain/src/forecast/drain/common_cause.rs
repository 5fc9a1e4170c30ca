//! Finds the one cause that keeps the replacements of several applications from being created, such as a webhook.
//!
//! A drain keeps all of these pods, so neither their PDBs nor their outages describe what it would do.

use super::{ForecastInput, NodeForecast, needs_replacement};
use crate::base::ids::PodKey;
use crate::forecast::importance::app_path;
use crate::forecast::pod_class::PodClass;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommonCause {
    pub why: String,
    /// The pods that the drain keeps for it.
    pub pods: BTreeSet<PodKey>,
    /// Their applications, as `NAMESPACE/NAME`.
    pub apps: BTreeSet<String>,
    /// Whether the drain can move no pod that serves.
    pub holds_every_pod: bool,
}

impl CommonCause {
    pub fn find(input: &ForecastInput<'_>, drains: &[NodeForecast]) -> Option<Self> {
        let evicted = drains.iter().flat_map(|drain| &drain.pods).filter(|pod| pod.class == PodClass::Evict);
        let rows = evicted.filter_map(|pod| input.cluster.pods().rows().get(&pod.pod));
        let replaced: Vec<_> = rows.filter(|row| needs_replacement(row, input.now)).collect();

        let mut causes: BTreeMap<&String, (BTreeSet<PodKey>, BTreeSet<String>)> = BTreeMap::new();
        for row in &replaced {
            if let Some(why) = input.inspection.start_failure(&row.key) {
                let (pods, apps) = causes.entry(why).or_default();
                pods.insert(row.key.clone());
                apps.insert(app_path(row));
            }
        }

        let (why, (pods, apps)) = causes.into_iter().max_by_key(|(_, (_, apps))| apps.len())?;
        let holds_every_pod = pods.len() == replaced.len();
        (apps.len() > 1).then(|| Self { why: why.clone(), pods, apps, holds_every_pod })
    }

    /// Returns the sentence that leads a summary, without its capital.
    pub fn headline(&self) -> String {
        let scope = if self.holds_every_pod {
            String::new()
        } else {
            format!(" for {} applications", self.apps.len())
        };
        format!("no pod can be created{scope}: {}", self.why)
    }
}
