# shellcheck shell=bash
# Replaces the applications with five single replicas in the namespace solo, and polls them. Sets $healer.
kube -n shop delete pdb --all; kube -n shop scale deployment --all --replicas 0
kube create namespace solo
in_solo() { kube -n solo "$@"; }

ports=()
for number in 1 2 3 4 5; do
  ports+=($((30090 + number)))
  in_solo create -f - <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: app-$number}
spec:
  selector: {matchLabels: {app: app-$number}}
  template:
    metadata: {labels: {app: app-$number}}
    spec:
      containers:
        - name: web
          image: registry.k8s.io/e2e-test-images/busybox:1.35
          command: [sh, -c, "hostname >/www/index.html; trap 'exit 0' TERM; sleep 5; httpd -f -p 8080 -h /www & wait"]
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: app-$number}
spec: {type: NodePort, selector: {app: app-$number}, ports: [{port: 80, targetPort: 8080, nodePort: ${ports[-1]}}]}
YAML
done
in_solo create pdb app-1 --selector app=app-1 --min-available 1
in_solo autoscale deployment app-2 --min 1 --max 3
in_solo autoscale deployment app-3 --min 1 --max 1

# Declares the count of app-4, and reverts any other within seconds, as Argo CD's self-heal does.
sync() {
  echo '{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "app-4"}, "spec": {"replicas": 1}}' |
    in_solo apply --server-side --force-conflicts --field-manager argocd-controller -f - >/dev/null
}
sync
while sleep 3; do sync || :; done &
healer=$!
in_solo wait --for condition=Available deployment --all --timeout 3m

start_polling() { # start_polling FILE: sets $poller
  : >"$1"
  ip netns exec "$NS" python3 "$HERE/lib/poll.py" "$(address cp-1)" "${ports[@]}" >>"$1" &
  poller=$!
  await 120 grep -q answered "$1"
}
stop_polling() { in_solo wait --for condition=Available deployment --all --timeout 3m; sleep 10; kill "$poller"; }
