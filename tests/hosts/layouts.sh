# shellcheck shell=bash
# Installs a host, from inside it. The layouts follow the installers' sources, and their daemons are idle stand-ins.
[ -e /functions ] || exit 9
UNITS=/usr/lib/systemd/system PKI=/etc/kubernetes/pki CONFIG=/var/lib/kubelet/config.yaml MANIFESTS=/etc/kubernetes/manifests

put() { mkdir -p "${1%/*}"; printf '%s\n' "${@:2}" >"$1"; } # put FILE LINE...
add() { printf '%s\n' "${@:2}" >>"$1"; }
program() { local path; for path; do install -D /idle "$path"; done; }
script() { put "$1" '#!/bin/bash' "${@:2}"; chmod +x "$1"; }
unit() { put "$UNITS/$1.service" '[Install]' WantedBy=multi-user.target '[Service]' "${@:2}"; } # unit NAME LINE...
daemon() { unit "$1" "${@:3}" "ExecStart=${2:-/idle}"; systemctl -q enable "$1"; }              # daemon NAME COMMAND LINE...
at_boot() { script "/opt/boot/$1" "${@:2}"; daemon "$1" "/opt/boot/$1" Type=oneshot; }
allow_sudo() { put /etc/sudoers 'Defaults !fqdn' "ops ALL=(root) NOPASSWD: $1"; }
sysctls() { put /etc/sysctl.d/k8s.conf net.ipv4.ip_forward=1 vm.overcommit_memory=1 kernel.panic=10 kernel.panic_on_oops=1; }

# Replaces each file and link with an equal one, as a run of a configuration manager can.
rewrite() {
  find /etc /var/lib/kubelet /srv /opt /usr/local $UNITS /usr/bin/{kubelet,containerd} ! -type d ! -path '/etc/alternatives/*' 2>/dev/null |
    grep -v machine-id | while read -r path; do cp -d --preserve=mode "$path" "$path~" && mv -T "$path~" "$path"; done
}

base_system() {
  local target
  put /etc/passwd root:x:0:0::/root:/bin/bash ops:x:1000:1000::/tmp:/bin/bash sshd:x:100:100::/:/bin/false messagebus:x:101:101::/:/bin/false
  put /etc/shadow 'root:*:1:::::' 'ops:*:1:::::'
  put /etc/group root:x:0: ops:x:1000: messagebus:x:101:
  put /etc/nsswitch.conf {passwd,group,shadow,hosts}': files'
  put /etc/pam.d/other {auth,account,session}' required pam_permit.so'
  allow_sudo ALL
  rm -f /usr/bin/{systemd-inhibit,dpkg-query,docker,ctr,crictl}
  put /etc/hostname "$NODE"
  put /etc/hosts "127.0.0.1 localhost $NODE"
  put /etc/os-release ID=linux
  put /etc/fstab 'LABEL=root / ext4 defaults 0 1'

  for target in sysinit sockets paths swap local-fs shutdown; do put $UNITS/$target.target '[Unit]'; done
  put $UNITS/basic.target '[Unit]' 'Wants=sysinit.target sockets.target swap.target local-fs.target dbus.socket'
  put $UNITS/multi-user.target '[Unit]' 'Wants=basic.target dbus.service' AllowIsolate=yes
  ln -s multi-user.target $UNITS/default.target
  put /etc/systemd/system.conf '[Manager]' DefaultStandardOutput=null
  put $UNITS/dbus.socket '[Socket]' ListenStream=/run/dbus/system_bus_socket
  put $UNITS/dbus.service '[Service]' Type=notify 'ExecStart=/usr/bin/dbus-daemon --system --address=systemd: --nofork --nopidfile --systemd-activation'

  # /tmp/sent keeps all that leaves the host.
  script /opt/tap 'set -o pipefail; bash -c "$SSH_ORIGINAL_COMMAND" | tee -a /tmp/sent'
  put /etc/ssh/sshd_config "ListenAddress 127.0.0.1:$PORT" 'HostKey /etc/ssh/hostkey' 'AuthorizedKeysFile /etc/ssh/authorized' 'StrictModes no' 'ForceCommand /opt/tap'
  daemon ssh '/usr/sbin/sshd -D' Type=notify
  authority kubernetes
}

authority() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -days 3650 -keyout /root/ca.key -out /root/ca.crt; }

certificate() { # certificate FILE KEY [DAYS]: both can be the same file
  mkdir -p "${1%/*}"
  rm -f "$2"
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$NODE" -keyout /root/key |
    openssl x509 -req -CA /root/ca.crt -CAkey /root/ca.key -days "${3:-300}" -out "$1"
  cat /root/key >>"$2"
  chmod 600 "$2"
}

kubeconfig() { # kubeconfig FILE [DAYS]
  certificate /root/client.{crt,key} "${2:-300}"
  put "$1" 'current-context: a' 'contexts: [{name: a, context: {cluster: a, user: a}}]' "clusters: [{name: a, cluster: {server: '$SERVER'}}]" \
    users: '- name: a' '  user:' "    client-certificate-data: $(base64 -w0 /root/client.crt)" '    client-key-data: "PLANTED"'
  chmod 600 "$1"
}

kubelet_files() { # kubelet_files CONFIG KUBECONFIG [LINE...]
  program /usr/bin/kubelet
  install -Dm644 /root/ca.crt $PKI/ca.crt
  mkdir -p $MANIFESTS
  put /var/lib/kubelet/cpu_manager_state '{"policyName":"none"}'
  put /var/lib/kubelet/memory_manager_state '{"policyName":"None"}'
  put "$1" 'kind: KubeletConfiguration' "authentication: {x509: {clientCAFile: $PKI/ca.crt}}" 'cgroupDriver: systemd' "staticPodPath: $MANIFESTS" "${@:3}"
  kubeconfig "$2"
}

static_pod() { # static_pod NAME FLAG...
  local flags=("${@:2}")
  put "$MANIFESTS/$1.yaml" "metadata: {name: $1}" spec: "  volumes: [{name: a, hostPath: {path: $PKI}}]" '  containers:' '  - image: example.org/pause:3' \
    '    env: [{name: A, value: PLANTED}]' "    volumeMounts: [{name: a, mountPath: $PKI}]" '    command:' "    - $1" "${flags[@]/#/    - }"
}

with_containerd() {
  local cri='[plugins."io.containerd.grpc.v1.cri"'
  program /usr/bin/containerd /usr/sbin/runc /opt/cni/bin/portmap
  daemon containerd "/usr/bin/containerd $*" 'Environment=HTTPS_PROXY=http://a:PLANTED%%21@proxy'
  mkdir -p /var/lib/containerd
  put /etc/containerd/config.toml 'version = 2' "$cri]" 'sandbox_image = "example.org/pause:3"' "$cri.containerd.runtimes.runc]" \
    'runtime_type = "io.containerd.runc.v2"' "$cri.containerd.runtimes.runc.options]" 'SystemdCgroup = true'
  put /etc/cni/net.d/10-net.conflist '{"plugins":[{"type":"portmap","token":"PLANTED"}]}'
  put /etc/cni/net.d/kubeconfig 'token: "PLANTED"'
  put /var/lib/images example.org/pause:3
  script /usr/bin/ctr 'cat /var/lib/images'
}

with_ssh_socket() {
  put $UNITS/ssh.socket '[Socket]' "ListenStream=127.0.0.1:$PORT" '[Install]' WantedBy=sockets.target
  systemctl -q disable ssh
  systemctl -q enable ssh.socket
}

with_docker() {
  program /usr/bin/cri-dockerd
  daemon docker
  daemon cri-dockerd /usr/bin/cri-dockerd 'ExecStartPre=/usr/bin/touch /run/cri-dockerd.sock'
  add "$1" 'containerRuntimeEndpoint: unix:///run/cri-dockerd.sock'
}

with_etcd() {
  local ssl=/etc/ssl/etcd/ssl
  program /usr/local/bin/etcd
  put /var/lib/etcd/member/snap/db
  mkdir /var/lib/etcd/member/wal
  certificate $ssl/member{,-key}.pem
  put /etc/etcd.env ETCD_{DATA_DIR=/var/lib/etcd,CERT_FILE=$ssl/member.pem,KEY_FILE=$ssl/member-key.pem,INITIAL_CLUSTER_TOKEN=PLANTED}
  daemon "${1:-etcd}" /usr/local/bin/etcd EnvironmentFile=/etc/etcd.env
}

with_control_plane() {
  local name
  for name in apiserver front-proxy-client apiserver-etcd-client apiserver-kubelet-client; do certificate $PKI/$name.{crt,key}; done
  kubeconfig $PKI/scheduler.conf
  put $PKI/encryption.yaml 'keys:' '- {name: a, secret: PLANTED}'
  static_pod kube-apiserver --tls-{cert-file=$PKI/apiserver.crt,private-key-file=$PKI/apiserver.key} --encryption-provider-config=$PKI/encryption.yaml
  static_pod kube-scheduler --kubeconfig=$PKI/scheduler.conf
  static_pod kube-controller-manager --root-ca-file=$PKI/ca.crt
}

kubeadm() {
  with_containerd
  sysctls
  kubelet_files $CONFIG /etc/kubernetes/kubelet.conf
  daemon kubelet /usr/bin/kubelet
  put $UNITS/kubelet.service.d/10-kubeadm.conf '[Service]' "Environment=SITE=%H \"FILES=--kubeconfig=/etc/kubernetes/kubelet.conf --config=$CONFIG\"" \
    EnvironmentFile=-/etc/default/kubelet ExecStart= "ExecStart=/usr/bin/kubelet \$FILES \$KUBELET_EXTRA_ARGS \\" '' Restart=always
  put /etc/default/kubelet KUBELET_EXTRA_ARGS=--node-labels=a=PLANTED AWS_SECRET_ACCESS_KEY=PLANTED
  add /etc/fstab '//files/a /srv/a cifs noauto,password=PLANTED 0 0' '/swap.img none swap sw 0 0'
}

kubespray() {
  with_containerd
  sysctls
  kubelet_files /etc/kubernetes/kubelet{-config.yaml,.conf} 'protectKernelDefaults: true'
  put /etc/kubernetes/kubelet.env "KUBELET_HOSTNAME=\"--hostname-override=$NODE\"" "KUBELET_ARGS=\"--config=/etc/kubernetes/kubelet-config.yaml \\" \
    "--kubeconfig=/etc/kubernetes/kubelet.conf \\" ' "'
  daemon kubelet '/usr/bin/kubelet $KUBELET_PORT $KUBELET_HOSTNAME $KUBELET_ARGS' EnvironmentFile=-/etc/kubernetes/kubelet.env
  static_pod nginx-proxy
  systemctl -q mask swap.target
}

kops() {
  with_containerd -c /etc/containerd/config-kops.toml
  mv /etc/containerd/config{,-kops}.toml
  sysctls
  kubelet_files /var/lib/kubelet/kube{let.conf,config}
  put /etc/sysconfig/kubelet 'DAEMON_ARGS="--config=/var/lib/kubelet/kubelet.conf --kubeconfig=/var/lib/kubelet/kubeconfig"'
  daemon kubelet '/usr/bin/kubelet "$DAEMON_ARGS"' EnvironmentFile=/etc/sysconfig/kubelet
  at_boot kops-configuration true
}

eks() {
  with_containerd
  systemctl -q disable containerd
  kubelet_files /etc/kubernetes/kubelet/config.json /var/lib/kubelet/kubeconfig
  put /etc/kubernetes/kubelet/config.json '{' '    "cgroupDriver": "systemd",' '    "maxPods": 58' '}'
  put /etc/eks/kubelet/environment "NODEADM_KUBELET_ARGS=--config=/etc/kubernetes/kubelet/config.json --kubeconfig=/var/lib/kubelet/kubeconfig --hostname-override=$NODE"
  unit kubelet 'ExecStart=/usr/bin/kubelet $NODEADM_KUBELET_ARGS' EnvironmentFile=/etc/eks/kubelet/environment
  at_boot nodeadm-run 'systemctl restart containerd kubelet'
}

typhoon() {
  with_containerd
  program /usr/bin/podman
  put /etc/kubernetes/kubeconfig 'token: PLANTED'
  unit kubelet 'ExecStart=/usr/bin/podman run kubelet --config=/in/the/image'
  put $UNITS/kubelet.path '[Path]' PathExists=/etc/kubernetes/kubeconfig '[Install]' WantedBy=multi-user.target
  systemctl -q enable kubelet.path
  daemon etcd-member '/usr/bin/podman run etcd'
}

rancher() { # rancher k3s|rke2
  program "/usr/local/bin/$1"
  put "/etc/systemd/system/$1-agent.service.env" K3S_TOKEN=PLANTED
  put "/etc/rancher/$1/config.yaml" '# empty'
  put "/etc/rancher/$1/config.yaml.d/50-rancher.yaml" '{"token": "PLANTED"}'
  daemon "$1-agent" "/usr/local/bin/$1 agent --token PLANTED" EnvironmentFile=-/etc/{default/%N,systemd/system/%N.service.env} 'ExecStartPre=-/sbin/modprobe overlay'
}
