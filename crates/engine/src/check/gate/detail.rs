//! Adds the latest Event and the last log line to the offenders of a check.
//!
//! Details are fetched only for checks that did not pass and only for a few offenders, and they are cached
//! briefly. Slow responses are skipped. Details never affect a verdict.

use futures::future::join_all;
use pitstop_backend::Cluster;
use pitstop_domain::{Gate, Offender, OffenderKind};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const MAX_LOOKUPS: usize = 6;
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
const CACHE_TTL: Duration = Duration::from_secs(15);

type DetailKey = (OffenderKind, Option<String>, String);

#[derive(Debug, Clone, Default)]
struct PodEvidence {
    event: Option<String>,
    log: Option<String>,
}

/// Caches offender details while the same checks are evaluated repeatedly.
#[derive(Debug, Default)]
pub struct DetailCache {
    entries: BTreeMap<DetailKey, (Instant, PodEvidence)>,
}

fn cache_key(offender: &Offender) -> DetailKey {
    (offender.kind.clone(), offender.namespace.clone(), offender.name.clone())
}

/// Unlike a Deployment, these workloads say only in an Event why they cannot create a pod.
fn lacks_creation_failure(offender: &Offender) -> bool {
    offender.pod.is_none() && matches!(offender.kind.as_str(), "StatefulSet" | "DaemonSet")
}

fn is_node_or_pod(offender: &Offender) -> bool {
    offender.pod.is_some() || matches!(offender.kind, OffenderKind::Node | OffenderKind::Pod)
}

impl DetailCache {
    /// Fills in the Event and log line for offenders of checks that did not pass.
    pub async fn annotate(&mut self, cluster: &Cluster, gates: &mut [Gate]) {
        let mut offenders: Vec<&mut Offender> = Vec::new();
        for gate in gates {
            if !gate.verdict.allows_progress() {
                offenders.extend(&mut gate.offenders);
            }
        }

        let outdated = self.select_outdated(&offenders);
        let lookups = join_all(outdated.iter().map(|offender| fetch_evidence(cluster, offender)));
        // The evidence is optional, so a slow API server must not delay the result of the check.
        if let Ok(results) = tokio::time::timeout(FETCH_TIMEOUT, lookups).await {
            for (offender, evidence) in outdated.iter().zip(results) {
                self.entries.insert(cache_key(offender), (Instant::now(), evidence));
            }
        }

        for offender in offenders {
            if let Some((_, evidence)) = self.entries.get(&cache_key(offender)) {
                offender.event.clone_from(&evidence.event);
                offender.log.clone_from(&evidence.log);
            }
        }
    }

    /// Returns the first distinct offenders whose evidence is missing or too old.
    fn select_outdated(&self, offenders: &[&mut Offender]) -> Vec<Offender> {
        let mut outdated: Vec<Offender> = Vec::new();
        for offender in offenders {
            if outdated.len() == MAX_LOOKUPS {
                break;
            }
            let key = cache_key(offender);
            let is_fresh = self.entries.get(&key).is_some_and(|(at, _)| at.elapsed() < CACHE_TTL);
            let is_selected = outdated.iter().any(|other| cache_key(other) == key);
            let has_evidence = is_node_or_pod(offender) || lacks_creation_failure(offender);
            if has_evidence && !is_fresh && !is_selected {
                outdated.push(Offender::clone(offender));
            }
        }
        outdated
    }
}

async fn fetch_evidence(cluster: &Cluster, offender: &Offender) -> PodEvidence {
    let namespace = offender.namespace.as_deref().unwrap_or_default();
    if lacks_creation_failure(offender) {
        let event = cluster.fetch_creation_failure(namespace, &[&offender.name]).await;
        return PodEvidence { event: event.ok().flatten(), log: None };
    }

    let (kind, name) = match &offender.pod {
        Some(pod) => ("Pod", pod),
        None => (offender.kind.as_str(), &offender.name),
    };
    let (event, log) = futures::join!(cluster.fetch_last_event(kind, namespace, name), async {
        if kind == "Pod" { cluster.fetch_last_log_line(namespace, name).await.ok().flatten() } else { None }
    });
    PodEvidence { event: event.ok().flatten(), log }
}
