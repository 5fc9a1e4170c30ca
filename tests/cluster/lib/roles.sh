# Runs pitstop with no permissions other than the shipped RBAC roles.

# use_shipped_roles: from now on, `pitstop` and `enter` authenticate as a user who is bound to the roles in assets/rbac.yaml,
# as docs/getting-started.md describes. `kube` remains the administrator.
use_shipped_roles() {
  local key=$LAB_HOME/oncall.key request certificate role
  kube apply -f "$HERE/../../assets/rbac.yaml" >/dev/null
  for role in pitstop-viewer pitstop-oncall; do
    kube create clusterrolebinding "$role" --clusterrole "$role" --group oncall --dry-run=client -o json | kube apply -f - >/dev/null
  done
  kube -n kube-system create rolebinding pitstop-oncall --role pitstop-oncall --group oncall --dry-run=client -o json |
    kube apply -f - >/dev/null

  request=$(openssl req -new -newkey rsa:2048 -nodes -subj /O=oncall/CN=engineer -keyout "$key" 2>/dev/null | base64 -w0)
  kube delete csr engineer --ignore-not-found >/dev/null
  jq -n --arg request "$request" '{apiVersion: "certificates.k8s.io/v1", kind: "CertificateSigningRequest", metadata: {name: "engineer"},
    spec: {request: $request, signerName: "kubernetes.io/kube-apiserver-client", usages: ["client auth"]}}' | kube create -f - >/dev/null
  kube certificate approve engineer >/dev/null
  await 60 has_certificate
  certificate=$(issued_certificate)

  client_kubeconfig=$LAB_HOME/oncall.conf
  install -m 600 /dev/null "$client_kubeconfig"
  kube config view --raw --minify -o json | jq --arg certificate "$certificate" --arg key "$(base64 -w0 "$key")" '
    .users = [{name: "engineer", user: {"client-certificate-data": $certificate, "client-key-data": $key}}]
    | .contexts[0].context.user = "engineer"' >"$client_kubeconfig"
  await 30 client_may patch nodes
  if client_may get secrets; then fail 'the user bound to the shipped roles may read Secrets'; fi
}

issued_certificate() { kube get csr engineer -o 'jsonpath={.status.certificate}'; }
has_certificate() { [ -n "$(issued_certificate)" ]; }
client_may() { in_lab "$CACHE/k8s-$VERSION/bin/kubectl" --kubeconfig "$client_kubeconfig" auth can-i --quiet "$@" 2>/dev/null; }
