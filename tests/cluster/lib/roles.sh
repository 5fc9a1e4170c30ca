# Runs pitstop with no permissions other than the shipped RBAC roles.

# use_shipped_roles: from now on, `pitstop` and `enter` authenticate as a user who is bound to the roles in assets/rbac.yaml,
# as docs/getting-started.md describes. `kube` remains the administrator.
use_shipped_roles() {
  local role
  kube apply -f "$HERE/../../assets/rbac.yaml" >/dev/null
  for role in pitstop-viewer pitstop-oncall; do
    kube create clusterrolebinding "$role" --clusterrole "$role" --group oncall --dry-run=client -o json | kube apply -f - >/dev/null
  done
  kube -n kube-system create rolebinding pitstop-oncall --role pitstop-oncall --group oncall --dry-run=client -o json |
    kube apply -f - >/dev/null

  client_kubeconfig=$LAB_HOME/oncall.conf
  install -m 600 /dev/null "$client_kubeconfig"
  kube -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' |
    on cp-1 kubeadm kubeconfig user --config=/dev/stdin --client-name=engineer --org=oncall >"$client_kubeconfig"
  await 30 client_may patch nodes
  if client_may get secrets; then fail 'the user bound to the shipped roles may read Secrets'; fi
}

client_may() { in_lab "$CACHE/k8s-$VERSION/bin/kubectl" --kubeconfig "$client_kubeconfig" auth can-i --quiet "$@" 2>/dev/null; }
