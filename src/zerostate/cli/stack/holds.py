"""Holds as text: the changes that a rule against false alarms does not report."""

from collections.abc import Iterator, Sequence
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.text import format_count, format_time
from zerostate.stack.incidents.schemas import Hold
from zerostate.trace_analysis.labels.readable_names import readable_name

_SYMPTOMS: Final = {
    "more_calls": "more calls",
    "logging_errors": "logging errors",
    "traffic_loss": "traffic loss",
}
"""The labels that differ from the symptom's name in the API."""


def hold_lines(
    holds: Sequence[Hold], *, with_ended: bool, ended_option: str
) -> Iterator[str]:
    """List the active holds, and list or count the ended ones.

    Args:
        holds: The holds of a response.
        with_ended: Whether to list the ended holds.
        ended_option: The option that lists them, or "" if the client has none.
    """
    active = [hold for hold in holds if hold["active"]]
    ended = [hold for hold in holds if not hold["active"]]
    if active:
        count = format_count(len(active), "active hold")
        yield f"{count} (changes that are not notified while an explanation applies):"
        yield from _entries(active)
    if ended:
        count = format_count(len(ended), "ended hold")
        if with_ended:
            yield f"{count}:"
            yield from _entries(ended)
        else:
            yield f"{count}; {ended_option} lists all holds" if ended_option else count
    if with_ended and not holds:
        yield "no holds"


def withheld_line(hold: Hold) -> str:
    """Explain why the notification of an incident is or was withheld."""
    if not hold["active"]:
        return f"notification was withheld: {hold['reason']}"
    until = format_time(int(hold["untilUnixNano"]))
    return f"notification withheld until {until}: {hold['reason']}"


def _entries(holds: Sequence[Hold]) -> Iterator[str]:
    for hold in holds:
        subject = " ".join(
            filter(None, (hold["service"], readable_name(hold["operation"])))
        )
        environment = hold["environment"] and f" in {hold['environment']}"
        symptom = _SYMPTOMS.get(hold["symptom"], hold["symptom"])
        yield f"  {one_line(subject + environment)}: {one_line(symptom)}"
        yield f"    {one_line(hold['reason'])}"
        yield f"    {one_line('; '.join(_facts(hold)))}"


def _facts(hold: Hold) -> Iterator[str]:
    start = format_time(int(hold["startTimeUnixNano"]))
    end_ns = hold["endTimeUnixNano"]
    yield f"from {start} to {format_time(int(end_ns))}" if end_ns else f"since {start}"
    if hold["active"]:
        yield f"held until {format_time(int(hold['untilUnixNano']))}"
    yield f"rule {hold['rule']}"
    if hold["incident"]:
        yield f"incident {hold['incident']}"
