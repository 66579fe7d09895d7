"""The spans of many traces as NumPy columns, with only the fields that diagnosis needs."""

import re
from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self, TypeAlias

import numpy as np

from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.call_peers import Peer
from zerostate.trace_analysis.call_status import (
    Fault,
    http_status,
    status_of,
)
from zerostate.trace_analysis.calls import CallKind, call_of, queue_of
from zerostate.trace_analysis.conventions import first_of, first_text
from zerostate.trace_analysis.requests import roles
from zerostate.trace_analysis.requests.roles import Role
from zerostate.trace_analysis.requests.senders.standard_form import (
    NO_RESPONSE,
    Ending,
    SpanFacts,
    ending_of,
    standard_form,
)
from zerostate.trace_analysis.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    stored_name,
)
from zerostate.trace_analysis.source_lines import frame_of
from zerostate.trace_analysis.span_kind import Kind
from zerostate.trace_analysis.statements.statement import BLOCKING, Cursor
from zerostate.units import NS_PER_S

Array: TypeAlias = np.ndarray[Any, Any]

MAX_TEXT_CHARS: Final = 300

MAX_DEPTH: Final = 64
"""The levels of spans that a search up or down a trace follows."""


ORIGIN_KEYS: Final = {
    "namespace": (NAMESPACE_KEY,),
    "environment": ENVIRONMENT_KEYS,
    "version": ("service.version", "vcs.ref.head.revision"),
    "instance": ("k8s.pod.name", "service.instance.id"),
    "host": ("k8s.node.name", "host.name"),
    "zone": ("cloud.availability_zone",),
    "process": ("service.instance.id", "container.id", "process.pid"),
    "revision": ("vcs.ref.head.revision", "vcs.repository.ref.revision"),
    "repository": ("vcs.repository.url.full",),
    "language": ("telemetry.sdk.language",),
    "peer": ("peer.id",),
    "reporter": ("zerostate.reported.by",),
    "kubernetes_namespace": ("k8s.namespace.name",),
}
"""The resource attributes of each field of `Origin`, in order of precedence."""

SPAN: Final = np.dtype(
    [
        *((name, "u8") for name in ("trace_high", "trace_low", "key", "parent")),
        *((name, "f8") for name in ("start_s", "time_s")),
        *(("weight", "f4"), ("shape", "i4"), ("origin", "i4"), ("failed", "?")),
        ("has_error_status", "?"),
    ],
    align=True,
)
"""``key`` and ``parent`` are results of `span_keys`; ``weight`` is the sampling weight.
Unlike ``has_error_status``, ``failed`` excludes rejections and includes implied failures."""

_MAX_DEPTH_BITS: Final = 14
_MAX_WEIGHT: Final = 2**30
"""Beside a larger sampling weight, the requests of all other series would vanish in a sum."""

MAX_TIME_S: Final = 86_400
_SERVER_SALT: Final = np.uint64(0x5851F42D4C957F2D)


class Origin(NamedTuple):
    """The process that recorded a span.

    Attributes:
        service: The name, with its namespace if there is one. The peers of a network choose
            their own names, so their id takes the place of the namespace.
        reporter: The peer that returned its spans to a requester, which cannot verify them.
    """

    service: str
    name: str
    namespace: str
    environment: str
    version: str
    instance: str
    host: str
    zone: str
    process: str
    revision: str
    repository: str
    language: str = ""
    peer: str = ""
    reporter: str = ""
    kubernetes_namespace: str = ""

    @classmethod
    def of(cls, name: str, resource: Mapping[str, object]) -> Self:
        fields = {key: first_of(resource, each) for key, each in ORIGIN_KEYS.items()}
        # As in span metrics, only strings identify a service.
        strings = {
            key: value for key, value in resource.items() if isinstance(value, str)
        }
        for field in ("namespace", "environment"):
            fields[field] = first_of(strings, ORIGIN_KEYS[field])
        namespace = fields["peer"] or fields["namespace"]
        return cls(stored_name(name, namespace), name, **fields)


def _first_line(message: str) -> str:
    """Return an error's first line, shortened in the middle because its end often has the cause."""
    line, half = message.lstrip().partition("\n")[0], MAX_TEXT_CHARS // 2
    if len(line) > MAX_TEXT_CHARS:
        line = without_secrets(line)
    return line if len(line) <= MAX_TEXT_CHARS else f"{line[:half]}…{line[-half:]}"


class PeerFacts(NamedTuple):
    """The attributes of a span of the task network. Missing ones are empty."""

    peer: str
    code: str
    program: str
    fuel: str
    close_reason: str
    peer_name: str
    attempt: str


class Shape(NamedTuple):
    """The fields that similar spans share, such as name, kind and callee, stored once for all of them.

    Attributes:
        text: The template of a call, or else the name.
        peer: The callee or queue, as the service graph names it.
        server: The callee without its database name.
        is_blocking: Whether the span waits by design, like a stream or a blocking read.
        is_rejected: Whether the callee responded that the request is invalid.
        rejection: The status of a server span that declined its request. Such a span has
            not failed, although some instrumentations mark it as an error.
        statement: The fingerprint of a query.
        location: The source line of a query.
        recorded_kind: The kind in OTLP, which `kind` corrects.
        recorded_name: The name in OTLP with folded ids, if `name` is another.
        is_respelled: Whether its attributes, its kind or its name were not in standard form.
        is_implied_failure: Whether the span has failed without an error status.
        is_rows: Whether it iterates over the result of the preceding statement.
    """

    name: str
    kind: int
    text: str
    error: str
    scope: str
    peer: str = ""
    server: str = ""
    is_query: bool = False
    is_connection: bool = False
    is_blocking: bool = False
    is_rejected: bool = False
    relay: str = ""
    rejection: str = ""
    is_model: bool = False
    network: PeerFacts | None = None
    tables: tuple[str, ...] = ()
    statement: str = ""
    location: str = ""
    role: Role = Role.NONE
    recorded_kind: int = 0
    may_poll: bool = False
    expects_result: bool = False
    recorded_name: str = ""
    is_respelled: bool = False
    is_implied_failure: bool = False
    ending: Ending = Ending.UNKNOWN
    min_wait_s: float = 0
    cursor: Cursor = Cursor.NONE
    is_rows: bool = False
    is_handler: bool = False

    @classmethod
    def of(
        cls,
        name: str,
        kind: int,
        attributes: Mapping[str, object],
        error: str | None = None,
        scope: str = "",
    ) -> Self:
        """Read a span. `error` is its status message, or None if it did not fail."""
        return cls.of_facts(SpanFacts(name, kind, attributes, error, scope))

    @classmethod
    def of_facts(cls, sent: SpanFacts) -> Self:
        span = standard_form(sent)
        shape = cls._of_standard_form(span)
        if span is sent:
            return shape
        if span.name != sent.name:
            shape = shape._replace(recorded_name=roles.operation_name(sent.name))
        if sent.error is None and span.error is not None and not shape.rejection:
            error = shape.error or NO_RESPONSE
            shape = shape._replace(is_implied_failure=True, error=error)
        is_respelled = span._replace(error=sent.error) != sent
        return shape._replace(recorded_kind=sent.kind, is_respelled=is_respelled)

    @classmethod
    def _of_standard_form(cls, span: SpanFacts) -> Self:
        name, kind, attributes, error, scope, *_ = span
        name = roles.operation_name(name)
        role = Role.NONE
        if kind not in (Kind.CLIENT, Kind.CONSUMER):
            role = roles.role_of(name, attributes, scope, is_server=kind == Kind.SERVER)
        rejection = ""
        responds = kind == Kind.SERVER or role is Role.OPERATION
        if responds:
            rejection = roles.rejection(attributes, has_error_status=error is not None)
        error = None if rejection else error
        status = status_of({} if error is None else attributes)
        if error is not None:
            # The first of several lines may be only a heading.
            has_heading = "\n" in error.strip() or ":\n" in error
            error = "" if has_heading and status.text else error
            error = error or status.text or first_text(attributes, keys.ERROR_TYPE)
        is_handler = kind <= Kind.INTERNAL and roles.is_handler(attributes)
        shape = cls(
            name,
            kind,
            name,
            _first_line(error or ""),
            scope,
            rejection=rejection,
            role=role,
            recorded_kind=kind,
            expects_result=(responds or is_handler)
            and roles.expects_result(attributes),
            is_handler=is_handler,
            ending=ending_of(span),
        )
        if scope.startswith(keys.NETWORK_SCOPE):
            facts = (first_of(attributes, (key,)) for key in keys.NETWORK_KEYS.values())
            shape = shape._replace(network=PeerFacts(*facts))
        is_stream = http_status(attributes) == keys.SWITCHING_PROTOCOLS or bool(
            re.search(keys.LONG_POLL_NAMES, name)
        )
        if kind == Kind.SERVER:
            min_wait_s = 0 if error is None else roles.min_wait_s(attributes)
            return shape._replace(is_blocking=is_stream, min_wait_s=min_wait_s)
        if kind == Kind.PRODUCER:
            return shape._replace(peer=queue_of(attributes))
        if kind == Kind.CONSUMER or (
            kind == Kind.CLIENT and roles.processes_message(attributes)
        ):
            operation = first_text(attributes, *keys.MESSAGING_OPERATION)
            is_blocking = bool(BLOCKING.fullmatch(operation))
            return shape._replace(kind=Kind.CONSUMER, is_blocking=is_blocking)
        call = call_of(name, attributes, is_client=kind == Kind.CLIENT)
        if call is None or call.kind is CallKind.TOOL:
            return shape
        text = call.template
        if statement := call.statement:
            frame = frame_of(attributes)
            location = frame.text[-MAX_TEXT_CHARS:] if frame.file else ""
            text = statement.label
            shape = shape._replace(
                statement=statement.fingerprint,
                tables=statement.tables,
                location=location,
            )
        peer = Peer.of(attributes)
        fallback = call.template * (call.kind in (CallKind.MODEL, CallKind.MESSAGING))
        return shape._replace(
            kind=Kind.CLIENT,
            text=text[:MAX_TEXT_CHARS],
            peer=peer.name or fallback,
            server=peer._replace(database="").name,
            is_query=call.kind is CallKind.QUERY,
            is_connection=call.kind is CallKind.CONNECTION,
            is_blocking=call.is_blocking or is_stream,
            is_rows=call.kind is CallKind.ROWS,
            cursor=call.cursor,
            may_poll=roles.may_poll(call),
            is_model=call.kind is CallKind.MODEL,
            is_rejected=status.fault is Fault.CALLER,
            relay=first_text(attributes, *keys.RELAY),
        )


class SpanRecord(NamedTuple):
    """A span in memory. `parent_id` is empty for a root, and `links` are trace and span ids."""

    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    start_ns: int
    end_ns: int
    shape: Shape
    origin: Origin
    failed: bool = False
    weight: float = 1
    links: Sequence[tuple[bytes, bytes]] = ()


class Spans(NamedTuple):
    """A table of spans in time order, with lookup lists for its integer codes.

    Attributes:
        parents: The index of each span's parent, or its own if there is none.
        links: Pairs of the keys of a span and of the span that it links to.
        cut_steps_s: The starts of the steps in which a sample omits most of a huge trace.
    """

    rows: Array
    parents: Array
    shapes: Sequence[Shape]
    origins: Sequence[Origin]
    links: Array
    cut_steps_s: Sequence[int] = ()

    @classmethod
    def of(cls, records: Iterable[SpanRecord]) -> Self:
        spans = list(records)
        shapes: dict[Shape, int] = {}
        origins: dict[Origin, int] = {}
        rows = np.zeros(len(spans), SPAN)
        traces = id_numbers([span.trace_id for span in spans], 16)
        rows["trace_high"], rows["trace_low"] = traces.T
        rows["key"] = keys_of([(span.trace_id, span.span_id) for span in spans])
        rows["parent"] = keys_of([(span.trace_id, span.parent_id) for span in spans])
        rows["start_s"] = seconds_of(np.array([e.start_ns for e in spans], np.uint64))
        rows["time_s"] = [(span.end_ns - span.start_ns) / NS_PER_S for span in spans]
        rows["weight"] = [span.weight for span in spans]
        rows["failed"] = [span.failed for span in spans]
        rows["shape"] = [shapes.setdefault(span.shape, len(shapes)) for span in spans]
        rows["origin"] = [origins.setdefault(s.origin, len(origins)) for s in spans]
        owners = np.repeat(rows["key"], [len(span.links) for span in spans])
        linked = keys_of([link for span in spans for link in span.links])
        links = np.column_stack([owners, linked])
        return cls.of_rows(rows, list(shapes), list(origins), links)

    @classmethod
    def of_rows(
        cls,
        rows: Array,
        shapes: Sequence[Shape],
        origins: Sequence[Origin],
        links: Array,
    ) -> Self:
        """Sort rows, drop the copies of a span, and resolve the parents."""
        is_server = np.array([each.kind == Kind.SERVER for each in shapes], bool)
        order = np.lexsort((is_server[rows["shape"]], rows["key"]))
        key, serves = rows["key"][order], is_server[rows["shape"][order]]
        is_repeated = np.diff(key, prepend=~key[:1]) == 0
        # In Zipkin's model, a server span has the id of its client span.
        is_shared = is_repeated & serves & ~np.roll(serves, 1)
        if is_shared.any():
            rows, shared = rows.copy(), order[is_shared]
            rows["parent"][np.isin(rows["parent"], key[is_shared])] ^= _SERVER_SALT
            rows["parent"][shared] = key[is_shared]
            rows["key"][shared] ^= _SERVER_SALT
        order = order[~is_repeated | is_shared]
        rows = rows.take(order[np.argsort(rows["start_s"][order], kind="stable")])
        rows["time_s"] = np.clip(rows["time_s"], 0, MAX_TIME_S)
        rows["weight"] = np.minimum(rows["weight"], _MAX_WEIGHT)
        can_fail = np.array([not each.rejection for each in shapes], bool)
        implies_failure = np.array([each.is_implied_failure for each in shapes], bool)
        is_implied = implies_failure[rows["shape"]]
        rows["has_error_status"] |= rows["failed"] & ~is_implied
        rows["failed"] |= is_implied
        rows["failed"] &= can_fail[rows["shape"]]
        index = np.arange(len(rows))
        parents = find(rows["key"], rows["parent"])
        parents = np.where(parents < 0, index, parents)
        tops = roots(parents)
        is_cyclic = parents[tops] != tops
        return cls(rows, np.where(is_cyclic, index, parents), shapes, origins, links)

    def column(self, field: str, dtype: type = int) -> Array:
        """Return an array with one field of `Shape`, such as ``kind``, for every span."""
        values: Array = np.fromiter(
            map(attrgetter(field), self.shapes), dtype, len(self.shapes)
        )
        return np.asarray(values[self.rows["shape"]])

    def span_ids(self, at: Array) -> Array:
        """Return the original span ids of the rows at the indexes `at`."""
        rows = self.rows.take(at)
        is_shared = rows["key"] ^ rows["parent"] == _SERVER_SALT
        sent = np.where(is_shared, rows["parent"], rows["key"])
        return span_keys(rows["trace_high"], rows["trace_low"], sent)

    def start_in(self, starts_ns: range) -> Array:
        """Return a mask of the spans that start in a range."""
        first_s, end_s = seconds_of(
            np.array([starts_ns.start, starts_ns.stop], np.uint64)
        )
        starts_s = self.rows["start_s"]
        return np.asarray((starts_s >= first_s) & (starts_s < end_s))

    def detached(self, margin_s: float, max_time_s: float) -> Self:
        """Turn spans into roots if their parent is very long, or more than `margin_s` away in time.

        The tree then does not depend on which time range was read, as long as it includes that
        margin.
        """
        starts_s, times_s = self.rows["start_s"], self.rows["time_s"]
        delays_s = starts_s - starts_s[self.parents]
        is_consumer = np.array([s.kind == Kind.CONSUMER for s in self.shapes], bool)
        is_distant = (delays_s < -margin_s) | (
            delays_s > times_s[self.parents] + margin_s
        )
        is_cut = is_distant & ~is_consumer[self.rows["shape"]]
        is_cut |= times_s[self.parents] > max_time_s
        index = np.arange(len(is_cut))
        return self._replace(parents=np.where(is_cut, index, self.parents))

    def below(self, span_keys: Array) -> Self:
        """Return the given spans and their descendants."""
        is_top = np.isin(self.rows["key"], span_keys)
        tops = roots(np.where(is_top, np.arange(len(is_top)), self.parents))
        rows = self.rows[is_top[tops]]
        return self.of_rows(rows, self.shapes, self.origins, self.links)


def seconds_of(times_ns: Array) -> Array:
    """Convert nanoseconds to seconds, never rounding up into the next second and its time step."""
    latest_s = np.nextafter(times_ns // NS_PER_S + 1.0, 0)
    return np.asarray(np.minimum(times_ns / NS_PER_S, latest_s))


def id_numbers(ids: Sequence[bytes], size_bytes: int) -> Array:
    """Return ids as rows of 64-bit numbers. An empty id is 0."""
    data = b"".join(each.rjust(size_bytes, b"\0")[-size_bytes:] for each in ids)
    return np.frombuffer(data, ">u8").astype(np.uint64).reshape(-1, size_bytes // 8)


def span_keys(
    trace_high: Array, trace_low: Array, span_ids: Array | np.uint64
) -> Array:
    """Combine trace ids and span ids into 64-bit keys that identify spans across traces.

    The function is its own inverse: passing keys as `span_ids` returns the span ids.
    """
    mixed = trace_high * np.uint64(0x9E3779B97F4A7C15) + trace_low
    mixed = (mixed ^ mixed >> np.uint64(31)) * np.uint64(0xBF58476D1CE4E5B9)
    return np.asarray(mixed ^ span_ids)


def keys_of(ids: Sequence[tuple[bytes, bytes]]) -> Array:
    """Return the `span_keys` of pairs of a trace id and a span id."""
    high, low = id_numbers([trace_id for trace_id, _ in ids], 16).T
    return span_keys(high, low, id_numbers([span_id for _, span_id in ids], 8)[:, 0])


def by_start(rows: Array) -> Array:
    return np.asarray(rows.take(np.argsort(rows["start_s"], kind="stable")))


def find(values: Array, wanted: Array) -> Array:
    """Return an index in `values` of each wanted value, or -1."""
    if not len(values):
        return np.full(len(wanted), -1)
    order = np.argsort(values)
    at = order[np.minimum(np.searchsorted(values[order], wanted), len(values) - 1)]
    return np.where(values[at] == wanted, at, -1)


def roots(parents: Array) -> Array:
    """Follow each index to one that is its own parent. In a cycle, it ends anywhere."""
    for _ in range(_MAX_DEPTH_BITS):
        above = parents[parents]
        if np.array_equal(above, parents):
            break
        parents = above
    return parents
