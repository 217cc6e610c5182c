"""The native codec has the bytes, values and error messages of the last one that was written in Python."""

import itertools
import random
import sys

import pytest
from raft_harness.codec_inputs import TOKENS, Owner, Values, mutate
from raft_harness.releases import codec_of_0_5
from raft_harness.seeds import seed
from raft_py import _native
from raft_py._objects.class_registry import ClassRegistry
from raft_py._objects.codec import Codec
from raft_py._objects.collections_codec import CollectionsCodec

SIZES = [1500, pytest.param(300_000, marks=[pytest.mark.long, pytest.mark.deadline(1800)])]


@pytest.fixture(scope="module")
def released():
    return codec_of_0_5()


@pytest.fixture(params=[False, True], ids=["commands", "states"])
def is_state(request):
    return request.param


@pytest.fixture
def codecs(released, is_state):
    """The native codec, and the released one."""
    new, old = (CollectionsCodec, released.CollectionsCodec) if is_state else (Codec, released.Codec)
    return new(ClassRegistry([Owner])), old(released.ClassRegistry([Owner]))


def encoded(codec, value, is_state):
    try:
        return codec.encode(value, "it", is_state=is_state)
    except TypeError as error:
        return str(error)


def assert_decoded_alike(codecs, text, is_state):
    """Compares the values by their encodings, which show types and order, and are equal for NaN."""
    outcomes = []
    for codec in codecs:
        try:
            outcomes.append(encoded(codecs[0], codec.decode(text, is_state=is_state), True))
        except Exception as error:
            reason = getattr(error, "reason", getattr(error, "mismatch", ""))
            outcomes.append((isinstance(error, ValueError), str(error), reason))
    assert outcomes[0] == outcomes[1], f"{text!r}, seed {seed()}"


@pytest.mark.parametrize("count", SIZES)
@pytest.mark.full
def test_values_and_mutations_of_their_encodings(codecs, is_state, count):
    chance, valid = random.Random(seed()), 0
    for _ in range(count):
        value = Values(chance).value()
        new, old = (encoded(codec, value, is_state) for codec in codecs)
        assert new == old, f"seed {seed()}"
        if isinstance(new, bytes):
            valid += 1
            for text in (new, *(mutate(new, chance) for _ in range(4))):
                assert_decoded_alike(codecs, text, is_state)
    assert count / 2 < valid < count


def test_all_pairs_of_tokens(codecs, is_state):
    for first, second in itertools.product(TOKENS, repeat=2):
        for pattern in (b"%b%b", b'"%b%b"', b"[1%b%b]"):
            assert_decoded_alike(codecs, pattern % (first, second), is_state)


@pytest.mark.parametrize("depth", [99, 100, 101, 200, 201])
@pytest.mark.parametrize("wrap", [lambda it: [it], lambda it: (it,), lambda it: {"[": it}])
def test_the_depth_limit(codecs, is_state, depth, wrap):
    value = 0
    for _ in range(depth):
        value = wrap(value)
    new, old = (encoded(codec, value, is_state) for codec in codecs)
    assert new == old
    assert_decoded_alike(codecs, encoded(codecs[0], value, True), is_state)


@pytest.mark.parametrize("count", SIZES)
def test_shared_references(released, count):
    chance, codec, found = random.Random(seed()), CollectionsCodec(ClassRegistry([Owner])), 0
    for _ in range(count):
        values, references = Values(chance), _native.References()
        states = [values.value(), values.value()]
        del values  # Its references would hide a mistake about reference counts.
        try:
            for state in states:
                codec.encode(state, "it", is_state=True, references=references)
        except TypeError:
            continue
        shared = [references.pair(number) for number in range(len(references))]
        assert shared == released.find_shared(states), f"seed {seed()}"
        found += len(shared)
    assert found > count / 10


def test_a_limit_is_exact():
    chance, codec = random.Random(seed()), CollectionsCodec(ClassRegistry([Owner]))
    for _ in range(500):
        value = Values(chance).value()
        data = encoded(codec, value, True)
        # Fields with defaults, and surrogates, have another length while they are written.
        if isinstance(data, bytes) and not any(part in data for part in (b"$Job", b"$Point", b"\\ud")):
            assert codec.encode_within(len(data), value, "it", is_state=True) == data
            assert codec.encode_within(chance.randrange(len(data)), value, "it", is_state=True) is None


def test_no_depth_overflows_the_stack():
    codec, text, limit = Codec(ClassRegistry([])), b"[" * 50_000 + b"]" * 50_000, sys.getrecursionlimit()
    value = codec.decode(text, is_state=True)
    assert "nested deeper" in encoded(codec, value, True)
    sys.setrecursionlimit(60_000)
    try:
        assert encoded(codec, value, True) == text
    finally:
        sys.setrecursionlimit(limit)
