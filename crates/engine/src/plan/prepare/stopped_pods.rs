//! Adds to the summary of a reboot what stops with the node.

use super::lost_memory::restarts_hosts;
use super::{Caller, Prepared};
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_domain::run::summary::StoppedPods;

pub(super) async fn record(backends: &Backends, prepared: &mut Prepared, caller: &Caller) {
    let Prepared { plan, forecast, summary, gaps, .. } = prepared;
    if !plan.kind.rules().drains || !restarts_hosts(backends, plan) {
        return;
    }

    let listed;
    let pods = match (caller, &*forecast) {
        (Caller::Console(cluster), _) => cluster.pods(),
        (_, Some(forecast)) => forecast.cluster.pods(),
        (Caller::Unattended, None) => return,
        (_, None) if !plan.drain.skip => return,
        (_, None) => {
            listed = match backends.cluster.list_pods().await {
                Ok(pods) => pods,
                Err(error) => {
                    return gaps.push(format!("not checked: which pods stop with the node ({error})"));
                }
            };
            &listed
        }
    };

    let stopped = StoppedPods { pods, nodes: &plan.nodes, now: now() };
    if plan.drain.skip {
        summary.add_undrained(&stopped);
    }

    let namespaces = stopped.last_daemons().iter().map(|pod| pod.key.namespace.clone()).collect();
    let services = backends.cluster.list_services(namespaces).await.unwrap_or_else(|error| {
        gaps.push(format!("not checked: whether a DaemonSet serves clients ({error})"));
        Vec::new()
    });
    summary.add_stopped_daemons(&stopped, &services);
}
