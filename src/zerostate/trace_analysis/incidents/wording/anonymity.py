"""Incidents without the ids of users and tenants, for notifications.

A notification leaves the stack, so neither a deletion nor retention can remove an id from it.
"""

import re
from dataclasses import replace
from typing import Final

from zerostate._base.redaction.secret_names import REDACTED
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.reading.tables.conventions import TENANT, USER

_KEYS: Final = frozenset((*USER, *TENANT))

_LITERAL: Final = r'"(?:[^"\\]|\\.)*"|[^\s)]+'
"""A string or a number in TraceQL."""


def without_identities(incident: Incident) -> Incident:
    """Return the incident with a mask for each user or tenant that a reason names."""
    if not any(
        _identifying_key(reason)
        for episode in (*incident.episodes, *incident.latest.values())
        for reason in episode.reasons
    ):
        return incident
    return replace(
        incident,
        episodes=list(map(_masked_episode, incident.episodes)),
        latest={key: _masked_episode(each) for key, each in incident.latest.items()},
    )


def _identifying_key(reason: Reason) -> str:
    claim = reason.claim
    condition = claim.values.get("condition") if isinstance(claim, Fact) else None
    key = str(condition.values.get("key")) if isinstance(condition, Fact) else ""
    return key if key in _KEYS else ""


def _masked_episode(episode: Episode) -> Episode:
    return replace(episode, reasons=tuple(map(_masked_reason, episode.reasons)))


def _masked_reason(reason: Reason) -> Reason:
    if not (key := _identifying_key(reason)) or isinstance(reason.claim, str):
        return reason
    comparison = rf'({re.escape(key)}"? >?= )(?:{_LITERAL})'
    text = re.sub(comparison, rf'\1"{REDACTED}"', reason.query.text)
    return reason._replace(
        claim=reason.claim.revised("condition", values=(REDACTED,)),
        query=reason.query._replace(text=text),
    )
