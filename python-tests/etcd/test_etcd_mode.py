"""`raft-server etcd` runs a single node from etcd's flags and variables."""

import json
import re
from contextlib import ExitStack, closing

import pytest
from raft_harness import Http, eventually, namespaces
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import raft_server, run
from raft_harness.etcd_api import b64, get, put
from raft_harness.http import Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import Process, server_binary
from raft_harness.tls import Certificates, HttpsClient


@pytest.fixture
def cleanup():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def etcd(tmp_path):
    (tmp_path / "etcd").symlink_to(server_binary())
    return tmp_path / "etcd"


@pytest.fixture
def start(etcd, tmp_path, cleanup):
    def start(flags="", env=None, wrapper=()):
        (tmp_path / "log").unlink(missing_ok=True)
        process = Process([*wrapper, etcd, *flags.split()], tmp_path / "log", tmp_path, env)
        cleanup.callback(process.kill)
        eventually(lambda: "ready to serve client" in process.output() or not process.running, "it is ready")
        assert process.running, process.output()
        return process

    return start


@pytest.fixture
def connect(cleanup):
    def connect(port, context=None):
        http = HttpsClient("127.0.0.1", port, context) if context else Http("127.0.0.1", port)
        return cleanup.enter_context(closing(http))

    return connect


def members(http):
    return [
        (it["name"], *it["clientURLs"]) for it in http.post("/v3/cluster/member/list", {}).ok()["members"]
    ]


@pytest.mark.parametrize("form", ["--{}={}", "-{} {}", "variables"])
@pytest.mark.full
def test_options_take_effect(start, connect, tmp_path, form):
    first, second, metrics = free_ports(3)
    options = {
        "name": "s1",
        "data-dir": "data",
        "listen-client-urls": f"http://localhost:{first},http://127.0.0.1:{second}",
        "advertise-client-urls": f"http://localhost:{second}",
        "listen-metrics-urls": f"http://127.0.0.1:{metrics}",
        "listen-peer-urls": "http://localhost:0",
        "initial-cluster": "s1=http://localhost:0",
        "initial-cluster-state": "new",
        "experimental-compaction-batch-limit": "5",
        "tls-min-version": "TLS1.2",
        "max-txn-ops": "2",
        "max-request-bytes": "600000",
        "quota-backend-bytes": "1000000",
        "log-format": "json",
    }
    if form == "variables":
        process = start(env={f"ETCD_{name.upper().replace('-', '_')}": it for name, it in options.items()})
    else:
        process = start(" ".join(form.format(*option) for option in options.items()))
    http = connect(first)
    put(http, "k", "x" * 600_000)
    assert get(connect(second), "k", count_only=True)["count"] == "1"
    assert members(http) == [("s1", f"http://localhost:{second}")]
    assert connect(metrics).get("/readyz").status == 200
    assert (tmp_path / "data").is_dir()
    for size, error in [(600_001, b"too large"), (600_000, b"space exceeded")]:
        assert error in http.post("/v3/kv/put", {"key": b64("other"), "value": b64("x" * size)}).body
    assert b"too many operations" in http.post("/v3/kv/txn", {"compare": [{"key": b64("k")}] * 3}).body
    messages = [json.loads(line)["message"] for line in process.output().splitlines()]
    assert sum("is ignored" in message for message in messages) == 2, messages


def test_data_survives_a_restart_on_another_port(start, connect, tmp_path):
    for version, port in enumerate(free_ports(2), 1):
        process = start(f"--listen-client-urls http://127.0.0.1:{port} --auto-tls=false --unsafe-no-fsync")
        http = connect(port)
        put(http, "k")
        assert get(http, "k")["kvs"][0]["version"] == str(version)
        assert members(http) == [("default", f"http://127.0.0.1:{port}")]
        eventually(lambda http=http: http.get("/api/why").ok()["reasons"] == [], "it reports no problem")
        process.kill()
    assert (tmp_path / "default.etcd").is_dir()


@pytest.mark.full
def test_whatever_does_not_apply_as_given_is_logged(start):
    flags = f"--listen-client-urls http://127.0.0.1:{free_ports(1)[0]} --name a --max-txn-ops 999999"
    env = {"ETCD_NAME": "b", "ETCD_TYPO": "secret", "ETCD_ENABLE_V2": "true", "ETCD_SERVICE_HOST": "h"}
    log = start(flags, env).output()
    assert set(re.findall(r"(\w+) is ignored", log)) == {"ETCD_NAME", "ETCD_TYPO", "ETCD_ENABLE_V2"}
    assert "--max-txn-ops: lowered" in log
    assert "secret" not in log


@pytest.mark.parametrize("url", ["", "http://0.0.0.0:2379,http://localhost:2379"])
@pytest.mark.full
def test_only_an_explicit_url_exposes_the_node(start, url):
    if reason := namespaces.unavailable_reason():
        pytest.skip(reason)
    isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$0"']
    env = {"ETCD_LISTEN_CLIENT_URLS": url, "ETCD_ADVERTISE_CLIENT_URLS": "http://etcd:2379"}
    log = start("", env, isolated).output()
    assert ("other hosts cannot connect" in log) == (not url)
    assert re.search(r"address=(\[::\]|0.0.0.0):2379" if url else "address=127.0.0.1:2379", log)
    assert ("without TLS or authentication" in log) == bool(url)


@pytest.mark.parametrize(
    "more", ["", "--trusted-ca-file ca.crt", "--client-cert-auth --trusted-ca-file ca.crt"]
)
@pytest.mark.full
def test_a_trusted_ca_requires_client_certificates(start, connect, tmp_path, more):
    """The server's certificate has another CA than the clients', names no node, and is only for servers."""
    require_tools("openssl")
    clients, server = Certificates.make(tmp_path, "unused"), Certificates.make(tmp_path / "server", "unused")
    issue = (
        "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=etcd -keyout key -out cert "
        "-CA server/ca.crt -CAkey server/ca.key -addext basicConstraints=CA:FALSE "
        "-addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=serverAuth"
    )
    assert run(issue.split(), tmp_path).code == 0
    ports = free_ports(2)
    urls = ",".join(f"https://127.0.0.1:{port}" for port in ports)
    start(f"--listen-client-urls {urls} --cert-file cert --key-file key {more}")
    trusted = clients.context("client")
    trusted.load_verify_locations(server.authority)
    for port in ports:
        assert connect(port, trusted).get("/api/why").ok()["reasons"] == []
        assert connect(port).get("/version").status != 200
        for untrusted in (server.context(), server.context("client")):
            if more:
                with pytest.raises(Unreachable):
                    put(connect(port, untrusted), "k")
            else:
                put(connect(port, untrusted), "k")


@pytest.fixture
def refusal(tmp_path):
    def refusal(flags, **env):
        (port,) = free_ports(1)
        words = f"etcd --listen-client-urls http://HERE {flags}".replace("HERE", f"127.0.0.1:{port}").split()
        error = raft_server(*words, directory=tmp_path, env=env).one_line_error()
        assert not list(tmp_path.iterdir())
        return error

    return refusal


@pytest.mark.full
def test_no_security_option_is_ignored(refusal):
    words = raft_server("etcd", "-help").out.replace(",", " ").split()
    names = [it for it in words if re.search("cert|tls|auth|-ca-|crl|key|cipher|crypt|whitel|passw", it)]
    # A single node has no peers.
    names = [it for it in names if not re.match("peer-|client-(cert|key)-file", it)]
    assert len(names) > 15
    assert "ALLOW_NONE_AUTHENTICATION" in refusal("", ALLOW_NONE_AUTHENTICATION="no")
    for name in {*names, "ca-file"}:
        variable = f"ETCD_{name.upper().replace('-', '_')}"
        assert f"--{name}" in refusal(f"--{name}=true")
        assert variable in refusal("", **{variable: "true"})


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--initial-cluster default=http://HERE,b=http://HERE", "runs a single node"),
        ("--initial-cluster-state existing", "--join"),
        ("--force-new-cluster", "raft-server recover"),
        ("--discovery-insecure-transport --discovery-dial-timeout 2s --discovery-user a", "-user is not"),
        ("--discovery-request-timeout 9s", "to form a cluster"),
        ("--config-file etcd.yml", "flags or variables"),
        ("--auto-tls=1", "raft-server certs"),
        ("--client-cert-aut", "unknown flag"),
        ("--logger --client-cert-auth", "--logger needs a value"),
        ("--debug false", '"false" is not a flag'),
        ("--name a/b", "--name: "),
        ("--cors nonsense", "--cors: "),
        ("--quota-backend-bytes 8GB", "not a whole number"),
        ("--max-txn-ops 0", "from 1 to 65536"),
        ("--listen-client-urls HERE", "is not http://HOST:PORT"),
        ("--listen-client-urls http://HERE,https://HERE", "use one scheme"),
        ("--listen-client-urls https://HERE", "needs --cert-file"),
        (
            "--listen-client-urls https://HERE --cert-file a --key-file b --client-cert-auth",
            "needs --trusted",
        ),
        ("--listen-metrics-urls https://HERE", "use http://"),
        ("--advertise-client-urls https://HERE", "use the scheme"),
    ],
)
@pytest.mark.full
def test_what_the_node_cannot_do_is_refused(refusal, flags, error):
    assert error in refusal(flags)


@pytest.mark.full
def test_the_data_of_etcd_is_refused(etcd, tmp_path):
    (tmp_path / "default.etcd/member/wal").mkdir(parents=True)
    done = run([etcd, f"--listen-client-urls=http://127.0.0.1:{free_ports(1)[0]}"], tmp_path)
    assert "the data of etcd" in done.one_line_error()


@pytest.mark.full
def test_the_version_names_both_products(etcd):
    assert re.match(r"etcd Version: 3\.6\.\d+\nraft-server \d", run([etcd, "--version"]).out)
