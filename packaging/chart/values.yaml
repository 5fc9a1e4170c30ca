# See docs/reference/chart.md.
#
# Quote text that YAML would read as a number or a boolean, such as "1.10", "0123" and "yes".

image:
  # There is no public image. Build one with packaging/image, then push it to your registry or load it on every node.
  repository: pitstop
  # Default: the chart's appVersion. Quote it.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Secrets, as [NAME] or [{name: NAME}]. Host pods use those of the namespace's default service account.
  pullSecrets: []

nameOverride: ""
fullnameOverride: ""

# Whether scheduled runs are disabled. --detach works either way.
suspend: true
# When a Job starts. Maintenance windows in config decide when it may change nodes.
schedule: "0 2 * * *"
timeZone: Etc/UTC
# How late a missed Job may still start.
startingDeadlineSeconds: 900
successfulJobsHistoryLimit: 3
failedJobsHistoryLimit: 1

# The command line of scheduled runs is args followed by extraArgs. --detach replaces both.
args: [runner, roll, --all, --if-needed]
extraArgs: []

# The context name inside the Job. It appears in notifications and selects [cluster.NAME] in config. Default: in-cluster.
clusterName: ""
# pitstop's configuration, as YAML or as TOML text (--set-file config=config.toml). Unless it sets them, hosts are
# reached through host pods in the release's namespace, with the image above.
#
# config:
#   window:
#     - {days: [mon-thu], from: "01:00", to: "05:00", zone: Europe/Berlin}
#   cluster:
#     "*":
#       snapshot:
#         upload: s3://backups/etcd
config: null

# A Slack-compatible webhook for notifications. The chart stores url in a Secret.
webhook:
  url: ""
  existingSecret: ""
  key: url

# A persistent volume for etcd snapshots.
snapshotVolume:
  # Create a PersistentVolumeClaim, which remains after helm uninstall.
  enabled: false
  # Use this claim instead.
  existingClaim: ""
  # Default: the cluster's default class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 20Gi

# Environment variables, such as [{name: HTTPS_PROXY, value: "http://proxy:3128"}].
extraEnvVars: []
# Secrets and ConfigMaps as environment, such as [{secretRef: {name: s3-credentials}}].
extraEnvFrom: []
volumes: []
volumeMounts: []

rbac:
  # Create the runner's roles and bindings, and the Role pitstop-detach.
  create: true
  # Let the runner raise and restore replica counts, which --surge needs.
  surge: false
  # Let the runner patch Deployments, so that --surge can restart one whose count it cannot raise. This allows any pod template.
  restart: false
  # Additional cluster-wide rules for the runner.
  extraRules: []
  # Who may use --detach, such as [{kind: Group, name: oncall}]. This grants root access to every node.
  detachSubjects: []
  # Also create the roles of assets/rbac.yaml. Leave this off if you apply that file with kubectl.
  userRoles: false

serviceAccount:
  create: true
  name: ""
  annotations: {}

# How often a runner is replaced after an error or a kill. Handovers and evictions do not count.
backoffLimit: 4
# How long finished Jobs and their logs are kept.
ttlSecondsAfterFinished: 259200
# Time for a runner to hand over when its pod is evicted.
terminationGracePeriodSeconds: 120

watchdog:
  # A second CronJob that replaces a runner whose node has failed, and reports a Job without one. suspend does not affect it.
  enabled: true
  # The watchdog has the runner's service account, so it obeys nodeSelector and affinity. If this is false, it only prefers
  # them, and can then report a Job that no node matches.
  strictPlacement: true

resources:
  requests:
    cpu: 50m
    memory: 128Mi
  limits:
    memory: 512Mi

# Do not tolerate every taint: the cordon and pitstop.dev/scheduled keep a Job's next pod off the nodes that have yet to be
# serviced. This list replaces the default.
tolerations:
  - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
  - {key: node-role.kubernetes.io/master, operator: Exists, effect: NoSchedule}
# At least two nodes must match, so that a runner can leave its own.
nodeSelector:
  kubernetes.io/os: linux
affinity: {}
priorityClassName: ""

commonLabels: {}
podLabels: {}
podAnnotations:
  cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
  karpenter.sh/do-not-disrupt: "true"

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

metrics:
  # Serve /metrics while a runner lives.
  enabled: true
  port: 8080

# These two need the Prometheus operator. Set the labels that your Prometheus selects, such as release: kube-prometheus-stack.
podMonitor:
  enabled: false
  labels: {}
  interval: 30s
prometheusRule:
  enabled: false
  labels: {}
