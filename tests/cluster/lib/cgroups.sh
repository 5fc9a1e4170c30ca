# Manages a machine's cgroups: one per hierarchy, nested under those of the process that starts it.
cgroup_dirs() { # cgroup_dirs NAME: "CONTROLLER DIR" lines; "v2 DIR" on cgroup v2
  if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
    echo "v2 /sys/fs/cgroup/$NS/$1"; return
  fi  # cgroup v1: one per controller, plus "unified", which systemd uses to track its services
  local id names path
  while IFS=: read -r id names path; do
    names=${names#name=}; names=${names:-unified}
    [ -d "/sys/fs/cgroup/$names" ] && echo "$names /sys/fs/cgroup/$names${path%/}/$NS/$1"
  done </proc/self/cgroup
}

cgroups_make() {
  cgroup_dirs "$1" >"$NODES/$1/cgroups"
  local c dir up
  while read -r c dir; do
    mkdir -p "$dir"; up=${dir%/*}
    case $c in
      v2)
        for d in "${up%/*}" "$up"; do sed 's/\</+/g' "$d/cgroup.controllers" >"$d/cgroup.subtree_control"; done
        echo $((100 * (CPS + WORKERS))) >"$up/cpu.weight" 2>/dev/null || : ;;
      cpu) echo $((1024 * (CPS + WORKERS))) >"$up/cpu.shares" ;;   # each machine gets the same CPU weight as a process outside the lab
      cpuset)
        for d in "$up" "$dir"; do
          for f in cpus mems; do cat "${d%/*}/cpuset.$f" >"$d/cpuset.$f"; done
          echo 1 >"$d/cgroup.clone_children"
        done ;;
    esac
  done <"$NODES/$1/cgroups"
}

cgroups_join() {
  local c dir
  while read -r c dir; do echo "$BASHPID" >"$dir/cgroup.procs"; done <"$NODES/$1/cgroups"
}

cgroups_remove() {
  local c dir
  while read -r c dir; do
    find "$dir" -depth -type d -exec rmdir {} \; 2>/dev/null
    rmdir "${dir%/*}" 2>/dev/null
  done <"$NODES/$1/cgroups"
  :
}
