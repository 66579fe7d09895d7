"""What each execution of a test or endpoint did, without the details that vary by run."""

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from zerostate._base.run_files import (
    APPLICATION_HASH,
    BACKGROUND,
    BODY_END,
    BODY_START,
    TEST_NAME,
    TEST_STATUS,
)
from zerostate.trace_analysis.error_groups.fingerprint import (
    named_type,
    root_cause,
    skip_blank_lines,
)
from zerostate.trace_analysis.findings.detectors import MANY_CALLS, find_problems
from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.trace_analysis.reading.call_status import status_of
from zerostate.trace_analysis.reading.calls import call_of
from zerostate.trace_analysis.reading.requests import (
    OUTSIDE_REQUESTS,
    AnalysedSpan,
    Outcome,
    Work,
)
from zerostate.trace_analysis.reading.source_lines import Frame
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.runs.call_sites import (
    Site,
    Stack,
    sites_of,
    stack_of,
)
from zerostate.trace_analysis.runs.subjects import Subject, stable_text, subject_of
from zerostate.trace_analysis.timing.span_tree import SpanTree

THE_TEST: Final = "the test"
"""The subject of a test's own failure."""

_TIMEOUT: Final = re.compile(r"(?i)time[d ]*out|deadline|interrupted|cancel")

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


class Problem(NamedTuple):
    """A finding or an error.

    Attributes:
        is_timed: Whether it would disappear on a faster machine.
        finding: The kind of a finding, or None for an error.
        full_path: The file of `site` as a traceback has it, if `site` abbreviates it.
    """

    title: str
    subject: Subject
    detail: str
    site: Site
    is_timed: bool = False
    finding: FindingKind | None = None
    full_path: str = ""


@dataclass(slots=True)
class Execution:
    """One run of a test, or one request.

    Attributes:
        span_id: The id of its outermost span.
        trace: Its index in `Run.traces`.
        recording: The index of its file, if the run was recorded several times.
        code_hash: Differs if the function of a test was edited.
        application_hash: Differs if any source file other than a test was edited.
        own_inserts: The ``INSERT`` statements of a test and its fixtures, by function.
        calls: The calls of the request; of a test, the most in any one `_Use`.
        entries: The `calls` of a test by the endpoint or function that it uses.
        all_calls: All calls, including those of the test itself and its fixtures.
        sites: The places of `calls`.
        findings: By a key that is equal in another run; likewise `errors`.
    """

    operation: Operation
    span_id: Hashable
    process: str
    start_ns: int
    is_failed: bool
    trace: int = 0
    recording: int = 0
    code_hash: str = ""
    application_hash: str = ""
    own_inserts: Counter[str] = field(default_factory=Counter)
    calls: Counter[Subject] = field(default_factory=Counter)
    entries: dict[str, Counter[Subject]] = field(default_factory=dict)
    all_calls: Counter[Subject] = field(default_factory=Counter)
    sites: dict[Subject, Counter[Site]] = field(default_factory=dict)
    findings: dict[Hashable, Problem] = field(default_factory=dict)
    errors: dict[Hashable, Problem] = field(default_factory=dict)


class _Use(NamedTuple):
    """One use of the application: a request, or a test's call of one of its functions."""

    entry: str
    key: Hashable


class _Origin(NamedTuple):
    """The execution and the use that a span belongs to, and its frames in the application."""

    execution: Execution
    use: _Use
    stack: Stack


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


def merge_runs(runs: Sequence[Run]) -> Run:
    """Combine several recordings of the same code."""
    executions: list[Execution] = []
    traces: list[Sequence[RunSpan]] = []
    for number, run in enumerate(runs):
        executions += (
            replace(each, trace=each.trace + len(traces), recording=number)
            for each in run.executions
        )
        traces += run.traces
    return Run(executions, traces)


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
    origins = {
        index: _Origin(execution, *found)
        for index in tree.parents
        if (found := _use_in_test(body, tree, index))
    }
    _fill(body, tree, origins)
    calls = _calls(spans, SpanTree([each.span for each in spans]))
    execution.all_calls = Counter(calls.values())
    of_application = {id(body[index]) for index in origins}
    for index, subject in calls.items():
        if (
            subject.text.startswith("INSERT ")
            and id(spans[index]) not in of_application
        ):
            function = stack_of(spans[index].span.attributes).test_function
            execution.own_inserts[function] += 1
    execution.code_hash = first_text(test.span.attributes, "test.code.hash")
    execution.application_hash = first_text(test.span.attributes, APPLICATION_HASH)
    return execution


def _use_in_test(
    spans: Sequence[RunSpan], tree: SpanTree, index: int
) -> tuple[_Use, Stack] | None:
    """Return the use that a span is part of, or None if it is not the application's work."""
    stack = stack_of(spans[index].span.attributes)
    entry = spans[tree.entries[index]].span
    if stack.prepares_test:
        return None
    request = tree.requests.of(index)
    if request.work.is_received:
        use = _Use(stable_text(spans[request.naming].span.name), entry.timed.span_id)
        return use, stack.without_tests() if stack.without_tests().frames else stack
    if not stack.has_test and any(
        BACKGROUND in spans[each].span.attributes for each in tree.ancestry(index)
    ):
        return None
    if not stack.has_test:
        # The stack of a task does not show which use has started it.
        return _Use("", None), stack
    frames, invocations = own = stack.below_test()
    if not frames:
        return None
    return _Use(f"{frames[-1].file} {frames[-1].function}", invocations[-1]), own


def _entries(spans: Sequence[RunSpan]) -> Iterator[tuple[Execution, bool]]:
    """Yield the executions in a trace, and whether each is a request or a message."""
    tree = SpanTree([each.span for each in spans])
    executions = {}
    for index in set(tree.entries.values()):
        span = spans[index].span
        request = tree.requests.of(index)
        # A call outside any request would otherwise be a new operation, not a new call.
        is_call = span.timed.is_client or spans[index].is_producer
        is_stray = request.work is Work.BACKGROUND or (
            is_call and request.work is Work.JOB
        )
        name = (
            OUTSIDE_REQUESTS
            if is_stray
            else stable_text(spans[request.naming].span.name)
        )
        entry = spans[index]._replace(
            span=replace(span, is_failed=request.outcome is Outcome.FAILED)
        )
        executions[index] = _execution(Operation(name, span.service), entry)
    origins = {
        index: _Origin(
            executions[entry], _Use("", entry), stack_of(spans[index].span.attributes)
        )
        for index, entry in tree.entries.items()
    }
    _fill(spans, tree, origins)
    for index, execution in executions.items():
        execution.all_calls = execution.calls
        yield (execution, tree.requests.of(index).work.is_received)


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
    return {
        index: subject for index, call in calls.items() if (subject := subject_of(call))
    }


def _fill(
    spans: Sequence[RunSpan], tree: SpanTree, origins: Mapping[int, _Origin]
) -> None:
    """Add the calls, findings and errors of the spans in `origins` to their executions."""
    calls = {i: each for i, each in _calls(spans, tree).items() if i in origins}
    groups: defaultdict[tuple[_Use, Subject], list[_Origin]] = defaultdict(list)
    for index, subject in calls.items():
        groups[origins[index].use, subject].append(origins[index])
    for (use, subject), own in groups.items():
        execution = own[0].execution
        of_entry = execution.entries.setdefault(use.entry, Counter())
        of_entry[subject] = max(of_entry[subject], len(own))
        execution.calls[subject] = max(execution.calls[subject], len(own))
        sites = execution.sites.setdefault(subject, Counter())
        sites |= sites_of(each.stack for each in own)
    _add_findings(tree, calls, origins)
    failed = [index for index in tree.parents if spans[index].span.is_failed]
    propagated = {tree.parents[index] for index in failed}
    for index in origins.keys() & failed:
        if index not in propagated or TEST_NAME in spans[index].span.attributes:
            call = next((calls[i] for i in tree.ancestry(index) if i in calls), None)
            error = _error(spans[index], call, origins[index].stack)
            origins[index].execution.errors[error.title, error.subject.family] = error


def _add_findings(
    tree: SpanTree, calls: Mapping[int, Subject], origins: Mapping[int, _Origin]
) -> None:
    # The second pass replaces the findings that do not depend on time.
    timed = find_problems(tree, is_settled=False)
    untimed = find_problems(_without_time(tree), is_settled=False) if calls else []
    measured = {(each.kind, each.spans): each.evidence for each in timed}
    for findings, is_timed in ((timed, True), (untimed, False)):
        for finding in findings:
            if not (indexes := _in_one_use(finding.spans, origins)):
                continue
            if indexes[0] in tree.calls and indexes[0] not in calls:
                continue  # the set-up of connections
            subject = calls.get(indexes[0]) or Subject(finding.subject, finding.subject)
            # Test data decides whether the arguments of a loop are equal.
            kind = FindingKind.REPEATED_CALL if finding.kind in _LOOPS else finding.kind
            sites = sites_of(origins[index].stack for index in indexes)
            origins[indexes[0]].execution.findings[kind, subject.family] = Problem(
                finding.title,
                subject,
                measured.get((finding.kind, indexes), ""),
                sites.most_common(1)[0][0],
                is_timed,
                finding.kind,
            )


def _in_one_use(
    indexes: Sequence[int], origins: Mapping[int, _Origin]
) -> tuple[int, ...]:
    """Return the spans of a finding in one use, if they are a finding without the others."""
    groups = defaultdict(list)
    for index in filter(origins.__contains__, indexes):
        groups[origins[index].use].append(index)
    largest = max(groups.values(), key=len, default=[])
    return tuple(largest) if len(largest) >= min(len(indexes), MANY_CALLS) else ()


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


def _error(failed: RunSpan, call: Subject | None, stack: Stack) -> Problem:
    span = failed.span
    details = {name: values for name, _, values in failed.events}.get("exception", {})
    stacktrace = first_text(details, "exception.stacktrace")
    title = (
        named_type(first_text(details, "exception.type"), stacktrace)
        or status_of(span.attributes).text
        or first_text(span.attributes, "error.type")
        or "Error"
    )
    name = THE_TEST if TEST_NAME in span.attributes else stable_text(span.name)
    frames = root_cause(title, "", stacktrace).frames
    raised = [Frame(_short_path(f.path), str(f.line), f.function) for f in frames]
    message = first_text(details, "exception.message") or failed.status_message
    # The function that raises an error stays the same when its route is renamed.
    family = raised[0].function if raised and name != THE_TEST else name
    return Problem(
        title,
        call or Subject(name, family),
        skip_blank_lines(message).partition("\n")[0],
        Site(stack.frames or tuple(raised[:1]), 0),
        is_timed=name != THE_TEST and bool(_TIMEOUT.search(f"{title} {message}")),
        full_path=frames[0].path if frames and not stack.frames else "",
    )


def _short_path(path: str) -> str:
    """Return the end of a traceback's path, whose start depends on the machine."""
    return "/".join(path.split("/")[-2:])
