//! Lists the system pods that the checks and the component checklist inspect.
//!
//! On a large cluster they are a small fraction of all pods, so this avoids listing the other namespaces
//! repeatedly.

use crate::setup::settings::Backends;
use pitstop_backend::Error;
use pitstop_domain::{PodRow, Pods};
use std::collections::BTreeSet;

fn is_system_pod(pod: &PodRow) -> bool {
    pod.mirror
        || pod.is_daemon()
        || pod.priority_class.starts_with("system-")
        || pod.labels.get("k8s-app").is_some_and(|app| app == "kube-dns")
}

/// Fetches at least the system pods. The result may contain all pods if that costs nothing extra.
pub async fn fetch(backends: &Backends) -> Result<Pods, Error> {
    let configured = backends.settings.components.iter().map(|component| component.namespace.clone());
    let namespaces: BTreeSet<String> = configured.chain(["kube-system".to_owned()]).collect();
    backends.cluster.list_pods_in_relevant_namespaces(is_system_pod, namespaces).await
}
