"""A snapshot of a generated state restores it exactly, or fails, so that the log keeps the data."""

import pytest
from raft_harness.generated_states import GeneratedState, describe
from raft_harness.seeds import seed
from raft_py._objects.machine_host import MachineFailure, MachineHost, SnapshotFailure


def outcome(state_seed: int, level: int) -> str:
    state = GeneratedState(state_seed)
    host = MachineHost(state.kind())
    host.level_raised(level)
    empty = host.snapshot()
    host.protocol.decode_result(host.apply([(1, b'{"call":"fill"}')])[0])
    expected = describe(host.machine, {})
    try:
        snapshot = host.snapshot()
    except SnapshotFailure:
        return "refused needlessly" if state.is_supported else "refused"
    for restart in ("first", "second"):
        restarted = MachineHost(state.kind())
        try:
            restarted.restore(snapshot)
        except MachineFailure as failure:
            return f"cannot be restored: {failure}"
        if describe(restarted.machine, {}) != expected:
            return f"differs after the {restart} restart"
        snapshot = restarted.snapshot()
    host.restore(empty)
    return "restored" if describe(host.machine, {}) == describe(state.kind(), {}) else "is not reset"


@pytest.mark.parametrize("level", [9, 10])
@pytest.mark.parametrize("count", [60, pytest.param(2500, marks=pytest.mark.long)])
def test_each_state_is_restored_exactly_or_refused(level: int, count: int) -> None:
    first = seed() + level * count
    outcomes = {it: outcome(it, level) for it in range(first, first + count)}
    wrong = {it: found for it, found in outcomes.items() if found not in ("restored", "refused")}
    assert not wrong, f"{len(wrong)} of {count} states, by their seeds"
    assert list(outcomes.values()).count("restored") > count * 0.8
