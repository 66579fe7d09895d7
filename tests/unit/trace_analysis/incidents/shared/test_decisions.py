"""Tests of the log from which a conclusion can be retraced."""

import ast
import logging
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kit.stack.incidents import body_of
from kit.stack.recording import Recording, records
from kit.stack.spans import T0_NS
from zerostate.trace_analysis.incidents.holds import rules as holds
from zerostate.trace_analysis.incidents.reasons import sources
from zerostate.trace_analysis.incidents.reasons.sources import SOURCES
from zerostate.trace_analysis.incidents.shared.decisions import LOGGER, RULES, rule
from zerostate.trace_analysis.incidents.wording.decision_log import describe


def _evaluate():
    """Return the incidents of a database outage, a brief stall and a renamed service."""
    spans = Recording()
    for at in range(900):
        error = "no access for ann@example.com" if 300 <= at < 360 else None
        spans.query("web GET /cart", at, error=error, facts={"db.system": "mysql"})
        spans.add("old GET /item" if at < 500 else "new GET /item", at)
        spans.add("blog GET /", at)
    spans.serve("blog GET /", [700 + n / 100 for n in range(50)], 0.5)
    return body_of(spans.batch(), now_s=900)


@pytest.fixture
def decisions(caplog):
    with caplog.at_level(logging.DEBUG, LOGGER.name):
        _evaluate()
    return _decisions_in(caplog)


def _decisions_in(caplog):
    return [each.decision for each in caplog.records if hasattr(each, "decision")]


def _deciding(decisions, name):
    return next(each for each in decisions if each.rule == name and each.applies)


def test_log_leads_from_the_alarm_to_the_cause(decisions):
    alarm = _deciding(decisions, "detector.materiality.is_material")
    cause = _deciding(decisions, "search.cover.choose")

    assert "web | GET /cart" in alarm.subject
    assert "baseline=" in alarm.inputs["alarm"]
    assert "abnormal=60 " in cause.inputs["loss"]
    assert cause.verdict == "[mysql]"


def test_log_has_rejected_alarms_and_holds(decisions):
    rejected = _deciding(decisions, "detector.materiality.persists")
    held = _deciding(decisions, "holds.renamed.judge")

    assert (rejected.subject.split()[0], rejected.verdict) == ("blog", "no")
    assert (held.subject.split()[0], held.verdict.split()[0]) == ("old", "renamed")


def test_rule_that_finds_nothing_is_logged_without_deciding(decisions):
    own = [each for each in decisions if each.rule == "reasons.surges.expensive_route"]

    assert {each.applies for each in own} == {False}
    assert own[0].verdict.endswith("(during=60, before=300)")
    assert {each.rule for each in decisions} < RULES.keys()


def _lock(caplog):
    """Log the diagnosis of a stalled database, and of an unrelated outage."""
    spans = Recording()
    for at in range(700):
        spans.query("web GET", at, 3 if 300 <= at < 360 else 0.08)
        spans.add("blog GET", at, error="no" if 600 <= at < 640 else None)
    with caplog.at_level(logging.DEBUG, LOGGER.name):
        return spans.incidents(700)


def test_every_source_of_evidence_logs_why_it_finds_nothing(caplog):
    _lock(caplog)

    empty = [
        each
        for each in _decisions_in(caplog)
        if each.rule.startswith("reasons.") and not each.applies
    ]
    assert len({each.rule for each in empty}) >= len(SOURCES)
    assert [e for e in empty if not e.verdict.startswith("nothing, because ")] == []


def test_every_logged_value_has_a_description(decisions, caplog):
    _lock(caplog)

    texts = [*map(str, decisions), *caplog.messages]
    assert [each for each in texts if re.search(r"<\w+Error>", each)] == []


def test_unmet_conditions_are_literals():
    conditions = [
        node.args[0]
        for path in Path(sources.__file__).parents[1].rglob("*.py")
        if "unmet(" in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "unmet"
    ]

    assert {type(each) for each in conditions} == {ast.Constant}


def _lines_of(incident, lines):
    """Return the lines that share a tag with the note on an incident."""
    heading = f"note incident: id: {incident['id']}"
    *_, noted = (each for each in lines if each.startswith(heading))
    tags = re.findall(r"#\w+", noted)
    return [each for each in lines if any(tag in each for tag in tags)]


def test_id_of_an_incident_leads_to_its_lines_in_every_stage(caplog):
    lock, _ = _lock(caplog)

    lines = _lines_of(lock, caplog.messages)

    assert {each.split()[1] for each in lines} >= {
        "detector.materiality.is_material",
        "grouping.periods.clearest_pause_s",
        "search.cover.choose",
        "reasons.tables.slow_table",
        "lifecycle.stalls.judge",
    }
    [choice] = {each for each in lines if "search.cover.choose" in each}
    assert "decides: [mysql]" in choice


def _time(at_s):
    return f"{datetime.fromtimestamp(T0_NS // 10**9 + at_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def test_log_has_the_times_of_cuts_and_periods(caplog):
    spans = Recording()
    for at in range(700):
        spans.query(
            "web GET", at, 3 if 500 <= at < 560 else 0.24 if at >= 300 else 0.08
        )
    with caplog.at_level(logging.DEBUG, LOGGER.name):
        spans.incidents(700)

    peak = f"web delays from {_time(500)} (last={_time(559)}"
    steps = [
        e for e in _decisions_in(caplog) if e.rule.endswith(".is_step") and e.applies
    ]
    assert any(each.inputs["peak"].startswith(peak) for each in steps)
    assert any(
        each.startswith("note period") and f"{_time(500)} (until={_time(562)}" in each
        for each in caplog.messages
    )


def test_log_has_the_times_of_a_pause(caplog):
    spans = Recording()
    for at in range(600):
        error = "refused" if 300 <= at < 360 or 380 <= at < 440 else None
        release = {"service.version": "1" if at < 380 else "2"}
        spans.query("web GET", at, error=error, resource=release)
    with caplog.at_level(logging.DEBUG, LOGGER.name):
        spans.incidents(600)

    pause = _deciding(_decisions_in(caplog), "grouping.periods.clearest_pause_s")
    assert pause.verdict == f"[{_time(359)}, {_time(380)}]"


def test_logging_changes_no_result_and_quotes_no_message(caplog):
    expected = _evaluate()
    assert not caplog.records

    with caplog.at_level(logging.DEBUG, LOGGER.name):
        assert _evaluate() == expected

    assert "ann@example.com" in str(expected)
    assert "rule search.cover.choose decides: [mysql] <- loss: web" in caplog.text
    assert "ann@example.com" not in caplog.text


def test_log_does_not_quote_the_message_of_logged_errors(caplog):
    spans = Recording()
    spans.serve("web GET /", range(900))
    logs = [records("cannot notify Ann Lee", range(600, 800))]

    with caplog.at_level(logging.DEBUG, LOGGER.name):
        body = body_of(spans.batch(), now_s=900, logs=logs)

    assert "Ann Lee" in str(body["incidents"])
    assert "logging_errors" in caplog.text
    assert "Ann Lee" not in caplog.text


def test_every_hold_and_source_of_evidence_is_a_declared_rule():
    functions = [*(judge for judge, _ in holds.RULES), *SOURCES]

    assert [each for each in functions if not hasattr(each, "__wrapped__")] == []


@pytest.fixture
def log(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> pytest.LogCaptureFixture:
    """Enable the log for rules that exist only during the test."""
    monkeypatch.setattr(f"{rule.__module__}.RULES", {})
    monkeypatch.setattr(LOGGER, "filters", [describe])
    caplog.set_level(logging.DEBUG, LOGGER.name)
    return caplog


def test_log_masks_secrets_in_names(caplog: pytest.LogCaptureFixture) -> None:
    spans = Recording()
    for at in range(400):
        spans.add("web login password=hunter", at, error="no" if at >= 300 else None)

    with caplog.at_level(logging.DEBUG, LOGGER.name):
        spans.incidents(400)

    logged = caplog.text + str(_decisions_in(caplog))
    assert logged.count("hunter") == 0
    assert "password=REDACTED" in caplog.text


def test_input_without_a_description_does_not_fail_its_rule(
    log: pytest.LogCaptureFixture,
) -> None:
    @rule
    def has_any(names: set[str | None]) -> bool:
        return bool(names)

    assert has_any({"web", None})
    assert "decides: yes <- names: <TypeError>" in log.text


def test_logged_generator_runs_only_as_far_as_it_is_read(
    log: pytest.LogCaptureFixture,
) -> None:
    @rule
    def suspects() -> Iterator[str]:
        yield "mysql"
        raise AssertionError

    assert next(suspects()) == "mysql"
    assert "decides: [mysql]" in log.text


def test_every_logged_input_has_a_name(decisions):
    assert [each.rule for each in decisions if "" in each.inputs] == []
