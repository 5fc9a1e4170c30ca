//! Finds the pods that are the last backend of a webhook which must admit their own replacement.

use super::Inspector;
use crate::Result;
use crate::clock::now;
use crate::error::ignore_permanent;
use crate::kube::request::path;
use crate::kube::shapes::KubeObject;
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_domain::forecast::drain::needs_replacement;
use pitstop_domain::forecast::pod_webhook::PodWebhook;
use pitstop_domain::{Labels, PodKey, PodRow};

const SUBJECT: &str = "the backends of webhooks";

impl Inspector<'_> {
    pub(super) async fn check_webhooks(&self, pods: &[PodRow]) -> Result<Vec<(PodKey, Hazard)>> {
        let serving: Vec<&PodRow> =
            pods.iter().filter(|pod| pod.ready && needs_replacement(pod, now())).collect();
        if serving.is_empty() {
            return Ok(Vec::new());
        }
        let webhooks = match self.cluster.fetch_admission().await {
            Ok(admission) => admission.required_for_pods,
            Err(error) => return self.skip_unreadable(SUBJECT, error).map(|()| Vec::new()),
        };

        let mut hazards = Vec::new();
        for webhook in &webhooks {
            let backends: Vec<&PodRow> =
                serving.iter().copied().filter(|pod| webhook.is_served_by(pod)).collect();
            if backends.is_empty() {
                continue;
            }

            let neighbors = match self.cluster.list_pods_in_namespace(&webhook.namespace).await {
                Ok(neighbors) => neighbors,
                Err(error) => {
                    self.skip_unreadable(SUBJECT, error)?;
                    continue;
                }
            };
            let labels = self.fetch_namespace_labels(webhook).await?;
            for pod in backends {
                let hazard = webhook.hazard_of(pod, &neighbors, labels.as_ref(), now());
                hazards.extend(hazard.map(|hazard| (pod.key.clone(), hazard)));
            }
        }
        Ok(hazards)
    }

    /// Returns `None` if the labels are not needed, or cannot be read.
    async fn fetch_namespace_labels(&self, webhook: &PodWebhook) -> Result<Option<Labels>> {
        if !webhook.needs_namespace_labels() {
            return Ok(None);
        }
        let url = path(&["api", "v1", "namespaces", &webhook.namespace]);
        let object = self.cluster.get::<KubeObject>("read namespace", &webhook.namespace, url).await;
        Ok(ignore_permanent(object)?.map(|object| object.metadata.labels))
    }
}
