"""Tests of the search for a case that gets worse without a rule."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from benchmarks.accuracy import ablation
from benchmarks.accuracy.ablation import Case, Figures, Verdict, ablate
from zerostate.trace_analysis.incidents.shared import decisions
from zerostate.trace_analysis.incidents.shared.decisions import Rule, requirement, rule


@pytest.fixture
def rules(monkeypatch: pytest.MonkeyPatch) -> dict[str, Rule]:
    """Replace the declared rules with those that the test declares."""
    declared: dict[str, Rule] = {}
    monkeypatch.setattr(decisions, "RULES", declared)
    monkeypatch.setattr(ablation, "RULES", declared)
    return declared


def _verdict(rules: dict[str, Rule], directory: Path, *cases: Case) -> Verdict:
    [verdict] = ablate(rules, cases, directory / "survey.json")
    return verdict


def test_rule_is_needed_by_the_case_that_gets_worse(
    rules: dict[str, Rule], tmp_path: Path
) -> None:
    @rule
    def causes() -> Iterator[str]:
        yield "mysql"

    indifferent = Case("indifferent", lambda: [len([*causes(), "web"][:1])])
    worse = Case("worse", lambda: [1, len(list(causes()))])

    verdict = _verdict(rules, tmp_path, indifferent, worse)

    assert (verdict.is_needed, verdict.evidence) == (True, "needed by worse")
    assert list(causes()) == ["mysql"]


def test_disabled_requirement_rejects_nothing(
    rules: dict[str, Rule], tmp_path: Path
) -> None:
    @requirement
    def persists() -> bool:
        return False

    false_alarms = Case("brief pause", lambda: [-int(persists())])

    assert _verdict(rules, tmp_path, false_alarms).is_needed


def test_rule_is_not_needed_if_a_score_only_improves(
    rules: dict[str, Rule], tmp_path: Path
) -> None:
    @rule
    def hold() -> str | None:
        return "idle"

    verdict = _verdict(rules, tmp_path, Case("outage", lambda: [int(not hold())]))

    assert not verdict.is_needed
    assert "decides in 1 cases" in verdict.evidence


def test_case_that_also_fails_with_the_rule_proves_nothing(
    rules: dict[str, Rule], tmp_path: Path
) -> None:
    @rule
    def is_stall() -> bool:
        return True

    scores = iter([1, 0, 0])
    broken = Case("broken", lambda: [int(is_stall()) * next(scores)])

    assert not _verdict(rules, tmp_path, broken).is_needed


def test_cached_case_in_which_no_rule_decides_runs_once(
    rules: dict[str, Rule], tmp_path: Path
) -> None:
    @rule
    def is_stall() -> bool:
        return False

    runs = []

    def run() -> Figures:
        runs.append(is_stall())
        return [1]

    for _ in range(2):
        assert not _verdict(rules, tmp_path, Case("healthy", run)).is_needed

    assert runs == [False]
