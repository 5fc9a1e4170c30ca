"""Checks, with a real admission webhook, that a plan only makes dry runs of evictions."""

import base64
import contextlib
import json
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from .api import Json
from .cluster import Cluster
from .operators import OPERATORS, Check, grant, load
from .product import Pitstop

CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
MOVING = "moving the pod, please retry"


class Webhook(BaseHTTPRequestHandler):
    refusal = ""
    requests: list[Json] = []

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        self.requests.append(request)
        status = {"code": 429 if self.refusal == MOVING else 403, "message": self.refusal}
        review["response"] = {"uid": request["uid"], "allowed": not self.refusal, "status": status}

        body = json.dumps(review).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def intercept_evictions(cluster: Cluster, directory: Path) -> Iterator[None]:
    certificate = directory / "apiserver.crt"
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, directory / "apiserver.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        webhook = {
            "name": "evictions.example.net",
            "clientConfig": {
                "url": f"https://127.0.0.1:{server.server_port}",
                "caBundle": base64.b64encode(certificate.read_bytes()).decode(),
            },
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/eviction"]}],
            "sideEffects": "NoneOnDryRun",
            "admissionReviewVersions": ["v1"],
        }
        cluster.api.call("POST", CONFIGURATIONS, {"metadata": {"name": "evictions"}, "webhooks": [webhook]})
        cluster.settle(2)
        yield
        cluster.api.call("DELETE", f"{CONFIGURATIONS}/evictions")
        server.shutdown()


def check_dry_runs(cluster: Cluster, pitstop: Pitstop) -> Iterator[Check]:
    host = load(cluster, OPERATORS[-1], True, required=2)[0]
    grant(cluster, "viewer", ["get", "list", "watch"])
    with intercept_evictions(cluster, pitstop.directory):
        before = cluster.api.items("Pod"), cluster.api.items("PodDisruptionBudget")
        for flags in [["--read-only"], ["--as", "viewer"]]:
            pitstop.query("plan", "drain", host, *flags)
            yield f"{' '.join(flags)} sent {len(Webhook.requests)} evictions", not Webhook.requests

        for refusal, verdict in [("", "finishes"), (MOVING, "waits"), ("not migratable", "unclear")]:
            Webhook.refusal = refusal
            forecast = pitstop.query("plan", "drain", host)["forecast"]
            summary = pitstop.query("resolve", "data/db", "--node", host)["summary"]
            is_quoted = Webhook.refusal in json.dumps(forecast) and Webhook.refusal in summary
            yield f"{forecast['verdict']}; {summary}", forecast["verdict"] == verdict and is_quoted

        are_dry = [request["dryRun"] and request["object"]["deleteOptions"]["dryRun"] == ["All"] for request in Webhook.requests]
        yield f"{sum(are_dry)} of {len(are_dry)} evictions had dryRun in the query and the body", bool(are_dry) and all(are_dry)
        yield "the pods and the PDB are unchanged", before == (cluster.api.items("Pod"), cluster.api.items("PodDisruptionBudget"))

        process = pitstop.start("drain", host, "--yes", "--timeout", "1m")
        while process.poll() is None:
            cluster.tick()
            if sum(not request["dryRun"] for request in Webhook.requests) > 1:
                Webhook.refusal = ""
        yield f"a drain that was refused twice exited {process.returncode}", process.returncode == 0 and not cluster.pods_on(host)
