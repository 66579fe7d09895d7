"""The stack samples of a span: their encoding as an event, and their analysis."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Final, NamedTuple, TypeAlias

from zerostate.units import NS_PER_S

PROFILE_EVENT: Final = "zerostate.profile"
PROFILE_PREFIX: Final = "zerostate.profile."

_FRAMES: Final = PROFILE_PREFIX + "frames"
"""Array of the tab-separated fields of each `Frame`."""
_STACKS: Final = PROFILE_PREFIX + "stacks"
"""Array of ``WALL_US CPU_US INDEX...``, with frame indices from the outermost."""
_CURRENT: Final = PROFILE_PREFIX + "current"
"""Frame indices of the latest sample; only in the report of a running span."""
_SAMPLES: Final = PROFILE_PREFIX + "samples"
_HAS_CPU: Final = PROFILE_PREFIX + "has_cpu"

UNSAMPLED_S: Final = 0.05
"""The time at the start of every span that its profile does not cover."""

MAX_DEPTH: Final = 64
"""Frames per stack; those around the innermost application frame are kept."""

MAX_STACKS: Final = 128
"""Stacks per event. With `MAX_FRAMES`, keeps a typical event within a heartbeat."""

MAX_FRAMES: Final = 256

MODULE_CODE: Final = "<module>"
"""The function name of the code that an import runs."""

_MAX_DIGITS: Final = 15


class Frame(NamedTuple):
    """A line of code. `is_application` excludes the standard library and site-packages."""

    function: str
    file: str
    line: int
    is_application: bool
    source: str = ""

    @property
    def location(self) -> str:
        return f"{self.file}:{self.line} in {self.function}"


Stack: TypeAlias = tuple[Frame, ...]
"""Frames from the outermost to the innermost. Empty for the stacks beyond the limits."""


class Times(NamedTuple):
    wall_ns: int = 0
    cpu_ns: int = 0

    def plus(self, other: "Times") -> "Times":
        return Times(self.wall_ns + other.wall_ns, self.cpu_ns + other.cpu_ns)


class HotLine(NamedTuple):
    """A line, and the library function in which it spent most of its time, if any."""

    frame: Frame
    times: Times
    callee: str


class Branch(NamedTuple):
    """The time of imports, a library or an application file, and its heaviest line."""

    name: str
    wall_ns: int
    line: HotLine


class GrownLine(NamedTuple):
    """A line with its mean wall time per request; `callee` is that of `HotLine`."""

    frame: Frame
    callee: str
    before_s: float
    now_s: float


@dataclass(slots=True)
class FlameNode:
    """A function, with the time of all stacks that reach it by the same calls."""

    frame: Frame | None
    times: Times = field(default_factory=Times)
    children: dict[tuple[str, str], "FlameNode"] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Profile:
    """Estimated time per stack. The total never exceeds the span's duration."""

    stacks: Mapping[Stack, Times]
    samples: int
    has_cpu: bool
    current: Stack = ()

    @staticmethod
    def merge(profiles: Iterable["Profile | None"]) -> "Profile | None":
        """Return the sum of the profiles, or None without any.

        A span's profile includes its descendants in the same process, so pass only
        those of the outermost span in each process.
        """
        known = [profile for profile in profiles if profile is not None]
        stacks: dict[Stack, Times] = {}
        for profile in known:
            for stack, times in profile.stacks.items():
                stacks[stack] = times.plus(stacks.get(stack, Times()))
        samples = sum(profile.samples for profile in known)
        has_cpu = all(profile.has_cpu for profile in known)
        return Profile(stacks, samples, has_cpu) if known else None

    @property
    def total(self) -> Times:
        return _sum(self.stacks.values())

    def hot_lines(self) -> list[HotLine]:
        """Return the time of each stack's `own_line`, longest first."""
        callees: dict[Frame, dict[str, Times]] = {}
        for stack, times in self.stacks.items():
            if stack:
                frame = own_line(stack)
                name = "" if frame == stack[-1] else _callee(stack, frame).function
                by_name = callees.setdefault(frame, {})
                by_name[name] = times.plus(by_name.get(name, Times()))
        lines = [
            HotLine(
                frame, _sum(by_name.values()), max(by_name, key=by_name.__getitem__)
            )
            for frame, by_name in callees.items()
        ]
        return sorted(lines, key=lambda line: (-line.times.wall_ns, line.frame))

    def branches(self) -> list[Branch]:
        """Divide the time more coarsely than `hot_lines` does, longest first."""
        groups: dict[str, dict[Stack, Times]] = {}
        for stack, times in self.stacks.items():
            if stack:
                groups.setdefault(_branch_name(stack), {})[stack] = times
        parts = {name: replace(self, stacks=stacks) for name, stacks in groups.items()}
        branches = [
            Branch(name, part.total.wall_ns, part.hot_lines()[0])
            for name, part in parts.items()
        ]
        return sorted(branches, key=lambda branch: (-branch.wall_ns, branch.name))

    def flame_graph(self) -> FlameNode:
        root = FlameNode(None, self.total)
        for stack, times in self.stacks.items():
            node = root
            for frame in stack:
                key = frame.file, frame.function
                node = node.children.setdefault(key, FlameNode(frame))
                node.times = node.times.plus(times)
        return root

    def position(self) -> list[Frame]:
        """Return the application frames of `current`, or else all, innermost first."""
        frames = self.current[::-1]
        return [frame for frame in frames if frame.is_application] or list(frames)


def own_line(stack: Stack) -> Frame:
    """Return the innermost application frame, or else the innermost frame."""
    return next((frame for frame in reversed(stack) if frame.is_application), stack[-1])


def grown_line(
    now: Sequence[Profile | None], before: Sequence[Profile | None]
) -> GrownLine | None:
    """Return the `own_line` whose mean wall time per request grew most, if any grew.

    Each side has one entry per request; a request without samples counts as zero time.
    Lines are matched by file, function and source text, because a release shifts their
    numbers. A line that is new is compared with one that its function has lost, longest
    first, so that editing a hot line does not count as growth.
    """
    if not (now and before):
        return None
    new, old = _mean_lines(now), _mean_lines(before)
    lost_s: dict[tuple[str, str], list[float]] = {}
    for key, (_, time_s) in old.items():
        if key not in new:
            lost_s.setdefault(key[:2], []).append(time_s)
    grown = []
    for key, (line, now_s) in new.items():
        if key in old:
            _, before_s = old[key]
        else:
            edited_s = lost_s.get(key[:2])
            before_s = edited_s.pop(0) if edited_s else 0.0
        if now_s > before_s:
            grown.append(GrownLine(line.frame, line.callee, before_s, now_s))
    return max(grown, key=lambda line: line.now_s - line.before_s, default=None)


def _mean_lines(
    requests: Sequence[Profile | None],
) -> dict[tuple[str, str, str], tuple[HotLine, float]]:
    """Return the hottest line of each text and their seconds per request, longest first."""
    merged = Profile.merge(requests)
    groups: dict[tuple[str, str, str], list[HotLine]] = {}
    for line in merged.hot_lines() if merged else ():
        key = line.frame.file, line.frame.function, line.frame.source
        groups.setdefault(key, []).append(line)
    means = {}
    for key, lines in groups.items():
        wall_ns = sum(line.times.wall_ns for line in lines)
        means[key] = lines[0], wall_ns / len(requests) / NS_PER_S
    return means


def _callee(stack: Stack, caller: Frame) -> Frame:
    return stack[len(stack) - stack[::-1].index(caller)]


def _branch_name(stack: Stack) -> str:
    # The outermost module, like one that ``runpy`` executes, is the program itself.
    if any(
        frame.function == MODULE_CODE and "runpy" not in caller.file
        for caller, frame in pairwise(stack)
    ):
        return "imports"
    line = own_line(stack)
    frame = line if line == stack[-1] else _callee(stack, line)
    package = frame.file.partition("/")[0].removesuffix(".py")
    return frame.file if frame.is_application or not package else package


def outline(frames: Sequence[tuple[bool, str]]) -> list[int]:
    """Return the positions in a stack that determine its line and its branch.

    These are the application's frames, the function that the last one calls, and an import.

    Args:
        frames: Whether each frame is the application's, and its function.
    """
    kept = [index for index, (is_own, _) in enumerate(frames) if is_own]
    if not kept:
        return list(range(len(frames)))
    below = range(kept[-1] + 1, len(frames))
    imports = [index for index in below if frames[index][1] == MODULE_CODE]
    return sorted({*kept, *below[:1], *imports[:1]})


def _outlined(stacks: Mapping[Stack, Times]) -> Mapping[Stack, Times]:
    """Reduce the light stacks to their `outline`, if there are too many frames."""
    if len({frame for stack in stacks for frame in stack}) <= MAX_FRAMES:
        return stacks
    reduced: dict[Stack, Times] = {}
    seen: set[Frame] = set()
    for stack, times in sorted(stacks.items(), key=lambda row: -row[1].wall_ns):
        seen.update(stack)
        kept = stack
        if len(seen) > MAX_DEPTH:
            positions = outline(
                [(each.is_application, each.function) for each in stack]
            )
            kept = tuple(stack[index] for index in positions)
        reduced[kept] = times.plus(reduced.get(kept, Times()))
    return reduced


def _sum(times: Iterable[Times]) -> Times:
    return Times(*map(sum, zip(*times, strict=True)))


def encode_profile(profile: Profile) -> dict[str, int | str | tuple[str, ...]]:
    """Return the attributes of a `PROFILE_EVENT`.

    The shortest stacks in time are merged into the empty stack to meet the limits.
    """
    indices: dict[Frame, int] = {}

    def numbered(stack: Stack) -> list[int]:
        return [indices.setdefault(frame, len(indices)) for frame in stack]

    current = numbered(profile.current)
    rows: list[tuple[Times, list[int]]] = []
    rest = Times()
    stacks = _outlined(profile.stacks)
    for stack, times in sorted(stacks.items(), key=lambda row: -row[1].wall_ns):
        frame_count = len(indices) + len({*stack} - indices.keys())
        if stack and len(rows) < MAX_STACKS - 1 and frame_count <= MAX_FRAMES:
            rows.append((times, numbered(stack)))
        else:
            rest = rest.plus(times)
    if rest.wall_ns:
        rows.append((rest, []))
    attributes: dict[str, int | str | tuple[str, ...]] = {
        _SAMPLES: profile.samples,
        _HAS_CPU: profile.has_cpu,
        _FRAMES: tuple(
            f"{f.function}\t{f.file}\t{f.line}\t{f.is_application:d}\t{f.source}"
            for f in indices
        ),
        _STACKS: tuple(
            " ".join(map(str, (times.wall_ns // 1000, times.cpu_ns // 1000, *stack)))
            for times, stack in rows
        ),
    }
    if current:
        attributes[_CURRENT] = " ".join(map(str, current))
    return attributes


def decode_profile(attributes: Mapping[str, object]) -> Profile | None:
    """Decode the attributes of a `PROFILE_EVENT`; return None if they are malformed.

    The values may be strings, with arrays as JSON, which is how ClickHouse stores them.
    """
    stacks: dict[Stack, Times] = {}
    try:
        [samples] = _numbers(str(attributes.get(_SAMPLES)))
        frames = [_frame(text) for text in _strings(attributes, _FRAMES, MAX_FRAMES)]
        for text in _strings(attributes, _STACKS, MAX_STACKS):
            wall_us, cpu_us, *indices = _numbers(text)
            stack = tuple(frames[index] for index in indices)
            times = Times(wall_us * 1000, min(wall_us, cpu_us) * 1000)
            stacks[stack] = times.plus(stacks.get(stack, Times()))
        current = tuple(frames[i] for i in _numbers(str(attributes.get(_CURRENT, ""))))
    except (ValueError, IndexError, RecursionError):
        return None
    if not _sum(stacks.values()).wall_ns:
        return None
    return Profile(stacks, samples, attributes.get(_HAS_CPU) in (True, "true"), current)


def _strings(attributes: Mapping[str, object], key: str, limit: int) -> Sequence[str]:
    values = attributes.get(key)
    if isinstance(values, str):
        values = json.loads(values)
    if not isinstance(values, list | tuple) or len(values) > limit:
        raise ValueError(key)
    # JSON can encode unpaired surrogates, which UTF-8 cannot.
    return [str(value).encode(errors="replace").decode() for value in values]


def _numbers(text: str) -> list[int]:
    words = text.split()
    if len(words) > MAX_DEPTH + 2 or not all(
        word.isdigit() and len(word) <= _MAX_DIGITS for word in words
    ):
        raise ValueError(text)
    return [int(word) for word in words]


def _frame(text: str) -> Frame:
    try:
        function, file, line, is_application, source = text.split("\t", 4)
        [number] = _numbers(line)
    except ValueError:  # redaction can replace any part
        return Frame(text.partition("\t")[0], "?", 0, is_application=False)
    return Frame(function, file, number, is_application == "1", source)
