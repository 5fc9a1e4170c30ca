# Installs the Helm chart with an image of the binary under test, and follows its Jobs.
CHART_NAMESPACE=pitstop
NOTICES=$LAB_HOME/logs/notices   # what the webhook has received, one request per line

helm() { in_lab env HOME="$LAB_HOME/home" "$CACHE/helm/bin/helm" --kubeconfig "$LAB_HOME/admin.conf" --namespace "$CHART_NAMESPACE" "$@"; }
in_release() { kube --namespace "$CHART_NAMESPACE" "$@"; }

publish_image() { # builds the image, copies it to the lab's registry and sets $image_tag
  local layout=$CACHE/pitstop-image at=$WWW/registry/v2/pitstop file digest
  rm -rf "$layout"; mkdir -p "$layout" "$at/manifests"
  "$HERE/../../packaging/image" "$layout/image.tar" "$PITSTOP"
  tar -C "$layout" -xf "$layout/image.tar"
  digest=$(jq -r '.manifests[0].digest' "$layout/index.json")
  # the registry serves every manifest with Docker's media type
  jq -c '.mediaType = "application/vnd.docker.distribution.manifest.v2+json"
    | .config.mediaType = "application/vnd.docker.container.image.v1+json"
    | .layers[].mediaType = "application/vnd.docker.image.rootfs.diff.tar.gzip"' "$layout/blobs/sha256/${digest#sha256:}" >"$layout/manifest"
  for file in "$layout"/blobs/sha256/*; do blob "$file" >/dev/null; done
  ln -sfn ../../blobs "$at/blobs"
  digest=$(sha256sum "$layout/manifest" | cut -d' ' -f1)
  image_tag=build-${digest:0:12}   # nodes keep the images of earlier builds
  cp "$layout/manifest" "$at/manifests/sha256:$digest"; cp "$layout/manifest" "$at/manifests/$image_tag"
  rm -rf "$layout"
}

pod_reaches() { kube -n shop exec daemonset/agent -- curl --silent --fail --insecure --max-time 5 --output /dev/null "$@"; }

# install_chart [HELM FLAG...]: installs the chart with a webhook. If the scenario fails from now on, it prints the runners' logs.
install_chart() {
  local webhook=http://$NET.1:8099/
  conda helm kubernetes-helm
  publish_image
  ip netns exec "$NS" python3 "$HERE/lib/webhook.py" "$NET.1" 8099 >"$NOTICES" &
  await 30 pod_reaches "$webhook"
  await 30 pod_reaches "https://$(kube get service kubernetes -o 'jsonpath={.spec.clusterIP}')/livez"
  trap 'code=$?; [ "$code" = 0 ] || describe_runners; kill $(jobs -p) 2>/dev/null || :; exit "$code"' EXIT
  helm install pitstop "${CHART:-$HERE/../../packaging/chart}" --create-namespace \
    --set image.repository=registry.k8s.io/pitstop --set image.tag="$image_tag" --set webhook.url="$webhook" "$@"
}

uninstall_chart() { # a finished pod would keep the next scenario from seeing a ready cluster
  is 'host pods' "$(kube get pods -A -l pitstop.dev/host-pod -o name)" ''
  helm uninstall pitstop
  kube delete namespace "$CHART_NAMESPACE" --timeout 2m
}

runner_pods() { in_release get pods -l 'app.kubernetes.io/component=runner,!pitstop.dev/watchdog' --sort-by .metadata.creationTimestamp -o name "$@"; }

describe_runners() {
  local pod
  echo '--- notices'; cat "$NOTICES" || :
  echo '--- objects'; in_release get events --sort-by .metadata.creationTimestamp | tail -n 30 || :
  in_release logs -l pitstop.dev/watchdog || :
  kube get nodes || :; in_release get jobs,pods -o wide || :
  for pod in $(runner_pods); do
    echo "--- $pod"; in_release logs "$pod" | cut -c1-600 || :
    in_release get "$pod" -o 'jsonpath={.status.containerStatuses[0].state}{"\n"}' || :
  done
}

# on_machine NAME ARGUMENTS...: runs pitstop with the state directory of an imaginary laptop
on_machine() { enter env XDG_STATE_HOME="$LAB_HOME/home/$1" pitstop "${@:2}"; }

detach() { # detach COMMAND...: starts a detached run from a laptop that is then lost, and sets $run and $job
  local started
  printf '%(%T)T $ pitstop %s --detach --yes\n' -1 "$*"
  started=$(on_machine lost "$@" --detach --yes -o json) || fail "the run did not start"
  rm -rf "$LAB_HOME/home/lost"
  printf '%(%T)T %s\n' -1 "$started"
  run=$(jq -er .run <<<"$started") job=$(jq -er .job.name <<<"$started")
}

job_has() { [ "$(in_release get job "$1" -o "jsonpath={.status.conditions[?(@.type=='$2')].status}" 2>/dev/null)" = True ]; }
job_ended() { job_has "$1" Complete || job_has "$1" Failed; }
job_succeeds() { await "$1" job_ended "$2"; await 15 job_has "$2" Complete; }   # job_succeeds SECONDS JOB
run_is() { [ "$(kube -n kube-system get configmap pitstop-status -o 'jsonpath={.data.run} {.data.state}' 2>/dev/null)" = "$run $1" ]; }

# A Job also succeeds if its run was paused or aborted, so this reads the journal.
run_completed() { is "state of $run" "$(on_machine other runs list -o json | jq -r --arg run "$run" '.. | objects | select(.id == $run) | .state')" 'done'; }

declare -A boots_before boot_id_before
count_boots() {
  local m
  for m in $(machines); do boots_before[$m]=$(boots "$m"); boot_id_before[$m]=$(cat "$NODES/$m/proc/boot_id"); done
}
rebooted_nodes() { # needs no connection to the machines
  local m
  for m in $(machines); do [ "$(cat "$NODES/$m/proc/boot_id")" = "${boot_id_before[$m]}" ] || echo "$m"; done
}
rebooted_once() { # rebooted_once NODE...: these nodes rebooted once since count_boots, and the others did not
  local m expected
  for m in $(machines); do
    expected=${boots_before[$m]}
    [[ " $* " != *" $m "* ]] || expected=$((expected + 1))
    is "boots of $m" "$(boots "$m")" "$expected"
  done
  in_service $(machines); unlocked
}
