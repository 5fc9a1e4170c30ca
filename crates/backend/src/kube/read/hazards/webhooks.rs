//! Finds the pods that are the last backend of a webhook which their replacement needs, directly or through
//! another webhook.

use super::Inspector;
use crate::Result;
use crate::clock::now;
use crate::error::ignore_permanent;
use crate::kube::client::request::path;
use crate::kube::client::shapes::KubeObject;
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_domain::cluster::webhook_cycle::{AwaitedWebhook, CycleMember, WebhookCycle};
use pitstop_domain::forecast::drain::needs_replacement;
use pitstop_domain::forecast::pod_webhook::PodWebhook;
use pitstop_domain::forecast::webhook_needs::{ObservedWebhook, find_cycles};
use pitstop_domain::{Labels, PodKey, PodRow};
use std::collections::BTreeMap;

const SUBJECT: &str = "the backends of webhooks";

#[derive(Default)]
pub(super) struct WebhookFindings {
    pub hazards: Vec<(PodKey, Hazard)>,
    pub cycles: Vec<WebhookCycle>,
    pub awaited: BTreeMap<PodKey, AwaitedWebhook>,
}

impl Inspector<'_> {
    pub(super) async fn check_webhooks(&self, pods: &[PodRow]) -> Result<WebhookFindings> {
        let mut findings = WebhookFindings::default();
        let mut serving: Vec<&PodRow> =
            pods.iter().filter(|pod| pod.has_ready_condition && needs_replacement(pod, now())).collect();
        if serving.is_empty() {
            return Ok(findings);
        }
        let webhooks = match self.cluster.fetch_admission().await {
            Ok(admission) => admission.required_for_pods,
            Err(error) => return self.skip_unreadable(SUBJECT, error).map(|()| findings),
        };

        serving.retain(|pod| webhooks.iter().any(|webhook| webhook.is_served_by(pod)));
        if serving.is_empty() {
            return Ok(findings);
        }

        let observed = self.observe_webhooks(&webhooks).await?;
        for ObservedWebhook { webhook, neighbors, namespace_labels } in &observed {
            for pod in serving.iter().filter(|pod| webhook.is_served_by(pod)) {
                let hazard = webhook.hazard_of(pod, neighbors, namespace_labels.as_ref(), now());
                findings.hazards.extend(hazard.map(|hazard| (pod.key.clone(), hazard)));
            }
        }

        findings.cycles = find_cycles(&observed);
        findings.cycles.retain(|cycle| serving.iter().any(|pod| cycle.includes(pod)));
        for cycle in &findings.cycles {
            findings.awaited.extend(self.find_awaited(cycle, &observed, &serving).await?);
        }
        Ok(findings)
    }

    /// Reads each namespace once, and omits the webhooks whose pods are unknown.
    async fn observe_webhooks<'w>(&self, webhooks: &'w [PodWebhook]) -> Result<Vec<ObservedWebhook<'w>>> {
        let needs_labels = webhooks.iter().any(PodWebhook::needs_namespace_labels);
        let mut observed: Vec<ObservedWebhook<'w>> = Vec::new();
        for webhook in webhooks.iter().filter(|webhook| !webhook.backends.is_empty()) {
            let namespace = &webhook.namespace;
            if let Some(known) = observed.iter().find(|known| known.webhook.namespace == *namespace) {
                observed.push(ObservedWebhook { webhook, ..known.clone() });
                continue;
            }

            let neighbors = match self.cluster.list_pods_in_namespace(namespace).await {
                Ok(neighbors) => neighbors,
                Err(error) => {
                    self.skip_unreadable(SUBJECT, error)?;
                    continue;
                }
            };
            let namespace_labels =
                if needs_labels { self.fetch_namespace_labels(namespace).await? } else { None };
            observed.push(ObservedWebhook { webhook, neighbors, namespace_labels });
        }
        Ok(observed)
    }

    /// Returns those of `pods` that must wait for another webhook of `cycle`.
    async fn find_awaited(
        &self,
        cycle: &WebhookCycle,
        observed: &[ObservedWebhook<'_>],
        pods: &[&PodRow],
    ) -> Result<Vec<(PodKey, AwaitedWebhook)>> {
        let mut working: Vec<(&CycleMember, &PodRow)> = Vec::new();
        for member in &cycle.members {
            let Some(webhook) = observed.iter().find(|webhook| webhook.is(member)) else { continue };
            working.extend(self.working_backends(webhook).await?.into_iter().map(|pod| (member, pod)));
        }

        let mut awaited = Vec::new();
        for pod in pods {
            let other_backends = |member: &CycleMember| {
                working.iter().filter(|(served, other)| *served == member && other.key != pod.key).count()
            };
            let Some(member) = cycle.awaited_by(pod, other_backends) else { continue };
            let is_returning = observed.iter().any(|it| it.is(member) && it.is_returning(now()));
            awaited.push((pod.key.clone(), AwaitedWebhook { name: member.name.clone(), is_returning }));
        }
        Ok(awaited)
    }

    /// Returns the Ready backends that are in the webhook's Service. Its endpoints alone are not enough,
    /// because they still list a pod just after its eviction.
    async fn working_backends<'o>(&self, observed: &'o ObservedWebhook<'_>) -> Result<Vec<&'o PodRow>> {
        let PodWebhook { namespace, service, .. } = observed.webhook;
        let mut backends: Vec<&PodRow> = observed.backends().filter(|pod| pod.is_spare(now())).collect();

        match self.cluster.list_ready_endpoints(namespace).await {
            Ok(mut ready) => {
                let endpoints = ready.remove(service).unwrap_or_default();
                backends.retain(|pod| endpoints.iter().any(|it| it.pod.as_ref() == Some(&pod.key.name)));
            }
            Err(error) => self.skip_unreadable("the endpoints of webhooks", error)?,
        }
        Ok(backends)
    }

    /// Returns `None` if the labels cannot be read.
    async fn fetch_namespace_labels(&self, namespace: &str) -> Result<Option<Labels>> {
        let url = path(&["api", "v1", "namespaces", namespace]);
        let object = self.cluster.get::<KubeObject>("read namespace", namespace, url).await;
        Ok(ignore_permanent(object)?.map(|object| object.metadata.labels))
    }
}
