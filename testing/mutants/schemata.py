"""Builds mutant schemata: a Rust file in which each function has one switchable version per mutant."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

LITERAL = re.compile(
    r"""//[^\n]*|/\*.*?\*/"""
    r"""|b?r(?P<hashes>\#*)".*?"(?P=hashes)|b?"(?:\\.|[^"\\])*\""""
    r"""|b?'(?:\\.[^']*|[^\\'])'""",
    re.DOTALL,
)
# The versions of a function must have the same type, and be selectable at run time.
NOT_AT_RUN_TIME = re.compile(r"\bconst\s+fn\b|->[^{]*\bimpl\b")

MODULE = """
#[allow(missing_docs)]
pub mod mutation {
    extern crate std;
    use std::io::Write as _;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

    static ACTIVE: AtomicU32 = AtomicU32::new(u32::MAX);
    static IS_COVER: AtomicBool = AtomicBool::new(false);
    static REACHED: [AtomicBool; FUNCTIONS] = [const { AtomicBool::new(false) }; FUNCTIONS];

    #[inline]
    pub fn active(function: usize) -> u32 {
        let mut active = ACTIVE.load(Relaxed);
        if active == u32::MAX {
            active = std::env::var("MUTANT").map_or(0, |id| id.parse().expect("a mutant's number"));
            IS_COVER.store(std::env::var_os("COVER").is_some(), Relaxed);
            ACTIVE.store(active, Relaxed);
        }
        if IS_COVER.load(Relaxed) && !REACHED[function].swap(true, Relaxed) {
            reach(function);
        }
        active
    }

    #[cold]
    fn reach(function: usize) {
        let path = std::env::var_os("COVER").expect("where to write");
        let file = std::fs::OpenOptions::new().append(true).create(true).open(path);
        writeln!(file.expect("a file"), "{function}").expect("room");
    }
}
"""


@dataclass(frozen=True, order=True)
class Position:
    """A line and a column, from 1."""

    line: int
    column: int


@dataclass(frozen=True)
class Mutant:
    """An item of `cargo mutants --list --json`. `number`, from 1, is the value of MUTANT that selects it."""

    number: int
    name: str
    file: str
    start: Position
    end: Position
    replacement: str
    function: tuple[Position, Position] | None

    @staticmethod
    def read(number: int, listed: Mapping[str, object]) -> "Mutant":
        """The mutant that an element of the listing describes."""
        span = _span(listed["span"])
        function = listed["function"]
        return Mutant(
            number,
            str(listed["name"]),
            str(listed["file"]),
            *span,
            str(listed["replacement"]),
            _span(function["span"]) if isinstance(function, dict) else None,
        )


@dataclass
class Schema:
    """A file with its mutants inserted, with the `lines` and the function of each."""

    text: str = ""
    lines: dict[int, range] = field(default_factory=dict)
    functions: dict[int, int] = field(default_factory=dict)
    apart: list[int] = field(default_factory=list)


def _span(span: object) -> tuple[Position, Position]:
    assert isinstance(span, dict)
    return Position(**span["start"]), Position(**span["end"])


def insert_mutants(source: str, mutants: Sequence[Mutant], first_function: int) -> Schema:
    """Inserts the mutants of one file. Those that cannot be selected at run time are listed in `apart`."""
    woven = Schema()
    starts = [0]
    for line in source.split("\n"):
        starts.append(starts[-1] + len(line) + 1)

    def at(place: Position) -> int:
        return starts[place.line - 1] + place.column - 1

    by_function = defaultdict(list)
    for mutant in mutants:
        if mutant.function is None:
            woven.apart.append(mutant.number)
        else:
            by_function[at(mutant.function[0]), at(mutant.function[1])].append(mutant)

    done = 0
    for (start, end), versions in sorted(by_function.items()):
        body = _body(source, start, end)
        if body is None or start < done:
            woven.apart.extend(mutant.number for mutant in versions)
            continue
        opens, closes = body
        function = first_function + len(set(woven.functions.values()))
        woven.text += source[done:opens] + f"{{ match crate::mutation::active({function}) {{\n"
        for mutant in versions:
            # If the body is empty, the replaced text includes its braces.
            first, last = max(at(mutant.start), opens + 1), min(at(mutant.end), closes - 1)
            version = source[opens:first] + mutant.replacement + source[last:closes]
            begins = woven.text.count("\n") + 1
            woven.text += f"{mutant.number} => {version}\n"
            woven.lines[mutant.number] = range(begins, woven.text.count("\n") + 1)
            woven.functions[mutant.number] = function
        woven.text += f"_ => {source[opens:closes]}\n}} }}"
        done = closes
    woven.text += source[done:]
    return woven


def _body(source: str, start: int, end: int) -> tuple[int, int] | None:
    """Where the body of the function in source[start:end] begins and ends, braces included."""
    opens, parentheses, braces = None, 0, 0
    for place, character in _code(source, start, end):
        if opens is None:
            parentheses += (character in "([") - (character in ")]")
            if character == "{" and parentheses == 0:
                opens, braces = place, 1
                if NOT_AT_RUN_TIME.search(source[start:opens]):
                    return None
        else:
            braces += (character == "{") - (character == "}")
            if braces == 0:
                return opens, place + 1
    return None


def _code(source: str, start: int, end: int) -> Iterator[tuple[int, str]]:
    """The brackets in source[start:end] that are in no comment, string or character."""
    place = start
    while place < end:
        literal = LITERAL.match(source, place)
        if literal:
            place = literal.end()
            continue
        if source[place] in "()[]{}":
            yield place, source[place]
        place += 1
