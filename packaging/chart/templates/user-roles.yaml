{{- if .Values.rbac.userRoles }}
# The RBAC permissions that pitstop needs.
#
#   pitstop-viewer       read-only: the console, check and watch. plan prints the plan, but exits 2 because the run would be refused.
#   pitstop-operator     adds cordon, uncordon, drain, reboot, upgrade, replace, the maintenance lock, the remedies for a blocking PDB
#                        and control of a detached run.
#   pitstop-inspector    optional: checks that a replacement pod would be admitted, and that its Secrets and ConfigMaps exist.
#   pitstop-host-access  optional: enables --via pod, and grants root access to every node.
#   pitstop-detach       optional: enables --detach, and grants root access to every node.
#
# An operator needs the first two. Bind them to your engineers, for example:
#
#   kubectl create clusterrolebinding pitstop-viewers --clusterrole=pitstop-viewer --group=oncall
#   kubectl create clusterrolebinding pitstop-operators --clusterrole=pitstop-operator --group=oncall
#   kubectl -n kube-system create rolebinding pitstop-operators --role=pitstop-operator --group=oncall
#
# The maintenance lock is stored in kube-system by default. If you configure another namespace, change the Role's namespace too.
# By default, every user can already check their own permissions (selfsubjectaccessreviews) and read /readyz and /version
# (system:basic-user, system:public-info-viewer).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-viewer
rules:
  {{- include "pitstop.rules.read" . }}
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
  name: pitstop-operator
rules:
  {{- include "pitstop.rules.service" . }}
  # only for --disable-eviction and for manual pod deletion; remove this rule to forbid both
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["delete"]
  # pitstop run replace deletes the Node object of a lost machine; remove this rule to forbid that
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["delete"]
  # remedies for a blocking PDB (pitstop run resolve); remove these rules to forbid them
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
# Optional. pitstop requests only the metadata of Secrets and ConfigMaps and creates these pods only as dry runs, but RBAC cannot
# enforce either. This role allows reading every Secret and running any pod, so bind it only to users who already have those
# permissions, or with a RoleBinding in selected namespaces. Without it, the forecast lists these checks as "not checked".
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
# The maintenance lock, and the copies of runs that let a colleague resume them. RBAC cannot restrict create by resource name,
# so this Role allows creating any Lease or ConfigMap in the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pitstop-operator
  namespace: {{ include "pitstop.lockNamespace" . }}
rules:
  {{- include "pitstop.rules.lock" . }}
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
  {{- include "pitstop.rules.hostPods" . }}
  {{- include "pitstop.rules.etcd" . }}
---
# Starting a run with --detach. Whoever can create a Job in the runner's namespace has the runner's permissions, including
# root access to every node, so bind this role separately and only in that namespace:
#
#   kubectl -n pitstop create rolebinding pitstop-detachers --clusterrole=pitstop-detach --group=oncall
#
# Attaching to a run needs only pitstop-viewer, and controlling it needs pitstop-operator.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-detach
rules:
  {{- include "pitstop.rules.detach" . }}
{{- end }}
