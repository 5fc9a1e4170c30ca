# What pitstop asks of the API server, as two roles.
#
#   pitstop-viewer    looks: the console, check, plan, watch. No verb that writes.
#   pitstop-operator  and changes: cordon, uncordon, drain, reboot, replace, the maintenance lock, ways out of a blocked budget.
#
# An operator needs both. Bind them to your engineers, for example:
#
#   kubectl create clusterrolebinding pitstop-viewers --clusterrole=pitstop-viewer --group=oncall
#   kubectl create clusterrolebinding pitstop-operators --clusterrole=pitstop-operator --group=oncall
#   kubectl -n kube-system create rolebinding pitstop-operators --role=pitstop-operator --group=oncall
#
# The maintenance lock lies in kube-system unless the configuration says otherwise: then change the namespace of the Role.
# The right to ask for one's own rights (selfsubjectaccessreviews) and to read /readyz and /version belongs to every
# user already (system:basic-user, system:public-info-viewer).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-viewer
rules:
  - apiGroups: [""]
    resources: ["nodes", "pods", "events", "services", "persistentvolumes", "persistentvolumeclaims"]
    verbs: ["get", "list", "watch"]
  # capture, rehearse and compare
  - apiGroups: [""]
    resources: ["namespaces"]
    verbs: ["list"]
  - apiGroups: ["apiextensions.k8s.io"]
    resources: ["customresourcedefinitions"]
    verbs: ["list"]
  - apiGroups: ["apps"]
    resources: ["daemonsets", "deployments", "replicasets", "statefulsets"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["apps"]
    resources: ["deployments/scale", "replicasets/scale", "statefulsets/scale"]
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
  # signs of life of kubelets, leaders of the control plane, the maintenance lock, leases of other maintenance tools
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["get", "list", "watch"]
  # runs of other machines, which lie beside the maintenance lock
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop"]
    verbs: ["get"]
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["storage.k8s.io"]
    resources: ["volumeattachments", "storageclasses", "csinodes"]
    verbs: ["get", "list", "watch"]
  # the last line of a failing pod's log; leave it out where logs are nobody's business
  - apiGroups: [""]
    resources: ["pods/log"]
    verbs: ["get"]
  # etcd.access = "port-forward"; it lets reach every port of every pod, so it is left out unless you need it (a Role in
  # kube-system is enough)
  # - apiGroups: [""]
  #   resources: ["pods/portforward"]
  #   verbs: ["get", "create"]
  # probes of the form service://NAMESPACE/NAME:PORT/PATH; it lets reach every Service, so it is left out unless you need it
  # - apiGroups: [""]
  #   resources: ["services/proxy"]
  #   verbs: ["get"]
  - apiGroups: ["scheduling.k8s.io"]
    resources: ["priorityclasses"]
    verbs: ["get", "list", "watch"]
  # which pods serve admission webhooks: a drain moves them after the others
  - apiGroups: ["admissionregistration.k8s.io"]
    resources: ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"]
    verbs: ["get", "list"]
  # other tools that maintain nodes, where they are installed
  - apiGroups: ["upgrade.cattle.io"]
    resources: ["plans"]
    verbs: ["get", "list"]
  - apiGroups: ["cluster.x-k8s.io"]
    resources: ["machines"]
    verbs: ["get", "list"]
  - apiGroups: ["nodemaintenance.medik8s.io"]
    resources: ["nodemaintenances"]
    verbs: ["get", "list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pitstop-operator
rules:
  # cordon and uncordon, with the note of who, when and why
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["patch"]
  # drain
  - apiGroups: [""]
    resources: ["pods/eviction"]
    verbs: ["create"]
  # only for --disable-eviction and for pods that are deleted by hand; leave it out to forbid both
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["delete"]
  # pitstop run replace: the Node object of a machine that is lost; leave it out to forbid that
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["delete"]
  # ways out of a blocked budget (pitstop run resolve); leave them out to forbid them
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
# The maintenance lock, and beside it the copies of runs, so that a colleague can resume them. A rule cannot name what does not
# exist yet, so that creating is allowed for every Lease and ConfigMap here.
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
  # leave these two out, and a run can be resumed only on the machine where it was started
  - apiGroups: [""]
    resources: ["configmaps"]
    verbs: ["create"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["pitstop"]
    verbs: ["get", "patch"]
  # saved beside the files of a control-plane node before its reboot
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["kubeadm-config"]
    verbs: ["get"]
