//! Explains why the pods that a remedy waits for are not Ready, from their Events and those of their owners.

use super::planned_resolution;
use crate::context::StepContext;
use parking_lot::Mutex;
use pitstop_domain::{Failure, Progress};
use std::time::Duration;
use tokio::time::Instant;

/// The delay before the first lookup, and between two.
const INTERVAL: Duration = Duration::from_secs(10);

/// Follows one wait.
pub(super) struct Stall<'a> {
    ctx: &'a StepContext,
    last: Mutex<Lookup>,
}

struct Lookup {
    at: Instant,
    cause: Option<String>,
    is_logged: bool,
}

impl<'a> Stall<'a> {
    pub(super) fn new(ctx: &'a StepContext) -> Self {
        Self { ctx, last: Mutex::new(Lookup { at: Instant::now(), cause: None, is_logged: false }) }
    }

    /// Shows `status` with the cause of the delay. A cause that lasts for two lookups is logged too.
    pub(super) async fn report(&self, status: String) {
        let is_due = self.last.lock().at.elapsed() >= INTERVAL;
        if is_due {
            let cause = Box::pin(self.find_cause()).await;
            let is_lasting = cause.is_some() && self.cause().is_some();
            let before = std::mem::replace(
                &mut *self.last.lock(),
                Lookup { at: Instant::now(), cause: cause.clone(), is_logged: is_lasting },
            );
            if let Some(cause) = cause.filter(|_| is_lasting && !before.is_logged) {
                self.ctx.warn(format!("still waiting: {cause}")).await;
            }
        }

        self.ctx.progress(Progress {
            text: status,
            items: self.cause().into_iter().collect(),
            ..Progress::default()
        });
    }

    pub(super) fn cause(&self) -> Option<String> {
        self.last.lock().cause.clone()
    }

    pub(super) fn explain(&self, failure: Failure) -> Failure {
        failure.with_causes(self.cause())
    }

    async fn find_cause(&self) -> Option<String> {
        let cluster = self.ctx.cluster();
        let key = &planned_resolution(self.ctx).ok()?.budget;
        let budget = cluster.fetch_budget(key).await.ok()?.row;
        let pods = cluster.list_pods_in_namespace(&key.namespace).await.ok()?;
        let newest = pods
            .iter()
            .filter(|pod| budget.covers(pod) && pod.is_active() && !pod.ready)
            .max_by_key(|pod| pod.created);

        let Some(pod) = newest else {
            let mut apps: Vec<&str> =
                pods.iter().filter(|pod| budget.covers(pod)).map(|pod| pod.application()).collect();
            // An application without pods is known only by the names of those that it had.
            apps.extend(
                planned_resolution(self.ctx)
                    .ok()?
                    .targets
                    .iter()
                    .filter_map(|target| Some(target.pod.name.rsplit_once('-')?.0)),
            );
            return cluster.fetch_creation_failure(&key.namespace, &apps).await.ok()?;
        };

        let event = cluster.fetch_last_event("Pod", &key.namespace, &pod.key.name).await.ok().flatten();
        Some(
            event
                .unwrap_or_else(|| format!("{}: {}", pod.key, pod.waiting.as_deref().unwrap_or("not Ready"))),
        )
    }
}
