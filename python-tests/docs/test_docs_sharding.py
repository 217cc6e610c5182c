"""examples/python/sharding.py survives the loss of any one host. test_docs_examples.py runs its guide."""

import pytest
from raft_harness import TIMEOUT
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import Session, Step, run, sessions
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

HOSTS = "abcd"
KEYS = 40
# Writes keys to all groups, and reads those of all rounds so far.
ROUND = f"""
import sys
import sharding

rounds = sys.argv[1:]
clients = [sharding.connect(group) for group in range(len(sharding.GROUPS))]
keys = [f"{{name}}/{{number}}" for name in rounds for number in range({KEYS})]
new_keys = keys[-{KEYS}:]
assert len(set(map(sharding.group_of, new_keys))) == len(clients), "a group gets no key"
for key in new_keys:
    clients[sharding.group_of(key)].set(key, key)
print(sum(clients[sharding.group_of(key)].get(key) == key for key in keys))
"""
REASON = unavailable_reason()


@pytest.mark.full
@pytest.mark.deadline(6 * TIMEOUT)
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_every_write_survives_the_kill_of_each_host_in_turn(tmp_path):
    require_tools("curl")
    (guide,) = sessions(REPOSITORY / "docs/guides/sharding.md")
    # Up to its first `$` line, the guide starts the hosts, and defines `all_ready`.
    first_step = guide.parts.index(("$", guide.steps[0].command))
    session = Session("Kills", [*guide.parts[:first_step], ("round.py", ROUND)])
    for rounds, host in enumerate(HOSTS, 1):
        command = f"python round.py {' '.join(HOSTS[:rounds])}"
        session.steps.append(Step(command, rounds))
        session.parts += [
            ("!", f"kill -9 $(grep -h . raft-data/{host}-*/lock | head -1)"),
            ("$", command),
            ("", f"python sharding.py serve {host}"),
            ("!", "all_ready"),
        ]
    printed = run(session, tmp_path, timeout=5 * TIMEOUT)
    assert printed == [[str(KEYS * rounds)] for rounds in range(1, len(HOSTS) + 1)]
