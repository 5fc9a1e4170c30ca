# Saves and restores the state of the whole cluster.
stop_all() { # stop_all machine_stop|machine_cut
  local m
  for m in $(machines); do "$1" "$m" & done
  wait
  for m in $(machines); do not_running "$m" || die "$m did not stop"; done
}

start_all() {
  local m
  network_up; gate_up
  for m in $(machines); do machine_start "$m"; done
}

copy_state() { # copy_state FROM TO: copies disks and state, excluding runtime mounts
  local m
  mkdir -p "$2/nodes"
  for m in $(machines); do
    mkdir -p "$2/nodes/$m"/{root,work}
    cp -a --reflink=auto "$1/nodes/$m"/{disk,data,uuid} "$2/nodes/$m/"
  done
  rm -rf "$2/home"; cp -a "$1"/{cluster.env,admin.conf,join,home,made} "$2/"
}

save() {
  [ -n "${1:-}" ] || die 'usage: lab save NAME'
  say 'powering the machines off'; stop_all machine_stop
  rm -rf "${SAVES:?}/$1.new"; copy_state "$LAB_HOME" "$SAVES/$1.new"
  rm -rf "${SAVES:?}/$1"; mv "$SAVES/$1.new" "$SAVES/$1"
  say "saved as $1"; start_all; settle
}

load() {
  [ -d "$SAVES/${1:?usage: lab load NAME}" ] || die "no such state: $1 (available: $(ls "$SAVES" 2>/dev/null | xargs))"
  stop_all machine_cut
  rm -rf "${NODES:?}"; copy_state "$SAVES/$1" "$LAB_HOME"
  . "$LAB_HOME/cluster.env"
  start_all; settle
}

settle() { # node and pod status in the API may predate the shutdown
  wait_for 240 all_booted && sleep 5 && wait_for 240 all_ready || die 'some nodes or pods did not become ready; see `lab status`'
  say 'all nodes and pods are ready'
}
