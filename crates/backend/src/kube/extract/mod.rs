//! Exports a cluster for simulation, using only list requests and keeping only the fields that scheduling and
//! maintenance need.
//!
//! An export cannot contain secrets, environment variables or command lines, because no field mask includes them.
//! Secrets and ConfigMaps are never read. To add a kind, add an entry to `SOURCES`.

mod field_mask;

pub use field_mask::FieldMask;

use super::Cluster;
use super::request::ApiRequest;
use crate::Error;
use pitstop_domain::FailureKind;
use serde::de::DeserializeSeed;
use serde_json::Value;

const PAGE_SIZE: &str = "500";

/// A resource kind to export.
#[derive(Debug, Clone, Copy)]
pub struct ListSource {
    label: &'static str,
    /// The `apiVersion` of the objects.
    pub api_version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
    /// The fields to keep in addition to `metadata`, in `FieldMask` syntax. `PODS` is a placeholder for the pod spec.
    fields: &'static str,
}

const fn list_source(
    label: &'static str,
    api_version: &'static str,
    kind: &'static str,
    plural: &'static str,
    fields: &'static str,
) -> ListSource {
    ListSource { label, api_version, kind, plural, fields }
}

const METADATA_FIELDS: &str = "metadata(name namespace labels annotations creationTimestamp deletionTimestamp \
                        deletionGracePeriodSeconds finalizers ownerReferences(apiVersion kind name controller))";
const POD_SPEC_FIELDS: &str = "spec(containers(name image ports(containerPort hostPort protocol) resources(requests)) \
                    initContainers(name image restartPolicy resources(requests)) overhead nodeName nodeSelector affinity \
                    tolerations topologySpreadConstraints priorityClassName hostNetwork restartPolicy schedulerName \
                    terminationGracePeriodSeconds resourceClaims(name) \
                    volumes(name emptyDir(medium) persistentVolumeClaim(claimName) ephemeral(none)))";

/// The source for pods.
pub const POD_SOURCE: ListSource = list_source(
    "pods",
    "v1",
    "Pod",
    "pods",
    "PODS status(phase reason startTime conditions(type status reason lastTransitionTime) \
     containerStatuses(name ready started restartCount state(running waiting(reason) terminated(reason exitCode finishedAt)) \
     lastState(terminated(reason exitCode finishedAt))))",
);

/// The source for the `Killing` Events of pods.
pub const EVENT_SOURCE: ListSource = list_source(
    "pod events",
    "v1",
    "Event",
    "events?fieldSelector=reason%3DKilling",
    "involvedObject(kind namespace name) lastTimestamp eventTime",
);

/// The sources for all other kinds, in the order they are written.
pub const SOURCES: &[ListSource] = &[
    list_source(
        "CustomResourceDefinitions",
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "customresourcedefinitions",
        "spec(group scope names(plural singular kind listKind shortNames categories) \
         versions(name served storage subresources(status scale(specReplicasPath statusReplicasPath))))",
    ),
    list_source(
        "nodes",
        "v1",
        "Node",
        "nodes",
        "spec(taints(key value effect timeAdded) unschedulable) status(capacity allocatable \
         conditions(type status reason lastHeartbeatTime lastTransitionTime) \
         nodeInfo(architecture operatingSystem kernelVersion osImage containerRuntimeVersion kubeletVersion))",
    ),
    list_source(
        "CSI nodes",
        "storage.k8s.io/v1",
        "CSINode",
        "csinodes",
        "spec(drivers(name allocatable topologyKeys))",
    ),
    list_source("namespaces", "v1", "Namespace", "namespaces", "status(phase)"),
    list_source(
        "PriorityClasses",
        "scheduling.k8s.io/v1",
        "PriorityClass",
        "priorityclasses",
        "value globalDefault preemptionPolicy",
    ),
    list_source(
        "StorageClasses",
        "storage.k8s.io/v1",
        "StorageClass",
        "storageclasses",
        "provisioner reclaimPolicy volumeBindingMode allowVolumeExpansion allowedTopologies",
    ),
    list_source(
        "PersistentVolumes",
        "v1",
        "PersistentVolume",
        "persistentvolumes",
        "spec(capacity accessModes storageClassName persistentVolumeReclaimPolicy claimRef(namespace name) nodeAffinity \
         csi(driver) local(none) awsElasticBlockStore(none) azureDisk(none) cinder(none) gcePersistentDisk(none) \
         vsphereVolume(none)) status(phase)",
    ),
    list_source(
        "PersistentVolumeClaims",
        "v1",
        "PersistentVolumeClaim",
        "persistentvolumeclaims",
        "spec(accessModes storageClassName volumeName resources(requests)) status(phase capacity accessModes)",
    ),
    list_source(
        "Services",
        "v1",
        "Service",
        "services",
        "spec(type selector ports(name port protocol targetPort))",
    ),
    list_source(
        "Deployments",
        "apps/v1",
        "Deployment",
        "deployments",
        "spec(replicas selector strategy minReadySeconds paused revisionHistoryLimit template(metadata(labels annotations) PODS))",
    ),
    list_source(
        "ReplicaSets",
        "apps/v1",
        "ReplicaSet",
        "replicasets",
        "spec(replicas selector minReadySeconds template(metadata(labels annotations) PODS)) status(replicas)",
    ),
    list_source(
        "StatefulSets",
        "apps/v1",
        "StatefulSet",
        "statefulsets",
        "spec(replicas selector serviceName podManagementPolicy updateStrategy minReadySeconds ordinals \
         volumeClaimTemplates(metadata(name) spec(accessModes storageClassName resources(requests))) \
         template(metadata(labels annotations) PODS)) status(updateRevision)",
    ),
    list_source(
        "DaemonSets",
        "apps/v1",
        "DaemonSet",
        "daemonsets",
        "spec(selector updateStrategy minReadySeconds template(metadata(labels annotations) PODS))",
    ),
    list_source(
        "Jobs",
        "batch/v1",
        "Job",
        "jobs",
        "spec(completions parallelism backoffLimit completionMode suspend selector podReplacementPolicy podFailurePolicy \
         template(metadata(labels annotations) PODS)) status(active ready succeeded failed startTime completionTime \
         conditions(type status reason lastTransitionTime))",
    ),
    list_source(
        "CronJobs",
        "batch/v1",
        "CronJob",
        "cronjobs",
        "spec(schedule timeZone suspend concurrencyPolicy jobTemplate(spec(template(metadata(labels) PODS)))) \
         status(lastScheduleTime lastSuccessfulTime)",
    ),
    list_source(
        "PodDisruptionBudgets",
        "policy/v1",
        "PodDisruptionBudget",
        "poddisruptionbudgets",
        "spec(minAvailable maxUnavailable selector unhealthyPodEvictionPolicy)",
    ),
    list_source(
        "HorizontalPodAutoscalers",
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        "horizontalpodautoscalers",
        "spec(minReplicas maxReplicas scaleTargetRef)",
    ),
    list_source(
        "Leases",
        "coordination.k8s.io/v1",
        "Lease",
        "namespaces/kube-system/leases",
        "spec(holderIdentity leaseDurationSeconds acquireTime renewTime leaseTransitions)",
    ),
    list_source(
        "validating webhooks",
        "admissionregistration.k8s.io/v1",
        "ValidatingWebhookConfiguration",
        "validatingwebhookconfigurations",
        WEBHOOK_FIELDS,
    ),
    list_source(
        "mutating webhooks",
        "admissionregistration.k8s.io/v1",
        "MutatingWebhookConfiguration",
        "mutatingwebhookconfigurations",
        WEBHOOK_FIELDS,
    ),
];

const WEBHOOK_FIELDS: &str = "webhooks(name rules failurePolicy namespaceSelector objectSelector timeoutSeconds sideEffects \
                        admissionReviewVersions clientConfig(service(namespace name port)))";

/// The annotations that scheduling and maintenance use. An entry that ends in `/` is a prefix.
const ALLOWED_ANNOTATIONS: [&str; 28] = [
    "pitstop.dev/",
    "sim.pitstop.dev/start",
    "sim.pitstop.dev/ready",
    "sim.pitstop.dev/stop",
    "sim.pitstop.dev/runs",
    "sim.pitstop.dev/crash",
    "sim.pitstop.dev/local",
    "sim.pitstop.dev/load",
    "sim.pitstop.dev/release",
    "sim.pitstop.dev/operated",
    "kubernetes.io/config.mirror",
    "deployment.kubernetes.io/revision",
    "controller.kubernetes.io/pod-deletion-cost",
    "storageclass.kubernetes.io/is-default-class",
    "cluster-autoscaler.kubernetes.io/safe-to-evict",
    "cluster-autoscaler.kubernetes.io/scale-down-disabled",
    "karpenter.sh/do-not-disrupt",
    "cluster.x-k8s.io/paused",
    "weave.works/kured-reboot-in-progress",
    "weave.works/kured-most-recent-reboot-needed",
    "kured.dev/kured-reboot-in-progress",
    "kops.k8s.io/needs-update",
    "kubeone.io/upgrade-in-progress",
    "machineconfiguration.openshift.io/state",
    "machineconfiguration.openshift.io/desiredDrain",
    "machineconfiguration.openshift.io/lastAppliedDrain",
    "nvidia.com/gpu-driver-upgrade-state",
    "talos.dev/cordoned",
];

fn is_allowed_annotation(key: &str) -> bool {
    ALLOWED_ANNOTATIONS
        .iter()
        .any(|allowed| *allowed == key || allowed.ends_with('/') && key.starts_with(allowed))
}

impl ListSource {
    fn field_mask(&self) -> FieldMask {
        FieldMask::parse(&format!("{METADATA_FIELDS} {}", self.fields.replace("PODS", POD_SPEC_FIELDS)))
    }

    fn path(&self) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };
        format!("/{root}/{}/{}", self.api_version, self.plural)
    }

    /// Returns the display name of the kind, such as `CSI nodes`.
    pub fn label(&self) -> &'static str {
        self.label
    }
}

/// An item produced while exporting a kind.
pub enum Extracted {
    Object(Value),
    /// The continue token expired and the list restarts. Discard the objects received so far.
    Restart,
}

impl Cluster {
    /// Lists all objects of a kind in pages and passes each to `sink`. A kind that the server does not serve yields
    /// nothing.
    pub async fn extract(
        &self,
        source: &ListSource,
        sink: &mut (dyn FnMut(Extracted) + Send),
    ) -> Result<(), Error> {
        let mask = source.field_mask().into_list_mask();
        let (mut token, mut is_paged) = (String::new(), true);
        loop {
            let mut request = ApiRequest::list("list", source.path());
            request.target = source.label.to_owned();
            if is_paged {
                request = request.query("limit", PAGE_SIZE);
            }
            if !token.is_empty() {
                request = request.query("continue", &token);
            }
            let response = match self.inner.execute(&request).await {
                Ok(response) => response,
                Err(error) if error.kind == FailureKind::NotFound => return Ok(()),
                Err(error) if error.kind == FailureKind::Gone && !token.is_empty() => {
                    sink(Extracted::Restart);
                    (token, is_paged) = (String::new(), false);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let page = mask.deserialize(&mut serde_json::Deserializer::from_slice(&response.body));
            let mut page = page.map_err(|error| {
                Error::new(FailureKind::Unexpected, request.op, source.label, "invalid response")
                    .because(error.to_string())
            })?;
            if let Value::Array(items) = page["items"].take() {
                for mut item in items {
                    item["apiVersion"] = source.api_version.into();
                    item["kind"] = source.kind.into();
                    sink(Extracted::Object(item));
                }
            }
            token = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if token.is_empty() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_exclude_sensitive_fields() {
        for source in SOURCES.iter().chain([&POD_SOURCE]) {
            let mask = format!("{:?}", source.field_mask());
            for field in [
                "env",
                "args",
                "command",
                "data",
                "stringData",
                "managedFields",
                "message",
                "url",
                "caBundle",
            ] {
                assert!(!mask.contains(&format!("\"{field}\"")), "{} keeps {field}", source.kind);
            }
            assert!(!["Secret", "ConfigMap"].contains(&source.kind));
        }
    }

    #[tokio::test]
    async fn errors_name_the_kind() {
        use crate::kube::testing::{error_response, mock_cluster};
        let (api, _) = mock_cluster(|_| async { error_response(400, "BadRequest", "no") });
        let error = api.extract(&EVENT_SOURCE, &mut drop).await.unwrap_err();
        assert_eq!(error.to_failure().message, "could not list pod events");
        assert_eq!(EVENT_SOURCE.label(), "pod events");
    }
}
