"""The changes of an open incident that deserve another notification."""

import statistics
from collections.abc import Mapping
from typing import Final

from zerostate.stack.diagnosis.incident_schemas import Incident
from zerostate.trace_analysis.changes.incidents import digest
from zerostate.units import NS_PER_S

STABLE_NS: Final = 120 * NS_PER_S
"""A change must last this long. Within it, an opening is still being revised by late spans."""

_WORSE_RATIO: Final = 4

_MIN_WORSE_SHARE: Final = 0.2
"""A failure ratio below this is not much worse than any other."""

_MIN_FAILURES: Final = 10

_LEVEL_STEPS: Final = 3


def reported_facts(incident: Incident) -> dict[str, str]:
    """Return what a notification has told about an incident, without text from telemetry."""
    series = incident["series"]
    measure = series["signal"], series["resource"], series["operation"], series["unit"]
    return {
        "cause": digest("", incident["causes"][0]["name"]),
        "has_reason": "yes" if incident.get("reasons") else "",
        "is_outage": "yes" if _is_outage(incident) else "",
        "measure": digest("", repr(measure)),
        "level": repr(_level(incident)),
    }


def change_of(incident: Incident, reported: Mapping[str, str]) -> str:
    """Return ``worsened``, ``revised`` or an empty string. Each is reported only once."""
    facts = reported_facts(incident)
    has_begun_to_fail = facts["is_outage"] and not reported["is_outage"]
    level, earlier = float(facts["level"]), float(reported["level"])
    is_ratio = incident["series"]["unit"] == "failure_ratio"
    has_grown = (
        facts["measure"] == reported["measure"]
        and incident["effect"] != "silent"
        and 0 < _WORSE_RATIO * earlier <= level
        and (not is_ratio or level >= _MIN_WORSE_SHARE)
    )
    if (has_begun_to_fail or has_grown) and "worsened" not in reported:
        return "worsened"
    has_found_reason = facts["has_reason"] and not reported["has_reason"]
    is_revised = facts["cause"] != reported["cause"] or has_found_reason
    return "revised" if is_revised and "revised" not in reported else ""


def _is_outage(incident: Incident) -> bool:
    """Return whether requests fail, rather than being only slow."""
    failed, affected = incident["failedRequests"], incident["affectedRequests"]
    is_many = failed >= max(_MIN_FAILURES, _MIN_WORSE_SHARE * affected)
    return is_many or incident["effect"] in ("failing", "silent")


def _level(incident: Incident) -> float:
    """Return the latest typical value of an incident's chart, or 0 if it has too few."""
    series = incident["series"]
    elapsed_ns = int(incident["startTimeUnixNano"]) - int(series["startTimeUnixNano"])
    # The step in which it began also has normal requests.
    first = max(0, elapsed_ns // int(series["stepNano"]) + 1)
    values = [each for each in series["values"][first:] if each is not None]
    if len(values) < _LEVEL_STEPS:
        return 0
    return statistics.median(values[-_LEVEL_STEPS:])
