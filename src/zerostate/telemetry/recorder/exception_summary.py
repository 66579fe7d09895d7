"""What is needed to report an exception later, without keeping it alive.

An exception refers to its frames and arguments, and thus to cursors, files and locks that
the program expects to be released at the end of its ``except`` clause.
"""

import traceback
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, final

from zerostate.telemetry.recorder.stacktrace import (
    HEADER,
    MAX_CHAIN,
    last_line,
    message_of,
    predecessor_of,
    qualified_name,
)

if TYPE_CHECKING:
    from types import CodeType

_IS_SUMMARISING: Final = ContextVar("zerostate.is_summarising", default=False)


@final
class _Link:
    """One exception of a chain, and the text that separates it from its predecessor."""

    __slots__ = ("group", "kind", "lines", "message", "notes", "separator")

    def __init__(self, error: BaseException, separator: str) -> None:
        self.kind, self.separator = type(error), separator
        # It cannot wait, because it may depend on any object that the exception holds.
        self.message = message_of(error)
        self.notes = [str(note) for note in vars(error).get("__notes__", ())]
        self.lines: list[tuple[CodeType, int]] = []
        self.group: traceback.TracebackException | None = None
        if isinstance(error, BaseExceptionGroup):
            # Slower, but it has the members and the rest of the chain.
            self.group = traceback.TracebackException.from_exception(
                error, lookup_lines=False
            )
            return
        entry = error.__traceback__
        while entry is not None:
            self.lines.append((entry.tb_frame.f_code, entry.tb_lineno))
            entry = entry.tb_next

    def format(self) -> str:
        if self.group is not None:
            return "".join(self.group.format())
        parts = [self.separator]
        if self.lines:
            frames = [
                traceback.FrameSummary(code.co_filename, line, code.co_name)
                for code, line in self.lines
            ]
            parts += [HEADER, *traceback.format_list(frames)]
        parts.append(last_line(self.kind, self.message))
        parts += [f"{note}\n" for note in self.notes]
        return "".join(parts)


@final
class ExceptionSummary:
    """The types, messages and code locations of an exception and its causes."""

    __slots__ = ("_chain",)

    def __init__(self, error: BaseException) -> None:
        self._chain: list[_Link] = []
        seen: set[int] = set()
        current: BaseException | None = error
        while current is not None:
            seen.add(id(current))
            separator, earlier = predecessor_of(current)
            is_group = isinstance(current, BaseExceptionGroup)
            if is_group or id(earlier) in seen or len(seen) >= MAX_CHAIN:
                separator, earlier = "", None
            self._chain.append(_Link(current, separator))
            current = earlier

    def event_attributes(self) -> dict[str, str]:
        try:
            stacktrace = "".join(link.format() for link in reversed(self._chain))
        except Exception as error:  # noqa: BLE001  # unreadable source
            stacktrace = f"<no traceback: {type(error).__name__}>"
        return {
            "exception.type": qualified_name(self._chain[0].kind),
            "exception.message": self._chain[0].message,
            "exception.stacktrace": stacktrace,
            "exception.escaped": "False",
        }


def summarise(error: BaseException) -> ExceptionSummary | None:
    """Return the summary of `error`, or None if it cannot be read; never raises."""
    # `traceback`, or a `__str__` that logs, reports the same exception again.
    if _IS_SUMMARISING.get():
        return None
    token = _IS_SUMMARISING.set(True)
    try:
        return ExceptionSummary(error)
    except Exception:  # noqa: BLE001  # user-defined attributes, or a full stack
        return None
    finally:
        _IS_SUMMARISING.reset(token)
