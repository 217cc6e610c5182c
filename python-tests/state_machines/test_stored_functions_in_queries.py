"""The methods, closures and partial functions that an object stores do not let a query change it."""

import functools
import json

import pytest
from raft_py._objects.machine_host import MachineHost


def remember(value, seen=[]):  # noqa: B006
    seen.append(value)


class Dispatcher:
    def __init__(self, size):
        self.items = items = list(range(size))

        def countdown(n):
            return countdown(n - 1) if n else self._add(n)

        self._handlers = {
            "method": self._add,
            "builtin": items.append,
            "partial": functools.partial(Dispatcher._add, self),
            "partial method": functools.partial(self._add),
            "closure": lambda n: self._add(n),
            "closure of a part": lambda n: items.append(n),
            "default": lambda n, owner=self: owner._add(n),
            "recursive": countdown,
        }
        self._plain = (len, json.dumps, remember)

    def _add(self, n):
        self.items.append(n)

    def apply(self, _command):
        pass

    def query(self, question):
        self._handlers[question](2)
        is_same = self._handlers["method"] == self._add and self._plain == (len, json.dumps, remember)
        return len(self.items), is_same

    def snapshot(self):
        return self.items

    def restore(self, state):
        raise NotImplementedError(state)


@pytest.mark.parametrize("size", [3, 300])
@pytest.mark.parametrize("handler", Dispatcher(0)._handlers)
def test_a_stored_function_leads_to_the_copy(handler: str, size: int) -> None:
    host = MachineHost(machine := Dispatcher(size))
    assert host.protocol.decode_result(host.query(json.dumps(handler).encode())) == (size + 1, True)
    assert machine.items == list(range(size))
