//! Finds out whether the API fails because etcd has lost quorum, and reports that while the run waits.

use crate::context::RunContext;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::sighting::Presence;
use pitstop_domain::health::assessment::quorum_loss;
use pitstop_domain::observe::impact::QuorumOutage;
use pitstop_domain::observe::timing::WATCH_LAG;
use pitstop_domain::{EtcdView, MemberRow, RunView, Stamp};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// How long etcd is queried after a request to the API has failed.
const SUSPICION: Duration = Duration::from_secs(10);

/// A loss of quorum that has not been seen to end.
struct Loss {
    since: Stamp,
    /// Its index in the run's record, once it has lasted longer than an election.
    recorded: Option<usize>,
}

/// Queries etcd only while the API fails, so that a healthy run makes no additional connection.
pub(super) async fn record_losses(shared: &RunContext) -> Infallible {
    let mut losses: BTreeMap<String, Loss> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(etcd) = shared.backends.etcd.as_ref().filter(|etcd| !etcd.is_absent()) else { continue };
        if losses.is_empty() && !shared.backends.cluster.has_outage_within(SUSPICION) {
            continue;
        }
        let Ok(view) = etcd.fetch_status().boxed().await else { continue };

        for cluster in view.clusters() {
            match cluster.quorum_presence() {
                Presence::Down if is_planned(shared, cluster) => {}
                Presence::Down => {
                    let loss = losses.entry(cluster.label()).or_insert(Loss { since: now(), recorded: None });
                    record_loss(shared, cluster, loss).await;
                }
                Presence::Up => {
                    if let Some(index) = losses.remove(&cluster.label()).and_then(|loss| loss.recorded) {
                        record_end(shared, cluster, index).await;
                    }
                }
                Presence::Unobservable => {}
            }
        }
    }
}

/// Returns whether the cluster is too small to spare the member that the run has taken down, as the user has
/// accepted.
fn is_planned(shared: &RunContext, cluster: &EtcdView) -> bool {
    let serviced = shared.events.with_view(RunView::nodes_being_serviced).unwrap_or_default();
    let is_small = cluster.quorum().is_some_and(|quorum| quorum.voters < 3);
    is_small && serviced.iter().any(|node| cluster.member_on(node).is_some())
}

async fn record_loss(shared: &RunContext, cluster: &EtcdView, loss: &mut Loss) {
    if now().since(loss.since) < WATCH_LAG {
        return;
    }

    let name = |member: &MemberRow| member.node.as_ref().map_or_else(|| member.label(), ToString::to_string);
    let down = cluster.unresponsive_members().map(name).collect();
    let seen =
        QuorumOutage { cluster: cluster.label(), from: loss.since, until: now(), is_over: false, down };
    let is_news = shared.with_impact(|impact| {
        let Some(known) = loss.recorded.and_then(|index| impact.quorum_outages.get_mut(index)) else {
            loss.recorded = Some(impact.quorum_outages.len());
            impact.quorum_outages.push(seen);
            return true;
        };
        let has_more = !seen.down.is_subset(&known.down);
        known.until = seen.until;
        known.down.extend(seen.down);
        has_more
    });

    if is_news && let Some(problem) = quorum_loss(cluster) {
        save(shared);
        let text = problem.text + &prefixed("; ", problem.next_steps.first());
        shared.events.warn(current_step(shared), text).await;
    }
}

async fn record_end(shared: &RunContext, cluster: &EtcdView, index: usize) {
    shared.with_impact(|impact| {
        if let Some(outage) = impact.quorum_outages.get_mut(index) {
            outage.until = now();
            outage.is_over = true;
        }
    });
    save(shared);
    shared.events.warn(current_step(shared), format!("{} has quorum again", cluster.label())).await;
}

fn save(shared: &RunContext) {
    // A journal that cannot be written stops the run at its next change.
    if let Err(failure) = shared.save(|_| {}) {
        tracing::warn!("could not record a loss of quorum: {}", failure.to_line());
    }
}

fn current_step(shared: &RunContext) -> usize {
    shared.events.with_view(RunView::current).flatten().unwrap_or(0)
}
