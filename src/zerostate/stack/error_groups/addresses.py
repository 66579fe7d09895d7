"""The service at the address of a failed call, according to earlier calls to it."""

import re
from collections.abc import Iterable, Mapping
from typing import Final, final

from zerostate._base.caches import LruCache
from zerostate.stack.otlp import AnyValue, SpanKind
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Filter,
    Literal,
    Relation,
    Scope,
    Structural,
    StructuralMode,
    Type,
)
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.units import NS_PER_S

_LOOKBACK_NS: Final = 3600 * NS_PER_S
"""Lookback period for resolving a failed call's address to a service from earlier calls."""

_REUSE_NS: Final = 30 * NS_PER_S
"""A call that starts this long after a resolved one is resolved again: services start and move."""

_OVERLAP_NS: Final = 30 * NS_PER_S
"""A search starts this long before the end of the previous one, whose spans were incomplete."""

_TIMEOUT_S: Final = 2.0
"""Timeout for resolving an address to a service. On timeout, the address is reported."""

_RETRY_NS: Final = 300 * NS_PER_S
"""Replaces `_REUSE_NS` after a timeout, so that timeouts do not fill every round."""

_CACHE_BYTES: Final = 10**6
"""Enough for a thousand addresses."""

_IS_CLIENT: Final = condition_of("kind = client")
_SERVERS: Final = Filter(condition_of("kind = server"))

URL_PARTS: Final = re.compile(
    r"(?P<origin>https?://(?:[\w:]{0,200}@)?(?P<host>[\w.:\[\]-]{1,260}))(?P<path>/[^?#]*)?",
    re.ASCII,
)


@final
class AddressResolver:
    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._resolved: dict[str, tuple[str, int]] = {}
        """The service at each address, and the latest call start to which that applies."""
        self._searched_ns: dict[str, int] = {}
        """The end of the last complete search for each address."""
        self._observed = LruCache[tuple[str, int], str](_CACHE_BYTES)
        """The service that answered at an address, by period of half of `_REUSE_NS`."""

    def observe(self, traces: Iterable[Trace]) -> None:
        """Learn from the calls in traces that are loaded anyway, which saves queries."""
        for trace in traces:
            with CPU_LIMITER:
                spans = {row.span.span_id: row.span for row in trace.spans}
                for row in trace.spans:
                    call = spans.get(row.span.parent_span_id)
                    if (
                        call
                        and (call.kind, row.span.kind)
                        == (SpanKind.CLIENT, SpanKind.SERVER)
                        and (address := _address(dict(call.attributes)))
                    ):
                        key = address[0], 2 * call.start_ns // _REUSE_NS
                        self._observed.put(key, row.origin.service_name)

    async def resolve(self, attributes: Mapping[str, AnyValue], start_ns: int) -> str:
        """Return the service last seen at a call's address, else the address, if it has one."""
        if (address := _address(attributes)) is None:
            return ""
        text, same_address = address
        name, until_ns = self._resolved.get(text, ("", -1))
        if start_ns <= until_ns:
            return name
        if observed := self._observed.get((text, 2 * start_ns // _REUSE_NS - 1)):
            return observed
        # An external host never resolves, and would be sought in the same hour again and again.
        first_ns = max(
            0, start_ns - _LOOKBACK_NS, self._searched_ns.get(text, 0) - _OVERLAP_NS
        )
        if start_ns - until_ns > _LOOKBACK_NS:
            name = ""
        calls = Filter(all_of(_IS_CLIENT, *same_address))
        page = await self._reader.find_spans(
            TraceQuery(
                traceql=Structural(
                    Relation.CHILD, StructuralMode.RIGHT, calls, _SERVERS
                ),
                start_min_ns=first_ns,
                start_max_ns=start_ns,
                limit=1,
                timeout_s=_TIMEOUT_S,
            )
        )
        if not page.is_partial:
            self._searched_ns[text] = start_ns
        name = page.spans[0].origin.service_name if page.spans else name or text
        self._resolved[text] = (
            name,
            start_ns + (_RETRY_NS if page.is_partial else _REUSE_NS),
        )
        return name


def _address(attributes: Mapping[str, AnyValue]) -> tuple[str, list[Binary]] | None:
    """Return a client span's server address and the conditions for calls to it."""
    for host_key, port_key in zip(
        keys.PEER_KEYS["host"], keys.PEER_KEYS["port"], strict=False
    ):
        host, port = attributes.get(host_key), attributes.get(port_key)
        if isinstance(host, str) and isinstance(port, int):
            return f"{host}:{port}", [
                _test(host_key, "=", Literal(host, Type.STRING)),
                _test(port_key, "=", Literal(port, Type.NUMBER)),
            ]
    for key in keys.URL:
        if url := URL_PARTS.match(str(attributes.get(key))):
            pattern = Literal(re.escape(url["origin"]) + "([/?].*)?", Type.STRING)
            return url["host"], [_test(key, "=~", pattern)]
    if isinstance(address := attributes.get(keys.CALLEE_ADDRESS), str):
        own = (*keys.PEER_KEYS["host"], *keys.PEER_KEYS["port"])
        return address, [
            _test(key, "=", Literal(text, Type.STRING))
            for key in own
            if isinstance(text := attributes.get(key), str)
        ]
    return None


def _test(key: str, operator: str, value: Literal) -> Binary:
    return Binary(operator, Attribute(Scope.SPAN, key), value, Type.BOOLEAN)
