"""Shortcuts for requests that repeat the head of an earlier one on their connection.

An exporter's requests differ only in their length and body. Parsing the head again and
passing it through ASGI would cost more than storing the spans of a small request.
"""

import re
from collections.abc import Awaitable, Callable, Iterable
from contextvars import copy_context
from copy import copy
from typing import Final, TypeAlias, final

from starlette.responses import Response
from uvicorn.protocols.http.httptools_impl import STATUS_LINE, RequestResponseCycle

ADD_SHORTCUT: Final = "zerostate.add_shortcut"
"""Key of an optional function in the ASGI scope that takes a `BodyHandler`.

The server may then pass the bodies of later requests with the same head to that handler,
in a copy of the current context. No middleware sees those requests, so an application
uses the function only if whoever wraps it has allowed that.
"""

BodyHandler: TypeAlias = Callable[[bytes], Awaitable[Response]]

_HEAD: Final = re.compile(
    rb"(POST [^\r\n]+ HTTP/1\.1\r\n(?:[^\r\n]+\r\n)*?content-length: )\d+"
    rb"(\r\n(?:[^\r\n]+\r\n)*\r\n)",
    re.IGNORECASE,
)
_MAX_DIGITS: Final = 6


@final
class Shortcut:
    """A request head with any ``Content-Length``, and the handler of its bodies.

    Attributes:
        cycle: Represents the request in flight to uvicorn, which then queues pipelined
            requests, and reports a disconnect or a shutdown.
    """

    def __init__(
        self, head: re.Match[bytes], handler: BodyHandler, cycle: RequestResponseCycle
    ) -> None:
        self.handler: Final = handler
        self.context: Final = copy_context()
        self.cycle: Final = copy(cycle)
        self._before, self._after = head.groups()

    @classmethod
    def of(
        cls, head: bytes, handler: BodyHandler, cycle: RequestResponseCycle
    ) -> "Shortcut | None":
        """Return a shortcut for a head that the parser accepted, unless it is unusual."""
        match = _HEAD.fullmatch(head)
        if match is None or b"\nexpect:" in head.lower():
            return None
        return cls(match, handler, cycle)

    def find_body(self, data: bytes) -> tuple[int, int] | None:
        """Return the body's start and end, if `data` starts with this head."""
        if data.startswith(self._before):
            first = len(self._before)
            stop = data.find(self._after, first, first + _MAX_DIGITS + len(self._after))
            if stop > 0 and (length := data[first:stop]).isdigit():
                start = stop + len(self._after)
                return start, start + int(length)
        return None


def serialise(response: Response, headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return `response` in HTTP/1.1, with additional `headers`."""
    lines = map(b"%b: %b\r\n".__mod__, (*headers, *response.raw_headers))
    return b"".join((STATUS_LINE[response.status_code], *lines, b"\r\n", response.body))
