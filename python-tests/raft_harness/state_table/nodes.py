"""Members that replicate the objects `notes` and `rows`: in this process in Python, or as C programs."""

import functools
import itertools
import json
import subprocess
import threading
from contextlib import closing, suppress
from urllib.parse import urlencode

from raft_py import RaftError, RaftNode

from raft_harness.c_toolchain import prefix
from raft_harness.cluster import Cluster, Node
from raft_harness.http import Http, Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS, Process
from raft_harness.state_table import objects
from raft_harness.waiting import TIMEOUT, eventually

# In seconds. It exceeds the 5 seconds for which a Python call waits for its own replica.
REQUEST_TIMEOUT = 6
# A busy host must not change the leader. With little history, an absent member soon needs a snapshot.
SETTINGS = {"election_timeout_min": 1500, "election_timeout_max": 3000, "history_mib": 4, "record_mib": 0}


class Failure(Exception):
    """An error that HTTP or C has reported, with the same two attributes as a RaftError."""

    def __init__(self, code, maybe_happened, detail=""):
        super().__init__(f"{code}: {detail}")
        self.code = code
        self.maybe_happened = maybe_happened


REPORTED_ERRORS = (Failure, RaftError)


def retry(work, what):
    """Repeats `work` until it raises none of the product's errors, and returns its result."""

    def attempt():
        try:
            return [work()]
        except REPORTED_ERRORS as error:
            raise AssertionError(repr(error)) from error

    return eventually(attempt, what, interval=0.1)[0]


class HeldNode(Node):
    """A member that a test controls with the flags of `objects`, and calls over HTTP from any thread."""

    def __init__(self, cluster, node_id, port):
        super().__init__(cluster, node_id, port)
        self.prefix = str(cluster.directory / node_id)
        self.join: str | None = None
        """The address through which it joins, unless it is an initial member."""
        self.is_stopping = False

    def set_flags(self, *names):
        for name in names:
            objects.flag(self.prefix, name).touch()

    def clear_flag(self, name: str) -> None:
        objects.flag(self.prefix, name).unlink()

    def is_held(self):
        return objects.flag(self.prefix, "reached").exists()

    def request(self, method, path, body=None, headers=None, **query):
        """Returns a response with status 200, or raises Failure."""
        target = f"{path}?{urlencode(query)}" if query else path
        with closing(Http(self.host, self.port)) as http:
            try:
                response = http.request(method, target, body, headers)
            except Unreachable as error:
                if isinstance(error.__cause__, TimeoutError):
                    raise AssertionError(f"{target} got no response") from error
                raise Failure("unreachable", error.sent, str(error)) from error
        if response.status == 200:
            return response
        assert response.code, f"{target}: the error {response.status} has no problem document"
        if response.status in (400, 415):  # A mistake in the test, which no retry corrects.
            raise ValueError(f"{target}: {response.body}")
        assert response.status not in (429, 503) or "retry-after" in response.headers
        raise Failure(response.code, response.status == 504, response.json()["detail"])

    def add(self, on, *arguments, headers=None):
        command = {"call": "add", "args": arguments}
        return self.request("POST", "/api/propose", command, headers, on=on).json()["answer"]

    def tags(self, on, consistency="linearizable"):
        """What an object holds, or the keys of the store."""
        if on == "store":
            listing = self.request("GET", "/api/keys", consistency=consistency, values="false").json()
            return [item["key"] for item in listing["items"]]
        question = {"call": "tags", "args": []}
        return self.request("POST", "/api/query", question, on=on, consistency=consistency).json()["answer"]

    def put(self, key, value=1, **fields):
        self.request("POST", "/api/set", {"key": key, "value": value, **fields})

    def begin_stop(self) -> None:
        """Requests a stop, which a held step may delay, and does not wait for it."""

        def stop() -> None:
            with suppress(*REPORTED_ERRORS):
                self.request_stop(TIMEOUT)

        self.is_stopping = True
        threading.Thread(target=stop, daemon=True).start()

    def restart(self, *flags):
        """Stops gracefully, and starts with these flags."""
        self.stop()
        self.is_stopping = False
        self.set_flags(*flags)
        self.start()


class PythonNode(HeldNode):
    """`raft` is its RaftNode, and `notes` and `rows` are that node's objects."""

    interfaces = ("python", "http")
    workers = False
    raft = None

    @property
    def running(self):
        return self.raft is not None

    def start(self):
        self.http.close()
        self.notes = objects.Notes(self.prefix)
        self.rows = (objects.Rows if self.cluster.version == 1 else objects.MigratedRows)(self.prefix)
        peers = {node.node_id: node.address for node in self.cluster.initial_members}
        membership = {"join": [self.join]} if self.join else {"peers": peers}
        self.raft = RaftNode(
            self.node_id,
            self.port,
            data_dir=self.data,
            shared={"notes": self.notes, "rows": self.rows},
            workers=self.workers,
            request_timeout=REQUEST_TIMEOUT,
            **membership,
            **self.cluster.settings,
        )
        self.raft.start()
        return self

    def request_stop(self, timeout):
        self.raft.stop(timeout=timeout)

    def stop(self):
        if self.running:
            retry(self.raft.stop, f"{self} stops")
        self.raft = None

    kill = stop


class WorkersNode(PythonNode):
    """Its objects are proxies, and its calls can use the other members."""

    interfaces = ("python",)
    workers = True


@functools.cache
def _c_program():
    source = PYTHON_TESTS / "data/held_node.c"
    return prefix().compile(source, prefix().directory / "held_node", "cc", "-std=c11", "-g", "-pthread")


class CNode(HeldNode):
    """Runs data/held_node.c, in which `notes` is the default object."""

    interfaces = ("c", "http")
    _call_ids = itertools.count()

    def start(self):
        self.http.close()
        membership = {"join": self.join} if self.join else {"peers": self.cluster.peers}
        settings = {
            **membership,
            "data_dir": self.data,
            "request_timeout": 1000 * REQUEST_TIMEOUT,
            **self.cluster.settings,
        }
        command = [_c_program(), self.node_id, self.port, self.prefix, self.cluster.version]
        command += itertools.chain(*settings.items())
        self.process = Process(command, self.log, self.cluster.directory, stdin=subprocess.PIPE)
        self.call("nothing")  # It reads its input once raft_node_start() has returned.
        return self

    def call(self, function, first="-", second="-", timeout=0):
        """Runs a function of the program on a new thread. Returns its result, or raises Failure."""
        call_id = next(self._call_ids)
        self.process.child.stdin.write(f"{call_id} {function} {first} {second} {1000 * timeout}\n".encode())
        self.process.child.stdin.flush()
        path = objects.flag(self.prefix, f"result-{call_id}")
        eventually(lambda: path.exists() or not self.running, f"{function} returns in {self}", interval=0.05)
        assert path.exists(), f"{self} has exited with {self.process.wait()}"
        code, maybe_happened, text = path.read_text().split(" ", 2)
        if code != "ok":
            raise Failure(code, maybe_happened == "1", text)
        return json.loads(text or "null")

    def request_stop(self, timeout):
        self.call("stop", timeout=timeout)

    def stop(self):
        if self.process is not None:
            self.process.child.stdin.close()
            assert self.process.wait() == 0

    def kill(self):
        if self.process is not None:
            super().kill()
            self.process.child.stdin.close()


class HeldCluster(Cluster):
    """`node` is the member in the state, and `other` is another one, which leads at first."""

    def __init__(self, directory, size, node_class, settings):
        self.node_class = node_class
        self.settings = SETTINGS | settings
        self.version = 1
        """The version of `rows` in the nodes that start from now on."""
        super().__init__(directory, size)
        self.node = self.nodes[-1]
        self.initial_members = list(self.nodes)
        self.removed: list[HeldNode] = []

    def _make_nodes(self, size):
        return [self.node_class(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    @property
    def peers(self) -> str:
        return ",".join(f"{node.node_id}={node.address}" for node in self.initial_members)

    @property
    def other(self):
        return self.others(self.node)[0]

    def new_node(self) -> HeldNode:
        """Returns a further node, which is neither started nor a member."""
        (port,) = free_ports(1)
        node = self.node_class(self, f"node_{len(self.nodes)}", port)
        self.nodes.append(node)
        return node

    def make_leader(self, node: HeldNode) -> None:
        retry(lambda: node.request("POST", "/api/transfer", {"node_id": node.node_id}), f"{node} leads")

    def add(self, on, *arguments):
        """Adds a tag at another member, at least once."""
        retry(lambda: self.other.add(on, *arguments), f"{self.other} adds {arguments} to {on}")

    def write(self, tag, targets):
        """Writes a tag to each of these objects, or as a key to "store"."""
        for target in targets:
            if target == "store":
                retry(lambda: self.other.put(tag), f"{self.other} sets {tag}")
            else:
                self.add(target, tag)

    def snapshot(self):
        """Returns once all running members have a snapshot with every acknowledged write."""

        def take():
            return retry(lambda: self.other.request("POST", "/api/snapshot", {}), "a snapshot").json()[
                "index"
            ]

        index = take()

        def check_or_repeat():
            if all(node.status()["snapshot_index"] >= index for node in self.alive):
                return True
            take()  # A member skips a snapshot while it is busy with the previous one.
            return False

        eventually(check_or_repeat, "all members have the snapshot", interval=0.3)

    def release(self):
        """Removes the flags that block or fail a step."""
        for pattern in ("*.hold-*", "*.fail-*", "*.limit-*"):
            for path in self.directory.glob(pattern):
                path.unlink()

    def kill_all(self):
        self.release()
        for node in self.nodes:
            node.kill()
