"""Condensed and merged failures keep the totals and the times of each error."""

import numpy as np
import pytest

from zerostate.stack.error_groups.failures import (
    OCCURRENCE,
    UNKNOWN,
    Failures,
    Mark,
    earliest_ns,
    has_mark,
)
from zerostate.stack.error_groups.signature import Failure

_BLANK = Failure._make([""] * len(Failure._fields))._replace(
    origin={"operation": "", "message": ""}, environments=("production",)
)
_CAUSES = (
    _BLANK,
    _BLANK._replace(version="2"),
    _BLANK._replace(environments=("staging",)),
    _BLANK._replace(group_id="rare"),
)
_RARE = 3


def _failures(count):
    rows, numbers = np.zeros(count, OCCURRENCE), np.arange(1, count + 1)
    rows["trace_id"] = np.frombuffer(numbers.repeat(2).tobytes(), "V16")
    rows["start_ns"] = rows["first_ns"] = rows["last_ns"] = numbers * 10**6
    rows["weight"], rows["cause"] = 1 + numbers % 2, numbers % 3
    rows["cause"][100:110], rows["cause"][200] = _RARE, UNKNOWN
    rows["marks"][300:310], rows["marks"][400] = Mark.DIAGNOSED, Mark.UNDERCOUNTED
    return Failures(_CAUSES, [None], rows.tobytes())


def _figures(failures, cause):
    rows = failures.rows[failures.rows["cause"] == failures.causes.index(cause)]
    times_ns = earliest_ns(rows).min(), rows["start_ns"].max()
    return rows["weight"].sum(), times_ns, has_mark(rows, Mark.UNDERCOUNTED).any()


def test_few_failures_are_not_condensed():
    assert _failures(5_000).condensed() == _failures(5_000)


@pytest.mark.parametrize("parts", [1, 4])
def test_merged_failures_keep_the_figures_of_each_version_and_environment(parts):
    whole = _failures(24_000)
    numbers = np.arange(24_000) * parts // 24_000

    condensed = [whole.where(numbers == each).condensed() for each in range(parts)]
    merged = Failures.merged(condensed).distinct()

    assert len(merged.rows) < 2_000
    assert not merged.is_complete
    for cause in _CAUSES:
        assert _figures(merged, cause) == _figures(whole, cause)


def test_condensed_failures_keep_rare_and_diagnosed_rows_and_mark_the_others():
    whole = _failures(12_000)

    rows = whole.condensed().rows

    exact = set(rows[~has_mark(rows, Mark.ESTIMATED)].tolist())
    assert {*whole.rows[100:110].tolist(), *whole.rows[300:310].tolist()} <= exact
    assert exact <= set(whole.rows.tolist())
