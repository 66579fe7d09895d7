"""Every figure in a summary is recomputed from the telemetry of a generated fault."""

import re
from random import Random

import pytest

from kit.stack.figures import application, calls, delays, network, outages, signals
from kit.stack.figures.statements import check, checked_figures, expect, figures_in
from kit.stack.incidents import body_of
from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES

_SCENARIOS = [
    scenario
    for module in (application, delays, outages, calls, signals, network)
    for scenario in module.SCENARIOS
]

_EXEMPT = {
    "They explain why a change is no incident, and no summary has them.": (
        *("held_as_batch", "held_as_daily", "held_as_usual_pause", "held_as_session"),
        *("held_by_schedule", "held_for_day_off", "held_as_short_lived"),
        *("held_as_long_poll", "held_as_stream", "held_as_brief_stall"),
        *("held_as_scattered", "held_as_minor_change", "held_for_late_spans"),
    ),
    "They are the evidence of a mechanism, of which a summary has only the name.": (
        *("by_stopped_part", "by_contention", "by_limit", "by_rate"),
        "by_idle_consumer",
    ),
    "A summary quotes the error of a peer, and omits the reason with this proof.": (
        "of_failed_attempts",
    ),
    "Only incidents that an earlier version has stored have them.": (
        "at_onset",
        "calls_from",
        "of_failures",
        "affected",
        "failed",
        "never_ended",
        "rates",
        "restarts",
    ),
    "test_periods.py checks the number of all requests exactly.": ("harm",),
    "test_worker_faults.py checks their figures exactly.": (
        *("then_backlog", "workers_backlog", "kept_messages", "of_instances"),
        *("job", "job_time", "dead_letter_count"),
    ),
}
"""The kinds of fact whose figures no scenario recomputes, by reason."""

_SEEDS = [
    1,
    *(
        pytest.param(each, marks=[pytest.mark.slow, pytest.mark.rotated(each)])
        for each in range(2, 9)
    ),
]


def _details(incident):
    parts = *incident["causes"], incident["mechanism"], *incident["reasons"]
    return "\n".join(each["evidence"] for each in parts if each)


@pytest.mark.parametrize("seed", _SEEDS)
@pytest.mark.parametrize("generate", _SCENARIOS)
def test_figures_of_a_summary_agree_with_the_telemetry(generate, seed):
    scenario = generate(Random(seed))

    body = body_of(
        scenario.spans.batch(),
        now_s=scenario.now_s,
        logs=scenario.logs,
        metrics=scenario.metrics,
    )

    [incident] = body["incidents"]
    summary = incident["summary"]
    summary = re.sub(r"^([\d,]+) of [\d,]+", r"\1", summary)
    checked = set().union(*(check(each, summary) for each in scenario.summary))
    unchecked = "".join(char for at, char in enumerate(summary) if at not in checked)
    assert not any(map(str.isdigit, unchecked)), summary
    for each in scenario.details:
        check(each, _details(incident))


def test_every_figure_of_a_template_is_either_recomputed_or_exempt():
    # Importing the evaluator has added the templates of all holds and symptoms.
    figures = {
        (kind, name) for kind, text in TEMPLATES.items() for name in figures_in(text)
    }
    exempt = {kind for kinds in _EXEMPT.values() for kind in kinds}

    checked = set()
    for generate in _SCENARIOS:
        scenario = generate(Random(1))
        for statement in (*scenario.summary, *scenario.details):
            checked |= checked_figures(statement)

    unchecked = figures - checked
    assert {(kind, name) for kind, name in unchecked if kind not in exempt} == set()
    assert exempt - {kind for kind, _ in unchecked} == set()


@pytest.mark.parametrize(
    ("statement", "true", "false"),
    [
        (expect("in_count", value=1_200), "1,200", "1,201"),
        (expect("in_seconds", value=2.014), "2.01 s", "2 s"),
        (expect("in_seconds", value=0.002), "2 ms", "2 s"),
        (expect("in_cores", value=0.96), "0.96 cores", "1.1 cores"),
        (
            expect("database_time", share=0.899, time_s=1, count=2),
            "at least 89 % of the 1 s that 2 slow requests spent in the database",
            "at least 90 % of the 1 s that 2 slow requests spent in the database",
        ),
        (
            expect("failed", count=8, is_estimate=True),
            "; about 8 requests failed.",
            "; 8 requests failed.",
        ),
    ],
)
def test_check_allows_only_for_rounding(statement, true, false):
    check(statement, true)

    with pytest.raises(AssertionError):
        check(statement, false)
