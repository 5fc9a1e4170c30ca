//! Reads the evidence of a problem. The parts are read at the same time, because in an incident some of them
//! end only with a timeout.

use super::fetch::read_host_log;
use crate::backend::Cluster;
use crate::backend::clock::now;
use crate::backend::kube::LogRequest;
use crate::console::pages::evidence::{Evidence, LogExcerpt};
use crate::console::status::targets::Targets;
use crate::domain::cluster::detail::{ObjectDetail, ObjectRef, PodDetail};
use crate::domain::cluster::etcd::discovery::ControlPod;
use crate::domain::health::drift::{FlagComparison, compare_flags};
use crate::domain::{NodeRow, PodKey, Table};
use crate::engine::Backends;
use futures::future::join_all;
use std::time::Duration;

const LOG_LINES: usize = 8;
/// The kubelet sends this in place of the log of a container that it has already removed.
const LOG_IS_GONE: &str = "unable to retrieve container logs for";
const MAX_EVENTS: usize = 6;
/// A host's log must not wait for an API server that does not respond.
const API_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn read(backends: &Backends, targets: &Targets, nodes: &Table<NodeRow>) -> Evidence {
    let cluster = &backends.cluster;
    let at = now();
    let (objects, (containers, log), flags) = tokio::join!(
        join_all(targets.objects().into_iter().map(|object| describe(cluster, object))),
        Box::pin(containers_and_log(backends, targets, nodes)),
        Box::pin(flags(backends, targets, nodes)),
    );
    Evidence { at, objects, containers, log, flags }
}

async fn briefly<T>(request: impl Future<Output = crate::backend::Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(API_TIMEOUT, Box::pin(request)).await {
        Ok(result) => result.map_err(|error| error.to_failure().to_line()),
        Err(_) => Err(format!("the API server did not respond within {}s", API_TIMEOUT.as_secs())),
    }
}

async fn describe(cluster: &Cluster, object: ObjectRef) -> (ObjectRef, Result<ObjectDetail, String>) {
    let mut detail = briefly(cluster.describe_object(&object)).await;
    if let Ok(detail) = &mut detail {
        // Annotations are not shown here, and must stay out of recordings.
        detail.fields.clear();
        if let Ok(events) = &mut detail.events {
            events.truncate(MAX_EVENTS);
        }
    }
    (object, detail)
}

async fn containers_and_log(
    backends: &Backends,
    targets: &Targets,
    nodes: &Table<NodeRow>,
) -> (Option<PodDetail>, Option<LogExcerpt>) {
    if let (Some(node), Some(log)) = (&targets.node, &targets.host_log) {
        let lines = match read_host_log(backends, nodes.get(node), log).await {
            Ok(mut lines) => Ok(lines.split_off(lines.len().saturating_sub(LOG_LINES))),
            Err(failure) => Err(failure.to_line()),
        };
        return (None, Some(LogExcerpt { source: format!("{} on {node}", log.name()), lines }));
    }

    let Some(pod) = &targets.pod else { return (None, None) };
    match briefly(backends.cluster.fetch_pod_detail(pod)).await {
        Ok(detail) => {
            let log = pod_log(&backends.cluster, pod, &detail).await;
            (Some(detail), Some(log))
        }
        Err(reason) => (None, Some(LogExcerpt { source: pod.to_string(), lines: Err(reason) })),
    }
}

/// Returns the last line that the failing container of `pod` has logged.
pub(super) async fn read_last_line(cluster: &Cluster, pod: &PodKey) -> Option<String> {
    let detail = briefly(cluster.fetch_pod_detail(pod)).await.ok()?;
    let lines = pod_log(cluster, pod, &detail).await.lines.ok()?;
    lines.into_iter().rfind(|line| !line.trim().is_empty())
}

/// Reads the container that fails. If it has crashed, its last attempt has the reason.
async fn pod_log(cluster: &Cluster, pod: &PodKey, detail: &PodDetail) -> LogExcerpt {
    let unready = || detail.containers.iter().filter(|container| !container.ready);
    let crashed = unready().find(|container| container.restarts > 0);
    let container = crashed.or(unready().next()).map_or(&detail.main, |container| &container.name);
    let request = |previous| LogRequest { pod: pod.clone(), container: container.clone(), previous };

    if crashed.is_some()
        && let Ok(lines) = briefly(cluster.fetch_log_tail(&request(true), LOG_LINES)).await
        && !lines.first().is_some_and(|line| line.starts_with(LOG_IS_GONE))
    {
        return LogExcerpt { source: format!("{container} before its last exit"), lines: Ok(lines) };
    }
    LogExcerpt {
        source: container.clone(),
        lines: briefly(cluster.fetch_log_tail(&request(false), LOG_LINES)).await,
    }
}

async fn flags(
    backends: &Backends,
    targets: &Targets,
    nodes: &Table<NodeRow>,
) -> Option<Result<FlagComparison, String>> {
    let row = nodes.get(targets.node.as_ref()?)?;
    let component = targets.component.as_ref()?;

    // A kubelet that has lost its API server leaves the pod of the previous manifest in the API.
    let may_be_outdated = targets.host_log.is_some() || !row.is_ready();
    if targets.host_log.is_some() {
        let control_planes = || nodes.values().filter(|row| row.is_control_plane());
        let manifests = join_all(control_planes().map(|row| read_manifest(backends, row, component))).await;
        let manifests: Vec<ControlPod> = manifests.into_iter().flatten().collect();
        if let Some(flags) = compare_flags(&row.name, &manifests, nodes).filter(|it| !it.siblings.is_empty())
        {
            let names = control_planes().map(|other| other.name.clone());
            let unread = names.filter(|name| *name != row.name && !flags.siblings.contains(name)).collect();
            return Some(Ok(FlagComparison { unread, ..flags }));
        }
    }

    let pods = match briefly(backends.cluster.list_component_pods(component)).await {
        Ok(pods) => pods,
        Err(reason) => return Some(Err(reason)),
    };
    Some(match compare_flags(&row.name, &pods, nodes) {
        None => Err(format!("it has no pod on {}", row.name)),
        Some(flags) if may_be_outdated && !flags.siblings.is_empty() => {
            Err("the manifests could not be read, and its pod in the API may be outdated".to_owned())
        }
        Some(flags) => Ok(flags),
    })
}

async fn read_manifest(backends: &Backends, row: &NodeRow, component: &str) -> Option<ControlPod> {
    let args = briefly(backends.ssh_hosts_of(row)?.read_static_pod_args(row, component)).await.ok()?;
    Some(ControlPod { node: Some(row.name.clone()), args, ..ControlPod::default() })
}
