"""Runs etcd, kube-apiserver, kube-controller-manager and kube-scheduler on loopback."""

import contextlib
import json
import os
import secrets
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from .api import Api, ApiError, Json

CONTROLLERS = (
    "deployment,replicaset,statefulset,disruption,resourcequota,serviceaccount,root-ca-cert-publisher,attachdetach,"
    "persistentvolume-binder,nodelifecycle,horizontalpodautoscaling,job"
)
START_TIMEOUT = 180


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def write_kubeconfig(directory: Path, cluster: Json, user: Json) -> None:
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": user}],
    }
    (directory / "kubeconfig").write_text(json.dumps(config))


@contextlib.contextmanager
def serve(directory: Path, command: str) -> Iterator[subprocess.Popen[bytes]]:
    words = command.split()
    with open(directory / f"{words[0]}.log", "w") as log:
        process = subprocess.Popen(words, cwd=directory, stdout=log, stderr=log, env={"PATH": os.environ["PATH"], "GOGC": "300"})
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def connect(directory: Path, server: subprocess.Popen[bytes], port: int, token: str) -> Api:
    deadline = time.monotonic() + START_TIMEOUT
    while server.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError, ApiError):
            api = Api(port, str(directory / "apiserver.crt"), token)
            api.call("GET", "/readyz")
            return api
        time.sleep(0.3)
    raise RuntimeError("kube-apiserver did not start:\n" + (directory / "kube-apiserver.log").read_text()[-2000:])


@contextlib.contextmanager
def control_plane(directory: Path, controller_names: str = CONTROLLERS) -> Iterator[Api]:
    """Starts the programs, and writes their logs and a kubeconfig to `directory`."""
    client_port, peer_port, port = free_ports(3)
    client, peer = f"http://127.0.0.1:{client_port}", f"http://127.0.0.1:{peer_port}"
    token = secrets.token_hex(16)
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", "accounts.key", "2048"], cwd=directory, check=True, capture_output=True)
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(directory / "apiserver.crt")}
    write_kubeconfig(directory, cluster, {"token": token})
    scheduler = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": "kubeconfig", "qps": 500, "burst": 500},
        "leaderElection": {"leaderElect": False},
        "podMaxBackoffSeconds": 1,
    }
    (directory / "scheduler.json").write_text(json.dumps(scheduler))
    etcd = f"""etcd --unsafe-no-fsync --listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer}
        --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"""
    api_server = f"""kube-apiserver --etcd-servers {client} --cert-dir . --bind-address 127.0.0.1 --advertise-address 127.0.0.1
        --secure-port {port} --endpoint-reconciler-type none --token-auth-file tokens --authorization-mode RBAC
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
        --service-account-issuer https://127.0.0.1 --enable-priority-and-fairness=false --allow-privileged
        --disable-admission-plugins TaintNodesByCondition,StorageObjectInUseProtection"""
    # The fake nodes send no heartbeats. pitstop reads the controller manager's lease, so leader election stays on.
    controllers = f"""kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --controllers {controller_names}
        --node-monitor-grace-period 1h --leader-elect-lease-duration 300s --leader-elect-renew-deadline 240s
        --horizontal-pod-autoscaler-sync-period 3s --kube-api-qps 500 --kube-api-burst 500 --flex-volume-plugin-dir plugins"""
    with serve(directory, etcd), serve(directory, api_server) as server:
        api = connect(directory, server, port, token)
        with serve(directory, controllers), serve(directory, "kube-scheduler --config scheduler.json --secure-port 0"):
            yield api
