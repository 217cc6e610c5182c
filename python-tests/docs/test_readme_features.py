"""The README's table of features: each "yes" has its calls in that interface, and each "no" has none."""

import importlib
import inspect
import re
from collections.abc import Iterator

import pytest
from raft_harness import Cluster, c_header
from raft_harness.cli import raft_server
from raft_harness.process import REPOSITORY

# For each row, a pattern for each part of its feature. The same patterns search the names of all interfaces,
# and ignore case, so they also notice a feature that an interface gains.
FEATURES = {
    "Keys, compare-and-swap and transactions": [r"(\b|_)get\b", r"if.(revision|match)|txn_if", r"txn"],
    "Expiring keys and leases": [r"ttl", r"lease"],
    "Watches of keys": [r"watch"],
    "A local cache of keys": [r"cache"],
    "Locks and leader election": [r"(\b|_)lock\b", r"campaign|\belect\b"],
    "Semaphores and barriers": [r"semaphore", r"barrier"],
    "Job queues, with delays and retries": [r"(queue|job).*(\b|_)put", r"(queue|job).*(claim|work)"],
    "A job's progress and result; cancelling it while it runs": [
        r"(queue|job).*report",
        r"(queue|job).*(result|keep)|ack_with",
        r"cancel.*running",
    ],
    "Unique and periodic jobs": [r"unique", r"period"],
    "Embed a node in your program": [r"node(builder)?(\.|::|_)start"],
    "Replicate your own object, in memory or on disk": [
        r"raft_py\.replicated|::App\b|add_state_machine",
        r"on_?disk|set_digest",
    ],
    "Call such an object": [r"propose", r"query"],
    "Wait until an object changes": [r"(\.|::|client_|/| )changes\b"],
    "Timers in an object": [r"timer|replicated\(.*\bat\b"],
    "Ready-made objects: SQLite and data structures": [r"database|sqlite", r"repl_?dict"],
    "Test an object on simulated and in-process clusters": [r"simulat|StateMachineTest", r"testing"],
    "Add and remove members, transfer leadership": [
        r"add_member|members add|(put|post) /api/members",
        r"remove_member|members remove|delete /api/members",
        r"transfer",
    ],
    "Create and revoke access tokens": [r"(add|revoke)_token|\btokens\b"],
    "Take a backup": [r"(?<!from-)backup"],
}
PYTHON_MODULES = ["raft_py", "raft_py.batteries", "raft_py.database", "raft_py.testing"]
RUST_SOURCES = [
    "raft-client/src/**/*.rs",
    "raft-node/src/embedded/**/*.rs",
    "raft-node/src/machine/**/*.rs",
    "raft-node/src/settings/builder.rs",
    "raft-sim/src/custom_machine/mod.rs",
]
RUST_ITEM = re.compile(
    r"^impl(?:<.*?>)? (?P<owner>\w+)"
    r"|^(?P<attributes>(?: *#\[.*\n)*)(?P<indent> *)pub (?:const |async )*(?:fn|struct|trait) (?P<name>\w+)",
    re.MULTILINE,
)


def table() -> dict[str, dict[str, str]]:
    """The cells of each feature, by interface. Links are reduced to their text."""
    text = re.sub(r"\[(.*?)\]\(.*?\)", r"\1", (REPOSITORY / "README.md").read_text())
    (lines,) = re.findall(r"^\| Feature \|.*?\n\n", text, re.MULTILINE | re.DOTALL)
    header, _rule, *rows = [line.strip("| ").split(" | ") for line in lines.strip().splitlines()]
    return {feature: dict(zip(header[1:], cells, strict=True)) for feature, *cells in rows}


def python_names() -> Iterator[str]:
    """Each public class, function and method, with its parameters."""
    for module in map(importlib.import_module, PYTHON_MODULES):
        for name in module.__all__:
            item = getattr(module, name)
            members = inspect.getmembers(item, inspect.isfunction) if inspect.isclass(item) else []
            public = {f"{name}.{member}": it for member, it in members if not member.startswith("_")}
            for path, it in {name: item, **public}.items():
                parameters = inspect.signature(it).parameters if inspect.isfunction(it) else []
                yield f"{module.__name__}.{path}({', '.join(parameters)})"


def rust_names() -> Iterator[str]:
    """Each public item that rustdoc shows, after its type or module."""
    for path in (path for pattern in RUST_SOURCES for path in REPOSITORY.glob(pattern)):
        owner = ""
        for item in RUST_ITEM.finditer(path.read_text()):
            if item["owner"]:
                owner = item["owner"]
            elif "doc(hidden)" not in item["attributes"]:
                yield f"{owner if item['indent'] else path.stem}::{item['name']}"


def c_names() -> Iterator[str]:
    """Each function, each struct with its fields, and the paths of the HTTP API that C can request."""
    header = re.sub(r"/\*.*?\*/", "", c_header.HEADER.read_text(), flags=re.DOTALL)
    for body, name in re.findall(r"struct \w* ?\{(.*?)\} (\w+);", header, re.DOTALL):
        yield " ".join([name, *re.findall(r"(\w+);", body)])
    for function in c_header.functions():
        yield f"{function.name}({', '.join(parameter.name for parameter in function.parameters)})"
        if function.name == "raft_queue_request":
            (paths,) = re.findall(r"below /api:(.*?)\.", function.comment, re.DOTALL)
            yield from re.findall(r"\w+", paths)


def http_names(cluster: Cluster) -> Iterator[str]:
    """Each method and path with its parameters and the fields of its body, and the paths of etcd's API."""
    document = cluster[0].http.get("/openapi.json").ok()
    schemas = document["components"]["schemas"]
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            parameters = [parameter["name"] for parameter in operation.get("parameters", [])]
            bodies = re.findall(r"#/components/schemas/(\w+)", str(operation.get("requestBody")))
            fields = [field for body in bodies for field in schemas[body].get("properties", [])]
            yield " ".join([method, path, *parameters, *fields])
    methods = (REPOSITORY / "raft-node/src/server/etcd/methods.rs").read_text()
    yield from re.findall(r'"(/v3/[\w/]+)"', methods)


def cli_names(*command: str) -> Iterator[str]:
    """A command and all its subcommands, each with its options."""
    text = raft_server(*command, "--help").out
    yield " ".join([*command, *re.findall(r"^ {2,6}(?:-\w, )?(--[a-z-]+)", text, re.MULTILINE)])
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  ([a-z-]+)  ", listed, re.MULTILINE):
        if name != "help":
            yield from cli_names(*command, name)


@pytest.fixture(scope="module")
def names(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[str]]:
    with Cluster(tmp_path_factory.mktemp("features"), 1) as cluster:
        http = list(http_names(cluster.start()))
    return {
        "Python": list(python_names()),
        "Rust": list(rust_names()),
        "C": list(c_names()),
        "HTTP": http,
        "CLI": list(cli_names()),
    }


def test_every_row_is_checked() -> None:
    assert list(table()) == list(FEATURES)


@pytest.mark.parametrize("interface", ["Python", "Rust", "C", "HTTP", "CLI"])
def test_the_cells_match_the_interface(interface: str, names: dict[str, list[str]]) -> None:
    wrong = []
    for feature, cells in table().items():
        answer = cells[interface].partition(",")[0]
        assert answer in ("yes", "no"), feature
        for pattern in FEATURES[feature]:
            found = [name for name in names[interface] if re.search(pattern, name, re.IGNORECASE)]
            if bool(found) != (answer == "yes"):
                wrong.append(f"{feature}: the README says {answer}, but {pattern} finds {found}")
    assert not wrong, "\n".join(wrong)
