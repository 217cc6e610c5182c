"""A value that one language sets is what every other one reads, and a compare-and-swap with it succeeds."""

import ctypes
import json
import math
import os
import random
import struct
import subprocess
from collections.abc import Callable, Iterator
from typing import Any, Union

import pytest
from raft_harness import TIMEOUT, MakeCluster
from raft_harness.c_toolchain import prefix
from raft_harness.doc_runner import EXAMPLES
from raft_harness.libraft import Library
from raft_py import RaftClient

Value = Union[int, float, str, bytes, list[float]]  # noqa: UP007
EDGES: list[Value] = [1192.3799999999999, 5e-324, 1.7976931348623157e308, -0.0, 1e22, -(2**63), 2**63 - 1]
EDGES += [2**53 + 1, "", "1.5", '"\\\n\U0001f600', b"", b"1.5", b"\x00\xff"]


def bits(number: float) -> int:
    return int.from_bytes(struct.pack("<d", number), "little")


def from_bits(number: int) -> float:
    return float(struct.unpack("<d", number.to_bytes(8, "little"))[0])


def values(rng: random.Random) -> Iterator[Value]:
    def any_float() -> float:
        number = from_bits(rng.getrandbits(64))
        return number if math.isfinite(number) else any_float()

    yield from EDGES
    for _ in range(10):
        yield any_float()
        yield rng.randrange(100_000) * 1.19
        yield [rng.choice([any_float, rng.random])() for _ in range(30)]
        yield rng.getrandbits(64) - 2**63
        yield "".join(chr(rng.randrange(1, rng.choice([0x80, 0xD800]))) for _ in range(8))
        yield rng.randbytes(rng.randrange(20))


class Python:
    def __init__(self, client: RaftClient) -> None:
        self.client = client

    def set(self, key: str, value: Value) -> None:
        self.client.set(key, value)

    def get(self, key: str, _kind: type) -> Any:
        return self.client.get(key)


class C:
    """A C program writes floats with 17 digits, and reads them with strtod."""

    def __init__(self, port: int) -> None:
        self.library = Library(prefix().library)
        self.client = self.library.client(port)

    def set(self, key: str, value: Value) -> None:
        call = self.client, key.encode()
        if isinstance(value, bytes):
            self.library.ok("raft_client_set", *call, value, len(value), 30_000, None)
        elif isinstance(value, str):
            self.library.ok("raft_client_set_text", *call, value.encode(), 30_000, None)
        else:
            self.library.ok("raft_client_set_json", *call, self.json(value).encode(), 30_000, None)

    def json(self, value: Any) -> str:
        if isinstance(value, list):
            return f"[{','.join(map(self.json, value))}]"
        return f"{value:.16e}" if isinstance(value, float) else str(value)

    def get(self, key: str, _kind: type) -> Any:
        value = self.library.made("raft_client_get", self.client, key.encode(), 0, 30_000)
        data = ctypes.string_at(self.library.raft_value_data(value), self.library.raft_value_size(value))
        found = self.library.raft_value_kind(value)
        self.library.raft_value_free(value)
        return {1: bytes, 2: bytes.decode, 3: json.loads}[found](data)


class Rust:
    """Drives raft-client/tests/programs/typed_values.rs."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self.process = process

    def ask(self, line: str) -> Any:
        assert self.process.stdin
        assert self.process.stdout
        print(line, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        assert response, f"the program has failed at: {line}"
        return json.loads(response)

    def set(self, key: str, value: Value) -> None:
        encoders: dict[type, Callable[[Any], object]] = {
            int: int,
            float: bits,
            list: lambda floats: list(map(bits, floats)),
            str: lambda text: list(text.encode()),
            bytes: list,
        }
        self.ask(f"set {key} {type(value).__name__} {encoders[type(value)](value)}")

    def get(self, key: str, kind: type) -> Any:
        decoders: dict[type, Callable[[Any], object]] = {
            int: int,
            float: from_bits,
            list: lambda floats: list(map(from_bits, floats)),
            str: lambda data: bytes(data).decode(),
            bytes: bytes,
        }
        return decoders[kind](self.ask(f"get {key} {kind.__name__}"))


@pytest.mark.parametrize("seed", [1, pytest.param(random.randrange(2**32), marks=pytest.mark.long, id="new")])
@pytest.mark.full
def test_values_round_trip(make_cluster: MakeCluster, seed: int) -> None:
    node = make_cluster(1).start()[0]
    environment = {**os.environ, "RAFT_ENDPOINTS": node.address}
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    c = C(node.port)
    with (
        RaftClient([node.address], timeout=TIMEOUT) as client,
        subprocess.Popen([EXAMPLES / "typed_values"], env=environment, **pipes) as process,
    ):
        languages: list[Any] = [Python(client), c, Rust(process)]
        for value in values(random.Random(seed)):
            for writer in languages:
                writer.set("k", value)
                for reader in languages:
                    read = reader.get("k", type(value))
                    assert repr(read) == repr(value), (seed, type(writer), type(reader))
                # The store compares lists by their text, which depends on the writer.
                if not isinstance(value, list) or isinstance(writer, Python):
                    client.set("k", value, if_value=value)
    c.library.raft_client_free(c.client)
