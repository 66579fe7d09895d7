"""Counts of the decisions that the evaluator logs, by rule."""

import logging
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from typing_extensions import override


@dataclass
class Decisions:
    """Pairs of a rule and a subject. They are sets, because rounds repeat decisions."""

    consulted: set[tuple[str, str]] = field(default_factory=set)
    decided: set[tuple[str, str]] = field(default_factory=set)


class _Collector(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.decisions = Decisions()

    @override
    def emit(self, record: logging.LogRecord) -> None:
        decision = vars(record).get("decision")
        if decision is None:
            return
        key = decision.rule, decision.subject
        self.decisions.consulted.add(key)
        if decision.applies:
            self.decisions.decided.add(key)


@contextmanager
def collect_decisions(logger: logging.Logger) -> Iterator[Decisions]:
    collector, level = _Collector(), logger.level
    logger.addHandler(collector)
    logger.setLevel(logging.DEBUG)
    try:
        yield collector.decisions
    finally:
        logger.setLevel(level)
        logger.removeHandler(collector)


def count_subjects(runs: Iterable[Decisions]) -> tuple[Counter[str], Counter[str]]:
    """Return for how many subjects each rule was consulted, and how many it decided."""
    consulted, decided = Counter[str](), Counter[str]()
    for run in runs:
        consulted.update(rule for rule, _ in run.consulted)
        decided.update(rule for rule, _ in run.decided)
    return consulted, decided
