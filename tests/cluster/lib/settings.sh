# Lab settings. Every value can be set in the environment of `lab up`;
# cluster settings are saved in $LAB_HOME/cluster.env for later commands.
LAB_HOME=${LAB_HOME:-/tmp/pitstop-lab}
PITSTOP=${PITSTOP:-$(readlink -m "$HERE/../../target/debug/pitstop")}   # the binary under test
CACHE=$LAB_HOME/cache   # downloads
BASE=$LAB_HOME/base     # the root that every machine starts from
WWW=$LAB_HOME/www       # package repositories and image registry
NODES=$LAB_HOME/nodes   # one directory per machine: its disk and its state
SAVES=$LAB_HOME/saves
NS=$(basename "$LAB_HOME")   # name of the network namespace and of the lab's other host resources

[ ! -f "$LAB_HOME/cluster.env" ] || . "$LAB_HOME/cluster.env"
CPS=${CPS:-3}
WORKERS=${WORKERS:-2}
VERSION=${VERSION:-1.33.4}
VERSIONS=${VERSIONS:-1.33.4 1.34.3}   # versions available in the lab's repositories

NET=10.89.0             # machines; .1 is the gateway (load balancer, packages, images)
PODS=10.244             # pods of machine number N are in $PODS.N.0/24

say() { printf '%(%T)T  %s\n' -1 "$*" >&2; }
die() { printf 'lab: %s\n' "$*" >&2; exit 1; }

# cp-1 is machine number 11, worker-1 is 21
number() { case $1 in cp-?) echo $((10 + ${1#cp-})) ;; worker-?) echo $((20 + ${1#worker-})) ;; *) die "no such machine: $1" ;; esac; }
address() { echo "$NET.$(number "$1")"; }
masters() { local i; for ((i = 1; i <= CPS; i++)); do echo "cp-$i"; done; }
workers() { local i; for ((i = 1; i <= WORKERS; i++)); do echo "worker-$i"; done; }
machines() { masters; workers; }

hosts_file() {
  local m
  echo "127.0.0.1 localhost"
  echo "$NET.1 gate pkgs.k8s.io registry.k8s.io"
  for m in $(machines); do echo "$(address "$m") $m"; done
}
