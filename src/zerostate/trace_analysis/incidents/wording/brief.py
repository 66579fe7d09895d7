"""The description of an incident in sections, such as what happened and where: its brief.

A summary stands alone in a notification. A brief is read below the title and the times, so it
omits what they state, and has every other fact once.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.detector.records import Reason, Status
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.facts import Fact, Statement, fact
from zerostate.trace_analysis.incidents.wording.advice import advice_for
from zerostate.trace_analysis.incidents.wording.narration import (
    harm_of,
    lately_of,
    lead_of,
    sequel_of,
)

_STAGES: Final = ("slow_s", "before_s", "then", "is_intermittent")
"""The fields of a summary's lead that neither the title nor the period has."""

_OPENING_WORDS: Final = ("an", "by", "calls", "it", "its", "messages", "no", "the")
"""The words with which our clauses start. Any other is a name, which keeps its case."""

_OF_THE_CODE: Final = ("exception", "line")

_QUOTED: Final = re.compile(r"""(['"`])\S+?\1""")
"""A quoted name, in which the messages of one error may differ."""

_SAME_AS_MECHANISM: Final = {
    "served_by": (Mechanism.DEPLOYMENT, *PLACES),
    "cache_misses": (Mechanism.CACHE_MISSES,),
    "unresolved": (Mechanism.NAME_RESOLUTION,),
    "route": (Mechanism.MORE_LOAD,),
    "blocker": (Mechanism.BLOCKED,),
}
"""The claims of reasons that restate a mechanism with figures."""


class Line(NamedTuple):
    """One statement in an incident's description, and the reason that holds its evidence, if any."""

    text: str
    reason: Reason | None = None


class Brief(NamedTuple):
    what: list[Line]
    who: list[Line]
    where: list[Line]
    why: list[Line]
    advice: str


def brief_of(incident: Incident, status: Status) -> Brief:
    main, harm = incident.main, harm_of(incident)
    places = [e for e in incident.reasons if _kind(e.claim) == "served_by"]
    # The error that a peer recorded is the observation itself.
    quoted = next((e for e in main.reasons if e.kind == "peer"), None)
    reasons = [e for e in incident.reasons if e not in places and e is not quoted]
    reasons = _without_echoes(reasons)
    # A measurement explains more than a log record of the same time.
    reasons.sort(key=lambda each: each.kind == "log")
    if main.mechanism is Mechanism.DEPLOYMENT:
        reasons.sort(key=lambda each: each.kind not in _OF_THE_CODE)
    claims = [_kind(each.claim) for each in (quoted, *reasons) if each]
    return Brief(
        what=list(_observations(incident, status, quoted)),
        who=[Line(str(harm))] if harm else [],
        where=[Line(each.text, each) for each in places],
        why=[*(Line(each.text, each) for each in reasons), *_inference(incident)],
        advice=advice_for(main, claims, _messages(incident, reasons)),
    )


def _kind(statement: Statement) -> str:
    return statement.kind if isinstance(statement, Fact) else ""


def _messages(incident: Incident, reasons: Sequence[Reason]) -> list[str]:
    """Return the errors and log messages that the brief quotes."""
    main = incident.main
    quotes = [each.value(name) for each in reasons for name in ("error", "message")]
    is_logged = main.effect is Effect.LOGGING
    return [*quotes, main.track.series.operation if is_logged else main.error]


def _without_echoes(reasons: Sequence[Reason]) -> list[Reason]:
    """Drop a log record that only repeats the message of the root exception."""
    error = next((e.value("error") for e in reasons if e.kind == "exception"), "")
    return [each for each in reasons if not _is_echo(each, error)]


def _is_echo(reason: Reason, error: str) -> bool:
    quotes = [text for text in map(reason.value, ("message", "error")) if text]
    return reason.kind == "log" and bool(quotes) and all(e in error for e in quotes)


def _observations(
    incident: Incident, status: Status, quoted: Reason | None
) -> Iterator[Line]:
    main, lead = incident.main, lead_of(incident, status)
    circumstance = _without_exception(main.circumstance, main.error, main.reasons)
    # A title omits the part of its subject, which a reason names only if it is a place.
    has_part = main.subject.values.get("part") and main.mechanism not in PLACES
    has_news = has_part or any(map(lead.values.get, _STAGES))
    if isinstance(circumstance, Fact) and circumstance.kind == "detail":
        clause = Fact("observation", circumstance.values)
        yield Line(_sentence(f"{clause}{lately_of(incident)}"), quoted)
        if has_news:
            yield Line(f"{lead}.")
    else:
        # Other circumstances only continue the lead.
        yield Line(_sentence(f"{lead}{circumstance}{lately_of(incident)}"), quoted)
    if sequel := sequel_of(incident):
        yield Line(sequel.strip())


def _sentence(clause: str) -> str:
    if clause.partition(" ")[0] in _OPENING_WORDS:
        clause = clause[0].upper() + clause[1:]
    return clause if clause.endswith((".", "…")) else f"{clause}."


def _without_exception(
    statement: Statement, error: str, reasons: Sequence[Reason]
) -> Statement:
    pattern = _QUOTED.sub("?", error)
    is_repeated = any(
        each.is_stated or (pattern and pattern in _QUOTED.sub("?", each.value("error")))
        for each in reasons
        if each.kind == "exception"
    )
    if is_repeated and isinstance(statement, Fact):
        return statement.revised("failure", error="")
    return statement


def _inference(incident: Incident) -> Iterator[Line]:
    """Yield a statement of the fault's pattern unless a reason has it, or else that nothing is known."""
    main = incident.main
    is_stated = any(
        main.mechanism in _SAME_AS_MECHANISM.get(_kind(each.claim), ())
        for each in incident.reasons
    )
    # Where the failed messages went does not say why they failed.
    has_reason = any(each.kind != "dead_letters" for each in incident.reasons)
    if main.mechanism and not is_stated:
        yield Line(str(main.evidence))
    elif main.operations and not (has_reason or message_key(main.error)):
        yield Line(str(fact("no_reason")))
