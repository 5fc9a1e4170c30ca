# Defines the shared helpers and runs one scenario. Usage: bash scenario.sh NAME
HERE=$(dirname "$(dirname "$(readlink -f "$0")")")
. "$HERE/lib/all.sh"
. "$HERE/lib/roles.sh"

fail() { echo "FAILED: $*"; exit 1; }
is() { [ "$2" = "$3" ] || fail "$1: got '$2', expected '$3'"; }   # is WHAT VALUE EXPECTED
proved() { echo "proved: $*"; }
await() { wait_for "$@" || fail "timed out after ${1}s waiting for: ${*:2}"; }   # await SECONDS COMMAND...

pitstop() { # saves the output for `says PATTERN`
  printf '%(%T)T $ pitstop %s\n' -1 "$*"
  enter pitstop "$@" 2>&1 | tee "$LAB_HOME/logs/said"
}
says() { grep -q -- "$1" "$LAB_HOME/logs/said" || fail "output does not match: $1"; }
ends_with() { # ends_with CODE COMMAND...
  local code=0; "${@:2}" || code=$?
  printf '%(%T)T exit code %s\n' -1 "$code"
  is "exit code of ${*:2}" "$code" "$1"
}

start_balancer() { # start_balancer FILE: sends requests to shop/web, records each result in FILE and sets $balancer
  : >"$1"   # the wait below must not see the results of an earlier run
  ip netns exec "$NS" python3 "$HERE/lib/balancer.py" 30080 $(for m in $(machines); do address "$m"; done) >>"$1" &
  balancer=$!
  await 120 grep -q answered "$1"
}

boots() { on "$1" journalctl --list-boots | grep -c ' ....'; }
at_next_boot() { # at_next_boot NODE COMMAND: runs COMMAND once, before the container runtime starts
  on "$1" tee /etc/systemd/system/mistake.service >/dev/null <<UNIT
[Unit]
Before=containerd.service kubelet.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c '$2; rm /etc/systemd/system/multi-user.target.wants/mistake.service'
[Install]
WantedBy=multi-user.target
UNIT
  on "$1" systemctl -q enable mistake
}
etcd() { # etcd NODE ARGUMENTS...: runs etcdctl in that node's etcd pod
  kube -n kube-system exec "etcd-$1" -- etcdctl --cacert=/etc/kubernetes/pki/etcd/ca.crt \
    --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt --key=/etc/kubernetes/pki/etcd/healthcheck-client.key "${@:2}"
}
leader() { # prints the node of the etcd leader
  local m
  for m in $(masters); do
    [ "$(etcd "$m" endpoint status -w json | jq '.[].Status | .leader == .header.member_id')" != true ] || echo "$m"
  done
}
members() { etcd cp-1 endpoint health --cluster 2>&1 | grep -c 'is healthy'; }

in_service() { # in_service NODE...: asserts Ready, schedulable and free of pitstop metadata
  local m
  for m; do
    kube wait --for condition=Ready "node/$m" --timeout 30s >/dev/null || fail "$m is not Ready"
    is "$m is cordoned" "$(kube get node "$m" -o 'jsonpath={.spec.unschedulable}')" ''
    is "pitstop metadata on $m" "$(kube get node "$m" -o yaml | grep 'pitstop.dev/' || :)" ''
  done
}
lock_holder() { kube -n kube-system get lease pitstop --ignore-not-found -o 'jsonpath={.spec.holderIdentity}'; }
unlocked() { is 'lock holder' "$(lock_holder)" ''; }

# A scenario that fails, keeps the lock or permanently changes the cluster leaves this file behind, so the next one recreates the cluster.
CHANGED=$LAB_HOME/changed
renew() {
  if [ -d "$SAVES/fresh" ]; then "$HERE/lab" load fresh; else "$HERE/lab" wipe; "$HERE/lab" up; fi
  rm -f "$CHANGED"
}
trap 'kill $(jobs -p) 2>/dev/null || :' EXIT
[ ! -f "$CHANGED" ] || renew
touch "$CHANGED"; keep_changed=
[ -f "$LAB_HOME/made" ] && [ -e "/run/netns/$NS" ] || "$HERE/lab" up
workloads; wait_for 240 all_ready || { kube get nodes; kube get pods -A | grep -v Running; fail "the cluster is not ready"; }
. "$HERE/scenarios/$1"
[ "$keep_changed" ] || [ "$(lock_holder)" ] || rm "$CHANGED"
