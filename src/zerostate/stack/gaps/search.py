"""The search for gaps: a sample of traces suggests them, and a query confirms each."""

import asyncio
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain, zip_longest
from typing import Final, final

from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.gaps.failures import observe_error
from zerostate.stack.gaps.refutations import REFUTATIONS
from zerostate.stack.gaps.schemas import Gap, Gaps
from zerostate.stack.otlp import StatusCode
from zerostate.stack.selection.fitting import (
    MAX_READ_SPANS,
    fitting_traces,
    within_budget,
)
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogReader, Reader, Trace
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Expression
from zerostate.trace_analysis.gaps.decision import suspected_gaps
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.observation import Observations
from zerostate.trace_analysis.gaps.remedies import remedy_for
from zerostate.trace_analysis.gaps.sentences import describe_gap
from zerostate.trace_analysis.reading.requests import Outcome
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.units import NS_PER_S

MAX_SERVICES: Final = 40
"""The busiest services that one search covers. They share `MAX_READ_SPANS`."""

_MAX_SERVICE_SPANS: Final = 4_000
"""About 0.2 s of CPU time for the page of a service."""

_NEWEST_TRACES: Final = 20
_MAX_EXEMPLARS: Final = 50
"""The rollups name a trace for each operation and status, so rare ones are sampled too."""

_OF_FAILURES: Final = frozenset((GapKind.EXCEPTIONS, GapKind.STACK_TRACES))

_MAX_DIAGNOSES: Final = 20
"""Each may take a query for log records."""

LOOKBACK_NS: Final = 3600 * NS_PER_S
"""A fact that arrived this shortly before the range shows that the service can send it."""

_QUERY_TIMEOUT_S: Final = 2.0
_SEARCH_TIMEOUT_S: Final = 10.0
"""Gaps accompany other results, which must not wait long for them."""


@final
class GapSearch:
    """One search for the gaps of some kinds in a time range."""

    def __init__(
        self,
        reader: Reader,
        logs: LogReader | None,
        window: Window,
        kinds: Collection[GapKind],
        now_ns: int,
    ) -> None:
        self._reader = reader
        self._logs = logs
        self._window = window
        self._kinds = kinds
        self._now_ns = now_ns
        self._diagnoser = ErrorDiagnoser(logs, reader)
        self._is_complete = True

    async def gaps(self, name: str) -> Gaps:
        """Return the confirmed gaps of a service, or of all services if `name` is empty."""
        selected = self._window.named(name)
        counts = Counter[Service]()
        for row in self._window.rows:
            if row.identity in selected:
                counts[Service(row.service, row.namespace)] += round(
                    row.durations.weight
                )
        services = sorted(each for each, _ in counts.most_common(MAX_SERVICES))
        self._is_complete = len(services) == len(counts)
        max_spans = min(_MAX_SERVICE_SPANS, MAX_READ_SPANS // max(len(services), 1))
        gaps: list[Gap] = []
        try:
            async with asyncio.timeout(_SEARCH_TIMEOUT_S):
                for service in services:
                    with attempt(keep=False):
                        gaps += await self._gaps_of(service, max_spans)
        except TimeoutError:
            self._is_complete = False
        return {"gaps": gaps, "complete": self._is_complete}

    async def _gaps_of(self, service: Service, max_spans: int) -> list[Gap]:
        traces = await self._sample(service, max_spans)
        seen, failed = await asyncio.to_thread(self._observe, service, traces)
        if not _OF_FAILURES.isdisjoint(self._kinds):
            for trace in failed[:_MAX_DIAGNOSES]:
                if error := await self._diagnoser.diagnose_loaded(trace):
                    observe_error(seen, error, service)
        return [
            _gap(kind, self._window.name_of(service), seen)
            for kind in suspected_gaps(seen)
            if kind in self._kinds and await self._is_confirmed(kind, service)
        ]

    async def _sample(self, service: Service, max_spans: int) -> list[Trace]:
        window = self._window
        analysis = self._reader.analysis
        rows = [row for row in window.rows if row.identity[:2] == service[:2]]
        rows.sort(
            key=lambda row: (row.status != StatusCode.ERROR, -row.durations.weight)
        )
        exemplars = [row.slowest.trace_id for row in rows[:_MAX_EXEMPLARS]]
        own = condition_of(window.of_service(service))
        newest = await analysis.newest_traces(window.spans(own), _NEWEST_TRACES)
        unmarked = []
        if not _OF_FAILURES.isdisjoint(self._kinds):
            unmarked = await self._unmarked_failures(own)
        alternating = chain.from_iterable(zip_longest(exemplars, newest, unmarked))
        ids = list(dict.fromkeys(filter(None, alternating)))
        sizes = await analysis.sizes(ids)
        chosen = list(within_budget(ids, sizes, max_spans))
        traces = await fitting_traces(analysis, chosen)
        if sizes and not traces:
            self._is_complete = False
        return [traces[key] for key in chosen if key in traces]

    async def _unmarked_failures(self, own: Expression | None) -> list[bytes]:
        """Return traces with failures that rollups count as successes, and have no exemplar of."""
        analysis = self._reader.analysis
        classes = await analysis.classes(self._window.spans(own), _QUERY_TIMEOUT_S)
        condition = classes.condition(Sign.IMPLIED_FAILURE | Sign.DROPPED)
        if condition is None:
            return []
        spans = self._window.spans(own, condition)
        return await analysis.newest_traces(spans, _NEWEST_TRACES)

    def _observe(
        self, service: Service, traces: Sequence[Trace]
    ) -> tuple[Observations, list[Trace]]:
        """Return the observations, and the traces in which the service failed a request. Blocks."""
        seen = Observations()
        failed = []
        for trace in traces:
            analysed = AnalysedTrace.of(trace)
            tree = analysed.tree
            own = {
                index
                for index, each in enumerate(analysed.services)
                if each[:2] == service[:2]
            }
            seen.add_trace(tree, own, is_settled=analysed.must_be_whole(self._now_ns))
            entries = sorted(own & tree.requests.by_entry.keys())
            for entry in entries:
                seen.add_resource(dict(analysed.rows[entry].origin.resource.attributes))
            if any(tree.requests.of(at).outcome is Outcome.FAILED for at in entries):
                failed.append(trace)
        return seen, failed

    async def _is_confirmed(self, kind: GapKind, service: Service) -> bool:
        if kind is GapKind.LOGS:
            # A service may log nothing for days, so any stored record refutes the gap.
            logs = self._logs
            return logs is not None and service.name not in await logs.services()
        if kind not in REFUTATIONS:
            # The other gaps make a claim only about the traces that were read.
            return True
        condition = f"{self._window.of_service(service)} && {REFUTATIONS[kind]}"
        spans = self._window.spans(condition_of(condition))
        query = replace(
            spans.query(limit=1),
            start_min_ns=max(0, spans.first_ns - LOOKBACK_NS),
            timeout_s=_QUERY_TIMEOUT_S,
        )
        page = await self._reader.find_spans(query)
        if page.spans:
            return False
        self._is_complete &= not page.is_partial
        return not page.is_partial


def _gap(kind: GapKind, service: str, seen: Observations) -> Gap:
    operations = sorted(seen.unexplained) if kind is GapKind.EXCEPTIONS else []
    return {
        "service": service,
        "kind": kind.value,
        "text": describe_gap(kind, service, seen),
        "remedy": remedy_for(kind, seen.scopes, seen.language),
        "operations": operations,
    }
