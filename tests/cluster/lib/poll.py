"""Sends 10 requests per second to each PORT of a node. Once all have answered ten in a row, it prints `answered` for each
request, or `lost` with its port and error.
Usage: poll.py NODE PORT..."""

import http.client
import sys
import threading
import time

INTERVAL = 0.1
TIMEOUT = 5


def request(node: str, port: int) -> str | None:
    """Returns the error, or None on success."""
    connection = http.client.HTTPConnection(node, port, timeout=TIMEOUT)
    try:
        connection.request("GET", "/")
        status = connection.getresponse().status
        return None if status == 200 else f"HTTP status {status}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()


def record(node: str, port: int) -> None:
    sent_at = time.strftime("%T")
    error = request(node, port)
    sys.stdout.write("answered\n" if error is None else f"lost at port {port}, sent at {sent_at}: {error}\n")
    sys.stdout.flush()


def main() -> None:
    node, ports = sys.argv[1], [int(port) for port in sys.argv[2:]]
    while any(request(node, port) for port in ports * 10):
        time.sleep(1)

    due = time.monotonic()
    while True:
        # A request that hangs must not delay the next.
        for port in ports:
            threading.Thread(target=record, args=(node, port), daemon=True).start()
        due += INTERVAL
        time.sleep(max(0, due - time.monotonic()))


main()
