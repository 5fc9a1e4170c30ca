//! Exports a cluster for simulation, using only list requests and keeping only the fields that scheduling and
//! maintenance need.
//!
//! An export cannot contain secrets, environment variables or command lines, because no field mask includes
//! them. Secrets and ConfigMaps are never read. To add a kind, add an entry to `SOURCES`.

mod field_mask;

pub use field_mask::FieldMask;

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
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
    /// The path below the API version, if it is not the lowercase plural of `kind`.
    resource: Option<&'static str>,
    /// The fields to keep in addition to `metadata`, in `FieldMask` syntax. `PODS` is a placeholder for the
    /// pod spec.
    fields: &'static str,
}

const fn source(label: &'static str, api_version: &'static str, kind: &'static str) -> ListSource {
    ListSource { label, api_version, kind, resource: None, fields: "" }
}

const METADATA_FIELDS: &str = "metadata(name namespace labels annotations creationTimestamp deletionTimestamp \
                        deletionGracePeriodSeconds finalizers ownerReferences(apiVersion kind name controller))";
const POD_SPEC_FIELDS: &str = "spec(containers(name image ports(containerPort hostPort protocol) resources(requests)) \
                    initContainers(name image restartPolicy ports(containerPort hostPort protocol) resources(requests)) \
                    resources(requests) overhead nodeName nodeSelector affinity \
                    tolerations topologySpreadConstraints priorityClassName hostNetwork restartPolicy schedulerName \
                    terminationGracePeriodSeconds resourceClaims(name) \
                    volumes(name emptyDir(medium) persistentVolumeClaim(claimName) ephemeral(none)))";

/// The source for pods.
pub const POD_SOURCE: ListSource = source("pods", "v1", "Pod").keep(
    "PODS status(phase reason startTime conditions(type status reason lastTransitionTime) \
     containerStatuses(name ready started restartCount state(running waiting(reason) \
     terminated(reason exitCode finishedAt)) lastState(terminated(reason exitCode finishedAt))))",
);

/// The source for the `Killing` Events of pods.
pub const EVENT_SOURCE: ListSource = source("pod events", "v1", "Event")
    .at("events?fieldSelector=reason%3DKilling")
    .keep("involvedObject(kind namespace name) lastTimestamp eventTime");

/// The sources for all other kinds, in the order they are written.
pub const SOURCES: &[ListSource] = &[
    source("CustomResourceDefinitions", "apiextensions.k8s.io/v1", "CustomResourceDefinition").keep(
        "spec(group scope names(plural singular kind listKind shortNames categories) versions(name \
         served storage subresources(status scale(specReplicasPath statusReplicasPath))))",
    ),
    source("nodes", "v1", "Node").keep(
        "spec(taints(key value effect timeAdded) unschedulable) status(capacity allocatable \
         conditions(type status reason lastHeartbeatTime lastTransitionTime) nodeInfo(architecture \
         operatingSystem kernelVersion osImage containerRuntimeVersion kubeletVersion))",
    ),
    source("CSI nodes", "storage.k8s.io/v1", "CSINode").keep("spec(drivers(name allocatable topologyKeys))"),
    source("namespaces", "v1", "Namespace").keep("status(phase)"),
    source("PriorityClasses", "scheduling.k8s.io/v1", "PriorityClass")
        .keep("value globalDefault preemptionPolicy"),
    source("StorageClasses", "storage.k8s.io/v1", "StorageClass")
        .keep("provisioner reclaimPolicy volumeBindingMode allowVolumeExpansion allowedTopologies"),
    source("PersistentVolumes", "v1", "PersistentVolume").keep(
        "spec(capacity accessModes storageClassName persistentVolumeReclaimPolicy claimRef(namespace \
         name) nodeAffinity csi(driver) local(none) awsElasticBlockStore(none) azureDisk(none) \
         cinder(none) gcePersistentDisk(none) vsphereVolume(none)) status(phase)",
    ),
    source("PersistentVolumeClaims", "v1", "PersistentVolumeClaim").keep(
        "spec(accessModes storageClassName volumeName resources(requests)) status(phase capacity \
         accessModes)",
    ),
    // Pods are captured without their limits, so quotas on those are left out.
source("ResourceQuotas", "v1", "ResourceQuota").keep("spec(hard(pods count/pods cpu memory requests.cpu requests.memory) \
         scopes scopeSelector(none))"), source("Services", "v1", "Service").keep("spec(type selector ports(name port protocol targetPort))"),
    source("Deployments", "apps/v1", "Deployment").keep(
        "spec(replicas selector strategy minReadySeconds paused revisionHistoryLimit \
         template(metadata(labels annotations) PODS))",
    ),
    source("ReplicaSets", "apps/v1", "ReplicaSet").keep(
        "spec(replicas selector minReadySeconds template(metadata(labels annotations) PODS)) \
         status(replicas)",
    ),
    source("StatefulSets", "apps/v1", "StatefulSet").keep(
        "spec(replicas selector serviceName podManagementPolicy updateStrategy minReadySeconds ordinals \
         volumeClaimTemplates(metadata(name) spec(accessModes storageClassName resources(requests))) \
         template(metadata(labels annotations) PODS)) status(updateRevision)",
    ),
    source("DaemonSets", "apps/v1", "DaemonSet")
        .keep("spec(selector updateStrategy minReadySeconds template(metadata(labels annotations) PODS))"),
    source("Jobs", "batch/v1", "Job").keep(
        "spec(completions parallelism backoffLimit backoffLimitPerIndex completionMode suspend selector podReplacementPolicy \
         podFailurePolicy template(metadata(labels annotations) PODS)) status(active ready succeeded \
         failed startTime completionTime conditions(type status reason lastTransitionTime))",
    ),
    source("CronJobs", "batch/v1", "CronJob").keep(
        "spec(schedule timeZone suspend concurrencyPolicy jobTemplate(spec(template(metadata(labels) \
         PODS)))) status(lastScheduleTime lastSuccessfulTime)",
    ),
    source("PodDisruptionBudgets", "policy/v1", "PodDisruptionBudget")
        .keep("spec(minAvailable maxUnavailable selector unhealthyPodEvictionPolicy)"),
    source("HorizontalPodAutoscalers", "autoscaling/v2", "HorizontalPodAutoscaler")
        .keep("spec(minReplicas maxReplicas scaleTargetRef)"),
    source("Leases", "coordination.k8s.io/v1", "Lease")
        .at("namespaces/kube-system/leases")
        .keep("spec(holderIdentity leaseDurationSeconds acquireTime renewTime leaseTransitions)"),
    source("validating webhooks", "admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
        .keep(WEBHOOK_FIELDS),
    source("mutating webhooks", "admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration")
        .keep(WEBHOOK_FIELDS),
];

const WEBHOOK_FIELDS: &str = "webhooks(name rules failurePolicy namespaceSelector objectSelector matchConditions(name) \
                        timeoutSeconds sideEffects admissionReviewVersions clientConfig(service(namespace name port)))";

/// The annotations that scheduling and maintenance use. An entry that ends in `/` is a prefix.
const ALLOWED_ANNOTATIONS: [&str; 32] = [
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
    "karpenter.sh/do-not-evict",
    "batch.kubernetes.io/job-index-failure-count",
    "cluster.x-k8s.io/paused",
    "weave.works/kured-reboot-in-progress",
    "weave.works/kured-most-recent-reboot-needed",
    "kured.dev/kured-reboot-in-progress",
    "kops.k8s.io/needs-update",
    "kubeone.io/upgrade-in-progress",
    "machineconfiguration.openshift.io/state",
    "machineconfiguration.openshift.io/currentConfig",
    "machineconfiguration.openshift.io/desiredConfig",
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
    const fn at(self, resource: &'static str) -> Self {
        Self { resource: Some(resource), ..self }
    }

    const fn keep(self, fields: &'static str) -> Self {
        Self { fields, ..self }
    }

    fn field_mask(&self) -> FieldMask {
        FieldMask::parse(&format!("{METADATA_FIELDS} {}", self.fields.replace("PODS", POD_SPEC_FIELDS)))
    }

    fn path(&self) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };
        let plural = self.kind.to_lowercase() + if self.kind.ends_with('s') { "es" } else { "s" };
        format!("/{root}/{}/{}", self.api_version, self.resource.unwrap_or(&plural))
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
    /// Lists all objects of a kind in pages and passes each to `sink`. A kind that the server does not serve
    /// yields nothing.
    pub async fn extract(&self, source: &ListSource, sink: &mut (dyn FnMut(Extracted) + Send)) -> Result<()> {
        let mask = source.field_mask().into_list_mask();
        let mut token = String::new();
        let mut limit = PAGE_SIZE;
        loop {
            let mut request = ApiRequest::list("list", source.path())
                .query_if_set("limit", limit)
                .query_if_set("continue", &token);
            request.target = source.label.to_owned();

            let request = if limit.is_empty() { request.unpaginated() } else { request };
            let response = match self.inner.execute(&request).await {
                Ok(response) => response,
                Err(error) if error.kind == FailureKind::NotFound => return Ok(()),
                Err(error) if error.kind == FailureKind::Gone && !token.is_empty() => {
                    sink(Extracted::Restart);
                    token = String::new();
                    limit = "";
                    continue;
                }
                Err(error) => return Err(error),
            };

            let page = mask.deserialize(&mut serde_json::Deserializer::from_slice(&response.body));
            let mut page = page.map_err(|error| request.unexpected("invalid response").because(error))?;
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
        use crate::kube::client::testing::{error_response, mock_cluster};
        let (api, _) = mock_cluster(|_| async { error_response(400, "BadRequest", "no") });
        let error = api.extract(&EVENT_SOURCE, &mut drop).await.unwrap_err();
        assert_eq!(error.to_failure().message, "could not list pod events");
        assert_eq!(EVENT_SOURCE.label(), "pod events");
    }
}
