"""What the values of an evaluation make of a rule's alerts. Pure."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from zerostate.stack.alerts.expression import label_texts
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.alerts.states import Alert, State, found, not_found
from zerostate.stack.store.records import Labels

NAME_LABEL: Final = "alertname"
"""The label that holds the rule's name."""

_RESOLVED_SHOWN: Final = 100
"""Ended alerts of a rule that are still told of: the newest."""

Alerts: TypeAlias = Mapping[str, Alert]
"""The alerts of a rule, each under what tells its series from others."""


@dataclass(frozen=True, slots=True)
class Notice:
    """What a webhook is to be told: that an alert fires, or that it has ended."""

    status: Literal["firing", "resolved"]
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    starts_ns: int
    ends_ns: int = 0


def judged(
    rule: Rule,
    before: Alerts,
    values: Mapping[Labels, float],
    *,
    now_ns: int,
    interval_ns: int,
    may_end: bool = True,
) -> dict[str, Alert]:
    """Return a rule's alerts after an evaluation.

    Args:
        rule: The rule.
        before: Its alerts until then.
        values: What was measured.
        now_ns: The time of the evaluation.
        interval_ns: The time between two.
        may_end: Whether alerts end that hold no longer: not if spans may be missing.
    """
    after = {}
    for series, value in values.items():
        if not rule.expression.holds(value):
            continue
        texts = label_texts(series)
        key = json.dumps(texts, sort_keys=True)
        own = {name: text.filled(texts, value) for name, text in rule.labels}
        now = Alert(
            state=State.PENDING,
            since_ns=now_ns,
            seen_ns=now_ns,
            value=value,
            # Alertmanager takes an empty label for none.
            labels={
                name: text
                for name, text in (texts | own | {NAME_LABEL: rule.name}).items()
                if text
            },
            annotations={
                name: text.filled(texts, value) for name, text in rule.annotations
            },
        )
        after[key] = found(
            before.get(key), now, hold_ns=rule.hold_ns, interval_ns=interval_ns
        )
    ended = []
    for key, alert in before.items():
        if key in after:
            continue
        if alert.is_active and not may_end:
            after[key] = alert
        elif kept := not_found(alert, now_ns):
            ended.append((key, kept))
    ended.sort(key=lambda one: -one[1].since_ns)
    # What has just ended must be told of, however many there are.
    shown = [
        one
        for number, one in enumerate(ended)
        if number < _RESOLVED_SHOWN or one[1].since_ns == now_ns
    ]
    return after | dict(shown)


def notices(before: Alerts, after: Alerts) -> Iterator[Notice]:
    """Yield what there is to tell about the difference."""
    for key, alert in after.items():
        was = before.get(key)
        if alert.state is State.FIRING and (was is None or was.state != alert.state):
            yield Notice("firing", alert.labels, alert.annotations, alert.fired_ns)
        if alert.state is State.RESOLVED and was and was.state is State.FIRING:
            yield resolved(alert, alert.since_ns)


def resolved(alert: Alert, now_ns: int) -> Notice:
    """Return what to tell of an alert that has ended."""
    return Notice("resolved", alert.labels, alert.annotations, alert.fired_ns, now_ns)
