//! Creates, reads and deletes host pods: the privileged pods through which runs reach hosts without SSH.

use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::host::{HOST_POD_LABEL, HOST_POD_PREFIX};
use pitstop_domain::{Change, FailureKind, NodeName, Permit, PodKey, TemporaryChange, cmd};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// The name of a host pod's only container.
pub(in crate::kube) const CONTAINER: &str = "host";
const CREATE: &str = "create a host pod in namespace";
/// The verbs and subresources of `pods` that a dry run does not exercise. Since Kubernetes 1.35, an exec over
/// a WebSocket requires `create` as well as `get`.
const PERMISSIONS: [(&str, &str); 3] = [("get", "exec"), ("create", "exec"), ("delete", "")];
/// The waiting reasons of a container that will not start without intervention.
const START_ERRORS: [&str; 7] = [
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
    "CrashLoopBackOff",
];

/// The configurable parts of a host pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPodOptions {
    /// An image that contains `sleep` and `nsenter`.
    pub image: String,
    pub namespace: String,
}

impl Default for HostPodOptions {
    fn default() -> Self {
        Self { image: "docker.io/library/busybox:1.37.0".to_owned(), namespace: "kube-system".to_owned() }
    }
}

/// The state of a host pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPodStatus {
    pub key: PodKey,
    pub is_running: bool,
    /// Whether the pod has finished or is being deleted.
    pub has_ended: bool,
    /// Whether its container failed to start in a way that waiting is unlikely to fix.
    pub is_stuck: bool,
    /// Whether the kubelet rejected it because the node runs its maximum number of pods.
    pub is_node_full: bool,
    /// The phase, or the reason and message that the kubelet gives for it.
    pub detail: String,
}

/// Identifies a host pod and the run that uses it.
#[derive(Debug, Clone, Copy)]
pub struct HostPodIdentity<'a> {
    pub node: &'a NodeName,
    pub name: &'a str,
    pub run: &'a str,
    /// The value of [`Self::OWNER_LABEL`].
    pub owner: &'a str,
}

impl HostPodIdentity<'_> {
    /// The label that is the same on all pods of a run, including those of a roll's node runs.
    pub const OWNER_LABEL: &'static str = "pitstop.dev/owner";
}

impl HostPodStatus {
    fn parse(pod: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &pod["metadata"];
        let status = &pod["status"];
        let phase = text(&status["phase"]);
        let state = &status["containerStatuses"][0]["state"];
        let source = if status["reason"].is_string() { status } else { &state["waiting"] };
        let reason = text(&source["reason"]);

        let message = text(&source["message"]);
        let field = |name: &str| metadata[name].as_str().unwrap_or_default();
        Self {
            key: PodKey {
                namespace: field("namespace").into(),
                name: field("name").into(),
                uid: field("uid").into(),
            },
            is_running: phase == "Running" && state["running"].is_object(),
            has_ended: matches!(phase.as_str(), "Succeeded" | "Failed")
                || metadata["deletionTimestamp"].is_string(),
            is_stuck: START_ERRORS.contains(&reason.as_str()),
            is_node_full: reason == "OutOfpods",
            detail: sanitize(&match (reason.is_empty(), message.is_empty()) {
                (true, _) => phase,
                (false, true) => reason,
                (false, false) => format!("{reason} ({message})"),
            }),
        }
    }
}

impl HostPodOptions {
    /// Builds a pod that only sleeps, so that restarting it, as the kubelet does after a reboot, has no
    /// effect. The kubelet ends it after `lifetime`, even if pitstop was killed.
    fn manifest(&self, identity: HostPodIdentity<'_>, lifetime: Duration) -> Value {
        let HostPodIdentity { node, name, run, owner } = identity;
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": name,
                "namespace": self.namespace,
                "labels": {
                    HOST_POD_LABEL: "true",
                    HostPodIdentity::OWNER_LABEL: owner,
                    "app.kubernetes.io/managed-by": "pitstop",
                },
                "annotations": {"pitstop.dev/run": run},
            },
            "spec": {
                "nodeName": node.as_str(),
                "hostPID": true,
                "hostNetwork": true,
                "tolerations": [{"operator": "Exists"}],
                // A patch or an upgrade may restart the container runtime while the pod is in use.
                "restartPolicy": "Always",
                "activeDeadlineSeconds": lifetime.as_secs(),
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "containers": [{
                    "name": CONTAINER,
                    "image": self.image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["sleep", lifetime.as_secs().to_string()],
                    "securityContext": {"privileged": true, "runAsUser": 0},
                }],
            },
        })
    }

    /// Adds the fix to a refusal to create the pod.
    fn explain(&self, error: Error) -> Error {
        let namespace = &self.namespace;
        let other = "set namespace in [cluster.CONTEXT.hosts] to";
        match error.kind {
            FailureKind::Refused if error.message.contains("violates PodSecurity") => {
                let label = "pod-security.kubernetes.io/enforce=privileged";
                let command = cmd!("kubectl label namespace {} {} --overwrite", namespace, label);
                error.hint(format!("{other} one that allows privileged pods, or run {command}"))
            }
            FailureKind::Refused if error.message.contains("exceeded quota") => {
                error.hint(format!("raise the ResourceQuota, or {other} one with free quota"))
            }
            FailureKind::Refused => error.hint(format!(
                "exempt host pods from this policy, or {other} one that allows privileged pods"
            )),
            FailureKind::NotFound => error.hint(format!("create the namespace, or {other} an existing one")),
            FailureKind::Forbidden => error.hint(self.role_hint()),
            _ => error,
        }
    }

    fn role_hint(&self) -> String {
        format!("bind the Role pitstop-host-access (rbac.yaml) in namespace {}", self.namespace)
    }
}

/// Sets the resources that `refusal` demands, as in `failed quota: NAME: must specify limits.cpu for: host`.
/// Returns whether that changed the pod.
///
/// The pod has none otherwise, because a full node rejects any request, and limits also apply to the commands
/// that it runs.
fn add_required_resources(manifest: &mut Value, refusal: &str) -> bool {
    let Some((_, required)) =
        refusal.split_once("failed quota: ").and_then(|(_, rest)| rest.split_once("must specify "))
    else {
        return false;
    };

    let resources = &mut manifest["spec"]["containers"][0]["resources"];
    let before = resources.clone();
    for (name, request, limit) in [("cpu", "1m", "500m"), ("memory", "8Mi", "512Mi")] {
        resources["requests"][name] = request.into();
        if required.contains(&format!("limits.{name}")) {
            resources["limits"][name] = limit.into();
        }
    }
    *resources != before
}

impl Cluster {
    /// Checks with a dry run and access reviews that a host pod could be created and used on `node`. Changes
    /// nothing.
    pub async fn dry_run_host_pod(&self, options: &HostPodOptions, node: &NodeName) -> Result<()> {
        let name = format!("{HOST_POD_PREFIX}dry-run");
        let identity = HostPodIdentity { node, name: &name, run: "", owner: "" };
        let manifest = options.manifest(identity, Duration::from_hours(1));
        self.submit_host_pod(options, manifest, true).await?;

        let reviews = PERMISSIONS
            .map(|(verb, subresource)| self.review_access(verb, "", "pods", subresource, &options.namespace));
        // If a review itself fails, the run finds out when it starts the pod.
        let Some(denial) =
            futures::future::join_all(reviews).await.into_iter().find_map(|review| review.ok()?)
        else {
            return Ok(());
        };

        Err(Error::new(FailureKind::Forbidden, "use a host pod in namespace", &options.namespace, denial)
            .hint(options.role_hint()))
    }

    /// Creates a host pod. A pod of the same name from an earlier attempt is replaced, because someone
    /// else could have created or modified it.
    pub async fn create_host_pod(
        &self,
        options: &HostPodOptions,
        identity: HostPodIdentity<'_>,
        lifetime: Duration,
        permit: &Permit,
    ) -> Result<HostPodStatus> {
        let namespace = options.namespace.clone();
        let name = identity.name.to_owned();
        let change = TemporaryChange::HostPod { node: identity.node.clone(), namespace, name };
        permit.check(&Change::Borrow(change.clone()))?;
        self.delete_host_pod(&change, permit).await?;
        let manifest = options.manifest(identity, lifetime);
        Ok(HostPodStatus::parse(&self.submit_host_pod(options, manifest, false).await?))
    }

    /// Submits `manifest`, adding the resources that the namespace's quotas turn out to require.
    async fn submit_host_pod(
        &self,
        options: &HostPodOptions,
        mut manifest: Value,
        is_dry_run: bool,
    ) -> Result<Value> {
        let namespace = &options.namespace;
        loop {
            let request = ApiRequest::post(CREATE, namespace, core_path(namespace, &["pods"]), &manifest);
            let request = if is_dry_run { request.query("dryRun", "All") } else { request };
            match self.fetch::<Value>(&request).await {
                Err(error) if add_required_resources(&mut manifest, &error.message) => {}
                result => return result.map_err(|error| options.explain(error)),
            }
        }
    }

    /// Fetches a host pod. Returns `None` if no pod has this name, or if that pod is not a host pod.
    pub async fn fetch_host_pod(&self, namespace: &str, name: &str) -> Result<Option<HostPodStatus>> {
        let url = core_path(namespace, &["pods", name]);
        let pod: Option<Value> = self.get_opt("read host pod", format!("{namespace}/{name}"), url).await?;
        let is_host_pod = |pod: &Value| crate::kube::pod_row(pod).is_some_and(|row| row.is_host_pod());
        Ok(pod.filter(is_host_pod).as_ref().map(HostPodStatus::parse))
    }

    /// Deletes the host pod of `change` if it exists, without waiting for its kubelet, which may be down.
    /// Never deletes any other kind of pod, whatever a journal claims.
    pub async fn delete_host_pod(&self, change: &TemporaryChange, permit: &Permit) -> Result<()> {
        permit.check(&Change::Return(change.clone()))?;
        let TemporaryChange::HostPod { namespace, name, .. } = change else { return Ok(()) };
        let Some(HostPodStatus { key, .. }) = self.fetch_host_pod(namespace, name).await? else {
            return Ok(());
        };

        let body = json!({
            "apiVersion": "v1",
            "kind": "DeleteOptions",
            "gracePeriodSeconds": 0,
            "preconditions": {"uid": key.uid.as_str()},
        });

        let request =
            ApiRequest::delete("delete host pod", &key, core_path(namespace, &["pods", name]), &body);
        ignore_not_found(self.inner.execute(&request).await).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_why_a_pod_does_not_start() {
        let parse = |status: Value| HostPodStatus::parse(&json!({"status": status}));
        let waiting = |reason: &str| {
            let state = json!({"waiting": {"reason": reason, "message": "busybox"}});
            parse(json!({"phase": "Pending", "containerStatuses": [{"state": state}]}))
        };
        assert!(!waiting("ContainerCreating").is_stuck && !waiting("ErrImagePull").is_stuck);
        assert!(waiting("ImagePullBackOff").is_stuck);
        assert_eq!(waiting("ImagePullBackOff").detail, "ImagePullBackOff (busybox)");

        let rejected = parse(json!({"phase": "Failed", "reason": "OutOfpods"}));
        assert!(
            rejected.has_ended
                && rejected.is_node_full
                && !rejected.is_running
                && rejected.detail == "OutOfpods"
        );
    }
}
