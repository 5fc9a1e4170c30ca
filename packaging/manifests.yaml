# The objects that the chart installs with its default values. Generated from packaging/chart by packaging/generate.
#
# The image appears in the CronJobs and in the ConfigMap. To set it everywhere, run:
#
#   sed 's,"pitstop:,"registry.example.org/pitstop:,' packaging/manifests.yaml | kubectl apply -f -
apiVersion: v1
kind: Namespace
metadata:
  name: pitstop
  labels:
    # for host pods
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pitstop
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pitstop-config
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
data:
  config.toml: |
    [cluster]
      [cluster."*"]
        [cluster."*".hosts]
          access = "pod"
          image = "pitstop:0.12.0"
          namespace = "pitstop"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-runner
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pitstop-runner
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: pitstop-runner
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
# For users of --detach. Whoever can create a Job here has the runner's permissions, including root access to every node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-detach
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-runner-lock
  namespace: kube-system
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-runner-config
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
  # the copy of the configuration that all pods of one Job use, and the record of an alarm about a Job
  - apiGroups: [""]
    resources: ["configmaps"]
    verbs: ["get", "create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-runner-etcd
  namespace: kube-system
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
  # connections to etcd
  - apiGroups: [""]
    resources: ["pods/portforward"]
    verbs: ["get", "create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-runner-hosts
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["create", "get", "delete"]
  # since Kubernetes 1.35, WebSocket connections require both verbs
  - apiGroups: [""]
    resources: ["pods/exec"]
    verbs: ["get", "create"]
  # connections to etcd
  - apiGroups: [""]
    resources: ["pods/portforward"]
    verbs: ["get", "create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-runner-watchdog
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
rules:
  # marks the pod of a lost runner as failed
  - apiGroups: [""]
    resources: ["pods/status"]
    verbs: ["patch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pitstop-runner-lock
  namespace: kube-system
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-runner-lock
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pitstop-runner-config
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-runner-config
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pitstop-runner-etcd
  namespace: kube-system
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-runner-etcd
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pitstop-runner-hosts
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-runner-hosts
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pitstop-runner-watchdog
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pitstop-runner-watchdog
subjects:
  - kind: ServiceAccount
    name: pitstop
    namespace: pitstop
---
# Starts scheduled runs. Its jobTemplate is also the template for runs that are started with --detach.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: pitstop
  namespace: pitstop
  labels:
    app.kubernetes.io/component: runner
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop
    app.kubernetes.io/version: 0.12.0
spec:
  suspend: true
  schedule: "0 2 * * *"
  timeZone: "Etc/UTC"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 900
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels:
        app.kubernetes.io/component: runner
        app.kubernetes.io/instance: pitstop
        app.kubernetes.io/name: pitstop
        app.kubernetes.io/version: 0.12.0
    spec:
      backoffLimit: 4
      ttlSecondsAfterFinished: 259200
      # The first matching rule applies. Since Kubernetes 1.28, a Job with this policy starts a successor only after its
      # predecessor has ended. On 1.27, the maintenance lock keeps them from working at the same time.
      podFailurePolicy:
        rules:
          # an eviction, a preemption or a node shutdown
          - action: Ignore
            onPodConditions:
              - {type: DisruptionTarget, status: "True"}
          # a handover to a successor
          - action: Ignore
            onExitCodes: {containerName: runner, operator: In, values: [75, 130]}
          # a finding or a stop, which a new pod would not resolve
          - action: FailJob
            onExitCodes: {containerName: runner, operator: In, values: [2, 3]}
      template:
        metadata:
          labels:
            app.kubernetes.io/component: runner
            app.kubernetes.io/instance: pitstop
            app.kubernetes.io/name: pitstop
            app.kubernetes.io/version: 0.12.0
          annotations:
            cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
            karpenter.sh/do-not-disrupt: "true"
        spec:
          restartPolicy: Never
          serviceAccountName: pitstop
          automountServiceAccountToken: true
          enableServiceLinks: false
          terminationGracePeriodSeconds: 120
          nodeSelector:
            kubernetes.io/os: linux
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          tolerations:
            - effect: NoSchedule
              key: node-role.kubernetes.io/control-plane
              operator: Exists
            - effect: NoSchedule
              key: node-role.kubernetes.io/master
              operator: Exists
          containers:
            - name: runner
              image: "pitstop:0.12.0"
              imagePullPolicy: IfNotPresent
              args: ["runner","roll","--all","--if-needed"]
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                - {name: PITSTOP_CONFIG, value: /etc/pitstop/config.toml}
                - {name: XDG_STATE_HOME, value: /state}
                # Without these, glibc keeps about 100 MB of freed memory on a large cluster.
                - {name: MALLOC_ARENA_MAX, value: "1"}
                - {name: MALLOC_MMAP_THRESHOLD_, value: "262144"}
                - name: PITSTOP_POD_NAME
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - name: PITSTOP_POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                - name: PITSTOP_NODE_NAME
                  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
                - name: PITSTOP_JOB_NAME
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
                - name: PITSTOP_JOB_UID
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}
                - {name: PITSTOP_METRICS_ADDRESS, value: ":8080"}
              ports:
                - {name: metrics, containerPort: 8080}
              resources:
                limits:
                  memory: 512Mi
                requests:
                  cpu: 50m
                  memory: 128Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              volumeMounts:
                - {name: config, mountPath: /etc/pitstop, readOnly: true}
                - {name: state, mountPath: /state}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - {name: config, configMap: {name: pitstop-config}}
            # holds an etcd snapshot until it is copied, so it has no size limit
            - {name: state, emptyDir: {}}
            - {name: tmp, emptyDir: {}}
---
# Replaces a runner that was lost with its node, and reports a run that has no runner.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: pitstop-watchdog
  namespace: pitstop
  labels:
    app.kubernetes.io/component: watchdog
    app.kubernetes.io/instance: pitstop
    app.kubernetes.io/name: pitstop-watchdog
    app.kubernetes.io/version: 0.12.0
spec:
  schedule: "*/5 * * * *"
  # Its own pod can be lost with a node, too.
  concurrencyPolicy: Replace
  startingDeadlineSeconds: 240
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels:
        app.kubernetes.io/component: watchdog
        app.kubernetes.io/instance: pitstop
        app.kubernetes.io/name: pitstop-watchdog
        app.kubernetes.io/version: 0.12.0
    spec:
      backoffLimit: 0
      # One failure, such as during an API outage, must not raise an alert for failed Jobs.
      ttlSecondsAfterFinished: 600
      template:
        metadata:
          labels:
            app.kubernetes.io/component: runner
            app.kubernetes.io/instance: pitstop
            app.kubernetes.io/name: pitstop
            app.kubernetes.io/version: 0.12.0
            pitstop.dev/watchdog: "true"
          annotations:
            cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
            karpenter.sh/do-not-disrupt: "true"
        spec:
          restartPolicy: Never
          serviceAccountName: pitstop
          automountServiceAccountToken: true
          enableServiceLinks: false
          terminationGracePeriodSeconds: 120
          nodeSelector:
            kubernetes.io/os: linux
          affinity:
            podAntiAffinity:
              preferredDuringSchedulingIgnoredDuringExecution:
              - podAffinityTerm:
                  labelSelector:
                    matchLabels:
                      app.kubernetes.io/component: runner
                      app.kubernetes.io/name: pitstop
                  topologyKey: kubernetes.io/hostname
                weight: 100
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          tolerations:
            - effect: NoSchedule
              key: node-role.kubernetes.io/control-plane
              operator: Exists
            - effect: NoSchedule
              key: node-role.kubernetes.io/master
              operator: Exists
            - key: node.kubernetes.io/unschedulable
              operator: Exists
            - key: pitstop.dev/scheduled
              operator: Exists
          containers:
            - name: watchdog
              image: "pitstop:0.12.0"
              imagePullPolicy: IfNotPresent
              args: ["runner","watchdog"]
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                - {name: PITSTOP_CONFIG, value: /etc/pitstop/config.toml}
                - {name: XDG_STATE_HOME, value: /state}
                # Without these, glibc keeps about 100 MB of freed memory on a large cluster.
                - {name: MALLOC_ARENA_MAX, value: "1"}
                - {name: MALLOC_MMAP_THRESHOLD_, value: "262144"}
                - name: PITSTOP_POD_NAME
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - name: PITSTOP_POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                - name: PITSTOP_NODE_NAME
                  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
                - name: PITSTOP_JOB_NAME
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
                - name: PITSTOP_JOB_UID
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}
              resources:
                limits:
                  memory: 512Mi
                requests:
                  cpu: 50m
                  memory: 128Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              volumeMounts:
                - {name: config, mountPath: /etc/pitstop, readOnly: true}
                - {name: state, mountPath: /state}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - {name: config, configMap: {name: pitstop-config}}
            # holds an etcd snapshot until it is copied, so it has no size limit
            - {name: state, emptyDir: {}}
            - {name: tmp, emptyDir: {}}
