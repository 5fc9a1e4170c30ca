# shellcheck shell=bash
# A small Linux host in front of a simulated node: real systemd, D-Bus, sshd and sudo in private namespaces.
# It has its own /etc, /var and /sys, and an overlay on this machine's /usr.

node_info() { kubectl get node "$NODE" -o "jsonpath={.status.nodeInfo.$1}{'\n'}"; }

# install_host COMMANDS: creates the host, runs the commands inside it, and boots it.
install_host() {
  local root=$WORK/machine/root directory server
  mkdir -p "$WORK"/machine/{work,mnt} "$root"/{etc/ssh,proc,sys,dev,run,tmp,mnt,real,root,boot,var/{tmp,log,lib}}
  chmod 1777 "$root"/{,var/}tmp
  for directory in bin sbin lib lib64; do ln -s "usr/$directory" "$root/$directory"; done
  ln -s ../run "$root/var/run"

  # The host must not inherit this machine's units and settings.
  for directory in local share/dbus-1/system-services lib/{sysctl.d,modules-load.d,modprobe.d,systemd/system{,-generators,-preset}}; do
    mkdir -p "$root/usr/$directory"
    setfattr -n trusted.overlay.opaque -v y "$root/usr/$directory"
  done
  cp -a /etc/alternatives "$root/etc/"
  gcc -o "$root/idle" "$HERE/idle.c"

  ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/hostkey"
  ssh-keygen -y -f "$WORK/sim/id_ed25519" >"$root/etc/ssh/authorized"
  echo "[127.0.0.1]:$PORT $(cat "$root/etc/ssh/hostkey.pub")" >>"$WORK/sim/known_hosts"
  sed -i -E "/ssh.addresses/,/^\$/s/^(\"?$NODE\"?) = .*/\1 = \"127.0.0.1:$PORT\"/" "$WORK/sim/config.toml"
  node_info machineID >"$root/etc/machine-id"
  node_info bootID >"$WORK/machine/boot_id"

  server=$(kubectl config view -o 'jsonpath={.clusters[0].cluster.server}')
  { echo "NODE=$NODE PORT=$PORT SERVER=$server"; cat "$HERE/layouts.sh"; } >"$root/functions"
  (start_in_host bash -ec ". /functions; base_system; $1")
  boot
}

start_in_host() {
  local uptime
  read -r uptime _ </proc/uptime
  exec unshare --mount --propagation private --pid --uts --ipc --cgroup --fork --kill-child \
    --time --boottime "-${uptime%.*}" --monotonic "-${uptime%.*}" \
    bash -ec "$(declare -f enter_root); enter_root \"\$@\"" - "$@" </dev/null
}

enter_root() {
  local machine=$WORK/machine name setting
  mount --bind "$machine/root" "$machine/mnt"
  cd "$machine/mnt" || exit
  mount -o bind,ro "$REAL" real
  mount -t overlay usr -o "lowerdir=/usr,upperdir=$machine/root/usr,workdir=$machine/work" usr
  for name in sys dev run; do mount -t tmpfs -o mode=755 "$name" "$name"; done

  # The kernel is shared, so the host gets copies of its settings.
  mount -t proc proc proc
  mount -o bind,ro proc/sys proc/sys
  mount --bind "$machine/boot_id" proc/sys/kernel/random/boot_id
  for setting in net/ipv4/ip_forward=1 vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    echo "${setting#*=}" >"$machine/${setting##*/}"
    mount --bind "$machine/${setting##*/}" "proc/sys/${setting%=*}"
  done
  mkdir -p sys/fs/cgroup sys/module/{br_netfilter,overlay} run/sshd dev/{pts,shm}
  mount -t cgroup2 cgroup2 sys/fs/cgroup
  for name in sys/module/*; do echo live >"$name/initstate"; done

  for name in null zero random urandom tty; do cp -a "/dev/$name" dev/; done
  ln -s null dev/console
  ln -s /proc/self/fd dev/fd
  ln -s fd/0 dev/stdin

  pivot_root . mnt
  cd /
  umount -l /mnt
  exec env -i container=test HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin \
    setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-sys_boot,-net_admin "$@"
}

# Also reboots, which the simulated node does not notice.
boot() {
  power_off
  CGROUP=$(findmnt -nt cgroup2 -o TARGET | head -1)$(sed -n 's/^0:://p' /proc/self/cgroup)/host-$$
  mkdir "$CGROUP"
  (echo $BASHPID >"$CGROUP/cgroup.procs" && start_in_host /lib/systemd/systemd) &
  POWER=$!

  for _ in $(seq 300); do
    sleep .2
    read -r INIT _ <"/proc/$POWER/task/$POWER/children" || :
    # A change within seconds of a start counts as a part of it.
    if [[ $(inside timeout 60 systemctl is-system-running --wait 2>&1) =~ ^(running|degraded)$ ]]; then sleep 4; return; fi
  done
  fail 'the host does not boot'
}

power_off() {
  [ -n "${POWER:-}" ] || return 0
  kill -9 "${INIT:-$POWER}" || :
  wait "$POWER" || :
  POWER='' INIT=''
  find "$CGROUP" -depth -type d -exec rmdir {} +
}

inside() {
  [ -e "/proc/${INIT:-none}/root/functions" ] || return
  nsenter -t "$INIT" -m -p -u -i -T -r -w env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -ec ". /functions; $*" </dev/null
}
