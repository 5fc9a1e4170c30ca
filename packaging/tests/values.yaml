# Enables every optional object of the chart.
image: {repository: registry.example.org/pitstop, tag: 20261226, pullSecrets: [first, {name: second}]}
suspend: false
extraArgs: [--max-unavailable, 2]
clusterName: prod-eu
config:
  notify: {webhook: "https://hooks.example.org/topsecret"}
  health_check:
    - {name: volumes, promql: "vector(0)", at_most: 0.5}
  cluster:
    staging: {maintenance_namespace: other}
    prod-eu:
      maintenance_namespace: locks
      snapshot: {keep: 7}
      monitoring: {prometheus: "https://prometheus.example.org"}
      component:
        - {name: gateway, selector: app=gateway, expected: 3}
      window:
        - {days: [mon-thu], from: "01:00", to: "05:00", zone: Europe/Berlin}
snapshotVolume: {enabled: true, storageClass: fast}
extraEnvVars: [{name: NO_PROXY, value: .svc}]
extraEnvFrom: [{secretRef: {name: s3-credentials}}]
volumes: [{name: scripts, configMap: {name: scripts}}]
volumeMounts: [{name: scripts, mountPath: /scripts}]
rbac:
  userRoles: true
  detachSubjects: [{kind: Group, name: oncall}]
  extraRules: [{apiGroups: [""], resources: [services/proxy], resourceNames: ["prometheus:web"], verbs: [get]}]
serviceAccount: {annotations: {eks.amazonaws.com/role-arn: arn}}
priorityClassName: system-cluster-critical
commonLabels: {team: platform}
podLabels: {azure.workload.identity/use: true, app.kubernetes.io/name: ignored}
podMonitor: {enabled: true, labels: {release: monitoring}}
prometheusRule: {enabled: true, labels: {release: monitoring}}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [system]}]}]
