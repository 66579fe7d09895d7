"""Evidence that fits the affected requests, but cannot be why they suffered."""

import pytest

from kit.stack.reasons import FAULT, TIMES, call, examine, logged, slowdown, thrown
from kit.stack.recording import Recording


def _locked_table(cache=lambda _is_stock: {}, request=lambda _at: {}):
    """Return one route, of whose requests every second one reads a table that gets locked."""
    spans = Recording()
    for at in (each / 4 for each in range(4 * len(TIMES))):
        is_stock = at % 0.5 == 0
        time_s = 2 if is_stock and int(at) in FAULT else 0.004
        top = spans.add("web GET", at, time_s + 0.01, facts=request(at))
        call(
            spans,
            top,
            "web GET",
            0.001,
            facts={"db.system": "redis", **cache(is_stock)},
        )
        column, table = "ab"[int(at) % 2], "stock" if is_stock else "users"
        facts = {"db.system": "mysql", "db.statement": f"SELECT {column} FROM {table}"}
        call(spans, top, "web query", time_s, delay_s=0.003, facts=facts)
    return spans


def test_attribute_of_calls_to_a_healthy_database_is_no_reason():
    spans = _locked_table(cache=lambda is_stock: {"db.redis.pipelined": is_stock})

    assert list(examine(spans).reasons) == ["table"]


@pytest.mark.parametrize(
    ("is_shared", "expected"),
    [(True, ["table", "attribute"]), (False, ["attribute", "table"])],
)
def test_value_precedes_the_table_only_if_it_separates_the_requests_clearly(
    is_shared, expected
):
    def request(at):
        is_large = at % 0.5 == 0 or (is_shared and at % 1 == 0.25)
        return {"plan": "large" if is_large else "small"}

    assert list(examine(_locked_table(request=request)).reasons) == expected


@pytest.mark.parametrize(("lag_s", "expected"), [(2, ["log"]), (28, [])])
def test_warning_that_starts_long_after_the_fault_is_no_reason(lag_s, expected):
    logs = [logged("This option is deprecated", FAULT[lag_s:])]

    assert list(examine(slowdown(), logs=logs).reasons) == expected


@pytest.mark.parametrize(
    ("lines", "expected"), [((7, 7), "/app/views.py:7 in get"), ((7, 9), None)]
)
def test_line_of_an_error_is_given_only_if_all_failures_were_thrown_there(
    lines, expected
):
    spans = Recording()
    for at in TIMES:
        stack_trace = (
            "Traceback (most recent call last):\n"
            f'  File "/app/views.py", line {lines[at % 2]}, in get\n    load()\n'
            "KeyError: 'region'"
        )
        failure = {
            "error": "boom",
            "events": [thrown("KeyError", "'region'", stack_trace)],
        }
        spans.add("web GET", at, **(failure if at in FAULT else {}))

    [line] = examine(spans).incident["brief"]["why"]

    assert line.get("location") == expected
