# shellcheck shell=bash
# Each case gets a new host. Together, they show each cell of "The next boot" in docs/reference/hosts.md.

# healthy LAYOUT: no refusal and no warning, also after a rewrite, a restart and without full sudo.
healthy() {
  host "$1"
  passes
  inside rewrite
  passes
  inside 'systemctl daemon-reload; systemctl try-restart "containerd*"'
  passes
  inside "allow_sudo '/usr/bin/systemctl reboot'"
  passes 'not checked without full sudo'
}

case_kubeadm() { healthy kubeadm; }
case_ssh_socket() { healthy 'kubeadm; with_ssh_socket'; }
case_kubespray() { NODE=cp-1 healthy 'kubespray; with_etcd; with_control_plane'; }
case_docker() { healthy 'kubespray; with_docker /etc/kubernetes/kubelet-config.yaml'; }
case_kops() { healthy kops; }
case_eks() { healthy eks; }
case_typhoon() { NODE=cp-1 healthy typhoon; }
case_k3s() { SUFFIX=+k3s1 healthy 'rancher k3s'; }
case_rke2() { SUFFIX=+rke2r1 healthy 'rancher rke2'; }

case_scope() {
  host 'daemon unknown'
  passes 'not checked: .*the kubelet'
}

case_changes() {
  host 'kubeadm; put /etc/netplan/50-net.yaml old; put /etc/cron.d/job'
  passes 'no fault found in .*the kubelet'
  lacks 'changed since'
  inside 'put /etc/netplan/50-net.yaml new; touch -d 2001-01-01 /etc/netplan/*; put /etc/motd; put /boot/vmlinuz-99.1; add $CONFIG "maxPods: 9"; rm /etc/cron.d/job'
  passes 'the kernel .99.1.*/etc/netplan/50-net.yaml, /var/lib/kubelet/config.yaml and 3 more'
  boot
  passes
  lacks 'changed since'
}

case_files() {
  host kubeadm
  inside 'rm /etc/kubernetes/kubelet.conf /usr/sbin/runc; : >$PKI/ca.crt; add $CONFIG "maxPods: PLANTED" "featureGates: {Gone: true}" {cpuManagerPolicy:\ static,memoryManagerPolicy:\ Static}'
  stops 'kubelet.conf is missing' 'ca.crt is empty' 'runc is missing' maxPods 'feature gate Gone' cpu_manager_state memory_manager_state
  inside 'add $CONFIG "  PLANTED: ["; add /etc/containerd/config.toml [; put /etc/default/kubelet KUBELET_EXTRA_ARGS=--network-plugin=PLANTED'
  stops 'config.yaml is not valid YAML' 'config.toml is rejected' 'flag --network-plugin'
}

case_runtime() {
  host kubeadm
  inside 'put /var/lib/images other; rm /opt/cni/bin/portmap'
  warns 'pause:3 is not on the host' 'portmap is missing'
  inside 'sed -i s/systemd/cgroupfs/ $CONFIG'
  # The kubelet adopts the driver of containerd 2.
  if "$REAL/containerd" --version | grep -q containerd/v2; then warns portmap; else stops 'the cgroup driver'; fi
  inside "sed -i '1a disabled_plugins = [\"io.containerd.grpc.v1.cri\"]' /etc/containerd/config.toml"
  stops 'disables the CRI plugin'
}

case_skew() {
  VERSION=v1.31.2 host kubeadm
  inside 'program /usr/bin/kubelet'
  stops 'newer than the API server'
}

case_server() {
  host 'SERVER=https://api:1; add /etc/hosts "127.0.0.1 api"; kubeadm'
  warns 'cannot reach'
  inside 'sed -i /api/d /etc/hosts'
  stops 'cannot resolve'
}

case_certificates() {
  NODE=cp-1 host 'kubeadm; with_etcd; with_control_plane'
  inside 'certificate /etc/ssl/etcd/ssl/member{,-key}.pem; certificate $PKI/apiserver.{crt,key}'
  passes
  inside 'authority other; certificate /etc/ssl/etcd/ssl/member{,-key}.pem'
  warns 'no CA on the host'
  inside 'cp $PKI/{front-proxy-client,apiserver}.key; certificate $PKI/apiserver-etcd-client.{crt,key} 3; kubeconfig $PKI/scheduler.conf -1'
  stops 'apiserver.crt does not match' 'etcd-client.crt .* expires in' 'scheduler.conf .* expired'
}

case_static_pods() {
  NODE=cp-1 host 'kubeadm; with_control_plane'
  inside 'cp $MANIFESTS/kube-scheduler.yaml{,.bak}; sed -i s/pause:3/new:1/ $MANIFESTS/kube-apiserver.yaml'
  warns 'yaml.bak defines' 'new:1 is not on the host'
  inside 'put /etc/audit.yaml "a: b"; add $MANIFESTS/kube-apiserver.yaml "    - --audit-policy-file=/etc/audit.yaml"; sed -i s/manifests/other/ $CONFIG'
  stops 'does not mount /etc/audit.yaml' staticPodPath
}

case_etcd() {
  NODE=cp-1 host 'kubespray; with_etcd store'
  inside 'rm -r /var/lib/etcd/member; systemctl -q disable store'
  stops "no longer holds etcd's data" 'store.service is not enabled'
}

case_units() {
  host 'kubeadm; with_docker $CONFIG'
  inside 'systemctl -q disable kubelet cri-dockerd; rm /etc/systemd/system/*.wants/ssh.service'
  stops {kubelet,cri-dockerd,ssh}'.service is not enabled'
  stays_down kubelet cri-dockerd ssh
}

case_unloaded_edit() {
  host kubeadm
  inside 'put /etc/systemd/system/kubelet.service.d/20.conf [Service] Environment=FILES=--v=2'
  stops 'without --kubeconfig'
  inside 'put /etc/systemd/system/kubelet.service.d/20.conf [Service] ExecStart=/usr/bin/kubelet'
  stops 'systemd refuses'
  stays_down kubelet
}

case_masked() {
  host eks
  inside 'rm /var/lib/kubelet/kubeconfig'
  warns 'kubeconfig is missing'
  inside 'systemctl -q mask kubelet'
  stops 'kubelet.service is masked'
  stays_down kubelet
}

case_started_by_hand() {
  host 'kubeadm; systemctl -q disable kubelet'
  inside 'systemctl start kubelet'
  stops 'kubelet.service is not enabled'
}

case_bundle() {
  SUFFIX=+rke2r1 host 'rancher rke2'
  inside 'put /etc/rancher/rke2/config.yaml.d/50-rancher.yaml "{{"; systemctl -q disable rke2-agent'
  stops 'is not valid YAML' 'rke2-agent.service is not enabled'
}

case_services() {
  host 'kubeadm; daemon firewalld; daemon balancer; daemon scanner'
  inside 'systemctl stop firewalld scanner; systemctl -q disable balancer; daemon fresh'
  warns 'firewalld is stopped' 'scanner is stopped' 'balancer.service is not enabled' 'fresh is enabled'
  stays_down balancer
  inside 'systemctl is-active firewalld'
}

case_sshd() {
  host kubeadm
  inside 'sed -i s/:$PORT/:2/ /etc/ssh/sshd_config'
  stops 'port 2'
}

case_sshd_behind_socket() {
  host 'kubeadm; with_ssh_socket'
  passes
  inside 'add /etc/ssh/sshd_config "PermitRootLogn no"'
  stops 'sshd rejects'
}

case_swap() {
  host kubeadm
  inside 'put /./swap.img; touch /etc/fstab'
  stops 'swap is turned on'
  inside 'put /etc/rc.local "swapoff -a"; systemctl restart kubelet'
  warns 'swap is turned on'
}

case_mounts() {
  NODE=cp-1 host 'kubeadm; with_etcd'
  inside 'mkdir /disk; mount --bind /disk /var/lib/containerd'
  warns '/var/lib/containerd is mounted, but not at boot'
  inside 'cp -a /var/lib/etcd /fast; mount --bind /fast /var/lib/etcd; mkdir /data; mount --bind /disk /data; add /etc/fstab "UUID=77aa /data ext4 defaults 0 2"'
  stops '/var/lib/etcd is mounted, but not at boot' 'missing device UUID=77aa'
}

case_host_name() {
  host kubeadm
  inside 'hostname other'
  warns 'the host name is now other'
  inside 'put /etc/hostname other'
  stops '/etc/hostname'
}

case_space() {
  host 'kubeadm; at_boot disks "mount -t tmpfs -o size=300m a /var/lib/containerd; mount -t tmpfs -o size=30m a /boot"'
  warns '/boot has only' 'containerd has only'
  inside 'fallocate -l 29m /boot/image; mount -o remount,nr_inodes=1 /var/lib/containerd'
  stops '/boot is full' 'no free inode'
}

case_kernel() {
  host kubeadm
  inside 'put /etc/selinux/config SELINUX=enforcing; put /etc/modprobe.d/cis.conf "install overlay /bin/true"; put /etc/sysctl.d/zz.conf "net.ipv4.ip_forward = 0"'
  warns SELinux 'overlay is loaded' ip_forward
}

case_hung() {
  host kubeadm
  inside 'script /usr/bin/ctr "sleep 600"'
  warns 'containerd did not list'
  inside 'script /usr/local/bin/readlink "sleep 600"'
  plan 2 unknown
  inside '! pgrep -x sleep'
}
