"""Channels messages for a daphne process that HTTP requests saturate, against Redis's pub/sub layer.

daphne imports this module.
"""

import asyncio
import os
import socket
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from typing import Any, BinaryIO

from raft_harness import Cluster, Process
from raft_harness.ports import free_ports
from raft_harness.web_servers import first_response, kill_group
from redis_servers import REDIS, redis_server
from suite_model import OURS, Row, Run, Workload
from suite_queue import NEEDS, VALUE

HTTP_CLIENTS = 8
VIEW_SECONDS = 0.002
MESSAGES_PER_SECOND = 105
# For each message to the measured process, so many go to a group that has no member there.
OTHERS = 20
LOST_AFTER_SECONDS = 10
HANDSHAKE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
TEXT_FRAME = 0x81
urlpatterns: list[Any] = []


def layer_settings(url: str) -> dict[str, Any]:
    if url.startswith("redis"):
        return {"BACKEND": "channels_redis.pubsub.RedisPubSubChannelLayer", "CONFIG": {"hosts": [url]}}
    return {"BACKEND": "raft_py.channels.RaftChannelLayer", "CONFIG": {"location": url}}


def make_application(url: str) -> Any:
    from channels.generic.websocket import AsyncWebsocketConsumer
    from channels.routing import ProtocolTypeRouter
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.http import JsonResponse
    from django.urls import path

    async def view(_request: object) -> Any:
        end = time.thread_time() + VIEW_SECONDS
        while time.thread_time() < end:
            pass
        return JsonResponse({"done": True})

    class Consumer(AsyncWebsocketConsumer):
        async def connect(self) -> None:
            await self.channel_layer.group_add("measured", self.channel_name)
            await self.accept()

        async def notify(self, message: dict[str, Any]) -> None:
            await self.send(str(time.monotonic() - message["sent"]))

    urlpatterns.append(path("", view))
    layers = {"default": layer_settings(url)}
    settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, CHANNEL_LAYERS=layers)
    return ProtocolTypeRouter({"http": get_asgi_application(), "websocket": Consumer.as_asgi()})


@contextmanager
def daphne(run: Run, url: str) -> Iterator[int]:
    """Starts a server, and returns its port."""
    (port,) = free_ports(1)
    program = (
        "import daphne.cli, suite_channels\n"
        f"application = suite_channels.make_application({url!r})\n"
        "daphne.cli.CommandLineInterface.entrypoint()"
    )
    (log := run.directory / "daphne/all.log").parent.mkdir(exist_ok=True)
    options = f"-v0 -b127.0.0.1 -p{port} --websocket_connect_timeout=60 __main__:application".split()
    env = {"PYTHONPATH": os.pathsep.join(sys.path)}
    process = Process([sys.executable, "-c", program, *options], log, env=env)
    try:
        first_response(port)
        yield port
    finally:
        kill_group(process)


def request_while(port: int, is_wanted: Callable[[], bool]) -> None:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        while is_wanted():
            connection.request("GET", "/")
            assert connection.getresponse().read() == b'{"done": true}'


async def send(url: str, count: int) -> None:
    """Sends at a fixed rate, without waiting for earlier messages."""
    from django.utils.module_loading import import_string

    settings = layer_settings(url)
    layer = import_string(settings["BACKEND"])(**settings["CONFIG"])
    await layer.group_send("other", {})  # This opens the connections.
    began = time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        for n in range(1, count * (OTHERS + 1) + 1):
            await asyncio.sleep(began + n / MESSAGES_PER_SECOND - time.monotonic())
            message = {"type": "notify", "sent": time.monotonic(), "text": VALUE}
            tasks.create_task(layer.group_send("other" if n % (OTHERS + 1) else "measured", message))
    await layer.flush()


def read_delays(frames: BinaryIO, count: int) -> list[float]:
    """Returns the milliseconds until the consumer got each message that arrived in time."""
    delays: list[float] = []
    end = time.monotonic() + LOST_AFTER_SECONDS
    with suppress(TimeoutError):
        while len(delays) < count and time.monotonic() < end:
            kind, length = frames.read(2)
            payload = frames.read(length)
            if kind == TEXT_FRAME:
                delays.append(1000 * float(payload))
    return delays


def one_round(run: Run, url: str) -> list[float]:
    count, is_done = run.scaled(25), threading.Event()
    with ExitStack() as stack:
        port = stack.enter_context(daphne(run, url))
        websocket = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
        frames = stack.enter_context(websocket.makefile("rb"))
        websocket.sendall(HANDSHAKE)
        status = frames.readline()
        assert b" 101 " in status, f"{url}: {status!r}"
        while frames.readline().strip():
            pass
        websocket.settimeout(LOST_AFTER_SECONDS)
        pool = stack.enter_context(ThreadPoolExecutor(HTTP_CLIENTS))
        stack.callback(is_done.set)
        clients = [
            pool.submit(request_while, port, lambda: not is_done.is_set()) for _ in range(HTTP_CLIENTS)
        ]
        asyncio.run(send(url, count))
        delays = read_delays(frames, count)
    for client in clients:
        client.result()
    return delays


def measure(run: Run) -> None:
    with Cluster(run.directory / OURS) as cluster, redis_server(run.directory) as (port, _):
        urls = {OURS: f"raft://{cluster.start().endpoints}", REDIS: f"redis://127.0.0.1:{port}"}
        rounds = [{name: one_round(run, url) for name, url in urls.items()} for _ in range(run.scaled(5))]
    for name in urls:
        delays = [one[name] or [1000 * LOST_AFTER_SECONDS] for one in rounds]
        run.record("delay", [statistics.median(one) for one in delays], name)
        run.record("delivered", [100 * len(one[name]) / run.scaled(25) for one in rounds], name)


ROWS = [
    Row("delay", "Median delay of Channels messages to a process that HTTP requests saturate", "ms"),
    Row("delivered", "… messages that arrive", "%"),
]
NEEDS_CHANNELS = (*NEEDS, "Django", "channels", "channels-redis", "daphne")
WORKLOADS = [Workload("channels", measure, ROWS, 120, paired=True, baseline=REDIS, needs=NEEDS_CHANNELS)]
