"""Capture and aggregation of stacks. Only code locations are retained, never frames."""

import linecache
import os
import sys
import sysconfig
from collections.abc import Iterable
from contextlib import suppress
from types import CodeType, FrameType
from typing import Final, TypeAlias, final

from zerostate.trace_analysis.timing.profiles import (
    MAX_DEPTH,
    MAX_STACKS,
    Frame,
    Profile,
    Stack,
    Times,
    outline,
)

MAX_SITES: Final = 20_000
"""Size of the cache of code locations; it is cleared when full."""

MAX_SOURCE_CHARS: Final = 120

MAX_LIVE_STACKS: Final = 512
"""Distinct stacks that a span accumulates before the lightest are merged."""

_PACKAGE_DIRS: Final = (
    f"{os.sep}site-packages{os.sep}",
    f"{os.sep}dist-packages{os.sep}",
    f"{os.sep}opentelemetry{os.sep}instrumentation{os.sep}",  # wherever it is installed
)
_LIBRARY_PREFIXES: Final = (
    sysconfig.get_path("stdlib") + os.sep,
    # This can be another spelling of the same directory, as with Homebrew's symlinks.
    linecache.__file__.rpartition("linecache")[0],
    sysconfig.get_path("scripts") + os.sep,
    __file__.rpartition("telemetry")[0],
    "<frozen ",
)
_TRACER_PATHS: Final = (
    __file__.rpartition("profiling")[0],
    f"{__file__.rpartition('telemetry')[0]}cli{os.sep}run{os.sep}",
    _PACKAGE_DIRS[-1],
)

IMPORTLIB: Final = "<frozen importlib"

JOB_STUB: Final = "_zerostate_original"
"""The variable that identifies the code with which ``--job`` has replaced a function's."""

_GENERATOR_WRAPPERS: Final = f"{_TRACER_PATHS[0]}traced_generators.py"

LAUNCHED: Final[list[str]] = []
"""The path of the installed package that ``zerostate run`` has launched, if any.

It is the application in each stack that has no other, so a tool such as Streamlit does not
take the place of the code that it runs.
"""


@final
class Site:
    """An instruction of a code object. Compared by identity, which is fast."""

    __slots__ = (
        "code",
        "is_application",
        "is_hidden",
        "is_launched",
        "is_tracer",
        "launched",
        "line",
        "offset",
    )

    def __init__(
        self,
        code: CodeType,
        offset: int,
        line: int,
        *,
        is_called: bool,
        is_launched: bool = False,
    ) -> None:
        self.code: Final = code
        self.offset: Final = offset
        self.line: Final = line
        file = self.code.co_filename
        self.is_hidden: Final = (
            file.startswith((IMPORTLIB, _GENERATOR_WRAPPERS))
            or JOB_STUB in code.co_varnames
        )
        # Generated code, such as the methods of a dataclass, belongs to its caller.
        is_generated = file.startswith("<") and is_called
        self.is_application: Final = is_launched or (
            not is_generated and is_application_file(file)
        )
        self.is_launched: Final = is_launched
        self.is_tracer: Final = any(path in file for path in _TRACER_PATHS)
        self.launched: Site | None = None
        """The same instruction as part of the application, if it is in `LAUNCHED`."""
        if not self.is_application and file.startswith(tuple(LAUNCHED)):
            self.launched = Site(code, offset, line, is_called=True, is_launched=True)


def is_application_file(file: str) -> bool:
    is_installed = any(name in file for name in _PACKAGE_DIRS)
    return not is_installed and not file.startswith(_LIBRARY_PREFIXES)


Sites: TypeAlias = tuple[Site, ...]

_sites: Final[dict[tuple[int, int], Site]] = {}


def site_of(frame: FrameType) -> Site:
    # By id, because hashing a code object is slow. The site keeps it alive.
    code, offset = frame.f_code, frame.f_lasti
    return _sites.get((id(code), offset)) or site_at(
        code,
        offset,
        frame.f_lineno or code.co_firstlineno,
        is_called=frame.f_back is not None,
    )


def site_at(code: CodeType, offset: int, line: int, *, is_called: bool = True) -> Site:
    key = id(code), offset
    site = _sites.get(key)
    if site is None:
        if len(_sites) >= MAX_SITES:
            _sites.clear()
        site = _sites[key] = Site(code, offset, line, is_called=is_called)
    return site


def capture(frames: Iterable[FrameType]) -> Sites:
    """Return the sites of `frames`, which are ordered from the outermost.

    The frames of the server or runner above the first application frame are omitted,
    and direct recursion is reduced to its innermost call.
    """
    found = [site_of(frame) for frame in frames]
    if not any(site.is_application for site in found):
        # The innermost frame may then be shown as the slow line, so it must not be ours.
        found = [site.launched or site for site in found if not site.is_tracer]
    sites: list[Site] = []
    first = -1
    for site in found:
        if first < 0 and site.is_application:
            first = len(sites)
        if sites and sites[-1].code is site.code and site.is_application:
            sites[-1] = site
        elif not site.is_hidden:
            sites.append(site)
    del sites[: max(first, 0)]
    if len(sites) <= MAX_DEPTH:
        return tuple(sites)
    own = _application_part(tuple(sites))
    start = min(len(sites) - MAX_DEPTH, max(0, len(own) - MAX_DEPTH // 2))
    return tuple(sites[start : start + MAX_DEPTH])


def _application_part(sites: Sites) -> Sites:
    """Remove the library frames below the innermost application frame, if there is one."""
    for end in range(len(sites), 0, -1):
        if sites[end - 1].is_application:
            return sites[:end]
    return sites


@final
class Samples:
    """The samples of one span. One thread adds them; any thread may read `profile`."""

    __slots__ = (
        "busy",
        "busy_tick",
        "count",
        "first_ticks",
        "latest",
        "latest_tick",
        "stacks",
    )

    def __init__(self) -> None:
        self.stacks: dict[Sites, tuple[int, int]] = {}
        self.count = 0
        self.latest: Sites = ()
        self.latest_tick = 0
        self.busy: list[Sites] = []
        """The stacks of the latest sample that interrupted a computation."""
        self.busy_tick = 0
        self.first_ticks: dict[Sites, int] = {}

    def alternates_with_busy(self, sites: Sites, tick: int) -> bool:
        """Record `sites`, and return whether they were also seen before `busy`."""
        if len(self.first_ticks) > MAX_LIVE_STACKS:
            self.first_ticks.clear()
        return self.first_ticks.setdefault(sites, tick) < self.busy_tick

    def add(self, sites: Sites, wall_ns: int, cpu_ns: int) -> None:
        _add(self.stacks, sites, wall_ns, cpu_ns)
        if len(self.stacks) > MAX_LIVE_STACKS:
            self.stacks = _reduce(self.stacks, MAX_LIVE_STACKS // 2)

    def profile(self, *, has_cpu: bool, with_current: bool) -> Profile:
        frames: dict[Site, Frame] = {}

        def described(sites: Sites) -> Stack:
            for site in sites:
                if site not in frames:
                    frames[site] = _describe(site)
            return tuple(frames[site] for site in sites)

        stacks: dict[Stack, Times] = {}
        for sites, times in _reduce(self.stacks.copy(), MAX_STACKS - 1).items():
            stack = described(sites)
            stacks[stack] = Times(*times).plus(stacks.get(stack, Times()))
        current = described(self.latest) if with_current else ()
        return Profile(stacks, self.count, has_cpu, current)


def _add(
    stacks: dict[Sites, tuple[int, int]], sites: Sites, wall_ns: int, cpu_ns: int
) -> None:
    before = stacks.get(sites, (0, 0))
    stacks[sites] = before[0] + wall_ns, before[1] + cpu_ns


def _reduce(
    stacks: dict[Sites, tuple[int, int]], limit: int
) -> dict[Sites, tuple[int, int]]:
    """Merge light stacks into their outlines, then into the empty stack."""
    for kept, shorten in ((limit // 4, _outline), (limit, lambda _: ())):
        if len(stacks) <= limit:
            break
        rows = sorted(stacks.items(), key=lambda row: -row[1][0])
        stacks = dict(rows[:kept])
        for sites, times in rows[kept:]:
            _add(stacks, shorten(sites), *times)
    return stacks


def _outline(sites: Sites) -> Sites:
    positions = outline([(site.is_application, site.code.co_name) for site in sites])
    return tuple(sites[index] for index in positions)


def _describe(site: Site) -> Frame:
    path = site.code.co_filename
    source = linecache.getline(path, site.line).strip() if site.is_application else ""
    # Omitted, not truncated: redaction may not recognise part of a secret.
    if len(source) > MAX_SOURCE_CHARS:
        source = ""
    name = site.code.co_qualname
    return Frame(name, relative_path(path), site.line, site.is_application, source)


def relative_path(path: str) -> str:
    """Return `path` relative to the closest entry of ``sys.path``, with slashes."""
    roots = [""]
    for entry in sys.path:
        with suppress(OSError, TypeError):  # the working directory may be deleted
            roots.append(os.path.abspath(entry) + os.sep)  # noqa: PTH100  # faster
    root = max(filter(path.startswith, roots), key=len)
    return path.removeprefix(root).replace(os.sep, "/")
