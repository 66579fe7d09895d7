"""The most affected users and tenants of an incident as text."""

from collections.abc import Iterator
from typing import Final

from zerostate.stack.incidents.schemas import Incident

_MAX_LISTED: Final = 3


def affected_lines(incident: Incident) -> Iterator[str]:
    if not (affected := incident.get("affected")):
        return
    yield affected["summary"]
    outcome = incident.get("outcome", "failed")
    for group in filter(None, (affected.get("users"), affected.get("tenants"))):
        listed = ", ".join(
            f"{each['id']} ({each['affected']:,} affected, {each['failed']:,} {outcome})"
            for each in group["mostAffected"][:_MAX_LISTED]
        )
        sample = ""
        if group["precision"] != "exact":
            sample = f", among the {group['identifiedRequests']:,} identified"
        yield f"most requests by {group['attribute']}{sample}: {listed}"
