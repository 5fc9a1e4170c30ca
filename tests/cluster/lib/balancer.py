"""Sends 5 requests per second to a Service, round-robin over the NODEs. Like a load balancer, it only uses nodes whose
kube-proxy has been healthy for 10s. Once every node has answered ten requests in a row, it prints `answered` for each
request, or `lost` with its duration and error.
Usage: balancer.py PORT NODE..."""

import http.client
import itertools
import sys
import time


def request(node: str, port: int, path: str, timeout: float) -> str | None:
    """Returns the error, or None on success."""
    connection = http.client.HTTPConnection(node, port, timeout=timeout)
    phase = "connecting"
    try:
        connection.connect()
        phase = "awaiting the response"
        connection.request("GET", path)
        status = connection.getresponse().status
        return None if status == 200 else f"HTTP status {status}"
    except (OSError, http.client.HTTPException) as error:
        return f"{error!r} while {phase}"
    finally:
        connection.close()


def is_healthy(node: str) -> bool:
    return request(node, 10256, "/healthz", 2) is None


port, nodes = int(sys.argv[1]), sys.argv[2:]
# A failure is evidence against the run under test only if the Service worked through every node before it.
while any(request(node, port, "/", 10) for node in nodes * 10):
    print("the Service does not respond through every node yet", file=sys.stderr, flush=True)
    time.sleep(1)

last_unhealthy = dict.fromkeys(nodes, float("-inf"))
for node in itertools.cycle(nodes):
    time.sleep(0.2)
    if not is_healthy(node):
        last_unhealthy[node] = time.monotonic()
    elif time.monotonic() - last_unhealthy[node] > 10:
        sent_at = time.strftime("%T")
        started = time.monotonic()
        error = request(node, port, "/", 10)
        duration = time.monotonic() - started
        if error is None:
            print("answered", flush=True)
        elif is_healthy(node):
            print(f"lost at {node}, sent at {sent_at}, after {duration:.3f}s: {error}", flush=True)
