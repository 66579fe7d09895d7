"""Reads a stack's stored traces, and checks their invariants."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from types import MappingProxyType
from typing import Any

import httpx

from kit.processes.stack import StackProcess

PAGE_TRACES = 1_500
"""Maximum number of traces in one search response."""

ALL_TIME_US = (0, (1 << 62) // 1_000)
"""Start and end of the search for every trace, in microseconds."""

READ_TIMEOUT_S = 60.0


@dataclass(frozen=True)
class StoredSpan:
    """A span in the format of Jaeger's legacy API."""

    service: str
    raw: dict[str, Any]

    @property
    def span_id(self) -> str:
        return self.raw["spanID"]

    @property
    def trace_id(self) -> str:
        return self.raw["traceID"]

    @property
    def name(self) -> str:
        return self.raw["operationName"]

    @cached_property
    def tags(self) -> dict[str, Any]:
        return {tag["key"]: tag["value"] for tag in self.raw["tags"]}

    @property
    def kind(self) -> str:
        return self.tags.get("span.kind", "")

    @property
    def is_error(self) -> bool:
        return self.tags.get("otel.status_code") == "ERROR"

    @property
    def parent_id(self) -> str | None:
        return next(
            (
                reference["spanID"]
                for reference in self.raw["references"]
                if reference["refType"] == "CHILD_OF"
            ),
            None,
        )

    @property
    def linked_traces(self) -> set[str]:
        return {
            reference["traceID"]
            for reference in self.raw["references"]
            if reference["refType"] == "FOLLOWS_FROM"
        }

    @property
    def start_us(self) -> int:
        return self.raw["startTime"]

    @property
    def end_us(self) -> int:
        return self.raw["startTime"] + self.raw["duration"]


@dataclass(frozen=True)
class StoredTrace:
    trace_id: str
    spans: tuple[StoredSpan, ...]

    @property
    def roots(self) -> list[StoredSpan]:
        """Spans without a parent."""
        return [span for span in self.spans if span.parent_id is None]

    @property
    def orphans(self) -> list[StoredSpan]:
        """Spans whose parent is not stored."""
        ids = {span.span_id for span in self.spans}
        return [span for span in self.spans if span.parent_id not in {None, *ids}]

    def unexplained_orphans(self, lost: Mapping[str, str]) -> list[StoredSpan]:
        """Return the orphaned spans that killed peers do not account for.

        `lost` maps the ids of killed peers to their names. Their unexported spans may
        have been parents of their own spans, or of spans that handled their messages.
        """
        return [
            span
            for span in self.orphans
            if span.service not in lost.values()
            and span.tags.get("peer.id") not in lost
        ]

    @property
    def services(self) -> set[str]:
        return {span.service for span in self.spans}

    def named(self, name: str) -> list[StoredSpan]:
        return [span for span in self.spans if span.name == name]

    def children(self, parent: StoredSpan) -> list[StoredSpan]:
        return [span for span in self.spans if span.parent_id == parent.span_id]

    def format_tree(self) -> str:
        """Return the trace as a tree, for a failure's message."""
        ids = {span.span_id for span in self.spans}

        def lines(parents: set[str | None], depth: int) -> Iterator[str]:
            for span in sorted(self.spans, key=lambda span: span.start_us):
                if span.parent_id in parents:
                    failed = f" ERROR {span.tags.get('error.type')}"
                    yield (
                        f"{'  ' * depth}{span.service}: {span.name} {span.kind}"
                        f"{failed if span.is_error else ''}"
                    )
                    yield from lines({span.span_id}, depth + 1)

        outside = {span.parent_id for span in self.spans} - ids
        return "\n".join(lines(outside, 0))


class StoredTraces:
    """All traces in a stack, read through its API."""

    def __init__(self, traces: Iterable[StoredTrace]) -> None:
        self.traces = {trace.trace_id: trace for trace in traces}

    @classmethod
    def read(cls, stack: StackProcess) -> "StoredTraces":
        """Read the traces of every service."""
        traces: dict[str, StoredTrace] = {}
        with httpx.Client(base_url=stack.ready["ui"], timeout=READ_TIMEOUT_S) as client:
            for service in client.get("/api/services").json()["data"]:
                for raw in _search(client, service, *ALL_TIME_US):
                    traces[raw["traceID"]] = _trace(raw)
        return cls(traces.values())

    def __getitem__(self, trace_id: str) -> StoredTrace:
        return self.traces[trace_id]

    def __iter__(self) -> Iterator[StoredTrace]:
        return iter(self.traces.values())

    @cached_property
    def spans(self) -> Sequence[StoredSpan]:
        return [span for trace in self for span in trace.spans]

    def names(self) -> Counter[str]:
        """Return the span count per name."""
        return Counter(span.name for span in self.spans)

    def linked_to(self, trace_id: str) -> list[StoredTrace]:
        """Return the other traces with a span that links to `trace_id`."""
        return self._linking.get(trace_id, [])

    @cached_property
    def _linking(self) -> dict[str, list[StoredTrace]]:
        traces: dict[str, list[StoredTrace]] = {}
        for trace in self:
            targets = {each for span in trace.spans for each in span.linked_traces}
            # An execution links to its request, which may be in the same trace.
            for other in targets - {trace.trace_id}:
                traces.setdefault(other, []).append(trace)
        return traces

    def assert_complete(self, lost: Mapping[str, str] = MappingProxyType({})) -> None:
        """Assert that each trace has one root and no `StoredTrace.unexplained_orphans`."""
        for trace in self:
            unexplained = trace.unexplained_orphans(lost)
            assert not unexplained, (
                f"{trace.trace_id} lacks parents of "
                f"{[f'{span.service}: {span.name}' for span in unexplained]}\n"
                f"{trace.format_tree()}"
            )
            if not trace.orphans:
                assert len(trace.roots) == 1, f"{trace.trace_id}\n{trace.format_tree()}"


def assert_ledger_balances(ledger: Mapping[str, Any], stored: StoredTraces) -> None:
    """Assert that every span that the stack received was stored and read back.

    `stored` must have been read while `ledger` was unchanged.
    """
    assert ledger["balanced"], ledger
    assert ledger["droppedSpans"] == {}, ledger
    assert ledger["refusedRequests"] == {}, ledger
    assert ledger["receivedSpans"] == ledger["storedSpans"] + ledger["queuedSpans"], (
        ledger
    )
    assert ledger["storedSpans"] == len(stored.spans), (
        f"{len(stored.spans)} spans were read back of {ledger}"
    )


def links_of(stack: StackProcess, trace_id: str, direction: str) -> set[str]:
    """Return the ids of the traces linked with `trace_id` in `direction`."""
    links = stack.get(f"/api/zs/links/{trace_id}")["links"]
    return {link["traceId"] for link in links if link["direction"] == direction}


def _search(
    client: httpx.Client, service: str, start_us: int, end_us: int
) -> Iterator[dict[str, Any]]:
    response = client.get(
        "/api/traces",
        params={
            "service": service,
            "start": start_us,
            "end": end_us,
            "limit": PAGE_TRACES,
        },
    )
    response.raise_for_status()
    traces = response.json()["data"]
    yield from traces
    if len(traces) == PAGE_TRACES:
        # Results are newest first, so continue before the oldest one.
        starts = [min(span["startTime"] for span in trace["spans"]) for trace in traces]
        yield from _search(client, service, start_us, min(starts))


def _trace(raw: dict[str, Any]) -> StoredTrace:
    services = {
        process_id: process["serviceName"]
        for process_id, process in raw["processes"].items()
    }
    return StoredTrace(
        raw["traceID"],
        tuple(StoredSpan(services[span["processID"]], span) for span in raw["spans"]),
    )
