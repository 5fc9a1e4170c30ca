//! The advice to wait for work, which promises that the work can finish.

use super::pod_wait::{AUTO, PodWait};
use crate::base::text::join;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use std::cmp::Reverse;

/// A longer list of selectors is no usable advice.
const MAX_SELECTORS: usize = 3;

/// A value of `--wait-for-pods` that lets the finite work of some nodes finish.
///
/// Its evidence is that every pod which it selects runs to completion. A wait for a service would only time out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishingWait {
    selectors: Vec<String>,
}

impl FinishingWait {
    /// `pods` are all pods of the nodes. Returns `None` without finite work, or if no labels separate it from the rest.
    pub fn find<'a>(pods: impl IntoIterator<Item = &'a PodRow>, now: Stamp) -> Option<Self> {
        let evicted = pods.into_iter().filter(|pod| pod.is_active() && pod.needs_eviction());
        let (mut work, services): (Vec<&PodRow>, Vec<&PodRow>) =
            evicted.partition(|pod| pod.runs_to_completion());
        if work.is_empty() {
            return None;
        }
        if !services.iter().any(|pod| PodWait::auto().awaits(pod, now)) {
            return Some(Self { selectors: vec![AUTO.to_owned()] });
        }

        let mut selectors = Vec::new();
        while let Some(first) = work.first().copied() {
            let has = |pod: &PodRow, (key, value): (&str, &str)| pod.labels.get(key) == Some(value);
            let own = first.labels.iter().filter(|label| !services.iter().any(|pod| has(pod, *label)));
            let widest = own.min_by_key(|label| {
                (Reverse(work.iter().filter(|pod| has(pod, *label)).count()), label.0.len() + label.1.len())
            })?;
            work.retain(|pod| !has(pod, widest));
            selectors.push(format!("{}={}", widest.0, widest.1));
        }
        (selectors.len() <= MAX_SELECTORS).then_some(Self { selectors })
    }

    pub fn to_wait(&self) -> PodWait {
        PodWait { selectors: self.selectors.clone(), ..PodWait::auto() }
    }
}

// Labels have no characters that a shell would expand.
impl_display!(FinishingWait, |wait| "--wait-for-pods {}", join(&wait.selectors, " --wait-for-pods "));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::{DisruptionMarker, sample_of};

    fn job(name: &str) -> PodRow {
        PodRow { may_exit: true, ..sample_of("shop", name, name) }
    }

    fn advice(pods: &[PodRow]) -> Option<String> {
        FinishingWait::find(pods, Stamp(0)).map(|wait| wait.to_string())
    }

    #[test]
    fn wait_selects_no_service() {
        let web = sample_of("shop", "web", "web-0");
        let worker = PodRow {
            do_not_disrupt: Some(DisruptionMarker::NotSafeToEvict),
            ..sample_of("shop", "worker", "worker-0")
        };

        assert_eq!(advice(&[web.clone(), job("spark")]).as_deref(), Some("--wait-for-pods auto"));
        assert_eq!(advice(&[web, worker.clone()]), None);
        assert_eq!(advice(&[worker.clone(), job("spark")]).as_deref(), Some("--wait-for-pods app=spark"));
        assert_eq!(advice(&[worker, job("worker")]), None);
    }
}
