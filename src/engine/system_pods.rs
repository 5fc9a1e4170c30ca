//! The pods that gates and the checklist look at: those that the cluster stands on. On a large cluster they are a small part of all,
//! and the other namespaces are not read for them again and again.

use super::settings::Backends;
use crate::backend::error::Error;
use crate::domain::cluster::Pods;
use crate::domain::pod::PodRow;
use std::collections::BTreeSet;

fn counts(pod: &PodRow) -> bool {
    pod.mirror
        || pod.is_daemon()
        || pod.priority_class.starts_with("system-")
        || pod.labels.get("k8s-app").is_some_and(|app| app == "kube-dns")
}

/// At least these pods; all where that is no more work.
pub async fn read(backends: &Backends) -> Result<Pods, Error> {
    let configured = backends.settings.components.iter().map(|component| component.namespace.clone());
    let always: BTreeSet<String> = configured.chain(["kube-system".to_owned()]).collect();
    backends.cluster.pods_beside(counts, always).await
}
