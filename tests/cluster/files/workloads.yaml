# Workloads for drain tests: evictable pods, a blocking PDB, a DaemonSet and local data.
apiVersion: v1
kind: Namespace
metadata: { name: shop }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: web, namespace: shop }
spec:
  replicas: 3
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      topologySpreadConstraints:
        - { maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: { matchLabels: { app: web } } }
      containers:
        - name: web
          image: registry.k8s.io/e2e-test-images/busybox:1.35
          command: [sh, -c, "echo $HOSTNAME >/www/index.html; trap 'exit 0' TERM; httpd -f -p 8080 -h /www & wait"]
          ports: [{ containerPort: 8080 }]
          lifecycle: { preStop: { sleep: { seconds: 5 } } }   # keeps serving until no node routes requests to it
          readinessProbe: { httpGet: { path: /, port: 8080 }, periodSeconds: 10 }
---
apiVersion: v1
kind: Service
metadata: { name: web, namespace: shop }
spec: { type: NodePort, selector: { app: web }, ports: [{ port: 80, targetPort: 8080, nodePort: 30080 }] }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: web, namespace: shop }
spec: { minAvailable: 2, selector: { matchLabels: { app: web } } }
---
# one replica that must stay available, which blocks the drain of its node
apiVersion: apps/v1
kind: Deployment
metadata: { name: ledger, namespace: shop }
spec:
  replicas: 1
  selector: { matchLabels: { app: ledger } }
  template:
    metadata: { labels: { app: ledger } }
    spec:
      nodeSelector: { kubernetes.io/hostname: LAST_WORKER }
      containers: [{ name: ledger, image: "registry.k8s.io/e2e-test-images/busybox:1.35", command: [sh, -c, "trap 'exit 0' TERM; sleep 1000000 & wait"] }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: ledger, namespace: shop }
spec: { minAvailable: 1, selector: { matchLabels: { app: ledger } } }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: agent, namespace: shop }
spec:
  selector: { matchLabels: { app: agent } }
  template:
    metadata: { labels: { app: agent } }
    spec:
      containers: [{ name: agent, image: "registry.k8s.io/e2e-test-images/busybox:1.35", command: [sh, -c, "trap 'exit 0' TERM; sleep 1000000 & wait"] }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: scratch, namespace: shop }
spec:
  replicas: 1
  selector: { matchLabels: { app: scratch } }
  template:
    metadata: { labels: { app: scratch } }
    spec:
      containers:
        - name: scratch
          image: registry.k8s.io/e2e-test-images/busybox:1.35
          command: [sh, -c, "date >/data/since; trap 'exit 0' TERM; sleep 1000000 & wait"]
          volumeMounts: [{ name: data, mountPath: /data }]
      volumes: [{ name: data, emptyDir: {} }]
