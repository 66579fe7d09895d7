"""The application's source line of each database, HTTP or messaging call."""

import sys
from collections.abc import Iterator
from functools import lru_cache
from types import FrameType
from typing import Any, Final

from opentelemetry.trace import SpanKind

from zerostate.telemetry.profiling.stacks import MAX_SITES, relative_path, site_of

_FILE: Final = "code.file.path"
_CALL_KINDS: Final = (SpanKind.CLIENT, SpanKind.PRODUCER)

_cached_path: Final = lru_cache(MAX_SITES)(relative_path)


def add_call_site(span: Any) -> None:  # noqa: ANN401  # a `RecordedSpan` that is starting
    """Add the innermost application frame to a call, unless it has a location."""
    if span.kind not in _CALL_KINDS or _FILE in span.raw_attributes:
        return
    for frame in _callers(sys._getframe(1)):  # noqa: SLF001  # documented
        site = site_of(frame)
        if site.is_application:
            span.set_attributes(
                {
                    _FILE: _cached_path(site.code.co_filename),
                    "code.line.number": site.line,
                    "code.function.name": site.code.co_qualname,
                }
            )
            return


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    # SQLAlchemy's asyncio extension runs each query in a greenlet, whose stack ends there.
    current = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    greenlet = current and current()
    while frame is not None:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet is not None:
            greenlet = greenlet.parent
            frame = getattr(greenlet, "gr_frame", None)
