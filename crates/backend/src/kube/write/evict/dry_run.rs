//! Finds out whether a webhook would refuse an eviction, without evicting.

use super::eviction_body;
use crate::Result;
use crate::error::ignore_permanent;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::{Cluster, RefusalClass};
use futures::future::join_all;
use parking_lot::Mutex;
use pitstop_domain::cluster::inspection::{EvictionAnswer, EvictionAnswers, WebhookRefusal};
use pitstop_domain::{FailureKind, PodKey};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// More than a node usually runs. A roll forecasts each node again before its drain.
const MAX_PODS: usize = 256;
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// Slightly longer than the default timeout of a webhook.
const TIMEOUT: Duration = Duration::from_secs(12);
const NO_PERMISSION: &str = "no RBAC permission to evict";

/// The answer to one dry run: `None` if it is about the pod or its PDB, and an error if it shows nothing.
type Attempt = std::result::Result<Option<EvictionAnswer>, String>;

/// The dry runs that an open screen has sent. Some webhooks count each as an eviction, so a refresh sends none.
#[derive(Clone, Default)]
pub struct SentDryRuns(Arc<Mutex<BTreeMap<PodKey, Attempt>>>);

impl SentDryRuns {
    pub fn forget(&self) {
        self.0.lock().clear();
    }
}

impl Cluster {
    /// Returns a client that takes its answers from `sent`, and adds new ones there.
    #[must_use]
    pub fn without_repeating(&self, sent: &SentDryRuns) -> Self {
        Self { sent_dry_runs: Some(sent.clone()), ..self.clone() }
    }

    /// Makes a dry run of each eviction if a webhook covers evictions, and the user could evict the pod.
    /// Pass only pods whose node is drained next.
    pub async fn try_evictions(&self, pods: &[PodKey]) -> Result<EvictionAnswers> {
        let mut answers = EvictionAnswers::default();
        if pods.is_empty()
            || !ignore_permanent(self.fetch_admission().await)?.is_some_and(|it| it.covers_evictions)
        {
            return Ok(answers);
        }
        let note =
            |reason: &str| Some(format!("not checked: whether a webhook refuses an eviction ({reason})"));
        if self.is_read_only() {
            return Ok(EvictionAnswers { note: note("read-only mode"), ..answers });
        }

        if pods.len() > MAX_PODS {
            answers.note = note(&format!("beyond the first {MAX_PODS} pods"));
        }
        let mut pods: Vec<&PodKey> = pods.iter().take(MAX_PODS).collect();
        // A denied eviction would appear in audit logs.
        if self.is_eviction_forbidden("").await {
            for namespace in pods.iter().map(|pod| pod.namespace.clone()).collect::<BTreeSet<_>>() {
                if self.is_eviction_forbidden(&namespace).await {
                    pods.retain(|pod| pod.namespace != namespace);
                    answers.note = note(NO_PERMISSION);
                }
            }
        }

        let started = tokio::time::Instant::now();
        for batch in pods.chunks(MAX_CONCURRENT_REQUESTS) {
            if started.elapsed() >= TIMEOUT {
                answers.note = note("the dry runs are too slow");
                break;
            }
            let requests: Vec<_> = batch.iter().map(|pod| self.recall_or_try(pod)).collect();
            for (pod, result) in batch.iter().zip(join_all(requests).await) {
                match result {
                    Ok(answer) => answers.pods.extend(answer.map(|answer| (PodKey::clone(pod), answer))),
                    Err(reason) => answers.note = note(&reason),
                }
            }
        }
        Ok(answers)
    }

    async fn is_eviction_forbidden(&self, namespace: &str) -> bool {
        matches!(self.review_access("create", "", "pods", "eviction", namespace).await, Ok(Some(_)))
    }

    async fn recall_or_try(&self, pod: &PodKey) -> Attempt {
        let Some(SentDryRuns(sent)) = &self.sent_dry_runs else { return self.try_eviction(pod).await };
        let earlier = sent.lock().get(pod).cloned();
        if let Some(attempt) = earlier {
            return attempt;
        }

        let attempt = self.try_eviction(pod).await;
        sent.lock().insert(pod.clone(), attempt.clone());
        attempt
    }

    async fn try_eviction(&self, pod: &PodKey) -> Attempt {
        // Either option prevents the eviction, but a webhook or a proxy may honor only one of them.
        let mut body = eviction_body(pod, None);
        body["deleteOptions"]["dryRun"] = json!(["All"]);
        let url = core_path(&pod.namespace, &["pods", &pod.name, "eviction"]);
        let mut request = ApiRequest::post("simulate the eviction of", pod, url, &body)
            .query("dryRun", "All")
            .with_fixed_timeout(TIMEOUT);
        request.eviction = Some(pod.clone());
        request.is_retried_by_caller = true;

        let Err(error) = self.inner.execute(&request).await else {
            return Ok(Some(EvictionAnswer::Admitted));
        };
        match &error.refusal {
            Some(RefusalClass::Webhook { name, message }) if message.contains("does not support dry run") => {
                Err(format!("webhook {name} does not support dry runs"))
            }
            Some(RefusalClass::Webhook { name, message }) => {
                let row = self.fetch_pod(&pod.namespace, &pod.name).await.ok().flatten().map(|(row, _)| row);
                let machine = match &row {
                    Some(row) => self.fetch_machine(row, message).await,
                    None => None,
                };
                let asks_to_retry = error.code == Some(429);
                Ok(Some(
                    WebhookRefusal { webhook: name, message, asks_to_retry, pod: row.as_ref(), machine }
                        .into(),
                ))
            }
            Some(RefusalClass::Policy { name, message }) => {
                Ok(Some(EvictionAnswer::Refused(format!("{name} refuses it: {message}"))))
            }
            Some(RefusalClass::WebhookUnavailable(name)) => {
                let cause = error.message.rsplit(": ").next().unwrap_or_default();
                Ok(Some(EvictionAnswer::Refused(format!(
                    "webhook {name} must allow it, but is unavailable: {cause}"
                ))))
            }
            Some(RefusalClass::Forbidden(_)) => Err(NO_PERMISSION.to_owned()),
            None | Some(RefusalClass::Throttled | RefusalClass::Other)
                if error.kind != FailureKind::NotFound =>
            {
                Err("the dry run failed".to_owned())
            }
            _ => Ok(None),
        }
    }
}
