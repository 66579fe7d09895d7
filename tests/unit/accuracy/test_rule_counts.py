"""The counts of logged decisions."""

import logging
from types import SimpleNamespace

from benchmarks.accuracy.matching import Score
from benchmarks.accuracy.rule_counts import collect_decisions
from benchmarks.accuracy.tables import Mode, Result, rule_table

LOGGER = logging.getLogger(__name__)


def result_with(*logged):
    with collect_decisions(LOGGER) as decisions:
        for rule, subject, applies in logged:
            decision = SimpleNamespace(rule=rule, subject=subject, applies=applies)
            LOGGER.debug("decision", extra={"decision": decision})
    return Result("shop", Mode.LIVE, Score([], []), decisions)


def test_rule_table_counts_each_subject_once_per_run():
    rounds = [("batch", "a", applies) for applies in (False, True, True, False)]
    results = [
        result_with(*rounds, ("batch", "b", False)),
        result_with(("batch", "a", True), ("minor", "a", False)),
    ]

    table = rule_table(results, ["renamed", "minor", "batch"])

    assert [" ".join(line.split()) for line in table.splitlines()] == [
        "rule consulted decided",
        "batch 3 2",
        "minor 1 0",
        "renamed 0 0",
        "",
        "Rules that never decide: minor, renamed",
    ]


def test_collect_decisions_restores_the_logger():
    result_with()

    assert (LOGGER.level, LOGGER.handlers) == (logging.NOTSET, [])
