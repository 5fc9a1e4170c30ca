# Generated from packaging/chart by packaging/generate.
#
# The RBAC permissions that pitstop needs. docs/concepts/security.md describes what else each role allows.
#
#   pitstop-viewer       read-only: the console, check, watch and plan.
#   pitstop-oncall       adds cordon, uncordon, drain, reboot and upgrade over SSH, the maintenance lock, control of a detached run
#                        and every remedy for a blocking PDB except restart. It cannot change a pod template or create a pod.
#   pitstop-operator     instead of pitstop-oncall: also allows replace and the remedy restart. Equivalent to root on every node.
#   pitstop-operator-status
#                        optional, read-only: the health of databases and storage, for remedies and rolls.
#   pitstop-inspector    optional: checks that a replacement pod would be admitted, and that its Secrets and ConfigMaps exist.
#                        Equivalent to root on every node.
#   pitstop-host-access  optional: enables --via pod. Equivalent to root on every node.
#   pitstop-detach       optional: enables --detach. Equivalent to root on every node.
#
# An on-call engineer needs the first two. Bind them, for example:
#
#   kubectl create clusterrolebinding pitstop-viewers --clusterrole=pitstop-viewer --group=oncall
#   kubectl create clusterrolebinding pitstop-oncall --clusterrole=pitstop-oncall --group=oncall
#   kubectl -n kube-system create rolebinding pitstop-oncall --role=pitstop-oncall --group=oncall
#
# pitstop-operator also consists of a ClusterRole and a Role.
# The maintenance lock is stored in kube-system by default. If you configure another namespace, change the namespace of both Roles.
# By default, every user can already check their own permissions (selfsubjectaccessreviews) and read /readyz and /version
# (system:basic-user, system:public-info-viewer).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-viewer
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
  # capture, rehearse, compare and the diagnosis of a blocking PDB
  - apiGroups: ["apiextensions.k8s.io"]
    resources: ["customresourcedefinitions"]
    verbs: ["list"]
  # etcd.access = "port-forward"; disabled by default because it grants access to every port of every pod (a Role in
  # kube-system is enough)
  # - apiGroups: [""]
  #   resources: ["pods/portforward"]
  #   verbs: ["get", "create"]
  # probes of the form service://NAMESPACE/NAME:PORT/PATH; disabled by default because it grants access to every Service
  # - apiGroups: [""]
  #   resources: ["services/proxy"]
  #   verbs: ["get"]
  # monitoring addresses of the form service://NAMESPACE/NAME:PORT; enter your own Services, preferably in a Role in their
  # namespace. Only silence = true needs create and delete, and only for Alertmanager.
  # - apiGroups: [""]
  #   resources: ["services/proxy"]
  #   resourceNames: ["prometheus-k8s:web", "alertmanager-main:web"]
  #   verbs: ["get", "create", "delete"]
  # CPU and memory usage in the node table; without it, the table shows requests
  - apiGroups: ["metrics.k8s.io"]
    resources: ["nodes"]
    verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-oncall
rules:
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
  # --disable-eviction and the remedies that delete pods; remove this rule to forbid them
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["delete"]
  # the remedies relax and allow-unhealthy; remove this rule to forbid them
  - apiGroups: ["policy"]
    resources: ["poddisruptionbudgets"]
    verbs: ["patch"]
  # --surge and the remedy surge; remove these two rules to forbid both
  - apiGroups: ["apps"]
    resources: ["deployments/scale", "replicasets/scale"]
    verbs: ["patch"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["patch"]
---
# Equivalent to root on every node, because patching a Deployment or StatefulSet can start a privileged pod under any service
# account of its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-operator
rules:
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
  # only for --disable-eviction and for manual pod deletion; remove this rule to forbid both
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["delete"]
  # pitstop replace deletes the Node object of a lost machine; remove this rule to forbid that
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["delete"]
  # remedies for a blocking PDB (pitstop resolve); remove these rules to forbid them
  - apiGroups: ["policy"]
    resources: ["poddisruptionbudgets"]
    verbs: ["patch", "update"]
  - apiGroups: ["apps"]
    resources: ["deployments", "statefulsets"]
    verbs: ["patch"]
  - apiGroups: ["apps"]
    resources: ["deployments/scale", "replicasets/scale", "statefulsets/scale"]
    verbs: ["patch", "update"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["patch"]
---
# Optional. pitstop uses only the status of these resources, but RBAC also reveals their spec. Add your own operators.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-operator-status
rules:
  - apiGroups: ["ceph.rook.io"]
    resources: ["cephclusters"]
    verbs: ["get"]
  - apiGroups: ["postgresql.cnpg.io"]
    resources: ["clusters"]
    verbs: ["get"]
  - apiGroups: ["acid.zalan.do"]
    resources: ["postgresqls"]
    verbs: ["get"]
  - apiGroups: ["postgres-operator.crunchydata.com", "upstream.pgv2.percona.com"]
    resources: ["postgresclusters"]
    verbs: ["get"]
  - apiGroups: ["pgv2.percona.com"]
    resources: ["perconapgclusters"]
    verbs: ["get"]
  - apiGroups: ["pxc.percona.com"]
    resources: ["perconaxtradbclusters"]
    verbs: ["get"]
  - apiGroups: ["psmdb.percona.com"]
    resources: ["perconaservermongodbs"]
    verbs: ["get"]
  - apiGroups: ["mongodbcommunity.mongodb.com"]
    resources: ["mongodbcommunity"]
    verbs: ["get"]
  - apiGroups: ["k8s.mariadb.com"]
    resources: ["mariadbs"]
    verbs: ["get"]
  - apiGroups: ["elasticsearch.k8s.elastic.co"]
    resources: ["elasticsearches"]
    verbs: ["get"]
  - apiGroups: ["opensearch.org", "opensearch.opster.io"]
    resources: ["opensearchclusters"]
    verbs: ["get"]
  - apiGroups: ["kafka.strimzi.io"]
    resources: ["kafkas", "kafkanodepools"]
    verbs: ["get"]
  - apiGroups: ["core.strimzi.io"]
    resources: ["strimzipodsets"]
    verbs: ["get"]
  - apiGroups: ["rabbitmq.com"]
    resources: ["rabbitmqclusters"]
    verbs: ["get"]
  - apiGroups: ["cassandra.datastax.com"]
    resources: ["cassandradatacenters"]
    verbs: ["get"]
  - apiGroups: ["scylla.scylladb.com"]
    resources: ["scyllaclusters", "scylladbdatacenters"]
    verbs: ["get"]
  - apiGroups: ["redis.redis.opstreelabs.in"]
    resources: ["redisclusters", "redisreplications"]
    verbs: ["get"]
  - apiGroups: ["monitoring.coreos.com"]
    resources: ["prometheuses", "alertmanagers"]
    verbs: ["get"]
  - apiGroups: ["operator.victoriametrics.com"]
    resources: ["vmclusters", "vmsingles", "vmagents", "vmalertmanagers", "vlclusters", "vlsingles"]
    verbs: ["get"]
  - apiGroups: ["clickhouse.altinity.com"]
    resources: ["clickhouseinstallations"]
    verbs: ["get"]
  - apiGroups: ["clickhouse-keeper.altinity.com"]
    resources: ["clickhousekeeperinstallations"]
    verbs: ["get"]
  - apiGroups: ["longhorn.io"]
    resources: ["instancemanagers"]
    verbs: ["get"]
  - apiGroups: ["minio.min.io"]
    resources: ["tenants"]
    verbs: ["get"]
  - apiGroups: ["vault.banzaicloud.com"]
    resources: ["vaults"]
    verbs: ["get"]
---
# Optional. pitstop requests only the metadata of Secrets and ConfigMaps and creates these pods only as dry runs, but RBAC cannot
# enforce either. This role allows reading every Secret and running any pod, which is equivalent to root on every node. Bind it
# only to users who already have those permissions. Without it, the forecast lists these checks as "not checked".
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-inspector
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["create"]
  - apiGroups: [""]
    resources: ["secrets", "configmaps"]
    verbs: ["get"]
---
# Starting a run with --detach. Whoever can create a Job in the runner's namespace has the runner's permissions, including
# root access to every node, so bind this role separately and only in that namespace:
#
#   kubectl -n pitstop create rolebinding pitstop-detachers --clusterrole=pitstop-detach --group=oncall
#
# Attaching to a run needs only pitstop-viewer, and controlling it needs the Role pitstop-oncall or pitstop-operator.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-detach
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
# The maintenance lock, the copies of runs that let a colleague resume them, and commands to a detached run. The create verbs
# apply only to server-side apply, which pitstop uses if the objects do not exist yet.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-oncall
  namespace: kube-system
rules:
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    resourceNames: ["pitstop"]
    verbs: ["get", "create", "update", "patch"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop"]
    verbs: ["get", "create", "patch"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop-status"]
    verbs: ["get", "patch"]
---
# The maintenance lock, and the copies of runs that let a colleague resume them. RBAC cannot restrict create by resource name,
# so this Role allows creating any Lease or ConfigMap in the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-operator
  namespace: kube-system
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
# Host access through privileged pods (--via pod). This Role grants root access to every node, so bind it separately and only
# if you need it:
#
#   kubectl -n kube-system create rolebinding pitstop-host-access --role=pitstop-host-access --group=oncall
#
# If you set hosts.namespace, create the Role there, and keep a Role with the last rule in the namespace of the etcd pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-host-access
  namespace: kube-system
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
