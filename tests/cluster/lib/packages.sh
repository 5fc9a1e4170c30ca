# Builds kubelet, kubeadm and kubectl as .deb packages, and signed repositories of them
# with the layout of pkgs.k8s.io: /core:/stable:/vX.Y/deb/.
deb() { # deb REPO-FOLDER NAME VERSION ROOT DEPENDS DESCRIPTION
  local repo=$1 name=$2 version=$3 root=$4 file
  mkdir -p "$root/DEBIAN" "$repo/amd64"
  printf '%s: %s\n' Package "$name" Version "$version" Architecture amd64 Section admin Priority optional \
    Maintainer 'the lab <root@localhost>' ${5:+Depends "$5"} Description "$6" >"$root/DEBIAN/control"
  file=amd64/${name}_${version}_amd64.deb
  dpkg-deb --root-owner-group -Zgzip -z1 -b "$root" "$repo/$file" >/dev/null
  { cat "$root/DEBIAN/control"
    printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$repo/$file")" "$(sha256sum "$repo/$file" | cut -d' ' -f1)"
  } >>"$repo/Packages"
  rm -rf "$root"
}

kube_packages() { # kube_packages VERSION
  local v=$1 repo=$WWW/packages/core:/stable:/v${1%.*}/deb r=$CACHE/deb.tmp bin=$CACHE/k8s-$1/bin
  rm -rf "$repo" "$r"; mkdir -p "$repo"
  mkdir -p "$r/opt/cni/bin"; cp "$BASE"/usr/lib/cni/{bridge,host-local,loopback,portmap} "$r/opt/cni/bin/"
  deb "$repo" kubernetes-cni 1.1.1-1.1 "$r" '' 'Container network plugins'
  mkdir -p "$r"/{usr/bin,usr/lib/systemd/system,etc/kubernetes/manifests}
  cp "$bin/kubelet" "$r/usr/bin/"; cp "$HERE/files/kubelet.service" "$r/usr/lib/systemd/system/"
  deb "$repo" kubelet "$v-1.1" "$r" 'iptables (>= 1.4.21), kubernetes-cni, mount, util-linux, conntrack, ethtool, iproute2, socat' 'Node agent for Kubernetes clusters'
  mkdir -p "$r"/{usr/bin,usr/lib/systemd/system/kubelet.service.d}
  cp "$bin/kubeadm" "$r/usr/bin/"; cp "$HERE/files/10-kubeadm.conf" "$r/usr/lib/systemd/system/kubelet.service.d/"
  deb "$repo" kubeadm "$v-1.1" "$r" kubelet 'Command-line utility for administering a Kubernetes cluster'
  mkdir -p "$r/usr/bin"; cp "$bin/kubectl" "$r/usr/bin/"
  deb "$repo" kubectl "$v-1.1" "$r" '' 'Command-line utility for interacting with a Kubernetes cluster'
  sign "$repo"
}

sign() { # sign REPO-FOLDER
  (cd "$1"
    printf '%s: %s\n' Origin lab Label lab Architectures amd64 Date "$(date -Ru)" >Release
    printf 'SHA256:\n %s %s Packages\n' "$(sha256sum Packages | cut -d' ' -f1)" "$(stat -c %s Packages)" >>Release
    gpg --homedir "$LAB_HOME/keys/gpg" --batch --yes --clearsign -o InRelease Release 2>/dev/null
    gpg --homedir "$LAB_HOME/keys/gpg" --batch --export --armor >Release.key)
}

keys() { # creates a package signing key, a CA for the gateway's HTTPS and an SSH key
  local k=$LAB_HOME/keys
  mkdir -p "$LAB_HOME/ssh" "$k"; mkdir -p -m 700 "$k/gpg"
  [ -f "$LAB_HOME/ssh/id_ed25519" ] || ssh-keygen -qt ed25519 -N '' -C lab -f "$LAB_HOME/ssh/id_ed25519"
  gpg --homedir "$k/gpg" --batch -K 2>/dev/null | grep -q sec ||
    gpg --homedir "$k/gpg" --batch --passphrase '' --quick-gen-key 'lab packages' ed25519 sign never 2>/dev/null
  [ -f "$k/gate.crt" ] && return
  openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj '/CN=lab authority' -keyout "$k/ca.key" -out "$k/ca.crt" 2>/dev/null
  openssl req -newkey rsa:2048 -nodes -subj /CN=gate -keyout "$k/gate.key" -out "$k/gate.csr" 2>/dev/null
  openssl x509 -req -in "$k/gate.csr" -CA "$k/ca.crt" -CAkey "$k/ca.key" -CAcreateserial -days 3650 -out "$k/gate.crt" \
    -extfile <(echo 'subjectAltName=DNS:gate,DNS:pkgs.k8s.io,DNS:registry.k8s.io') 2>/dev/null
}

packages() {
  [ "$(cat "$WWW/packages/done" 2>/dev/null)" = "$VERSIONS" ] && return
  for v in $VERSIONS; do kube_packages "$v"; done
  echo "$VERSIONS" >"$WWW/packages/done"
}
