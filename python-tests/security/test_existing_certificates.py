"""Certificates that name only hosts, as etcd's do, and clients that are identified by their common name."""

import re
import shutil
import subprocess

import pytest
from raft_harness import JoiningNode, eventually
from raft_harness.c_toolchain import require_tools, run
from raft_harness.cli import raft_server
from raft_harness.etcd_api import b64
from raft_harness.http import Unreachable
from raft_harness.ports import free_ports
from raft_harness.tls import Certificates, HttpsClient

pytestmark = pytest.mark.full

ROOT = "the-first-token-of-all"
BOTH_USAGES = "extendedKeyUsage=serverAuth,clientAuth"
EXTENSIONS = {
    "member": f"{BOTH_USAGES}\nsubjectAltName=IP:127.0.0.1",
    "elsewhere": f"{BOTH_USAGES}\nsubjectAltName=DNS:other.example",
    "app": "extendedKeyUsage=clientAuth\nsubjectAltName=IP:127.0.0.1",
}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    require_tools("openssl")
    directory = tmp_path_factory.mktemp("certificates")

    def openssl(words):
        subprocess.run(["openssl", *words.split()], cwd=directory, check=True, capture_output=True)

    openssl("genrsa -traditional -out ca.key 2048")
    openssl("req -x509 -key ca.key -subj /CN=etcd-ca -addext keyUsage=keyCertSign -out ca.crt")
    for name, extensions in EXTENSIONS.items():
        (directory / "extensions").write_text(extensions)
        openssl(f"req -newkey rsa:2048 -nodes -keyout {name}.key -subj /O=masters/CN={name} -out request")
        openssl(f"x509 -req -in request -CA ca.crt -CAkey ca.key -extfile extensions -out {name}.crt")
    return Certificates(directory)


def connect(node, certificates, name):
    return HttpsClient(node.host, node.port, certificates.context(name))


def client_environment(certificates):
    files = map(str, certificates.options("app")[1::2])
    return dict(zip(("RAFT_TLS_CA", "RAFT_TLS_CERT", "RAFT_TLS_KEY"), files, strict=True))


def start(make_cluster, certificates, size, *arguments):
    options = [*map(str, certificates.options("member")), "--tls-client-auth", "--tls-members-by-host"]
    cluster = make_cluster(size, arguments=[*options, *arguments])
    for node in cluster:
        node.http = connect(node, certificates, "app")
    return cluster.start()


def test_a_node_joins_through_a_follower_and_then_leads_one_that_was_down(make_cluster, certificates):
    cluster = start(make_cluster, certificates, 3)
    absent, known = cluster.followers()
    absent.kill()
    new = JoiningNode(cluster, "new", free_ports(1)[0])
    command = [known.address if word == cluster.endpoints else word for word in new.command()]
    new.command, new.http = lambda: command, connect(new, certificates, "app")
    cluster.nodes.append(new.start())
    eventually(lambda: known.member_roles().get("new") == "voter", "the new node votes")

    def leads():
        known.http.post("/api/transfer", {"node_id": "new"})
        return cluster.wait_for_leader() is new

    eventually(leads, "the new node leads")
    new.set_eventually("a", 1)
    absent.start()
    assert cluster.assert_stores_equal() == {"a": 1}


def test_only_a_server_certificate_for_its_host_acts_as_a_member(make_cluster, certificates):
    node = start(make_cluster, certificates, 2)[0]
    for name, candidate, status in [
        ("app", "node_1", 403),
        ("elsewhere", "node_1", 403),
        ("elsewhere", "stranger", 403),
        ("member", "stranger", 403),
        ("member", "node_1", 200),
    ]:
        http = connect(node, certificates, name)
        vote = {"term": 0, "candidate_id": candidate, "last_log_index": 0, "last_log_term": 0}
        assert http.post("/api/vote", vote).status == status, (name, candidate)
        http.close()


def test_members_of_the_old_cluster_warn_about_a_restored_node(make_cluster, certificates, tmp_path):
    cluster = start(make_cluster, certificates, 2)
    restored, old = cluster
    restored.set_eventually("a", 1)
    env = client_environment(certificates)
    assert (
        raft_server("backup", "--endpoints", restored.address, "--output", tmp_path / "backup", env=env).code
        == 0
    )
    cluster.kill_all()
    shutil.rmtree(restored.data)
    arguments = [tmp_path / "backup", restored.node_id, restored.address, "--data-dir", restored.data]
    assert raft_server("restore", *arguments).code == 0
    command = restored.command()
    command[command.index("--peers") + 1] = f"{restored.node_id}={restored.address}"
    restored.command = lambda: command
    restored.start()
    old.start()
    warning = "WARN.*a peer refuses.*node_0 was restored or recovered without it, stop node_1"
    eventually(lambda: re.search(warning, old.log_text()), "the old member warns")


@pytest.mark.parametrize(
    ("name", "options", "advice"),
    [
        ("member", [], "--tls-members-by-host"),
        ("elsewhere", ["--tls-members-by-host"], "not cover 127.0.0.1"),
    ],
)
def test_a_node_refuses_a_certificate_that_is_not_its_own(certificates, tmp_path, name, options, advice):
    (port,) = free_ports(1)
    node = ["a", str(port), "--peers", f"a=127.0.0.1:{port}", "--data-dir", tmp_path]
    assert advice in raft_server(*node, *certificates.options(name), *options).one_line_error()


def test_certs_does_not_sign_with_another_ca(certificates):
    refused = raft_server("certs", "--dir", certificates.directory, "a")
    assert "--tls-members-by-host" in refused.one_line_error()


@pytest.mark.parametrize("is_enabled", [True, False])
def test_a_common_name_selects_a_token_only_on_request(make_cluster, certificates, tmp_path, is_enabled):
    (tmp_path / "token").write_text(ROOT)
    options = ["--token-file", str(tmp_path / "token"), f"--tls-common-name-auth={is_enabled}"]
    node = start(make_cluster, certificates, 1, *options)[0]
    env = client_environment(certificates)

    def client(*words):
        return raft_server("client", "--endpoints", node.address, "--timeout", "30s", *words, env=env)

    def tokens(*words):
        assert client("tokens", *words, "--token-file", tmp_path / "token").code == 0

    def statuses():
        return [node.http.post("/v3/kv/put", {"key": b64(key)}).status for key in ("app/a", "other")]

    assert ('no access token is named "app"' in client("get", "app/a").err) == is_enabled
    tokens("add", "app", "--role", "write", "--prefix", "app/")
    assert statuses() == ([200, 403] if is_enabled else [400, 400])
    assert (client("set", "app/b", "1").code == 0) == is_enabled
    assert client("set", "other", "1", "--token-file", tmp_path / "token").code == 0
    tokens("revoke", "app")
    assert statuses() == ([401, 401] if is_enabled else [400, 400])


def test_a_rejected_client_certificate_is_logged(make_cluster, certificates, tmp_path):
    node = start(make_cluster, certificates, 1)[0]
    assert raft_server("certs", "--dir", tmp_path / "other", "stranger").code == 0
    env = client_environment(certificates)
    env["RAFT_TLS_CERT"], env["RAFT_TLS_KEY"] = (f"{tmp_path}/other/stranger.{end}" for end in ("crt", "key"))
    assert raft_server("client", "--endpoints", node.address, "get", "a", env=env).code != 0
    eventually(lambda: "rejected a caller's certificate" in node.log_text(), "the node warns")


def test_a_version_1_client_certificate_is_explained(make_cluster, tmp_path):
    require_tools("openssl")
    made = Certificates.make(tmp_path, "node_0")
    request = run("openssl", "req", "-new", "-key", "client.key", "-subj", "/CN=app", cwd=tmp_path)
    sign = ["openssl", "x509", "-req", "-CA", "ca.crt", "-CAkey", "ca.key", "-text"]
    certificate = run(*sign, input=request, cwd=tmp_path)
    if "Version: 1" not in certificate:
        pytest.skip("this OpenSSL issues only version 3")
    (tmp_path / "client.crt").write_text(certificate)
    node = make_cluster(1, arguments=made.options("node_0"))[0].start()
    eventually(lambda: "started" in node.log_text(), "the node listens")
    with pytest.raises(Unreachable):
        HttpsClient(node.host, node.port, made.context("client")).get("/version")
    eventually(lambda: "is X.509 version 1" in node.log_text(), "the node names the cause")
