{{/* The rules that the runner's roles and the users' roles share. */}}

{{- define "pitstop.rules.read" }}
  - apiGroups: [""]
    resources: ["nodes", "pods", "events", "services", "persistentvolumes", "persistentvolumeclaims"]
    verbs: ["get", "list", "watch"]
  # the annotation that pauses rolls, and whether the objects that a replacement pod references still exist
  - apiGroups: [""]
    resources: ["namespaces", "serviceaccounts", "replicationcontrollers"]
    verbs: ["get"]
  - apiGroups: ["node.k8s.io"]
    resources: ["runtimeclasses"]
    verbs: ["get"]
  # whether a replacement pod, or the extra pod of a remedy, fits its quota
  - apiGroups: [""]
    resources: ["resourcequotas"]
    verbs: ["list"]
  # capture, rehearse, compare, and affinity rules that select namespaces
  - apiGroups: [""]
    resources: ["namespaces"]
    verbs: ["list"]
  - apiGroups: ["apps"]
    resources: ["daemonsets", "deployments", "replicasets", "statefulsets"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["apps"]
    resources: ["deployments/scale", "replicasets/scale", "statefulsets/scale"]
    verbs: ["get"]
  # the replica count of custom workloads; without it, a run expects as many pods as they had before
  - apiGroups: ["*"]
    resources: ["*/scale"]
    verbs: ["get"]
  - apiGroups: ["batch"]
    resources: ["jobs", "cronjobs"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["policy"]
    resources: ["poddisruptionbudgets"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["get", "list", "watch"]
  # whether the cluster can grow, and whether a node is coming; without these two rules, no forecast counts on a new node
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["cluster-autoscaler-status"]
    verbs: ["get", "list"]
  - apiGroups: ["karpenter.sh"]
    resources: ["nodepools", "nodeclaims"]
    verbs: ["list"]
  # kubelet heartbeats, control-plane leader election, the maintenance lock and the leases of other maintenance tools
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["get", "list", "watch"]
  # runs started on other machines and the live state of a detached run, which are stored in the namespace of the maintenance lock
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop", "pitstop-status"]
    verbs: ["get"]
  # kubeadm's settings, which an upgrade checks and a control-plane backup includes
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["kubeadm-config", "kubelet-config"]
    verbs: ["get"]
  # requests for APIs that an upgrade would remove; without this rule, the removed-apis check is skipped
  - nonResourceURLs: ["/metrics"]
    verbs: ["get"]
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["storage.k8s.io"]
    resources: ["volumeattachments", "storageclasses", "csinodes"]
    verbs: ["get", "list", "watch"]
  # the last line of a failing pod's log; remove this rule if logs are confidential
  - apiGroups: [""]
    resources: ["pods/log"]
    verbs: ["get"]
  - apiGroups: ["scheduling.k8s.io"]
    resources: ["priorityclasses"]
    verbs: ["get", "list", "watch"]
  # identifies the pods that serve admission webhooks, which a drain evicts after the others
  - apiGroups: ["admissionregistration.k8s.io"]
    resources: ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"]
    verbs: ["get", "list"]
  # whether a policy judges the edit of a PDB, so that a remedy without one is safer
  - apiGroups: ["admissionregistration.k8s.io"]
    resources: ["validatingadmissionpolicies", "validatingadmissionpolicybindings"]
    verbs: ["list"]
  # detects other node maintenance tools, if they are installed
  - apiGroups: ["upgrade.cattle.io"]
    resources: ["plans"]
    verbs: ["get", "list"]
  - apiGroups: ["cluster.x-k8s.io"]
    resources: ["machines"]
    verbs: ["get", "list"]
  - apiGroups: ["nodemaintenance.medik8s.io"]
    resources: ["nodemaintenances"]
    verbs: ["get", "list"]
{{- end }}

{{- define "pitstop.rules.service" }}
  # cordon and uncordon, with an annotation that records who, when and why
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["patch"]
  # Events and the conditions MaintenanceInProgress and Drained on the node; runs work without these two rules
  - apiGroups: [""]
    resources: ["events"]
    verbs: ["create"]
  - apiGroups: [""]
    resources: ["nodes/status"]
    verbs: ["patch"]
  # drain
  - apiGroups: [""]
    resources: ["pods/eviction"]
    verbs: ["create"]
{{- end }}

{{- define "pitstop.rules.lock" }}
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["create"]
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    resourceNames: ["pitstop"]
    verbs: ["get", "update", "patch"]
  # without these two rules, a run can be resumed only on the machine where it was started
  - apiGroups: [""]
    resources: ["configmaps"]
    verbs: ["create"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop"]
    verbs: ["get", "patch"]
  # the live state of a detached run, and the commands that attached users send to it
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop-status"]
    verbs: ["get", "patch"]
{{- end }}

{{- define "pitstop.rules.hostPods" }}
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["create", "get", "delete"]
  # since Kubernetes 1.35, WebSocket connections require both verbs
  - apiGroups: [""]
    resources: ["pods/exec"]
    verbs: ["get", "create"]
{{- end }}

{{- define "pitstop.rules.etcd" }}
  # connections to etcd
  - apiGroups: [""]
    resources: ["pods/portforward"]
    verbs: ["get", "create"]
{{- end }}

{{- define "pitstop.rules.jobConfig" }}
  # the copy of the configuration that all pods of one Job use, and the record of an alarm about a Job
  - apiGroups: [""]
    resources: ["configmaps"]
    verbs: ["get", "create"]
{{- end }}

{{- define "pitstop.rules.watchdog" }}
  # marks the pod of a lost runner as failed
  - apiGroups: [""]
    resources: ["pods/status"]
    verbs: ["patch"]
{{- end }}

{{- define "pitstop.rules.detach" }}
  # the Job's template, the Job, and the reason if its pod does not start
  - apiGroups: ["batch"]
    resources: ["cronjobs"]
    verbs: ["get", "list"]
  - apiGroups: ["batch"]
    resources: ["jobs"]
    verbs: ["create", "get", "delete"]
  - apiGroups: [""]
    resources: ["pods", "events"]
    verbs: ["list"]
  - apiGroups: [""]
    resources: ["pods/log"]
    verbs: ["get"]
{{- end }}

{{- define "pitstop.rules.restart" }}
  # lets --surge restart a Deployment whose count it cannot raise, and return replicas to its field manager
  - apiGroups: ["apps"]
    resources: ["deployments"]
    verbs: ["patch"]
{{- end }}

{{- define "pitstop.rules.surge" }}
  # --surge and the remedy surge; remove these two rules to forbid both
  - apiGroups: ["apps"]
    resources: ["deployments/scale", "replicasets/scale"]
    verbs: ["patch"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["patch"]
{{- end }}
