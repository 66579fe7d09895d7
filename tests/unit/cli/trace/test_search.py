"""``zerostate trace find`` and ``tail``."""

from dataclasses import replace

import pytest

from kit.stack.asked import asked
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.cli.main import main
from zerostate.cli.options import seconds_of
from zerostate.cli.trace.search import (
    Conditions,
    Tail,
    TraceSummary,
    lines_of,
    note_if_more,
    search,
)
from zerostate.errors import ConfigError, InvalidQueryError

_STORED = batch(
    of_service(
        "shop",
        span(1, 1, "page", duration_ms=120, attributes=(("user", "ann"),)),
        span(2, 1, "page", start_ms=500, duration_ms=30),
        span(2, 3, "price", parent=1, start_ms=510, duration_ms=10, error=True),
        span(3, 2, "late", parent=1, start_ms=900),
    )
)


def _found(start_ms=0, limit=10, **conditions):
    asking = Conditions(**conditions)
    found, is_partial = asked(
        lambda query: search(
            query, asking, start_ns=T0_NS + start_ms * MS_NS, limit=limit
        ),
        _STORED,
    )
    assert not is_partial
    return [int(one.trace_id, 16) for one in found]


def test_traces_are_found_by_what_one_span_meets():
    assert _found() == [3, 2, 1]
    assert _found(limit=1) == [3]
    assert _found(start_ms=505) == [3, 2]
    assert _found(service="shop", operation="page") == [2, 1]
    assert _found(tags=("user=ann",)) == [1]
    assert _found(min_duration="30 ms", max_duration="0.1s") == [2]
    assert _found(service="bank") == []


def test_traces_are_found_by_traceql_together_with_other_conditions():
    assert _found(traceql="{ status = error }") == [2]
    assert _found(traceql='{ name = "page" }', min_duration="100ms") == [1]


@pytest.mark.parametrize(
    ("conditions", "error", "words"),
    [
        ({"tags": ("user",)}, ConfigError, "--tag: 'user' is not KEY=VALUE"),
        ({"min_duration": "1.500ms"}, ConfigError, "--min-duration: '1.500' is ambig"),
        ({"min_duration": "1 5ms"}, ConfigError, "'1 5ms' is not a duration"),
        ({"max_duration": "5"}, ConfigError, "'5' is no duration: write 5ms or 5s"),
        ({"min_duration": "soon"}, ConfigError, "is not a duration"),
        ({"traceql": "{ status ="}, InvalidQueryError, "expected a value"),
        ({"traceql": "{} | rate()"}, InvalidQueryError, "a search is for spans"),
    ],
)
def test_a_condition_that_cannot_be_read_is_named(conditions, error, words):
    with pytest.raises(error, match=words):
        _found(**conditions)


def test_a_trace_is_one_line_with_what_people_compare():
    def line(trace):
        found, _ = asked(
            lambda query: search(query, Conditions(), start_ns=0, limit=9), _STORED
        )
        header, *lines = lines_of(found, has_header=True)
        [line] = [one for one in lines if trace_id(trace).hex() in one]
        assert line.index("shop" if trace < 3 else "(root") == header.index("SERVICE")
        return line.partition(trace_id(trace).hex())[2].split()

    assert line(2) == ["30", "ms", "2", "1", "shop", "page"]
    assert line(3) == ["1", "ms", "1", "(root", "is", "missing)"]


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


def test_a_new_trace_is_told_once_when_no_more_of_it_comes():
    tail = Tail()
    old, new, newer = map(_trace, (1, 2, 3))

    assert tail.fresh([old]) == []
    assert tail.fresh([new, old]) == []
    assert tail.fresh([replace(new, spans=2), newer]) == []
    assert tail.fresh([newer, replace(new, spans=2)]) == [replace(new, spans=2), newer]
    assert tail.fresh([newer, replace(new, spans=3)]) == []
    assert tail.fresh([newer, replace(new, spans=3)]) == []


def test_it_is_known_when_more_traces_come_than_can_be_told():
    tail = Tail()
    told = []
    for numbers in ((), (1, 2), (2, 3), (4, 5)):
        tail.fresh(map(_trace, numbers))
        told.append(tail.has_missed)

    assert told == [False, False, False, True]


@pytest.mark.parametrize(
    ("age", "seconds"), [("90s", 90), ("15 min", 900), ("2h", 7_200), ("7d", 604_800)]
)
def test_an_age_is_a_number_and_a_unit(age, seconds):
    assert seconds_of("--since", age) == seconds


def test_an_age_without_a_unit_is_refused(capsys):
    assert main(["trace", "find", "--since", "15", "--json"]) == 2
    told = capsys.readouterr()
    assert "--since: '15' is not a duration such as 90s" in told.err
    assert '"code": "config"' in told.out


def test_a_list_that_may_go_on_says_so(capsys):
    for limit in (3, 4):
        note_if_more(limit, found=3)

    assert capsys.readouterr().err == "these are the newest 3; --limit allows more\n"
