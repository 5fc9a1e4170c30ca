//! Ranks applications by how many others depend on them, so that a short list names the right ones.

use super::wave::{Wave, WebhookBackends};
use crate::cluster::node::load_balancer::BalancedService;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

enum_table! {
    /// What an application does for others, most important first.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum AppRole {
        Dns => "cluster DNS",
        LoadBalancer => "LoadBalancer",
        Webhook => "webhook",
        HostPort => "host port",
    }

    pub fn label(self) -> &'static str;
}

/// The roles that a pod does not show by its own fields, by `NAMESPACE/NAME` of the application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Importance(BTreeMap<String, AppRole>);

impl Importance {
    /// Finds the backends of webhooks and of `LoadBalancer` Services among `pods`.
    pub fn find<'a>(
        pods: impl IntoIterator<Item = &'a PodRow>,
        webhooks: &WebhookBackends,
        balanced: &[BalancedService],
    ) -> Self {
        let mut roles = BTreeMap::new();
        for pod in pods {
            // An ingress controller often serves a webhook too, but is known for its traffic.
            if balanced.iter().any(|service| service.selects(pod)) {
                roles.insert(app_path(pod), AppRole::LoadBalancer);
            } else if Wave::of(pod, webhooks) == Wave::Admission {
                roles.insert(app_path(pod), AppRole::Webhook);
            }
        }
        Self(roles)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn role(&self, pod: &PodRow) -> Option<AppRole> {
        if Wave::of(pod, &WebhookBackends::default()) == Wave::Last {
            return Some(AppRole::Dns);
        }

        let has_host_port = pod.rules.as_ref().is_some_and(|rules| !rules.ports.is_empty());
        self.0.get(&app_path(pod)).copied().or(has_host_port.then_some(AppRole::HostPort))
    }

    /// Returns a key that sorts the pods of the most important applications first.
    pub fn rank(&self, pod: &PodRow) -> impl Ord + use<> {
        let role = self.role(pod);
        (role.is_none(), role, pod.claims.is_empty(), Reverse(pod.priority), app_path(pod))
    }
}

/// Returns `NAMESPACE/NAME` of the pod's workload, or of the pod if it has no owner.
pub fn app_path(pod: &PodRow) -> String {
    format!("{}/{}", pod.key.namespace, pod.application())
}
