//! Determines the order of evictions.
//!
//! Ordinary pods go first, followed by pods of increasing priority. Admission webhook backends come next,
//! because pod creation can fail while they are down. Cluster DNS goes last because terminating pods still
//! need it. Pods that cannot move follow all the others, in waves of their own.

use super::pod_webhook::PodWebhook;
use crate::cluster::pod::PodRow;
use std::collections::BTreeMap;

/// Identifies the pods that serve admission webhooks, by the Services that the webhooks call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebhookBackends {
    services: Vec<(String, BTreeMap<String, String>)>,
    /// Whether a webhook is called for evictions.
    pub covers_evictions: bool,
    pub required_for_pods: Vec<PodWebhook>,
    /// The webhooks without whose answer some request fails, for any resource.
    pub required: Vec<PodWebhook>,
}

impl WebhookBackends {
    /// Creates the set from each Service's namespace and selector. Services without a selector are ignored.
    pub fn new(services: impl IntoIterator<Item = (String, BTreeMap<String, String>)>) -> Self {
        Self {
            services: services.into_iter().filter(|(_, labels)| !labels.is_empty()).collect(),
            covers_evictions: false,
            required_for_pods: Vec::new(),
            required: Vec::new(),
        }
    }

    fn contains(&self, pod: &PodRow) -> bool {
        self.services.iter().any(|(namespace, labels)| {
            *namespace == pod.key.namespace
                && labels.iter().all(|(key, value)| pod.labels.get(key) == Some(value.as_str()))
        })
    }
}

/// The group in which a pod is evicted. A wave starts once no pod of an earlier wave needs to be waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wave {
    /// Pods of one priority. Negative priorities count as 0, like ordinary pods.
    Priority(i32),
    /// Pods that serve admission webhooks.
    Admission,
    /// Cluster DNS pods.
    Last,
    /// The node autoscaler, once the drain turns out to need a new node.
    Autoscaler,
}

impl Wave {
    /// Returns the wave of `pod`.
    pub fn of(pod: &PodRow, webhooks: &WebhookBackends) -> Self {
        if is_dns(pod) {
            Self::Last
        } else if webhooks.contains(pod) {
            Self::Admission
        } else {
            Self::Priority(pod.priority.max(0))
        }
    }

    /// Returns whether the wave's pods may be evicted early if another replica is Ready on a different node.
    pub fn can_evict_early(self) -> bool {
        matches!(self, Self::Admission | Self::Last)
    }

    /// Describes the wave, such as `pods with priority 1000`.
    pub fn describe(self) -> String {
        match self {
            Self::Priority(0) => "default-priority pods".to_owned(),
            Self::Priority(priority) => format!("pods with priority {priority}"),
            Self::Admission => "admission webhook pods".to_owned(),
            Self::Last => "cluster DNS".to_owned(),
            Self::Autoscaler => "the autoscaler".to_owned(),
        }
    }
}

fn is_dns(pod: &PodRow) -> bool {
    let label = |key: &str| pod.labels.get(key);
    label("k8s-app") == Some("kube-dns")
        || matches!(label("app.kubernetes.io/name"), Some("coredns" | "kube-dns"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample;

    #[test]
    fn orders_by_priority_then_webhooks_then_dns() {
        let pod = |name: &str, priority: i32| sample("shop", name).with_spec(|spec| spec.priority = priority);
        let labelled = |name: &str, key: &str, value: &str| {
            let mut row = pod(name, 2_000_000_000);
            row.labels.insert(key.into(), value.into());
            row
        };

        let service = |namespace: &str, app: &str| {
            (namespace.to_owned(), BTreeMap::from([("app".to_owned(), app.to_owned())]))
        };
        let no_selector = ("shop".to_owned(), BTreeMap::new());
        let webhooks =
            WebhookBackends::new([service("shop", "policy"), service("other", "mail"), no_selector]);
        let pods = [
            pod("low", -10),
            pod("web", 0),
            pod("db", 1000),
            labelled("mail", "app", "mail"),
            labelled("policy", "app", "policy"),
            labelled("coredns", "k8s-app", "kube-dns"),
        ];

        let waves = pods.each_ref().map(|pod| Wave::of(pod, &webhooks));
        assert!(waves.is_sorted());
        assert_eq!(waves[0], waves[1], "nothing is more ordinary than ordinary");
        assert_eq!(waves[3], Wave::Priority(2_000_000_000), "called in another namespace only");
        assert_eq!(waves[4..], [Wave::Admission, Wave::Last]);
        assert_eq!(Wave::of(&pods[4], &WebhookBackends::default()), waves[3]);
    }
}
