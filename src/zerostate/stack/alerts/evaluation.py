"""Pure functions that update a rule's alerts from an evaluation result."""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, TypeAlias

from zerostate.stack.alerts.expression import label_strings
from zerostate.stack.alerts.identity import distinguished
from zerostate.stack.alerts.label_hashes import series_key
from zerostate.stack.alerts.measurement import Sample
from zerostate.stack.alerts.notifications import NAME_LABEL, Notification
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.alerts.states import (
    Alert,
    State,
    on_condition_false,
    on_condition_true,
)
from zerostate.stack.store.model.records import Labels, is_in_groups

ESTIMATED_ANNOTATION: Final = "estimated"
"""Set to "true" if the value is extrapolated from sampled spans.

It is not a label, because that would change the alert's identity.
"""

_MAX_RESOLVED: Final = 100
"""Number of most recently resolved alerts retained per rule."""

Alerts: TypeAlias = Mapping[str, Alert]
"""The alerts of one rule, keyed by their `series_key`."""


def update_alerts(
    rule: Rule,
    before: Alerts,
    values: Mapping[Labels, float],
    *,
    now_ns: int,
    interval_ns: int,
    may_resolve: bool = True,
    estimated: Collection[Labels] = (),
    unknown: Collection[str] = (),
    silent_value: float | None = None,
    others: Iterable[Alert] = (),
) -> dict[str, Alert]:
    """Return the alerts of `rule` after an evaluation that measured `values`.

    `may_resolve` is false if spans may be missing; active alerts then remain active.
    `estimated` holds the groups whose values include sampled spans.
    `unknown` is the result of `unknown_alerts`, which remain active too.
    An alert that remains active gets its current value, which is `silent_value` without a series.
    `others` are the alerts of other rules, whose labels a new alert must not have.
    """
    after, measured = {}, {}
    for series, value in values.items():
        if not rule.expression.holds(value):
            continue
        series_labels = label_strings(series)
        key = series_key(series_labels)
        measured[key] = series_labels
        rule_labels = {
            name: text.render(series_labels, value) for name, text in rule.labels
        }
        is_estimate = is_in_groups(series, estimated)
        marker = {ESTIMATED_ANNOTATION: "true"} if is_estimate else {}
        if service := rule.expression.service:
            marker["service"] = service
        current = Alert(
            state=State.PENDING,
            since_ns=now_ns,
            seen_ns=now_ns,
            value=value,
            # Alertmanager treats an empty label as absent.
            labels={
                name: text
                for name, text in (
                    series_labels | rule_labels | {NAME_LABEL: rule.name}
                ).items()
                if text
            },
            annotations=marker
            | {
                name: text.render(series_labels, value)
                for name, text in rule.annotations
            },
        )
        after[key] = on_condition_true(
            before.get(key), current, hold_ns=rule.hold_ns, interval_ns=interval_ns
        )
    ended, held = [], {}
    for key, alert in before.items():
        if key in after:
            continue
        # As in Prometheus, the time counts from the first evaluation that was false.
        false_ns = max(0, now_ns - alert.seen_ns - interval_ns)
        is_kept = alert.state is State.FIRING and false_ns < rule.keep_firing_ns
        if key in unknown:
            after[key] = alert
        elif is_kept or (alert.is_active and not may_resolve):
            held[key] = alert
        elif retained := on_condition_false(alert, now_ns):
            ended.append((key, retained))
    after |= _with_values(held, values, silent_value)
    ended.sort(key=lambda entry: -entry[1].since_ns)
    # Newly resolved alerts are exempt from the limit, because they need a notification.
    visible = [
        entry
        for number, entry in enumerate(ended)
        if number < _MAX_RESOLVED or entry[1].since_ns == now_ns
    ]
    return after | distinguished(rule, before, after, others, measured) | dict(visible)


def _with_values(
    alerts: Alerts, values: Mapping[Labels, float], silent_value: float | None
) -> dict[str, Alert]:
    if not alerts:
        return {}
    by_key = {series_key(label_strings(each)): value for each, value in values.items()}
    return {
        key: replace(alert, value=by_key.get(key, silent_value))
        for key, alert in alerts.items()
    }


def unknown_alerts(alerts: Alerts, sample: Sample) -> set[str]:
    """Return the keys of the active alerts that have no value, and the labels of an unknown group.

    A group may have fewer labels than the alert, like a queue whose consumer is forgotten.
    """
    active = {key for key, alert in alerts.items() if alert.is_active}
    if not (active and sample.unknown):
        return set()
    measured = {series_key(label_strings(each)) for each in sample.values}
    groups = [json.loads(series_key(label_strings(each))) for each in sample.unknown]
    return {
        key
        for key in active - measured
        for labels in [json.loads(key)]
        if any(group.items() <= labels.items() for group in groups)
    }


def state_changes(before: Alerts, after: Alerts) -> Iterator[Notification]:
    """Yield a notification for each alert that started firing or resolved."""
    for key, alert in after.items():
        previous = before.get(key)
        if alert.state is State.FIRING and (
            previous is None or previous.state != alert.state
        ):
            yield Notification(
                "firing", alert.labels, alert.annotations, alert.fired_ns
            )
        if (
            alert.state is State.RESOLVED
            and previous
            and previous.state is State.FIRING
        ):
            yield resolved_notification(alert, alert.since_ns)


def resolved_notification(alert: Alert, now_ns: int) -> Notification:
    return Notification(
        "resolved", alert.labels, alert.annotations, alert.fired_ns, now_ns
    )
