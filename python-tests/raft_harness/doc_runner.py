"""Runs the commands of a documentation page, and compares their output with the page.

A second-level heading begins a session. It has an empty directory as HOME, and its own network and PID
namespaces, so that the documented ports are free. In a session:

- each line of a `sh` block runs in its own terminal, until the session ends;
- each `$` line of a `console` block runs in one shell, in order, and is followed by its expected output;
- a block that begins with a file name in a comment creates that file;
- a comment `<!-- test COMMANDS -->`, which readers do not see, also runs in that shell. It prepares the next
  block, may use the commands of `HELPERS`, and must succeed.

Any other `python` block is a program with its own session, which includes a comment right above it. Sessions
that are of no use to readers are in python-tests/sessions, in the same format.

Sessions use the prebuilt binaries: `cargo run` and `raft-ffi/install` compile nothing here.

    python -m raft_harness.doc_runner PAGE     runs a page, and updates the output that has changed
"""

import os
import re
import shlex
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from raft_harness.cluster import LONG_ELECTION_TIMEOUTS
from raft_harness.process import REPOSITORY, Process, build_directory, server_binary
from raft_harness.skip_report import require_built
from raft_harness.waiting import TIMEOUT

PAGES = sorted((REPOSITORY / "docs").glob("*/*.md"))
SESSIONS = sorted((REPOSITORY / "python-tests/sessions").glob("*.md"))
# The parts of the repository that a session can see.
LINKED = ["Cargo.toml", "LICENSE", "check", "examples", "include", "raft-ffi"]
EXAMPLES = REPOSITORY / "target/quick/examples"
CARGO = """#!/bin/bash
case "$1 $2 $3 $4" in
"run --release -- "*) shift 3; exec raft-server "$@";;
"run -p raft-"*" --example") example=$5; shift 5; exec "$EXAMPLES/$example" "${@:2}";;
esac
echo "cargo stands for a build that was made already: $*" >&2; exit 2
"""
HELPERS = r"""
# Repeats a command until it succeeds, for 20 seconds at most.
eventually() {
  local end=$((SECONDS + 20))
  until "$@"; do ((SECONDS < end)) || return 1; sleep 0.05; done
}
# Starts the default node with this number, and with these options. It logs to ../node_NUMBER.log.
node() { (raft-server "node_$1" "1200$1" "${@:2}" >>"../node_$1.log" 2>&1 &); }
# Whether the node on this port is ready, and has applied the latest cluster version. Takes options for curl.
is_ready() {
  curl -sf -o /dev/null "localhost:$1/readyz" &&
    curl -s "${@:2}" "localhost:$1/api/status" | grep -Eq '"level":([0-9]+),"latest_level":\1,'
}
# Waits until the three default nodes are ready. Takes options for curl.
led() {
  local port
  for port in 12000 12001 12002; do eventually is_ready $port "$@" || return; done
}
# Starts the three default nodes with these options, and waits for a leader.
cluster() { node 0 "$@"; node 1 "$@"; node 2 "$@"; led; }
# Keeps the session's data directories in memory, so that no node reports a slow disk.
fast_disk() { mkdir -p raft-data && mount -t tmpfs tmpfs raft-data; }
# Like `cluster`, for output that an election or a slow disk would change.
stable_cluster() { fast_disk && cluster $LONG_ELECTION_TIMEOUTS "$@"; }
# Whether the log file of this node has an entry with this text. A node may apply an entry before writing it.
has_stored() { raft-server replay "raft-data/$1" --log | grep -qF "$2"; }
# Whether every thread of this process has exited, or is in one of these states.
threads_are() { ! grep -qs "^State:.[^ZX$2]" /proc/$1/task/*/status; }
has_exited() { threads_are "$1" ""; }
# `kill -9` and `kill -STOP` return only once they have taken effect.
kill() {
  builtin kill "$@" || return
  local pid
  for pid in "${@:2}"; do
    case $1 in
    -9) eventually has_exited "$pid";;
    -STOP) eventually threads_are "$pid" T;;
    esac
  done
}
"""
FAIL_LOUDLY = """trap 'echo "this failed in a comment of the page: $BASH_COMMAND"; exit 1' ERR"""
DOCUMENTED = [f"raft-server node_{n} 1200{n}" for n in range(3)]
FILE = re.compile(r"(?:#|//!?|/\*) ([\w-]+\.[a-z]+)\b")
FENCE = re.compile(r"( *)```(\w*)$")
PYTHON = os.environ.get("RAFT_README_PYTHON", sys.executable)
# Expected output is written as `# → …` after the line that prints it. `…` matches any text.
SHOWN = re.compile(r"#\s*→ (.*)$", re.MULTILINE)
HIDDEN = "<!-- test"
# What differs from run to run: revisions and the like, times, ids, and numbers in the columns of a table.
VARIABLE_OUTPUT = re.compile(
    r"((?:\b(?:revision|created|term|index|lease|pid)|_index|_term|_ms)\W{1,3})\d+(?:\.\d+)?\b"
    r"|\b\d+(?:\.\d+)?(?= ?m?s\b)"
    r"|\b[0-9a-f]{16,32}\b"
    r"|(?<=  )\d+(?=  |$)|^\d+(?=  | set | delete )"
)

# No session links statically, and `raft-ffi/install` would relink the unoptimised libraft.a for most of a
# minute. test_c_build.py installs the real one.
SMALL_STATIC_LIBRARY = """
export BUILT=$HOME/../built
mkdir -p "$BUILT"
ln -sf "$CARGO_TARGET_DIR/$PROFILE/libraft.so" "$BUILT"
echo 'int raft_unused;' | cc -c -x c -o "$BUILT/unused.o" - && ar rcs "$BUILT/libraft.a" "$BUILT/unused.o"
"""


@dataclass
class Step:
    """A command and its expected output, which is on the lines `first` to `last` of the page."""

    command: str
    first: int
    shown: list[str] = field(default_factory=list)

    @property
    def last(self) -> int:
        return self.first + len(self.shown)


@dataclass
class Session:
    """The steps that share a network namespace."""

    title: str
    parts: list[tuple[str, str]] = field(default_factory=list)
    """In their order: a file's name and content, or a kind and a command. The kinds are "" for a terminal,
    "$" for a step, and "!" for a comment."""
    steps: list[Step] = field(default_factory=list)


@dataclass
class Block:
    """A fenced block, or a comment for the test, whose language is "!"."""

    title: str
    """The heading of the second level above it."""
    language: str
    start: int
    """How many lines of the page stand before `lines`."""
    lines: list[str]
    before: str = ""
    """For a program: the commands of the comment right above it."""

    @property
    def text(self) -> str:
        return "\n".join([*self.lines, ""])

    @property
    def is_program(self) -> bool:
        return self.language == "python" and not FILE.match(self.lines[0])


def blocks(page: Path) -> list[Block]:
    """The blocks of a page, also those that are indented in a list."""
    found: list[Block] = []
    title = "top"
    comment_end = -1
    lines = enumerate(page.read_text().splitlines(), 1)
    for number, line in lines:
        if line.startswith("## "):
            title = line[3:]
        elif line.lstrip().startswith(HIDDEN):
            commands = [line.lstrip().removeprefix(HIDDEN)]
            while not commands[-1].endswith("-->"):
                commands.append(next(lines)[1])
            comment_end = number + len(commands) - 1
            commands[-1] = commands[-1].removesuffix("-->")
            found.append(Block(title, "!", number - 1, commands))
        elif fence := FENCE.match(line):
            block = Block(title, fence[2], number, list(_until_fence(lines, fence[1])))
            if block.is_program and comment_end == number - 1:
                block.before = found.pop().text
            found.append(block)
    return found


def block_with(page: Path, text: str) -> Block:
    """The page's only block that contains this text, wherever it stands."""
    (block,) = [block for block in blocks(page) if text in block.text]
    return block


def command_with(page: Path, text: str) -> str:
    """The only line in the page's blocks that contains this text, without its comment."""
    (line,) = [line for line in block_with(page, text).lines if text in line]
    return line.partition(" # ")[0].strip()


def _until_fence(lines: Iterator[tuple[int, str]], indent: str) -> Iterator[str]:
    for _, line in lines:
        if line == f"{indent}```":
            return
        yield line.removeprefix(indent)


def sessions(page: Path) -> list[Session]:
    """The sessions of a page. A page without a `console` block has none, and its `sh` blocks do not run."""
    found: dict[str, Session] = {}
    for block in blocks(page):
        _take(found.setdefault(block.title, Session(block.title)), block)
    if not any(session.steps for session in found.values()):
        return []
    return [session for session in found.values() if session.parts]


def _take(session: Session, block: Block) -> None:
    if block.language == "!":
        session.parts.append(("!", block.text))
    elif block.language == "console":
        _take_console(session, block.lines, block.start)
    elif block.language == "sh":
        session.parts += [("", line) for line in block.lines if not line.startswith("#")]
    elif name := FILE.match(block.text):
        session.parts.append((name[1], block.text))


def _take_console(session: Session, lines: list[str], start: int) -> None:
    for number, line in enumerate(lines, start + 1):
        step = session.steps[-1] if session.steps else None
        if line.startswith("$ "):
            session.steps.append(Step(line[2:], number))
            session.parts.append(("$", line[2:]))
        elif line.startswith("> ") and step and not step.shown:
            step.command += "\n" + line[2:]
            step.first = number
            session.parts[-1] = ("$", step.command)
        else:
            assert step, f"line {number} belongs to no command: {line}"
            step.shown.append(line)


def matches(shown: list[str], printed: list[str]) -> bool:
    """Whether the lines are the same, except for what `VARIABLE_OUTPUT` finds.

    `…` stands for any text, and alone on a line for any lines.
    """
    return _same(shown, printed) or _same(list(map(_normalize, shown)), list(map(_normalize, printed)))


def _normalize(line: str) -> str:
    """Masks what differs between runs, including column widths, which depend on the numbers."""
    return re.sub(r"  +", "  ", VARIABLE_OUTPUT.sub(lambda found: (found[1] or "") + "#", line))


def _same(shown: list[str], printed: list[str]) -> bool:
    pattern = "".join(
        r"(?:.*\n)*" if line == "…" else ".*".join(map(re.escape, line.rstrip().split("…"))) + r"\n"
        for line in shown
    )
    return re.fullmatch(pattern, "".join(f"{line.rstrip()}\n" for line in printed)) is not None


def differences(session: Session, printed: list[list[str]]) -> list[tuple[Step, list[str]]]:
    """The steps whose output differs from the page."""
    pairs = zip(session.steps, printed, strict=True)
    return [(step, lines) for step, lines in pairs if not matches(step.shown, lines)]


def format_differences(found: list[tuple[Step, list[str]]]) -> str:
    """Formats the differences for a failure message."""
    parts = []
    for step, printed in found:
        parts += [f"line {step.first}: $ {step.command}", "-- is said to print", *step.shown]
        parts += ["-- prints", *printed, ""]
    return "\n".join(parts)


def _prepare(directory: Path) -> None:
    home = directory / "home"
    for path in (home, directory / "printed", directory / "bin"):
        path.mkdir(parents=True)
    for name in LINKED:
        (home / name).symlink_to(REPOSITORY / name)
    (directory / ".curlrc").write_text("no-progress-meter\n")  # as on a terminal
    (directory / "bin/raft-server").symlink_to(server_binary())
    (directory / "bin/cargo").write_text(CARGO)
    (directory / "bin/cargo").chmod(0o755)


def run(session: Session, directory: Path, timeout: float = 2 * TIMEOUT) -> list[list[str]]:
    """Runs a session, and returns the output of each step. Sessions can share a directory."""
    for _, text in session.parts:
        if "raft-ffi/install" in text:
            require_built(build_directory() / "libraft.so")
        if " --example " in text:
            require_built(EXAMPLES)
    home, answers = directory / "home", directory / "printed"
    if not home.exists():
        _prepare(directory)
    for output in directory.glob("terminal*"):
        output.unlink()
    (directory / "script").write_text(_script(session, directory))
    isolated = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    process = Process([*isolated, "bash", directory / "script"], directory / "log", home)
    try:
        code = process.wait(timeout)
    finally:
        process.kill()
    assert code == 0, f"{session.title}: the shell ended with {code}: {process.output()}"
    texts = [(answers / str(number)).read_bytes() for number in range(len(session.steps))]
    return [text.decode(errors="replace").splitlines() for text in texts]


def _script(session: Session, directory: Path) -> str:
    path = [directory / "bin", Path(sys.executable).parent, os.environ.get("PATH", "/usr/bin:/bin")]
    lines = [
        "unset ${!RAFT_*} COLUMNS LINES",
        f"export HOME={shlex.quote(str(directory / 'home'))} PATH={shlex.quote(':'.join(map(str, path)))}",
        f"export CARGO_TARGET_DIR={shlex.quote(str(REPOSITORY / 'target'))}",
        f"export EXAMPLES={shlex.quote(str(EXAMPLES))}",
        f"export PROFILE={shlex.quote(build_directory().name)}",
        f"export CURL_HOME={shlex.quote(str(directory))}",
        f"LONG_ELECTION_TIMEOUTS={shlex.quote(' '.join(LONG_ELECTION_TIMEOUTS))}",
        "ip link set lo up",
        HELPERS,
    ]
    if any("raft-ffi/install" in text for _, text in session.parts):
        lines.append(SMALL_STATIC_LIBRARY)
    terminals = steps = 0
    for kind, text in session.parts:
        command = text.replace("raft-ffi/install", "raft-ffi/install --no-build")
        if kind == "$":
            lines.append(f"{{ {command}\n}} >../printed/{steps} 2>&1 </dev/null")
            steps += 1
        elif kind == "!":
            lines += [FAIL_LOUDLY, f"{{ {command}\n}} </dev/null", "trap - ERR"]
        elif kind:
            (directory / "home" / kind).write_text(text)
        else:
            lines += [
                f"{{ {text}\n}} >../terminal{terminals} 2>&1 </dev/null &",
                _is_running(text, terminals),
            ]
            terminals += 1
            if text == DOCUMENTED[-1] and ("", DOCUMENTED[0]) in session.parts:
                lines.append("led")
    return "\n".join([*lines, "exit 0", ""])


def _is_running(command: str, terminal: int) -> str:
    """Waits as a reader would, until the node responds or the cluster reports that it is running."""
    if port := re.search(r" [^-\s]\S* (\d{4,5})\b", command):
        return f"eventually curl -s -o /dev/null localhost:{port[1]}/health"
    output = f"../terminal{terminal}"
    return f"eventually grep -Eqs 'Ctrl-C stops|ready to serve' {output} || {{ cat {output}; exit 1; }}"


def check(session: Session, directory: Path) -> None:
    """Runs a session, and fails if the output of a step differs from the page."""
    found = differences(session, run(session, directory))
    assert not found, format_differences(found)


def _nodes_beside(program: str) -> str:
    """The commands that start those nodes of the default cluster which the program needs."""
    if "peers=" in program or "single=True" in program:
        return ""
    own = set(re.findall(r"RaftNode\(\"node_(\d)\"", program))
    if own:
        # A leadership transfer must finish within an election timeout.
        return "".join(f"node {number} $LONG_ELECTION_TIMEOUTS\n" for number in "012" if number not in own)
    return "cluster\n" if "Client(" in program else ""


def check_program(program: str, directory: Path, before: str = "") -> None:
    """Runs a Python program, and fails unless it prints what its comments show."""
    command = f'{PYTHON} -u block.py; echo "exit code $?"'
    parts = [("block.py", program), ("!", f"{_nodes_beside(program)}{before}:"), ("$", command)]
    (printed,) = run(Session("a program", parts, [Step(command, 1)]), directory)
    assert printed[-1] == "exit code 0", "\n".join([program, *printed])
    later = iter(printed)
    for line in SHOWN.findall(program):
        found = any(matches([line], [one]) for one in later)
        assert found, "\n".join([f"{line!r} was not printed, or not in this order:", *printed])


def rewrite(page: Path) -> int:
    """Runs a page, updates the output that differs, and returns the number of updates."""
    lines, count = page.read_text().splitlines(), 0
    changed: list[tuple[Step, list[str]]] = []
    for session in sessions(page):
        with tempfile.TemporaryDirectory() as directory:
            changed += differences(session, run(session, Path(directory)))
    for step, printed in sorted(changed, key=lambda change: change[0].first, reverse=True):
        command = lines[step.first - 1]
        indent = command.removesuffix(command.lstrip())
        lines[step.first : step.last] = [(indent + line).rstrip() for line in printed]
        count += 1
    page.write_text("\n".join([*lines, ""]))
    return count


if __name__ == "__main__":
    for name in sys.argv[1:]:
        print(f"{name}: {rewrite(Path(name))} places written anew")
