"""`raft-server client` without a command: the REPL, on a terminal and from a pipe."""

import os
import select
import signal
import socket
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pexpect
import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster, eventually, server_binary
from raft_harness.cli import CommandResult, raft_server, run_client
from raft_harness.high_latency import ROUND_TRIP
from raft_harness.ports import free_ports
from raft_harness.proxy import LatencyProxy

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
PROMPT = "raft> "
UP, TAB, CTRL_C, CTRL_D, ENTER = "\x1b[A", "\t", "\x03", "\x04", "\r"
# The escape sequences that the line editor sends before and after reading a line (bracketed paste).
BEGIN_LINE, END_LINE = "\x1b[?2004h", "\x1b[?2004l"


class Terminal:
    """The interactive shell on a pseudo-terminal."""

    def __init__(self, endpoints: str, home: Path, *arguments: str) -> None:
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("RAFT_", "XDG_"))}
        self.child = pexpect.spawn(
            str(server_binary()),
            ["client", "--endpoints", endpoints, *arguments],
            env={**clean, "HOME": str(home), "TERM": "vt100", "NO_COLOR": "1"},
            encoding="utf-8",
            timeout=TIMEOUT,
            dimensions=(40, 200),
        )
        self.welcome = self.until(BEGIN_LINE)
        self.says(PROMPT)

    def until(self, text: str) -> str:
        """Returns the output before a text."""
        self.child.expect_exact(text)
        return (self.child.before or "").replace("\r", "")

    def says(self, text: str) -> "Terminal":
        self.until(text)
        return self

    def types(self, text: str) -> "Terminal":
        self.child.send(text)
        return self

    def line(self, text: str) -> str:
        """Types a line, and returns the output before the next prompt."""
        self.types(text + ENTER).says(END_LINE).says("\n")
        answer = self.until(BEGIN_LINE)
        self.says(PROMPT)
        return answer

    def leave(self) -> int:
        self.types(CTRL_D)
        self.child.expect(pexpect.EOF)
        self.child.close()
        assert self.child.signalstatus is None
        return int(self.child.exitstatus or 0)


MakeTerminal = Callable[..., Terminal]


@pytest.fixture
def terminal(shared_cluster: Cluster, tmp_path: Path) -> Iterator[MakeTerminal]:
    made: list[Terminal] = []

    def make(*arguments: str, endpoints: str = shared_cluster.endpoints) -> Terminal:
        made.append(Terminal(endpoints, tmp_path, *arguments))
        return made[-1]

    yield make
    for one in made:
        one.child.close(force=True)


def piped(endpoints: str, lines: str, *arguments: str) -> CommandResult:
    return raft_server("client", "--endpoints", endpoints, *arguments, stdin=lines)


def test_a_session(terminal: MakeTerminal) -> None:
    shell = terminal(f"--timeout={TIMEOUT}s")
    assert "leads in term" in shell.welcome
    assert "3 of 3 endpoints respond" in shell.welcome
    assert shell.line("set greeting 'hello, world'").startswith("set, revision ")
    assert shell.line("get greeting") == "hello, world\n"
    assert shell.line("""set config '{"nodes": 3}' --json""").startswith("set, revision ")
    assert shell.line("get config") == '{"nodes": 3}\n'
    assert shell.line("get config --output json").startswith('{"key":"config","value":{"nodes": 3},')
    assert "greeting" in shell.line("keys gree").splitlines()
    assert "LEADER" in shell.line("status")
    assert "leads" in shell.line("why") or "is healthy" in shell.line("why")
    assert shell.line("delete greeting").startswith("deleted, revision ")
    assert shell.line("get greeting") == 'key "greeting" not found\n'
    assert shell.line("") == ""
    assert shell.leave() == 0


@pytest.mark.full
def test_invalid_input_is_reported_and_the_session_continues(terminal: MakeTerminal) -> None:
    shell = terminal()
    assert "similar" in shell.line("gett name")
    assert "help set" in shell.line("set only-a-key")
    assert "not closed" in shell.line("set a it's")
    assert "quote it" in shell.line("""set a {"b":one} --json""")
    for line in ("set a -", "txn -", "import -", "propose -"):
        assert "stdin" in shell.line(line)
    assert "did you mean 'set'" in shell.line("SET a 1")
    assert shell.line("set a 1").startswith("set, ")
    shell.types("exit" + ENTER)
    shell.child.expect(pexpect.EOF)


@pytest.mark.parametrize("paste", ["\x1b[200~{}\x1b[201~", "{}"])
@pytest.mark.full
def test_pasted_lines_and_json(terminal: MakeTerminal, paste: str) -> None:
    lines = 'set pasted {"name": "ann"}\r# a comment\rget pasted -o json\rdelete pasted'
    terminal().types(paste.format(lines) + ENTER).says(r'"value":"{\"name\": \"ann\"}"').says("deleted, ")


@pytest.mark.full
def test_ctrl_c_releases_a_lock_and_ends_a_watch(terminal: MakeTerminal) -> None:
    shell = terminal()
    for line, started in (("lock typed", "held, token"), ("watch typed/ --since 1", "delete typed/")):
        shell.types(line + ENTER).says(started).types(CTRL_C)
        assert shell.until(BEGIN_LINE).endswith("interrupted\n")
        assert shell.says(PROMPT).line("keys typed/") == ""


@pytest.mark.full
def test_help(terminal: MakeTerminal) -> None:
    shell = terminal()
    everything = shell.line("help")
    for word in ("set", "get", "delete", "keys", "status", "why", "demo", "exit", "--timeout", "Ctrl-D"):
        assert word in everything
    assert "Usage: set [OPTIONS] <KEY> <VALUE>" in shell.line("help set")


@pytest.mark.full
def test_binary_output_does_not_hide_the_prompt(shared_cluster: Cluster, terminal: MakeTerminal) -> None:
    content_type = {"Content-Type": "application/octet-stream"}
    shared_cluster[0].http.request("PUT", "/api/raw/raw", b"no end", content_type).ok()
    assert terminal().line("get raw") == "no end\n"


@pytest.mark.full
def test_only_its_user_can_read_the_history(terminal: MakeTerminal, tmp_path: Path) -> None:
    shell = terminal()
    shell.line("set from-history 7")
    shell.line(" set secret 8")
    file = tmp_path / ".local/state/raft-server/history"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
    shell.types(UP).says("set from-history 7").types(CTRL_C).says(PROMPT)
    assert shell.leave() == 0
    assert "secret" not in file.read_text()
    again = terminal()
    again.types(UP).says("set from-history 7").types(ENTER).says("set, revision ").says(PROMPT)


@pytest.mark.full
def test_a_history_that_cannot_be_kept_is_a_warning(terminal: MakeTerminal, tmp_path: Path) -> None:
    (tmp_path / ".local").write_text("a file where a directory should be")
    shell = terminal()
    assert "the shell keeps no history" in shell.welcome
    assert shell.line("set a 1").startswith("set, ")
    assert shell.leave() == 0


@pytest.mark.full
def test_completion(shared_cluster: Cluster, terminal: MakeTerminal) -> None:
    for key in ("tab/one", "tab/only", "lonely key"):
        shared_cluster[0].http.set_key(key, f"value of {key}").ok()
    shared_cluster.wait_settled()
    shell = terminal()
    shell.types("del" + TAB).says("delete ").types(CTRL_C).says(PROMPT)
    shell.types("get tab/onl" + TAB).says("tab/only ").types(ENTER).says("value of tab/only").says(PROMPT)
    shell.types("get lon" + TAB).says("'lonely key' ").types(ENTER).says("value of lonely key").says(PROMPT)
    # The common prefix of two candidates is completed, and a second Tab lists them.
    shell.types("get ta" + TAB).says("tab/on").types(TAB + TAB).says("tab/one").says("tab/only")
    shell.types(CTRL_C).says(PROMPT)
    shell.types("get --cons" + TAB).says("--consistency ").types("st" + TAB).says("stale ")


@pytest.mark.full
def test_a_truncated_list_of_keys_completes_nothing(shared_cluster: Cluster, terminal: MakeTerminal) -> None:
    lines = "".join(f"set many/{n:03} 1\n" for n in range(150))
    assert piped(shared_cluster.endpoints, lines).code == 0
    shared_cluster.wait_settled()
    shell = terminal()
    shell.types("get many/" + TAB + TAB).says("many/000").says("many/099").says("and more")


@pytest.mark.full
def test_a_distant_endpoint_responds(shared_cluster, terminal):
    with LatencyProxy(shared_cluster.wait_for_leader().port, ROUND_TRIP / 2) as proxy:
        assert "leads in term" in terminal(endpoints=f"127.0.0.1:{proxy.port}").welcome


@pytest.mark.full
def test_completion_does_not_hang_with_the_cluster(terminal: MakeTerminal, timed: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        shell = terminal(endpoints=f"127.0.0.1:{silent.getsockname()[1]}")
        assert "no endpoint responds" in shell.welcome
        began = time.monotonic()
        shell.types("get x" + TAB).types(CTRL_C).says(PROMPT)
        if timed:
            assert time.monotonic() - began < 10, "it has no timeout of its own"


@pytest.mark.full
def test_ctrl_c_abandons_the_line(terminal: MakeTerminal) -> None:
    shell = terminal()
    shell.types("set never typed-to-its-end").types(CTRL_C).says(PROMPT)
    assert shell.line("get never") == 'key "never" not found\n'


@pytest.mark.full
def test_ctrl_c_abandons_the_call(terminal: MakeTerminal) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        shell = terminal("--timeout", "600000", endpoints=f"127.0.0.1:{silent.getsockname()[1]}")
        for text, word in (("get k", "interrupted"), ("set k v --string", "may or may not have happened")):
            # Earlier connections, such as that for the welcome message, do not show that this call has begun.
            while select.select([silent], [], [], 0)[0]:
                silent.accept()[0].close()
            shell.types(text + ENTER).says(END_LINE)
            silent.settimeout(TIMEOUT)
            connection, _ = silent.accept()
            with connection:
                assert connection.recv(1), "the call is under way"
                shell.types(CTRL_C).says(word).says(PROMPT)
        assert "Usage: get" in shell.line("help get")
        assert shell.leave() == 0


@pytest.mark.full
def test_a_terminal_that_hangs_up_ends_it(terminal: MakeTerminal) -> None:
    shell = terminal()
    shell.child.kill(signal.SIGHUP)
    eventually(lambda: not shell.child.isalive(), "it has ended")


def test_lines_from_a_pipe(shared_cluster: Cluster) -> None:
    done = run_client(shared_cluster.endpoints, stdin="set a 'x y'\n\n# a comment\nget a\ndelete a")
    out = done.out.splitlines()
    assert (done.code, done.err) == (0, "")
    assert out[0].startswith("set, revision ")
    assert out[1] == "x y"
    assert out[2].startswith("deleted, revision ")
    assert PROMPT.strip() not in done.out


@pytest.mark.full
def test_a_pipe_ends_with_the_code_of_the_first_failure(shared_cluster: Cluster) -> None:
    endpoints = shared_cluster.endpoints
    done = piped(endpoints, "get missing\nnonsense\nset b 1\nget b\n")
    assert done.code == 1
    assert done.out.splitlines()[-1] == "1", "it goes on"
    said = done.err.splitlines()
    assert said[0] == 'raft-server: line 1: key "missing" not found'
    assert said[1].startswith("raft-server: line 2: ")
    assert len(said) == 2
    assert piped(endpoints, "nonsense\nget missing\n").code == 2
    assert piped(endpoints, "exit\nnonsense\n").code == 0
    assert piped(endpoints, "").code == 0
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    assert piped(nobody, "get k\n", "--timeout", "500").code == 3


@pytest.mark.full
def test_options_of_the_client_hold_for_every_line(shared_cluster: Cluster) -> None:
    done = piped(shared_cluster.endpoints, "set o 1\nget o\nget o --output text\n", "--output", "json")
    assert done.code == 0
    assert '"found":true' in done.out.splitlines()[1]
    assert done.out.splitlines()[2] == "1"


@pytest.mark.full
def test_one_session_for_all_lines(shared_cluster: Cluster) -> None:
    leader = shared_cluster.wait_for_leader()
    shared_cluster.wait_settled()
    before = leader.status()["last_log_index"]
    # With several endpoints, the client would hedge a slow write, which adds an entry.
    assert piped(leader.address, "".join(f"set one {n}\n" for n in range(20))).code == 0
    # One entry opens the session, and each write adds one.
    assert leader.status()["last_log_index"] - before == 21
