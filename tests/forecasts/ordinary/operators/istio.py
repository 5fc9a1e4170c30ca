"""Imitates Istio's injection of its proxy, with a real admission webhook."""

import base64
import contextlib
import json
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from ...api import Json, condition
from .base import Operator

INJECTOR = "istio-sidecar-injector"
PROXY = "istio-proxy"
STATUS = "sidecar.istio.io/status"
# The mount path and the medium of each emptyDir.
VOLUMES = {
    "workload-socket": ("/var/run/secrets/workload-spiffe-uds", ""),
    "credential-socket": ("/var/run/secrets/credential-uds", ""),
    "workload-certs": ("/var/run/secrets/workload-spiffe-credentials", ""),
    "istio-envoy": ("/etc/istio/proxy", "Memory"),
    "istio-data": ("/var/lib/istio/data", ""),
}


def injection(pod: Json) -> list[Json]:
    """Returns the JSON patch for a new pod."""
    annotations, spec = pod["metadata"].get("annotations", {}), pod["spec"]
    if STATUS in annotations:
        return []
    # A gateway's pod already has the container.
    default: Json = {"name": PROXY, "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}
    proxy = next((container for container in spec["containers"] if container["name"] == PROXY), default)
    mounts = proxy.get("volumeMounts", []) + [{"name": name, "mountPath": path} for name, (path, _) in VOLUMES.items()]
    others = [container for container in spec["containers"] if container is not proxy]
    volumes = [{"name": name, "emptyDir": {"medium": medium}} for name, (_, medium) in VOLUMES.items()]
    values = {
        "/metadata/annotations": annotations | {STATUS: json.dumps({"containers": [PROXY], "volumes": list(VOLUMES)})},
        "/spec/containers": [*others, proxy | {"image": "proxyv2:1", "volumeMounts": mounts}],
        "/spec/volumes": spec.get("volumes", []) + volumes,
    }
    return [{"op": "add", "path": path, "value": value} for path, value in values.items()]


def handler(istio: Operator) -> type[BaseHTTPRequestHandler]:
    class Injector(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if not istio.is_running():
                self.send_error(503)
                return
            request = review.pop("request")
            patch = base64.b64encode(json.dumps(injection(request["object"])).encode()).decode()
            review["response"] = {"uid": request["uid"], "allowed": True, "patchType": "JSONPatch", "patch": patch}

            body = json.dumps(review).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *_: object) -> None:
            pass

    return Injector


class Istio(Operator):
    LABELS = {"app": "istiod"}

    def reconcile(self) -> None:
        """It only answers the API server."""

    def is_busy(self) -> bool:
        # A ReplicaSet whose pod was refused tries again after a backoff.
        return self.is_running() and any(condition(item, "ReplicaFailure") for item in self.mirror.items("ReplicaSet"))

    @contextlib.contextmanager
    def serve(self, directory: Path) -> Iterator[None]:
        """Nothing here routes to a Service, so this registers a second configuration, whose webhooks have a URL."""
        certificate = directory / "apiserver.crt"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, directory / "apiserver.key")
        published = next(item for item in self.manifests.of_kind("MutatingWebhookConfiguration") if item["metadata"]["name"] == INJECTOR)
        with ThreadingHTTPServer(("127.0.0.1", 0), handler(self)) as server:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            client = {"url": f"https://127.0.0.1:{server.server_port}", "caBundle": base64.b64encode(certificate.read_bytes()).decode()}
            webhooks = [webhook | {"clientConfig": client} for webhook in published["webhooks"]]
            self.api.call("POST", self.manifests.collection(published), {"metadata": {"name": f"{INJECTOR}-served"}, "webhooks": webhooks})
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                server.shutdown()
