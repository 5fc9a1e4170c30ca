//! Predicts what keeps a pod on its node after its eviction has been accepted.

use super::{Expectation, ForecastInput};
use crate::base::time::format_duration;
use crate::cluster::node::{OUT_OF_SERVICE, Readiness};
use crate::cluster::pod::PodRow;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use std::time::Duration;

/// How long past its grace period a terminating pod must be to count as stuck.
const OVERDUE: Duration = Duration::from_mins(1);

/// Predicts whether a finalizer, an unready node or an overdue termination keeps a deleted pod from going
/// away, or whether its move depends on something that is not forecast.
pub(super) fn termination_expectation(
    input: &ForecastInput<'_>,
    options: &DrainOptions,
    pod: &PodRow,
    class: &PodClass,
) -> Option<Expectation> {
    if matches!(class, PodClass::Skip(_) | PodClass::Refuse(_)) {
        return None;
    }

    let blocked = |why: String, helps: &str| {
        Some(Expectation::Blocked { budget: None, why, helps: Some(helps.to_owned()) })
    };
    let unclear = |why: String| Some(Expectation::Unclear { budget: None, why });

    let overdue = pod.deleting.map(|deadline| input.now.since(deadline)).filter(|delay| *delay > OVERDUE);
    let overdue = overdue.map(format_duration);
    let finalizers = pod.custom_finalizers();
    if !finalizers.is_empty() {
        let finalizers = finalizers.join(", ");
        return match overdue {
            Some(delay) => blocked(
                format!("blocked by finalizer {finalizers}, {delay} past its grace period"),
                "the finalizer's controller removes it",
            ),
            None => unclear(format!("not deleted until its controller removes finalizer {finalizers}")),
        };
    }

    if pod.is_finished() {
        return None;
    }

    let node = pod.node.as_ref().and_then(|node| input.cluster.nodes.get(node));
    match node.map(|node| node.readiness) {
        // The drain does not wait for the pod beyond that time.
        Some(Readiness::Unknown) if !options.skip_wait_for_delete.is_zero() => None,
        Some(Readiness::Unknown) => {
            let name = pod.node.as_ref().map_or("", |node| node.as_str());
            let condition = format!(
                "the node recovers. If it is permanently off, run {} or {}",
                crate::cmd!("kubectl taint node {} {}=nodeshutdown:NoExecute", name, OUT_OF_SERVICE),
                crate::cmd!("pitstop replace {}", name)
            );
            blocked("its node is down, so the pod cannot terminate".to_owned(), &condition)
        }
        Some(Readiness::NotReady) => {
            unclear("its node is not Ready, so the pod may not terminate".to_owned())
        }
        _ if pod.deleting.is_none() => match pod.rules.as_deref()? {
            rules if rules.has_responders => unclear("its eviction responders may delay it".to_owned()),
            rules if rules.has_group => unclear("it is scheduled only together with its group".to_owned()),
            _ => None,
        },
        _ => unclear(format!("still Terminating {} after its grace period", overdue?)),
    }
}
