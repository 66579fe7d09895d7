"""The line that a sample is charged to, given where the interpreter stopped."""

import dis
import textwrap
from types import SimpleNamespace

import pytest

from zerostate.telemetry.profiling import sampler, stacks
from zerostate.telemetry.profiling.bytecode import bytecode_of
from zerostate.telemetry.profiling.skid import GilWait, corrected

PRELUDE = """\
import time
BIG = list(range(5000))
SEEN = set(BIG)
def note(*, text=""): return text
def is_known(item, items): return item in items
class Index:
    def has(self, item): return item in self.items
"""


def stopped_at(code, offset, names):
    line = next(n for start, end, n in code.co_lines() if start <= offset < end)
    return SimpleNamespace(
        f_code=code,
        f_lasti=offset,
        f_lineno=line,
        f_back=None,
        f_globals=names,
        f_locals={},
    )


def charged(body, stop, wait=GilWait.FORCED):
    """Return the charged lines if `main` stops at a call of `stop`, or else its loop."""
    body = textwrap.indent(textwrap.dedent(body), "    ")
    source = f"{PRELUDE}def main(a, b, index):\n{body}"
    names = {}
    exec(compile(source, "/app/job.py", "exec"), names)
    code = names["main"].__code__
    bytecode = bytecode_of(code)
    *_, item = (
        item
        for index, item in enumerate(bytecode.instructions)
        if (
            bytecode.callee_name(index) == stop
            if stop
            else bytecode.is_loop_check(index)
        )
    )
    frames = [stopped_at(code, item.offset, names)]
    if stop == "note":
        callee = names["note"].__code__
        entry = next(i for i in dis.get_instructions(callee) if i.opname == "RESUME")
        frames.append(stopped_at(callee, entry.offset, names))
    lines = source.splitlines()
    estimates = corrected(stacks.capture(frames), frames, wait)
    return sorted(lines[sites[-1].line - 1].strip() for sites in estimates)


@pytest.mark.parametrize(
    ("body", "stop", "lines"),
    [
        ("x = a in b\nnote()", "note", ["x = a in b"]),
        ("x = a ** b\nb += 1\ntime.monotonic()", "monotonic", ["x = a ** b"]),
        ("for _ in a:\n    x = a + b\n    y = x", "", ["x = a + b"]),
        ("x = a in b\nindex.append(x)\nnote()", "note", ["x = a in b"]),
        ("x = a in BIG\ny = a in b\nnote()", "note", ["x = a in BIG"]),
        ("x = a + b\ny = a in SEEN\nnote()", "note", ["x = a + b"]),
        ("x = a + b\ny = BIG[a] + b\nz = a in b\nnote()", "note", ["z = a in b"]),
        ("x = a in b\ny = b in a\nnote()", "note", ["x = a in b", "y = b in a"]),
        ("x = a in BIG\ntime.time()\ny = a + b\nnote()", "note", ["y = a + b"]),
        ("x = a in b\nsorted(a)", "sorted", ["sorted(a)"]),
        ("x = a + b\nnote()\ntime.sleep(1)", "sleep", ["x = a + b"]),
        ("x = BIG + a\nfor _ in a:\n    y = a + b", "", ["y = a + b"]),
        (
            "is_known(a, b)\nnote()",
            "note",
            ["def is_known(item, items): return item in items"],
        ),
        (
            "index.has(a)\nnote()",
            "note",
            ["def has(self, item): return item in self.items"],
        ),
    ],
)
def test_sample_is_charged_to_the_slowest_code_before_the_check(body, stop, lines):
    assert charged(body, stop) == lines


def test_sample_stays_in_a_call_that_had_released_the_gil():
    body = "x = a in BIG\ntime.sleep(1)"
    assert charged(body, "sleep", GilWait.NONE) == ["time.sleep(1)"]


def test_code_before_a_loop_is_charged_only_for_a_long_stall():
    body = "x = BIG + a\nfor _ in a:\n    b += 1"
    assert charged(body, "") == ["b += 1"]
    assert charged(body, "", GilWait.STALLED) == ["x = BIG + a"]


@pytest.mark.parametrize(
    ("blocked", "late_s", "wait"),
    [
        (1, 0.5, GilWait.NONE),
        (2, 0.0, GilWait.RELEASED),
        (3, 0.0, GilWait.FORCED),
        (9, 0.0, GilWait.STALLED),
        (None, 0.015, GilWait.NONE),
        (None, 0.05, GilWait.STALLED),
    ],
)
def test_gil_wait_uses_lateness_only_without_a_count(blocked, late_s, wait):
    assert sampler._gil_wait(blocked, late_s) is wait
