# Builds the container images and lays them out as a read-only registry of plain files.
blob() { # blob FILE: moves it to the blob store and prints its digest
  local d; d=sha256:$(sha256sum "$1" | cut -d' ' -f1)
  mv "$1" "$WWW/registry/blobs/$d"; echo "$d"
}

image() { # image NAME:TAG ROOT: one layer, everything under ROOT
  local name=${1%:*} tag=${1##*:} t=$CACHE/image.tmp layer size config csize manifest at
  tar -C "$2" --owner=0 --group=0 --numeric-owner --mtime=@0 --sort=name -cf "$t" .
  size=$(stat -c %s "$t"); layer=$(blob "$t")
  printf '{"architecture":"amd64","os":"linux","config":{"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],"Entrypoint":%s},"rootfs":{"type":"layers","diff_ids":["%s"]}}' \
    "$(cat "$2.entrypoint" 2>/dev/null || echo null)" "$layer" >"$t"
  csize=$(stat -c %s "$t"); config=$(blob "$t")
  at=$WWW/registry/v2/$name; mkdir -p "$at/manifests"; ln -sfn "$(realpath --relative-to="$at" "$WWW/registry/blobs")" "$at/blobs"
  printf '{"schemaVersion":2,"mediaType":"application/vnd.docker.distribution.manifest.v2+json","config":{"mediaType":"application/vnd.docker.container.image.v1+json","size":%s,"digest":"%s"},"layers":[{"mediaType":"application/vnd.docker.image.rootfs.diff.tar","size":%s,"digest":"%s"}]}' \
    "$csize" "$config" "$size" "$layer" >"$t"
  manifest=sha256:$(sha256sum "$t" | cut -d' ' -f1)
  cp "$t" "$at/manifests/$manifest"; mv "$t" "$at/manifests/$tag"
}

with_libraries() { # with_libraries ROOT FILE...: copies files and their shared libraries from the base root to ROOT
  local root=$1 f; shift
  for f in "$@" $(chroot "$BASE" ldd "$@" | grep -o '/[^ ]*' | grep -v ':$' | sort -u); do
    mkdir -p "$root$(dirname "$f")"; cp -L "$BASE$f" "$root$f"
  done
}

kube_image() { # kube_image VERSION PROGRAM
  local r=$CACHE/roots/$2-$1
  rm -rf "$r"; mkdir -p "$r/usr/local/bin" "$r/lib64" "$r/tmp"
  cp "$CACHE/k8s-$1/bin/$2" "$r/usr/local/bin/"
  cp -L "$BASE/lib64/ld-linux-x86-64.so.2" "$r/lib64/"
  if [ "$2" = kube-proxy ]; then
    with_libraries "$r" /usr/sbin/xtables-nft-multi /usr/sbin/nft /usr/sbin/conntrack /lib/x86_64-linux-gnu/libm.so.6
    mkdir -p "$r/usr/lib/x86_64-linux-gnu"; cp -r "$BASE/usr/lib/x86_64-linux-gnu/xtables" "$r/usr/lib/x86_64-linux-gnu/"
    for n in iptables ip6tables iptables-save ip6tables-save iptables-restore ip6tables-restore; do
      ln -s xtables-nft-multi "$r/usr/sbin/$n"
    done
  fi
  image "$2:v$1" "$r"; rm -rf "$r"
}

compile() { mkdir -p "$(dirname "$2")"; gcc -static -Os -s -o "$2" "$HERE/src/$1.c"; }

small_images() {
  local r=$CACHE/roots name
  rm -rf "$r"; mkdir -p "$r"
  compile pause "$r/pause/pause"; echo '["/pause"]' >"$r/pause.entrypoint"
  mkdir -p "$r"/etcd/usr/local/bin "$r"/etcd/usr/local/lib
  compile etcd "$r/etcd/usr/local/bin/etcd"
  cp "$CACHE/etcd/usr/bin/etcd" "$r/etcd/usr/local/lib/"
  cp "$CACHE"/etcd/usr/bin/etcd[cu]tl "$r/etcd/usr/local/bin/"
  with_libraries "$r/etcd" /lib/x86_64-linux-gnu/libc.so.6 /lib64/ld-linux-x86-64.so.2
  compile coredns "$r/coredns/coredns"; cp "$CACHE/coredns/bin/coredns" "$r/coredns/coredns-1.8"
  echo '["/coredns"]' >"$r/coredns.entrypoint"
  mkdir -p "$r"/busybox/{bin,tmp,etc,www}; cp "$BASE/bin/busybox" "$r/busybox/bin/"
  for name in $("$BASE/bin/busybox" --list); do ln -s busybox "$r/busybox/bin/$name" 2>/dev/null || :; done
  with_libraries "$r/busybox" /usr/bin/curl   # busybox's wget crashes on DNS lookups (Debian's static build)
  image e2e-test-images/busybox:1.35 "$r/busybox"
  for v in $VERSIONS; do
    for name in $("$CACHE/k8s-$v/bin/kubeadm" config images list --kubernetes-version "v$v" 2>/dev/null); do
      name=${name#registry.k8s.io/}
      case $name in
        kube-*) ;;
        pause:*) image "$name" "$r/pause" ;;
        etcd:*) image "$name" "$r/etcd" ;;
        coredns/*) image "$name" "$r/coredns" ;;
        *) die "kubeadm requires an image that the lab does not build: $name" ;;
      esac
    done
  done
  image pause:3.6 "$r/pause"   # containerd's own default
  rm -rf "$r"
}

images() {
  [ "$(cat "$WWW/registry/done" 2>/dev/null)" = "$VERSIONS" ] && return
  rm -rf "$WWW/registry"; mkdir -p "$WWW/registry/blobs"
  small_images
  for v in $VERSIONS; do
    for p in kube-apiserver kube-controller-manager kube-scheduler kube-proxy; do kube_image "$v" "$p"; done
  done
  echo "$VERSIONS" >"$WWW/registry/done"
}
