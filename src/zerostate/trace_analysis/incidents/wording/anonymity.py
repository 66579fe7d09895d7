"""Incidents without the ids of users and tenants, for notifications.

A notification leaves the stack, so neither a deletion nor retention can remove an id from it.
"""

import re
from dataclasses import replace

from zerostate._base.redaction.secret_names import REDACTED
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.reasons.context import literal
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.reading.identities import IDENTIFYING_KEYS


def without_identities(incident: Incident) -> Incident:
    """Return the incident with a mask for each user or tenant that a reason names."""
    if not any(
        _identifying_values(reason)
        for episode in (*incident.episodes, *incident.latest.values())
        for reason in episode.reasons
    ):
        return incident
    return replace(
        incident,
        episodes=list(map(_masked_episode, incident.episodes)),
        latest={key: _masked_episode(each) for key, each in incident.latest.items()},
    )


def _identifying_values(reason: Reason) -> tuple[str, ...]:
    """Return the values of a reason's condition, if its attribute or one of them identifies someone."""
    claim = reason.claim
    condition = claim.values.get("condition") if isinstance(claim, Fact) else None
    if not isinstance(condition, Fact):
        return ()
    fields = condition.values
    is_identifying = fields.get("key") in IDENTIFYING_KEYS or fields.get("has_identity")
    values = fields.get("values")
    return (
        tuple(map(str, values)) if is_identifying and isinstance(values, tuple) else ()
    )


def _masked_episode(episode: Episode) -> Episode:
    return replace(episode, reasons=tuple(map(_masked_reason, episode.reasons)))


def _masked_reason(reason: Reason) -> Reason:
    if not (values := _identifying_values(reason)) or isinstance(reason.claim, str):
        return reason
    # A fact has the text of a value, which the query compares as a string or as a number.
    literals = "|".join(map(re.escape, (*map(literal, values), *values)))
    text = re.sub(
        rf"(?<== )(?:{literals})(?![^\s)])", literal(REDACTED), reason.query.text
    )
    parameters = tuple((name, REDACTED) for name, _ in reason.query.parameters)
    return reason._replace(
        claim=reason.claim.revised("condition", values=(REDACTED,)),
        query=reason.query._replace(text=text, parameters=parameters),
    )
