# The client environment. It has a separate home directory, so your own files are never read or changed.
home() {
  local s=$LAB_HOME/home/.ssh m
  rm -rf "$LAB_HOME/home"; mkdir -p -m 700 "$s"
  cp "$LAB_HOME/ssh/id_ed25519" "$s/"
  printf 'Host cp-* worker-*\n  User ops\n' >"$s/config"
  for m in $(machines); do know "$m"; done
}

know() { # know NODE: adds or replaces the node's key in known_hosts
  local k=$LAB_HOME/home/.ssh/known_hosts
  touch "$k"; sed -i "/^$1\>/d" "$k"
  echo "$1 $(on "$1" cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub)" >>"$k"
}

enter() { # enter COMMAND...: runs it in the lab network, where the machine names resolve
  local ssh=~root/.ssh   # ssh uses this path regardless of HOME
  hosts_file >"$LAB_HOME/hosts"; mkdir -p -m 700 "$ssh"
  env -u SSH_AUTH_SOCK -u XDG_CONFIG_HOME -u XDG_STATE_HOME -u XDG_CACHE_HOME HOME="$LAB_HOME/home" KUBECONFIG="${client_kubeconfig:-$LAB_HOME/admin.conf}" \
    PATH="${PITSTOP%/*}:$PATH:$CACHE/k8s-$VERSION/bin" \
    ip netns exec "$NS" unshare --mount sh -c 'mount --bind "$0" /etc/hosts && mount --bind "$HOME/.ssh" "$1" && shift && exec "$@"' \
    "$LAB_HOME/hosts" "$ssh" "$@"
}
