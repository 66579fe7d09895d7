"""Faster equivalent of `traceback.format_exception`.

The standard library reads and parses each frame's source line on every call. This module
caches the formatted frames by code object.
"""

import sys
import traceback
from types import CodeType, TracebackType
from typing import Final

MAX_FRAMES: Final = 2048
"""Size of the frame cache, at about 200 bytes per entry; it is cleared when full."""

MAX_CHAIN: Final = 100
"""Longer exception chains fall back to the standard library."""

_REPEATS_SHOWN: Final = 3
"""Identical consecutive frames shown before they are summarised, as in `traceback`."""

_CAUSE: Final = (
    "\nThe above exception was the direct cause of the following exception:\n\n"
)
_CONTEXT: Final = (
    "\nDuring handling of the above exception, another exception occurred:\n\n"
)
HEADER: Final = "Traceback (most recent call last):\n"

# The standard library adds details for these: error location, name suggestions or
# sub-exceptions.
_FALLBACK_TYPES: Final = (
    BaseExceptionGroup,
    SyntaxError,
    NameError,
    AttributeError,
    ImportError,
)

_frames: Final[dict[tuple[int, int, int], tuple[CodeType, str]]] = {}


def format_exception(exception: BaseException) -> str:
    """Format `exception` and its causes, or return a placeholder if that fails.

    Equal to ``"".join(traceback.format_exception(exception))``; never raises.
    """
    try:
        chain = _plain_chain(exception)
        if chain is None:
            return "".join(traceback.format_exception(exception))
        out: list[str] = []
        for separator, link in reversed(chain):
            out.append(separator)
            _format_one(link, out)
        return "".join(out)
    except Exception as exc:  # noqa: BLE001  # bad __str__ or missing source
        return f"<no traceback: {type(exc).__name__}>"


def qualified_name(kind: type[BaseException]) -> str:
    """Return the name of an exception's class for ``exception.type``."""
    module = kind.__module__
    if module and module != "builtins":
        return f"{module}.{kind.__qualname__}"
    return kind.__qualname__


def message_of(exception: BaseException) -> str:
    """Return ``str(exception)``, or the standard library's placeholder if that raises."""
    try:
        return str(exception)
    except Exception:  # noqa: BLE001  # user-defined __str__
        return "<exception str() failed>"


def predecessor_of(exception: BaseException) -> tuple[str, BaseException | None]:
    """Return the separator and the exception that a traceback shows before this one."""
    if exception.__cause__ is not None:
        return _CAUSE, exception.__cause__
    if exception.__context__ is not None and not exception.__suppress_context__:
        return _CONTEXT, exception.__context__
    return "", None


def last_line(kind: type[BaseException], message: str) -> str:
    """Return the line that follows the frames of a traceback."""
    name = kind.__qualname__
    if kind.__module__ not in ("__main__", "builtins"):
        name = f"{kind.__module__}.{name}"
    return f"{name}: {message}\n" if message else f"{name}\n"


def _plain_chain(
    exception: BaseException,
) -> list[tuple[str, BaseException]] | None:
    """Return (separator, exception) pairs, newest first, or None to use `traceback`."""
    if hasattr(sys, "tracebacklimit"):
        return None
    chain: list[tuple[str, BaseException]] = []
    seen: set[int] = set()
    separator = ""
    current: BaseException | None = exception
    while current is not None:
        if id(current) in seen or len(chain) >= MAX_CHAIN or not _is_plain(current):
            return None
        seen.add(id(current))
        separator, following = predecessor_of(current)
        chain.append((separator, current))
        current = following
    return chain


def _is_plain(exception: BaseException) -> bool:
    return (
        not isinstance(exception, _FALLBACK_TYPES)
        and getattr(exception, "__notes__", None) is None
    )


def _format_one(exception: BaseException, out: list[str]) -> None:
    if exception.__traceback__ is not None:
        out.append(HEADER)
        _format_frames(exception.__traceback__, out)
    out.append(last_line(type(exception), message_of(exception)))


def _format_frames(first: TracebackType, out: list[str]) -> None:
    last: tuple[str, int, str] | None = None
    count = 0
    tb: TracebackType | None = first
    while tb is not None:
        code = tb.tb_frame.f_code
        location = (code.co_filename, tb.tb_lineno, code.co_name)
        if location != last:
            _append_repeat_count(count, out)
            last, count = location, 0
        count += 1
        if count <= _REPEATS_SHOWN:
            out.append(_frame_text(tb, code))
        tb = tb.tb_next
    _append_repeat_count(count, out)


def _append_repeat_count(count: int, out: list[str]) -> None:
    more = count - _REPEATS_SHOWN
    if more > 0:
        times = "time" if more == 1 else "times"
        out.append(f"  [Previous line repeated {more} more {times}]\n")


def _frame_text(tb: TracebackType, code: CodeType) -> str:
    # Key by id, because hashing a code object hashes all its constants. The cache holds
    # a reference, so the id cannot be reused.
    key = (id(code), tb.tb_lasti, tb.tb_lineno)
    cached = _frames.get(key)
    if cached is not None:
        return cached[1]
    text = "".join(traceback.extract_tb(tb, limit=1).format())
    if len(_frames) >= MAX_FRAMES:
        _frames.clear()
    _frames[key] = (code, text)
    return text
