"""What each execution of a test or endpoint did, without the details that vary by run."""

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final, NamedTuple

from zerostate.trace_analysis.call_status import status_of
from zerostate.trace_analysis.calls import Call, CallKind, call_of
from zerostate.trace_analysis.conventions import first_text
from zerostate.trace_analysis.error_fingerprint import root_cause
from zerostate.trace_analysis.finding import FindingKind
from zerostate.trace_analysis.findings import find_problems
from zerostate.trace_analysis.span_tree import AnalysedSpan, SpanTree

TEST_NAME: Final = "test.case.name"
TEST_STATUS: Final = "test.case.result.status"

BODY_START: Final = "test.body.start"
BODY_END: Final = "test.body.end"
"""Events of a test's span that separate the test from its fixtures."""

_VARYING: Final = (
    (r"(?i)\b(SAVEPOINT) \S+", r"\1 ?"),
    (r"(?<=[\w\]]):\d{2,5}\b", ":?"),  # a port
    (r"[0-9a-fA-F]{8}(?:[-_][0-9a-fA-F]{4}){3}[-_][0-9a-fA-F]{12}", "?"),
    (r"(?<![0-9a-f])(?=[a-f]{0,31}\d)[0-9a-f]{8,}|\d{4,}", "?"),  # a generated name
    (r"(?i)(?<=[=(,] )(?:-\?|true\b|false\b|null\b)|(?<=\()-\?", "?"),
    (r"\?(?:, ?\?)+", "?"),
    (r"\(\?\)(?:, ?\(\?\))+", "(?)"),  # the rows of an INSERT
)
_PATTERNS: Final = [(re.compile(pattern), text) for pattern, text in _VARYING]
_TABLE: Final = re.compile(r"(?i)\b(?:FROM|INTO|UPDATE) ([^\s(,]+)")

_LOOPS: Final = {FindingKind.N_PLUS_ONE_QUERY, FindingKind.N_PLUS_ONE_CALL}


class RunSpan(NamedTuple):
    """A span with the name, time and attributes of each event."""

    span: AnalysedSpan
    resource: Mapping[str, object]
    is_producer: bool = False
    status_message: str = ""
    events: Sequence[tuple[str, int, Mapping[str, object]]] = ()


class Operation(NamedTuple):
    """A test, or the span at which work enters a service. Tests have no service."""

    name: str
    service: str = ""


class Subject(NamedTuple):
    """A statement or request.

    Attributes:
        family: Equal for the versions of a call: its verb, and its table or host.
    """

    text: str
    family: str


class Problem(NamedTuple):
    """A finding or an error.

    Attributes:
        is_timed: Whether it would disappear on a faster machine.
    """

    title: str
    subject: Subject
    detail: str
    location: str
    is_timed: bool = False


@dataclass(slots=True)
class Execution:
    """One run of a test, or one request.

    Attributes:
        span_id: The id of its outermost span.
        trace: Its index in `Run.traces`.
        calls: The calls of the request, or of the test without its fixtures.
        all_calls: These and the calls of the fixtures.
        findings: By a key that is equal in another run; likewise `errors`.
    """

    operation: Operation
    span_id: Hashable
    process: str
    start_ns: int
    is_failed: bool
    trace: int = 0
    calls: Counter[Subject] = field(default_factory=Counter)
    all_calls: Counter[Subject] = field(default_factory=Counter)
    locations: dict[Subject, Counter[str]] = field(default_factory=dict)
    findings: dict[Hashable, Problem] = field(default_factory=dict)
    errors: dict[Hashable, Problem] = field(default_factory=dict)


class Run(NamedTuple):
    """The executions of a run by start time, and its traces without any fixtures."""

    executions: Sequence[Execution]
    traces: Sequence[Sequence[RunSpan]]


def read_run(traces: Iterable[Sequence[RunSpan]]) -> Run:
    tests: list[Execution] = []
    requests: list[Execution] = []
    scripts: list[Execution] = []
    bodies = []
    for test, spans in _with_tests(traces):
        if test is None:
            bodies.append(spans)
            for execution, is_request in _entries(spans):
                execution.trace = len(bodies) - 1
                (requests if is_request else scripts).append(execution)
        elif test.span.attributes.get(TEST_STATUS) != "skipped":
            bodies.append(body := _body(test, spans))
            tests.append(_test(body, spans))
            tests[-1].trace = len(bodies) - 1
    # Beside tests, a script is the test runner, whose set-up depends on its workers.
    executions = [*(tests or scripts), *requests]
    return Run(sorted(executions, key=lambda each: each.start_ns), bodies)


def _with_tests(
    traces: Iterable[Sequence[RunSpan]],
) -> list[tuple[RunSpan | None, list[RunSpan]]]:
    """Return each trace with its test, merged with those that start in that test.

    The pytest plugin cannot change the trace id of a span that the SDK records.
    """
    found = [
        (next((s for s in spans if TEST_NAME in s.span.attributes), None), [*spans])
        for spans in traces
    ]
    result = []
    latest: dict[str, tuple[RunSpan, list[RunSpan]]] = {}
    tops = ((test or min(spans, key=_start_ns), test, spans) for test, spans in found)
    for top, test, spans in sorted(tops, key=lambda item: _start_ns(item[0])):
        process = _process(top)
        owner = latest.get(process)
        if test is None and owner and _start_ns(top) <= owner[0].span.timed.end_ns:
            owner[1].extend(spans)
            continue
        result.append((test, spans))
        if test is not None and process:
            latest[process] = test, spans
    return result


def _start_ns(each: RunSpan) -> int:
    return each.span.timed.start_ns


def _process(each: RunSpan) -> str:
    return first_text(each.resource, "service.instance.id", "process.pid")


def _body(test: RunSpan, spans: Sequence[RunSpan]) -> list[RunSpan]:
    """Return the test's span, narrowed to its body, and the spans that started in it."""
    timed = test.span.timed
    # Of a test that was retried, this keeps the last attempt.
    times_ns = {name: time_ns for name, time_ns, _ in test.events}
    start_ns = times_ns.get(BODY_START, timed.start_ns)
    end_ns = times_ns.get(BODY_END, timed.end_ns)
    timed = replace(timed, start_ns=start_ns, end_ns=end_ns, parent_id=None)
    inside = (
        each
        for each in spans
        if each is not test and start_ns <= each.span.timed.start_ns <= end_ns
    )
    return [test._replace(span=replace(test.span, timed=timed)), *inside]


def _test(body: Sequence[RunSpan], spans: Sequence[RunSpan]) -> Execution:
    test = body[0]
    execution = _execution(Operation(str(test.span.attributes[TEST_NAME])), test)
    tree = SpanTree([each.span for each in body])
    _fill(body, tree, dict.fromkeys(tree.parents, execution))
    execution.all_calls = Counter(
        _calls(spans, SpanTree([each.span for each in spans])).values()
    )
    return execution


def _entries(spans: Sequence[RunSpan]) -> Iterator[tuple[Execution, bool]]:
    """Yield the executions in a trace, and whether each is a request or a message."""
    tree = SpanTree([each.span for each in spans])
    executions = {}
    for index in set(tree.entries.values()):
        span = spans[index].span
        # A call outside any request would otherwise be a new operation, not a new call.
        is_stray = span.timed.is_client or spans[index].is_producer
        name = "(outside any request)" if is_stray else stable_text(span.name)
        executions[index] = _execution(Operation(name, span.service), spans[index])
    _fill(spans, tree, {i: executions[entry] for i, entry in tree.entries.items()})
    for index, execution in executions.items():
        execution.all_calls = execution.calls
        yield (
            execution,
            spans[index].span.is_server or tree.spans[index].timed.is_consumer,
        )


def _execution(operation: Operation, top: RunSpan) -> Execution:
    timed = top.span.timed
    process = _process(top)
    return Execution(
        operation, timed.span_id, process, timed.start_ns, top.span.is_failed
    )


def _calls(spans: Sequence[RunSpan], tree: SpanTree) -> dict[int, Subject]:
    calls = {**tree.calls, **tree.steps}
    for index in tree.parents:
        span = spans[index].span
        if spans[index].is_producer and (
            call := call_of(span.name, span.attributes, is_client=True)
        ):
            calls[index] = call
    # How often a program connects or polls depends on timing.
    return {
        index: _subject(call)
        for index, call in calls.items()
        if call.kind is not CallKind.CONNECTION and not call.is_blocking
    }


def _fill(
    spans: Sequence[RunSpan], tree: SpanTree, owners: Mapping[int, Execution]
) -> None:
    calls = _calls(spans, tree)
    for index, subject in calls.items():
        owners[index].calls[subject] += 1
        if location := _location(spans[index].span.attributes):
            owners[index].locations.setdefault(subject, Counter())[location] += 1
    # The second pass replaces the findings that do not depend on time.
    timed = find_problems(tree, is_settled=False)
    untimed = find_problems(_without_time(tree), is_settled=False) if calls else []
    measured = {(each.kind, each.spans): each.evidence for each in timed}
    for findings, is_timed in ((timed, True), (untimed, False)):
        for finding in findings:
            index = finding.spans[0]
            subject = calls.get(index) or Subject(finding.subject, finding.subject)
            # Test data decides whether the arguments of a loop are equal.
            kind = FindingKind.REPEATED_CALL if finding.kind in _LOOPS else finding.kind
            owners[index].findings[kind, subject.family] = Problem(
                finding.title,
                subject,
                measured.get((finding.kind, finding.spans), ""),
                _location(spans[index].span.attributes),
                is_timed,
            )
    failed = [index for index in tree.parents if spans[index].span.is_failed]
    propagated = {tree.parents[index] for index in failed}
    for index in failed:
        if index not in propagated or TEST_NAME in spans[index].span.attributes:
            call = next((calls[i] for i in tree.ancestry(index) if i in calls), None)
            error = _error(spans[index], call)
            owners[index].errors[error.title, error.subject.family] = error


def _without_time(tree: SpanTree) -> SpanTree:
    """Return the same spans in the same order, but only nanoseconds apart."""
    times = {t for span in tree.spans for t in (span.timed.start_ns, span.timed.end_ns)}
    ranks = {time_ns: rank for rank, time_ns in enumerate(sorted(times))}
    spans = []
    for span in tree.spans:
        start, end = ranks[span.timed.start_ns], ranks[span.timed.end_ns]
        spans.append(
            replace(span, timed=replace(span.timed, start_ns=start, end_ns=end))
        )
    return SpanTree(spans)


def _error(failed: RunSpan, call: Subject | None) -> Problem:
    span = failed.span
    details = {name: values for name, _, values in failed.events}.get("exception", {})
    title = (
        first_text(details, "exception.type")
        or status_of(span.attributes).text
        or first_text(span.attributes, "error.type")
        or "Error"
    )
    name = "the test" if TEST_NAME in span.attributes else stable_text(span.name)
    frames = root_cause(title, "", first_text(details, "exception.stacktrace")).frames
    places = (f"{f.path.rpartition('/')[2]}:{f.line} in {f.function}" for f in frames)
    message = first_text(details, "exception.message") or failed.status_message
    return Problem(
        title,
        call or Subject(name, name),
        message.partition("\n")[0],
        _location(span.attributes) or next(places, ""),
    )


def _location(attributes: Mapping[str, object]) -> str:
    file = first_text(attributes, "code.file.path", "code.filepath")
    line = first_text(attributes, "code.line.number", "code.lineno")
    function = first_text(attributes, "code.function.name", "code.function")
    return file and file + (line and f":{line}") + (function and f" in {function}")


def _subject(call: Call) -> Subject:
    text = stable_text(call.template)
    family = text
    if call.kind is CallKind.HTTP:
        family = text.partition("/")[0]
    elif call.kind is CallKind.QUERY and (table := _TABLE.search(text)):
        family = f"{text.partition(' ')[0].upper()} {table[1]}"
    return Subject(text, family)


@lru_cache(maxsize=256)
def stable_text(template: str) -> str:
    """Mask the parts of a call's template that differ between two equal runs."""
    for pattern, replacement in _PATTERNS:
        template = pattern.sub(replacement, template)
    return template
