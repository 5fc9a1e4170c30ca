//! Adds the latest Event and the last log line to the offenders of a check.
//!
//! Details are fetched only for checks that did not pass and only for a few offenders, and they are cached briefly.
//! Slow responses are skipped. Details never affect a verdict.

use crate::backend::kube::Cluster;
use crate::domain::gate::{Gate, Offender};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const MOST: usize = 6;
const LIMIT: Duration = Duration::from_secs(3);
const FRESH: Duration = Duration::from_secs(15);

type DetailKey = (String, Option<String>, String);

#[derive(Debug, Clone, Default)]
struct PodEvidence {
    event: Option<String>,
    log: Option<String>,
}

/// Caches offender details while the same checks are evaluated repeatedly.
#[derive(Debug, Default)]
pub struct Details {
    known: BTreeMap<DetailKey, (Instant, PodEvidence)>,
}

fn key(offender: &Offender) -> DetailKey {
    (offender.kind.clone(), offender.namespace.clone(), offender.name.clone())
}

fn is_object(offender: &Offender) -> bool {
    offender.pod.is_some() || matches!(offender.kind.as_str(), "Node" | "Pod")
}

impl Details {
    /// Fills in the Event and log line for offenders of checks that did not pass.
    pub async fn add(&mut self, cluster: &Cluster, gates: &mut [Gate]) {
        let closed = || gates.iter().filter(|gate| !gate.verdict.is_open()).flat_map(|gate| &gate.offenders);
        let mut asked: Vec<Offender> = Vec::new();
        for offender in closed().filter(|one| is_object(one)) {
            let is_fresh = self.known.get(&key(offender)).is_some_and(|(at, _)| at.elapsed() < FRESH);
            if !is_fresh && asked.len() < MOST && !asked.iter().any(|one| key(one) == key(offender)) {
                asked.push(offender.clone());
            }
        }
        let answers = join_all(asked.iter().map(|offender| ask(cluster, offender)));
        if let Ok(answers) = tokio::time::timeout(LIMIT, answers).await {
            let at = Instant::now();
            self.known.extend(asked.iter().map(key).zip(answers.into_iter().map(|told| (at, told))));
        }
        let open = gates.iter_mut().filter(|gate| !gate.verdict.is_open());
        for offender in open.flat_map(|gate| &mut gate.offenders) {
            if let Some((_, told)) = self.known.get(&key(offender)) {
                offender.event.clone_from(&told.event);
                offender.log.clone_from(&told.log);
            }
        }
    }
}

async fn ask(cluster: &Cluster, offender: &Offender) -> PodEvidence {
    let namespace = offender.namespace.as_deref().unwrap_or_default();
    let (kind, name) = match &offender.pod {
        Some(pod) => ("Pod", pod),
        None => (offender.kind.as_str(), &offender.name),
    };
    let (event, log) = futures::join!(cluster.last_event(kind, namespace, name), async {
        if kind == "Pod" { cluster.last_log(namespace, name).await.ok().flatten() } else { None }
    });
    PodEvidence { event: event.ok().flatten(), log }
}
