"""Search for tasks by state, verdict and text, in a whole time range and inside jobs.

A condition on ``task.run`` selects the candidates. Their summaries decide, so a task has
the same state here as on its page.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Self, get_args

from zerostate.errors import InvalidQueryError, OutOfFuelError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.native.task_network.conditions import (
    children_of,
    in_traces,
    of_tasks,
    with_ids,
)
from zerostate.stack.api.native.task_network.jobs import RetriedAttempts
from zerostate.stack.api.params import bounded, get_param
from zerostate.stack.store import StoredSpan, Trace, TraceQuery
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.task_network.schemas import Judgement, ListedTask, TaskState
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Filter,
    InSet,
    Scope,
    TextSearch,
)
from zerostate.stack.traceql.tree import join
from zerostate.units import NS_PER_S

MAX_EXAMINED: Final = 500
"""Number of candidates after which a page ends; each takes milliseconds to verify."""

BATCH_GROWTH: Final = 4
"""Size of a batch relative to the tasks examined so far; each batch scans their jobs."""

MAX_BATCH_SPANS: Final = 30_000
"""Maximum number of spans per query for a batch; a task has about 30 without phases."""

MAX_DEPTH: Final = 24
"""Number of levels that are loaded below the spans with a task id; phases nest 16 deep."""

MAX_NAMES: Final = 10_000
"""Maximum number of executors' names that a text is compared with."""

MAX_SKEW_NS: Final = 3_600 * NS_PER_S
"""How long before its ``task.run`` another peer's span may seem to start."""

_OVER_BUDGET: Final = (
    f"span.{attr.TASK_IS_BUDGET_LIMITED} = true"
    f' && span.{attr.ERROR_TYPE} = "{OutOfFuelError.code}"'
)
_CANDIDATES: Final[Mapping[str, str]] = {
    "failed": f"status = error && !({_OVER_BUDGET})",
    "over_budget": _OVER_BUDGET,
    "cancelled": f"span.{attr.CANCELLED} = true",
    "paid": f"span.{attr.TASK_PRICE} > 0",
    "done": f"status != error || span.{attr.TASK_PRICE} > 0",
}
"""A necessary condition on ``task.run`` for each state of a finished task."""

_NAME_SOURCES: Final = (
    (spans.TASK_RESULT.name, Scope.SPAN, attr.PEER_NAME),
    (spans.EXECUTION_TASK.name, Scope.RESOURCE, "service.name"),
)
"""The spans that name an executor, with the scope of its id and of its name."""


@dataclass(frozen=True, slots=True)
class TaskFilter:
    """The conditions of a search. An empty one matches every task."""

    state: str
    judgement: str
    text: str

    @classmethod
    def of(cls, params: Mapping[str, str]) -> Self | None:
        """Return the filter of a request, or None if it has no condition.

        Raises:
            InvalidQueryError: A parameter has an invalid value.
        """
        state = _choice(params, "state", get_args(TaskState))
        judgement = _choice(params, "judgement", get_args(Judgement))
        param = get_param(params, "text")
        text = bounded(*param).strip().lower() if param else ""
        return cls(state, judgement, text) if state or judgement or text else None

    @property
    def admits_unfinished(self) -> bool:
        return self.state not in _CANDIDATES

    @property
    def admits_finished(self) -> bool:
        return not self.state or self.state in _CANDIDATES

    def matches(self, task: ListedTask) -> bool:
        texts = [task["program"], task["label"], task["traceId"], task["taskId"]]
        if error := task["error"]:
            texts.append(error["type"])
        for peer in filter(None, (task["executor"], task["requester"])):
            texts += peer["peerId"], peer["service"]
        return (
            self.state in ("", task["state"])
            and self.judgement in ("", task["judgement"])
            and any(self.text in (text or "").lower() for text in texts)
        )


def _choice(params: Mapping[str, str], name: str, allowed: Sequence[str]) -> str:
    value = params.get(name, "")
    if value and value not in allowed:
        raise InvalidQueryError(
            f"parameter '{name}' must be one of {', '.join(allowed)}, got {value[:80]!r}"
        )
    return value


@dataclass(slots=True)
class Matches:
    """A page of finished tasks.

    Attributes:
        after: The start time and id of the last examined span, if there are older ones.
        is_partial: Whether a query timed out or reached its limit.
    """

    tasks: dict[tuple[str, str | None], ListedTask] = field(default_factory=dict)
    after: tuple[int, bytes] | None = None
    is_partial: bool = False


async def find_finished(
    reader: Reader,
    wanted: TaskFilter,
    query: TraceQuery,
    now_ns: int,
    retried: RetriedAttempts,
) -> Matches:
    """Return the matching tasks among the ``task.run`` spans of `query`, up to its limit.

    The page may have fewer, and still a cursor, once `MAX_EXAMINED` tasks were examined.
    """
    matches = Matches(after=query.after)
    condition = all_of(
        query.traceql.condition if isinstance(query.traceql, Filter) else None,
        condition_of(_CANDIDATES[wanted.state]) if wanted.state else None,
        await _text_condition(reader, wanted.text, query) if wanted.text else None,
    )
    search = replace(query, traceql=Filter(condition))
    examined = 0
    while len(matches.tasks) < query.limit and examined < MAX_EXAMINED:
        size = min(max(query.limit, BATCH_GROWTH * examined), MAX_EXAMINED - examined)
        with attempt(keep=False):
            # One more, to know whether older ones exist.
            batch = replace(search, limit=size + 1, after=matches.after)
            page = await reader.find_spans(batch)
            traces, is_cut = await _load(reader, page.spans[:size])
            summaries = await asyncio.to_thread(summarise, traces, now_ns)
        matches.is_partial |= page.is_partial or is_cut
        for run in page.spans[:size]:
            if len(matches.tasks) == query.limit:
                return matches
            examined += 1
            matches.after = run.span.start_ns, run.span.span_id
            key = run.span.trace_id.hex(), _task_id(run)
            task = summaries.get(key)
            if task and wanted.matches(task) and not await retried.includes(task):
                is_nested = bool(run.span.parent_span_id)
                matches.tasks[key] = task | {"sharesTrace": is_nested}
        if len(page.spans) <= size:
            matches.after = None
            break
    return matches


async def _text_condition(reader: Reader, text: str, query: TraceQuery) -> Expression:
    executors: set[str] = set()
    for name, scope, key in _NAME_SOURCES:
        named = SpanRange(
            condition_of(f'name = "{name}"'), query.start_min_ns, query.start_max_ns
        )
        fields = {"id": Attribute(scope, attr.PEER_ID), "name": Attribute(scope, key)}
        peers = await reader.analysis.distinct(named, fields, {}, MAX_NAMES)
        executors.update(
            peer["id"]
            for peer in peers.to_pylist()
            if peer["id"] and text in (peer["name"] or "").lower()
        )
    options: list[Expression] = [
        TextSearch(text, includes_resource=True),
        InSet(Attribute(Scope.SPAN, attr.TASK_EXECUTOR), frozenset(executors)),
    ]
    if re.fullmatch("[0-9a-f]+", text):
        options += filter(None, [condition_of(f'trace:id =~ ".*{text}.*"')])
    return join("||", options)


def _task_id(run: StoredSpan) -> str | None:
    task_id = dict(run.span.attributes).get(attr.TASK_ID)
    return None if task_id is None else str(task_id)


async def _load(reader: Reader, runs: Sequence[StoredSpan]) -> tuple[list[Trace], bool]:
    """Return the traces of `runs`, of shared ones only those tasks, and whether any is cut."""
    roots = {run.span.trace_id for run in runs if not run.span.parent_span_id}
    traces = list((await reader.analysis.traces(sorted(roots))).values())
    nested = [run for run in runs if run.span.trace_id not in roots]
    if not nested:
        return traces, False
    within = in_traces(run.span.trace_id for run in nested)
    first_ns = max(0, min(run.span.start_ns for run in nested) - MAX_SKEW_NS)
    level = of_tasks(filter(None, map(_task_id, nested)))
    loaded: defaultdict[bytes, dict[bytes, StoredSpan]] = defaultdict(dict)
    is_cut = False
    # Level by level, because even the outline of a large job takes seconds to read.
    for _ in range(MAX_DEPTH):
        condition = Filter(all_of(within, level))
        page = await reader.find_spans(
            TraceQuery(traceql=condition, start_min_ns=first_ns, limit=MAX_BATCH_SPANS)
        )
        is_cut |= page.is_partial or len(page.spans) == MAX_BATCH_SPANS
        new = [r for r in page.spans if r.span.span_id not in loaded[r.span.trace_id]]
        if not new:
            break
        for row in new:
            loaded[row.span.trace_id][row.span.span_id] = row
        level = children_of(row.span.span_id for row in new)
    for row in await _calls_of(reader, nested, within):
        loaded[row.span.trace_id].setdefault(row.span.span_id, row)
    for trace_id, rows in loaded.items():
        ordered = sorted(rows.values(), key=lambda row: row.span.start_ns)
        traces.append(Trace(trace_id, tuple(ordered)))
    return traces, is_cut


async def _calls_of(
    reader: Reader, runs: Sequence[StoredSpan], within: Expression
) -> list[StoredSpan]:
    """Return the ``task.call`` parents of `runs` and their attempts, which replace each other."""

    async def find(name: str, condition: Expression) -> list[StoredSpan]:
        selected = Filter(all_of(within, condition_of(f'name = "{name}"'), condition))
        query = TraceQuery(traceql=selected, limit=MAX_BATCH_SPANS)
        return list((await reader.find_spans(query)).spans)

    parents = with_ids(run.span.parent_span_id for run in runs)
    if not (calls := await find(spans.TASK_CALL.name, parents)):
        return []
    # After a restart of the node, a call continues below its earlier span.
    calls += await find(
        spans.TASK_CALL.name, children_of(c.span.span_id for c in calls)
    )
    attempts = children_of(call.span.span_id for call in calls)
    return calls + await find(spans.TASK_RUN.name, attempts)


def summarise(
    traces: Sequence[Trace], now_ns: int
) -> dict[tuple[str, str | None], ListedTask]:
    """Return the list entries of all tasks of `traces`, by trace id and task id."""
    from zerostate.stack.task_network.tasks.serialise import (  # noqa: PLC0415  # lazy: see its package
        task_summaries,
    )

    return {
        (task["traceId"], task["taskId"]): task
        for trace in traces
        for task in task_summaries(trace, now_ns, len(trace.spans))[0]
    }
