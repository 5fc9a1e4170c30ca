"""A TCP proxy on loopback that imitates a distant link, and counts what is downloaded."""

import asyncio
import contextlib
import math
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

CHUNK_BYTES = 16 * 1024
# A sender may be this far ahead of the link, so that a late timer wastes no bandwidth.
BUFFER_SECONDS = 0.01


@dataclass
class Link:
    name: str
    round_trip: float
    bytes_per_second: float = math.inf


@dataclass
class Direction:
    """One direction of a link. All connections share its bandwidth."""

    link: Link
    delivered: int = 0
    free_at: float = 0.0

    async def carry(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        sender = asyncio.create_task(self.send(source, in_flight))
        with contextlib.suppress(OSError), contextlib.closing(target):
            while True:
                arrives_at, chunk = await in_flight.get()
                await asyncio.sleep(arrives_at - time.monotonic())
                if not chunk:
                    break
                target.write(chunk)
                await target.drain()
                self.delivered += len(chunk)
        sender.cancel()

    async def send(self, source: asyncio.StreamReader, in_flight: asyncio.Queue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            while chunk := await source.read(CHUNK_BYTES):
                self.free_at = max(self.free_at, time.monotonic()) + len(chunk) / self.link.bytes_per_second
                in_flight.put_nowait((self.free_at + self.link.round_trip / 2, chunk))
                await asyncio.sleep(self.free_at - BUFFER_SECONDS - time.monotonic())
        in_flight.put_nowait((time.monotonic() + self.link.round_trip / 2, b""))


class Proxy:
    def __init__(self, link: Link, server_port: int) -> None:
        self.link = link
        self.server_port = server_port
        self.port = 0
        self.up, self.down = Direction(link), Direction(link)
        self.is_listening = threading.Event()
        self.stopped = threading.Event()

    async def connect(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(to_client):
            # TCP's handshake.
            await asyncio.sleep(self.link.round_trip)
            from_server, to_server = await asyncio.open_connection("127.0.0.1", self.server_port)
            await asyncio.gather(self.up.carry(from_client, to_server), self.down.carry(from_server, to_client))

    async def serve(self) -> None:
        with contextlib.closing(await asyncio.start_server(self.connect, "127.0.0.1", 0, backlog=1024)) as server:
            self.port = server.sockets[0].getsockname()[1]
            self.is_listening.set()
            await asyncio.to_thread(self.stopped.wait)


@contextlib.contextmanager
def proxy(link: Link, server_port: int) -> Iterator[Proxy]:
    result = Proxy(link, server_port)
    thread = threading.Thread(target=asyncio.run, args=[result.serve()])
    thread.start()
    try:
        result.is_listening.wait(10)
        yield result
    finally:
        result.stopped.set()
        thread.join()
