"""Checks a saved case: serves its objects read-only, and compares the current predictions with what was observed then.

The first line of a file is the observation. Each other line is an object.
"""

import contextlib
import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlparse

from .api import KINDS, Json, node_of
from .compare import Score, compare_drain, compare_remedy
from .control_plane import write_kubeconfig
from .product import EVICT_ALL, Pitstop, recommended

PATH = re.compile(r"/(?:api|apis/[^/]+)/[^/]+(?:/namespaces/(?P<namespace>[^/]+))?/(?P<resource>[^/]+)(?:/(?P<name>[^/]+))?")
NOT_FOUND = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404, "message": "not found"}


class Handler(BaseHTTPRequestHandler):
    objects: list[Json] = []

    def do_GET(self) -> None:
        request = urlparse(self.path)
        query, match = parse_qs(request.query), PATH.fullmatch(request.path)
        if request.path == "/version":
            return self.reply({"major": "1", "minor": "34", "gitVersion": "v1.34.0"})
        if not match or "sendInitialEvents" in query:
            return self.reply(NOT_FOUND)
        if "watch" in query:
            self.send_response(200)
            self.end_headers()
            with contextlib.suppress(OSError):
                self.rfile.read()
            return None
        items = [item for item in self.objects if KINDS[item["kind"]][1] == match["resource"]]
        for part in ["namespace", "name"]:
            items = [item for item in items if match[part] in (None, item["metadata"].get(part))]
        if node := re.search("spec.nodeName=([^,]+)", query.get("fieldSelector", [""])[0]):
            items = [item for item in items if node_of(item) == node[1]]
        if match["name"]:
            return self.reply(items[0] if items else NOT_FOUND)
        return self.reply({"kind": "List", "metadata": {"resourceVersion": "1"}, "items": items})

    def do_POST(self) -> None:
        """Allows everything but the dry run of a pod, whose answer was not saved."""
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        access = body.get("spec", {}).get("resourceAttributes", {})
        is_dry_run = access.get("verb") == "create" and access.get("resource") == "pods" and not access.get("subresource")
        self.reply({**body, "status": {"allowed": not is_dry_run, "userInfo": {"username": "admin"}}})

    def reply(self, body: Json) -> None:
        with contextlib.suppress(OSError):
            self.send_response(body.get("code", 200))
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextlib.contextmanager
def serve(file: Path, directory: Path) -> Iterator[Json]:
    """Serves the file's objects, writes a kubeconfig to `directory`, and yields the observation."""
    observed, *Handler.objects = map(json.loads, file.read_text().splitlines())
    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        write_kubeconfig(directory, {"server": f"http://127.0.0.1:{server.server_port}"}, {})
        yield observed
        server.shutdown()


def replay(file: Path, pitstop: Pitstop) -> Score:
    with serve(file, pitstop.directory) as observed:
        if "budget" in observed:
            node = ["--node", observed["node"]] if "node" in observed else []
            offer = recommended(pitstop.query("plan", "resolve", observed["budget"], *node))
            is_still_recommended = offer is not None and offer["remedy"] == observed["remedy"]
            return compare_remedy(offer, observed) if is_still_recommended else Score()
        plan = pitstop.query("plan", "drain", observed["node"], *EVICT_ALL)
        score = compare_drain(plan, observed)
        for budget in pitstop.unannounced_blocks(observed["node"], plan):
            score.add("watch", "optimistic", f"{budget} was not announced")
        return score
