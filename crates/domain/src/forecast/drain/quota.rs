//! Tracks what is left of each ResourceQuota while pods are removed and created.

use crate::base::ids::Text;
use crate::base::labels::Labels;
use crate::cluster::inspection::{Inspection, Quota};
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::ResourceAmounts;
use std::collections::BTreeMap;

/// What one pod counts against quotas.
struct Usage<'a> {
    pod: &'a PodRow,
    limits: Option<&'a ResourceAmounts>,
}

impl Usage<'_> {
    fn is_covered_by(&self, quota: &Quota) -> bool {
        let pod = self.pod;
        if quota.namespace != pod.key.namespace {
            return false;
        }

        let class = if pod.requests.cpu_milli == 0 && pod.requests.memory == 0 {
            "BestEffort"
        } else {
            "NotBestEffort"
        };

        // The pods of Deployments and StatefulSets cannot have a deadline.
        let mut scopes = Labels::from([(class, ""), ("NotTerminating", "")]);
        if !pod.priority_class.is_empty() {
            scopes.extend([("PriorityClass", pod.priority_class.as_str())]);
        }
        quota.scopes.matches(&scopes)
    }

    /// Returns the amount of `resource` in thousandths.
    fn of(&self, resource: &str) -> i128 {
        let (amounts, name) = match resource.strip_prefix("limits.") {
            Some(name) => (self.limits, name),
            None => (Some(&self.pod.requests), resource.strip_prefix("requests.").unwrap_or(resource)),
        };
        let Some(amounts) = amounts else { return 0 };
        match name {
            "pods" | "count/pods" => 1000,
            "cpu" => amounts.cpu_milli.into(),
            "memory" => i128::from(amounts.memory) * 1000,
            other => i128::from(amounts.other(other)) * 1000,
        }
    }
}

/// Returns how much each resource of `quota` lacks, in thousandths, to admit `count` more pods like `pod`.
pub(crate) fn quota_shortage(
    inspection: &Inspection,
    quota: &Quota,
    pod: &PodRow,
    count: i32,
) -> BTreeMap<String, i128> {
    let limits = inspection.new_pods.get(&pod.key).map(|new| &new.limits);
    let usage = Usage { pod: inspection.successor(pod), limits };
    let used = quota.free.iter().filter(|(resource, _)| usage.is_covered_by(quota) && usage.of(resource) > 0);
    let shortage =
        used.map(|(resource, free)| (resource.clone(), usage.of(resource) * i128::from(count) - free));
    shortage.filter(|(_, amount)| *amount > 0).collect()
}

/// The quotas during one simulation.
pub(super) struct QuotaModel<'a> {
    inspection: &'a Inspection,
    quotas: BTreeMap<&'a Text, Vec<Quota>>,
}

impl<'a> QuotaModel<'a> {
    pub(super) fn new(inspection: &'a Inspection) -> Self {
        let mut quotas: BTreeMap<&Text, Vec<Quota>> = BTreeMap::new();
        for quota in inspection.quotas.iter().flatten() {
            quotas.entry(&quota.namespace).or_default().push(quota.clone());
        }
        Self { inspection, quotas }
    }

    /// Counts a new pod, or returns why it would not be admitted.
    pub(super) fn admit(&mut self, pod: &'a PodRow) -> Result<(), String> {
        let Some(quotas) = self.quotas.get(&pod.key.namespace) else { return Ok(()) };
        let usage = self.usage(pod);
        for quota in quotas.iter().filter(|quota| usage.is_covered_by(quota)) {
            if let Some((resource, _)) =
                quota.free.iter().find(|(resource, free)| usage.of(resource) > (**free).max(0))
            {
                return Err(format!("it exceeds ResourceQuota {} ({resource})", quota.name));
            }
        }
        self.adjust(pod, -1);
        Ok(())
    }

    pub(super) fn release(&mut self, pod: &'a PodRow) {
        if !pod.is_finished() {
            self.adjust(pod, 1);
        }
    }

    fn adjust(&mut self, pod: &'a PodRow, sign: i128) {
        let usage = self.usage(pod);
        for quota in self
            .quotas
            .get_mut(&pod.key.namespace)
            .into_iter()
            .flatten()
            .filter(|quota| usage.is_covered_by(quota))
        {
            for (resource, free) in &mut quota.free {
                *free += sign * usage.of(resource);
            }
        }
    }

    fn usage(&self, pod: &'a PodRow) -> Usage<'a> {
        Usage { pod, limits: self.inspection.new_pods.get(&pod.key).map(|new| &new.limits) }
    }
}
