"""The spans of one test, with assertions on their tree, queries and HTTP calls."""

import difflib
import textwrap
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final, final

from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.trace import SpanContext, SpanKind, StatusCode

from zerostate.testing.traces import render_trace, span_id
from zerostate.trace_analysis.findings.detectors import find_problems, finding_line
from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.calls import (
    TimedCall,
    duplicate_calls,
    is_driver_step,
)
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import SpanFacts, with_event_facts
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.span_tree import SpanTree

if TYPE_CHECKING:
    from zerostate.testing.call_visibility import CallVisibility

MAX_REPORT_LINES: Final = 200
"""Lines of a tree or list in a failure report; the rest are counted."""

_TEST_CONTEXT: Final = SpanContext(1, 1, is_remote=False)

_NO_DATABASE: Final = (
    "no instrumentation of a database is active; install and activate that of your driver."
    " If the application traces its queries itself, assert on capspans.queries"
)


@final
class CapturedSpans:
    """Value of the `capspans` fixture.

    Attributes:
        spans: The spans that have ended, in that order, as SDK ``ReadableSpan`` objects.
    """

    def __init__(self) -> None:
        self.spans: Final[list[ReadableSpan]] = []
        self._automatic: Final[dict[int, ReadableSpan]] = {}
        """The calls that the application would not trace, which its trees must not show."""
        self._visibility: CallVisibility | None = None

    def _all_spans(self) -> list[ReadableSpan]:
        spans = [*self.spans, *self._automatic.values()]
        return sorted(spans, key=lambda span: span.end_time or 0)

    @property
    def queries(self) -> list[ReadableSpan]:
        """Database spans. If an ORM and its driver both trace a query, it counts once."""
        spans = _innermost(
            [
                s
                for s in self._all_spans()
                if _statement(s) and not is_driver_step(s.name)
            ]
        )
        duplicates = duplicate_calls(map(_timed_call, spans))
        return [span for span in spans if span_id(span) not in duplicates]

    @property
    def http_calls(self) -> list[ReadableSpan]:
        """HTTP client spans, without those that only wrap another."""
        return _innermost(list(filter(_is_http_call, self._all_spans())))

    def named(self, name: str) -> ReadableSpan:
        """Return the span called `name`; fail unless there is exactly one."""
        __tracebackhide__ = True
        matches = [span for span in self.spans if span.name == name]
        if len(matches) != 1:
            raise AssertionError(f"expected 1 span named {name!r}, got {len(matches)}")
        return matches[0]

    def clear(self) -> None:
        """Discard the spans captured so far, such as those of the test's setup."""
        self.spans.clear()
        self._automatic.clear()

    def summary(self) -> str:
        """Return the span tree, truncated to `MAX_REPORT_LINES` lines."""
        return _truncated(render_trace(self.spans).splitlines())

    def assert_trace(self, expected: str, *, ordered: bool = True) -> None:
        """Assert that the spans form the tree `expected`, in the format of `render_trace`.

        Args:
            ordered: Whether siblings must have started in the given order. Pass False
                for concurrent work.
        """
        __tracebackhide__ = True
        wanted = _lines(textwrap.dedent(expected))
        actual = _lines(render_trace(self.spans))
        if not ordered:
            wanted, actual = _sorted_tree(wanted), _sorted_tree(actual)
        if actual != wanted:
            diff = difflib.unified_diff(
                wanted, actual, "expected", "captured", lineterm=""
            )
            raise AssertionError(f"span tree differs:\n{_truncated(list(diff))}")

    def assert_queries(
        self, count: int | None = None, *, at_most: int | None = None
    ) -> None:
        """Assert that there were exactly `count`, or `at_most`, database queries.

        Also fails if queries may be missing, for lack of an instrumentation.
        """
        __tracebackhide__ = True
        queries, causes = self.queries, self._hidden_queries()
        is_blind = self._visibility and not self._visibility.sees_any_database()
        if is_blind and not (queries or causes):
            causes = [_NO_DATABASE]
        _assert_visible("database queries", causes)
        _assert_count("database queries", queries, _statement, count, at_most)

    def _hidden_queries(self) -> list[str]:
        # An application that traces queries itself has chosen which ones count.
        if self._visibility is None or any(map(_statement, self.spans)):
            return []
        return self._visibility.hidden_queries()

    def assert_http_calls(
        self, count: int | None = None, *, at_most: int | None = None
    ) -> None:
        """Assert that there were exactly `count`, or `at_most`, outgoing HTTP requests.

        Also fails if requests may be missing, for lack of an instrumentation.
        """
        __tracebackhide__ = True
        if self._visibility is not None and not any(map(_is_http_call, self.spans)):
            _assert_visible("HTTP calls", self._visibility.hidden_http_calls())
        _assert_count("HTTP calls", self.http_calls, _request, count, at_most)

    def assert_no_findings(self, *, ignore: Iterable[str] = ()) -> None:
        """Assert that no trace has a finding, such as an N+1 query or a retry storm.

        Args:
            ignore: The kinds of findings to accept, such as ``["slow_query"]``.
        """
        __tracebackhide__ = True
        ignored = set(map(FindingKind, [ignore] if isinstance(ignore, str) else ignore))
        _assert_visible("database queries", self._hidden_queries())
        traces = defaultdict(list)
        for span in _with_common_parent(self._all_spans()):
            traces[span.context and span.context.trace_id].append(_analysed(span))
        lines = [
            f"[{each.kind}] "
            + finding_line(
                each.title, each.service, each.operation, each.subject, each.evidence
            )
            for spans in traces.values()
            # A missing parent is still open, or was discarded by `clear`.
            for each in find_problems(SpanTree(spans), is_settled=False)
            if each.kind not in ignored
        ]
        if lines:
            raise AssertionError(
                f"expected no findings, got {len(lines)}\n{_truncated(lines)}"
            )


def _with_common_parent(spans: Sequence[ReadableSpan]) -> list[ReadableSpan]:
    """Put the calls without a captured parent into one trace, in which a loop can show."""
    ids = set(map(span_id, spans))
    loose = {
        span_id(span): span
        for span in spans
        if span.kind is SpanKind.CLIENT
        and not (span.parent and span.parent.span_id in ids)
    }
    if not loose:
        return list(spans)
    root = ReadableSpan(
        "test",
        _TEST_CONTEXT,
        resource=next(iter(loose.values())).resource,
        start_time=min(span.start_time or 0 for span in loose.values()),
        end_time=max(span.end_time or 0 for span in loose.values()),
    )
    adopted = [
        ReadableSpan(
            span.name,
            SpanContext(_TEST_CONTEXT.trace_id, span_id(span), is_remote=False),
            _TEST_CONTEXT,
            span.resource,
            span.attributes,
            span.events,
            kind=span.kind,
            status=span.status,
            start_time=span.start_time,
            end_time=span.end_time,
            instrumentation_scope=span.instrumentation_scope,
        )
        for span in loose.values()
    ]
    return [root, *adopted, *(span for span in spans if span_id(span) not in loose)]


def _assert_visible(noun: str, causes: Sequence[str]) -> None:
    __tracebackhide__ = True
    if causes:
        listing = "\n".join(f"- {cause}" for cause in causes)
        raise AssertionError(f"{noun}: cannot be counted\n{listing}")


def _is_http_call(span: ReadableSpan) -> bool:
    return span.kind is SpanKind.CLIENT and bool(_first(span, keys.HTTP_METHOD))


def _analysed(span: ReadableSpan) -> AnalysedSpan:
    timed = TimedSpan(
        span_id(span),
        span.parent.span_id if span.parent else None,
        span.start_time or 0,
        span.end_time or 0,
        clock=None,
        is_consumer=span.kind is SpanKind.CONSUMER,
        is_client=span.kind is SpanKind.CLIENT,
        name=span.name,
    )
    of_events = (p for event in span.events for p in (event.attributes or {}).items())
    is_marked = span.status.status_code is StatusCode.ERROR
    sent = SpanFacts(
        span.name,
        Kind[span.kind.name],
        with_event_facts(span.attributes or {}, of_events),
        (span.status.description or "") if is_marked else None,
        span.instrumentation_scope.name if span.instrumentation_scope else "",
        is_ok=span.status.status_code is StatusCode.OK,
    )
    service = str(span.resource.attributes.get("service.name", ""))
    return AnalysedSpan.of(timed, service, sent)


def _timed_call(span: ReadableSpan) -> TimedCall:
    read = _analysed(span)
    group = read.timed.parent_id, Peer.of(read.attributes).name
    times = read.timed.start_ns, read.timed.end_ns
    return TimedCall(*times, read.scope, group, span_id(span))


def _assert_count(
    noun: str,
    spans: Sequence[ReadableSpan],
    describe: Callable[[ReadableSpan], str],
    count: int | None,
    at_most: int | None,
) -> None:
    __tracebackhide__ = True
    if (count is None) == (at_most is None):
        raise TypeError("pass either a count or at_most")
    if len(spans) == count or (at_most is not None and len(spans) <= at_most):
        return
    limit = count if at_most is None else f"at most {at_most}"
    groups = Counter(map(describe, spans)).most_common()
    listing = _truncated([f"{number:>5} x {text}" for text, number in groups])
    raise AssertionError(f"{noun}: expected {limit}, got {len(spans)}\n{listing}")


def _first(span: ReadableSpan, names: Sequence[str]) -> str:
    return first_text(span.attributes or {}, *names)


def _statement(span: ReadableSpan) -> str:
    return " ".join(_first(span, (*keys.STATEMENT, *keys.DB_OPERATION)).split())


def _request(span: ReadableSpan) -> str:
    return f"{_first(span, keys.HTTP_METHOD)} {_first(span, keys.URL) or span.name}"


def _innermost(spans: Sequence[ReadableSpan]) -> list[ReadableSpan]:
    parents = {span.parent.span_id for span in spans if span.parent}
    return [span for span in spans if span_id(span) not in parents]


def _lines(text: str) -> list[str]:
    return [line.rstrip() for line in text.splitlines() if line.strip()]


def _sorted_tree(lines: Sequence[str]) -> list[str]:
    """Return the lines of an indented tree with the siblings at each level sorted."""
    subtrees: list[list[str]] = []
    for line in lines:
        if subtrees and _indent(line) > _indent(subtrees[-1][0]):
            subtrees[-1].append(line)
        else:
            subtrees.append([line])
    ordered = sorted([root, *_sorted_tree(rest)] for root, *rest in subtrees)
    return [line for subtree in ordered for line in subtree]


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip())


def _truncated(lines: Sequence[str]) -> str:
    omitted = len(lines) - MAX_REPORT_LINES
    suffix = [f"... {omitted} more lines"] if omitted > 0 else []
    return "\n".join([*lines[:MAX_REPORT_LINES], *suffix])
