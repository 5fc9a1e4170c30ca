# Downloads the binaries: Kubernetes and CoreDNS from conda-forge, etcd from Debian 14 (upgrading to 3.6 requires 3.5.26 or later).
host_packages() {
  local p missing=()
  for p in debootstrap iproute2 gcc libc6-dev gpg openssl openssh-client curl jq tmux; do
    dpkg -s "$p" >/dev/null 2>&1 || missing+=("$p")
  done
  # The mirror is read from the package lists too.
  if [ ${#missing[@]} != 0 ] || [ -z "$(debian_mirror)" ]; then apt-get -qq update; fi
  [ ${#missing[@]} = 0 ] || apt-get install -y --no-install-recommends "${missing[@]}" >/dev/null
  command -v micromamba >/dev/null || die "micromamba is required (https://mamba.readthedocs.io)"
}

debian_mirror() {
  apt-get indextargets --format '$(REPO_URI) $(CODENAME)' 'Created-By: Packages' |
    awk '$2 == "bookworm" || $2 == "trixie" { print $1; exit }'
}

conda() { # conda FOLDER PACKAGE...
  [ -d "$CACHE/$1/conda-meta" ] || nice micromamba create -qy -p "$CACHE/$1" -c conda-forge "${@:2}" >/dev/null
}

etcd_from_testing() {
  local a=$CACHE/apt-testing
  [ -x "$CACHE/etcd/usr/bin/etcd" ] && return
  mkdir -p "$a"/{lists/partial,cache/archives/partial}
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(debian_mirror) forky main" >"$a/sources.list"
  local o=(-o Dir::Etc::sourcelist="$a/sources.list" -o Dir::Etc::sourceparts=/dev/null
    -o Dir::State::lists="$a/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$a/cache" -o APT::Sandbox::User=root)
  apt-get -qq "${o[@]}" update
  (cd "$a" && apt-get -qq "${o[@]}" download etcd-server etcd-client)
  for p in "$a"/etcd-*.deb; do dpkg -x "$p" "$CACHE/etcd"; done
}

downloads() {
  mkdir -p "$CACHE"
  for v in $VERSIONS; do conda "k8s-$v" "kubernetes-server=$v" "kubernetes-node=$v" "kubernetes-client=$v"; done
  conda coredns coredns=1.8.4
  etcd_from_testing
}
