"""The source lines of recorded calls, and whether they belong to a test or to the application.

Test code is a file in a directory ``test`` or ``tests``, or one named ``test_*.py``,
``*_test.py``, ``tests.py``, ``conftest.py`` or ``factories.py``.

In a recorded run, client and producer spans get up to 16 frames of the application in
``code.stacktrace``, and an id for each execution of their functions in
``code.invocations``. The pytest plugin marks the call phase with the events
``test.body.start`` and ``test.body.end``; it is empty for a Hypothesis test, whose
examples are random. ``test.code.hash`` and ``test.application.hash`` reveal edits.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import takewhile
from typing import Final, NamedTuple

from zerostate._base.run_files import TEST_FILE
from zerostate.trace_analysis.reading.source_lines import Frame, frame_of
from zerostate.trace_analysis.reading.tables.conventions import first_text

MAX_CALLERS: Final = 2
"""The callers of a location that are reported."""

_FRAME: Final = re.compile(r"(.+):(\d+) in (\S+)")
_FIXTURE: Final = re.compile(
    r"(?i)(?:^|\.)(?:async)?(?:setUp|tearDown)(?:TestData|Class)?$"
)
_FACTORY: Final = re.compile(r"(?:(?<![a-z])f|F)actor(?:y|ies)")
_TEST_NAME: Final = re.compile(r"(?:^|\.)test")


class Stack(NamedTuple):
    """The frames of one call from the innermost, and the execution of each frame's function."""

    frames: tuple[Frame, ...] = ()
    invocations: tuple[int, ...] = ()

    @property
    def has_test(self) -> bool:
        return any(map(_is_test, self.frames))

    @property
    def test_function(self) -> str:
        """The outermost function of test code: the test or a fixture."""
        return next((e.function for e in reversed(self.frames) if _is_test(e)), "")

    @property
    def prepares_test(self) -> bool:
        """Whether ``setUp`` or a factory makes the call, even through the application."""
        tests = list(filter(_is_test, self.frames))
        return any(_FIXTURE.search(each.function) for each in tests) or any(
            _is_factory(each) for each in tests[:1] if each is not tests[-1]
        )

    def below_test(self) -> "Stack":
        """Return the frames that the innermost test code has called."""
        frames = tuple(takewhile(lambda each: not _is_test(each), self.frames))
        return Stack(frames, self.invocations[: len(frames)])

    def without_tests(self) -> "Stack":
        """Return the frames without test code and its runner, such as ``manage.py``."""
        tests = [at for at, each in enumerate(self.frames) if _is_test(each)]
        end = max(tests, default=len(self.frames))
        kept = [at for at in range(end) if at not in tests]
        return Stack(
            tuple(self.frames[at] for at in kept),
            tuple(self.invocations[at] for at in kept),
        )


class Site(NamedTuple):
    """The frames of equal calls. `loop` is the index of the frame that repeats them, or 0."""

    frames: tuple[Frame, ...]
    loop: int

    @property
    def location(self) -> str:
        return self.frames[self.loop].text if self.frames else ""

    @property
    def functions(self) -> tuple[tuple[str, str], ...]:
        """A key that stays the same when lines are added above."""
        return tuple((each.file, each.function) for each in self.frames)

    @property
    def excerpt(self) -> tuple[str, ...]:
        """The innermost frame, the location and its nearest callers."""
        around = self.frames[self.loop : self.loop + MAX_CALLERS + 1]
        return tuple(dict.fromkeys(each.text for each in (*self.frames[:1], *around)))


def stack_of(attributes: Mapping[str, object]) -> Stack:
    """Return the recorded stack of a span, or else the location that any tracer may add."""
    invocations = attributes.get("code.invocations")
    if isinstance(invocations, list | tuple):
        frames = _parse(first_text(attributes, "code.stacktrace"))
        # Redaction or a limit on attributes may have changed one of them.
        if frames and len(frames) == len(invocations):
            return Stack(frames, tuple(invocations))
    frame = frame_of(attributes)
    return Stack((frame,), (0,)) if frame.file else Stack()


def sites_of(stacks: Iterable[Stack]) -> Counter[Site]:
    """Count the calls by site. Their loop is in the innermost function that made several."""
    groups: defaultdict[tuple[Frame, ...], list[tuple[int, ...]]] = defaultdict(list)
    for frames, invocations in stacks:
        groups[frames].append(invocations)
    sites: Counter[Site] = Counter()
    for frames, calls in groups.items():
        by_frame = enumerate(zip(*calls, strict=True))
        loop = next((at for at, own in by_frame if len(set(own)) < len(calls)), 0)
        sites[Site(frames, loop)] = len(calls)
    return sites


def grown_site(sites: Counter[Site], others: Counter[Site]) -> Site:
    """Return the site that makes the most calls beyond those of `others`."""
    gains: Counter[object] = Counter()
    for counts, sign in ((sites, 1), (others, -1)):
        for site, count in counts.items():
            gains[site.functions] += sign * count
    return max(
        sites,
        key=lambda site: (gains[site.functions], sites[site] - others[site]),
        default=Site((), 0),
    )


@lru_cache(maxsize=1_024)
def _parse(text: str) -> tuple[Frame, ...]:
    matches = map(_FRAME.fullmatch, text.split("\n"))
    return tuple(Frame(*match.groups()) for match in matches if match)


def _is_factory(frame: Frame) -> bool:
    """Return whether test code is a factory, and not the test of one."""
    start = match.start() if (match := TEST_FILE.search(frame.file)) else 0
    names = *frame.file[start:].split("/"), frame.function
    return any(_FACTORY.search(each) and not _TEST_NAME.search(each) for each in names)


@lru_cache(maxsize=4_096)
def _is_test(frame: Frame) -> bool:
    return bool(TEST_FILE.search(frame.file))
