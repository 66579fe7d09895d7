"""``zerostate trace find`` and ``tail``."""

from dataclasses import replace

import pytest

from kit.stack.cli_client import asked
from kit.stack.recording import Recording, http
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.cli.main import main
from zerostate.cli.options import seconds_of
from zerostate.cli.trace.search import (
    Conditions,
    TailState,
    TraceSummary,
    lines_of,
    note_if_truncated,
    search,
)
from zerostate.errors import ConfigError, InvalidQueryError
from zerostate.stack.otlp import SpanKind

_STORED = batch(
    of_service(
        "shop",
        span(1, 1, "page", duration_ms=120, attributes=(("user", "ann"),)),
        span(2, 1, "page", start_ms=500, duration_ms=30),
        span(2, 3, "price", parent=1, start_ms=510, duration_ms=10, error=True),
        span(3, 2, "late", parent=1, start_ms=900),
    )
)


def _search_ids(start_ms=0, limit=10, **conditions):
    filters = Conditions(**conditions)
    traces, is_partial = asked(
        lambda query: search(
            query, filters, start_ns=T0_NS + start_ms * MS_NS, limit=limit
        ),
        _STORED,
    )
    assert not is_partial
    return [int(item.trace_id, 16) for item in traces]


def test_search_applies_filters_to_single_span():
    assert _search_ids() == [3, 2, 1]
    assert _search_ids(limit=1) == [3]
    assert _search_ids(start_ms=505) == [3, 2]
    assert _search_ids(service="shop", operation="page") == [2, 1]
    assert _search_ids(tags=("user=ann",)) == [1]
    assert _search_ids(min_duration="30 ms", max_duration="0.1s") == [2]
    assert _search_ids(service="bank") == []


def test_search_combines_traceql_with_filters():
    assert _search_ids(traceql="{ status = error }") == [2]
    assert _search_ids(traceql='{ name = "page" }', min_duration="100ms") == [1]


@pytest.mark.parametrize(
    ("conditions", "names"),
    [
        ({"traceql": "{ work:outcome = failed }"}, ["GET /a", "GET /b/7"]),
        ({"traceql": "{ work:outcome = failed }", "min_duration": "1s"}, ["GET /b/7"]),
        ({"traceql": "{ work:outcome = rejected }", "service": "api"}, ["GET /c"]),
        ({"traceql": '{ work:name = "GET /b/?" }'}, ["GET /b/7"]),
        ({"traceql": "{ work:kind = job }"}, ["nightly"]),
    ],
)
def test_search_accepts_the_intrinsics_of_work(conditions, names):
    spans = Recording()
    added = [
        spans.add("api GET /a", 5, facts=http(500)),
        spans.add("api GET /b/7", 4, 2, facts=http(503)),
        spans.add("api GET /c", 3, facts=http(404), error="NotFound"),
        spans.add("api GET /d", 2, facts=http(200)),
        spans.add("api nightly", 1, kind=SpanKind.INTERNAL),
    ]

    traces, _ = asked(
        lambda query: search(query, Conditions(**conditions), start_ns=T0_NS, limit=9),
        spans.batch(),
    )

    expected = [each.trace_id.hex() for each in added if each.name in names]
    assert [each.trace_id for each in traces] == expected


@pytest.mark.parametrize(
    ("conditions", "error", "message"),
    [
        ({"tags": ("user",)}, ConfigError, "--tag: expected KEY=VALUE, got 'user'"),
        ({"min_duration": "1.500ms"}, ConfigError, "--min-duration: '1.500' is ambig"),
        ({"min_duration": "1 5ms"}, ConfigError, "'1 5ms' is not a duration"),
        ({"max_duration": "5"}, ConfigError, "'5' has no unit; use 5ms or 5s"),
        ({"min_duration": "soon"}, ConfigError, "is not a duration"),
        ({"traceql": "{ status ="}, InvalidQueryError, "expected a value"),
        ({"traceql": "{} | rate()"}, InvalidQueryError, "got a metrics query"),
    ],
)
def test_invalid_filter_is_rejected(conditions, error, message):
    with pytest.raises(error, match=message):
        _search_ids(**conditions)


def test_table_has_row_per_trace():
    def line(trace):
        traces, _ = asked(
            lambda query: search(query, Conditions(), start_ns=0, limit=9), _STORED
        )
        header, *lines = lines_of(traces, has_header=True)
        [line] = [item for item in lines if trace_id(trace).hex() in item]
        assert line.index("shop" if trace < 3 else "(root") == header.index("SERVICE")
        return line.partition(trace_id(trace).hex())[2].split()

    assert line(2) == ["30", "ms", "2", "1", "shop", "page"]
    assert line(3) == ["1", "ms", "1", "(root", "span", "missing)"]


def _trace(number, spans=1):
    return TraceSummary(
        trace_id=str(number),
        start_ns=number,
        duration_ns=1,
        spans=spans,
        errors=0,
        service="a",
        name="b",
    )


def test_tail_reports_new_trace_once_when_stable():
    tail = TailState()
    old, new, newer = map(_trace, (1, 2, 3))

    assert tail.fresh([old]) == []
    assert tail.fresh([new, old]) == []
    assert tail.fresh([replace(new, spans=2), newer]) == []
    assert tail.fresh([newer, replace(new, spans=2)]) == [replace(new, spans=2), newer]
    assert tail.fresh([newer, replace(new, spans=3)]) == []
    assert tail.fresh([newer, replace(new, spans=3)]) == []


def test_tail_detects_missed_traces():
    tail = TailState()
    missed = []
    for numbers in ((), (1, 2), (2, 3), (4, 5)):
        tail.fresh(map(_trace, numbers))
        missed.append(tail.has_missed)

    assert missed == [False, False, False, True]


@pytest.mark.parametrize(
    ("age", "seconds"), [("90s", 90), ("15 min", 900), ("2h", 7_200), ("7d", 604_800)]
)
def test_seconds_of_parses_units(age, seconds):
    assert seconds_of("--since", age) == seconds


def test_since_without_unit_is_rejected(capsys):
    assert main(["trace", "find", "--since", "15", "--json"]) == 2
    captured = capsys.readouterr()
    assert "--since: '15' is not a duration such as 90s" in captured.err
    assert '"code": "config"' in captured.out


def test_note_is_printed_when_limit_is_reached(capsys):
    for limit in (3, 4):
        note_if_truncated(limit, count=3)

    assert (
        capsys.readouterr().err == "showing the newest 3; increase --limit for more\n"
    )
