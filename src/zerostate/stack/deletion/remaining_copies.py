"""The places that a deletion leaves unchanged, although they may hold its data."""

import json
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from zerostate.stack.deletion.preview import matching_traces
from zerostate.stack.otlp.trace_removal import Signal
from zerostate.stack.pipelines.components import SENDERS, Component, Pipeline
from zerostate.stack.pipelines.exporters.debug import DebugSettings
from zerostate.stack.pipelines.exporters.file import FileSettings
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import Store, TraceQuery
from zerostate.stack.store.factory import SharedStore
from zerostate.stack.store.model.log_patterns import encoded_words
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.fields import MAX_SEARCH_CHARS
from zerostate.stack.traceql.syntax import SpansetExpression

_MAX_NAMED_METRICS: Final = 10


def forwarding_exporters(
    pipelines: Sequence[Pipeline], signals: Collection[Signal]
) -> list[str]:
    """Return the ids of the exporters that copy `signals` out of the stack."""
    return sorted(
        {
            exporter.id
            for pipeline in pipelines
            if pipeline.signal in signals
            for exporter in pipeline.exporters
            if _makes_copies(exporter)
        }
    )


def _makes_copies(exporter: Component) -> bool:
    if isinstance(settings := exporter.settings, DebugSettings):
        return settings.verbosity != "basic"
    return exporter.kind in SENDERS or isinstance(settings, FileSettings)


async def forwarded_copies(
    store: Store, pipelines: Sequence[Pipeline], signals: Collection[Signal]
) -> list[str]:
    """Describe the copies of `signals` outside the stack."""
    copies = [
        f"the copies that the exporter {name} has made; delete them at its destination"
        for name in forwarding_exporters(pipelines, signals)
    ]
    if isinstance(store, SharedStore) and await store.has_forwarding_receivers():
        copies.append(
            "the export queues of stacks with --receive-only, and the copies that their "
            "exporters have made; delete them at the destinations once the queues are empty"
        )
    return copies


async def other_mentions(
    store: Store, running: RunningSpans, words: Sequence[str], timeout_s: float
) -> list[str]:
    """Describe the spans and metrics that contain all of `words`.

    Raises:
        QueryDeadlineError: A search timed out.
    """

    async def has_spans(condition: str) -> bool:
        spans = parse(f"{{ {condition} }}").root
        assert isinstance(spans, SpansetExpression)  # noqa: S101  # it has no metrics function
        query = TraceQuery(traceql=spans, timeout_s=timeout_s)
        return bool(await matching_traces(store.reader, running, query, 1))

    conditions: list[str] = []
    for word in words:
        terms = list(map(_contains, encoded_words(word)))
        if len(terms) > 1:
            # A query has room for few texts, so it gets only the forms that occur.
            terms = [term for term in terms if await has_spans(term)]
        if not terms:
            conditions.clear()
            break
        conditions.append(f"({' || '.join(terms)})" if len(terms) > 1 else terms[0])
    condition = " && ".join(conditions)
    traceql = f"{{ {condition} }}" if condition and await has_spans(condition) else ""
    metrics = await store.eraser.find_metrics(words, _MAX_NAMED_METRICS + 1, timeout_s)
    return list(_describe(traceql, metrics))


def _contains(text: str) -> str:
    return f"contains({json.dumps(text[:MAX_SEARCH_CHARS], ensure_ascii=False)})"


def _describe(traceql: str, metrics: Sequence[str]) -> Iterator[str]:
    if traceql:
        yield f"spans with the same text; run `zerostate trace delete` with {traceql}"
    if metrics:
        names = ", ".join(metrics[:_MAX_NAMED_METRICS])
        more = " and others" if len(metrics) > _MAX_NAMED_METRICS else ""
        yield (
            f"the same text in the attributes of the metrics {names}{more}; data points "
            "cannot be deleted, and remain until they expire"
        )
