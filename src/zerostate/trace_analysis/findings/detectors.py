"""Detectors of performance problems in one trace.

A false finding is worse than a missed one, so each detector requires positive evidence,
and excludes the legitimate patterns that resemble its problem, such as paging and polling.
"""

import re
import statistics
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final

from zerostate.trace_analysis.findings.agents import agent_loops
from zerostate.trace_analysis.findings.finding import Finding, FindingKind, finding_of
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.call_status import Fault, status_of
from zerostate.trace_analysis.reading.calls import CallKind
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.timing.span_tree import SpanTree
from zerostate.units import NS_PER_MS, format_duration

MANY_CALLS: Final = 10
"""From this count, a loop is reported however fast it is, so that tests are deterministic."""

MIN_SIMILAR_CALLS: Final = 5
MIN_IDENTICAL_CALLS: Final = 3
MIN_LOOP_NS: Final = 50 * NS_PER_MS
"""Minimum total duration of fewer than `MANY_CALLS` calls."""

SLOW_QUERY_NS: Final = 500 * NS_PER_MS

MIN_FAILED_ATTEMPTS: Final = 5
"""Client libraries commonly make three or four attempts."""

MIN_SEQUENTIAL_CALLS: Final = 3
MIN_SEQUENTIAL_CALL_NS: Final = 30 * NS_PER_MS
MIN_SAVING_NS: Final = 100 * NS_PER_MS
MIN_SAVING_RATIO: Final = 0.1
"""Minimum gain from concurrency, as a fraction of the request's duration."""

_MAX_SEQUENTIAL_GAP_NS: Final = 10 * NS_PER_MS
"""A longer gap suggests that the caller processes one response to make the next call."""

_POLLING_GAP_NS: Final = 50 * NS_PER_MS
"""Calls that are further apart than this, and than they last, poll or pace themselves."""

_SHARES_SPANS: Final = "peer.shares_spans"

_COUNT: Final = re.compile(r"[0-9]{1,18}")
"""A count as text, which is how ClickHouse stores it."""

DROPPED_SPANS: Final = "zerostate.dropped_spans"
"""The name of the span with which our library reports a loss, and of its count."""


def find_problems(tree: SpanTree, *, is_settled: bool = True) -> list[Finding]:
    """Return the findings of a trace, by descending critical path time.

    Missing spans are reported only if `is_settled`: no more spans are expected.
    """
    loops = [*agent_loops(tree)]
    loops += _retry_storms(tree, {index for loop in loops for index in loop.spans})
    loops += _repeated_calls(tree)
    loops += _n_plus_one(tree, {index for loop in loops for index in loop.spans})
    findings = [*loops, *_slow_queries(tree), *_connection_waits(tree)]
    findings += _sequential_calls(tree, {i for loop in loops for i in loop.spans})
    if is_settled:
        findings += missing_spans(tree)
    # A loss comes first, because it qualifies the other findings.
    return [*dropped_spans(tree), *sorted(findings, key=lambda each: -each.critical_ns)]


def finding_line(
    title: str, service: str, operation: str, subject: str, evidence: str
) -> str:
    """Return the text form that the CLI, MCP and test failures share."""
    return f"{title} in {service}, {readable_name(operation)}: {readable_name(subject)} \N{EN DASH} {evidence}"


def _grouped(
    indexes: Iterable[int], key: Callable[[int], Hashable]
) -> Iterable[list[int]]:
    groups = defaultdict(list)
    for index in indexes:
        groups[key(index)].append(index)
    return groups.values()


def _total_ns(tree: SpanTree, indexes: Iterable[int]) -> int:
    return sum(map(tree.duration_ns, indexes))


def _is_lookup(tree: SpanTree, index: int) -> bool:
    call = tree.calls[index]
    return call.is_read and not call.is_batched and not tree.spans[index].is_failed


def _is_opaque(tree: SpanTree, index: int) -> bool:
    """Return whether nothing is known about a successful call but its name."""
    call = tree.calls[index]
    return call.kind is CallKind.UNKNOWN and not (
        call.is_write
        or call.is_batched
        or call.is_blocking
        or tree.spans[index].is_failed
    )


def _is_slow_sequence(tree: SpanTree, calls: Sequence[int]) -> bool:
    """Return whether calls are a costly loop by their structure alone."""
    least_ns = MIN_SAVING_RATIO * tree.duration_ns(tree.entries[calls[0]])
    return (
        len(calls) >= MANY_CALLS
        and _beyond_one_call_ns(tree, calls) >= max(MIN_LOOP_NS, least_ns)
        and all(tree.follows(*pair) for pair in pairwise(calls))
    )


def _is_wasteful_loop(tree: SpanTree, calls: Sequence[int], min_calls: int) -> bool:
    total_ns = _total_ns(tree, calls)
    if len(calls) < (min_calls if total_ns >= MIN_LOOP_NS else MANY_CALLS):
        return False
    gap_ns = statistics.median(
        tree.start_ns(b) - tree.end_ns(a) for a, b in pairwise(calls)
    )
    return gap_ns <= max(_POLLING_GAP_NS, total_ns / len(calls))


def _beyond_one_call_ns(tree: SpanTree, calls: Sequence[int]) -> int:
    return max(0, tree.critical_ns(calls) - _total_ns(tree, calls) // len(calls))


def _n_plus_one(tree: SpanTree, explained: set[int]) -> Iterator[Finding]:
    lookups = (
        i
        for i in tree.calls
        if i not in explained and (_is_lookup(tree, i) or _is_opaque(tree, i))
    )
    for calls in _grouped(
        lookups, lambda i: (tree.entries[i], tree.calls[i].fingerprint)
    ):
        distinct = {tree.calls[index].identity or index for index in calls}
        if len(distinct) < MIN_SIMILAR_CALLS or not _is_wasteful_loop(
            tree, calls, MIN_SIMILAR_CALLS
        ):
            continue
        is_read = tree.calls[calls[0]].is_read
        if not is_read and not _is_slow_sequence(tree, calls):
            continue
        advice = (
            "Fetch the data in one batch"
            if is_read
            else "Batch them or run them concurrently"
        )
        is_query = tree.calls[calls[0]].kind is CallKind.QUERY
        yield finding_of(
            FindingKind.N_PLUS_ONE_QUERY if is_query else FindingKind.N_PLUS_ONE_CALL,
            tree,
            calls,
            f"{len(calls):,} similar {'queries' if is_query else 'calls'} in one request"
            f" took {format_duration(_total_ns(tree, calls))}. {advice}.",
            _beyond_one_call_ns(tree, calls),
        )


def _repeated_calls(tree: SpanTree) -> Iterator[Finding]:
    # Reading again after a write is legitimate, so each write starts a new epoch.
    writes: defaultdict[int, int] = defaultdict(int)
    epochs = {}
    for index, call in tree.calls.items():
        entry = tree.entries[index]
        writes[entry] += not call.is_read
        if call.identity and _is_lookup(tree, index):
            epochs[index] = entry, writes[entry], call.identity
    for calls in _grouped(epochs, epochs.__getitem__):
        if _is_wasteful_loop(tree, calls, MIN_IDENTICAL_CALLS):
            yield finding_of(
                FindingKind.REPEATED_CALL,
                tree,
                calls,
                f"{len(calls):,} identical calls in one request took"
                f" {format_duration(_total_ns(tree, calls))}. Reuse the first result.",
                _beyond_one_call_ns(tree, calls),
            )


def _slow_queries(tree: SpanTree) -> Iterator[Finding]:
    waits_ns: Counter[int | None] = Counter()
    for index in _connections(tree):
        waits_ns[tree.call_around(index)] += tree.duration_ns(index)
    slow = (
        index
        for index, call in tree.calls.items()
        if call.kind is CallKind.QUERY
        and not call.is_blocking
        and tree.duration_ns(index) - waits_ns[index] >= SLOW_QUERY_NS
    )
    for calls in _grouped(slow, lambda i: (tree.entries[i], tree.calls[i].fingerprint)):
        calls.sort(key=tree.duration_ns, reverse=True)
        attributes = tree.spans[calls[0]].attributes
        system = first_text(attributes, *keys.DB_SYSTEM, *keys.PEER_KEYS["service"])
        is_running = attributes.get(STATE_ATTRIBUTE) == SpanState.RUNNING
        evidence = (
            f"{'Has been waiting' if is_running else 'Waited'}"
            f" {format_duration(tree.duration_ns(calls[0]))} for {system[:40] or 'the database'}"
        )
        if len(calls) > 1:
            evidence += f", in the slowest of {len(calls):,} slow executions"
        yield finding_of(
            FindingKind.SLOW_QUERY, tree, calls, f"{evidence}.", tree.critical_ns(calls)
        )


def _connections(tree: SpanTree) -> Iterator[int]:
    """Yield the waits for a connection, without those that are part of another."""
    for index, step in tree.steps.items():
        outer = tree.step_of(index)
        if step.kind is CallKind.CONNECTION and (
            outer is None or tree.steps[outer].kind is not step.kind
        ):
            yield index


def _connection_waits(tree: SpanTree) -> Iterator[Finding]:
    def target(index: int) -> str:
        peer = Peer.of(tree.spans[index].attributes)
        return peer.name or tree.spans[index].name

    slow = (i for i in _connections(tree) if tree.duration_ns(i) >= SLOW_QUERY_NS)
    for waits in _grouped(slow, lambda index: (tree.entries[index], target(index))):
        waits.sort(key=tree.duration_ns, reverse=True)
        outcome = ", and got none" if tree.spans[waits[0]].is_failed else ""
        yield finding_of(
            FindingKind.CONNECTION_WAIT,
            tree,
            waits,
            f"Waited {format_duration(tree.duration_ns(waits[0]))} for a connection{outcome}."
            " The pool is exhausted, or connecting is slow.",
            tree.critical_ns(waits),
            target(waits[0]),
        )


def _retry_storms(tree: SpanTree, explained: set[int]) -> Iterator[Finding]:
    # Grouped across requests, because retries at several levels multiply.
    def key(index: int) -> Hashable:
        call = tree.calls[index]
        return tree.spans[index].service, call.identity or call.template

    def is_retryable(index: int) -> bool:
        span = tree.spans[index]
        return span.is_failed and status_of(span.attributes).fault is not Fault.CALLER

    # Statements and unknown calls without recorded arguments may be different calls.
    vague = CallKind.QUERY, CallKind.UNKNOWN
    known = (
        i for i, call in tree.calls.items() if call.identity or call.kind not in vague
    )
    for calls in _grouped((i for i in known if i not in explained), key):
        runs: list[list[int]] = [[]]
        for index in calls:
            if runs[-1] and not (
                is_retryable(index) and tree.follows(runs[-1][-1], index)
            ):
                runs.append([])
            if is_retryable(index):
                runs[-1].append(index)
        failed = max(runs, key=len)
        if len(failed) < MIN_FAILED_ATTEMPTS:
            continue
        yield finding_of(
            FindingKind.RETRY_STORM,
            tree,
            failed,
            f"{len(failed):,} consecutive attempts failed within"
            f" {format_duration(tree.end_ns(failed[-1]) - tree.start_ns(failed[0]))}. Limit the retries.",
            tree.critical_ns(failed[1:]) + tree.backoff_ns(failed),
        )


def _sequential_calls(tree: SpanTree, explained: set[int]) -> Iterator[Finding]:
    for siblings in _grouped(tree.calls, tree.parents.__getitem__):
        if len(siblings) < MIN_SEQUENTIAL_CALLS:
            continue
        entry = tree.entries[siblings[0]]
        for calls in _independent_runs(tree, siblings, explained):
            if len({tree.calls[i].template for i in calls}) < MIN_SEQUENTIAL_CALLS:
                continue
            longest_ns = max(map(tree.duration_ns, calls))
            saving_ns = tree.critical_ns(calls) - longest_ns
            if saving_ns >= max(
                MIN_SAVING_NS, MIN_SAVING_RATIO * tree.duration_ns(entry)
            ):
                yield finding_of(
                    FindingKind.SEQUENTIAL_CALLS,
                    tree,
                    calls,
                    f"{len(calls):,} reads ran one after another for"
                    f" {format_duration(_total_ns(tree, calls))}, and no argument stems from"
                    " an earlier response. Run concurrently, they would take about"
                    f" {format_duration(longest_ns)}.",
                    saving_ns,
                    "; ".join(tree.calls[index].template for index in calls),
                )


def _independent_runs(
    tree: SpanTree, siblings: Sequence[int], explained: set[int]
) -> list[list[int]]:
    """Split sibling calls into back-to-back reads whose arguments were known beforehand."""
    request = tree.spans[tree.entries[siblings[0]]].attributes
    url = "/".join(
        first_text(request, key) for key in (*keys.URL, *keys.URL_PATH, *keys.URL_QUERY)
    )
    given = set(re.split(r"[/?&=]", url))
    runs: list[list[int]] = [[]]
    for index in siblings:
        arguments = tree.calls[index].arguments
        if (
            index in explained
            or arguments is None
            or not _is_lookup(tree, index)
            or tree.duration_ns(index) < MIN_SEQUENTIAL_CALL_NS
        ):
            runs.append([])
            continue
        run = runs[-1]
        if (
            run
            and tree.follows(run[-1], index)
            and tree.start_ns(index) - tree.end_ns(run[-1]) <= _MAX_SEQUENTIAL_GAP_NS
            and arguments - given <= (tree.calls[run[0]].arguments or set())
        ):
            run.append(index)
        else:
            runs.append([index])
    return runs


def dropped_spans(tree: SpanTree) -> Iterator[Finding]:
    """Report the spans that an exporter has declared as lost."""
    spans = tree.spans
    markers = (at for at, span in enumerate(spans) if span.name == DROPPED_SPANS)
    for group in _grouped(markers, lambda index: spans[index].service):
        counts = (spans[index].attributes.get(DROPPED_SPANS) for index in group)
        count = sum(int(text) for text in map(str, counts) if _COUNT.fullmatch(text))
        service = spans[group[0]].service
        yield Finding(
            FindingKind.INCOMPLETE_TRACE,
            service,
            tree.requests.of(group[0]).operation,
            f"Dropped spans of {service}",
            f"The exporter dropped at least {count:,} span{'' if count == 1 else 's'} of this trace."
            " The log of the process has the reason.",
            tuple(group),
            0,
        )


def missing_spans(tree: SpanTree) -> Iterator[Finding]:
    """Report spans that lost their parent while a finished root span was running.

    Without a root, the caller may merely export to another backend, or still be running.
    """
    spans = tree.spans
    tops = [index for index, parent in tree.parents.items() if parent is None]
    roots = [index for index in tops if spans[index].timed.is_root]
    if not roots or any(STATE_ATTRIBUTE in spans[root].attributes for root in roots):
        return
    end_ns = max(map(tree.end_ns, roots))
    orphans = (
        index
        for index in tops
        if not spans[index].timed.is_root
        and spans[index].attributes.get(_SHARES_SPANS) is not False
        # The parent of an entry span is in a proxy or a service that may export elsewhere.
        and not (spans[index].is_server or spans[index].timed.is_consumer)
        and tree.end_ns(index) <= end_ns
    )
    for group in _grouped(orphans, lambda index: spans[index].service):
        count = len({spans[index].timed.parent_id for index in group})
        service = spans[group[0]].service
        yield Finding(
            FindingKind.INCOMPLETE_TRACE,
            service,
            tree.requests.of(roots[0]).operation,
            f"Missing spans of {service}",
            f"{count:,} parent span{'s' if count > 1 else ''} never arrived. The process may have"
            " crashed or dropped spans.",
            tuple(group),
            0,
        )
