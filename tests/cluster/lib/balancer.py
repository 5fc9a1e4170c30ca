"""Sends 5 requests per second to a Service, round-robin over the NODEs. Like a load balancer, it only uses nodes whose
kube-proxy has been healthy for 10s. Prints `answered` or `lost`, but only once every node has answered ten requests in a row.
Usage: balancer.py PORT NODE..."""

import http.client
import itertools
import sys
import time


def answers(node, port, path, limit):
    connection = http.client.HTTPConnection(node, port, timeout=limit)
    try:
        connection.request("GET", path)
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def takes(node):
    return answers(node, 10256, "/healthz", 2)


port, nodes = int(sys.argv[1]), sys.argv[2:]
# A failure says something about the run under test only if the Service worked through every node before it.
while not all(answers(node, port, "/", 10) for node in nodes * 10):
    print("the Service does not answer through every node yet", file=sys.stderr, flush=True)
    time.sleep(1)

away = dict.fromkeys(nodes, float("-inf"))
for node in itertools.cycle(nodes):
    time.sleep(0.2)
    if not takes(node):
        away[node] = time.monotonic()
    elif time.monotonic() - away[node] > 10:
        if answers(node, port, "/", 10):
            print("answered", flush=True)
        elif takes(node):
            print("lost at", node, time.strftime("%T"), flush=True)
