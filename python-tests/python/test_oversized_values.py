"""A small object that repeats its parts can have terabytes of JSON. It is refused before they are written."""

import pytest
from raft_harness import TIMEOUT
from raft_harness.python_binding import run, solo
from raft_harness.tiers import full
from raft_py.batteries import ReplList

PROGRAM = """
import asyncio, dataclasses, resource, pytest
from raft_py.batteries import ReplList

@dataclasses.dataclass
class Pair:
    left: object
    right: object

def repeated(pair):
    value = "x" * 100_000
    for _ in range(30):
        value = pair(value, value)
    return value

huge = repeated(lambda *both: list(both))
items = ReplList()
node = solo(state_machine=items).start()
items.append(1)
pages = int(open("/proc/self/statm").read().split()[0])
resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + (1 << 30),) * 2)
with pytest.raises({error}):
    {call}
assert (node.keys(), list(items)) == ([], [1])
"""
TOO_LARGE = "TooLargeError, match='no node accepts'"


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("node.set('k', huge)", TOO_LARGE),
        ("items.append(huge)", TOO_LARGE),
        full("node.set('k', 1, if_value={'a': huge})", TOO_LARGE),
        full("node.set('k', repeated(Pair))", TOO_LARGE),
        full("Queue(node, 'jobs').put(huge)", TOO_LARGE),
        full("node.propose(huge)", TOO_LARGE),
        full("node.query(huge)", TOO_LARGE),
        full("Batch().add(items.append, huge)", TOO_LARGE),
        full("async def main(): await call_async(items.append, huge)\n    asyncio.run(main())", TOO_LARGE),
        full("items.append({object(): huge})", "TypeError, match='has a key that'"),
    ],
)
def test_a_value_that_repeats_its_parts_is_refused_in_bounded_memory(call: str, error: str) -> None:
    done = run(PROGRAM.format(call=call, error=error), 3 * TIMEOUT)
    assert done.returncode == 0, done.stderr


@pytest.mark.full
def test_the_largest_value_and_command_are_accepted() -> None:
    limit = 8 << 20
    value = ["x" * (limit - len('["",1]')), 1]
    items: ReplList[object] = ReplList()
    with solo(state_machine=items, max_value_bytes=limit) as node:
        node.set("k", value)
        assert node.get("k") == value
        items.append([value[0][:-200], 1])  # type: ignore[index]
        assert len(items) == 1
