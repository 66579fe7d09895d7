"""The text of logged decisions.

It has names, times and figures, but no messages or attribute values, because no deletion
reaches the stack's log. An incident gets its id last, so each line instead ends with a tag for
each change that it concerns, and the note on the incident has both.
"""

import logging
import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import singledispatch
from itertools import islice
from typing import Final, NamedTuple, SupportsFloat

import numpy as np

from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis.incidents.detector.materiality import Alarm
from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    Hold,
    Reason,
    change_key,
)
from zerostate.trace_analysis.incidents.detector.silences import Gap
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.grouping.harm import Harm
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident, Severity
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.tracks import Track
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.suspect import SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import Consultation, Unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.reading.columns.spans import Array

_MAX_ITEMS: Final = 8
"""The described items of a collection, which keeps a line readable."""

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_TIMESTAMPS_S: Final = 10**8, 10**11
"""A number in this range is a Unix time. No duration or count of a rule is as large."""


class Decision(NamedTuple):
    """The attribute ``decision`` of a log record.

    Attributes:
        subject: What was judged, without the figures that change from round to round.
        inputs: The description of each argument of the rule.
        applies: Whether the rule found, merged, held or rejected something.
    """

    rule: str
    subject: str
    inputs: Mapping[str, str]
    verdict: str
    applies: bool


class _Description(NamedTuple):
    identity: str = ""
    text: str = ""


def describe(record: logging.LogRecord) -> bool:
    """Format the rule call or note that a log record carries as its message.

    This is a logging filter.
    """
    if call := vars(record).pop("consultation", None):
        _describe_call(record, call)
    elif values := vars(record).pop("noted", None):
        texts = {name: _safe_description(each).text for name, each in values.items()}
        record.args = record.msg, _listed(texts), _tags(values.values())
        record.msg = "note %s: %s%s"
    return True


def _describe_call(record: logging.LogRecord, call: Consultation) -> None:
    arguments = {
        name.lstrip("_"): _safe_description(each)
        for name, each in call.arguments.items()
    }
    decision = Decision(
        rule=call.rule,
        subject="; ".join(
            each.identity for each in arguments.values() if each.identity
        ),
        inputs={name: each.text for name, each in arguments.items() if each.text},
        verdict=_safe_description(call.result).text or "nothing",
        applies=call.applies,
    )
    record.decision = decision
    record.msg = "rule %s %s: %s <- %s%s"
    record.args = (
        call.rule,
        "decides" if call.applies else "passes",
        decision.verdict,
        _listed(decision.inputs),
        _tags([*call.arguments.values(), call.result]),
    )


def _listed(texts: Mapping[str, str]) -> str:
    return "; ".join(f"{name}: {text}" for name, text in texts.items())


def _tags(values: Iterable[object]) -> str:
    """Return a short form of the key of each change that the values stem from."""
    keys = {key for each in values for key in _change_keys(each)}
    return "".join(sorted(f" #{zlib.crc32(key.encode()):08x}" for key in keys))


def _change_keys(value: object) -> Iterator[str]:
    parts: Iterable[object] = ()
    match value:
        case Alarm():
            yield change_key(value.track, value.step_s, value.step_start_s)
        case Change():
            yield value.key
        case Episode():
            yield from (*value.changes, *value.counted_changes)
        case Symptom() | HoldContext():
            parts = [value.change]
        case SuspectedCause():
            parts = [value.symptom]
        case Loss() | Harm() | Fault() | ReasonContext():
            parts = value.symptoms
        case Incident():
            parts = value.episodes
        case list() | tuple():
            parts = value
    for each in parts:
        yield from _change_keys(each)


def _safe_description(value: object) -> _Description:
    """Describe a value without secrets, or name the exception that prevented it."""
    try:
        identity, text = _description(value)
    except Exception as error:  # noqa: BLE001  # an error in a log filter would fail the rule
        return _Description(text=f"<{type(error).__name__}>")
    return _Description(without_secrets(identity), without_secrets(text))


def _number(value: float) -> str:
    if _TIMESTAMPS_S[0] <= value <= _TIMESTAMPS_S[1]:
        return f"{_EPOCH + timedelta(seconds=float(value)):%Y-%m-%dT%H:%M:%SZ}"
    return f"{value:.6g}"


def _since(name: str, start_s: float, **figures: object) -> _Description:
    return _with_figures(f"{name} from {_number(start_s)}", **figures)


def _with_figures(identity: str, **figures: object) -> _Description:
    texts = {name: _description(value).text for name, value in figures.items()}
    listed = ", ".join(f"{name}={text}" for name, text in texts.items() if text)
    return _Description(identity, f"{identity} ({listed})" if listed else identity)


def _name(series: Series) -> str:
    operation = series.operation
    if series.signal is Signal.LOG:
        # The operation of such a series is the logged message.
        operation = f"message {zlib.crc32(operation.encode(errors='replace')):08x}"
    parts = (
        series.environment,
        series.service,
        operation,
        series.signal,
        series.subsystem,
    )
    return " | ".join(filter(None, parts))


@singledispatch
def _description(value: object) -> _Description:
    """Describe a collection. Context, such as a timeline, is omitted."""
    if isinstance(value, dict):
        return _collection(value.items())
    if isinstance(value, set):
        return _collection(sorted(value))
    if type(value) is list or type(value) is tuple:
        return _collection(value)
    return _Description()


def _collection(items: Collection[object]) -> _Description:
    parts = [_description(each) for each in islice(items, _MAX_ITEMS)]
    texts = [each.text for each in parts if each.text]
    if not texts:
        return _Description()
    if len(items) > _MAX_ITEMS:
        texts.append(f"and {len(items) - _MAX_ITEMS} more")
    return _Description(parts[0].identity, f"[{', '.join(texts)}]")


@_description.register(int)
@_description.register(float)
@_description.register(np.number)
@_description.register(np.bool_)
def _scalar(value: SupportsFloat) -> _Description:
    if isinstance(value, bool | np.bool_):
        return _Description(text="yes" if value else "no")
    return _Description(text=_number(float(value)))


@_description.register
def _string(value: str) -> _Description:
    return _Description(str(value), str(value))


@_description.register
def _unmet(unmet: Unmet) -> _Description:
    return _with_figures(f"nothing, because {unmet.condition}", **unmet.figures)


@_description.register(np.ndarray)
def _observations(rows: Array) -> _Description:
    if not (len(rows) and rows.dtype.names):
        return _Description()
    median_s = quantile(np.nan_to_num(rows["time_s"]), rows["weight"])
    count = _number(rows["weight"].sum())
    return _Description(text=f"{count} with a median of {median_s:.3g} s")


@_description.register
def _track(track: Track) -> _Description:
    return _with_figures(f"{_name(track.series)} {track.symptom or track.effect}")


@_description.register
def _alarm(alarm: Alarm) -> _Description:
    return _since(
        _track(alarm.track).identity,
        alarm.window["start_s"][0],
        step_s=alarm.step_s,
        evidence=alarm.evidence,
        window=alarm.window,
        abnormal=alarm.abnormal,
        baseline=alarm.baseline,
    )


@_description.register
def _gap(gap: Gap) -> _Description:
    return _since("gap", gap.last_s, usual_s=gap.usual_s, wait_s=gap.wait_s)


@_description.register
def _change(change: Change) -> _Description:
    return _since(
        _track(change.track).identity,
        change.start_s,
        last=change.progress.last_s,
        status=change.progress.status,
        usual_gap_s=change.usual_gap_s,
    )


@_description.register
def _hold_context(hold_context: HoldContext) -> _Description:
    change = _change(hold_context.change)
    context = _with_figures(
        change.text,
        now=hold_context.now_s,
        earlier_changes=len(hold_context.earlier),
        service_is_running=hold_context.signs.of_service,
        environment_is_running=hold_context.signs.of_environment,
    )
    return _Description(change.identity, context.text)


@_description.register
def _bounded_hold(bounded: BoundedHold) -> _Description:
    return _hold(bounded.hold)


@_description.register
def _hold(hold: Hold) -> _Description:
    return _with_figures(
        hold.rule, until=hold.until_s, final=hold.is_final, listed=hold.is_listed
    )


@_description.register
def _symptom(symptom: Symptom) -> _Description:
    name = f"{_name(symptom.series)} {symptom.effect}"
    return _since(
        name, symptom.start_s, abnormal=symptom.rows, baseline=symptom.baseline
    )


@_description.register
def _loss(loss: Loss) -> _Description:
    name = f"{_name(loss.series)} {loss.effect}"
    return _since(
        name, loss.start_s, until=loss.end_s, abnormal=loss.rows, lost_s=loss.lost_s
    )


@_description.register
def _harm(harm: Harm) -> _Description:
    service = harm.symptoms[0].series.service
    return _since(
        f"{service} {'failures' if harm.error else 'delays'}",
        harm.requests["start_s"][0],
        last=harm.requests["start_s"][-1],
        requests=len(harm),
        abnormal=len(harm.abnormal),
        harmed_share=harm.harmed_share,
        typical_delay_s=harm.level_s if len(harm.abnormal) and not harm.error else None,
        per_request=harm.per_request if len(harm.abnormal) else None,
    )


@_description.register
def _scene(search: SearchContext) -> _Description:
    losses = _collection(search.losses)
    return _Description(losses.identity, f"losses={len(search.losses)}")


@_description.register
def _suspect(suspect: SuspectedCause) -> _Description:
    return _since(suspect.server, suspect.symptom.start_s, mechanism=suspect.mechanism)


@_description.register
def _fault(fault: Fault) -> _Description:
    return _since(fault.server, fault.start_s, until=fault.end_s, impact=fault.loss)


@_description.register
def _case(evidence: ReasonContext) -> _Description:
    return _with_figures(_suspect(evidence.suspect).identity, symptom=evidence.main)


@_description.register
def _reason(reason: Reason) -> _Description:
    return _with_figures(reason.kind, cause=reason.cause)


@_description.register
def _fact(fact: Fact) -> _Description:
    return _with_figures(fact.kind)


@_description.register
def _episode(episode: Episode) -> _Description:
    return _since(
        f"{episode.subsystem} {episode.effect}",
        episode.start_s,
        until=episode.end_s,
        mechanism=episode.mechanism,
        requests=episode.requests,
        failed=episode.failed_requests,
    )


@_description.register
def _incident(incident: Incident) -> _Description:
    return _collection(incident.episodes)


@_description.register
def _severity(severity: Severity) -> _Description:
    return _with_figures("severity", **severity._asdict())


@_description.register
def _record(record: IncidentRecord) -> _Description:
    return _with_figures(f"incident {record.id}", state=record.state)
