"""The rule for text, JSON and bytes, and the ways to read keys."""

import base64
import json
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pexpect
import pytest
from raft_harness.browser import DashboardServer
from raft_harness.c_toolchain import prefix
from raft_harness.cli_fixtures import Cli
from raft_harness.etcd_api import GrpcConnection, b64, encode, get, put
from raft_harness.http import Http
from raft_harness.libraft import Library
from raft_harness.seeds import seed
from raft_py import RaftClient

TEXTS = [
    "",
    "blue",
    "5",
    "1.0",
    "null",
    '"q"',
    '{"ttl":60}',
    "-x",
    " ",
    "\n",
    "\r\n",
    "\\",
    "é😀",
    "\ufeff",
    "\0",
]
NUMBERS = ["1.0", "-0", "1e3", "12345678901234567890123", "0.10"]
JSON, BYTES = "application/json", "application/octet-stream"


def random_text(rng: random.Random) -> str:
    return "".join(rng.choices(TEXTS, k=rng.choice([1, 1, 2, 5])))


def random_json(rng: random.Random) -> str:
    number, string = rng.choice(NUMBERS), json.dumps(random_text(rng), ensure_ascii=rng.random() < 0.5)
    return rng.choice([number, "null", f'{{"z": {string},\n "a":[{number}]}}', f'{{"less":{number}}}'])


def random_bytes(rng: random.Random) -> bytes:
    return rng.choice([random_text(rng).encode(), random_text(rng).encode("utf-16"), rng.randbytes(9)])


def write_through_each_interface(cli: Cli, rng: random.Random) -> None:
    node = cli.node
    for flag, data in [
        ("string", random_text(rng).encode()),
        ("json", random_json(rng).encode()),
        ("bytes", random_bytes(rng)),
    ]:
        cli.binary("set", f"cli-{flag}", "-", f"--{flag}", stdin=data)
    node.http.set_key("http-string", random_text(rng)).ok()
    node.http.request("PUT", "/api/raw/http-json", random_json(rng).encode(), {"Content-Type": JSON}).ok()
    node.http.request("PUT", "/api/raw/http-bytes", random_bytes(rng), {"Content-Type": BYTES}).ok()
    put(node.http, "etcd-gateway", random_text(rng))
    grpc = GrpcConnection(node)
    assert grpc.call("/etcdserverpb.KV/Put", encode({1: b"etcd-grpc", 2: random_bytes(rng)}))[0] == 0
    grpc.close()
    with RaftClient([node.address]) as python:
        python.set("python-string", random_text(rng))
        python.set("python-json", json.loads(random_json(rng)))
        python.set("python-bytes", random_bytes(rng))
    raft, data = Library(prefix().library), random_bytes(rng)
    c = raft.client(node.port)
    raft.ok("raft_client_set_text", c, b"c-string", random_text(rng).encode(), 0, None)
    raft.ok("raft_client_set_json", c, b"c-json", random_json(rng).encode(), 0, None)
    raft.ok("raft_client_set", c, b"c-bytes", data, len(data), 0, None)
    raft.raft_client_free(c)


def stored(cli: Cli) -> dict[str, tuple[str, bytes]]:
    """The media type and the exact bytes of every value."""
    http = cli.node.http
    responses = {
        row["key"]: http.get(f"/api/raw/{row['key']}") for row in http.get("/api/keys").ok()["items"]
    }
    return {key: (response.headers["content-type"], response.body) for key, response in responses.items()}


@pytest.fixture
def dashboard_api(client_cli: Cli, tmp_path: Path) -> Iterator[Http]:
    server = DashboardServer(client_cli.node.cluster, tmp_path / "log").start()
    http = Http("127.0.0.1", server.port)
    yield http
    http.close()
    server.kill()


@pytest.mark.parametrize("rounds", [1, pytest.param(25, marks=pytest.mark.long)])
@pytest.mark.full
def test_values_survive_a_round_trip(client_cli: Cli, dashboard_api: Http, rounds: int) -> None:
    cli, rng = client_cli, random.Random(seed())
    for _ in range(rounds):
        write_through_each_interface(cli, rng)
        original = stored(cli)
        assert len(original) == 14
        for key, (media_type, _) in original.items():
            text = cli.binary("get", key, "--raw")
            condition = [] if b"\0" in text else [b"--if-value=" + text]
            cli.binary("set", key, "-", *condition, stdin=text)
            if media_type == BYTES:
                cli.ok("set", key, "edited")
                cli.binary("set", key, "-", stdin=text)
        assert stored(cli) == original, "get and set"

        for key in original:
            read = dashboard_api.get(f"/api/raw?key={key}")
            as_bytes = json.dumps({"$base64": base64.b64encode(read.body).decode()})
            value = as_bytes if read.headers["content-type"] == BYTES else read.body.decode()
            body = f'{{"key":"{key}","value":{value}}}'.encode()
            dashboard_api.request("POST", "/api/set", body, {"Content-Type": JSON}).ok()
        assert stored(cli) == original, "the dashboard's API"

        exported = cli.binary("export")
        cli.ok("delete", "--all")
        cli.binary("import", "-", stdin=exported)
        assert stored(cli) == original, "export and import"


def test_input_that_may_be_utf16_needs_a_flag(client_cli: Cli) -> None:
    command = [*client_cli.command, "set", "k", "-"]
    done = subprocess.run(command, input=b"\xff\xfe\x8c\x8d", capture_output=True, check=False)
    assert done.returncode == 2
    assert b"--string" in done.stderr
    assert b"--bytes" in done.stderr


@pytest.mark.full
def test_an_etcd_client_reads_what_was_typed(client_cli: Cli) -> None:
    put(client_cli.node.http, "config", "blue")
    failed = client_cli.run("put", "config", "x", "--if-value", "red")
    assert failed.code == 1
    assert '"value":"blue"' in failed.err
    client_cli.ok("put", "config", '{"ttl":60}', "--if-value", "blue")
    assert get(client_cli.node.http, "config")["kvs"][0]["value"] == b64('{"ttl":60}')
    program, *arguments = client_cli.command
    with pexpect.spawn(program, [*arguments, "get", "config"]) as terminal:
        assert terminal.read() == b'{"ttl":60}\r\n'


def test_new_text_is_a_string_without_a_flag(client_cli: Cli) -> None:
    client_cli.ok("incr", "n")
    client_cli.ok("set", "n", "5", "--json", "--if-value", "1")
    assert client_cli.ok("incr", "n", "-2") == "3\n"
    client_cli.ok("set", "n", "5", "--string")
    client_cli.ok("set", "n", "6")
    assert "--json" in client_cli.run("incr", "n").one_line_error()


@pytest.mark.parametrize(("flag", "new"), [("--json", 4), ("--string", "4")])
def test_compare_and_swap_keeps_the_type_that_it_matched(client_cli: Cli, flag: str, new: object) -> None:
    client_cli.ok("set", "stock", "5", flag)
    client_cli.ok("set", "stock", "4", "--if-value", "5")
    assert client_cli.json("get", "stock")["value"] == new


def test_a_dash_directly_after_the_separator_is_a_value(client_cli: Cli) -> None:
    client_cli.ok("set", "a", "--", "-", stdin="piped")
    client_cli.ok(stdin="set b -- -\n")
    client_cli.ok("set", "--", "c", "-", stdin="piped")
    assert client_cli.ok("get", "--all") == "a -\nb -\nc piped\n"


@pytest.mark.parametrize(
    ("old", "arguments", "stdin", "new"),
    [
        ("true", ["false"], "", "false"),
        ("5", ["four", "--if-value", "5"], "", "four"),
        ('{"ttl":60}', ["-"], '{"ttl":90}', '{"ttl":90}'),
    ],
)
@pytest.mark.full
def test_a_script_is_warned_that_json_became_a_string(
    client_cli: Cli, old: str, arguments: list[str], stdin: str, new: str
) -> None:
    client_cli.ok("set", "k", old, "--json")
    client_cli.ok("set", "k", "-", stdin=client_cli.ok("get", "k"))
    assert client_cli.json("get", "k")["value"] == json.loads(old)
    done = client_cli.run("set", "k", *arguments, stdin=stdin)
    assert (done.code, "held JSON, and now holds a string" in done.err) == (0, True)
    assert client_cli.json("get", "k")["value"] == new


@pytest.mark.parametrize("flags", [[], ["--string"], ["--if-value", "b"]])
@pytest.mark.full
def test_a_script_is_warned_that_a_key_lost_its_lease(client_cli: Cli, flags: list[str]) -> None:
    lease = str(client_cli.json("lease", "grant", "10m")["lease"])
    for value in "ab":
        client_cli.ok("set", "k", value, "--lease", lease)
    done = client_cli.run("set", "k", "c", *flags)
    assert (done.code, f"had lease {lease}, and no longer expires" in done.err) == (0, True)
    client_cli.ok("set", "k", "d", "--string")


@pytest.mark.full
def test_a_script_is_warned_that_a_string_gained_a_newline(client_cli: Cli) -> None:
    client_cli.ok("set", "k", "text")
    client_cli.ok("set", "k", "-", stdin=client_cli.ok("get", "k", "--raw"))
    assert "get --raw" in client_cli.run("set", "k", "-", stdin=client_cli.ok("get", "k")).err


@pytest.mark.full
def test_an_export_of_json_that_resembles_bytes_can_be_imported(client_cli: Cli) -> None:
    client_cli.ok("set", "k", '{"$base64":5}', "--json")
    client_cli.ok("import", "-", stdin=client_cli.ok("export"))
    assert client_cli.ok("get", "k") == '{"$base64":5}\n'


def test_prefixes_and_past_revisions(client_cli: Cli) -> None:
    revision = str(client_cli.json("set", "app/a", "old")["revision"])
    client_cli.ok(stdin="set app/a 'x y'\nset 'app/b c' [1] --json\nset other 1\n")
    put(client_cli.node.http, "app/d", "two\nlines")
    for form in ("get --prefix app/", "get app/ --prefix", "keys --prefix app/ --values"):
        assert client_cli.ok(*form.split()) == 'app/a x y\n"app/b c" [1]\napp/d "two\\nlines"\n'
        assert client_cli.ok(*form.split(), "--revision", revision) == "app/a old\n"
    assert client_cli.ok("get", "app/a", "--rev", revision) == "old\n"
    assert client_cli.run("get", "other", "--rev", revision).code == 1
    assert "revision" in client_cli.run("get", "other", "--rev", "999999999").one_line_error()
    assert client_cli.json("get", "--prefix", "none/")["items"] == []
    assert "not a pattern" in client_cli.run("keys", "*").err
    assert "not a pattern" in client_cli.run("delete", "--prefix", "app/*").err
    assert "unset variable" in client_cli.run("delete", "--prefix").one_line_error()
    assert client_cli.json("del", "app/", "--prefix")["count"] == 3


def test_ttls_and_leases(client_cli: Cli) -> None:
    lease = client_cli.json("set", "session", "x", "--ttl", "600")["lease"]
    assert 400 < int(client_cli.ok("ttl", "session").removesuffix("s\n")) <= 600
    assert json.loads(client_cli.ok("lease", "keep-alive", str(lease))) == {"lease": lease, "ttl_ms": 600_000}
    assert lease in [row["lease"] for row in client_cli.json("lease", "list")["leases"]]
    assert client_cli.ok("lease", "list", str(lease), "-o", "text").endswith('Keys: "session"\n')
    assert client_cli.run("set", "session", "y").code == 0
    assert client_cli.ok("ttl", "session") == "none\n"
    assert client_cli.run("ttl", "missing").code == 1


@pytest.mark.full
def test_an_ambiguous_lease_id_names_the_lease_that_exists(client_cli: Cli) -> None:
    digits = "6941234567890123"
    for lease in (int(digits), int(digits, 16)):
        client_cli.ok("lease", "grant", "10m", "--id", str(lease))
    assert client_cli.json("lease", "revoke", digits)["lease"] == int(digits)
    assert client_cli.json("lease", "revoke", digits)["lease"] == int(digits, 16)


@pytest.mark.long
@pytest.mark.parametrize("suffix", [b"", b"\xff"])
def test_more_keys_than_one_request_can_delete(client_cli: Cli, suffix: bytes) -> None:
    keys = (base64.b64encode(b"k%d%s" % (n, suffix)).decode() for n in range(100_100))
    client_cli.ok("import", "-", stdin=json.dumps([{"key_base64": key, "value": 1} for key in keys]))
    deleted = client_cli.json("delete", "--all")
    assert deleted["count"] == 100_100
    assert deleted["first_revision"] < deleted["revision"]
    assert client_cli.ok("keys", "--count", "--revision", str(deleted["first_revision"] - 1)) == "100100\n"
    assert client_cli.ok("keys") == ""


@pytest.mark.long
def test_more_leases_than_one_page_has(client_cli: Cli) -> None:
    before = len(client_cli.json("lease", "list")["leases"])
    records = [{"key": str(n), "value": 1, "ttl_ms": 3_600_000} for n in range(10_050)]
    client_cli.ok("import", "-", stdin=json.dumps(records))
    assert len(client_cli.json("lease", "list")["leases"]) == before + 10_050
