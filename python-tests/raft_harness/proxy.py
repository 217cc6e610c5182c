"""TCP proxies that limit bandwidth or add latency."""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Iterator
from types import TracebackType
from typing import Self

from raft_harness.waiting import TIMEOUT

CHUNK_SIZE = 16 << 10


class ThrottlingProxy:
    """A proxy that limits the bandwidth to one local address, as a context manager.

    The limit applies to all connections together. The return direction is not limited.
    """

    def __init__(self, target: int, bytes_per_second: float) -> None:
        self.target = target
        self.limit(bytes_per_second)
        self._turn = threading.Lock()
        self._lock = threading.Lock()
        self._open: list[socket.socket] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._closed = False
        self._silent: set[socket.socket] = set()
        self._start(self._accept)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._closed = True
        _close(self._listener)  # without the shutdown, a blocked thread would accept one more
        self.cut()

    def limit(self, bytes_per_second: float) -> None:
        """Sets the bandwidth limit."""
        self._seconds_per_byte = 1 / bytes_per_second

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Forwards nothing to the target until the block ends."""
        with self._turn:
            yield

    def cut(self) -> None:
        """Closes every connection. Data in flight is lost."""
        with self._lock:
            cut, self._open = self._open, []
        for end in cut:
            _close(end)

    def silence(self) -> None:
        """Discards the data of the open connections from now on. New connections work."""
        with self._lock:
            self._silent.update(self._open)

    @staticmethod
    def _start(work: object, *arguments: object) -> None:
        threading.Thread(target=work, args=arguments, daemon=True).start()  # type: ignore[arg-type]

    def _accept(self) -> None:
        while not self._closed:
            try:
                caller, _ = self._listener.accept()
            except OSError:
                return
            try:
                called = socket.create_connection(("127.0.0.1", self.target), timeout=TIMEOUT)
            except OSError:
                _close(caller)
                continue
            called.settimeout(None)
            for end in (caller, called):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self._lock:
                self._open += [caller, called]
            self._relay(caller, called)

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._forward, caller, called, True)
        self._start(self._forward, called, caller, False)

    def _closes_before(self, _response: bytes) -> bool:
        """Whether to close the connection instead of forwarding this part of a response."""
        return False

    def _changed(self, request: bytes) -> bytes:
        """Returns what to forward in the place of this part of a request."""
        return request

    def _forward(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with contextlib.suppress(OSError):
            while piece := source.recv(CHUNK_SIZE):
                if source in self._silent:
                    continue
                if is_request:
                    with self._turn:
                        time.sleep(len(piece) * self._seconds_per_byte)
                elif self._closes_before(piece):
                    break
                sink.sendall(self._changed(piece) if is_request else piece)
        _close(source)
        _close(sink)


class ResponseLossProxy(ThrottlingProxy):
    """Closes the connection instead of forwarding the first response that contains a text."""

    def __init__(self, target: int, text: bytes) -> None:
        self._text = text
        self.has_lost_response = False
        super().__init__(target, float("inf"))

    def _closes_before(self, response: bytes) -> bool:
        is_lost = self._text in response and not self.has_lost_response
        self.has_lost_response |= is_lost
        return is_lost


class LatencyProxy(ThrottlingProxy):
    """A proxy that delays all data to and from one local address by the given seconds."""

    def __init__(self, target: int, seconds: float) -> None:
        self.seconds = seconds
        super().__init__(target, bytes_per_second=1e9)

    def _relay(self, caller: socket.socket, called: socket.socket) -> None:
        self._start(self._forward_delayed, caller, called)
        self._start(self._forward_delayed, called, caller)

    def _forward_delayed(self, source: socket.socket, sink: socket.socket) -> None:
        under_way: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        self._start(self._deliver, under_way, sink)
        piece = b"x"
        while piece:
            try:
                piece = source.recv(CHUNK_SIZE)
            except OSError:
                piece = b""
            under_way.put((time.monotonic() + self.seconds, piece))

    @staticmethod
    def _deliver(under_way: "queue.SimpleQueue[tuple[float, bytes]]", sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                due, piece = under_way.get()
                time.sleep(max(0.0, due - time.monotonic()))
                if not piece:
                    break
                sink.sendall(piece)
        _close(sink)


def _close(end: socket.socket) -> None:
    # The shutdown wakes any other thread that is blocked reading from it.
    with contextlib.suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
    end.close()
