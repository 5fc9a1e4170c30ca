//! The feature gates that Kubernetes has removed. A component that is given one does not start.
//!
//! Sources: the gates that each release from 1.28 to 1.37 defines, and the release announcement and the reference of
//! 1.38. Those may omit some of 1.38.

use crate::base::version::Version;

/// The first minor version without the gates.
const REMOVED: [(u32, &str); 10] = [
    (
        29,
        "CSIMigrationvSphere CronJobTimeZone DownwardAPIHugePages GRPCContainerProbe \
         JobMutableNodeSchedulingDirectives JobTrackingWithFinalizers LegacyServiceAccountTokenNoAutoGeneration \
         MultiCIDRRangeAllocator OpenAPIV3 ProbeTerminationGracePeriod RetroactiveDefaultStorageClass \
         SeccompDefault TopologyManager",
    ),
    (
        30,
        "APISelfSubjectReview CSIMigrationAzureFile ExpandedDNSConfig ExperimentalHostUserNamespaceDefaulting \
         IPTablesOwnershipCleanup KubeletPodResources KubeletPodResourcesGetAllocatable \
         LegacyServiceAccountTokenTracking MinimizeIPTablesRestore ProxyTerminatingEndpoints RemoveSelfLink \
         SecurityContextDeny",
    ),
    (
        31,
        "APIPriorityAndFairness CSIMigrationRBD CSINodeExpandSecret ConsistentHTTPGetHandlers \
         CustomResourceValidationExpressions DefaultHostNetworkHostPortsInPodTemplates InTreePluginAWSUnregister \
         InTreePluginAzureDiskUnregister InTreePluginAzureFileUnregister InTreePluginGCEUnregister \
         InTreePluginOpenStackUnregister InTreePluginRBDUnregister InTreePluginvSphereUnregister JobReadyPods \
         ReadWriteOncePod ServiceNodePortStaticSubrange SkipReadOnlyValidationGCE",
    ),
    (
        32,
        "CloudDualStackNodeIPs DRAControlPlaneController HPAContainerMetrics KMSv2 KMSv2KDF \
         LegacyServiceAccountTokenCleanUp MinDomainsInPodTopologySpread NewVolumeManagerReconstruction \
         NodeOutOfServiceVolumeDetach PodHostIPs ServerSideApply ServerSideFieldValidation \
         StableLoadBalancerNodeSet ValidatingAdmissionPolicy ZeroLimitedNominalConcurrencyShares",
    ),
    (
        33,
        "APIListChunking AdmissionWebhookMatchConditions AggregatedDiscoveryEndpoint AppArmor AppArmorFields \
         CPUManager DisableCloudProviders DisableKubeletCloudCredentialProviders EfficientWatchResumption \
         JobPodFailurePolicy KubeProxyDrainingTerminatingNodes PDBUnhealthyPodEvictionPolicy \
         PersistentVolumeLastPhaseTransitionTime RemainingItemCount VolumeCapacityPriority WatchBookmark",
    ),
    (
        34,
        "DevicePluginCDIDevices ElasticIndexedJob LegacySidecarContainers PodDisruptionConditions \
         StatefulSetStartOrdinal",
    ),
    (
        35,
        "AllowServiceLBStatusOnNonLB ComponentSLIs CronJobsScheduledAnnotation LoadBalancerIPMode PodIndexLabel \
         ProbeHostPodSecurityStandards SizeMemoryBackedVolumes StatefulSetAutoDeletePVC \
         StrictCostEnforcementForVAP StrictCostEnforcementForWebhooks UserNamespacesPodSecurityStandards",
    ),
    (
        36,
        "CSIMigrationPortworx HonorPVReclaimPolicy InPlacePodVerticalScalingAllocatedStatus \
         InTreePluginPortworxUnregister MemoryManager ServiceTrafficDistribution \
         StructuredAuthorizationConfiguration TopologyAwareHints WatchFromStorageWithoutResourceVersion",
    ),
    (
        37,
        "APIServerTracing AnonymousAuthConfigurableEndpoints AnyVolumeDataSource AuthorizeNodeWithSelectors \
         AuthorizeWithSelectors BtreeWatchCache ConsistentListFromCache GangScheduling JobBackoffLimitPerIndex \
         JobPodReplacementPolicy JobSuccessPolicy LogarithmicScaleDown OrderedNamespaceDeletion \
         PodLifecycleSleepAction PodLifecycleSleepActionAllowZero PreventStaticPodAPIReferences \
         RelaxedDNSSearchValidation ResilientWatchCacheInitialization RetryGenerateName RuntimeClassInImageCriAPI \
         SchedulerQueueingHints SidecarContainers StreamingCollectionEncodingToJSON \
         StreamingCollectionEncodingToProtobuf StructuredAuthenticationConfiguration WorkloadAwarePreemption",
    ),
    (
        38,
        "CRDValidationRatcheting CustomResourceFieldSelectors DynamicResourceAllocation ExecProbeTimeout \
         KubeletTracing MatchLabelKeysInPodAffinity NodeSwap PodGroupPreemptionPolicy PodSchedulingReadiness \
         RelaxedEnvironmentVariableValidation SeparateTaintEvictionController SupplementalGroupsPolicy \
         SystemdWatchdog WinDSR WinOverlay",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovedGate {
    pub name: &'static str,
    pub minor: u32,
}

impl RemovedGate {
    /// Returns the removed gates among `settings`, such as `NodeSwap=true,Other=false`.
    pub fn find_all(settings: &str) -> Vec<Self> {
        let find = |word: &str| {
            REMOVED.iter().find_map(|(minor, names)| {
                let name = names.split_whitespace().find(|name| *name == word)?;
                Some(Self { name, minor: *minor })
            })
        };
        settings.split(|ch: char| !ch.is_ascii_alphanumeric()).filter_map(find).collect()
    }

    /// Describes the problem if version `to` of `component` rejects the gate.
    pub fn obstacle(self, component: &str, to: Version) -> Option<String> {
        let Self { name, minor } = self;
        (minor <= to.minor).then(|| {
            format!(
                "sets the feature gate {name}, which prevents {component} 1.{minor} or later from starting"
            )
        })
    }
}
